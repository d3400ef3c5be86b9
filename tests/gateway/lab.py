"""Real members and gateways on loopback."""

import contextlib
import itertools
import os
import socket
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import httpx

ROOT = Path(__file__).parents[2]
BIN = Path(os.environ["CORACLE_BIN"])
BASE_PORT = 26000
MEMBERS = ",".join(f"127.0.0.1:{BASE_PORT + 100 * member + 2}" for member in range(3))
PORTS = itertools.count(BASE_PORT + 1000)
UPGRADE = (
    "GET /socket HTTP/1.1\r\nconnection: upgrade\r\nupgrade: websocket\r\n"
    "sec-websocket-version: 13\r\nsec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
)
http = httpx.Client(timeout=30, trust_env=False)


def run(*words: object, **options: Any) -> str:
    """Returns the output of a program that has to succeed."""
    command = list(map(str, words))
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=300, check=False, **options
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return str(done.stdout)


def until(condition: Callable[[], object], seconds: float = 30) -> None:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        with contextlib.suppress(httpx.TransportError, OSError):
            if condition():
                return
        time.sleep(0.05)
    raise TimeoutError


def raw(url: str, text: str = "") -> socket.socket:
    connection = socket.create_connection(("127.0.0.1", httpx.URL(url).port or 0), timeout=20)
    connection.sendall(text.encode())
    return connection


def metric(url: str, name: str) -> float:
    """The sum of the samples that begin with this name."""
    lines = http.get(f"{url}/metrics").text.splitlines()
    return sum(float(it.split()[-1]) for it in lines if it.startswith(f"coracle_{name}"))


class Lab:
    """Processes by name, with their files and logs in one directory."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.commands: dict[str, list[str]] = {}
        self.monitors: dict[str, str] = {}

    def start(self, name: str, *words: object) -> None:
        """Without words, repeats the last command."""
        command = self.commands[name] = list(map(str, words)) or self.commands[name]
        with (self.path / f"{name}.log").open("ab") as log:
            self.processes[name] = subprocess.Popen(command, stdout=log, stderr=log, cwd=self.path)

    def kill(self, *names: str) -> None:
        for name in names:
            self.processes[name].kill()
            self.processes[name].wait()

    def close(self) -> None:
        for process in self.processes.values():
            process.terminate()
        for process in self.processes.values():
            process.wait(60)

    def log(self, name: str) -> str:
        return (self.path / f"{name}.log").read_text()

    def coracle(self, *words: object) -> str:
        return run(BIN / "coracle", *words, cwd=self.path)

    def cluster(self, program: str, keys: str = "") -> None:
        """Starts the members "0" to "2". In `keys`, {id} is the member's id."""
        binary, *words = program.split()
        for name in "012":
            text = f'directory = "{name}"\nmember_id = {name}\nhosts = {["127.0.0.1"] * 3}\n'
            text += f"base_port = {BASE_PORT}\n{keys.format(id=name)}"
            port = next(PORTS)
            (self.path / f"{name}.toml").write_text(text)
            self.start(
                name, BIN / binary, *words, f"{name}.toml", f"-Dcoracle.monitor.address={port}"
            )
            self.monitors[name] = f"http://127.0.0.1:{port}"
        self.leader()

    def leader(self) -> str:
        texts = [self.coracle("describe", f"{name}.toml", "--wait", 60) for name in "012"]
        return texts[-1].split("led by")[1].split()[1][0]

    def gateway(self, *flags: object, name: str = "gateway", is_ready: bool = True) -> str:
        port = next(PORTS)
        self.start(name, BIN / "coracle", "gateway", MEMBERS, "--listen", port, *flags)
        url = f"http://localhost:{port}"
        until(lambda: ("the cluster answers" if is_ready else f":{port}") in self.log(name))
        return url
