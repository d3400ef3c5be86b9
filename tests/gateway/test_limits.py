"""Each limit refuses quickly, and leaves the other callers alone."""

import pytest
from lab import UPGRADE, Lab, http, metric, raw, until
from test_calls import bearer, write_tokens
from websockets.exceptions import ConnectionClosed, InvalidStatus
from websockets.sync.client import connect
from websockets.typing import Origin

POST = "POST /request HTTP/1.1\r\n"


def status(url: str, text: str) -> int:
    with raw(url, text) as connection:
        return int(connection.recv(12)[9:])


def test_lengths(lab: Lab) -> None:
    lab.cluster("coracle node")
    url = lab.gateway()
    assert status(url, f"{POST}a: {'a' * 30_000}\r\n\r\n") == 200
    assert status(url, f"{POST}a: {'a' * 33_000}") == 431
    assert status(url, POST + "a: a\r\n" * 101 + "\r\n") == 431
    assert status(url, f"{POST}content-length: {10**18}\r\n\r\n") == 413
    assert status(url, "\0\r\n\r\n") == 400
    assert http.post(f"{url}/request", content=iter([bytes(1 << 20)] * 9)).status_code == 413
    assert http.post(f"{url}/query", content=bytes(121 << 10)).status_code == 413
    with (
        connect(f"ws{url[4:]}/socket", proxy=None) as socket,
        pytest.raises(ConnectionClosed, match="1009"),
    ):
        socket.send([bytes(1 << 20), b"1"])
        socket.recv(10)
    assert metric(url, 'gateway_responses_total{status="413"}') == 3


def test_connections_and_requests_in_flight(lab: Lab) -> None:
    lab.cluster("coracle node")
    write_tokens(lab, "ann")
    url = lab.gateway(
        "--max-connections=4",
        "--max-in-flight=2",
        "--max-body=1k",
        "--token-file=tokens",
        "--anonymous",
    )
    # The gateway asks for a body once the request has its place. A further request that came
    # earlier could take that place.
    held = [raw(url, f"{POST}expect: 100-continue\r\ncontent-length: 1\r\n\r\n") for _ in range(2)]
    assert [it.recv(12)[9:] for it in held] == [b"100", b"100"]
    assert http.post(f"{url}/request").status_code == 429
    held.append(raw(url))
    assert status(url, f"{POST}\r\n") == 503
    assert http.post(f"{url}/request").headers["retry-after"] == "1"
    assert http.post(f"{url}/request", headers=bearer("ann")).is_success
    held[0].close()
    until(lambda: status(url, f"{POST}\r\n") == 200)


def test_idle_and_slow_peers(lab: Lab) -> None:
    lab.cluster("coracle node")
    url = lab.gateway("--timeout=1s", "--idle-timeout=2s")
    silent = [raw(url), raw(url, POST), raw(url, UPGRADE)]
    assert status(url, f"{POST}content-length: 2\r\n\r\n1") == 408
    assert [it.makefile("rb").read()[-6:] for it in silent] == [b"", b"", b"a ping"]
    with raw(url) as deaf, pytest.raises((ConnectionResetError, BrokenPipeError)):
        for _ in range(1000):
            deaf.sendall(f"{POST}content-length: 100000\r\n\r\n".encode() + bytes(100_000))
            assert http.post(f"{url}/request").is_success


def test_origins(lab: Lab) -> None:
    lab.cluster("coracle node")
    url = lab.gateway("--origins", "https://a.test/, https://B.test")
    answer = http.options(f"{url}/request", headers={"origin": "https://b.test"})
    assert answer.headers["access-control-allow-origin"] == "https://b.test"
    for origin, code in [("https://a.test", 200), ("https://a.test.c.test", 403), ("null", 403)]:
        assert http.post(f"{url}/request", headers={"origin": origin}).status_code == code
    assert http.get(f"{url}/feed", headers={"host": "c.test"}).status_code == 403
    with (
        pytest.raises(InvalidStatus, match="403"),
        connect(f"ws{url[4:]}/socket", origin=Origin("https://c.test"), proxy=None),
    ):
        pass
