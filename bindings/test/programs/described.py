"""described.py NODES checks the types of all that `info` and `state` return."""

import asyncio
import re
import sys
import unittest
from typing import Any

import btrlog
import btrlog.aio

NODES, expect = sys.argv[1], unittest.TestCase()
LOG = "007"
TEXTS = {"name": LOG, "kind": "12", "label": "true", "opener": "1e3"}
HIGHEST = (1 << 64) - 1


def has(fields: dict[str, Any], **wanted: object) -> None:
    """Compares the types too, because 1, 1.0 and True are equal."""
    expect.assertEqual({name: repr(fields[name]) for name in wanted}, {n: repr(v) for n, v in wanted.items()})

    # This finds a figure that the library has added.
    for name, value in fields.items():
        if name in ("id", *TEXTS):
            expect.assertIsInstance(value, str, name)
        elif isinstance(value, str):
            expect.assertIsNone(re.fullmatch(r"true|false|-?([\d.]+[hmµns]*)+", value), name)


async def info_by_asyncio() -> dict[str, Any]:
    async with await btrlog.aio.connect(nodes=NODES, timeout=60) as client:
        return await client.info(LOG)


with btrlog.connect(nodes=NODES, timeout=60, kind="12", opener="1e3") as client:
    client.create(LOG, label="true", window=8, flush_age=90.5, retain_age="7d", positions=True)
    has(client.info(LOG), generation=0, flush_age=90.5, retain_age=7 * 86400.0, positions=True, trimmable=False)
    with client.open_writer(LOG, generation=HIGHEST, log_id=client.info(LOG)["id"]) as writer:
        writer.sync(writer.append(b"x"))
        has(writer.state(), name=LOG, epoch=1, recovered=0, committed=1, next=2, durability="disk")
        expect.assertTrue(0 < writer.state()["opened"] < 600)
        has(client.state(), writers=1)
    has(client.open_reader(LOG).state(), window=8, hot_records=0, **TEXTS)
    for info in (client.info(LOG), asyncio.run(info_by_asyncio())):
        has(info, epoch=1, generation=HIGHEST, replicas=3, **TEXTS)
