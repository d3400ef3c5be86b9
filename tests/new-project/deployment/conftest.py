"""Gives each test a project of its own."""

import socket
from pathlib import Path

import pytest
from tools import ROOT, new_project


def pytest_configure() -> None:
    if [name for _, name in socket.if_nameindex()] != ["lo"]:
        raise pytest.UsageError("these tests need the namespaces that .ci/deployment makes")


@pytest.fixture
def project(tmp_path: Path) -> Path:
    return new_project(tmp_path, "--path", ROOT)
