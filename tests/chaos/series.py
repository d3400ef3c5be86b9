"""Seeded series of changes to a cluster of real processes on loopback.

    CORACLE_BIN=target/debug python3 tests/chaos/series.py FIRST_SEED COUNT [AT_ONCE]

A series adds, removes, replaces, kills and restarts members, and takes snapshots. After each step,
all that reports on the members must agree with the processes that run. No list of members is
updated unless the manual requires it. A failed series keeps its directory.
"""

import json
import os
import random
import re
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

BIN = Path(os.environ.get("CORACLE_BIN", "target/release")).resolve()
STEPS = 12
IDS = range(5)
# A machine is the first of its ten ports. These are the offsets of the others.
ARCHIVE, INGRESS, CONSENSUS, LOG, CATCHUP, HTTP = range(1, 7)
OPTIONS = "term_length = '64k'\nkeep_snapshots = 1\n"
WEB = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def at(machine: int, port: int = CONSENSUS) -> str:
    return f"127.0.0.1:{machine + port}"


def expect(what: str, found: object, wanted: object) -> None:
    assert found == wanted, f"{what}: {found}, expected {wanted}"


def eventually(check: Callable[[], object]) -> None:
    deadline = time.monotonic() + 90
    while True:
        try:
            check()
            return
        except (AssertionError, OSError):
            if time.monotonic() > deadline:
                raise
            time.sleep(1)


def http(machine: int, path: str, body: object = None) -> str:
    data = None if body is None else json.dumps(body).encode()
    with WEB.open(f"http://{at(machine, HTTP)}{path}", data, timeout=20) as answer:
        return answer.read().decode()


