"""Stands by for a log, and then answers each line of its input.

Its arguments are the path of libbtrlog, the log, and the client's options as JSON. "rows" prints all records, and any
other line is committed.
"""

import ctypes
import importlib
import json
import sys

ctypes.CDLL(sys.argv[1])  # the package takes a library that is loaded already
btrlog = importlib.import_module("btrlog")


def records(log: str) -> list[str]:
    """Reads the log in its present home, across the gaps of promotions."""
    found: list[str] = []
    first = 0
    with client.open_reader(log) as reader:
        while True:
            try:
                for record in reader.scan(first):
                    found.append(record.data.decode())
                return found
            except btrlog.DataLoss as gap:
                first = gap.last + 1


name = sys.argv[2]
with btrlog.connect(kind="standby", **json.loads(sys.argv[3])) as client:
    with client.open_writer(name, takeover_after=5, stand_by=True) as writer:
        for line in sys.stdin:
            if line == "rows\n":
                print(*records(name), flush=True)
            else:
                writer.sync(writer.append(line.strip().encode()))
                print(1, flush=True)
