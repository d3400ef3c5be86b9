"""Runs the commands of the page on moving from Aeron Cluster, while one client of Aeron trades.

The variable ORDERS may name a file with the lines of `Trader.java`.
"""

import os
import random
import re
import shlex
import shutil
import struct
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from agents import AERON, JAVA
from lab import BASE_PORT, BIN, MEMBERS, ROOT, Lab, run, until

import coracle

PAGE = (ROOT / "docs/operating/move-from-aeron.md").read_text()
AERON_MEMBER, SNAPSHOT, STEP_1, TRY_IMPORT, SHUTDOWN, STEP_2, BACK_FROM_2 = re.findall(
    r"```sh\n(.*?)```", PAGE, re.DOTALL
)
START_TYPED = STEP_2.split("\n", 1)[1]
IDS = "012"


def orders() -> list[str]:
    if "ORDERS" in os.environ:
        return Path(os.environ["ORDERS"]).read_text().splitlines()
    choose = random.Random(1).randrange
    return [
        f"CANCEL {choose(number + 1)} 0 0"
        if number % 3 == 2
        else f"{['BUY', 'SELL'][choose(2)]} {number} {choose(90, 110)} {choose(20)}"
        for number in range(6_000)
    ]


class Members:
    """Three members, each in a directory with its property file."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        ports = [BASE_PORT + 100 * int(name) for name in IDS]
        endpoints = [",".join(f"127.0.0.1:{it + n}" for n in (2, 3, 4, 5, 1)) for it in ports]
        for name, port in zip(IDS, ports, strict=True):
            options = {
                "dir": lab.path / f"aeron-{name}",
                "dir.delete.on.start": "true",
                "threading.mode": "SHARED",
                "term.buffer.length": "1m",
                "ipc.term.buffer.length": "1m",
                "archive.dir": "archive",
                "archive.threading.mode": "SHARED",
                "archive.segment.file.length": "4m",
                "archive.control.channel": f"aeron:udp?endpoint=127.0.0.1:{port + 1}",
                "archive.replication.channel": "aeron:udp?endpoint=127.0.0.1:0",
                "cluster.dir": "cluster",
                "cluster.member.id": name,
                "cluster.members": "|".join(map(",".join, zip(IDS, endpoints, strict=True))),
                "cluster.ingress.channel": "aeron:udp?term-length=1m",
                "cluster.log.channel": "aeron:udp?term-length=1m",
                "cluster.replication.channel": "aeron:udp?endpoint=127.0.0.1:0",
                "cluster.service.class.name": "ExchangeService",
            }
            (lab.path / name).mkdir(exist_ok=True)
            text = "".join(f"aeron.{key}={value}\n" for key, value in options.items())
            (lab.path / name / "member.properties").write_text(text)

    def run(self, names: str, commands: str) -> None:
        """Runs each line on all these members. `coracle` stands in for the user's program."""
        for index, line in enumerate(commands.splitlines()):
            line = re.sub(r"^exchange (\S+)", r"coracle node \1 --service exchange", line)
            line = line.replace("--program exchange", "--service exchange")
            words = shlex.split(line, comments=True)
            for name in names:
                if words[-1] == "&":
                    self.lab.start(f"{name}-{index}", "env", "--chdir", name, *words[:-1])
                else:
                    run("bash", "-c", line, cwd=self.lab.path / name)

    def wait_for_end(self, names: str, is_stopped: bool = False) -> None:
        for key in sorted((it for it in self.lab.processes if it[0] in names), reverse=True):
            process = self.lab.processes[key]
            if is_stopped:
                process.terminate()
            process.wait(60)

    def leader(self, name: str = "0") -> str:
        text = self.lab.coracle("describe", f"{name}/cluster", "--wait", 60)
        return text.split("led by")[1].split()[1][0]

    def delete(self, names: str) -> None:
        for name in names:
            for part in ("archive", "cluster"):
                shutil.rmtree(self.lab.path / name / part)


