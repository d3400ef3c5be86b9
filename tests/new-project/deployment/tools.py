"""Runs programs, and makes projects with `coracle new`."""

import contextlib
import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import httpx
import yaml

ROOT = Path(__file__).parents[3]
BIN = Path(os.environ["CORACLE_BIN"])
IMAGE = "registry.example.com/ledger:1"
VALUES = ["--values", "values.yaml", "--values", "keys/helm.yaml"]
Json = dict[str, Any]
http = httpx.Client(timeout=10, trust_env=False)


def attempt(*words: object, **options: Any) -> subprocess.CompletedProcess[str]:
    options.setdefault("timeout", 400)
    command = list(map(str, words))
    return subprocess.run(command, capture_output=True, text=True, check=False, **options)


def run(*words: object, **options: Any) -> str:
    """Returns the output of a program that has to succeed."""
    done = attempt(*words, **options)
    assert done.returncode == 0, (done.stdout + done.stderr)[-6000:]
    return done.stdout


def failure(*words: object, **options: Any) -> str:
    """Returns the errors of a program that has to fail."""
    done = attempt(*words, **options)
    assert done.returncode != 0, done.stdout
    return done.stderr


def until(condition: Callable[[], object], seconds: float = 90) -> None:
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        with contextlib.suppress(httpx.TransportError, OSError):
            if condition():
                return
        time.sleep(0.25)
    raise TimeoutError


def new_project(directory: Path, *flags: object) -> Path:
    run(BIN / "coracle", "new", "ledger", "--image", IMAGE, *flags, cwd=directory)
    return directory / "ledger"


def settings(*pairs: str) -> list[str]:
    return [f"--set={it}" for it in pairs]


def render(project: Path, *words: str, values: list[str] = VALUES) -> dict[str, Json]:
    """The objects of the release `ledger`, by KIND/NAME."""
    text = run("helm", "template", "ledger", "./chart", *values, *words, cwd=project)
    objects = [it for it in yaml.safe_load_all(text) if it]
    return {f"{it['kind']}/{it['metadata']['name']}": it for it in objects}
