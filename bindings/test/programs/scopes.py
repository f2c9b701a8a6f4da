"""scopes.py NODES LOG TIMEOUT opens the log, waits for a line, appends 20 records, and leaves as the log's name says."""

import asyncio
import gc
import signal
import sys

import btrlog
import btrlog.aio

NODES, LOG, TIMEOUT = sys.argv[1:]
RECORDS = [b"x" * 100_000] * 20


def pause():
    print("ready", flush=True)
    sys.stdin.readline()


def fill(writer):
    pause()
    for record in RECORDS:
        writer.append(record)


def sink(writer):
    with writer:
        fill(writer)
        yield


def leave(how):
    client = btrlog.connect(nodes=NODES, timeout=float(TIMEOUT))
    writer = client.open_writer(LOG, 60)
    if how == "generator":
        generator = sink(writer)
        next(generator)
        generator.close()
    elif how == "collected":
        fill(writer)
        del writer
        gc.collect()
    elif how == "only-client":
        with client:
            fill(writer)
    elif how.startswith("unclosed"):
        fill(globals().setdefault("kept", writer))
        if how == "unclosed-interrupt":
            raise KeyboardInterrupt
    else:
        with client, writer:
            fill(writer)
            end(how)


def end(how):
    if how == "exit":
        sys.exit(0)
    if how == "exception":
        raise LookupError
    if how == "interrupt":
        raise KeyboardInterrupt
    if how == "interrupted-close":
        signal.signal(signal.SIGALRM, signal.default_int_handler)
        signal.setitimer(signal.ITIMER_REAL, 0.2)


async def leave_async(how):
    client = await btrlog.aio.connect(nodes=NODES, timeout=float(TIMEOUT))
    writer = await client.open_writer(LOG, 60)

    async def sink():
        async with writer:
            yield

    pause()
    for record in RECORDS:
        await writer.append(record)
    if how == "generator":
        generator = sink()
        await anext(generator)
        await generator.aclose()
        return
    async with client, writer:
        if how == "cancel":
            asyncio.current_task().cancel()
            await asyncio.Event().wait()
        end(how)


if LOG.startswith("async-"):
    asyncio.run(leave_async(LOG.removeprefix("async-")))
else:
    leave(LOG)
