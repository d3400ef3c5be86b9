"""All that a read model needs: a copy of tables whenever the feed cannot serve, then events."""

import json
from typing import TYPE_CHECKING, Any

from ._copy import Copy, Row
from ._errors import TooLate
from ._feed import Feed

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from ._native import Connection


class Update:
    """A whole copy of the tables, or some events. Store it in one transaction with its `place`."""

    def __init__(self, source: Copy | str, events: list[Any]) -> None:
        self._source = source
        self.is_copy = isinstance(source, Copy)
        """Whether `rows` replace all that the consumer has."""
        self.rows: Iterable[Row] = source if isinstance(source, Copy) else ()
        self.events = events
        """As `json.loads` reads them."""

    @property
    def place(self) -> str:
        """From where to continue after a restart. It is known once all `rows` are read."""
        return self._source.place if isinstance(self._source, Copy) else self._source


def follow(connection: Connection, *tables: str, after: str | None = None) -> Iterator[Update]:
    """Yields the events of a typed service after a place, without end.

    Yields a copy of the tables first if there is no place, or if the next event is no longer kept.
    """
    while True:
        if after is None:
            copy = Update(Copy(connection, *tables), [])
            yield copy
            after = copy.place
        feed = Feed(connection, after)
        try:
            while True:
                if events := feed.read():
                    yield Update(feed.place, [json.loads(event.payload) for event in events])
        except TooLate:
            after = None
