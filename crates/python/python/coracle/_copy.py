"""Copies of tables, with which a late consumer of the feed begins."""

import json
from typing import TYPE_CHECKING, Any, NamedTuple

from ._errors import CopyLost, QueriesUnsupported, QueryRefused

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator

    from . import aio
    from ._native import Connection

_LOST = "no member has the copy of the tables any more: begin a new copy"


class Row(NamedTuple):
    """A row of a table, as `json.loads` reads its key and its value."""

    table: str
    key: Any
    value: Any


class _Pages:
    def __init__(self, tables: tuple[str, ...]) -> None:
        self._query: bytes | None = b"\x04copy\n" + "\n".join(tables).encode()
        self._place, self._unfinished = "", b""

    @property
    def place(self) -> str:
        """From where to follow the feed. It is known once all rows are read."""
        if self._query is not None:
            raise RuntimeError("the copy has further rows")
        return self._place

    def _advance(self, answer: bytes) -> list[Row]:
        head, separator, text = answer.partition(b"\n")
        if not separator or head.count(b" ") != 1:
            raise QueryRefused("the service is not typed, or its member runs an earlier Coracle")
        self._place, page = head.decode().split()
        self._query = None if page == "end" else b"\x04page\n" + page.encode()
        *lines, self._unfinished = (self._unfinished + text).split(b"\n")
        return [Row(**json.loads(line)) for line in lines]


class Copy(_Pages):
    """Iterates once over all rows of these tables, as they were at one `place` of the feed."""

    def __init__(self, connection: Connection, *tables: str) -> None:
        super().__init__(tables)
        self._connection = connection

    def __iter__(self) -> Iterator[Row]:
        while self._query is not None:
            try:
                answer = self._connection.query(self._query)
            except QueriesUnsupported:
                raise CopyLost(_LOST) from None
            yield from self._advance(answer)


class AsyncCopy(_Pages):
    """Like `Copy`, for a connection of `coracle.aio` and `async for`."""

    def __init__(self, connection: aio.Connection, *tables: str) -> None:
        super().__init__(tables)
        self._connection = connection

    async def __aiter__(self) -> AsyncIterator[Row]:
        while self._query is not None:
            try:
                answer = await self._connection.query(self._query)
            except QueriesUnsupported:
                raise CopyLost(_LOST) from None
            for row in self._advance(answer):
                yield row
