"""Requests, callers, health and draining."""

import json
import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path

import httpx
import pytest
import trustme
from lab import MEMBERS, Lab, http, metric, raw, run, until
from websockets.exceptions import ConnectionClosed
from websockets.sync.client import connect

ORDER = {"buys": True, "price": 1, "quantity": 1}


def write_tokens(lab: Lab, *names: str) -> None:
    (lab.path / "tokens").write_text("\ufeff" + "".join(f"{it} {it * 9}\r\n" for it in names))


def bearer(name: str) -> dict[str, str]:
    return {"authorization": f"Bearer {name * 9}"}


def test_a_key_is_executed_once_through_the_gateways_of_all_members(lab: Lab) -> None:
    lab.coracle("keys", "init")
    lab.cluster("hello", 'gateway = 2690{id}\nkey_file = "keys/member-{id}.key"')

    def visit(member: str, key: str, name: object = "ann") -> httpx.Response:
        url = f"http://localhost:2690{member}/request"
        return http.post(url, json=name, headers={"idempotency-key": key})

    leader = lab.leader()
    assert visit(leader, "a").json() == 1
    lab.coracle("snapshot", f"{leader}.toml")
    lab.kill(leader)
    lab.start(leader)
    lab.leader()
    assert [visit(member, '"a"').json() for member in "012"] == [1, 1, 1]
    refused = [visit("0", "a", "bob"), visit("0", "b", 7), visit("0", "k" * 256), visit("0", "")]
    assert [it.status_code for it in refused] == [422, 400, 400, 400]
    assert visit("1", "b").json() == 2


def test_many_commands_run_in_order_and_share_their_keys_with_single_ones(lab: Lab) -> None:
    lab.cluster("hello")
    url = lab.gateway()

    def send(*lines: str) -> httpx.Response:
        return http.post(f"{url}/requests", content="\r\n".join(lines))

    visits = [f'k{it} "ann"' for it in range(1024)]
    counts = [f"200 {it + 1}" for it in range(1024)]
    assert [send(*visits).text.splitlines() for _ in range(2)] == [counts, counts]
    assert http.post(f"{url}/request", json="ann", headers={"idempotency-key": "k6"}).json() == 7
    assert [send().status_code, send('a "ann"', *visits).status_code] == [400, 413]
    assert send('a "ann"', '"ann"').json()["detail"].startswith("line 2: ")
    mixed = send('k0 "bob"', "b 7", 'c "ann"').text.splitlines()
    assert [it[:3] for it in mixed] == ["422", "400", "200"]
    assert "expected a string" in mixed[1]
    assert mixed[2] == "200 1025"


def test_tokens_name_callers_and_change_without_a_restart(lab: Lab) -> None:
    lab.coracle("keys", "init")
    lab.cluster("market", 'key_file = "keys/member-{id}.key"')
    write_tokens(lab, "ann", "guest")
    for role in ["client", "gateway"]:
        lab.coracle("keys", "issue", role, "--role", role)
        url = lab.gateway(
            "--token-file=tokens", f"--key-file=keys/{role}.key", name=role, is_ready=False
        )
    until(lambda: "--role gateway" in lab.log("client"))
    unnamed = lab.gateway("--key-file=keys/client.key", name="unnamed")
    refusal = http.post(f"{unnamed}/request", json=ORDER, headers={"idempotency-key": "1"})
    assert refusal.status_code == 501
    for name in ["ann", "guest", "guest"]:
        book = http.post(
            f"{url}/request", json=ORDER, headers={"idempotency-key": "1", **bearer(name)}
        )
    assert [it["trader"] for it in book.json()["bids"]] == ["ann", "guest"]
    assert http.get(f"{url}/feed", headers=bearer("guest")).status_code == 403
    forged = b"\x03\xc7caller\x03\0annnull"
    assert http.post(f"{url}/query", content=forged, headers=bearer("guest")).status_code == 400
    for path in ["feed", "socket", "metrics", "feed?access_token=wrong"]:
        assert http.get(f"{url}/{path}").status_code == 401
    with connect(f"ws{url[4:]}/socket?access_token={'ann' * 9}", proxy=None) as socket:
        write_tokens(lab, "bob")
        until(lambda: http.get(f"{url}/metrics", headers=bearer("bob")).is_success)
        socket.send("1 query\nnull")
        with pytest.raises(ConnectionClosed, match="token was removed"):
            socket.recv(10)
    write_tokens(lab, "x")
    until(lambda: "line 1: a token needs" in lab.log("gateway"))
    assert "failed_reloads_total 1" in http.get(f"{url}/metrics", headers=bearer("bob")).text


def test_an_unknown_field_and_a_user_who_is_not_admitted_are_refused(lab: Lab) -> None:
    lab.cluster("market")
    write_tokens(lab, "ann", "user:bob")
    url = lab.gateway("--token-file=tokens")
    refusal = http.post(f"{url}/request", json={**ORDER, "limt": 1}, headers=bearer("ann"))
    assert refusal.status_code == 400 and "unknown field limt" in refusal.text
    for path, body in [("request", json.dumps(ORDER)), ("query", "null")]:
        refusal = http.post(f"{url}/{path}", content=body, headers=bearer("user:bob"))
        assert refusal.status_code == 403 and "ADMITS_USERS" in refusal.text
    assert http.get(f"{url}/feed", headers=bearer("user:bob")).status_code == 403
    assert http.post(f"{url}/query", content="null", headers=bearer("ann")).json()["orders"] == 0


