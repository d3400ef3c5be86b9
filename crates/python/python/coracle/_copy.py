"""Copies of tables, with which a late consumer of the feed begins."""

import json
from typing import TYPE_CHECKING, Any, NamedTuple

from ._errors import CopyLost, QueriesUnsupported
from ._native import Pages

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
        self._pages = Pages(tables)

    @property
    def place(self) -> str:
        """From where to follow the feed. It is known once all rows are read."""
        if (place := self._pages.place) is None:
            raise RuntimeError("the copy has further rows")
        return place

    def _advance(self, answer: bytes) -> list[Row]:
        return [Row(**json.loads(row)) for row in self._pages.advance(answer)]


class Copy(_Pages):
    """Iterates once over all rows of these tables, as they were at one `place` of the feed."""

    def __init__(self, connection: Connection, *tables: str) -> None:
        super().__init__(tables)
        self._connection = connection

    def __iter__(self) -> Iterator[Row]:
        while (query := self._pages.query) is not None:
            try:
                answer = self._connection.query(query)
            except QueriesUnsupported:
                raise CopyLost(_LOST) from None
            yield from self._advance(answer)


class AsyncCopy(_Pages):
    """Like `Copy`, for a connection of `coracle.aio` and `async for`."""

    def __init__(self, connection: aio.Connection, *tables: str) -> None:
        super().__init__(tables)
        self._connection = connection

    async def __aiter__(self) -> AsyncIterator[Row]:
        while (query := self._pages.query) is not None:
            try:
                answer = await self._connection.query(query)
            except QueriesUnsupported:
                raise CopyLost(_LOST) from None
            for row in self._advance(answer):
                yield row
