"""The client of Gramme, a key-value store that keeps taking writes while machines fail.

    import uuid, gramme

    def merge(a, b):                # each line has an id of its own; a removed line stays as None
        return a | b | {line: None for line in a if a[line] is None}

    carts = gramme.connect().bucket("carts", merge)

    def add(user, item):
        return carts.update(user, lambda cart: (cart or {}) | {uuid.uuid4().hex: item})

    add("ann", "pen")
    print(carts.get("ann"))

If two clients write a key at the same time, the nodes keep both values until a client merges them. So a bucket has a
merge function, which takes two values and returns one that has all of both. `check` tries it.

With asyncio, write `gramme.connect_async()`, and `await` before each call.

This file is the whole client. It needs Python 3.9 or later, and nothing else.
"""

from __future__ import annotations

import asyncio
import base64
import concurrent.futures
import contextlib
import copy
import datetime
import functools
import hashlib
import http.client
import inspect
import ipaddress
import itertools
import json
import math
import os
import random
import re
import selectors
import socket
import ssl
import threading
import time
import urllib.parse
import uuid
import weakref
from collections import OrderedDict
from typing import (
    Any, AsyncIterator, Awaitable, Callable, Generic, Iterable, Iterator, Literal, Mapping, NamedTuple, TypedDict, TypeVar, Union,
    cast, overload,
)

__version__ = "0.5.0"
__all__ = [
    "AsyncBucket", "AsyncClient", "AsyncSession", "Bucket", "Client", "Conflict", "Error", "Event", "Session", "Version",
    "check", "connect", "connect_async",
]

V = TypeVar("V")
T = TypeVar("T")
_Method = TypeVar("_Method", bound=Callable[..., Any])
Key = Union[str, bytes]
Nodes = Union[str, Iterable[str], None]
Ttl = Union[int, datetime.timedelta]
Codec = Literal["json", "bytes"]
Outcome = Literal["not_applied", "maybe_applied", "applied"]
Kind = Literal["unreachable", "unavailable", "refused", "not_understood", "argument"]

# ---------------------------------------------------------------------------------------------------------------------
# Limits. Times are in seconds, sizes in bytes.

_ATTEMPTS_MAX = 2  # nodes that one call may reach
_PATIENCE = 0.3  # the silence after which the client asks a second node as well; also the time to connect
_NODE_TIME = 1.0  # how long a node takes at most, unless the call grants it more
_NODE_TIME_MAX = 30.0  # the most that a call can grant
_SLACK = 0.25  # how much longer the client waits, for the way to the node and back
_LINK_SPEED = 8 << 20  # bytes per second on a slow link; large bodies get more time by it
_STORE_SPEED = 4 << 20  # bytes of one value that a modest cluster stores in a second
_VALUE_USUAL = 1 << 20  # larger values get more time by it
_ANSWER_MAX = 192 << 20  # the largest answer
_LINE_MAX = 496 << 20  # a line of a list: a key with all its values
_IDLE_MAX = 20.0  # how long the client keeps an idle connection; nodes keep it longer
_AVOID_FIRST, _AVOID_MAX = 0.5, 8.0  # how long a node is asked last after its first failure, and after many
_SLOW_FORGOTTEN = 1.0  # after this time, a node that was not asked counts as twice as fast
_AVOID_JITTER = 0.25  # added at random, so that clients which failed together do not return together
_RETRIES_MAX = 512.0  # second attempts that a client may make at once; each call earns a tenth of one
_GLANCE = 0.02  # how long the client listens to one node while it waits for two
_RING_AGE = 10.0  # how long the client goes by a ring, and by the settings of a bucket
_RING_HURRY = 1.0  # the least time between two questions for the ring
_BUCKETS_MAX = 1000  # buckets whose settings the client remembers
_MERGES_MAX = 10  # how often one update merges its result with what others have written meanwhile
_CONDITIONS_MAX = 100  # attempts of a call whose condition keeps failing because others write the key
_BACKOFF_FIRST, _BACKOFF_MAX = 0.002, 0.1  # the longest pause after the first of them, and after many
_KNOWN_KEYS = 10_000  # keys whose contexts a client remembers for `put`; it may keep twice as many
_KNOWN_CONTEXTS_MAX = 100  # contexts of one key, which concurrent puts leave
_SESSION_KEYS = 16  # keys that a session remembers
_SESSION_TOKEN_MAX = 3800  # characters of its token; browsers take cookies of 4096
_FOLLOW_WAIT = 10  # how long a node may wait for a change; a node that hangs delays `follow` by as much
_FOLLOW_SILENCE = 10.0  # how long `follow` goes on while no node can serve it
_BARREN_MAX = 4  # attempts in a row that bring no key, after which a list fails; more if there are more nodes
_SAMPLES_MAX = 20  # samples of `check`, which tries every three of them
_THREADS_MAX = 64  # calls of an asyncio client at the same time
_BATCH_CALLS_MAX = 16  # calls of get_many and put_many at the same time
_PAGE = 100  # items of a list that an asyncio client takes at once

_DEV_NODES = "http://127.0.0.1:7400,http://127.0.0.1:7410,http://127.0.0.1:7420"
_CROWDED = "too_many_siblings", "precondition_failed"

# ---------------------------------------------------------------------------------------------------------------------
# Errors


class Error(Exception):
    """A call that did not succeed. Its text says what failed, where, and what to do.

    kind     "unreachable": no node could be reached. "unavailable": no node could serve the call now. "refused": every
             node would refuse it. "not_understood": an answer or a value is not what it should be. "argument": the
             program has given something that cannot be sent.
    outcome  what became of a write. "not_applied": it exists nowhere. "maybe_applied": it may show up at any time.
             "applied": it exists.
    status   the HTTP status, if a node answered
    """

    def __init__(
        self, text: str, kind: Kind = "argument", outcome: Outcome = "not_applied", status: int | None = None
    ) -> None:
        super().__init__(text)
        self.kind: Kind = kind
        self.outcome: Outcome = outcome
        self.status = status
        self._problem = ""
        self._again: Callable[[], Any] | None = None

    @property
    def retryable(self) -> bool:
        """Whether the same call may succeed later."""
        return self.kind in ("unreachable", "unavailable")

    def again(self) -> Any:
        """Makes the call once more, and returns what it returns. With asyncio, write `await error.again()`.

        If the call had sent a write, exactly the same write goes out again, under the same request id. The nodes make it
        only once, also if the first one did arrive. They remember the id for 30 minutes.
        """
        if self._again is None:
            raise self
        return self._again()

    def __reduce__(self) -> tuple[Any, ...]:
        # An error can go to another process, but cannot repeat its call there.
        return type(self), self.args, {name: value for name, value in vars(self).items() if name[0] != "_"}


class Version(NamedTuple):
    """One of several values that a key has."""

    value: Any
    time: str
    """When it was written, such as 2026-11-22T17:48:05.123Z."""
    node: str
    """The id of the node that took the write."""
    id: str
    """The id of the write."""


class Event(TypedDict, total=False):
    """An event of a change feed. Its `type` says which other fields it has; see docs/feed.md."""

    type: Literal["put", "delete", "reset", "cursor", "status"]
    partition: int
    key: str
    values: list[dict[str, Any]]
    large: bool
    collection: dict[str, Any]
    cursor: str
    caught_up: bool
    behind: int
    lag_ms: int


class Conflict(Error):
    """The key has several values, and its bucket has no merge function. `versions` has all of them."""

    def __init__(self, text: str, bucket: str = "", key: str = "", versions: Iterable[Version] = ()) -> None:
        super().__init__(text, "refused")
        self.bucket = bucket
        self.key = key
        self.versions = list(versions)
        self._resolve: Callable[[Any], Any] | None = None

    def resolve(self, value: Any) -> Any:
        """Writes one value in place of these versions. With asyncio, write `await conflict.resolve(value)`."""
        if self._resolve is None:
            raise self
        return self._resolve(value)


def check(merge: Callable[[V, V], V], samples: Iterable[V]) -> None:
    """Raises AssertionError if `merge` gives different results in different orders, and shows the first such samples.

    Clients merge values in any order, and may merge the same value twice. Give up to 20 samples.
    """
    values = list(samples)
    if len(values) > _SAMPLES_MAX:
        raise Error(f"check got {len(values)} samples: give at most {_SAMPLES_MAX} at a time, since it tries every three")

    def join(a: V, b: V) -> V:
        return merge(copy.deepcopy(a), copy.deepcopy(b))  # a merge function may change what it is given

    def compare(one: V, how: str, other: V, also: str, **given: V) -> None:
        if one != other:
            shown = "".join(f"\n  {name} = {value!r}" for name, value in given.items())
            raise AssertionError(f"{how} and {also} differ, where{shown}\n  {how} = {one!r}\n  {also} = {other!r}")

    for a in values:
        compare(join(a, a), "merge(a, a)", a, "a", a=a)
    for a, b in itertools.combinations(values, 2):
        compare(join(a, b), "merge(a, b)", join(b, a), "merge(b, a)", a=a, b=b)
    for a, b, c in itertools.product(values, repeat=3):
        left, right = join(join(a, b), c), join(a, join(b, c))
        compare(left, "merge(merge(a, b), c)", right, "merge(a, merge(b, c))", a=a, b=b, c=c)


# ---------------------------------------------------------------------------------------------------------------------
# Clients


def connect(
    nodes: Nodes = None, *, token: str | None = None, ca: str | None = None, timeout: float | None = None, direct: bool = True
) -> Client:
    """Returns a client of one cluster. It sends nothing before the first call.

    nodes    addresses such as "http://10.0.0.1:7400", as a list or with commas between them. They name the other nodes.
             By default those in the variable GRAMME_NODE, else the nodes of `gramme dev`.
    token    the bearer token. By default the one in GRAMME_TOKEN, or in the file that GRAMME_TOKEN_FILE names.
    ca       a PEM file with the authority that has signed the nodes' certificates. By default GRAMME_CA, else the
             authorities of the system. With it or a token, "10.0.0.1:7400" means "https://10.0.0.1:7400".
    timeout  seconds that a request may take; replace and update make two. By default a request ends a little after the time that
             the nodes give themselves.
    direct   whether the client learns the ring and asks a home of each key. Otherwise it asks only the named nodes.

    Threads can share a client. After a fork, each process opens its own connections.
    """
    return Client(_Exchange(nodes, token, ca, timeout, direct))


