"""The same scenarios for the client of each language."""

import json
import os
import shutil
import signal
from collections.abc import Callable

import pytest
from agents import Agent
from lab import MEMBERS, Lab, until

import coracle

# A killed member leaves its driver's files behind.
FILES = 'aeron_directory = "aeron-{id}"\n'


def send_signal(lab: Lab, names: str, number: int) -> None:
    for name in names:
        lab.processes[name].send_signal(number)


def pause(lab: Lab, names: str) -> None:
    """On a busy machine, the threads of a process go on for a moment after the signal."""
    send_signal(lab, names, signal.SIGSTOP)
    flags = os.WSTOPPED | os.WNOHANG | os.WNOWAIT
    until(lambda: all(os.waitid(os.P_PID, lab.processes[it].pid, flags) for it in names))


def test_each_feature_works_with_keys_and_an_expired_key_counts_as_new(
    lab: Lab, agent: Agent
) -> None:
    lab.coracle("keys", "init")
    lab.coracle("keys", "issue", "client", "--role", "client")
    lab.cluster("tally", FILES + 'key_file = "keys/member-{id}.key"')
    assert agent.connect("colour=red") == "InvalidArgument"
    assert agent.connect(f"key_file={lab.path}/keys/client.key", "recipient=1") == "ok"
    assert [agent(it) for it in ["subscribe nowhere", "subscribe newest"]] == [
        "InvalidArgument",
        "ok",
    ]
    lines = ["add k 5", "add k 5", "add k 6", f"add {'k' * 256} 7", "add - 8", "count", "key-wait"]
    assert [agent(it) for it in lines] == ["1", "1", "Refused", "InvalidArgument", "2", "2", "0"]
    assert [agent("report")[:4] for _ in range(2)] == ["5 1-", "8 2-"]
    events = [agent("event").split() for _ in range(2)]
    assert [it[:2] for it in events] == [["5", "added"], ["8", "added"]]
    assert agent("copy latest") == f"1 {events[1][2]}"

    lab.coracle("limits", f"{lab.leader()}.toml", "--set", "key_time=1s")
    until(lambda: agent("add k 5") == "3")
    assert [agent("close"), agent("count")] == ["ok", "Closed"]
    # The first two reports are acknowledged.
    assert agent.connect(f"key_file={lab.path}/keys/client.key", "recipient=1") == "ok"
    assert agent("report")[:4] == "5 3-"


@pytest.mark.parametrize(
    ("count", "kills"), [(50_000, 1), pytest.param(1_000_000, 10, marks=pytest.mark.slow)]
)
def test_commands_in_flight_survive_kills_of_the_leader(
    lab: Lab, agent: Agent, count: int, kills: int
) -> None:
    lab.cluster("tally", FILES)
    assert agent.connect("recipient=1", "timeout=60s") == "ok"
    with coracle.connect(MEMBERS, read_only=True) as observer:

        def total() -> dict[str, int]:
            return dict(json.loads(observer.query(b"null")))

        def wait_for_more_than(executed: int) -> None:
            until(lambda: total()["count"] > executed, 120)

        leader = lab.leader()
        agent.tell(f"flood {count}")
        for kill in range(kills):
            wait_for_more_than(kill * count // kills)
            lab.kill(leader)
            executed = total()["count"]
            assert executed < count, "the kill came too late"
            wait_for_more_than(executed)
            # The agent must not finish while the member returns.
            agent.process.send_signal(signal.SIGSTOP)
            lab.start(leader)
            leader = lab.leader()
            agent.process.send_signal(signal.SIGCONT)
        assert agent.answer() == f"{count} {count} {count}"
        assert total() == {"count": count, "sum": count * (count + 1) // 2}


def test_a_lost_answer_comes_from_the_next_leader_and_again_for_its_key(
    lab: Lab, agent: Agent
) -> None:
    lab.cluster("tally", FILES)
    leader = lab.leader()
    followers = "012".replace(leader, "")
    assert [agent.connect("timeout=2s"), agent("add first 1")] == ["ok", "1"]
    pause(lab, followers)
    assert agent("add second 2") == "AnswerTimeout"
    lab.kill(leader)
    send_signal(lab, followers, signal.SIGCONT)
    assert agent("wait") == "2"
    assert [agent.connect(), agent("add second 2"), agent("count")] == ["ok", "2", "2"]


def test_a_restore_stops_those_who_have_seen_what_it_has_lost(lab: Lab, agent: Agent) -> None:
    def start_and_add(amount: int) -> None:
        lab.cluster("tally", FILES)
        assert agent.connect() == "ok" and agent(f"add - {amount}").isdigit()

    start_and_add(1)
    assert agent.connect("recipient=1") == "ok"
    cursors = [agent("report").split()[1]]
    lab.close()
    for name in "012":
        shutil.copytree(lab.path / name, lab.path / f"old{name}")
    start_and_add(2)
    assert agent.connect("recipient=1", f"reports_after={cursors[0]}") == "ok"
    cursors.append(agent("report").split()[1])
    assert agent("subscribe oldest") == "ok"
    places = [agent("event").split()[2] for _ in range(2)]
    lab.close()
    for name in "012":
        shutil.rmtree(lab.path / name)
        (lab.path / f"old{name}").rename(lab.path / name)
    start_and_add(3)

    assert [agent(f"subscribe {places[1]}"), agent("event")] == ["ok", "OtherHistory"]
    assert [agent(f"subscribe {places[0]}"), agent("event")[:2]] == ["ok", "3 "]
    for cursor, expected in [(cursors[1], "OtherHistory"), (cursors[0], "3 2-")]:
        result = agent.connect("recipient=1", f"reports_after={cursor}")
        assert (agent("report") if result == "ok" else result).startswith(expected)


def test_a_slow_consumer_delays_nobody_and_loses_nothing(
    lab: Lab, agent: Agent, start: Callable[[str], Agent]
) -> None:
    lab.cluster("tally", FILES)
    assert [agent.connect(), agent("subscribe newest")] == ["ok", "ok"]
    producer = start("rust")
    assert producer.connect("recipient=1") == "ok"
    assert producer("flood 20000") == "20000 20000 20000"
    assert [int(agent("event").split()[0]) for _ in range(20_000)] == list(range(1, 20_001))


def test_closing_ends_the_calls_that_wait(lab: Lab, agent: Agent) -> None:
    lab.cluster("tally", FILES)
    assert [agent.connect("recipient=1"), agent("subscribe newest")] == ["ok", "ok"]
    pause(lab, "012")
    assert agent("abort-calls") == "Closed Closed Closed Closed"
