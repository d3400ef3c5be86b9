"""Lets tasks of an event loop wait for the operations of one connection."""

import asyncio
import math
import os
from typing import TYPE_CHECKING

from ._errors import Error
from ._native import Operations

if TYPE_CHECKING:
    from ._native import Connection, Operation


# Timeouts are checked at most this often, in seconds, because each check visits all waiting calls.
CHECK_INTERVAL_MIN = 0.005


class Waiter:
    """Serves one event loop at a time."""

    def __init__(self) -> None:
        self.operations = Operations()
        self._process_id = os.getpid()
        self._loop: asyncio.AbstractEventLoop | None = None
        # By id: the future of the task, the operation if the loop may continue it, the deadline.
        self._waiting: dict[int, tuple[asyncio.Future[None], Operation[object] | None, float]] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._next_check = math.inf

    async def run[T](
        self, operation: Operation[T], connection: Connection | None, *, only_in_task: bool = False
    ) -> T:
        """Returns the result. With `only_in_task`, a cancelled operation has had no effect."""
        try:
            loop = asyncio.get_running_loop()
            if loop is not self._loop:
                self._attach(loop)
            deadline = loop.time() + operation.timeout
            while not operation.poll() and loop.time() < deadline:
                future: asyncio.Future[None] = loop.create_future()
                self._waiting[operation.id] = (
                    future,
                    None if only_in_task else operation,
                    deadline,
                )
                if deadline < self._next_check:
                    self._check_at(loop, deadline)
                try:
                    await future
                finally:
                    del self._waiting[operation.id]
            return operation.finish(connection)
        except BaseException:
            operation.cancel()
            raise

    def release(self) -> None:
        """Leaves the loop, after the connection has ended. Calls that still wait end too."""
        for future, _, _ in self._waiting.values():
            if not future.done() and not future.get_loop().is_closed():
                future.set_result(None)
        # A forked child shares the kernel's list of watched sockets with its parent.
        if (
            self._loop is not None
            and not self._loop.is_closed()
            and os.getpid() == self._process_id
        ):
            self._loop.remove_reader(self.operations.fileno())
            if self._timer is not None:
                self._timer.cancel()
        self._loop, self._timer, self._next_check = None, None, math.inf

    def _attach(self, loop: asyncio.AbstractEventLoop) -> None:
        if self._loop is not None and self._loop.is_running():
            raise Error("the connection belongs to another event loop, which still runs")
        self.release()
        loop.add_reader(self.operations.fileno(), self._on_readable)
        self._loop = loop

    def _on_readable(self) -> None:
        if os.getpid() != self._process_id:
            return
        for woken in self.operations.take_woken():
            waiting = self._waiting.get(woken)
            if waiting is not None:
                future, operation, _ = waiting
                if not future.done() and (operation is None or operation.poll()):
                    future.set_result(None)

    def _check_at(self, loop: asyncio.AbstractEventLoop, time: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        # Some loops cannot wait for more than a few weeks.
        self._next_check = min(time, loop.time() + 3600)
        self._timer = loop.call_at(self._next_check, self._check_deadlines, loop)

    def _check_deadlines(self, loop: asyncio.AbstractEventLoop) -> None:
        now, earliest = loop.time(), math.inf
        for future, _, deadline in self._waiting.values():
            if deadline > now:
                earliest = min(earliest, deadline)
            elif not future.done():
                future.set_result(None)
        self._timer, self._next_check = None, math.inf
        if earliest < math.inf:
            self._check_at(loop, max(earliest, now + CHECK_INTERVAL_MIN))