def connect_async(
    nodes: Nodes = None, *, token: str | None = None, ca: str | None = None, timeout: float | None = None, direct: bool = True
) -> AsyncClient:
    """Returns a client for asyncio; see `connect`. It makes its calls on threads."""
    return AsyncClient(_Exchange(nodes, token, ca, timeout, direct))


class Client:
    """A client of one cluster. `connect` makes it."""

    def __init__(self, exchange: _Exchange, seen: _Seen | None = None) -> None:
        self._exchange = exchange
        self._seen = seen

    @overload
    def bucket(
        self, name: str, merge: Callable[[V, V], V], *, codec: Codec = ..., ttl: Ttl | None = ..., consistency: str = ...
    ) -> Bucket[V]: ...
    @overload
    def bucket(
        self, name: str, merge: None = ..., *, codec: Literal["bytes"], ttl: Ttl | None = ..., consistency: str = ...
    ) -> Bucket[bytes]: ...
    @overload
    def bucket(
        self, name: str, merge: None = ..., *, codec: Codec = ..., ttl: Ttl | None = ..., consistency: str = ...
    ) -> Bucket[Any]: ...
    def bucket(
        self, name: str, merge: Any = None, *, codec: Codec = "json", ttl: Ttl | None = None, consistency: str = ""
    ) -> Bucket[Any]:
        """Returns the bucket of this name, which needs no creation.

        merge        a function that takes two values and returns one that has all of both; see `check`
        codec        "json" if values are what JSON can hold, "bytes" if they are bytes
        ttl          seconds that the values live; 0 is for ever. By default the bucket's setting.
        consistency  such as "r=one; w=all", in place of the bucket's settings; see docs/http.md
        """
        return Bucket(self._exchange, self._seen, name, merge, codec, ttl, consistency)

    def session(self, token: str = "") -> Session:
        """Returns a client that sees its own writes, whichever node answers.

        Make one for each user, and keep its `token` in a cookie: `session(token)` goes on in another process.
        """
        return Session(self._exchange, _Seen(token))

    def close(self) -> None:
        """Closes idle connections. The next call opens a new one."""
        self._exchange.close()

    def __enter__(self: T) -> T:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Session(Client):
    """A client that sees its own writes. `Client.session` makes it."""

    @property
    def token(self) -> str:
        """What the session has seen of the last 16 keys, as text that fits into a cookie."""
        return self._seen.token() if self._seen is not None else ""


