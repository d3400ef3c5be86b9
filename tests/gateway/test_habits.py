"""What common clients, and operators with common tools, really do."""

import gzip
import os
import socket
import ssl
import time
from datetime import UTC, datetime, timedelta

import httpx
import pytest
import trustme
from httpx_sse import connect_sse
from lab import MEMBERS, PORTS, UPGRADE, Lab, http, metric, raw, run, until
from test_calls import ORDER, bearer, write_tokens
from test_feed import pay
from websockets.sync.client import connect


def test_a_refusal_names_the_field_what_was_expected_and_the_position(lab: Lab) -> None:
    lab.cluster("market")
    url, body = lab.gateway(), '{"buys":true,"price":1.0,"quantity":1}'
    cause = "price: invalid type: floating point `1.0`, expected u"
    for _ in range(2):
        refusal = http.post(f"{url}/request", content=body, headers={"idempotency-key": "a"})
        assert refusal.status_code == 400 and refusal.json()["detail"].startswith(cause)
        assert refusal.json()["detail"].endswith("at line 1 column 24")
    assert "missing field `price`" in http.post(f"{url}/request", json={"buys": True}).text
    assert "expected unit" in http.post(f"{url}/query", json=7).text
    assert "EOF" in http.post(f"{url}/request").text
    assert http.post(f"{url}/request", json="a" * 500_000).status_code == 400
    with connect(f"ws{url[4:]}/socket", proxy=None) as peer:
        peer.send(f"1 request\n{body}")
        assert str(peer.recv(10)).startswith(f'1 400\n{{"detail":"{cause}')
    packed, coding = gzip.compress(body.encode()), {"content-encoding": "gzip"}
    assert http.post(f"{url}/request", content=packed, headers=coding).status_code == 415


def test_a_gateway_receives_at_the_one_port_that_a_firewall_allows(lab: Lab) -> None:
    lab.cluster("coracle node")
    url = lab.gateway("--option", f"local_address=127.0.0.1:{next(PORTS)}")
    assert http.post(f"{url}/request", content="hi").text == "hi"
    assert "cannot bind" not in lab.log("gateway")


def test_half_closed_clients_checks_of_health_and_wrong_sockets(lab: Lab) -> None:
    lab.cluster("coracle node")
    url = lab.gateway()
    for _ in range(20):
        with raw(url, "POST /request HTTP/1.1\r\ncontent-length: 2\r\n\r\nhi") as peer:
            peer.shutdown(socket.SHUT_WR)
            assert peer.makefile("rb").read().endswith(b"\r\n\r\nhi")
    assert http.options(f"{url}/health").status_code == 200
    with raw(url, UPGRADE.replace("version: 13", "version: 8")) as peer:
        assert b"sec-websocket-version: 13" in peer.recv(999)
    with raw(url, UPGRADE) as peer:
        peer.recv(999)
        peer.sendall(b"\x81\x81\0\0\0\0\xff")
        assert int.from_bytes(peer.recv(99)[2:4]) == 1007
    with raw(url, f"GET /health HTTP/1.1\r\na: {'a' * 33_000}"):
        until(lambda: metric(url, 'gateway_responses_total{status="431"}') == 1)


def test_streams_begin_with_their_cursor_and_stay_while_they_are_idle_or_slow(lab: Lab) -> None:
    lab.cluster("payments")
    url = lab.gateway("--timeout=1s")
    pay(1, 1)
    with raw(url, UPGRADE) as idle:
        with connect_sse(http, "GET", f"{url}/feed") as feed:
            assert feed.response.charset_encoding == "utf-8"
            start = next(feed.iter_sse())
            assert (start.event, start.json()) == ("start", start.id)
        until(lambda: metric(url, "gateway_connections") == 2, 10)
        pay(2, 40_000)
        with connect_sse(http, "GET", f"{url}/feed", headers={"last-event-id": start.id}) as feed:
            for number, event in zip(range(2, 40_001), feed.iter_sse()):  # noqa: B905
                assert (event.event, event.id.split("-")[0]) == ("message", str(number))
                time.sleep(0.02 if number < 300 else 0)
            assert number == 40_000
        received = idle.makefile("rb")
        assert b"\r\n" in iter(received.readline, b"")
        assert received.read(2) == b"\x89\0", "a ping"


