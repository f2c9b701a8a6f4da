"""Counts the calls that pass while another task gets no turn."""

import time

# So many calls stand for work that takes time. The library must not let more than _LIMIT of them pass in a row.
SLOW_CALLS = 10_000
_WORK = 0.0001
_LIMIT = 500
_LIMIT_WITHOUT_WORK = 200_000


class Streak:
    def __init__(self) -> None:
        self.length = 0

    def tick(self) -> None:
        self.length = 0

    def count(self, call: int) -> None:
        """Takes the number of a call, from 1."""
        self.length += 1
        limit = _LIMIT_WITHOUT_WORK
        if call <= SLOW_CALLS:
            limit = _LIMIT
            until = time.perf_counter() + _WORK
            while time.perf_counter() < until:
                pass
        if self.length > limit:
            raise AssertionError(f"no other task has run during the {self.length} calls up to number {call}")