class Bucket(Generic[V]):
    """The keys of a bucket. `Client.bucket` makes it. `for key, value in bucket` goes through all of them."""

    def __init__(
        self, exchange: _Exchange, seen: _Seen | None, name: str, merge: Callable[[V, V], V] | None, codec: Codec,
        ttl: Ttl | None, consistency: str,
    ) -> None:
        if not re.fullmatch(r"[\w-][\w.-]{0,63}", name, re.ASCII):
            raise Error(f"{name!r} cannot name a bucket: use 1 to 64 of a-z A-Z 0-9 _ - . and do not begin with a dot")
        if merge is not None and not callable(merge):
            raise Error(f"the merge function of {name} is {merge!r}: give a function that takes two values")
        if codec not in ("json", "bytes"):
            raise Error(f'the codec of {name} is {codec!r}: write "json" or "bytes"')
        self.name = name
        self._exchange = exchange
        self._seen = seen
        self._memory = exchange.memory if seen is None else seen.memory
        self._caller: object = None
        self._merge = merge
        self._codec = codec
        self._ttl = ttl
        self._consistency = consistency

    def get(self, key: Key) -> V | None:
        """Returns the value of a key, or None. Merges several values, and writes nothing."""
        with _repeated_by(lambda: self.get(key)):
            return self._hand_out(key, self._read(key))

    def put(self, key: Key, value: V, *, ttl: Ttl | None = None) -> None:
        """Writes a value, which lives for `ttl` seconds, or as its bucket says.

        In a bucket of mode siblings it replaces only what this thread or task has read or written, and is kept beside all other
        values. See docs/clients.md#put-and-replace.
        """
        self._put(key, self._encode(key, value), ttl, self._memory.find(self._who(), self._path(key)))

    def replace(self, key: Key, value: V, *, ttl: Ttl | None = None) -> None:
        """Writes a value in place of everything that the key has now, including values that this client has never read."""
        self._replace(key, self._encode(key, value), ttl)

    def get_many(self, keys: Iterable[Key]) -> list[V | None]:
        """Returns the value of each key, in order. It reads several at a time, and fails if one read does."""
        keys = list(keys)
        with _repeated_by(lambda: self.get_many(keys)):
            return list(map(self._hand_out, keys, _in_batches(self._read, keys)))

    def put_many(self, values: Mapping[str, V] | Mapping[bytes, V], *, ttl: Ttl | None = None) -> None:
        """Puts several values at a time. It is not atomic: if it fails, any of them may have been written."""
        _write_many(functools.partial(self._for_caller().put, ttl=ttl), values)

    def replace_many(self, values: Mapping[str, V] | Mapping[bytes, V], *, ttl: Ttl | None = None) -> None:
        """Like `put_many`, but does a `replace` for each key."""
        _write_many(functools.partial(self._for_caller().replace, ttl=ttl), values)

    def get_ttl(self, key: Key) -> float | None:
        """Returns the seconds that a key's value has left, or None if it is missing, does not expire, or has siblings."""
        with _repeated_by(lambda: self.get_ttl(key)):
            expires = self._read(key, method="HEAD").expires
        if expires is None:
            return None
        return max(0.0, datetime.datetime.fromisoformat(expires.replace("Z", "+00:00")).timestamp() - time.time())

    def update(self, key: Key, change: Callable[[V | None], V | None], *, ttl: Ttl | None = None) -> V | None:
        """Reads a value, or None, gives it to `change`, and writes and returns what that returns.

        If `change` returns None, nothing is written. In a bucket of mode siblings it runs exactly once: concurrent updates are
        all kept, and the next read merges them. In a strict or lww bucket the write is conditional, and `change` runs again if
        the key has changed meanwhile. See docs/clients.md#conditional-writes.
        """
        for attempt in itertools.count(1):
            with _repeated_by(lambda: self.update(key, change, ttl=ttl)):
                found = self._read_to_update(key)
            value = change(found.value)
            try:
                return self._write_update(key, found, value, ttl)
            except Error as error:
                time.sleep(_backoff(found, error, attempt))
        raise AssertionError("the last attempt returns or raises")

    def put_if_absent(self, key: Key, value: V, *, ttl: Ttl | None = None) -> bool:
        """Writes a value only if the key has none. Returns whether it did."""
        try:
            return self._write("PUT", key, _Found(is_condition=True), lambda _: True, self._encode(key, value), ttl)
        except Error as error:
            if not _is_failed_condition(error):
                raise
            return False

    def compare_and_set(self, key: Key, expected: V, value: V, *, ttl: Ttl | None = None) -> bool:
        """Writes a value only if the key has the `expected` one. Returns whether it did."""
        return self._write_if(key, expected, self._encode(key, value), ttl)

    def delete_if(self, key: Key, expected: V) -> bool:
        """Deletes a key only if it has the `expected` value. Returns whether it did."""
        return self._write_if(key, expected, None, None)

    def add(self, key: Key, by: int = 1, *, name: str = "", ttl: Ttl | None = None) -> int:
        """Adds to the number under a key, and returns the sum. No number counts as 0. The bucket must be of mode lww.

        If several nodes add while they cannot reach each other, each addition counts once. The client does not repeat an
        addition that may have counted. It does so if the addition has a `name`, such as the number of an order: then the nodes
        recognise it for 30 minutes, up to 200 of them for each key. A number that begins now lives for `ttl` seconds.
        """
        if int(by) != by:
            raise Error(f"{by!r} cannot be added to {self._place(key)}: give a whole number")
        ask = self._ask("POST", key, {"Idempotency-Key": name} if name else {}, b"")
        ask.path += f"?add={int(by)}"
        ask.once = not name
        ttl = self._ttl if ttl is None else ttl
        if ttl is not None:
            ask.headers["Gramme-TTL"] = _seconds(ttl)

        def finish(answer: _Answer) -> int:
            if answer.status == 202:
                self._note(ask, answer)
                text = "the addition counts, but its sum is unknown until a majority of the key's nodes is back: do not repeat it"
                raise Error(text, "refused", "applied", 202)
            if answer.status != 200:
                raise _Problem.of(answer).error(answer)
            self._note(ask, answer)
            return _read_json(answer, int)

        return self._send(ask, finish)

    def delete(self, key: Key) -> bool:
        """Deletes a key. Returns whether it had a value. A value that is written at the same time stays."""
        found = _Found()  # the node reads the key, and deletes what it finds
        if self._seen is not None or self._settings().get("require_context"):
            with _repeated_by(lambda: self.delete(key)):
                found = self._read(key, method="HEAD")
            if not found.tag:
                return False
        return self._write("DELETE", key, found, lambda status: status != 404)

    def items(self, *, prefix: Key = "", after: Key = "") -> Iterator[tuple[str, V]]:
        """Goes through all keys that begin with `prefix`, with their values, in the order of the ring.

        Each key comes once. If a node fails, another one goes on. `after` goes on after a key of an earlier list, such as the
        `key` of a Conflict that ended it.
        """
        for key, found in self._items(prefix, after):
            yield key, cast(V, self._hand_out(key, found))

    def keys(self, *, prefix: Key = "", after: Key = "") -> Iterator[str]:
        """Goes through all keys that begin with `prefix`, without their values; see `items`."""
        return (key for key, _ in self._list(False, prefix, after))

    def changes(
        self, cursors: dict[int, str] | None = None, *, follow: bool = True, from_now: bool = False, whole: bool = False,
        partitions: Iterable[int] | None = None,
    ) -> Iterator[Event]:
        """Yields the events of the bucket's change feed, from the saved `cursors` on. If a node fails, another one goes on.

        Each event has a `type`: "put", "delete", "reset", "cursor" or "status". See docs/feed.md for their fields.
        """
        request: dict[str, Any] = {"follow": follow, "whole": whole, "from": "now" if from_now else "start"}
        request["cursors"] = {str(partition): cursor for partition, cursor in (cursors or {}).items()}
        if partitions is not None:
            request["partitions"] = list(partitions)
        return cast("Iterator[Event]", self._exchange.events(f"/v1/feed/{self.name}", request))

    def value_in(self, event: Event) -> V | None:
        """Returns the value that an event of the feed gives its key, as `get` would. That is None unless it is a put."""
        if event.get("large"):
            raise Error(f"the put of {self._place(event['key'])} omits a large collection: ask for whole=True")
        values = [{"text": json.dumps(one["elements"])} if "elements" in one else one for one in event.get("values", [])]
        return self._merged(event.get("key", ""), _Found(versions=_versions(values)))

    def __contains__(self, key: Key) -> bool:
        with _repeated_by(lambda: key in self):
            return bool(self._read(key, method="HEAD").tag)

    def __iter__(self) -> Iterator[tuple[str, V]]:
        return self.items()

    def follow(self, key: Key, *, every: float = 1.0) -> Iterator[V | None]:
        """Yields what the key has now, and then each new state as soon as it is written. Of quick changes it may skip some.

        If a node fails or does not wait for changes, it asks again after `every` seconds.
        """
        for state in self._states(key, every):
            if isinstance(state, _Found):
                yield self._hand_out(key, state)
            else:
                time.sleep(state)

    # What follows is for this class and AsyncBucket.

    def _who(self) -> object:
        """Returns the task or thread that makes this call. A session is one caller, wherever it is used."""
        if self._memory is not self._exchange.memory:
            return None
        if self._caller is not None:
            return self._caller
        try:
            task = asyncio.current_task()
        except RuntimeError:  # this thread has no event loop
            task = None
        return weakref.ref(task or threading.current_thread())

    def _for_caller(self) -> Bucket[V]:
        """Returns a bucket whose calls count as those of the present caller, on whichever thread they run."""
        bucket = copy.copy(self)
        bucket._caller = self._who()
        return bucket

    def _hand_out(self, key: Key, found: _Found) -> V | None:
        """Returns the value that was found. From now on the caller has seen it, so its put may replace it."""
        self._memory.note(self._who(), self._path(key), _Known(found.context, is_read=True))
        value: V | None = found.value
        return value

    def _put(self, key: Key, body: bytes, ttl: Ttl | None, own: _Known | None) -> None:
        with _repeated_by(lambda: self._put(key, body, ttl, own)):
            is_lww = self._settings().get("mode") == "lww"
        if is_lww:
            return self._replace(key, body, ttl)
        known = own or self._memory.shared(self._path(key))
        context = known.take()
        try:
            self._write_merging(key, _Found(context=context, remember=known.wrote), body, ttl, lambda _: None)
        except Error as error:
            if context and error._problem == "bad_context":  # it is of another cluster, or of an old secret
                return self._put(key, body, ttl, known)
            if context:
                known.contexts.append(context)
            raise

    def _replace(self, key: Key, body: bytes, ttl: Ttl | None) -> None:
        with _repeated_by(lambda: self._replace(key, body, ttl)):
            settings = self._settings()
            needs_context = settings.get("mode") != "lww" or settings.get("require_context")
            found = self._read(key, method="HEAD") if needs_context else _Found()  # the node replaces what it finds
        self._write("PUT", key, found, lambda _: None, body, ttl)

    def _items(self, prefix: Key, after: Key) -> Iterator[tuple[str, _Found]]:
        for key, entry in self._list(True, prefix, after):
            found = _Found(context=entry.get("context"), versions=_versions(entry["values"]))
            value = self._merged(key, found)
            if value is not None:
                yield key, found._replace(value=value)

    def _states(self, key: Key, every: float) -> Iterator[_Found | float]:
        """Yields for each read the new state, or else the seconds until the next read."""
        bucket = copy.copy(self)
        bucket._seen = _Seen() if self._seen is None else self._seen  # in a session, no node answers with an older state
        tag: str | None = None
        gives_up = math.inf
        while True:
            asked = time.monotonic()
            try:
                found = bucket._read(key, known=tag, waits=tag is not None and gives_up == math.inf)
            except Error as error:
                gives_up = min(gives_up, time.monotonic() + _FOLLOW_SILENCE)
                if not error.retryable or time.monotonic() > gives_up:
                    raise
            else:
                gives_up = math.inf
                if found.tag != tag:
                    tag = found.tag
                    yield found
                    continue
            yield max(0.0, asked + every - time.monotonic())

    def _settings(self, mode: str | None = None) -> dict[str, Any]:
        """`mode` is what a read has just told, while the settings may be some seconds old."""
        settings = {**self._exchange.settings(self.name), **({"mode": mode} if mode else {})}
        if self._merge and settings.get("mode") == "lww":
            raise Error(
                f"the bucket {self.name} keeps only the last value (mode=lww), so its merge function has nothing to merge: type "
                f"`gramme bucket set {self.name} mode=siblings`, or give no merge function"
            )
        return settings

    def _read_to_update(self, key: Key) -> _Found:
        self._settings()
        found = self._read_to_change(key)
        is_condition = self._settings(found.mode).get("mode") != "siblings" and self._merge is None
        return found._replace(is_condition=is_condition, remember=functools.partial(self._memory.updated, self._who(), self._path(key)))

    def _read_to_change(self, key: Key) -> _Found:
        found = self._read(key)
        if found.collection:
            advice = "change it with Redis commands, or overwrite it with replace"
            raise Error(f"{self._place(key)} holds a {found.collection}, which this write would turn into a string: {advice}", "refused")
        return found

    def _write_if(self, key: Key, expected: V, body: bytes | None, ttl: Ttl | None) -> bool:
        """Writes a body, or deletes the key, if it has the expected value. Another write of the same value causes a retry."""
        wanted = self._decode(key, self._encode(key, expected))
        for attempt in itertools.count(1):
            with _repeated_by(lambda: self._write_if(key, expected, body, ttl)):
                found = (self._read(key) if body is None else self._read_to_change(key))._replace(is_condition=True)
            if found.value != wanted:
                break
            try:
                return self._write("DELETE" if body is None else "PUT", key, found, lambda _: True, body, ttl)
            except Error as error:
                time.sleep(_backoff(found, error, attempt))
        return False

    def _read(self, key: Key, method: str = "GET", known: str | None = None, waits: bool = False) -> _Found:
        """Reads a key, unless it still has the `known` tag. With `waits`, the node then waits for another state."""
        ask = self._ask(method, key, {"If-None-Match": known} if known else {})
        if waits:
            ask.hold(_FOLLOW_WAIT)
        least = self._seen.get(ask.path) if self._seen is not None else None
        if least:
            ask.headers["Gramme-Min"] = least

        def finish(answer: _Answer) -> _Found:
            if answer.status == 304:
                return _Found(tag=ask.headers["If-None-Match"])
            if answer.status not in (200, 404, 409):
                problem = _Problem.of(answer)
                if least and self._seen is not None and problem.type == "bad_context":  # it is of another cluster
                    self._seen.pop(ask.path, None)
                    return self._read(key, method, known, waits)
                raise problem.error(answer)
            context = self._note(ask, answer)
            tag = "" if answer.status == 404 else answer.headers.get("ETag") or f'"{context}"'  # a proxy may have dropped it
            expires, mode, collection = map(answer.headers.get, ("Gramme-Expires", "Gramme-Mode", "Gramme-Type"))
            found = _Found(None, context, answer.node, tag, expires=expires, mode=mode, collection=collection)
            if method == "HEAD" or not tag:
                return found
            if answer.status == 409:
                versions = _read_json(answer, lambda said: _versions(said["siblings"]))
            else:
                versions = [Version(answer.body, "", "", "")]
            found = found._replace(versions=versions)
            return found._replace(value=self._merged(key, found))

        return self._send(ask, finish)

    def _merged(self, key: Key, found: _Found) -> V | None:
        """Returns one value for all versions that were found."""
        versions = {version.value: version for version in found.versions}  # writers of the same value agree
        values = [value for value in (self._decode(key, body) for body in versions) if value is not None]
        if len(values) < 2:
            return values[0] if values else None
        if self._merge is not None:
            return functools.reduce(functools.partial(self._join, key, self._merge), values)
        conflict = Conflict(
            f"{self._place(key)} has {len(values)} values: give its bucket a merge function, or resolve() this error. If the "
            f"last value should win, write with replace(), or type `gramme bucket set {self.name} mode=lww`",
            self.name,
            _text(_bytes(key)),
            [version._replace(value=self._decode(key, body)) for body, version in versions.items()],
        )
        conflict._resolve = lambda value: self._write("PUT", key, found, lambda _: None, self._encode(key, value))
        raise conflict

    def _join(self, key: Key, merge: Callable[[V, V], V], a: V, b: V) -> V:
        try:
            merged = merge(a, b)
        except Exception as error:
            getattr(error, "add_note", str)(f"The merge function raised this for {self._place(key)}.")
            raise
        if merged is None:
            raise Error(f"the merge function returned None for {self._place(key)}: return the merged value")
        return merged

    def _write_update(self, key: Key, found: _Found, value: V | None, ttl: Ttl | None) -> V | None:
        """Writes what the change of an update returned."""
        if value is None:
            unchanged = self._merged(key, found)
            if found.value != unchanged:
                raise Error(
                    f"the change for {self._place(key)} altered the value and returned None, so nothing was written: return "
                    "the new value"
                )
            return unchanged
        # It returns what a read would, also if the change returned a tuple.
        return self._write_merging(key, found, self._encode(key, value), ttl, functools.partial(self._decode, key))

    def _write_merging(self, key: Key, found: _Found, body: bytes, ttl: Ttl | None, result: Callable[[bytes], T]) -> T:
        """Writes a body, and returns `result` of it. If the key takes no further sibling, it is merged with those that are there."""
        for left in reversed(range(_MERGES_MAX)):
            try:
                return self._write("PUT", key, found, lambda _: result(body), body, ttl)
            except Error as error:
                if not left or self._merge is None or error._problem not in _CROWDED:
                    raise
            with _repeated_by(lambda: self._write_merging(key, found, body, ttl, result)):
                found = self._read(key)._replace(remember=lambda _: None)  # the caller has not seen these values
            if found.value is not None:
                body = self._encode(key, self._join(key, self._merge, self._decode(key, body), found.value))
        raise AssertionError("the last attempt returns or raises")

    def _write(
        self, method: str, key: Key, found: _Found, result: Callable[[int], T], body: bytes | None = None, ttl: Ttl | None = None
    ) -> T:
        """Sends one write in place of what was found, and returns `result` of the status."""
        ask = self._ask(method, key, {"Idempotency-Key": uuid.uuid4().hex}, body)
        if found.is_condition:
            ask.headers["If-Match" if found.tag else "If-None-Match"] = found.tag or "*"
        if found.context:
            ask.headers["Gramme-Context"] = found.context
        elif method == "PUT" and not found.is_condition and self._settings().get("require_context"):
            ask.headers["If-None-Match"] = "*"
        if body is not None:
            ask.headers["Content-Type"] = "application/json" if self._codec == "json" else "application/octet-stream"
            ttl = self._ttl if ttl is None else ttl
            if ttl is not None:
                ask.headers["Gramme-TTL"] = _seconds(ttl)

        def finish(answer: _Answer) -> T:
            if answer.status != 204 and (answer.status != 404 or method != "DELETE"):
                raise _Problem.of(answer).error(answer)
            context = self._note(ask, answer)
            if found.remember:
                found.remember(context)
            else:
                self._memory.note(self._who(), ask.path, _Known(context))
            return result(answer.status)

        return self._send(ask, finish, found.node)

    def _list(self, values: bool, prefix: Key, after: Key) -> Iterator[tuple[str, dict[str, Any]]]:
        path = f"/v1/kv/{self.name}?values={int(values)}" + (f"&prefix={_quoted(_bytes(prefix))}" if prefix else "")
        return self._exchange.entries(_Ask("GET", path, {}, consistency=self._consistency), _bytes(after))

    def _ask(self, method: str, key: Key, headers: dict[str, str], body: bytes | None = None) -> _Ask:
        name = _bytes(key)
        if not 0 < len(name) <= 1024:
            raise Error(f"a key of {self.name} has {len(name)} bytes: give 1 to 1024")
        position = hashlib.md5(bytes([len(self.name)]) + self.name.encode() + name, usedforsecurity=False).digest()
        return _Ask(method, self._path(name), headers, body, self._consistency, position)

    def _path(self, key: Key) -> str:
        return f"{_KV}{self.name}/{_quoted(_bytes(key))}"

    def _send(self, ask: _Ask, finish: Callable[[_Answer], T], first: _Node | None = None) -> T:
        try:
            return finish(self._exchange.call(ask, first))
        except Error as error:
            ask.doubt = ask.doubt or error.outcome != "not_applied"
            if not ask.once or not ask.doubt:
                error._again = lambda: self._send(ask, finish)
            raise

    def _note(self, ask: _Ask, answer: _Answer) -> str | None:
        """Returns the context of an answer, and lets the session remember it."""
        context = answer.headers.get("Gramme-Context")
        if "Gramme-Node" not in answer.headers or not context and answer.status != 404:
            raise _not_understood(answer, "it has no Gramme-Context")
        if context and self._seen is not None:
            self._seen.note(ask.path.partition("?")[0], context)
        return context

    def _encode(self, key: Key, value: V) -> bytes:
        place = self._place(key)
        if value is None:
            raise Error(f"None cannot be the value of {place}, since it means that there is none: use delete")
        if self._codec == "bytes":
            if not isinstance(value, (bytes, bytearray, memoryview)):
                raise Error(f"the value of {place} is of type {type(value).__name__}: give bytes, or leave out codec=\"bytes\"")
            return bytes(value)
        try:
            return json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode()
        except (TypeError, ValueError, RecursionError) as error:
            raise Error(f"the value of {place} cannot be written as JSON ({error}): use dicts, lists, text and numbers") from None

    def _decode(self, key: Key, body: bytes) -> V:
        if self._codec == "bytes":
            return body  # type: ignore[return-value]
        try:
            return json.loads(body)  # type: ignore[no-any-return]
        except (ValueError, RecursionError) as error:
            text = f"{self._place(key)} holds {body[:20]!r}, which is no JSON ({error}): read it with codec=\"bytes\""
            raise Error(text, "not_understood") from None

    def _place(self, key: Key) -> str:
        """Names a key in an error, which may go to a log or a terminal."""
        text = _bytes(key).decode("utf-8", "backslashreplace")
        return f"{self.name}/{text if text.isprintable() else repr(text)}"


