"""The client for asyncio. Any number of tasks share a connection, and no call needs a thread::

    async with await coracle.aio.connect("host1,host2,host3") as cluster:
        answer = await cluster.request(b"hello")

The calls, options and exceptions are those of `coracle.Connection`.
"""

import asyncio
import contextlib
from typing import TYPE_CHECKING, Any

from ._errors import Error
from ._waiter import Waiter

if TYPE_CHECKING:
    from collections.abc import Sequence

    from . import _native
    from ._feed import TopicEvent
    from ._received import Received

__all__ = ["Connection", "Subscription", "connect"]


async def connect(members: str, **options: Any) -> Connection:
    """Like `coracle.connect`, but `auto_acknowledge` is false by default."""
    waiter = Waiter()
    if options.get("auto_acknowledge") is None:
        options["auto_acknowledge"] = False
    try:
        return Connection(
            await waiter.run(waiter.operations.connect(members, options), None), waiter
        )
    except BaseException:
        waiter.release()
        raise


class Connection:
    """A connection to a cluster, for the tasks of one event loop."""

    def __init__(self, native: _native.Connection, waiter: Waiter) -> None:
        """Use `connect` instead."""
        self._native = native
        self._waiter = waiter
        self._begin = waiter.operations

    async def request(
        self,
        message: bytes | bytearray,
        timeout: float | None = None,
        *,
        key: bytes | str | None = None,
    ) -> bytes:
        """Sends a message, and returns its answer. If cancelled, it is executed once or never."""
        operation = self._begin.request(self._native, message, timeout, key)
        return await self._waiter.run(operation, self._native)

    async def wait(self, pending: _native.PendingAnswer, timeout: float | None = None) -> bytes:
        """Waits on after `AnswerTimeout`. If cancelled, it can be called again."""
        operation = self._begin.wait(self._native, pending, timeout)
        return await self._waiter.run(operation, self._native, only_in_task=True)

    async def query(self, query: bytes | bytearray, timeout: float | None = None) -> bytes:
        """Reads the service's state. A query adds nothing to the log, so it is safe to repeat."""
        return await self._waiter.run(self._begin.query(self._native, query, timeout), self._native)

    async def send(
        self,
        message: bytes | bytearray,
        timeout: float | None = None,
        *,
        key: bytes | str | None = None,
    ) -> int:
        """Sends a message, and returns its number. If cancelled, nothing was sent."""
        operation = self._begin.send(self._native, message, timeout, key)
        return await self._waiter.run(operation, self._native, only_in_task=True)

    async def receive(self, timeout: float | None = None) -> Received | None:
        """Returns what arrives next, or None after `timeout`. If cancelled, nothing is lost."""
        operation = self._begin.receive(self._native, timeout)
        return await self._waiter.run(operation, self._native, only_in_task=True)

    async def key_wait(self) -> float:
        """See `coracle.Connection.key_wait`."""
        return await self._waiter.run(self._begin.key_wait(self._native), self._native)

    async def subscribe(
        self,
        topics: Sequence[str] | None = None,
        *,
        after: int | str | None = None,
        multicast: str | None = None,
    ) -> Subscription:
        """See `coracle.Connection.subscribe`."""
        operation = self._begin.subscribe(self._native, topics, after, multicast)
        return Subscription(self, await self._waiter.run(operation, self._native))

    def acknowledge(self, number: int) -> None:
        """Acknowledges all reports up to the one with this number."""
        self._native.acknowledge(number)

    async def close(self, timeout: float | None = None) -> None:
        """Waits for missing answers. Closes the connection even if that fails or is cancelled."""
        flush = self._begin.flush(self._native, timeout)
        try:
            await self._waiter.run(flush, self._native)
            # The connection's thread takes some milliseconds to end.
            with contextlib.suppress(Error):
                await asyncio.to_thread(self._native.close, 0)
        finally:
            self.abort()

    def abort(self) -> None:
        """Closes the connection without waiting for answers. Blocks for about 20 ms."""
        self._native.abort()
        self._waiter.release()

    @property
    def longest_message(self) -> int:
        """The longest message that can be sent, in bytes."""
        return self._native.longest_message

    @property
    def log_id(self) -> str | None:
        """See `coracle.Connection.log_id`."""
        return self._native.log_id

    @property
    def report_cursor(self) -> str:
        """See `coracle.Connection.report_cursor`."""
        return self._native.report_cursor

    @property
    def status(self) -> str:
        """Describes the session and the leader, or why no leader is connected."""
        return self._native.status

    async def __aenter__(self) -> Connection:
        return self

    async def __aexit__(self, kind: object, error: object, traceback: object) -> None:
        """After an exception, does not wait for answers."""
        if kind is None:
            await self.close()
        else:
            self.abort()

    def __del__(self) -> None:
        # The loop keeps the waiter, and so its socket.
        with contextlib.suppress(RuntimeError):
            self._waiter.release()


class Subscription:
    """Returns each event of its topics once and in order. One task at a time may read it."""

    def __init__(self, connection: Connection, native: _native.Subscription) -> None:
        """Use `Connection.subscribe` instead."""
        self._connection, self._native = connection, native

    async def read(self, timeout: float | None = None) -> list[TopicEvent]:
        """Returns the next events, or none after `timeout`. If cancelled, nothing is lost."""
        waiter, connection = self._connection._waiter, self._connection._native
        operation = waiter.operations.read(connection, self._native, timeout)
        return await waiter.run(operation, connection, only_in_task=True)

    @property
    def place(self) -> str:
        """See `coracle.Subscription.place`."""
        return self._native.place

    @property
    def filled_count(self) -> int:
        """See `coracle.Subscription.filled_count`."""
        return self._native.filled_count

    def close(self) -> None:
        """Ends the subscription, as dropping it does."""
        self._native.close()
