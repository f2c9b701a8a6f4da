"""Lets other tasks run during a series of calls of which none has to wait, such as a replay."""

import asyncio
import select
import time
from types import BuiltinFunctionType

# Seconds for which one object's calls may keep the thread. Python switches between its threads equally often.
_TURN = 0.005


def has_green_threads() -> bool:
    """Tells whether gevent or eventlet has patched the standard library, which may happen after our import."""
    return not isinstance(select.select, BuiltinFunctionType)


class GreenTurn:
    """Shares the thread with green threads, if the program has any."""

    def __init__(self) -> None:
        self._ends = 0.0

    def share(self) -> None:
        if time.monotonic() < self._ends:
            return
        if has_green_threads():
            select.select([], [], [], 1e-9)  # with 0, gevent would not look at its timers and sockets
        self._ends = time.monotonic() + _TURN


class AsyncTurn:
    """Measures how long the event loop has not run."""

    def __init__(self) -> None:
        self._ends: float | None = None  # None if the loop has run since the last call

    def is_over(self) -> bool:
        if self._ends is not None:
            return time.monotonic() >= self._ends
        asyncio.get_running_loop().call_soon(self._forget)
        self._ends = time.monotonic() + _TURN
        return False

    async def give_way(self) -> None:
        self._forget()  # its callback may have been left in a loop that is closed
        await asyncio.sleep(0)

    def _forget(self) -> None:
        self._ends = None
