"""turns_asyncio.py NODES replays the log "million" and appends to another, beside a task that ticks."""

import asyncio
import sys
import unittest

import btrlog.aio
from streak import SLOW_CALLS, Streak

expect = unittest.TestCase()
streak = Streak()


async def tick() -> None:
    while True:
        await asyncio.sleep(0.001)
        streak.tick()


async def replay(reader: btrlog.aio.Reader) -> None:
    lsn = 0
    async for record in reader.scan():
        lsn += 1
        expect.assertEqual(record.lsn, lsn)
        streak.count(lsn)
    expect.assertEqual(lsn, 1_000_000)


async def replay_with_timeouts(reader: btrlog.aio.Reader) -> None:
    """A timeout that has passed strikes wherever the cursor gives way, and must cost no record."""
    cursor = reader.scan(last=SLOW_CALLS)
    lsns = []
    while not cursor.ended:
        try:
            async with asyncio.timeout(0):
                async for record in cursor:
                    lsns.append(record.lsn)
                    streak.count(record.lsn)
        except TimeoutError:
            pass
    expect.assertEqual(lsns, list(range(1, SLOW_CALLS + 1)))


async def append(client: btrlog.aio.Client) -> None:
    await client.create("asyncio", window=SLOW_CALLS)
    async with await client.open_writer("asyncio") as writer:
        for _ in range(1000):
            streak.count(await writer.append(b"x"))
        for _ in range(1000):
            streak.count(await writer.append_batch([b"x"]))


async def main() -> None:
    ticker = asyncio.create_task(tick())
    async with await btrlog.aio.connect(nodes=sys.argv[1], timeout=60) as client:
        reader = await client.open_reader("million")
        await replay(reader)
        await replay_with_timeouts(reader)
        await append(client)
    ticker.cancel()


asyncio.run(main())
