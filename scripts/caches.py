#!/usr/bin/env python3
"""Checks that a cache takes many times its memory without refusing a write, and compares its hit rate with that of redis-server.

One client per node reads keys with a Zipf distribution, and writes those that it misses. Another database, which does not evict, must keep
all its keys. The same requests then go to a redis-server with `allkeys-lru` that has room for as many keys as the cluster held.
"""

import argparse
import contextlib
import itertools
import os
import random
import socket
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any

from local import Local, Redis, Refused

SKEW = 0.9
KEPT_KEYS = 1000
#: About what a key takes in memory beyond its value.
KEY_OVERHEAD_BYTES = 200


def require(holds: bool, claim: str) -> None:
    if not holds:
        sys.exit(f"not true: {claim}")
    print(claim, flush=True)


def pipeline(redis: Redis, commands: Sequence[Sequence[bytes]]) -> list[Any]:
    """Sends commands at once, and returns their replies. An error is returned as its exception."""
    frames = (b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words) for words in commands)
    redis.socket.sendall(b"".join(frames))
    replies = []
    for _ in commands:
        try:
            replies.append(redis.hear())
        except Refused as error:
            replies.append(error)
    return replies


def info(port: int, name: str) -> int:
    lines = Redis(port).ask("INFO", "memory", "stats").decode().splitlines()
    return next(int(line.partition(":")[2]) for line in lines if line.startswith(f"{name}:"))


@dataclass
class Load:
    value_bytes: int
    keys: int
    depth: int

    def name(self, number: int) -> bytes:
        return b"page:%010d" % number

    def value(self, name: bytes) -> bytes:
        return name.ljust(self.value_bytes, b".")

    def batches(self, seed: int) -> Iterator[list[bytes]]:
        draw, span = random.Random(seed).random, self.keys ** (1 - SKEW) - 1
        while True:
            yield [self.name(int((draw() * span + 1) ** (1 / (1 - SKEW)))) for _ in range(self.depth)]


@dataclass
class Client:
    load: Load
    port: int
    seed: int
    #: The number of hits in each batch.
    hits: list[int] = field(default_factory=list)
    writes: int = 0
    errors: list[str] = field(default_factory=list)

    def run(self, writes: int = sys.maxsize, batches: int | None = None) -> None:
        redis = Redis(self.port)
        for names in itertools.islice(self.load.batches(self.seed), batches):
            values = pipeline(redis, [(b"GET", name) for name in names])
            self.errors += [f"GET {name!r}: {value!s:.200}" for name, value in zip(names, values, strict=True) if value not in (None, self.load.value(name))]
            missed = [name for name, value in zip(names, values, strict=True) if value is None]
            replies = pipeline(redis, [(b"SET", name, self.load.value(name)) for name in missed])
            self.errors += [f"SET: {reply}" for reply in replies if reply != b"OK"]
            self.hits.append(len(names) - len(missed))
            self.writes += len(missed)
            if self.writes >= writes:
                return


def hit_rate(clients: list[Client]) -> float:
    """Returns the percentage of hits in the second half of the run."""
    return 100 * statistics.mean(hits for client in clients for hits in client.hits[len(client.hits) // 2 :]) / clients[0].load.depth


def run_gramme(cluster: Local, load: Load, writes: int) -> tuple[list[Client], int]:
    """Returns the clients after their run, and how many keys the cache held in the end."""
    kept = [(b"order:%d" % number, b"%d" % number) for number in range(KEPT_KEYS)]
    redis = Redis(cluster.redis[0])
    redis.ask("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
    redis.ask("SELECT", 1)
    redis.ask("MSET", *itertools.chain(*kept))
    clients = [Client(load, port, seed) for seed, port in enumerate(cluster.redis)]
    began = time.monotonic()
    with ThreadPoolExecutor(len(clients)) as pool:
        running = [pool.submit(client.run, writes // len(clients)) for client in clients]
        while not all(client.done() for client in running):
            time.sleep(1)
            done = sum(client.writes for client in clients) / writes
            print(f"\r{done:.0%}, {info(cluster.redis[0], 'used_memory') >> 20} MiB in use ", end="", file=sys.stderr, flush=True)
        for client in running:
            client.result()
    print(f"\r{writes:,} writes in {time.monotonic() - began:.0f} s{'':20}")
    errors = [error for client in clients for error in client.errors]
    require(not errors, f"no request failed{f', but {len(errors)} did: {errors[0]}' if errors else ''}")
    evicted = sum(info(port, "evicted_keys") for port in cluster.redis)
    require(evicted > writes / 2, f"INFO counts {evicted:,} evictions")
    peak, limit = max(info(port, "used_memory_peak") for port in cluster.redis), info(cluster.redis[0], "maxmemory")
    require(peak <= limit, f"the nodes stayed within their limit of {limit >> 20} MiB, with a peak of {peak >> 20} MiB")
    for port in cluster.redis:
        redis = Redis(port)
        redis.ask("SELECT", 1)
        require(redis.ask("MGET", *(name for name, _ in kept)) == [value for _, value in kept], f"port {port} has all keys of database 1")
    return clients, Redis(cluster.redis[0]).ask("DBSIZE")


@contextlib.contextmanager
def redis_server() -> Iterator[int]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", "", "--maxmemory-policy", "allkeys-lru"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        try:
            next(line for line in server.stdout or [] if "Ready to accept" in line)
            yield port
        finally:
            server.kill()


def run_redis(load: Load, keys: int, earlier: list[Client]) -> tuple[list[Client], int]:
    """Repeats the requests of the earlier clients with room for this many keys. Also returns how many keys the server held in the end."""
    with redis_server() as port:
        redis = Redis(port)
        for first in range(0, keys, load.depth):
            names = map(load.name, range(first, min(first + load.depth, keys)))
            pipeline(redis, [(b"SET", name, load.value(name)) for name in names])
        redis.ask("CONFIG", "SET", "maxmemory", info(port, "used_memory"))
        redis.ask("FLUSHALL")
        clients = [Client(load, port, client.seed) for client in earlier]
        with ThreadPoolExecutor(len(clients)) as pool:
            list(pool.map(lambda client, before: client.run(batches=len(before.hits)), clients, earlier))
        return clients, redis.ask("DBSIZE")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--engine", choices=["memory", "log", "fjall"], default="memory")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--memory-mb", type=int, default=300, help="storage.memory_mb of each node")
    parser.add_argument("--value-bytes", type=int, default=4096)
    parser.add_argument("--times", type=int, default=10, help="how many times its memory is written to the cache")
    parser.add_argument("--quick", action="store_true", help="a small cache, for the gate")
    options = parser.parse_args()
    if options.quick:
        options.memory_mb, options.value_bytes, options.times = 64, 32768, 5
    key_bytes = KEY_OVERHEAD_BYTES + (options.value_bytes if options.engine == "memory" else 0)
    writes = options.times * (options.memory_mb << 20) // key_bytes * options.nodes // 3
    load = Load(options.value_bytes, keys=2 * writes, depth=min(200, max(4, (256 << 10) // options.value_bytes)))
    os.environ["GRAMME_STORAGE__MEMORY_MB"] = str(options.memory_mb)
    with Local(options.nodes, options.engine) as cluster:
        clients, keys = run_gramme(cluster, load, writes)
    redis_clients, redis_keys = run_redis(load, keys, clients)
    ours, theirs = hit_rate(clients), hit_rate(redis_clients)
    require(ours >= theirs - 5, f"the hit rate is {ours:.1f} % with {keys:,} keys; redis-server has {theirs:.1f} % with {redis_keys:,}")


if __name__ == "__main__":
    main()
