"""Gives the fields of `info` and `state` their types.

The name of a field decides, and never its text: a log may be called "007", and an id may have only digits.
"""

import re
from collections.abc import Callable
from typing import Any

from ._native import Result

_OF_LOGS = "epoch generation replicas retain_bytes segment_bytes trim_before window write_quorum zones"
_OF_WRITERS = "committed copied next recovered repaired start"
_OF_READERS = "cold_records hot_records"
_OF_CLIENTS = (
    "connections queued_bytes queued_messages retained_bytes retained_records waiting_for_commit waiting_for_space "
    "watermark_lag window_in_use writers"
)

_NANOSECONDS = {"h": 3600e9, "m": 60e9, "s": 1e9, "ms": 1e6, "µs": 1e3, "ns": 1}


def _seconds(text: str) -> float:
    """Reads a duration as Go prints it, such as 1h30m0.5s."""
    total = sum(round(float(count) * _NANOSECONDS[unit]) for count, unit in re.findall(r"([\d.]+)(\D+)", text))
    return (-total if text.startswith("-") else total) / 1e9


def _flag(text: str) -> bool:
    return text == "true"


_TYPES: dict[str, Callable[[str], object]] = {
    **dict.fromkeys(f"{_OF_LOGS} {_OF_WRITERS} {_OF_READERS} {_OF_CLIENTS}".split(), int),
    **dict.fromkeys(("flush_age", "opened", "retain_age"), _seconds),
    **dict.fromkeys(("positions", "resizing", "trimmable"), _flag),
}


def typed(description: Result) -> dict[str, Any]:
    return {name: _TYPES.get(name, str)(text) for name, text in description.fields().items()}
