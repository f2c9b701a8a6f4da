"""Obeys the commands that internal/rig describes. With an argument, it uses btrlog.aio."""

import asyncio
import inspect
import logging
import signal
import sys
import time

import btrlog
import btrlog.aio

PATTERN = bytes(range(251)) * 33500
api = btrlog.aio if sys.argv[1:] else btrlog
runner, unused = asyncio.Runner(), asyncio.Runner()
unused.get_loop()
logging.getLogger("btrlog").addHandler(logging.NullHandler())  # no other driver prints its messages


def done(value, runner=runner):
    return runner.run(value) if inspect.iscoroutine(value) else value


def options(words):
    def typed(text):
        if text.endswith("ms") and text[:-2].isdigit():
            return int(text[:-2]) / 1000
        return int(text) if text.isdigit() else text.split(",") if "," in text else {"true": True}.get(text, text)

    return {name: typed(value) for name, value in zip(words[::2], words[1::2], strict=True)}


def checked(data):
    return len(data) if PATTERN.startswith(data) else -1


def show(value):
    if isinstance(value, dict):
        show([f"{name}={text}" for name, text in value.items()])
    elif isinstance(value, list):
        for item in value:
            show(item)
    elif value is not None:
        print(value)


def take(cursor, limit):
    async def step():
        return await anext(cursor, None)

    while limit and (r := next(cursor, None) if api is btrlog else done(step())):
        print(f"{r.lsn}:{r.position}:{checked(r.data)}")
        limit -= 1


def scan(cursor, limit):
    take(cursor, limit)
    return cursor.close()


def scan_with_interrupts(reader):
    """Gets a Ctrl-C at ever new places in the package, and returns the numbers of records that its scans yield."""

    def interrupt(_signal, frame):
        if frame.f_globals.get("__package__") == "btrlog":
            raise KeyboardInterrupt

    counts, interrupts, previous = set(), 0, signal.signal(signal.SIGALRM, interrupt)
    while interrupts < 200:
        with reader.scan() as cursor:
            count = int(bool(cursor.next()))
            signal.setitimer(signal.ITIMER_REAL, 0.0003, 0.0003)
            while not cursor.ended:
                try:
                    for _ in cursor:
                        count += 1
                except KeyboardInterrupt:
                    interrupts += 1
            signal.setitimer(signal.ITIMER_REAL, 0)
        counts.add(count)
    signal.signal(signal.SIGALRM, previous)
    return sorted(counts)


def timed(writer, record=PATTERN[:128]):
    began = time.perf_counter_ns()
    writer.sync(writer.append(record))
    return time.perf_counter_ns() - began


def obey(held, w):
    client, writer, reader = (held.get(name) for name in ("connect", "writer", "reader"))
    n = [int(word) if word.isdigit() else 0 for word in w]
    return {
        "connect": lambda: api.connect(**options(w[1:])),
        "connect-both": lambda: api.connect(clusters={"east": {"nodes": w[1]}, "west": {"nodes": w[2].split(",")}}),
        "create": lambda: client.create(w[1], **options(w[2:])),
        "update": lambda: client.update(w[1], **options(w[2:])),
        "delete": lambda: client.delete(w[1]),
        "set-hold": lambda: client.set_hold(w[1], **options(w[2:])),
        "release-hold": lambda: client.release_hold(w[1], **options(w[2:])),
        "delete-held": lambda: client.delete_held(w[1]),
        "info": lambda: client.info(w[1]),
        "list": lambda: client.logs(w[1]),
        "nodes": lambda: client.nodes(),
        "metrics": lambda: client.metrics(),
        "messages": lambda: client.messages(),
        "keys": lambda: client.update_keys(w[1]),
        "trim-position": lambda: client.trim_position(w[1], n[2]),
        "writer": lambda: client.open_writer(w[1], **options(w[2:])),
        "reopen": lambda: writer.reopen(**options(w[1:])),
        "state": lambda: writer.state(),
        "append": lambda: writer.append(PATTERN[: n[1]], timeout=n[2] / 1000),
        "batch": lambda: writer.append_batch(
            [bytearray(PATTERN[: n[3]]), memoryview(PATTERN)[: n[4]]], position=n[1], timeout=n[2] / 1000
        ),
        "sync": lambda: writer.sync(n[1], n[2] / 1000),
        "committed": lambda: [writer.committed, writer.committed_position],
        "heartbeat": lambda: writer.heartbeat(),
        "trim": lambda: writer.trim(n[1]),
        "close": lambda: writer.close(),
        "reader": lambda: client.open_reader(w[1]),
        "read": lambda: checked(done(reader.read(n[1]))),
        "tail": lambda: reader.tail(),
        "archived": lambda: reader.archived(),
        "archive": lambda: writer.archive(n[1], n[2] / 1000),
        "seek": lambda: reader.seek(n[1]),
        "silence": lambda: int(done(reader.writer_silence()) * 1e9),
        "scan": lambda: scan(reader.scan(n[1], n[2]), -1),
        "backward": lambda: scan(reader.scan_backward(n[1], n[2]), -1),
        "follow": lambda: scan(reader.follow(n[1]), n[2]),
        "cursor": lambda: {0: reader.scan, 1: reader.follow, 3: reader.scan_backward}[n[1]](0),
        "next": lambda: take(held["cursor"], n[1]),
        "sync-later": lambda: done(writer.sync(n[1], 0), unused),
        "close-later": lambda: done(writer.close(), unused),
        "restless-scan": lambda: scan_with_interrupts(reader),
        "time": lambda: [timed(writer) for _ in range(n[1])],
    }[w[0]]()


def main():
    held = {}
    # "interrupted COMMAND" gets a Ctrl-C while it runs.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGALRM, lambda *_: signal.raise_signal(signal.SIGINT))
    for line in sys.stdin:
        words = line.removeprefix("interrupted").split()
        try:
            signal.setitimer(signal.ITIMER_REAL, 0.2 if line.startswith("interrupted") else 0)
            result = done(obey(held, words))
            if words[0] in ("connect", "connect-both", "writer", "reader", "cursor"):
                held[words[0].removesuffix("-both")] = result
            else:
                show(result)
            print("=ok", flush=True)
        except KeyboardInterrupt:
            print("KeyboardInterrupt\n=ok", flush=True)
        except btrlog.Error as e:
            assert type(e).__name__.lower().endswith(e.kind.replace("_", ""))
            numbers = map(int, (e.unknown, e.retryable, e.denied, e.retry_after * 1e9, e.first, e.last, e.epoch))
            print("=" + e.kind, *numbers, e.op, e.log, ",".join(e.missing), e, sep="|", flush=True)


main()
runner.close()
unused.close()
