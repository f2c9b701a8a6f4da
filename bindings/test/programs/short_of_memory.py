"""short_of_memory.py NODES CASE reads the log "mixed", and has the first copy of each record fail."""

import asyncio
import ctypes
import sys
import unittest
from collections.abc import Callable

import btrlog
import btrlog.aio

NODES, CASE = sys.argv[1:]
RECORDS = 16
expect = unittest.TestCase()


def fail_once_for_each_size(allocate: Callable[..., object]) -> Callable[..., object]:
    """Wraps a function whose last argument is a size. No two records have the same."""
    seen = {1 << 16}  # a new cursor's buffer

    def stingy(*arguments: int) -> object:
        if arguments[-1] not in seen:
            seen.add(arguments[-1])
            raise MemoryError
        return allocate(*arguments)

    return stingy


def show(record: btrlog.Record, failures: int) -> None:
    expect.assertGreater(failures, 0)
    expect.assertEqual(set(record.data), {record.lsn})
    print(f"{record.lsn}:{len(record.data)}")


def scan() -> None:
    with btrlog.connect(nodes=NODES, timeout=60) as client:
        cursor = client.open_reader("mixed").scan()
        failures = 0
        while not cursor.ended:
            try:
                for record in cursor:
                    show(record, failures)
                    failures = 0
            except MemoryError:
                failures += 1


async def scan_async() -> None:
    async with await btrlog.aio.connect(nodes=NODES, timeout=60) as client:
        cursor = (await client.open_reader("mixed")).scan()
        failures = 0
        while not cursor.ended:
            try:
                async for record in cursor:
                    show(record, failures)
                    failures = 0
            except MemoryError:
                failures += 1


async def read_twice() -> None:
    """Of two reads of a record, one fails. Their events arrive together with those of other records."""
    async with await btrlog.aio.connect(nodes=NODES, timeout=60) as client, asyncio.timeout(60):
        reader = await client.open_reader("mixed")
        reads = (reader.read(lsn) for lsn in range(1, RECORDS + 1) for _ in range(2))
        outcomes = await asyncio.gather(*reads, return_exceptions=True)
    expect.assertEqual(sum(isinstance(outcome, MemoryError) for outcome in outcomes), RECORDS)
    expect.assertEqual([data[0] for data in outcomes if isinstance(data, bytes)], list(range(1, RECORDS + 1)))


for name in ("string_at", "create_string_buffer"):
    setattr(ctypes, name, fail_once_for_each_size(getattr(ctypes, name)))
if CASE == "cursor":
    scan()
else:
    asyncio.run(scan_async() if CASE == "async-cursor" else read_twice())