class _Found(NamedTuple):
    """What a read found under a key."""

    value: Any = None
    context: str | None = None
    node: _Node | None = None
    """The node that answered. It is the best one for the write that follows."""
    tag: str = ""
    """The ETag, which is empty if the key has no value."""
    versions: list[Version] = []
    """All values, as the bytes that are stored."""
    is_condition: bool = False
    """Whether the write that follows requires the key to be unchanged."""
    expires: str | None = None
    mode: str | None = None
    collection: str | None = None
    """The type of the value, if it is a Redis collection."""
    remember: Callable[[str | None], None] | None = None
    """Takes the context of the write that follows. By default, that becomes what the caller knows of the key."""


@contextlib.contextmanager
def _repeated_by(call: Callable[[], Any]) -> Iterator[None]:
    """Makes `call` what `again` does for an error in this block."""
    try:
        yield
    except Error as error:
        error._again = call
        raise


def _in_batches(call: Callable[..., T], *arguments: Iterable[Any]) -> list[T]:
    with concurrent.futures.ThreadPoolExecutor(_BATCH_CALLS_MAX, "gramme") as threads:
        return list(threads.map(call, *arguments))


def _write_many(write: Callable[[Any, Any], None], values: Mapping[Any, Any]) -> None:
    try:
        _in_batches(write, values.keys(), values.values())
    except Error as error:
        error.outcome = "maybe_applied" if len(values) > 1 else error.outcome
        error._again = lambda: _write_many(write, values)
        raise


def _seconds(ttl: Ttl) -> str:
    """Rounds up, since 0 would mean that the value never expires."""
    if isinstance(ttl, datetime.timedelta):
        return str(math.ceil(ttl.total_seconds()) if ttl >= datetime.timedelta(0) else -1)
    return str(ttl)


def _is_failed_condition(error: Error) -> bool:
    return error._problem == "precondition_failed" and error.outcome == "not_applied"


def _backoff(found: _Found, error: Error, attempt: int) -> float:
    """Returns the pause before the next attempt of a conditional write, or raises the error if there is to be none."""
    if not found.is_condition or not _is_failed_condition(error) or attempt >= _CONDITIONS_MAX:
        raise error
    return random.random() * min(_BACKOFF_FIRST * 2.0 ** (attempt - 1), _BACKOFF_MAX)


class _Known:
    """What a put may replace. It takes a context out and leaves its own, so concurrent puts do not lose track of each other's values."""

    def __init__(self, context: str | None = None, is_read: bool = False) -> None:
        self.contexts = [context] if context else []
        self.is_read = is_read
        """Whether the caller has read a value, and not written since."""

    def take(self) -> str | None:
        try:
            return self.contexts.pop()
        except IndexError:
            return None

    def wrote(self, context: str | None) -> None:
        self.is_read = False
        self.contexts.extend([context] if context else [])
        del self.contexts[:-_KNOWN_CONTEXTS_MAX]


class _Recent:
    """Keeps the entries that were last used. It needs no lock: a race can only forget an entry, which costs a sibling."""

    def __init__(self) -> None:
        self._new: dict[object, _Known] = {}
        self._old: dict[object, _Known] = {}

    def get(self, key: object) -> _Known | None:
        known = self._new.get(key) or self._old.get(key)
        return known and self.set(key, known)

    def set(self, key: object, known: _Known) -> _Known:
        if len(self._new) >= _KNOWN_KEYS:
            self._old, self._new = self._new, {}
        self._new[key] = known
        return known


class _Memory:
    """What each caller has read or written of each path. Callers that have not touched a path share the contexts of their puts."""

    def __init__(self) -> None:
        self._own = _Recent()
        self._shared = _Recent()

    def find(self, caller: object, path: str) -> _Known | None:
        return self._own.get((caller, path)) or self._shared.get(path)

    def shared(self, path: str) -> _Known:
        return self._shared.get(path) or self._shared.set(path, _Known())

    def note(self, caller: object, path: str, known: _Known) -> None:
        self._own.set((caller, path), known)

    def updated(self, caller: object, path: str, context: str | None) -> None:
        """Notes an update, unless the caller may still put a value that stems from an earlier read."""
        known = self.find(caller, path)
        if known is None or not known.is_read:
            self.note(caller, path, _Known(context))


