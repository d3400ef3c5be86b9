"""Three members of the example `history` on loopback, and the commands that drive them."""

import json
import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

BIN = Path(os.environ.get("CORACLE_BIN", "target/release")).resolve()
BASE_PORT = 27400
IDS = range(3)
INGRESS = ",".join(f"{member}=127.0.0.1:{BASE_PORT + 100 * member + 2}" for member in IDS)
CONSENSUS = ",".join(f"127.0.0.1:{BASE_PORT + 100 * member + 3}" for member in IDS)


def until(condition: Callable[[], object], seconds: float = 120, pause: float = 0.1) -> float:
    """Returns how long it has taken."""
    start = time.monotonic()
    while not condition():
        if time.monotonic() - start > seconds:
            raise TimeoutError(f"not within {seconds} s")
        time.sleep(pause)
    return round(time.monotonic() - start, 2)


def run(*command: object) -> str:
    words = [str(word) for word in command]
    return subprocess.run(words, check=True, stdout=subprocess.PIPE, text=True).stdout


def succeeds(*arguments: object) -> bool:
    words = [str(word) for word in (BIN / "coracle", *arguments)]
    return subprocess.run(words, capture_output=True, check=False).returncode == 0


def client(task: str, ids: str, first: int, end: int) -> dict[str, float]:
    return dict(json.loads(run(BIN / "history", task, INGRESS, ids, first, end)))


class Members:
    def __init__(self, root: Path, options: str) -> None:
        self.root = root
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.cgroups: dict[int, Path] = {}
        for member in IDS:
            self.volume(member).mkdir(parents=True)
            (root / f"{member}.toml").write_text(
                f"directory = '{self.place(member)}'\nmember_id = {member}\n"
                f"hosts = {['127.0.0.1'] * 3}\nbase_port = {BASE_PORT}\n{options}\n"
            )

    def volume(self, member: int) -> Path:
        return self.root / str(member)

    def place(self, member: int) -> Path:
        return self.volume(member) / "node"

    def tables(self, member: int) -> Path:
        return self.place(member) / "cluster/tables-0"

    def start(self, member: int) -> None:
        with (self.root / f"{member}.log").open("a") as log:
            command = [BIN / "history", self.root / f"{member}.toml"]
            self.processes[member] = subprocess.Popen(command, stdout=log, stderr=log)
        if member in self.cgroups:
            (self.cgroups[member] / "cgroup.procs").write_text(str(self.processes[member].pid))

    def kill(self, member: int) -> None:
        self.processes[member].kill()
        self.processes[member].wait()

    def is_ready(self, member: int) -> bool:
        return succeeds("describe", self.place(member), "--check")

    def await_all(self) -> float:
        return until(lambda: all(map(self.is_ready, IDS)), 900)

    def leader(self) -> int:
        """A ready leader may just then find a changed bit, and start again."""
        self.await_all()
        leaders: list[int] = []

        def find() -> list[int]:
            leaders.extend(it for it in IDS if succeeds("cluster", "is-leader", self.place(it)))
            return leaders

        until(find)
        return leaders[0]

    def release(self) -> float:
        """Gives each member in turn the second version. Returns the longest start."""
        os.environ["HISTORY_RULES"] = "2"
        seconds = []
        for member in IDS:
            self.processes[member].terminate()
            self.processes[member].wait(60)
            self.start(member)
            seconds.append(self.await_all())
        return max(seconds)

    def begin_switch(self) -> subprocess.Popen[bytes]:
        place = self.place(self.leader())
        command = [str(BIN / "coracle"), "rules", str(place), "--switch", "2"]
        return subprocess.Popen(command, stdout=subprocess.DEVNULL)

    def print_states(self) -> None:
        """The files of a failed run may be gone before anyone reads them."""
        for member, process in self.processes.items():
            lines = (self.root / f"{member}.log").read_text().splitlines()[-40:]
            print(f"member {member}, exit code {process.poll()}:", *lines, sep="\n", flush=True)
            subprocess.run([BIN / "coracle", "describe", self.place(member)], check=False)

    def close(self) -> None:
        for process in self.processes.values():
            process.terminate()
        for process in self.processes.values():
            process.wait(60)
        for cgroup in self.cgroups.values():
            cgroup.rmdir()