class Trader:
    def __init__(self, process: subprocess.Popen[str]) -> None:
        assert process.stdin and process.stdout
        self.input, self.output = process.stdin, process.stdout
        self.lines: list[str] = []

    def send(self, lines: list[str]) -> None:
        """Does not wait, although the pipe may be full."""
        text = "".join(f"{it}\n" for it in lines)
        threading.Thread(target=self.input.write, args=[text], daemon=True).start()

    def read(self, answer_count: int) -> None:
        while answer_count:
            self.lines.append(self.output.readline())
            assert self.lines[-1], "the trader has ended"
            answer_count -= self.lines[-1].startswith("[Answer]")

    def trade(self, lines: list[str]) -> None:
        self.send(lines)
        self.read(len(lines))


@contextmanager
def connect() -> Iterator[Trader]:
    endpoints = ",".join(map("=".join, zip(IDS, MEMBERS.split(","), strict=True)))
    command = ["timeout", "300", str(JAVA), "Trader", endpoints]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, bufsize=1) as process:
        try:
            trader = Trader(process)
            yield trader
            trader.input.write("end\n")
            assert process.wait(30) == 0
        finally:
            process.terminate()


def trade_all(members: Members, commands: str, lines: list[str]) -> list[str]:
    """What the client gets from a new cluster that does not move."""
    members.run(IDS, commands)
    with connect() as trader:
        trader.trade(lines)
    members.wait_for_end(IDS, is_stopped=True)
    members.delete(IDS)
    return trader.lines


def trade_with_the_library() -> None:
    """Step 3: the same bytes, now with a key."""
    order = struct.pack("<4H3qiHB", 31, 1, 7, 0, 1, 100, 5, 3, 2, 0)
    with coracle.connect(MEMBERS, own_codec=True) as cluster:
        answers = {cluster.request(order, key="first") for _ in range(2)}
    assert answers == {struct.pack("<4H3q", 24, 2, 7, 0, 5, 0, 0)}


@pytest.mark.slow
def test_a_client_of_aeron_gets_the_same_fills_while_its_exchange_moves(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in {**AERON, "PATH": f"{BIN}:{JAVA.parent}:{os.environ['PATH']}"}.items():
        monkeypatch.setenv(name, value)
    members, lines = Members(lab), orders()
    quarter = len(lines) // 4
    expected = trade_all(members, AERON_MEMBER, lines)
    assert sum(it.startswith("[Event]") for it in expected) > 100
    assert trade_all(members, START_TYPED, lines) == expected

    members.run(IDS, AERON_MEMBER)
    with connect() as trader:
        trader.trade(lines[:quarter])
        leader = members.leader()
        members.run(leader, SNAPSHOT)
        for name in IDS.replace(leader, "") + leader:
            members.wait_for_end(name, is_stopped=True)
            members.run(name, STEP_1)
        trader.trade(lines[quarter : 2 * quarter])

        # Without a shutdown the import would miss these orders, so the member ends.
        leader = members.leader()
        follower = IDS.replace(leader, "")[0]
        members.run(follower, TRY_IMPORT)
        members.wait_for_end(follower, is_stopped=True)
        members.run(follower, START_TYPED.splitlines()[0])
        members.wait_for_end(follower)
        assert "events of the earlier service" in lab.log(f"{follower}-0")
        members.run(follower, STEP_1)

        began = time.monotonic()
        members.run(leader, SHUTDOWN)
        members.wait_for_end(IDS)
        trader.send(lines[2 * quarter : 3 * quarter])
        members.run(IDS, STEP_2)
        trader.read(1)
        print(f"orders have paused for {time.monotonic() - began:.1f} s")
        trader.read(quarter - 1)

        # A member with a new disk gets the imported state too.
        follower = IDS.replace(members.leader(), "")[0]
        members.wait_for_end(follower, is_stopped=True)
        members.delete(follower)
        members.run(follower, START_TYPED)
        trader.trade(lines[3 * quarter :])
        assert trader.lines == expected
        assert "JOIN_ENDED" in lab.log(f"{follower}-0")
        assert not any("differs" in lab.log(it) for it in lab.processes)
        trade_with_the_library()
    print(f"{len(lines)} orders, {len(expected) - len(lines)} fills")

    members.wait_for_end(IDS, is_stopped=True)
    members.run(IDS, BACK_FROM_2)
    for name in IDS:
        members.run(name, STEP_1.rsplit("\n", 2)[0])
    until(members.leader)
    with connect() as trader:
        trader.trade(["BUY 1 1 5"])
    assert trader.lines[0].endswith("open=5|trades=0|volume=0\n")
