"""Connections and topics of the typed exchange."""

import itertools
import json
import signal

from httpx_sse import connect_sse
from lab import MEMBERS, UPGRADE, Lab, http, raw, until
from websockets.sync.client import ClientConnection, connect

import coracle

TOKEN = "t" * 32
BEARER = {"authorization": f"Bearer {TOKEN}"}
SOCKET = f"/socket?disconnect_after=1s&access_token={TOKEN}"


def place(number: int, side: str = "Buy", instrument: int = 1) -> str:
    order = {"id": number, "firm": 7, "instrument": instrument, "side": side}
    return json.dumps({"Place": order | {"price": 100, "amount": 5}})


def resting(url: str) -> object:
    return http.post(f"{url}/query", content="null", headers=BEARER).json()["resting"]


def open_socket(url: str) -> ClientConnection:
    return connect(f"ws{url[4:]}{SOCKET}", proxy=None)


def test_the_end_of_a_socket_cancels_only_its_orders(lab: Lab) -> None:
    lab.cluster("coracle node --service exchange")
    (lab.path / "tokens").write_text(f"firm-7 {TOKEN}")
    url, other = (lab.gateway("--token-file=tokens", name=it) for it in ("gateway", "other"))
    answer = http.post(f"{url}/request", content=place(1), headers=BEARER)
    assert answer.json() == {"Rejected": "NoConnection"}
    with open_socket(url) as live, open_socket(url) as closed, open_socket(other) as orphan:
        for it in (live, closed, orphan):
            it.send(f"1 request\n{place(1)}")
            assert "Done" in it.recv(10)
        closed.close()
        until(lambda: resting(url) == 2)

        # This peer sends one frame, with a mask of zeros, and answers no ping.
        silent = raw(url, UPGRADE.replace("/socket", SOCKET))
        assert b" 101 " in silent.recv(4096)
        text = f"1 request\n{place(1)}".encode()
        frame = bytes([0x81, 0x80 | len(text), 0, 0, 0, 0]) + text
        silent.sendall(frame)
        until(lambda: b"Done" in silent.recv(4096))
        until(lambda: resting(url) == 2)
        silent.sendall(frame)
        until(lambda: b"the service has disconnected it" in silent.recv(4096))
        assert resting(url) == 2

        lab.processes["other"].send_signal(signal.SIGKILL)
        until(lambda: resting(url) == 1)
        lab.kill(lab.leader())
        live.send('2 request\n{"Cancel":{"id":1}}')
        assert "Done" in live.recv(30)


def test_a_stream_has_the_rows_and_then_the_events_of_its_topics(lab: Lab) -> None:
    lab.cluster("coracle node --service exchange")
    url = lab.gateway()
    assert http.get(f"{url}/feed?topics=a%01").status_code == 400
    assert http.get(f"{url}/feed?copy=topic:firm/7").status_code == 403
    with coracle.connect(MEMBERS, disconnect_after=5.0) as trader:
        trader.request(place(1).encode())
        with connect_sse(http, "GET", f"{url}/feed?topics=book/1&copy=topic:book/1") as feed:
            events = (it for it in feed.iter_sse() if it.data)
            first = list(itertools.islice(events, 3))
            assert [it.event for it in first] == ["copy", "row", "start"]
            assert first[1].json()["value"] == {"side": "Buy", "price": 100, "amount": 5}
            for command in (place(2, instrument=2), place(3, "Sell"), place(4)):
                trader.request(command.encode())
            assert [[*next(events).json()] for _ in "ab"] == [["Traded"], ["Added"]]
    lines = lab.coracle("feed", MEMBERS, "--after", "0", "--topics", "firm/7").splitlines()
    assert [json.loads(it)["event"]["Fill"]["id"] for it in lines] == [1, 3]


def test_a_replay_names_who_has_changed_a_row(lab: Lab) -> None:
    lab.coracle("keys", "init")
    lab.cluster("hello", 'key_file = "keys/member-{id}.key"')
    for name, visitor in [("ann", "x"), ("bob", "y"), ("bob", "x")]:
        if not (lab.path / f"keys/{name}.key").exists():
            lab.coracle("keys", "issue", name, "--role", "client")
        with coracle.connect(MEMBERS, key_file=lab.path / f"keys/{name}.key") as client:
            client.request(json.dumps(visitor).encode())
    replay = ["replay", f"{lab.leader()}.toml", "--program", lab.commands["0"][0]]
    lines = lab.coracle(*replay, "--watch", "0", "x").splitlines()
    changes = [(call, change) for call, change in itertools.pairwise(lines) if " -> " in change]
    assert [change.split()[-1] for _, change in changes] == ["1", "2"]
    assert " of ann " in changes[0][0]
    assert " of bob " in changes[1][0]
    events = lab.coracle(*replay, "--events", "--caller", "bob", "--containing", '"y"')
    assert events.split("state at position")[0].split("last event")[0].count(" sends request ") == 1
    assert "error" not in lab.coracle(*replay, "--events")
