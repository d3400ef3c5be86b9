"""Three members of the example `payments`, a gateway, and the load on them."""

import contextlib
import json
import shutil
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from processes import Processes, request, until

BASE_PORT, GATEWAY_PORT = 27000, 27900
MEMBERS = ("0", "1", "2")
INGRESS = ",".join(f"127.0.0.1:{BASE_PORT + 100 * int(it) + 2}" for it in MEMBERS)
CONSENSUS = ",".join(f"127.0.0.1:{BASE_PORT + 100 * int(it) + 3}" for it in MEMBERS)
ACCOUNTS, SHARES = 50, 10
# Short segments and frequent snapshots make many files, and let the members purge their logs.
OPTIONS = """term_length = '256k'
snapshot_interval = '5s'
keep_snapshots = 20
"""
SEGMENTS = "-Daeron.archive.segment.file.length=256k"


@dataclass
class State:
    command_count: int
    answers: list[object]
    events: list[object]


class Ledger:
    def __init__(self, processes: Processes, programs: Path) -> None:
        self.processes, self.programs, self.command_count = processes, programs, 0
        for member in MEMBERS:
            (processes.root / f"{member}.toml").write_text(
                f"directory = '{member}'\nmember_id = {member}\nhosts = {['127.0.0.1'] * 3}\n"
                f"aeron_directory = 'driver-{member}'\nbase_port = {BASE_PORT}\n{OPTIONS}"
            )
        self.start()
        self.call("request", {"op": "open", "first": 0, "count": ACCOUNTS}, "accounts")

    def start_member(self, member: str) -> None:
        self.processes.start(member, self.programs / "payments", f"{member}.toml", SEGMENTS)

    def start(self) -> None:
        coracle = self.programs / "coracle"
        for member in MEMBERS:
            self.start_member(member)
        for member in MEMBERS:
            self.processes.run(coracle, "describe", f"{member}.toml", "--wait", 180)
        self.processes.start("gateway", coracle, "gateway", INGRESS, "--listen", GATEWAY_PORT)

    def leader(self) -> str:
        text = self.processes.run(self.programs / "coracle", "describe", "0.toml", "--wait", 180)
        return text.split("led by")[1].split()[1][0]

    def restart_leader(self) -> None:
        leader = self.leader()
        self.processes.kill(leader)
        self.start_member(leader)

    def lose_all(self) -> None:
        self.processes.kill(*MEMBERS)
        self.processes.stop("gateway")
        for member in MEMBERS:
            shutil.rmtree(self.processes.root / member)

    def call(self, path: str, message: object, key: str | None = None) -> object:
        """Repeats the message until the cluster answers."""
        answers: list[object] = []

        def is_answered() -> bool:
            body, headers = json.dumps(message).encode(), {"idempotency-key": key} if key else {}
            status, answer = request(GATEWAY_PORT, "POST", f"/{path}", body, headers)
            assert status == 200 or status >= 500, answer
            answers.extend([json.loads(answer)] if status == 200 else [])
            return status == 200

        until("an answer", is_answered)
        return answers[0]

    def pay(self, number: int) -> None:
        """A second execution would be refused, because its transfers exist."""
        to = [1 + (number + it) % (ACCOUNTS - 1) for it in range(SHARES)]
        split = {"op": "split", "id": 1 + SHARES * number, "from": 0, "to": to, "amount": 100}
        answer = self.call("request", split, f"pay-{number}")
        assert answer == {"is": "done"}, answer

    @contextlib.contextmanager
    def load(self) -> Iterator[None]:
        is_over = threading.Event()

        def run() -> None:
            while not is_over.wait(0.04):
                self.pay(self.command_count)
                self.command_count += 1

        with ThreadPoolExecutor() as threads:
            running = threads.submit(run)
            try:
                yield
            finally:
                is_over.set()
            running.result()

    def state(self) -> State:
        queries: list[object] = [{"op": "totals"}]
        for account in range(ACCOUNTS):
            queries.append({"op": "balance", "account": account})
            queries.append({"op": "statement", "account": account, "limit": 50})
        answers = [self.call("query", query) for query in queries]
        assert answers[0] == {
            "is": "totals",
            "accounts": ACCOUNTS,
            "transfers": SHARES * self.command_count,
            "open_holds": 0,
        }, answers[0]
        lines = self.processes.run(self.programs / "coracle", "feed", INGRESS).splitlines()
        assert len(lines) == 1 + self.command_count, len(lines)
        return State(self.command_count, answers, [json.loads(line) for line in lines])

    def expect(self, state: State) -> None:
        """Compares state and feed, after repeating 200 commands with their idempotency keys."""
        self.command_count = count = state.command_count
        for number in range(200):
            self.pay(number * (count - 1) // 199)
        found = self.state()
        assert found.answers == state.answers and found.events == state.events

    def mark_time(self) -> int:
        """A time between the last command and the next, in milliseconds since 1970."""
        time.sleep(0.2)
        now_ms = int(time.time() * 1000)
        time.sleep(0.2)
        return now_ms
