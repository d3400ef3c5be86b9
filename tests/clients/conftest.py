"""Gives each test members and agents of its own."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from agents import LANGUAGES, Agent
from lab import Lab


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "slow: only for .ci/slow")


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    processes = Lab(tmp_path)
    yield processes
    processes.kill(*processes.processes)
    for name in processes.commands:
        print(f"-- {name}\n{processes.log(name)[-1500:]}")
        assert "panicked" not in processes.log(name)


@pytest.fixture
def start(lab: Lab) -> Iterator[Callable[[str], Agent]]:
    with ExitStack() as stack:

        def start_agent(language: str) -> Agent:
            agent = Agent(language)
            stack.callback(agent.finish)
            return agent

        yield start_agent


@pytest.fixture(params=LANGUAGES)
def agent(request: pytest.FixtureRequest, start: Callable[[str], Agent]) -> Agent:
    return start(request.param)
