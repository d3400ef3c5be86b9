"""Starts the programs of the trial, each with a log file and without the caller's environment."""

import http.client
import os
import subprocess
import time
from collections.abc import Callable, Mapping
from pathlib import Path

Variables = Mapping[str, str]


def until(
    what: str, condition: Callable[[], object], seconds: float = 180, pause: float = 0.1
) -> None:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except (OSError, http.client.HTTPException):
            pass
        time.sleep(pause)
    raise TimeoutError(f"{what}: not within {seconds} s")


def request(
    port: int, method: str, path: str, body: bytes = b"", headers: Variables | None = None
) -> tuple[int, bytes]:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=30)
    try:
        connection.request(method, path, body, dict(headers or {}))
        response = connection.getresponse()
        return response.status, response.read()
    finally:
        connection.close()


class Processes:
    def __init__(self, root: Path) -> None:
        self.root = root
        self.running: dict[str, subprocess.Popen[bytes]] = {}

    def environment(self, variables: Variables | None) -> dict[str, str]:
        root = str(self.root)
        return {"PATH": os.environ["PATH"], "HOME": root, "TMPDIR": root, **(variables or {})}

    def start(self, name: str, *words: object, variables: Variables | None = None) -> None:
        with (self.root / f"{name}.log").open("ab") as log:
            self.running[name] = subprocess.Popen(
                list(map(str, words)),
                stdout=log,
                stderr=log,
                cwd=self.root,
                env=self.environment(variables),
            )

    def run(self, *words: object, variables: Variables | None = None, code: int = 0) -> str:
        """Returns all output of a program that has to end with this exit code."""
        done = subprocess.run(
            list(map(str, words)),
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=600,
            check=False,
            cwd=self.root,
            env=self.environment(variables),
        )
        assert done.returncode == code, f"exit code {done.returncode}: {done.stdout[-4000:]}"
        return done.stdout

    def log(self, name: str) -> str:
        return (self.root / f"{name}.log").read_text()

    def kill(self, *names: str) -> None:
        processes = [self.running.pop(name) for name in names]
        named = zip(names, processes, strict=True)
        has_ended = [name for name, it in named if it.poll() is not None]
        for process in processes:
            process.kill()
        for process in processes:
            process.wait()
        assert not has_ended, f"{has_ended} had ended before the kill"

    def stop(self, name: str) -> None:
        self.running[name].terminate()
        assert self.running[name].wait(60) == 0
        del self.running[name]

    def close(self) -> None:
        for process in self.running.values():
            process.kill()
            process.wait()
