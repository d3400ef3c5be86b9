"""The configurations for nginx and HAProxy, as the manual has them."""

import ssl

import httpx
import pytest
import trustme
from httpx_sse import connect_sse
from lab import PORTS, ROOT, Lab, until
from test_feed import pay, transfer
from websockets.sync.client import connect

TOKEN = "t" * 12_000


def start_proxy(lab: Lab, kind: str, gateways: list[str], port: int) -> None:
    page = (ROOT / "docs/operating/proxy.md").read_text()
    text = page.split(f"```{kind}\n")[1].split("```")[0]
    for number, url in enumerate(gateways, 1):
        text = text.replace(f"gateway{number}:8080", f"127.0.0.1:{httpx.URL(url).port}")
    for old in ["listen 443", "bind :443"]:
        text = text.replace(old, f"{old.split()[0]} 127.0.0.1:{port}")
    for directory in ["/etc/coracle", "/var/log/nginx"]:
        text = text.replace(directory, str(lab.path))
    file = lab.path / "proxy.conf"
    if kind == "nginx":
        file.write_text(f"daemon off; pid {lab.path}/pid; events {{}} http {{\n{text}}}")
        lab.start("proxy", "nginx", "-e", "stderr", "-c", file)
    else:
        file.write_text(text)
        lab.start("proxy", "haproxy", "-f", file)


@pytest.mark.parametrize("kind", ["nginx", "haproxy"])
def test_calls_and_streams_pass_a_proxy_while_gateways_fail(lab: Lab, kind: str) -> None:
    authority, port = trustme.CA(), next(PORTS)
    own = authority.issue_cert("127.0.0.1")
    own.private_key_and_cert_chain_pem.write_to_path(lab.path / "site.pem")
    (lab.path / "tokens").write_text(f"ann {TOKEN}")
    lab.cluster("payments")
    pay(1, 1)
    start_proxy(lab, kind, [lab.gateway("--token-file=tokens", name=it) for it in "ab"], port)
    tls = ssl.create_default_context(cadata=authority.cert_pem.bytes().decode())
    url, headers = f"https://127.0.0.1:{port}", {"authorization": f"Bearer {TOKEN}"}
    with httpx.Client(base_url=url, headers=headers, verify=tls, trust_env=False) as http:
        until(lambda: http.get("/health").is_success)
        with connect(f"ws{url[4:]}/socket?access_token={TOKEN}", ssl=tls, proxy=None) as socket:
            socket.send(b"1 request\n" + transfer(2))
            assert socket.recv(10)[:6] == b"1 200\n"
        with connect_sse(http, "GET", "/feed") as feed:
            events = feed.iter_sse()
            assert next(events).id.startswith("2-")
            http.post("/request", content=transfer(3)).raise_for_status()
            last = next(events).id
        lab.kill("a")
        until(lambda: http.get("/health").is_success)
        assert all(http.post("/request", content=transfer(it)).is_success for it in range(4, 8))
        lab.kill("b")
        with connect_sse(http, "GET", "/feed", headers={"last-event-id": last}) as feed:
            assert (feed.response.status_code, list(feed.iter_sse())) == (200, [])
        assert http.post("/request", content=transfer(8)).status_code in (502, 503)
        lab.start("a")
        until(lambda: http.get("/health").is_success)
        with connect_sse(http, "GET", "/feed", headers={"last-event-id": last}) as feed:
            assert next(feed.iter_sse()).id.startswith("4-")
    assert kind != "nginx" or TOKEN not in (lab.path / "coracle.log").read_text()
