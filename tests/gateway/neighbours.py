"""Measures what a careless caller costs the others: neighbours.py [waits] [panics] [memory]."""

import contextlib
import itertools
import os
import resource
import socket
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from lab import BIN, MEMBERS, PORTS, UPGRADE, Lab, http, metric, raw, run, until

PROGRAM = BIN / "neighbours"
TOKENS = {name: name.ljust(16, "0") for name in ["careless", "further"]}
BUSY_PEERS = 200
LONG_CALLS = [("query", '{"Long":1000000}'), ("request", '{"Write":"' + "x" * 1_000_000 + '"}')]


def load(name: str) -> str:
    result = run(PROGRAM, name, MEMBERS).strip()
    print(f"{name}: {result}", flush=True)
    return result


def waits(lab: Lab) -> None:
    lab.cluster("neighbours")
    each = ["query", "burst", "bulk", "timers", "transfers", "panics"]
    for name in ["open", *each * 3, "field", *["transfers"] * 3]:
        load(name)


def panics(lab: Lab) -> None:
    """Kills the leader twice, and then replays the log with a program that does not panic."""
    lab.cluster("neighbours")
    load("open")
    with ThreadPoolExecutor() as pool:
        result = pool.submit(load, "panics")
        for _ in range(2):
            time.sleep(0.3)
            until(lambda: leader_with_followers(lab))
            leader = leader_with_followers(lab)
            assert not result.done()
            lab.kill(leader)
            lab.start(leader)
        assert result.result().endswith(", 1000 failed")
    assert load("audit").endswith("(999000, 999000)")
    assert all(it.poll() is None for it in lab.processes.values())
    lab.close()
    # Without the linker's build id, the executable counts as another build.
    repaired = lab.path / "repaired"
    run("objcopy", "--remove-section=.note.gnu.build-id", PROGRAM, repaired)
    for name in "012":
        lab.start(name, "env", "REPAIRED=1", repaired, *lab.commands[name][1:])
    lab.leader()
    assert load("audit").endswith("(999000, 999000)")
    assert load("panics").endswith(", 0 failed")


def leader_with_followers(lab: Lab) -> str:
    """The name of the leader if all members respond, or else an empty text."""
    return "".join(it for it, url in lab.monitors.items() if metric(url, "member_is_leader"))


def careless_peer(url: str, number: int) -> Iterator[None]:
    """One connection, which sends and reads a little at each step until the gateway closes it."""
    head = f"\r\nauthorization: Bearer {TOKENS['careless']}\r\n"
    is_idle = number >= BUSY_PEERS
    route, body = ("query", '"Timers"') if is_idle else LONG_CALLS[number // 2 % 2]
    opening = UPGRADE.replace("\r\n", head, 1) if number % 2 else ""
    if opening:
        frame = f"1 {route}\n{body}".encode()
        length = bytes([128 + len(frame)]) if len(frame) < 126 else b"\xff" + len(frame).to_bytes(8)
        message = b"\x81" + length + bytes(4) + frame
    else:
        padding = f"x-padding: {'x' * 30_000}\r\ncontent-length: {len(body)}"
        message = f"POST /{route} HTTP/1.1{head}{padding}\r\n\r\n{body}".encode()
    rest = memoryview(message)
    with contextlib.suppress(OSError), raw(url, opening) as peer:
        peer.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65_536)
        peer.setblocking(False)
        while True:
            yield
            with contextlib.suppress(BlockingIOError):
                rest = rest[peer.send(rest[:40_000]) :] or memoryview(b"" if is_idle else message)
            with contextlib.suppress(BlockingIOError):
                if not peer.recv(40_000):
                    return


def further_caller(url: str, end: float) -> None:
    statuses: Counter[int] = Counter()
    headers, longest = {"authorization": f"Bearer {TOKENS['further']}"}, 0.0
    while time.monotonic() < end:
        for answer in [
            http.post(f"{url}/request", json={"Write": ""}, headers=headers),
            http.post(f"{url}/query", json="Timers", headers=headers),
            http.get(f"{url}/health"),
        ]:
            statuses[answer.status_code] += 1
            if not answer.is_success:
                print(f"{end - time.monotonic():.0f} s before the end: {answer.url}: {answer.text}")
            longest = max(longest, answer.elapsed.total_seconds())
        time.sleep(0.1)
    print(f"the further caller gets {dict(statuses)}, and waits at most {longest:.2f} s")
    lines = http.get(f"{url}/metrics", headers=headers).text.splitlines()
    print(*(it for it in lines if it[0] != "#" and not it.endswith(" 0")), sep="\n")
    assert set(statuses) == {200}


def memory(lab: Lab) -> None:
    """CGROUP may name the directory of a control group with a cap, for the node of the gateway."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (20_000, 20_000))
    (lab.path / "tokens").write_text("".join(f"{name} {it}\n" for name, it in TOKENS.items()))
    lab.cluster("neighbours", "keep_snapshots = 2")
    lab.kill("0")
    port = next(PORTS)
    flags = [f"-Dcoracle.gateway.{it}" for it in [f"listen={port}", "token.file=tokens"]]
    enter = '[ -z "$CGROUP" ] || echo $$ >"$CGROUP/cgroup.procs" && exec "$@"'
    lab.start("0", "sh", "-c", enter, "sh", *lab.commands["0"], *flags)
    url = f"http://127.0.0.1:{port}"
    until(lambda: http.get(f"{url}/health").is_success)
    end = time.monotonic() + int(os.environ.get("DURATION", "600"))
    peers = [careless_peer(url, number) for number in range(12_000)]
    with ThreadPoolExecutor() as pool:
        further = pool.submit(further_caller, url, end)
        idle = itertools.cycle(range(BUSY_PEERS, len(peers)))
        while not further.done():
            for number in [*range(BUSY_PEERS), *itertools.islice(idle, 100)]:
                if next(peers[number], "closed"):
                    peers[number] = careless_peer(url, number)
            time.sleep(0.2)
    peers.clear()
    status = Path(f"/proc/{lab.processes['0'].pid}/status").read_text().splitlines()
    print(*(it for it in status if it.startswith(("VmHWM", "Rss"))), sep="\n")
    further.result()
    assert all(it.poll() is None for it in lab.processes.values())


if __name__ == "__main__":
    for case in [waits, panics, memory]:
        if case.__name__ in (sys.argv[1:] or [case.__name__]):
            with (
                tempfile.TemporaryDirectory(dir=BIN) as path,
                contextlib.closing(Lab(Path(path))) as lab,
            ):
                case(lab)
