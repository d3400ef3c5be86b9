"""Gives each test processes of its own."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from lab import Lab


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    processes = Lab(tmp_path)
    yield processes
    processes.close()
    for name in processes.commands:
        print(f"-- {name}\n{processes.log(name)[-1500:]}")
        assert "panicked" not in processes.log(name)
