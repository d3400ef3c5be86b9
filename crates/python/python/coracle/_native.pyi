from collections.abc import Sequence
from os import PathLike
from typing import Any, final

from ._feed import TopicEvent
from ._received import Received

__all__ = [
    "Connection",
    "Operation",
    "Operations",
    "Pages",
    "PendingAnswer",
    "Subscription",
    "connect",
]

@final
class PendingAnswer: ...

@final
class Pages:
    def __new__(cls, tables: Sequence[str]) -> Pages: ...
    @property
    def query(self) -> bytes | None: ...
    @property
    def place(self) -> str | None: ...
    def advance(self, answer: bytes) -> list[str]: ...

@final
class Subscription:
    def read(self, timeout: float | None = None) -> list[TopicEvent]: ...
    @property
    def place(self) -> str: ...
    @property
    def filled_count(self) -> int: ...
    def close(self) -> None: ...

@final
class Connection:
    def request(
        self,
        message: bytes | bytearray,
        timeout: float | None = None,
        *,
        key: bytes | str | None = None,
    ) -> bytes: ...
    def wait(self, pending: PendingAnswer, timeout: float | None = None) -> bytes: ...
    def query(self, query: bytes | bytearray, timeout: float | None = None) -> bytes: ...
    def send(
        self,
        message: bytes | bytearray,
        timeout: float | None = None,
        *,
        key: bytes | str | None = None,
    ) -> int: ...
    def receive(self, timeout: float | None = None) -> Received | None: ...
    def key_wait(self) -> float: ...
    def subscribe(
        self,
        topics: Sequence[str] | None = None,
        *,
        after: int | str | None = None,
        multicast: str | None = None,
    ) -> Subscription: ...
    def acknowledge(self, number: int) -> None: ...
    def abort(self) -> None: ...
    def close(self, timeout: float | None = None) -> None: ...
    @property
    def longest_message(self) -> int: ...
    @property
    def log_id(self) -> str | None: ...
    @property
    def report_cursor(self) -> str: ...
    @property
    def status(self) -> str: ...
    def __enter__(self) -> Connection: ...
    def __exit__(self, kind: object, error: object, traceback: object, /) -> None: ...

@final
class Operation[T]:
    @property
    def id(self) -> int: ...
    @property
    def timeout(self) -> float: ...
    def poll(self) -> bool: ...
    def finish(self, connection: Connection | None) -> T: ...
    def cancel(self) -> None: ...

@final
class Operations:
    def fileno(self) -> int: ...
    def take_woken(self) -> list[int]: ...
    def connect(self, members: str, options: dict[str, Any]) -> Operation[Connection]: ...
    def request(
        self,
        connection: Connection,
        message: bytes | bytearray,
        timeout: float | None,
        key: bytes | str | None,
    ) -> Operation[bytes]: ...
    def wait(
        self, connection: Connection, pending: PendingAnswer, timeout: float | None
    ) -> Operation[bytes]: ...
    def query(
        self, connection: Connection, query: bytes | bytearray, timeout: float | None
    ) -> Operation[bytes]: ...
    def send(
        self,
        connection: Connection,
        message: bytes | bytearray,
        timeout: float | None,
        key: bytes | str | None,
    ) -> Operation[int]: ...
    def receive(
        self, connection: Connection, timeout: float | None
    ) -> Operation[Received | None]: ...
    def key_wait(self, connection: Connection) -> Operation[float]: ...
    def subscribe(
        self,
        connection: Connection,
        topics: Sequence[str] | None,
        after: int | str | None,
        multicast: str | None,
    ) -> Operation[Subscription]: ...
    def read(
        self, connection: Connection, subscription: Subscription, timeout: float | None
    ) -> Operation[list[TopicEvent]]: ...
    def flush(self, connection: Connection, timeout: float | None) -> Operation[None]: ...

def feed_query(place: str) -> bytes: ...
def feed_advance(place: str, answer: bytes) -> tuple[str, list[tuple[int, str, int, bytes]]]: ...
def connect(
    members: str,
    *,
    numbered: bool = ...,
    secret: bytes | str | None = ...,
    secret_file: str | PathLike[str] | None = ...,
    key_file: str | PathLike[str] | None = ...,
    encryption: str | None = ...,
    connect_timeout: float = ...,
    timeout: float = ...,
    disconnect_after: float | None = ...,
    window: int = ...,
    base_port: int = ...,
    local_address: str | None = ...,
    term_length: int | str | None = ...,
    driver: str = ...,
    name: str = ...,
    recipient: int | None = ...,
    reports_after: int | str | None = ...,
    auto_acknowledge: bool = ...,
    read_only: bool = ...,
    own_codec: bool = ...,
) -> Connection: ...