class _Seen(OrderedDict[str, str]):
    """The contexts of the last keys that a session has read or written, by their paths.

    A part of the token is `path=context`. A dot and the context for a put may follow, or only the dot if that is the same.
    """

    def __init__(self, token: str = "") -> None:
        super().__init__()
        self.memory = _Memory()
        for part in token.split("&")[-_SESSION_KEYS:]:
            known = re.fullmatch(r"([\w.-]+/[\w~%-]+)=([\w-]+)(\.[\w-]*)?", part, re.ASCII)
            if known:  # the token may come from a cookie, so anything may stand there
                self[_KV + known[1]] = known[2]
                if known[3]:
                    self.memory.note(None, _KV + known[1], _Known(known[3][1:] or known[2]))

    def note(self, path: str, context: str) -> None:
        self[path] = context
        self.move_to_end(path)
        if len(self) > _SESSION_KEYS:
            self.popitem(last=False)

    def token(self) -> str:
        parts = []
        for path, context in list(self.items()):
            for_put = (self.memory.find(None, path) or _Known()).contexts[-1:]
            parts.append(".".join([f"{path[len(_KV):]}={context}", *([""] if for_put == [context] else for_put)]))
        while len("&".join(parts)) > _SESSION_TOKEN_MAX:
            del parts[0]
        return "&".join(parts)


# ---------------------------------------------------------------------------------------------------------------------
# Clients for asyncio


class AsyncClient:
    """A client of one cluster for asyncio. `connect_async` makes it; see `Client`."""

    def __init__(self, exchange: _Exchange, seen: _Seen | None = None) -> None:
        self._exchange = exchange
        self._seen = seen

    @overload
    def bucket(
        self, name: str, merge: Callable[[V, V], V], *, codec: Codec = ..., ttl: Ttl | None = ..., consistency: str = ...
    ) -> AsyncBucket[V]: ...
    @overload
    def bucket(
        self, name: str, merge: None = ..., *, codec: Literal["bytes"], ttl: Ttl | None = ..., consistency: str = ...
    ) -> AsyncBucket[bytes]: ...
    @overload
    def bucket(
        self, name: str, merge: None = ..., *, codec: Codec = ..., ttl: Ttl | None = ..., consistency: str = ...
    ) -> AsyncBucket[Any]: ...
    def bucket(
        self, name: str, merge: Any = None, *, codec: Codec = "json", ttl: Ttl | None = None, consistency: str = ""
    ) -> AsyncBucket[Any]:
        """Returns the bucket of this name; see `Client.bucket`."""
        return AsyncBucket(Bucket(self._exchange, self._seen, name, merge, codec, ttl, consistency))

    def session(self, token: str = "") -> AsyncSession:
        """Returns a client that sees its own writes; see `Client.session`."""
        return AsyncSession(self._exchange, _Seen(token))

    async def close(self) -> None:
        """Closes idle connections. The next call opens a new one."""
        self._exchange.close()

    async def __aenter__(self: T) -> T:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


class AsyncSession(AsyncClient):
    """A client that sees its own writes. `AsyncClient.session` makes it."""

    @property
    def token(self) -> str:
        """What the session has seen; see `Session.token`."""
        return self._seen.token() if self._seen is not None else ""


def _for_caller(method: _Method) -> _Method:
    """Lets a call count for the task that makes it, also if `gather` or `wait_for` runs it in another."""

    @functools.wraps(method)
    def call(self: AsyncBucket[Any], /, *arguments: Any, **named: Any) -> Any:
        return method(AsyncBucket(self._bucket._for_caller()), *arguments, **named)

    return cast(_Method, call)


class AsyncBucket(Generic[V]):
    """The keys of a bucket, for asyncio. `AsyncClient.bucket` makes it; see `Bucket`."""

    def __init__(self, bucket: Bucket[V]) -> None:
        self.name = bucket.name
        self._bucket = bucket

    @_for_caller
    async def get(self, key: Key) -> V | None:
        """Returns the value of a key, or None; see `Bucket.get`."""
        with _repeated_by(lambda: self.get(key)):
            return self._bucket._hand_out(key, await self._run(self._bucket._read, key))

    @_for_caller
    async def put(self, key: Key, value: V, *, ttl: Ttl | None = None) -> None:
        """Writes a value in place of what this task has read or written; see `Bucket.put`."""
        return await self._run(functools.partial(self._bucket.put, ttl=ttl), key, value)

    @_for_caller
    async def replace(self, key: Key, value: V, *, ttl: Ttl | None = None) -> None:
        """Writes a value in place of everything that the key has now; see `Bucket.replace`."""
        return await self._run(functools.partial(self._bucket.replace, ttl=ttl), key, value)

    @_for_caller
    async def get_many(self, keys: Iterable[Key]) -> list[V | None]:
        """Returns the value of each key, in order; see `Bucket.get_many`."""
        keys = list(keys)
        with _repeated_by(lambda: self.get_many(keys)):
            return list(map(self._bucket._hand_out, keys, await self._run(_in_batches, self._bucket._read, keys)))

    @_for_caller
    async def put_many(self, values: Mapping[str, V] | Mapping[bytes, V], *, ttl: Ttl | None = None) -> None:
        """Writes several values, but not atomically; see `Bucket.put_many`."""
        return await self._run(functools.partial(self._bucket.put_many, ttl=ttl), values)

    @_for_caller
    async def replace_many(self, values: Mapping[str, V] | Mapping[bytes, V], *, ttl: Ttl | None = None) -> None:
        """Like `put_many`, but does a `replace` for each key."""
        return await self._run(functools.partial(self._bucket.replace_many, ttl=ttl), values)

    async def get_ttl(self, key: Key) -> float | None:
        """Returns the seconds that a key's value has left; see `Bucket.get_ttl`."""
        return await self._run(self._bucket.get_ttl, key)

    async def contains(self, key: Key) -> bool:
        """Returns whether a key has a value."""
        return await self._run(self._bucket.__contains__, key)

    def value_in(self, event: Event) -> V | None:
        """Returns the value that an event of the feed gives its key; see `Bucket.value_in`."""
        return self._bucket.value_in(event)

    @_for_caller
    async def update(
        self, key: Key, change: Callable[[V | None], V | None | Awaitable[V | None]], *, ttl: Ttl | None = None
    ) -> V | None:
        """Writes and returns what `change` returns; see `Bucket.update`. `change` runs in the event loop, and may be a coroutine."""
        for attempt in itertools.count(1):
            with _repeated_by(lambda: self.update(key, change, ttl=ttl)):
                found = await self._run(self._bucket._read_to_update, key)
            changed = change(found.value)
            value = await changed if inspect.isawaitable(changed) else changed
            try:
                return await self._run(self._bucket._write_update, key, found, value, ttl)
            except Error as error:
                await asyncio.sleep(_backoff(found, error, attempt))
        raise AssertionError("the last attempt returns or raises")

    @_for_caller
    async def put_if_absent(self, key: Key, value: V, *, ttl: Ttl | None = None) -> bool:
        """Writes a value only if the key has none. Returns whether it did."""
        return await self._run(functools.partial(self._bucket.put_if_absent, ttl=ttl), key, value)

    @_for_caller
    async def compare_and_set(self, key: Key, expected: V, value: V, *, ttl: Ttl | None = None) -> bool:
        """Writes a value only if the key has the `expected` one. Returns whether it did."""
        return await self._run(functools.partial(self._bucket.compare_and_set, ttl=ttl), key, expected, value)

    @_for_caller
    async def delete_if(self, key: Key, expected: V) -> bool:
        """Deletes a key only if it has the `expected` value. Returns whether it did."""
        return await self._run(self._bucket.delete_if, key, expected)

    async def add(self, key: Key, by: int = 1, *, name: str = "", ttl: Ttl | None = None) -> int:
        """Adds to the number under a key, and returns the sum; see `Bucket.add`."""
        return await self._run(functools.partial(self._bucket.add, name=name, ttl=ttl), key, by)

    @_for_caller
    async def delete(self, key: Key) -> bool:
        """Deletes a key. Returns whether it had a value; see `Bucket.delete`."""
        return await self._run(self._bucket.delete, key)

    async def items(self, *, prefix: Key = "", after: Key = "") -> AsyncIterator[tuple[str, V]]:
        """Goes through all keys that begin with `prefix`, with their values; see `Bucket.items`."""
        async for key, found in self._each(self._bucket._items(prefix, after)):
            yield key, cast(V, self._bucket._hand_out(key, found))

    def keys(self, *, prefix: Key = "", after: Key = "") -> AsyncIterator[str]:
        """Goes through all keys that begin with `prefix`, without their values."""
        return self._each(self._bucket.keys(prefix=prefix, after=after))

    async def changes(
        self, cursors: dict[int, str] | None = None, *, follow: bool = True, from_now: bool = False, whole: bool = False,
        partitions: Iterable[int] | None = None,
    ) -> AsyncIterator[Event]:
        """Yields the events of the bucket's change feed; see `Bucket.changes`."""
        events = self._bucket.changes(cursors, follow=follow, from_now=from_now, whole=whole, partitions=partitions)
        while event := await self._run(next, events, None):
            yield event

    def __aiter__(self) -> AsyncIterator[tuple[str, V]]:
        return self.items()

    async def follow(self, key: Key, *, every: float = 1.0) -> AsyncIterator[V | None]:
        """Yields what the key has now, and then each new state; see `Bucket.follow`."""
        states = self._bucket._states(key, every)
        while True:
            state = await self._run(states.__next__, threads=_OwnThread())
            if isinstance(state, _Found):
                yield self._bucket._hand_out(key, state)
            else:
                await asyncio.sleep(state)

    async def _each(self, items: Iterator[T]) -> AsyncIterator[T]:
        failed: Error | None = None
        while not failed:
            page: list[T] = []
            try:
                await self._run(page.extend, itertools.islice(items, _PAGE))
            except Error as error:
                failed = error  # the items before it are in the page
            for item in page:
                yield item
            if not page and not failed:
                return
        raise failed

    async def _run(self, call: Callable[..., T], *arguments: Any, threads: concurrent.futures.Executor | None = None) -> T:
        """Makes a call on a thread. The call goes on if the program no longer waits for it."""
        threads = threads or self._bucket._exchange.threads()
        try:
            return await asyncio.get_running_loop().run_in_executor(threads, call, *arguments)
        except Error as error:
            if error._again:
                error._again = functools.partial(self._run, error._again)
            if isinstance(error, Conflict) and error._resolve:
                error._resolve = functools.partial(self._run, error._resolve)
            raise