def test_certificates_name_callers_and_change_without_a_restart(lab: Lab) -> None:
    old, new = trustme.CA(), trustme.CA()
    old.cert_pem.write_to_path(lab.path / "ca")
    old.issue_cert("localhost").private_key_and_cert_chain_pem.write_to_path(lab.path / "own")
    lab.cluster("market")
    url = lab.gateway("--tls-certificate=own", "--tls-client-ca=ca").replace("http", "https")

    def order(trusted: trustme.CA, own: trustme.LeafCert | None) -> httpx.Response:
        context = ssl.create_default_context(cadata=trusted.cert_pem.bytes().decode())
        if own:
            own.configure_cert(context)
        return httpx.post(f"{url}/request", json=ORDER, verify=context, trust_env=False)

    order(old, old.issue_cert("ann.test", common_name="Ann Lee"))
    bids = order(old, old.issue_cert("bob.test")).json()["bids"]
    assert [it["trader"] for it in bids] == ["Ann Lee", "bob.test"]
    assert order(old, old.issue_cert("member-0")).status_code == 401
    with pytest.raises(httpx.TransportError):
        order(old, new.issue_cert("ann.test"))
    context = ssl.create_default_context(cadata=old.cert_pem.bytes().decode())
    old.issue_cert("eve.test", not_after=datetime.now(UTC) + timedelta(seconds=5)).configure_cert(
        context
    )
    with httpx.Client(verify=context, trust_env=False) as brief:
        first = brief.get(f"{url}/metrics").raise_for_status()
        tls = first.extensions["network_stream"].get_extra_info("ssl_object")
        assert not tls.session.has_ticket
        until(lambda: "has expired" in brief.get(f"{url}/metrics").text)
    new.issue_cert("localhost").private_key_and_cert_chain_pem.write_to_path(lab.path / "own")
    until(lambda: order(new, None).status_code == 401)


def test_another_service_gets_the_bytes_as_they_are_and_in_order(lab: Lab) -> None:
    lab.cluster("coracle node")
    url = lab.gateway()
    for path, body in [
        ("request", b"<b>\xff"),
        ("query", b"error: invalid"),
        ("request", bytes(1 << 20)),
    ]:
        answer = http.post(f"{url}/{path}", content=body)
        assert (answer.content, answer.headers["content-type"]) == (
            body,
            "application/octet-stream",
        )
    assert http.post(f"{url}/request", headers={"idempotency-key": "1"}).status_code == 501
    with connect(f"ws{url[4:]}/socket", proxy=None, max_queue=None) as socket:
        socket.send("7 shout")
        assert socket.recv(10)[:6] == "7 400\n"
        for number in range(5000):
            socket.send(b"%d request\n\n\xff" % number)
        assert all(socket.recv(10) == b"%d 200\n\n\xff" % number for number in range(5000))


def test_health_names_the_cause_and_sigterm_drains(lab: Lab) -> None:
    lab.cluster("hello")
    url, hasty = lab.gateway("--timeout=60s"), lab.gateway("--timeout=500ms", name="hasty")
    lab.kill("1", "2")
    until(lambda: "no member answered" in http.get(f"{url}/health").text)
    assert metric(url, "gateway_healthy") == 0
    assert [http.post(f"{hasty}/{it}", json="").status_code for it in ["request", "query"]] == [
        504,
        503,
    ]
    with ThreadPoolExecutor() as pool, connect(f"ws{url[4:]}/socket", proxy=None) as socket:
        answer = pool.submit(http.post, f"{url}/request", json="ann")
        socket.send('1 request\n"bob"')
        time.sleep(0.5)
        lab.processes["gateway"].terminate()
        lab.start("1")
        assert (answer.result().json(), socket.recv(30)) == (1, "1 200\n1")
        with pytest.raises(ConnectionClosed, match="1001"):
            socket.recv(10)
    assert lab.processes["gateway"].wait(10) == 0
    with pytest.raises(ConnectionRefusedError):
        raw(url)


@pytest.mark.parametrize(
    ("flag", "error"),
    [
        ("--listen=0.0.0.0:0", "anyone who reaches"),
        ("--token-file=none", "none: No such file"),
        ("--tls-certificate=/dev/null", "/dev/null: "),
        ("--origins=shop.test", "origin shop.test"),
        ("--timeout=10", "with a unit"),
    ],
)
def test_a_wrong_option_is_refused_at_the_start(lab: Lab, flag: str, error: str) -> None:
    with pytest.raises(AssertionError, match=error):
        lab.coracle("gateway", MEMBERS, flag)


def test_the_gateway_keeps_to_its_openapi_description(lab: Lab, tmp_path: Path) -> None:
    lab.cluster("hello")
    # The feed has no end, and the service decides which JSON it takes.
    flags = [
        "--exclude-path=/feed",
        "--exclude-checks=positive_data_acceptance",
        "--seed=1",
        "-n40",
    ]
    print(run("schemathesis", "run", f"{lab.gateway()}/openapi.json", *flags, cwd=tmp_path))
