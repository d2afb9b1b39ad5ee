"""What the cluster must contain. Each item has one writer at a time, so the model needs only the set of values that it may have."""

import copy
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, NamedTuple

ORDINARY, LOCKS, CACHE, CONVERTED, CARTS = "default", "redis-db-1", "redis-db-2", "redis-db-3", "carts"
#: In the order of their Redis numbers.
DATABASES = [ORDINARY, LOCKS, CACHE, CONVERTED]
BUCKETS = [*DATABASES, CARTS]
#: How far the nodes' idea of the time may be from ours.
CLOCK_MARGIN_MS = 1000


class Item(NamedTuple):
    """A string, a field of a hash, or an article in a cart."""

    bucket: str
    key: str
    field: str = ""

    def __str__(self) -> str:
        return " ".join(self).rstrip()


#: None if the item is absent. A value that expires ends in "@" and that time, in milliseconds since 1970.
Value = str | None
Possible = dict[Item, frozenset[Value]]
ABSENT: frozenset[Value] = frozenset([None])


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def expires_before(value: Value, time_ms: int) -> bool:
    expiry = (value or "").partition("@")[2]
    return expiry.isdigit() and int(expiry) < time_ms


def shortened(value: Value) -> str:
    return "nothing" if value is None else repr(value if len(value) <= 60 else value[:60] + "...")


@dataclass(eq=False)
class Recording:
    """Every value that each item may have had during some time, and the region in which it was last written."""

    values: Possible
    written_in: dict[Item, str] = field(default_factory=dict)


@dataclass
class User:
    rights: list[str]
    token: str


@dataclass
class Configuration:
    """What a backup holds beside the data."""

    buckets: dict[str, dict[str, Any]] = field(default_factory=dict)
    users: dict[str, User] = field(default_factory=dict)
    #: The tokens of removed users, and removed tokens.
    removed_tokens: list[str] = field(default_factory=list)

    def is_strict(self, bucket: str) -> bool:
        return bool(self.buckets.get(bucket, {}).get("consistency") == "strict")

    def copy(self) -> "Configuration":
        return copy.deepcopy(self)


class Model:
    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.possible: Possible = {}
        #: The values of writes with an unknown outcome, which may still take effect.
        self.in_doubt: Possible = {}
        #: The values that a flush or a restore may still give to items. While this is set, a read proves nothing.
        self.pending: Possible | None = None
        self.recordings: list[Recording] = []
        self.configuration = Configuration()

    def values(self, item: Item) -> frozenset[Value]:
        return self.possible.get(item, ABSENT)

    def begin_write(self, item: Item, values: frozenset[Value], region: str) -> None:
        with self.lock:
            self.possible[item] = self.values(item) | values
            for recording in self.recordings:
                recording.values[item] = recording.values.get(item, ABSENT) | values
                recording.written_in[item] = region

    def acknowledge(self, item: Item, value: Value) -> None:
        with self.lock:
            # A delete removes only what it has found, so it does not prevent a restore.
            restored = self.pending.get(item, ABSENT) if self.pending is not None and value is None else frozenset()
            self.possible[item] = self.in_doubt.get(item, frozenset()) | restored | {value}

    def doubt(self, item: Item, values: frozenset[Value]) -> None:
        with self.lock:
            self.in_doubt[item] = self.in_doubt.get(item, frozenset()) | values

    def undo(self, item: Item, before: frozenset[Value]) -> None:
        with self.lock:
            self.possible[item] = before

    def mismatch(self, item: Item, found: Value, asked_ms: int) -> str | None:
        """Says what is wrong, if a read that began at `asked_ms` must not have found this value."""
        values = self.values(item)
        if found is None:
            is_allowed = item.bucket == CACHE or any(value is None or expires_before(value, now_ms() + CLOCK_MARGIN_MS) for value in values)
        else:
            is_allowed = found in values and not expires_before(found, asked_ms - CLOCK_MARGIN_MS)
        return None if is_allowed else f"{item} has {shortened(found)} instead of {' or '.join(sorted(map(shortened, values)))}"

    def settle(self, contents: dict[Item, str]) -> None:
        """Adopts the contents of a cluster without clients, which have passed the comparison."""
        self.possible, self.in_doubt = {item: frozenset([value]) for item, value in contents.items()}, {}

    @contextmanager
    def recording(self) -> Iterator[Recording]:
        with self.lock:
            self.recordings.append(recording := Recording(dict(self.possible)))
        try:
            yield recording
        finally:
            with self.lock:
                self.recordings.remove(recording)

    def await_restore(self, values: Possible) -> None:
        """Data is lost, and a restore will give each item one of these values, unless a client sets it first."""
        self.possible, self.pending, self.in_doubt = dict(values), dict(values), {}