class _OwnThread(concurrent.futures.Executor):
    """Gives a read that waits a thread of its own, so that it delays neither other calls nor the end of the program."""

    def submit(self, call: Callable[..., T], /, *arguments: Any, **named: Any) -> concurrent.futures.Future[T]:
        result: concurrent.futures.Future[T] = concurrent.futures.Future()
        result.set_running_or_notify_cancel()

        def run() -> None:
            try:
                result.set_result(call(*arguments, **named))
            except BaseException as error:
                result.set_exception(error)

        threading.Thread(target=run, name="gramme follow", daemon=True).start()
        return result


# ---------------------------------------------------------------------------------------------------------------------
# Requests and answers


class _Ask:
    """One request, whichever node it goes to."""

    def __init__(
        self, method: str, path: str, headers: dict[str, str], body: bytes | None = None, consistency: str = "",
        position: bytes | None = None,
    ) -> None:
        self.method = method
        self.path = path
        self.headers = headers = {**headers}
        self.body = body
        self.position = position
        """Where the key lies on the ring."""
        self.writes = method not in ("GET", "HEAD")
        self.doubt = False
        """Whether an earlier call may have applied this write."""
        self.once = False
        """Whether a second attempt would be a second write."""
        size = len(body or b"")
        if size > _VALUE_USUAL and "timeout" not in consistency:
            time_ms = int(min(_NODE_TIME + size / _STORE_SPEED, _NODE_TIME_MAX) * 1000)
            consistency = "; ".join(filter(None, [consistency.strip(), f"timeout={time_ms}ms"]))
        if consistency:
            headers["Gramme-Consistency"] = consistency
        granted = re.search(r"timeout=\s*(\d+)\s*(m?)s", consistency)
        longer = max(0.0, min(int(granted[1]) / (1000 if granted[2] else 1), _NODE_TIME_MAX) - _NODE_TIME) if granted else 0.0
        longer += size / _LINK_SPEED
        self.wait = _NODE_TIME + _SLACK + longer
        """How long a node may take: a little more than it gives itself, so that it can still say what became of it."""
        self.patience = _PATIENCE + longer
        """How long a node may be silent before the client asks another as well."""
        self.held = 0
        """How long the node may hold its answer back, until the key changes."""

    def hold(self, seconds: int) -> None:
        self.headers["Prefer"] = f"wait={seconds}"
        self.held = seconds
        self.wait += seconds
        self.patience += seconds


class _Answer:
    """What a node answered."""

    def __init__(self, ask: _Ask, node: _Node, head: http.client.HTTPResponse, body: bytes) -> None:
        self.ask = ask
        self.node = node
        self.status = head.status
        self.headers = head.headers
        self.body = body
        self.doubt = False
        """Whether another attempt of the same call may have been applied."""


class _Problem(NamedTuple):
    """Why a node did not do what it was asked."""

    text: str
    outcome: Outcome
    retryable: bool
    type: str

    @staticmethod
    def of(answer: _Answer) -> _Problem:
        try:
            said = json.loads(answer.body)
        except ValueError:
            said = None
        return _Problem.read(said if isinstance(said, dict) else {}, answer.status)

    @staticmethod
    def read(said: dict[str, Any], status: int) -> _Problem:
        outcome = said.get("outcome", "not_applied" if status < 500 else "maybe_applied")
        return _Problem(
            str(said.get("detail") or said.get("title") or f"it answered {status}"),
            outcome if outcome in ("not_applied", "applied") else "maybe_applied",
            bool(said.get("retryable", status in (429, 503))),
            str(said.get("type", "")).rpartition(":")[2],
        )

    def error(self, answer: _Answer) -> Error:
        outcome = "maybe_applied" if answer.doubt and self.outcome == "not_applied" else self.outcome
        advice = ". A program gives it as token=, or in GRAMME_TOKEN" if answer.status == 401 else ""
        is_unavailable = answer.status >= 500 and self.type != "quota_reached"
        error = Error(self.text + advice, "unavailable" if is_unavailable else "refused", outcome, answer.status)
        error._problem = self.type
        return error


def _not_understood(answer: _Answer, why: object) -> Error:
    text = f"the answer of {answer.node.url} was not understood ({why}): is it a Gramme node?"
    return Error(text, "not_understood", "maybe_applied" if answer.ask.writes else "not_applied", answer.status)


def _read_json(answer: _Answer, read: Callable[[Any], T]) -> T:
    try:
        return read(json.loads(answer.body))
    except (ValueError, TypeError, LookupError, AttributeError) as error:
        raise _not_understood(answer, f"{type(error).__name__}: {error}") from None


def _versions(siblings: Any) -> list[Version]:
    """Returns the values in an answer, as bytes, without those that were deleted or have expired."""
    return [
        Version(
            sibling["text"].encode() if "text" in sibling else base64.b64decode(sibling["base64"]),
            sibling.get("time", ""),
            sibling.get("node", ""),
            sibling.get("id", ""),
        )
        for sibling in siblings
        if "text" in sibling or "base64" in sibling
    ]


def _bytes(key: Key) -> bytes:
    if isinstance(key, bytes):
        return key
    try:
        return key.encode("utf-8", "surrogateescape")
    except (AttributeError, UnicodeEncodeError):
        raise Error(f"{key!r} cannot be a key: give text or bytes") from None


def _text(key: bytes) -> str:
    """Returns a key as text. Bytes that are not UTF-8 become surrogates, as in the names of files."""
    return key.decode("utf-8", "surrogateescape")


def _quoted(key: bytes) -> str:
    """Encodes any bytes for a path or a query."""
    return urllib.parse.quote(key, safe="").replace(".", "%2E")


def _target(path: str) -> str:
    """Moves a key with slashes, or of dots alone, into the query. In the path a proxy would decode and normalize it."""
    parts = re.fullmatch(r"(/v1/kv/[^/?]+)/([^?]*%(?:2F|5C)[^?]*|(?:%2E)+)(?:\?(.*))?", path)
    return f"{parts[1]}?key={parts[2]}" + (f"&{parts[3]}" if parts[3] else "") if parts else path


_KV = "/v1/kv/"


# ---------------------------------------------------------------------------------------------------------------------
# Nodes


class _Lost(Exception):
    """The request was sent, and no whole answer came. A write may exist."""


class _Node:
    """The node at one address: its connections, and how it has answered lately."""

    def __init__(self, url: str, tls: ssl.SSLContext | None) -> None:
        self.url = url
        self.tls = tls
        self.id: str | None = None
        """The member that answers at this address, once it has said so itself."""
        self.idle: list[tuple[float, http.client.HTTPConnection]] = []
        self.attempts: set[_Attempt] = set()
        """Those that have not ended."""
        self.usual = 0.0
        """How long its answers usually took when it last gave one."""
        self.heard = 0.0
        self.failures = 0
        self.avoid_until = 0.0

    def avoid(self) -> None:
        """Has other calls ask this node last, for longer after each failure."""
        if self.failures:
            backoff = min(_AVOID_FIRST * 2.0 ** min(self.failures - 1, 10), _AVOID_MAX)
            self.avoid_until = time.monotonic() + backoff + random.random() * _AVOID_JITTER

    def failed(self) -> None:
        if time.monotonic() >= self.avoid_until or not self.failures:  # of many calls that fail together, one counts
            self.failures += 1
        self.avoid()

    def answered(self, took: float) -> None:
        self.failures = 0
        self.avoid_until = 0.0
        self.usual = 0.8 * self.usual + 0.2 * took
        self.heard = time.monotonic()

    def load(self) -> float:
        """Returns how long a request to this node may take. A slow one is forgotten, so that the node gets others again."""
        return (len(self.attempts) + 1) * self.usual * math.pow(0.5, (time.monotonic() - self.heard) / _SLOW_FORGOTTEN)

    def connection(self, wait: float) -> http.client.HTTPConnection:
        """Returns an open connection. Raises OSError if there is none."""
        while (kept := self._take(-1)) is not None:
            since, line = kept
            if time.monotonic() < since + _IDLE_MAX and not _is_readable(line.sock):
                return line
            line.close()  # the node has closed it, or soon will
        at = urllib.parse.urlsplit(self.url)
        host, wait = at.hostname or "", max(min(wait, _PATIENCE), 0.001)
        if self.tls:
            line = http.client.HTTPSConnection(host, at.port, timeout=wait, context=self.tls)
        else:
            line = http.client.HTTPConnection(host, at.port, timeout=wait)
        try:
            line.connect()
        except BaseException:
            line.close()
            raise
        return line

    def keep(self, line: http.client.HTTPConnection) -> None:
        """Keeps a connection for the next request, and closes those that were not needed for long."""
        now = time.monotonic()
        self.idle.append((now, line))
        while self.idle and self.idle[0][0] < now - _IDLE_MAX and (old := self._take(0)):
            old[1].close()

    def _take(self, at: int) -> tuple[float, http.client.HTTPConnection] | None:
        try:
            return self.idle.pop(at)
        except IndexError:  # another thread was faster
            return None

    def close(self) -> None:
        while (kept := self._take(-1)) is not None:
            kept[1].close()

    __del__ = close