def test_tokens_from_a_pipe_stay_and_an_empty_file_is_reported(lab: Lab) -> None:
    lab.cluster("market")
    write_tokens(lab, "ann")
    url, pipe = lab.gateway("--token-file=tokens"), lab.path / "pipe"
    os.mkfifo(pipe)
    lab.start("writer", "cp", "tokens", pipe)
    piped = lab.gateway("--token-file=pipe", name="piped")
    # Some libraries name the gateway itself as their origin.
    own = {"origin": url, **bearer("ann")}
    assert http.post(f"{url}/request", json=ORDER, headers=own).is_success
    write_tokens(lab)
    until(lambda: "tokens has no tokens" in lab.log("gateway"))
    refusal = http.post(f"{url}/request", json=ORDER, headers=own)
    assert refusal.headers["www-authenticate"] == 'Bearer realm="coracle"'
    time.sleep(1)
    assert http.post(f"{piped}/request", json=ORDER, headers=bearer("ann")).is_success


def test_trouble_with_certificates_is_reported(lab: Lab) -> None:
    authority, yesterday = trustme.CA(), datetime.now(UTC) - timedelta(days=1)
    valid = authority.issue_cert("localhost")
    expired = authority.issue_cert("localhost", not_after=yesterday)
    authority.cert_pem.write_to_path(lab.path / "ca")
    valid.private_key_and_cert_chain_pem.write_to_path(lab.path / "own")
    lab.cluster("coracle node")
    url = lab.gateway("--tls-certificate=own", "--tls-client-ca=ca").replace("http", "https")

    def metrics(own: trustme.LeafCert) -> str:
        tls = ssl.create_default_context(cadata=authority.cert_pem.bytes().decode())
        own.configure_cert(tls)
        return httpx.get(f"{url}/metrics", verify=tls, trust_env=False).text

    with pytest.raises(httpx.TransportError):
        metrics(expired)
    until(lambda: "has failed: invalid peer certificate" in lab.log("gateway"))
    expired.private_key_and_cert_chain_pem.write_to_path(lab.path / "own")
    until(lambda: "has expired: renew it; keeping the earlier" in lab.log("gateway"))
    text = metrics(valid)
    assert "refused_handshakes_total 1" in text
    assert int(text.split("expiry_timestamp_seconds ")[-1].split()[0]) > time.time()
    lab.gateway("--tls-certificate=own", name="late")
    until(lambda: "own: the certificate has expired" in lab.log("late"))


def test_certificates_of_openssl_work_or_name_the_remedy(lab: Lab) -> None:
    def issue(name: str, curve: str, mask: str = "utf8only") -> None:
        (lab.path / "conf").write_text(
            f"[req]\nprompt=no\nstring_mask={mask}\ndistinguished_name=name\n[name]\nCN={name}\n"
        )
        key = f"-newkey ec -pkeyopt ec_paramgen_curve:{curve} -nodes -keyout {name}.key"
        words = f"req -x509 -config conf {key} -addext subjectAltName=DNS:localhost -out {name}"
        run("openssl", *words.split(), cwd=lab.path)

    issue("wide", "P-521")
    with pytest.raises(AssertionError, match="wide.key: expected a key of RSA"):
        lab.coracle("gateway", MEMBERS, "--tls-certificate=wide", "--tls-key=wide.key")
    # This mask makes the name a BMPString.
    issue("svc", "P-256", "MASK:0x800")
    lab.cluster("market")
    url = lab.gateway("--tls-certificate=svc", "--tls-key=svc.key", "--tls-client-ca=svc")
    tls = ssl.create_default_context(cafile=lab.path / "svc")
    tls.load_cert_chain(lab.path / "svc", lab.path / "svc.key")
    book = httpx.post(f"https{url[4:]}/request", json=ORDER, verify=tls, trust_env=False)
    assert book.json()["bids"][0]["trader"] == "svc"
