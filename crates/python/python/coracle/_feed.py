"""Consumers of the events that a service emits."""

from typing import TYPE_CHECKING, NamedTuple

from ._native import feed_advance, feed_query

if TYPE_CHECKING:
    from . import aio
    from ._native import Connection


class FeedEvent(NamedTuple):
    """An event. Store its `place` with its effects, and continue from there after a restart."""

    number: int
    place: str
    time: int
    payload: bytes


class TopicEvent(NamedTuple):
    """An event of a subscription. Those of a public topic count from 1 in `topic_number`."""

    number: int
    place: str
    time: int
    payload: bytes
    topic: str
    topic_number: int


class Feed:
    """Reads the events after a number, a place, "oldest" or "newest". One thread may use it."""

    def __init__(self, connection: Connection, after: int | str) -> None:
        self._connection, self.place = connection, str(after)

    def read(self, timeout: float | None = None) -> list[FeedEvent]:
        """Returns the next events, and moves `place` past them. May return none after 150 ms."""
        answer = self._connection.query(feed_query(self.place), timeout)
        self.place, events = feed_advance(self.place, answer)
        return list(map(FeedEvent._make, events))


class AsyncFeed:
    """Like `Feed`, for a connection of `coracle.aio`. One task may use it."""

    def __init__(self, connection: aio.Connection, after: int | str) -> None:
        self._connection, self.place = connection, str(after)

    async def read(self, timeout: float | None = None) -> list[FeedEvent]:
        """Like `Feed.read`. If cancelled, nothing is lost."""
        answer = await self._connection.query(feed_query(self.place), timeout)
        self.place, events = feed_advance(self.place, answer)
        return list(map(FeedEvent._make, events))