class _Attempt:
    """A request that was sent to one node. Raises OSError if there is no connection to send it on."""

    def __init__(
        self, node: _Node, ask: _Ask, authorization: dict[str, str], doubt: bool = False, ends: float = math.inf
    ) -> None:
        self.node = node
        self.ask = ask
        self.begun = time.monotonic()
        self.until = min(self.begun + ask.wait, ends)
        node.avoid()  # if this node has failed, one call at a time tries it again
        self.line = node.connection(ends - self.begun)
        self.sock = self.line.sock
        if not ask.held:  # a read that waits is no load
            node.attempts.add(self)
        try:
            self.sock.settimeout(ask.wait)
            retry = {"Gramme-Retry": "1"} if doubt else {}
            self.line.request(ask.method, _target(ask.path), ask.body, {**ask.headers, **authorization, **retry})
        except OSError:
            pass  # a node that refuses a request may hang up before it has read all of it. `head` reads its answer
        except BaseException:
            self.drop()
            raise

    def head(self, wait: float) -> http.client.HTTPResponse | None:
        """Returns the head of the answer, or None if the node does not begin to answer within `wait`."""
        left = self.until - time.monotonic()
        if left <= 0:
            raise _Lost(f"no answer within {(self.until - self.begun) * 1000:.0f} ms")
        try:
            self.sock.settimeout(max(min(wait, left), 0.001))
            return self.line.getresponse()
        except socket.timeout:
            return None
        except (OSError, http.client.HTTPException) as error:
            raise _Lost(f"the connection broke: {_cause(error)}") from None

    def answer(self, wait: float) -> _Answer | None:
        """Returns the whole answer, or None if the node does not begin to answer within `wait`."""
        head = self.head(wait)
        if head is None:
            return None
        size = head.length or 0
        if size > _ANSWER_MAX:
            raise _Lost(f"an answer of {size} bytes is larger than any that a node gives")
        until = max(self.until, time.monotonic() + _SLACK) + size / _LINK_SPEED
        body = bytearray()
        try:
            while part := head.read1(1 << 20):
                body += part
                self.sock.settimeout(max(until - time.monotonic(), 0.001))
        except socket.timeout:
            raise _Lost("the answer stopped in its middle") from None
        except (OSError, http.client.HTTPException) as error:
            raise _Lost(f"the connection broke: {_cause(error)}") from None
        if len(body) < size and self.ask.method != "HEAD":
            raise _Lost("the connection broke in the middle of the answer")
        head.close()
        self.node.attempts.discard(self)
        if head.will_close:
            self.line.close()
        else:
            self.node.keep(self.line)
        return _Answer(self.ask, self.node, head, bytes(body))

    def drop(self) -> None:
        """Closes the connection. Nobody else can use it, since the answer may still come."""
        self.node.attempts.discard(self)
        self.line.close()


class _Exchange:
    """The nodes that a client knows, and the ring by which it chooses one.

    An attempt ends in one of three ways. Not sent: there was no connection; the client tries the next node, and the
    attempt does not count. Lost: no whole answer came. Answered: if the node says that it serves nobody, the attempt does
    not count either.

    If a node is silent for too long, the client asks a second node as well, and the first answer counts. The second
    attempt has the same request id, and `Gramme-Retry: 1` if the first one may have been applied.
    """

    def __init__(self, nodes: Nodes, token: str | None, ca: str | None, timeout: float | None, direct: bool) -> None:
        if timeout is not None and not timeout > 0:
            raise Error(f"timeout={timeout!r} leaves a call no time: give seconds, such as 2.5")
        nodes = nodes or os.environ.get("GRAMME_NODE")
        ca = ca or os.environ.get("GRAMME_CA")
        self._authorization = _authorization(token)
        given = list(nodes) if nodes and not isinstance(nodes, str) else nodes or _DEV_NODES
        self._is_local = all(map(_is_loopback, _addresses(given, False)))
        self._urls = _addresses(given, bool(ca or self._authorization and not self._is_local))
        self._advice = "" if nodes else ": start a cluster with `gramme dev`, or name a node in GRAMME_NODE"
        self._tls = _tls(ca) if any(url.startswith("https:") for url in self._urls) else None
        self._timeout = math.inf if timeout is None else timeout
        self._direct = direct
        self.memory = _Memory()
        self._begin()

    def _begin(self) -> None:
        """Begins without connections and threads."""
        self._process = os.getpid()
        self._nodes = {url: _Node(url, self._tls) for url in self._urls}
        self._retries = _RETRIES_MAX
        self._settings: dict[str, tuple[float, dict[str, Any]]] = {}
        self._ring: dict[str, Any] = {}
        """The last answer to the question for the ring, and its ETag as `tag`."""
        self._homes: list[list[_Node]] = []
        """For each partition, those of its homes that the client can reach."""
        self._learning = threading.Lock()
        self._learned = -math.inf
        self._learn_at: float | None = None
        """When to ask for the ring. None before the first call: many programs make only one."""
        self._threads: concurrent.futures.ThreadPoolExecutor | None = None

    def close(self) -> None:
        for node in self._nodes.values():
            node.close()

    def threads(self) -> concurrent.futures.ThreadPoolExecutor:
        """Returns the threads on which an asyncio client makes its calls."""
        self._after_fork()
        self._threads = self._threads or concurrent.futures.ThreadPoolExecutor(_THREADS_MAX, "gramme")
        return self._threads

    def _after_fork(self) -> None:
        if self._process != os.getpid():  # two processes cannot share connections
            self.close()
            self._begin()

    def call(self, ask: _Ask, first: _Node | None = None) -> _Answer:
        """Sends a request until a node serves it. The client prefers `first` while that node is well."""
        self._keep_up()
        order = self._order(ask.position, first)
        self._retries = min(self._retries + 0.1, _RETRIES_MAX)
        attempts_max = _ATTEMPTS_MAX if self._retries >= 1 else 1
        ends = time.monotonic() + self._timeout + ask.held
        running: list[_Attempt] = []
        reached, doubt = 0, ask.doubt
        met: dict[str, list[str]] = {}
        unserved: _Answer | None = None

        def may_ask() -> bool:
            return bool(order) and reached < attempts_max and not (ask.once and (running or doubt))

        try:
            while running or may_ask() and time.monotonic() < ends:
                now = time.monotonic()
                another = may_ask()
                if another and (not running or now >= running[0].begun + ask.patience):
                    for silent in running:
                        silent.node.failed()
                        doubt = doubt or ask.writes
                    node = order.pop(0)
                    try:
                        running.append(_Attempt(node, ask, self._authorization, doubt, ends))
                    except OSError as error:
                        node.failed()
                        self._hurry()
                        met.setdefault(_cause(error), []).append(node.url)
                    else:
                        reached += 1
                        self._retries -= reached > 1
                    continue
                attempt = running.pop(0)
                running.append(attempt)  # two that run take turns
                wait = _GLANCE if len(running) > 1 else attempt.begun + ask.patience - now if another else math.inf
                try:
                    answer = attempt.answer(wait)
                except _Lost as lost:
                    running.remove(attempt)
                    attempt.drop()
                    attempt.node.failed()
                    doubt = doubt or ask.writes
                    met.setdefault(str(lost), []).append(attempt.node.url)
                    continue
                if answer is None:
                    continue
                running.remove(attempt)
                problem = _Problem.of(answer) if answer.status >= 500 or answer.status == 429 else None
                if problem is None or not problem.retryable:
                    attempt.node.answered(attempt.node.usual if ask.held else time.monotonic() - attempt.begun)
                    if ask.writes and attempt.node.id not in (None, answer.headers.get("Gramme-Node")):
                        self._hurry()  # the node was no home of the key, and has passed the write on
                    answer.doubt = doubt
                    return answer
                attempt.node.failed()
                unserved = answer
                met.setdefault(problem.text, []).append(attempt.node.url)
                if problem.outcome != "not_applied":
                    doubt = doubt or ask.writes
                elif problem.type == "unsuitable":  # it takes no requests at all
                    reached -= 1
                    self._hurry()
        finally:
            for attempt in running:
                attempt.drop()
        written = "" if not ask.writes else "; the write may exist, and may show up later" if doubt else "; nothing was written"
        outcome: Outcome = "maybe_applied" if doubt else "not_applied"
        why = "; ".join(f"{', '.join(urls)}: {reason}" for reason, urls in met.items())
        if reached or unserved:
            text = f"no node could serve the request ({why}){written}"
            raise Error(text, "unavailable", outcome, unserved.status if unserved else None)
        raise Error(f"no node could be reached ({why}){written}{self._advice}", "unreachable", outcome)

    def settings(self, bucket: str) -> dict[str, Any]:
        """Returns the settings of a bucket; none if the user may not read them."""
        until, settings = self._settings.get(bucket, (0.0, {}))
        if time.monotonic() < until:
            return settings
        try:
            answer = self.call(_Ask("GET", f"/v1/buckets/{bucket}", {}))
            if answer.status not in (200, 403):
                raise _Problem.of(answer).error(answer)
            settings = _read_json(answer, dict) if answer.status == 200 else {}
        except Error:
            if not until:
                raise
        if len(self._settings) >= _BUCKETS_MAX:
            self._settings.clear()
        self._settings[bucket] = time.monotonic() + _RING_AGE, settings
        return settings

    def entries(self, ask: _Ask, after: bytes) -> Iterator[tuple[str, dict[str, Any]]]:
        """Streams the keys of a list, each with its line. If a node fails, another one goes on after the last key."""
        path = ask.path
        met: list[str] = []
        while len(met) < max(_BARREN_MAX, len(self._nodes) + 1):
            self._keep_up()
            ask.path = f"{path}&after={_quoted(after)}" if after else path
            node = self._order(None)[0]
            try:
                for entry in self._lines(node, ask):
                    if "problem" in entry:
                        problem = _Problem.read(entry["problem"], 503)
                        if not problem.retryable:
                            raise Error(problem.text, "refused")
                        raise _Lost(problem.text)
                    after = entry["key"].encode() if "key" in entry else base64.b64decode(entry["key_base64"])
                    met.clear()
                    yield _text(after), entry
                return
            except (OSError, _Lost) as error:
                node.failed()
                met.append(f"{node.url}: {error if isinstance(error, _Lost) else _cause(error)}")
        raise Error(f"the list could not be finished ({'; '.join(met)})", "unavailable")

    def events(self, path: str, request: dict[str, Any]) -> Iterator[dict[str, Any]]:
        """Streams a change feed. If a node fails, another one goes on from the last cursors."""
        failures: list[str] = []
        while len(failures) < max(_BARREN_MAX, len(self._nodes) + 1):
            self._keep_up()
            node = self._order(None)[0]
            try:
                for event in self._lines(node, _Ask("POST", path, {}, json.dumps(request).encode())):
                    if event["type"] == "end":
                        return
                    if event["type"] == "problem":
                        problem = _Problem.read(event["problem"], 503)
                        raise _Lost(problem.text) if problem.retryable else Error(problem.text, "refused")
                    if event["type"] == "cursor":
                        request["cursors"][str(event["partition"])] = event["cursor"]
                        failures.clear()
                    elif event["type"] == "reset":
                        request["cursors"].pop(str(event["partition"]), None)
                        request["from"] = "start"  # until its first cursor, the partition must not skip any key
                    elif "key_base64" in event:
                        event["key"] = _text(base64.b64decode(event["key_base64"]))
                    yield event
                raise _Lost("the feed broke off")
            except (OSError, _Lost) as error:
                node.failed()
                failures.append(f"{node.url}: {error if isinstance(error, _Lost) else _cause(error)}")
        raise Error(f"the feed cannot continue ({'; '.join(failures)})", "unavailable")

    def _lines(self, node: _Node, ask: _Ask) -> Iterator[dict[str, Any]]:
        """Yields the lines of one answer."""
        attempt = _Attempt(node, ask, self._authorization)
        try:
            head = attempt.head(math.inf)
            if head is None:
                raise _Lost(f"no answer within {ask.wait * 1000:.0f} ms")
            if head.status != 200:
                answer = _Answer(ask, node, head, head.read(_LINE_MAX))
                problem = _Problem.of(answer)
                if not problem.retryable:
                    raise problem.error(answer)
                raise _Lost(problem.text)
            node.answered(time.monotonic() - attempt.begun)
            rest = b""
            attempt.sock.settimeout(2 * _NODE_TIME)  # a node that works sends a page more often, or says why it cannot
            while part := head.read1(1 << 20):
                *lines, rest = (rest + part).split(b"\n")
                if len(rest) > _LINE_MAX:
                    raise _Lost(f"a line of the list is longer than {_LINE_MAX} bytes")
                yield from map(json.loads, filter(None, lines))
            if rest:
                raise _Lost("the list stopped within a line")
        except http.client.HTTPException as error:
            raise _Lost(f"the connection broke: {_cause(error)}") from None
        except ValueError as error:
            raise Error(f"a line of the list of {node.url} is no JSON ({error})", "not_understood") from None
        finally:
            attempt.drop()

    # The choice of a node

    def _order(self, position: bytes | None, first: _Node | None = None) -> list[_Node]:
        """Returns all nodes in the order in which a call asks them: homes of the key first, nodes that failed last."""
        homes: list[_Node] = []
        if position and self._homes:
            partition = int.from_bytes(position, "big") * len(self._homes) >> 128
            homes = random.sample(self._homes[partition], len(self._homes[partition]))
            homes[:2] = sorted(homes[:2], key=_Node.load)
        now = time.monotonic()
        every: dict[_Node, None] = dict.fromkeys([*([first] if first else []), *homes, *self._nodes.values()])
        return sorted(every, key=lambda node: now < node.avoid_until)

    def _hurry(self) -> None:
        """Has the next call ask for the ring, unless that was just done."""
        self._learn_at = min(self._learn_at or math.inf, self._learned + _RING_HURRY)

    def _keep_up(self) -> None:
        """Learns the ring from time to time, on a thread of its own, so that no call waits for it."""
        self._after_fork()
        if self._learn_at is None:
            self._learn_at = -math.inf
        elif self._direct and time.monotonic() >= self._learn_at and self._learning.acquire(blocking=False):
            try:
                threading.Thread(target=self._learn_once, name="gramme ring", daemon=True).start()
            except RuntimeError:  # the program ends, or has too many threads
                self._learning.release()

    def _learn_once(self) -> None:
        learning = self._learning
        try:
            self.learn()
        except (Error, LookupError, TypeError, ValueError, AttributeError):
            self._homes = []  # the answer is not that of a node, so the client asks the named nodes
        finally:
            self._learned = time.monotonic()
            self._learn_at = self._learned + _RING_AGE
            learning.release()

    def learn(self) -> None:
        """Asks a node for the ring, and each new member whether it answers at its address."""
        now = time.monotonic()
        known = list(self._nodes.values())
        teller = random.choice([node for node in known if now >= node.avoid_until] or known)
        answer = self._ask_for_ring(teller, self._ring.get("tag"))
        if answer is None:
            return
        if answer.status != 304:
            # A node may refuse, for example a token that it does not know. Then the client asks the named nodes.
            self._ring = _read_json(answer, dict) if answer.status == 200 else {}
            self._ring["tag"] = answer.headers.get("ETag")
        members = [self._member(member, teller, answer) for member in self._ring.get("members", [])]
        self._homes = [[node for node in map(members.__getitem__, homes) if node] for homes in self._ring.get("homes", [])]
        named = {url: self._nodes[url] for url in self._urls}
        self._nodes = {**named, **{node.url: node for node in members if node}}

    def _member(self, member: dict[str, Any], teller: _Node, told: _Answer) -> _Node | None:
        """Returns the node at a member's address. None if another one answers there, or nobody: the address may be for
        another network."""
        if not member.get("http") or _is_loopback(member["http"]) and not _is_loopback(teller.url):
            return None
        if self._authorization and self._is_local and not self._tls and not _is_loopback(member["http"]):
            return None  # the program has not chosen to send its token over the network in plaintext
        url = f"{'https' if self._tls else 'http'}://{member['http']}"
        node = self._nodes.get(url) or _Node(url, self._tls)
        if node.id != member["id"]:
            answer = told if node is teller else self._ask_for_ring(node, self._ring["tag"])
            node.id = answer.headers.get("Gramme-Node") if answer else None
        return node if node.id == member["id"] else None

    def _ask_for_ring(self, node: _Node, tag: str | None) -> _Answer | None:
        ask = _Ask("GET", "/v1/cluster/ring", {"If-None-Match": tag} if tag else {})
        try:
            attempt = _Attempt(node, ask, self._authorization)
        except OSError:
            node.failed()
            return None
        try:
            answer = attempt.answer(math.inf)
        except _Lost:
            answer = None
        if answer is None:
            attempt.drop()
            node.failed()
        return answer


