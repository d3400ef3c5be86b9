"""Measures a growing table on disk: measure.py NEW_DIRECTORY rising|random TRANSFERS

It needs root, for a cgroup that limits each member to 1 GiB, including its cached files.
"""

import os
import re
import shutil
import statistics
import subprocess
import sys
import threading
import time
from pathlib import Path

from members import BIN, CONSENSUS, IDS, Members, client, run, until

MEMORY_BYTES = 1 << 30
SNAPSHOTS = 5
WAIT_SECONDS = 300


def limit_memory(members: Members) -> None:
    lines = Path("/proc/self/cgroup").read_text().splitlines()
    own = dict(line.split(":", 2)[1:] for line in lines).get("memory")
    parent = Path(f"/sys/fs/cgroup/memory{own}" if own else "/sys/fs/cgroup")
    for member in IDS:
        cgroup = members.cgroups[member] = parent / f"history-{os.getpid()}-{member}"
        cgroup.mkdir()
        (cgroup / ("memory.limit_in_bytes" if own else "memory.max")).write_text(str(MEMORY_BYTES))


def memory_mib(members: Members) -> int:
    """What the system cannot take from a member: all but its cached files."""
    texts = [(it / "memory.stat").read_text() for it in members.cgroups.values()]
    parts = [re.findall(r"^(?:anon|rss|shmem) (\d+)", text, re.MULTILINE) for text in texts]
    return max(sum(map(int, it)) for it in parts) >> 20


def peak_mib(members: Members) -> int:
    """It counts shared memory once for each of its mappings."""
    texts = [Path(f"/proc/{it.pid}/status").read_text() for it in members.processes.values()]
    return max(int(text.split("VmHWM:")[1].split()[0]) for text in texts) >> 10


def file_size(members: Members) -> str:
    lines = run(BIN / "coracle", "describe", members.place(0)).splitlines()
    return next((" ".join(it.split()[2:4]) for it in lines if it.startswith("on disk")), "none")


def newest_snapshot(place: Path) -> int:
    text = subprocess.run([BIN / "coracle", "describe", place], capture_output=True, check=False)
    return max(map(int, re.findall(rb"snapshot of the module at (\d+)", text.stdout)), default=0)


def snapshot_files(place: Path) -> dict[str, int]:
    """The files of tables, and those recordings that are not the log, which is the longest."""
    segments = list(place.glob("archive/*.rec"))
    log = max(segments, key=lambda it: int(it.stem.split("-")[1])).name.split("-")[0]
    own = [it for it in segments if not it.name.startswith(f"{log}-")]
    sizes = {it.name: len(it.read_bytes().rstrip(b"\0")) for it in own}
    return sizes | {it.name: it.stat().st_size for it in place.glob("cluster/tables-0/*.table")}


class Measurement:
    def __init__(self, members: Members, ids: str) -> None:
        self.members, self.ids, self.count = members, ids, 0

    def load(self, count: int) -> dict[str, float]:
        figures = client("load", self.ids, self.count, self.count + count)
        self.count += count
        return figures

    def serves(self) -> bool:
        """A replay can take longer than a client waits."""
        try:
            return bool(self.load(1))
        except subprocess.CalledProcessError:
            return False

    def grow(self, total: int) -> None:
        for tenth in range(1, 11):
            figures = self.load(max(1, total * tenth // 10 - self.count))
            memory = f"{memory_mib(self.members)} MiB, peak RSS {peak_mib(self.members)} MiB"
            print(self.count, figures, f"memory {memory}, files {file_size(self.members)}")

    def snapshot(self) -> None:
        """The command waits only for a quorum, and a backup may ask the third member."""
        leader = self.members.place(self.members.leader())
        run(BIN / "coracle", "snapshot", leader, "--timeout", WAIT_SECONDS)
        places = [self.members.place(it) for it in IDS]
        until(lambda: len(set(map(newest_snapshot, places))) == 1, WAIT_SECONDS, 0.3)

    def back_up(self, step: int) -> None:
        """A backup writes what the snapshot has added, besides the log."""
        copy = self.members.root / "copy"
        known: dict[str, int] = {}
        shares = []
        for _ in range(1 + SNAPSHOTS):
            self.load(step if known else 1)
            start = time.monotonic()
            self.snapshot()
            seconds = time.monotonic() - start
            options = ["--host", "127.0.0.1", "--directory", copy, "--keep-snapshots", 1]
            run(BIN / "coracle", "backup", "--once", "--members", CONSENSUS, *options)
            files = snapshot_files(copy)
            new = sum(length for name, length in files.items() if name not in known)
            assert new > 0, "the backup has no new snapshot"
            shares.append(100 * new / sum(files.values()))
            print(f"snapshot in {seconds:.1f} s: {new >> 20} MiB, {shares[-1]:.1f} % of the state")
            known = files
        print(f"mean {statistics.mean(shares[1:]):.1f} %, worst {max(shares[1:]):.1f} %")
        print(run(BIN / "coracle", "backup", "verify", copy).splitlines()[-1])

    def fail_over(self) -> None:
        for _ in range(3):
            leader = self.members.leader()
            killer = threading.Timer(0.5, self.members.kill, [leader])
            killer.start()
            longest = 0.0
            while killer.is_alive():
                longest = max(longest, self.load(100_000)["max_ms"])
            self.members.start(leader)
            seconds = self.members.await_all()
            print(f"failover at {self.count}: longest wait {longest} ms; back in {seconds} s")

    def restart_cold(self, later: int) -> None:
        self.snapshot()
        self.load(later)
        for member in IDS:
            self.members.kill(member)
        for path in self.members.root.glob("*/node/cluster/tables-0/*.table"):
            with path.open() as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        for member in IDS:
            self.members.start(member)
        seconds = until(self.serves, WAIT_SECONDS)
        print(f"with {later} transfers after the snapshot, a restart of all serves in {seconds} s")

    def look_up(self) -> None:
        for cache in ["cold", "warm"]:
            print(cache, "look-ups", client("look-up", self.ids, 0, self.count))

    def switch(self) -> None:
        print(f"a new build checks its indexes and starts in {self.members.release()} s")
        alone = max(self.load(100_000)["max_ms"] for _ in range(30))
        start, switch, longest = time.monotonic(), self.members.begin_switch(), 0.0
        while switch.poll() is None:
            longest = max(longest, self.load(100_000)["max_ms"])
        assert switch.returncode == 0
        seconds = time.monotonic() - start
        print(f"a switch takes {seconds:.0f} s: longest wait {longest} ms, without it {alone} ms")

    def join(self) -> None:
        member = (self.members.leader() + 1) % 3
        self.members.kill(member)
        shutil.rmtree(self.members.place(member))
        self.members.start(member)
        seconds = until(lambda: self.members.is_ready(member), 900, 0.3)
        print(f"an empty member joins in {seconds} s")


def main() -> None:
    root, ids, total = Path(sys.argv[1]).resolve(), sys.argv[2], int(sys.argv[3])
    members = Members(root, "keep_snapshots = 2")
    try:
        limit_memory(members)
        for member in IDS:
            members.start(member)
        measurement = Measurement(members, ids)
        measurement.fail_over()
        measurement.grow(total)
        measurement.back_up(total // 100)
        measurement.fail_over()
        measurement.restart_cold(total // 100)
        measurement.restart_cold(1)
        measurement.look_up()
        measurement.join()
        measurement.switch()
        client("audit", ids, 0, measurement.count)
        print(f"the audit of {measurement.count} transfers is right")
    finally:
        members.close()


if __name__ == "__main__":
    main()
