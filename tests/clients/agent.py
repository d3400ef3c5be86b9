"""The agent in Python. `agents.py` describes the lines that it takes."""

import json
import statistics
import sys
import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import coracle

PATIENCE, IN_FLIGHT, SMALL = 60, 2_000, b'{"amount":1}'


def add(amount: object) -> bytes:
    return f'{{"amount":{amount},"recipient":1}}'.encode()


def field(payload: bytes, name: str) -> object:
    return "Refused" if payload.startswith(b"error: ") else json.loads(payload)[name]


def attempt(call: Callable[..., object], *arguments: object) -> str:
    try:
        return str(call(*arguments))
    except coracle.Error as error:
        return type(error).__name__


class Agent:
    """Each line is a method."""

    cluster: coracle.Connection
    subscription: coracle.Subscription
    events: deque[coracle.TopicEvent]
    pending: coracle.PendingAnswer | None = None

    def connect(self, members: str, *entries: str) -> str:
        options: dict[str, Any] = dict(it.split("=") for it in entries)
        if "timeout" in options:
            options["timeout"] = float(options["timeout"].removesuffix("s"))
        if hasattr(self, "cluster"):
            self.cluster.abort()
        self.cluster = coracle.connect(members, **options)
        return "ok"

    def add(self, key: str, amount: str) -> object:
        try:
            return field(self.cluster.request(add(amount), key=key.strip("-") or None), "count")
        except coracle.AnswerTimeout as timeout:
            self.pending = timeout.pending
            raise

    def wait(self) -> object:
        assert self.pending
        return field(self.cluster.wait(self.pending, PATIENCE), "count")

    def count(self) -> object:
        return field(self.cluster.query(b"null"), "count")

    def key_wait(self) -> int:
        return round(self.cluster.key_wait() * 1000)

    def report(self) -> str:
        while not isinstance(received := self.cluster.receive(PATIENCE), coracle.Report):
            assert received
        return f"{field(received.payload, 'amount')} {self.cluster.report_cursor}"

    def subscribe(self, after: str) -> str:
        self.subscription, self.events = self.cluster.subscribe(["added"], after=after), deque()
        return "ok"

    def event(self) -> str:
        if not self.events:
            self.events.extend(self.subscription.read(PATIENCE))
        event = self.events.popleft()
        return f"{field(event.payload, 'amount')} {event.topic} {event.place}"

    def copy(self, table: str) -> str:
        copy = coracle.Copy(self.cluster, table)
        return f"{len(list(copy))} {copy.place}"

    def flood(self, text: str) -> str:
        subscription, count = self.cluster.subscribe(["added"]), int(text)
        sent = answers = reports = events = 0
        while min(answers, reports) < count:
            while sent < min(count, min(answers, reports) + IN_FLIGHT):
                sent += 1
                self.cluster.send(add(sent), key=str(sent))
            match self.cluster.receive(PATIENCE):
                case coracle.Answer(number, payload):
                    answers += 1
                    assert field(payload, "count") == number == answers
                case coracle.Report(_, payload):
                    reports += 1
                    assert field(payload, "amount") == reports
                case other:
                    assert isinstance(other, coracle.NewLeader | coracle.NewSession)
            while events < answers:
                for event in subscription.read(PATIENCE):
                    events += 1
                    assert field(event.payload, "amount") == events
        return f"{answers} {reports} {events}"

    def abort_calls(self) -> str:
        calls: list[Callable[[], object]] = [lambda: self.add("-", "1"), self.count]
        with ThreadPoolExecutor(4) as threads:
            results = threads.map(attempt, [*calls, self.report, self.event])
            time.sleep(0.5)
            self.cluster.abort()
            return " ".join(results)

    def pipeline(self, text: str) -> str:
        sent, answered, count = 0, 0, int(text)
        while answered < count:
            while sent < min(count, answered + IN_FLIGHT):
                self.cluster.send(SMALL)
                sent += 1
            answered += isinstance(self.cluster.receive(PATIENCE), coracle.Answer)
        return "ok"

    def round_trips(self, count: str) -> int:
        times = []
        for _ in range(int(count)):
            began = time.monotonic_ns()
            self.cluster.request(SMALL)
            times.append(time.monotonic_ns() - began)
        return statistics.median_high(times)

    def close(self) -> str:
        self.cluster.close()
        return "ok"


if __name__ == "__main__":
    agent = Agent()
    for name, *words in map(str.split, sys.stdin):
        print(attempt(getattr(agent, name.replace("-", "_")), *words), flush=True)
