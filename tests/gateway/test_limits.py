"""Each limit refuses quickly, and leaves the other callers alone."""

import time

import pytest
from httpx import Response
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
    assert status(url, "GET /health HTTP/1.1\r\n\r\n") == 200
    assert http.post(f"{url}/request").headers["retry-after"] == "1"
    assert http.post(f"{url}/request", headers=bearer("ann")).is_success
    held[0].close()
    until(lambda: status(url, f"{POST}\r\n") == 200)


def test_one_name_leaves_connections_and_memory_to_others(lab: Lab) -> None:
    lab.cluster("coracle node")
    write_tokens(lab, "ann")
    flags = ["--max-connections=40", "--max-memory=16m", "--timeout=60s", "--token-file=tokens"]
    url = lab.gateway(*flags, "--anonymous")
    held = [raw(url, UPGRADE) for _ in range(31)]
    assert sorted(it.recv(12)[9:] for it in held) == [b"101"] * 30 + [b"429"]
    for connection in held:
        connection.close()
    until(lambda: metric(url, "gateway_connections") < 3)
    # This socket never reads its answers. The mask of its frames is 0.
    message = b"1 request\n" + bytes(1_000_000)
    with raw(url, UPGRADE) as deaf:
        assert deaf.recv(999)[9:12] == b"101"
        for _ in range(50):
            deaf.sendall(b"\x82\xff" + len(message).to_bytes(8) + bytes(4) + message)
            assert http.post(f"{url}/request", headers=bearer("ann")).is_success
        until(lambda: 8 << 20 < metric(url, "gateway_memory_bytes") <= 12 << 20)
        assert http.post(f"{url}/request", content=message, headers=bearer("ann")).is_success
    until(lambda: metric(url, "gateway_memory_bytes") == 0)


def test_long_answers_and_timeouts_on_a_socket(lab: Lab) -> None:
    lab.cluster("coracle node")
    url, hasty = lab.gateway(), lab.gateway("--timeout=1s", name="hasty")
    with connect(f"ws{url[4:]}/socket", proxy=None, max_queue=None) as socket:
        bodies = ["a" * length for length in [1, 900_000, 2, 20_000, 70_000, 3]]
        for body in bodies:
            socket.send(f"1 request\n{body}")
            socket.ping()
        assert all(socket.recv(20) == f"1 200\n{body}" for body in bodies)
    lab.kill("1", "2")
    with connect(f"ws{hasty[4:]}/socket", proxy=None, max_queue=None) as socket:
        deadline = time.monotonic() + 30
        for _ in range(200):
            socket.send("1 request")
        answers = {socket.recv(deadline - time.monotonic())[:5] for _ in range(200)}
        assert answers <= {"1 503", "1 504"}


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


def test_full_keys_name_the_wait(lab: Lab) -> None:
    lab.cluster("hello")
    url, leader = lab.gateway(), lab.leader()
    for limit in ["key_bytes=1k", "key_time=8s"]:
        lab.coracle("limits", f"{leader}.toml", "--set", limit)

    def post(key: int) -> Response:
        return http.post(f"{url}/request", json="world", headers={"Idempotency-Key": str(key)})

    refusal = next(it for it in map(post, range(20)) if not it.is_success)
    wait = int(refusal.headers["Retry-After"])
    assert refusal.status_code == 429 and 1 < wait <= 9 and f"in {wait} s" in refusal.text
    until(lambda: metric(lab.monitors[leader], "service_key_fill_percent") == 100)
    time.sleep(wait)
    assert post(20).is_success