class Series:
    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.root = Path(tempfile.mkdtemp(prefix=f"coracle-series-{seed}-"))
        # A node that is killed leaves the files of its driver.
        self.drivers = tempfile.TemporaryDirectory(dir="/dev/shm")
        first_port = 11000 + 300 * (seed % 64)
        self.free = iter(range(first_port, first_port + 300, 10))
        self.commands: dict[int, list[object]] = {}
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.members = {it: next(self.free) for it in range(self.random.choice([1, 3, 3, 4]))}
        self.backup, self.standby, self.gateway = (next(self.free) for _ in range(3))
        # The operator's list. A single endpoint would make `describe` show only that member.
        self.named = [*self.members.values(), next(self.free)]
        self.steps: list[str] = []
        # The gateway asks for the members with its first query.
        self.first_query = self.random.randrange(STEPS)

    def coracle(self, line: str, must: bool = True) -> str:
        command = [BIN / "coracle", *line.split()]
        done = subprocess.run(command, cwd=self.root, capture_output=True, text=True, timeout=200)
        assert not (must and done.returncode), f"coracle {line}: {done.stderr}"
        return done.stdout

    def remote(self, command: str, rest: str = "") -> str:
        if not set(self.named) & set(self.running().values()):
            self.named.append(self.random.choice(list(self.running().values())))
        named = ",".join(map(at, self.named))
        return self.coracle(f"{command} --key-file keys/operator.key {named} {rest}")

    def running(self) -> dict[int, int]:
        return {member: it for member, it in self.members.items() if it in self.processes}

    def start(self, machine: int, *command: object) -> None:
        self.commands.setdefault(machine, [BIN / str(command[0]), *command[1:]] if command else [])
        with (self.root / f"{machine}.log").open("a") as log:
            words = [str(word) for word in self.commands[machine]]
            self.processes[machine] = subprocess.Popen(words, cwd=self.root, stdout=log, stderr=log)

    def start_node(self, machine: int, member: int, members: dict[int, int], *flags: str) -> None:
        ports = INGRESS, CONSENSUS, LOG, CATCHUP, ARCHIVE
        rows = [",".join([str(n), *(at(it, port) for port in ports)]) for n, it in members.items()]
        key = "backup" if machine == self.standby else f"member-{member}"
        (self.root / f"{machine}.toml").write_text(
            f"directory = '{machine}'\nmember_id = {member}\nmembers = '{'|'.join(rows)}'\n"
            f"key_file = 'keys/{key}.key'\n{OPTIONS}[properties]\n"
            f"'coracle.monitor.address' = '{at(machine, HTTP)}'\n"
            f"'aeron.dir' = '{self.drivers.name}/{machine}'\n"
            + ("'coracle.standby.interval' = '2s'\n" if key == "backup" else "")
        )
        self.start(machine, "hello", f"{machine}.toml", *flags)

    def kill(self, machine: int) -> None:
        if process := self.processes.pop(machine, None):
            process.kill()
            process.wait()

    def begin(self) -> None:
        self.coracle(f"keys init --members {len(IDS)}")
        for role in "operator", "backup", "gateway":
            self.coracle(f"keys issue {role} --role {role}")
        for member, machine in self.members.items():
            self.start_node(machine, member, self.members)
        sources = ",".join(map(at, self.members.values()))
        self.start_node(self.standby, 0, {0: self.standby}, "--standby", sources)
        backup = f"backup --members {sources} --host 127.0.0.1 --base-port {self.backup} "
        backup += f"--directory {self.backup} --key-file keys/backup.key --interval 2s"
        self.start(self.backup, "coracle", *backup.split(), "--keep-snapshots", 1)
        eventually(self.check_members)
        ingress = ",".join(f"{n}={at(it, INGRESS)}" for n, it in self.members.items())
        gateway = f"gateway {ingress} --key-file keys/gateway.key --anonymous --listen"
        self.start(self.gateway, "coracle", *gateway.split(), at(self.gateway, HTTP))

    def step(self) -> None:
        """Takes a random step after which a majority runs."""
        members, running = self.members, self.running()
        choices = [("snapshot", 0), ("restart-copies", 0)]
        absent = [it for it in IDS if it not in members]
        choices += [("add", self.random.choice(absent))] * 4 if absent else []
        for member in self.random.sample(sorted(members), min(2, len(members))):
            others = len(running.keys() - {member})
            choices += [("restart", member)]
            choices += [("remove", member)] * 2 * (2 * others > len(members) - 1)
            choices += [("kill", member)] * 2 * (2 * others > len(members) and member in running)
            choices += [("replace", member)] * (2 * others > len(members))
        kind, member = self.random.choice(choices)
        self.steps.append(f"{kind} {member}" if kind.isalpha() and kind != "snapshot" else kind)
        if kind in ("kill", "restart", "replace"):
            self.kill(members[member])
        if kind == "restart":
            self.start(members[member])
        elif kind == "replace":
            members[member] = next(self.free)
            self.start_node(members[member], member, members, "--replace")
        elif kind == "add":
            machine = next(self.free)
            self.start_node(machine, member, {**members, member: machine})
            eventually(lambda: http(machine, "/metrics"))
            self.remote("member add", f"{member} --wait 90")
            members[member] = machine
            assert re.search(rf"^{member} +voter", self.remote("member list"), re.M), "no voter"
        elif kind == "remove":
            self.remote("member remove", f"{member} --wait 90")
            if (machine := members.pop(member)) in self.processes:
                eventually(lambda: self.expect_unlisted(machine))
            self.kill(machine)
        elif kind == "snapshot":
            # Enough for a purge, so that the next new member joins from the snapshot.
            for _ in range(60):
                http(self.gateway, "/request", "x" * 5000)
            self.remote("snapshot")
        elif kind == "restart-copies":
            for machine in self.backup, self.standby:
                self.kill(machine)
                self.start(machine)

    def expect_unlisted(self, machine: int) -> None:
        count = re.findall(r"^coracle_cluster_members\S* (\d+)", http(machine, "/metrics"), re.M)
        expect("members by a removed node", count, [str(len(self.members))])
        assert "is no member" in self.coracle(f"describe {machine}", must=False), "it is listed"

    def check_table(self, table: str, is_of_leader: bool) -> int:
        """Returns the leader."""
        rows = [line.split() for line in table.splitlines()[1:]]
        alike = {"leads": "sound", "unknown": "unknown" if is_of_leader else "unheard"}
        found = {int(it[0]): (it[1], alike.get(it[2], it[2]), it[3]) for it in rows}
        condition = {True: "sound", False: "unheard"}
        wanted = {
            member: ("voter", condition[it in self.processes], at(it))
            for member, it in self.members.items()
        }
        expect("member list", found, wanted)
        leaders = [int(it[0]) for it in rows if it[2] == "leads"]
        expect("leaders", len(leaders), 1)
        return leaders[0]

    def check_members(self) -> int:
        """Returns the leader."""
        running = self.running()
        leader = self.check_table(self.remote("member list"), True)
        health = f"{len(running)} of {len(self.members)} members sound"
        for member, machine in running.items():
            table = self.coracle(f"member list {machine}")
            expect(f"leader of {member}", self.check_table(table, member == leader), leader)
            text = self.coracle(f"describe {machine}.toml --check")
            expect(f"health by {member}", re.findall(r"^health +(.*)", text, re.M), [health])
            self.expect_members(machine, re.findall(r"(\d+): ingress \S+ consensus (\S+),", text))
            metrics = http(machine, "/metrics")
            counts = re.findall(r"^coracle_cluster_(?:sound_)?members\S* (\d+)", metrics, re.M)
            expect(f"metrics of {member}", counts, [str(len(self.members)), str(len(running))])
            silences = re.findall(r'follower_silence_seconds\S*follower_id="(\d+)"} (\S+)', metrics)
            followers = self.members.keys() - {leader} if member == leader else set()
            found = {int(it): float(seconds) < 2 for it, seconds in silences}
            expect(f"followers of {member}", found, {it: it in running for it in followers})
        described = json.loads(self.remote("describe", "--json"))["members"]
        found = {it["endpoint"]: it["status"] and it["status"]["is_ready"] for it in described}
        asked = {*self.named, *self.members.values()}
        expect("remote describe", found, {at(it): it in self.processes or None for it in asked})
        return leader

    def expect_members(self, machine: int, found: list[tuple[str, str]]) -> None:
        wanted = {str(member): at(it) for member, it in self.members.items()}
        expect(f"members by describe {machine}", dict(found), wanted)

    def check_copies(self, leader: int) -> None:
        for machine in self.backup, self.standby:
            text = self.coracle(f"describe {machine} --check")
            self.expect_members(machine, re.findall(r"^member +(\d+) at (\S+)", text, re.M))
            expect(f"source of {machine}", re.findall(r", from member (\d+)", text), [str(leader)])

    def check(self) -> None:
        self.check_copies(self.check_members())
        count = http(self.gateway, "/request", "visitor")
        if len(self.steps) >= self.first_query:
            expect("query", http(self.gateway, "/query", "visitor"), count)
        for machine, process in self.processes.items():
            expect(f"exit code of {machine}", process.poll(), None)

    def run(self) -> None:
        self.begin()
        eventually(self.check)
        for _ in range(STEPS):
            self.step()
            eventually(self.check)
        self.steps.append("shutdown")
        self.remote("shutdown")
        for member, machine in self.running().items():
            expect(f"exit code of member {member}", self.processes[machine].wait(60), 0)


def run(seed: int) -> bool:
    series, problem = Series(seed), None
    try:
        series.run()
    except (AssertionError, OSError, subprocess.TimeoutExpired) as error:
        problem = f"FAILED in {series.root} with the machines {series.members}: {error}"
    finally:
        for process in series.processes.values():
            process.terminate()
        for process in series.processes.values():
            process.wait(60)
        series.drivers.cleanup()
    print(f"seed {seed}: {', '.join(series.steps)}: {problem or 'passed'}", flush=True)
    if not problem:
        shutil.rmtree(series.root)
    return not problem


if __name__ == "__main__":
    first, count, at_once = map(int, [*sys.argv[1:], "1"][:3])
    with ThreadPoolExecutor(at_once) as pool:
        sys.exit(not all(list(pool.map(run, range(first, first + count)))))