def _addresses(nodes: str | Iterable[str], wants_tls: bool) -> list[str]:
    """Returns the addresses as http://host:port or https://host:port.

    One without a scheme gets https if any other has it, or if the client wants TLS and no other has http.
    """
    given = [node.strip().rstrip("/") for node in (nodes.split(",") if isinstance(nodes, str) else nodes)]
    given = [node for node in given if node]
    if not given:
        raise Error("no node was named: give at least one address, such as http://127.0.0.1:7400")
    schemes = {node.partition("://")[0] for node in given if "://" in node}
    usual = "https" if "https" in schemes or wants_tls and "http" not in schemes else "http"
    return list(dict.fromkeys(_address(node if "://" in node else f"{usual}://{node}") for node in given))


def _address(node: str) -> str:
    try:
        at = urllib.parse.urlsplit(node)
        if at.scheme not in ("http", "https"):
            raise ValueError(f"{at.scheme} is not spoken here")
        if not at.hostname or at.port is None:
            raise ValueError("the port is missing" if at.hostname else "the host is missing")
        if at.path or at.query or at.fragment or "@" in at.netloc or re.search(r"[^!-~]", node):
            raise ValueError("only host and port belong there")
    except ValueError as error:
        text = f"{node!r} is no node address ({error}): write http://host:port or https://host:port"
        raise Error(text) from None
    return node


def _is_loopback(address: str) -> bool:
    """Whether an address leads to the machine on which it is used, and to no other."""
    host = urllib.parse.urlsplit(address if "://" in address else f"//{address}").hostname or ""
    try:
        ip = ipaddress.ip_address(host)
        return ip.is_loopback or ip.is_unspecified
    except ValueError:
        return host == "localhost"


def _authorization(token: str | None) -> dict[str, str]:
    token = token or os.environ.get("GRAMME_TOKEN")
    file = os.environ.get("GRAMME_TOKEN_FILE")
    if not token and file:
        try:
            with open(file, encoding="utf-8") as opened:
                token = opened.read().strip()
        except (OSError, ValueError) as error:
            raise Error(f"the token file {file} cannot be read ({error}): GRAMME_TOKEN_FILE names it") from None
    if not token:
        return {}
    if re.search(r"[^!-~]", token):
        raise Error("the token has characters that cannot be sent: use printable ASCII without blanks")
    return {"Authorization": f"Bearer {token}"}


def _tls(ca: str | None) -> ssl.SSLContext:
    if not ca:
        return ssl.create_default_context()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        context.load_verify_locations(ca)
    except OSError as error:
        why = error.strerror if not isinstance(error, ssl.SSLError) else "it holds no certificate"
        raise Error(f"{ca} is no authority's certificate ({why}): give a PEM file such as ca.pem") from None
    # A node may have a certificate of a public authority too. This name asks for the one of its own authority.
    context.set_alpn_protocols(["gramme-own-authority", "http/1.1"])
    return context


def _is_readable(sock: socket.socket) -> bool:
    with selectors.DefaultSelector() as selector:
        selector.register(sock, selectors.EVENT_READ)
        return bool(selector.select(0))


def _cause(error: BaseException) -> str:
    """Says in plain words why a connection failed."""
    if isinstance(error, ConnectionRefusedError):
        return "connection refused"
    if isinstance(error, socket.timeout):
        return "it did not answer in time"
    if isinstance(error, http.client.RemoteDisconnected):
        return "it hung up without an answer"
    if isinstance(error, socket.gaierror):
        return f"its name is not known here ({error.strerror})"
    if isinstance(error, ssl.SSLCertVerificationError):
        if error.verify_code in (18, 19, 20, 21):
            return "its certificate is of an authority that is not known here: give that authority's file as ca= or in GRAMME_CA"
        return f"its certificate cannot be used: {error.verify_message}"
    if isinstance(error, ssl.SSLError) and error.reason in ("WRONG_VERSION_NUMBER", "UNEXPECTED_EOF_WHILE_READING"):
        return "it does not take TLS at this port: write http:// in place of https://"
    return str(error).strip() or type(error).__name__
