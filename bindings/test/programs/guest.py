"""The library beside multiprocessing, threads, subprocesses and many tasks. The argument is a node's address."""

import asyncio
import concurrent.futures
import gc
import multiprocessing
import os
import subprocess
import sys
import unittest

import btrlog
import btrlog.aio

NODES, expect = sys.argv[1], unittest.TestCase()


def write(log):
    with btrlog.connect(nodes=NODES, timeout=60) as client:
        client.create(log)
        with client.open_writer(log) as writer:
            writer.sync(writer.append(b"x"))
        return client.info(log)["id"]


async def crowd(log):
    async with await btrlog.aio.connect(nodes=NODES, timeout=60) as client:
        await client.create(log, window=4)
        async with await client.open_writer(log) as writer:
            lsns = await asyncio.gather(*(writer.append(b"%d" % i) for i in range(300)))
            expect.assertEqual(lsns, list(range(1, 301)))
            cursor = (await client.open_reader(log)).follow(301)
            with expect.assertRaises(TimeoutError):
                await asyncio.wait_for(anext(cursor), 0.05)
            await writer.append(b"late")
            expect.assertEqual((await anext(cursor)).data, b"late")
            with expect.assertRaises(ValueError):
                await writer.trim_position(-1)
            with expect.assertRaises(ValueError):
                await client.delete(log + "\0other")


def queues():
    gc.collect()
    return sum("eventfd" in os.path.realpath(f"/proc/self/fd/{fd}") for fd in os.listdir("/proc/self/fd"))


async def close_all(log: str) -> None:
    """The loop's queue goes with the client, although the loop stays."""
    before = queues()
    await crowd(log)
    expect.assertEqual(queues(), before)


forking = multiprocessing.get_context("fork")
with forking.Pool(3, maxtasksperchild=1) as pool:
    expect.assertEqual(len(set(pool.map(write, ["py-a", "py-b", "py-c"], 1))), 3)
with concurrent.futures.ThreadPoolExecutor(8) as threads:
    written = threads.map(write, [f"py-{i}" for i in range(8)])
    subprocess.run(["true"], check=True)
    expect.assertEqual(len(set(written)), 8)
with forking.Pool(1) as pool, expect.assertRaises(btrlog.Forked):
    pool.apply(write, ["py-late"])
before = queues()
for name in ("py-loop-1", "py-loop-2"):
    asyncio.run(close_all(name))
asyncio.run(btrlog.aio.connect(nodes=NODES, timeout=60))  # the queue also goes with its loop
expect.assertEqual(queues(), before)
