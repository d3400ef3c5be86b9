"""The feed of the ledger, while members fail, lose files and are restored."""

import asyncio
import itertools
import json
import shutil
import signal

import pytest
from httpx_sse import connect_sse
from lab import BIN, MEMBERS, Lab, http, metric, until

import coracle
import coracle.aio

PURGES = 'term_length = "1m"\nsnapshot_log_length = "1m"\nkeep_snapshots = 1\n'


def transfer(number: int) -> bytes:
    payment = {"from": 0, "to": 1 + number % 9, "amount": number}
    return json.dumps({"op": "transfer", "id": number, "payment": payment}).encode()


def pay(first: int, last: int) -> None:
    """Causes the events with these numbers."""
    with coracle.connect(MEMBERS) as cluster:
        for number in range(first, last + 1):
            cluster.send(transfer(number) if number > 1 else b'{"op":"open","first":0,"count":10}')


def numbers(lab: Lab, members: str, after: str = "1") -> list[int]:
    lines = lab.coracle("feed", members, "--after", after).splitlines()
    return [json.loads(line)["event"]["entries"][0]["id"] for line in lines]


def test_a_stream_continues_across_a_failover_and_on_another_gateway(lab: Lab) -> None:
    lab.cluster("payments")
    urls, place = [lab.gateway(name=name) for name in "ab"], "0"
    pay(1, 10_000)
    for step, url in enumerate(urls):
        with connect_sse(
            http, "GET", f"{url}/feed?after=9", headers={"last-event-id": place}
        ) as feed:
            events = (it.id for it in feed.iter_sse() if it.data)
            places = list(itertools.islice(events, 10_000))
            leader = lab.leader()
            lab.kill(leader)
            pay(10_001 + 20_000 * step, 30_000 + 20_000 * step)
            lab.start(leader)
            places += itertools.islice(events, 10_000)
        assert [int(it.split("-")[0]) - 20_000 * step for it in places] == list(range(1, 20_001))
        place = places[-1]


def test_requests_and_events_continue_while_any_member_hangs(lab: Lab) -> None:
    lab.cluster("payments")
    url = lab.gateway()
    pay(1, 1)
    with connect_sse(http, "GET", f"{url}/feed?after=1") as feed:
        events = (it.id for it in feed.iter_sse() if it.data)
        for number, name in enumerate("012", 2):
            lab.processes[name].send_signal(signal.SIGSTOP)
            try:
                assert http.post(f"{url}/request", content=transfer(number)).is_success
                assert next(events).startswith(f"{number}-")
                assert http.post(f"{url}/query", json={"op": "totals"}).is_success
            finally:
                lab.processes[name].send_signal(signal.SIGCONT)
            lab.leader()


def test_lost_and_damaged_files_are_copied_and_a_standby_serves_them(lab: Lab) -> None:
    lab.cluster("payments", PURGES)
    pay(1, 60_000)
    until(lambda: not (lab.path / "0/archive/0-0.rec").exists())
    lab.kill("2")
    shutil.rmtree(lab.path / "2")
    lab.start("2")
    lab.leader()
    lab.kill("1")
    min((lab.path / "1").rglob("*.events")).write_bytes(b"torn")
    lab.start("1")
    text = 'directory = "s"\nmember_id = 0\nhosts = ["127.0.0.1"]\nbase_port = 26500'
    (lab.path / "s.toml").write_text(text)
    lab.start(
        "s", BIN / "payments", "s.toml", "--standby", "127.0.0.1:26003", "coracle.standby.feed=true"
    )
    pay(60_001, 60_010)
    for member in [*MEMBERS.split(","), "127.0.0.1:26502"]:
        assert numbers(lab, member) == list(range(2, 60_011))
    assert "damaged after event 0" in lab.coracle("errors", "1.toml")
    lab.kill(*"012")
    assert numbers(lab, "127.0.0.1:26502", "60009") == [60_010]


def test_a_late_consumer_learns_the_oldest_number(lab: Lab) -> None:
    lab.cluster("payments", 'feed_size = "1m"\nfeed_age = "2d"')
    pay(1, 30_000)
    until(lambda: all(metric(it, "service_feed_oldest") > 10_000 for it in lab.monitors.values()))
    until(lambda: len(list(lab.path.rglob("*.events"))) == 3)
    oldest = numbers(lab, MEMBERS, "oldest")[0]
    assert http.get(f"{lab.gateway()}/feed?after=0").status_code == 410

    async def read(after: int) -> list[coracle.FeedEvent]:
        async with await coracle.aio.connect(MEMBERS, read_only=True) as cluster:
            return await coracle.AsyncFeed(cluster, after).read()

    assert asyncio.run(read(oldest - 1))[0].number == oldest
    with pytest.raises(coracle.TooLate, match=f"the oldest is number {oldest}$"):
        asyncio.run(read(oldest - 2))
    with coracle.connect(MEMBERS, read_only=True) as cluster:
        updates = coracle.follow(cluster, "accounts", after=str(oldest - 2))
        copy = next(updates)
        assert copy.is_copy and list(copy.rows) and not copy.events
        pay(30_001, 30_001)
        later = next(updates)
        assert (later.is_copy, len(later.events)) == (False, 1) and later.place != copy.place


def test_only_consumers_that_have_seen_lost_events_are_stopped_by_a_restore(lab: Lab) -> None:
    lab.cluster("payments")
    pay(1, 5)
    lab.close()
    for name in "012":
        shutil.copytree(lab.path / name, lab.path / f"old{name}")
    lab.cluster("payments")
    pay(6, 9)
    places = [json.loads(it)["place"] for it in lab.coracle("feed", MEMBERS).splitlines()]
    lab.close()
    for name in "012":
        shutil.rmtree(lab.path / name)
        (lab.path / f"old{name}").rename(lab.path / name)
    lab.cluster("payments")
    pay(6, 7)
    assert numbers(lab, MEMBERS, places[4]) == [6, 7]
    url = lab.gateway()
    assert [http.get(f"{url}/feed?after={it}").status_code for it in places[5:]] == [409] * 4
