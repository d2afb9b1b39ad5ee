"""The clients, which are processes that check every value they read. At any time, only one of them uses a given key."""

import itertools
import multiprocessing
import random
import time
from collections.abc import Iterable
from dataclasses import dataclass, field

from local import Redis, Refused

VALUE_BYTES = 16_000
PIPELINE = 32
FAILURES_SHOWN = 5
PROCESSES = multiprocessing.get_context("fork")


class Data:
    """The versions of all keys, in memory that the clients share. A value follows from its key and version."""

    def __init__(self, keys: int) -> None:
        self.keys = keys
        self.noise = random.Random(1).randbytes(32 << 20)
        self.acknowledged = PROCESSES.RawArray("I", keys)
        #: Ahead of `acknowledged` after a failed write, which may still take effect.
        self.attempted = PROCESSES.RawArray("I", keys)

    def value(self, key: int, version: int) -> bytes:
        label = b"%d:%d:" % (key, version)
        start = hash((key, version)) % (len(self.noise) - VALUE_BYTES)
        return label + self.noise[start : start + VALUE_BYTES - len(label)]

    def is_current(self, key: int, value: object) -> bool:
        return any(value == self.value(key, version) for version in range(self.acknowledged[key], self.attempted[key] + 1))


@dataclass
class Report:
    read_seconds: list[float] = field(default_factory=list)
    write_seconds: list[float] = field(default_factory=list)
    #: The acknowledged writes, including those whose latency does not count.
    writes: int = 0
    failed: int = 0
    wrong: int = 0
    examples: list[str] = field(default_factory=list)

    def add(self, other: "Report") -> None:
        self.read_seconds += other.read_seconds
        self.write_seconds += other.write_seconds
        self.writes += other.writes
        self.failed += other.failed
        self.wrong += other.wrong
        self.examples = (self.examples + other.examples)[:FAILURES_SHOWN]


class Client:
    """Talks to one node, and never retries a request."""

    def __init__(self, data: Data, port: int) -> None:
        self.data, self.port, self.report = data, port, Report()
        self.redis: Redis | None = None
        self.requests = PROCESSES.RawValue("Q", 0)
        self.must_stop = PROCESSES.RawValue("B", 0)

    def run_steadily(self, keys: range, rate: float) -> None:
        """Reads and overwrites random keys in equal parts. Latency counts from when a request was due, so a stall delays many."""
        dice = random.Random()
        began = time.monotonic() + dice.random() / rate
        for number in itertools.count():
            due = began + number / rate
            time.sleep(max(0, due - time.monotonic()))
            if self.must_stop.value:
                return
            self.exchange([dice.choice(keys)], is_write=number % 2 == 1, since=due)

    def run_pipelines(self, keys: Iterable[int], is_write: bool, is_timed: bool) -> None:
        remaining = iter(keys)
        while batch := list(itertools.islice(remaining, PIPELINE)):
            self.exchange(batch, is_write, time.monotonic() if is_timed else None)

    def exchange(self, keys: list[int], is_write: bool, since: float | None) -> None:
        requests = [self.encode_set(key) if is_write else (b"*2\r\n$3\r\nGET\r\n$12\r\nkey:%08d\r\n" % key, 0) for key in keys]
        answered = 0
        try:
            self.redis = self.redis or Redis(self.port)
            self.redis.socket.sendall(b"".join(request for request, _ in requests))
            for key, (_, version) in zip(keys, requests, strict=True):
                self.check_reply(self.redis, key, version)
                answered += 1
                if since is not None:
                    (self.report.write_seconds if is_write else self.report.read_seconds).append(time.monotonic() - since)
        except OSError as error:
            self.redis = None
            self.report.add(Report(failed=len(keys) - answered, examples=[f"no reply from port {self.port}: {error}"]))
        self.requests.value += len(keys)

    def encode_set(self, key: int) -> tuple[bytes, int]:
        """Returns the command that writes the key's next version, and that version."""
        self.data.attempted[key] += 1
        version = self.data.attempted[key]
        return b"*3\r\n$3\r\nSET\r\n$12\r\nkey:%08d\r\n$%d\r\n%s\r\n" % (key, VALUE_BYTES, self.data.value(key, version)), version

    def check_reply(self, redis: Redis, key: int, version: int) -> None:
        """Takes the reply to a write of this version, or to a read if it is 0."""
        try:
            reply = redis.hear()
        except Refused as error:
            self.report.add(Report(failed=1, examples=[f"{'SET' if version else 'GET'} of key {key} at port {self.port}: {error}"]))
            return
        if version and reply == b"OK":
            self.data.acknowledged[key] = version
            self.report.writes += 1
        elif version or not self.data.is_current(key, reply):
            example = f"key {key} has version {self.data.acknowledged[key]}, but port {self.port} answers {reply!r:.40}"
            self.report.add(Report(wrong=1, examples=[example]))
