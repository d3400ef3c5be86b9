"""Measures gateway and feed: measure.py [rates] [connections] [catch_up]. Needs wrk and etcd."""

import contextlib
import resource
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from lab import BIN, MEMBERS, PORTS, UPGRADE, Lab, http, metric, raw, run, until

OPEN = {"op": "open", "first": 0, "count": 2}


def load(*words: object) -> str:
    return run(BIN / "gateway_load", *words).strip()


def wrk(lab: Lab, url: str, body: str, connections: int) -> str:
    """Writes a second, to 65,536 keys."""
    script = lab.path / "script.lua"
    call = f"wrk.format('POST', nil, nil, string.format('{body}', key))"
    script.write_text(
        f"all = {{}} init = function() for key = 1, 65536 do all[key] = {call} end end\n"
        "request = function() return all[math.random(65536)] end"
    )
    output = run("wrk", "-t1", f"-c{connections}", "-d3", "-s", script, url)
    assert "Non-2xx" not in output, output
    return output.split("Requests/sec:")[1].split()[0]


def rates(lab: Lab) -> None:
    lab.cluster("hello")
    url = lab.gateway().replace("localhost", "127.0.0.1")
    peers, clients = ([f"http://127.0.0.1:{next(PORTS)}" for _ in range(3)] for _ in range(2))
    members = ",".join(f"e{index}={peer}" for index, peer in enumerate(peers))
    for index in range(3):
        flags = [f"--{it}-peer-urls={peers[index]}" for it in ["listen", "initial-advertise"]]
        flags += [f"--{it}-client-urls={clients[index]}" for it in ["listen", "advertise"]]
        lab.start(
            f"e{index}",
            "env",
            "GOGC=400",
            "etcd",
            f"--name=e{index}",
            f"--initial-cluster={members}",
            *flags,
        )
    until(lambda: all(http.get(f"{it}/health").is_success for it in clients))
    [etcd] = (it for it in clients if "etcd_server_is_leader 1" in http.get(f"{it}/metrics").text)
    for _ in range(3):
        for count in [1, 256, 1000]:
            own = wrk(lab, f"{url}/request", '"%-98d"', count)
            other = wrk(
                lab, f"{etcd}/v3/kv/put", '{"key":"%08d","value":"' + "A" * 76 + '"}', count
            )
            print(f"HTTP, {count} connections: {own}/s, etcd {other}/s")
        own, other = load("socket", url[7:], 600_000), load("connection", MEMBERS, 600_000)
        print(f"WebSocket {own}/s, ClusterConnection {other}/s")


def resident_kib(lab: Lab, name: str) -> int:
    status = Path(f"/proc/{lab.processes[name].pid}/status").read_text()
    return int(status.split("VmRSS:")[1].split()[0])


def connections(lab: Lab) -> None:
    resource.setrlimit(resource.RLIMIT_NOFILE, (20_000, 20_000))
    lab.cluster("payments")
    query = 'POST /query HTTP/1.1\r\ncontent-length: 15\r\n\r\n{"op":"totals"}'
    for name, text in {
        "HTTP": query,
        "WebSocket": UPGRADE,
        "events": "GET /feed HTTP/1.1\r\n\r\n",
    }.items():
        url = lab.gateway(name=name)
        before, peers = resident_kib(lab, name), []
        for _ in range(20):
            peers += [raw(url, text) for _ in range(500)]
            assert all(it.recv(999)[9:12] in [b"200", b"101"] for it in peers[-500:])
        assert metric(url, "gateway_connections") > len(peers)
        print(f"{name}: {(resident_kib(lab, name) - before) / len(peers):.1f} KiB each")
        if name == "events":
            began = time.monotonic()
            http.post(f"{url}/request", json=OPEN)
            assert all(any(b"opened" in line for line in it.makefile("rb")) for it in peers)
            print(f"an event reaches all in {time.monotonic() - began:.2f} s")
        for peer in peers:
            peer.close()


def catch_up(lab: Lab) -> None:
    lab.cluster("payments")
    http.post(f"{lab.gateway()}/request", json=OPEN)
    print(f"ten million payments at {load('payments', MEMBERS, 10**7)}/s")
    with ThreadPoolExecutor() as pool:
        for _ in range(3):
            alone = load("latency", MEMBERS, 10)
            rate = pool.submit(load, "feed", MEMBERS, 10**7)
            beside = load("latency", MEMBERS, 10)
            assert not rate.done()
            print(f"p50 and p99 in us: {alone} alone, {beside} beside {rate.result()} events/s")


if __name__ == "__main__":
    for case in [rates, connections, catch_up]:
        if case.__name__ in (sys.argv[1:] or [case.__name__]):
            with (
                tempfile.TemporaryDirectory(dir=BIN) as path,
                contextlib.closing(Lab(Path(path))) as lab,
            ):
                case(lab)
