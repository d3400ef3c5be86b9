"""Tests tables on disk with real processes and file systems: faults.py NEW_DIRECTORY CRASHES SEED

It needs root, because each member gets a loop device. Each crash comes while the storage library
writes, and in the second half during the build of an index. Between them, disks fill up and bits
change. In the end, all that was acknowledged is there, and all members have the same files.
"""

import contextlib
import fcntl
import os
import random
import struct
import subprocess
import sys
import threading
import time
import zlib
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from members import BIN, IDS, INGRESS, Members, client, run, succeeds, until

# Stops a file system at once, and drops all that is not on its device yet.
SHUTDOWN, WITHOUT_FLUSH = 0x8004587D, struct.pack("I", 2)
BATCH = 2_000


class Trial:
    def __init__(self, members: Members, seed: int) -> None:
        self.members, self.random = members, random.Random(seed)
        self.count, self.is_over = 0, False
        self.may_load = threading.Event()
        self.faults: Counter[str] = Counter()
        self.filled: set[subprocess.Popen[bytes]] = set()

    def load(self) -> None:
        """A batch is repeated with its keys until all of it is acknowledged."""
        while not self.is_over:
            if not self.may_load.wait(0.1):
                continue
            numbers = [str(self.count), str(self.count + BATCH)]
            command = [str(BIN / "history"), "load", INGRESS, "random", *numbers]
            result = subprocess.run(command, capture_output=True, text=True, check=False)
            is_refused = "Refus" in result.stderr and "QuotaExceeded" not in result.stderr
            assert "wrong" not in result.stderr and not is_refused, result.stderr
            self.count += BATCH if result.returncode == 0 else 0

    def mount(self, member: int) -> None:
        run("mount", "-o", "loop", self.members.root / f"{member}.img", self.members.volume(member))

    def is_writing(self, member: int) -> bool:
        """Whether the member has a file of a tree open for writing."""
        with contextlib.suppress(OSError):
            links = Path(f"/proc/{self.members.processes[member].pid}/fd").iterdir()
            return any(it.lstat().st_mode & 0o200 and "/open/" in os.readlink(it) for it in links)
        return False

    def crash(self, cuts_power: bool, victims: list[int]) -> None:
        until(lambda: self.is_writing(victims[0]), pause=0.001)
        for member in victims:
            if cuts_power:
                assert self.members.volume(member).is_mount()
                volume = os.open(self.members.volume(member), os.O_RDONLY)
                fcntl.ioctl(volume, SHUTDOWN, WITHOUT_FLUSH)
                os.close(volume)
            self.members.kill(member)
        for member in victims:
            if cuts_power:
                run("umount", self.members.volume(member))
                self.mount(member)
            self.members.start(member)
        self.faults[f"{'power cut' if cuts_power else 'kill'} of {len(victims)}"] += 1

    def fill_disk(self, member: int) -> None:
        filler = self.members.volume(member) / "filler"
        with filler.open("wb") as file:
            for _ in range(30):
                with contextlib.suppress(OSError):
                    os.posix_fallocate(file.fileno(), 0, 1 << 40)
                time.sleep(0.1)
        filler.unlink()
        # Otherwise the next power cut could bring it back.
        run("sync", "--file-system", self.members.volume(member))
        self.filled.add(self.members.processes[member])
        time.sleep(1)
        self.restart_ended()
        self.faults["full disk"] += 1

    def restart_ended(self) -> None:
        """A member whose disk was full may end, also some time later. No other member may."""
        for member, process in self.members.processes.items():
            if process.poll() is not None:
                assert process in self.filled, f"member {member} has ended by itself"
                self.members.start(member)

    def are_ready(self) -> bool:
        self.restart_ended()
        return all(map(self.members.is_ready, IDS))

    def flip_bit(self, member: int) -> None:
        # A compaction may delete the file first.
        with contextlib.suppress(OSError, ValueError, IndexError):
            path = self.random.choice(list(self.members.tables(member).glob("open/*/*")))
            with path.open("r+b") as file:
                at = self.random.randrange(path.stat().st_size)
                byte = os.pread(file.fileno(), 1, at)[0] ^ 1 << self.random.randrange(8)
                os.pwrite(file.fileno(), bytes([byte]), at)
            self.faults["changed bit"] += 1

    def inject(self, crashes: int) -> None:
        for number in range(1, 1 + crashes):
            # Under full load, a member that is behind would hardly gain on the others.
            self.may_load.clear()
            until(self.are_ready)
            if number == crashes // 2:
                self.members.release()
            switch = self.begin_build() if number > crashes // 2 else None
            self.may_load.set()
            order = self.random.sample(IDS, 3)
            if number % 5 == 0:
                self.flip_bit(order[2])
            if number % 25 == 0:
                self.fill_disk(order[1])
                print(self.count, "transfers", dict(self.faults))
            self.crash(self.random.random() < 0.5, order[: self.random.choice([1, 1, 1, 3])])
            if switch:
                switch.kill()
                switch.wait()
                until(lambda: self.are_ready() and self.ask_leader("rules", "--cancel"))

    def ask_leader(self, command: str, *options: str) -> bool:
        return succeeds(command, self.members.place(self.members.leader()), *options)

    def begin_build(self) -> subprocess.Popen[bytes]:
        switch = self.members.begin_switch()

        def is_building() -> bool:
            return "has prepared" in run(BIN / "coracle", "rules", self.members.place(0))

        until(lambda: switch.poll() is not None or is_building(), pause=0.02)
        self.faults["crashes during a build"] += switch.poll() is None
        return switch

    def have_same_files(self) -> bool:
        """Those of the open trees. A member that differs adopts the files of a snapshot."""
        self.ask_leader("snapshot")
        time.sleep(1)
        with contextlib.suppress(FileNotFoundError):
            trees = [self.members.tables(member).glob("open/*/*") for member in IDS]
            sums = {frozenset(zlib.crc32(it.read_bytes()) for it in files) for files in trees}
            return len(sums) == 1
        return False

    def audit_each(self) -> None:
        """Queries go to any member, so each pair has to pass without the third."""
        for member in IDS:
            until(lambda: self.ask_leader("snapshot"))
            self.members.kill(member)
            client("audit", "random", 0, self.count)
            self.members.start(member)
        self.members.await_all()


def main() -> None:
    root, crashes, seed = Path(sys.argv[1]).resolve(), int(sys.argv[2]), int(sys.argv[3])
    os.environ["HISTORY_BUFFER"] = str(2 << 20)
    options = "keep_snapshots = 2\nsnapshot_log_length = '1m'\nsnapshot_by = 'follower'"
    trial = Trial(Members(root, options), seed)
    with contextlib.ExitStack() as cleanup:
        for member in IDS:
            run("mkfs.ext4", "-q", root / f"{member}.img", "4g")
            trial.mount(member)
            cleanup.callback(run, "umount", trial.members.volume(member))
        cleanup.callback(trial.members.close)
        for member in IDS:
            trial.members.start(member)
        with ThreadPoolExecutor() as threads:
            load = threads.submit(trial.load)
            try:
                trial.inject(crashes)
                trial.may_load.clear()
                until(trial.are_ready, 900)
            except Exception:
                trial.members.print_states()
                raise
            finally:
                trial.is_over = True
                load.result()
        client("load", "random", trial.count, trial.count + BATCH)
        trial.count += BATCH
        until(lambda: trial.ask_leader("rules", "--switch", "2"))
        until(trial.have_same_files)
        trial.audit_each()
    print(f"the audit of {trial.count} transfers is right after {dict(trial.faults)}")


if __name__ == "__main__":
    main()
