"""The keyword arguments that become options. btrlog.h explains each.

A duration is a number of seconds or a text such as "7d". A size is a number of bytes or a text such as "4GiB".
"""

import os
from collections.abc import Iterable, Mapping, Sequence
from typing import Literal, Required, TypedDict


class Cluster(TypedDict, total=False):
    """Where one cluster is. Set either `nodes` or `store`."""

    nodes: str | Sequence[str]
    store: str
    root: str
    credentials: str | os.PathLike[str]
    token_file: str | os.PathLike[str]


class ClusterOptions(Cluster, total=False):
    """How to reach a cluster. Set either `nodes` or `store`, or name several `clusters` for logs that may move."""

    clusters: Mapping[str, Cluster]
    key_file: str | os.PathLike[str]
    keys: str
    zone: str
    no_forwarding: bool
    opener: str
    max_datagram_bytes: int | str
    listing_lag: float | str
    accept_lag: bool


class ClientOptions(ClusterOptions, total=False):
    """For `connect`. Set either `nodes` or `store`."""

    timeout: float | str
    kind: str


class LogUpdate(TypedDict, total=False):
    """For `Client.update`."""

    survive: Literal["node", "zone", "zone+node", "zone+node-cheap"]
    replicas: int
    write_quorum: int
    zones: int
    flush_age: float | str
    retain_age: float | str
    retain_bytes: int | str


class LogOptions(LogUpdate, total=False):
    """For `Client.create`."""

    nodes: Sequence[str]
    window: int
    durability: Literal["disk", "memory"]
    segment_bytes: int | str
    positions: bool
    kind: str
    label: str
    trimmable: bool


class Hold(TypedDict, total=False):
    """For `Client.set_hold` and `Client.release_hold`."""

    name: Required[str]
    from_lsn: int
    expiry: float | str
    stuck_after: float | str
    log_id: str


class MoveOptions(TypedDict, total=False):
    """For `Writer.reopen`."""

    nodes: Sequence[str]
    replace: Mapping[str, str]
    write_quorum: int


class WriterOptions(MoveOptions, total=False):
    """For `Client.open_writer`."""

    if_silent_for: float | str
    window_bytes: int | str
    retain_records: int
    retain_bytes: int | str
    no_appends: bool
    log_id: str
    resumes: int
    generation: int
    kind: str
    takeover_after: float | str
    stand_by: bool
    force: bool
    healthy_for: float | str
    trimmable: bool
    whole: str
    parts: Sequence[str]
    needs: Sequence[str]
    objects: bool


_DURATIONS = {"timeout", "listing_lag", "flush_age", "retain_age", "if_silent_for", "expiry", "stuck_after"}
_DURATIONS |= {"takeover_after", "healthy_for"}


def spell(name: str, value: object) -> str:
    """Returns an option's value as the library reads it."""
    if isinstance(value, str | bytes | os.PathLike):
        return os.fsdecode(value)
    if isinstance(value, Mapping):
        return ",".join(f"{old}={new}" for old, new in value.items())
    if isinstance(value, Iterable):
        return ",".join(value)
    if isinstance(value, int | float):
        return f"{value:.9f}s" if name in _DURATIONS else str(value)
    raise TypeError(f"option {name} cannot be {value!r}")


def flatten(options: Mapping[str, object]) -> dict[str, object]:
    """Returns the options with each setting of `clusters` as an option of its own."""
    flat = dict(options)
    clusters = flat.pop("clusters", {})
    if not isinstance(clusters, Mapping) or not all(isinstance(one, Mapping) for one in clusters.values()):
        raise TypeError(f"option clusters must map names to settings, as in {{'east': {{'nodes': ...}}}}: {clusters!r}")
    for name, settings in clusters.items():
        given = settings or {"nodes": ""}  # the library refuses that, and would not miss a cluster without options
        flat.update({f"cluster.{name}.{setting}": value for setting, value in given.items()})
    return flat
