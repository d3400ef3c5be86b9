from os import PathLike
from typing import final

from ._received import Received

__all__ = ["Connection", "connect"]

@final
class Connection:
    def request(self, message: bytes | bytearray, timeout: float | None = None) -> bytes: ...
    def query(self, query: bytes | bytearray, timeout: float | None = None) -> bytes: ...
    def send(self, message: bytes | bytearray, timeout: float | None = None) -> int: ...
    def receive(self, timeout: float | None = None) -> Received | None: ...
    def close(self, timeout: float | None = None) -> None: ...
    @property
    def longest_message(self) -> int: ...
    @property
    def log_id(self) -> str | None: ...
    @property
    def status(self) -> str: ...
    def __enter__(self) -> Connection: ...
    def __exit__(self, kind: object, error: object, traceback: object, /) -> None: ...

def connect(
    members: str,
    *,
    numbered: bool = ...,
    secret: bytes | str | None = ...,
    secret_file: str | PathLike[str] | None = ...,
    connect_timeout: float = ...,
    timeout: float = ...,
    window: int = ...,
    base_port: int = ...,
    local_address: str | None = ...,
    term_length: int | str | None = ...,
    driver: str = ...,
    name: str = ...,
    recipient: int | None = ...,
    reports_after: int = ...,
) -> Connection: ...
