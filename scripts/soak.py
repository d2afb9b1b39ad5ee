#!/usr/bin/env python3
"""Runs everything at once on three nodes of 256 MiB: a full cache, a queue, scripts, lasting data, backups and a rotation of the secret.

The cache has strings and large hashes. One node is down for the middle third of the time. No node may end, no write may be refused, no
lasting write may be lost, and the cache must keep its size and hit rate and show no old value. At the end, the last backup is restored into
a new cluster and compared. The backups are encrypted if age-keygen is installed.

There is one exemption, from docs/guarantees.md: a script that changes more than 256 KiB may report `maybe_applied` if its node dies while it
runs. Its document must then have that edit once or not at all.
"""

import argparse
import collections
import itertools
import json
import os
import random
import shutil
import subprocess
import threading
import time
from collections.abc import Callable
from typing import Any

from caches import info, pipeline, require
from local import Local, Redis, Refused

CACHE, QUEUE, DOCUMENTS, ORDERS = range(4)
#: The node that goes down. The writers use the other two.
VICTIM = 2
#: With the engine `log` only keys take memory, so long ones fill it sooner.
KEY_BYTES = 600
#: One of this many pages is a hash. The hashes then take about a third of the cache's memory.
PAGES_PER_HASH = 250
FIELDS = [word for number in range(500) for word in (b"field:%d" % number, b"x" * 20)]
EDIT = """local document = cjson.decode(redis.call('GET', KEYS[1]))
document.edits = document.edits + 1
redis.call('SET', KEYS[1], cjson.encode(document))
return document.edits"""


def connect(port: int, database: int) -> Redis:
    redis = Redis(port)
    redis.ask("SELECT", database)
    return redis


def ask_all(redis: Redis, commands: list[list[bytes]]) -> list[Any]:
    replies = pipeline(redis, commands)
    for reply in replies:
        if isinstance(reply, Refused):
            raise reply
    return replies


def read_page(number: int) -> list[bytes]:
    return [b"GET", b"page:%0*d" % (KEY_BYTES, number)] if number % PAGES_PER_HASH else [b"HGET", b"hash:%d" % number, FIELDS[0]]


def write_page(number: int) -> list[bytes]:
    key = read_page(number)[1]
    return [b"SET", key, b"x" * 100] if number % PAGES_PER_HASH else [b"HSET", key, *FIELDS]


class Soak:
    def __init__(self, cluster: Local) -> None:
        self.cluster, self.ports = cluster, cluster.redis
        self.stop, self.faults = threading.Event(), list[str]()
        self.threads = list[threading.Thread]()
        #: Whether the command that kills the victim has begun, and whether it has ended.
        self.is_dying = self.has_died = False
        #: The cache's requests, as (time, hits, reads).
        self.reads = list[tuple[float, int, int]]()
        self.orders, self.jobs, self.done, self.edits = 0, 0, list[int](), collections.Counter[str]()

    def start(self, name: str, pause: float, step: Callable[[], None]) -> None:
        """Repeats a step on a thread. Any error is a fault."""

        def repeat() -> None:
            while not self.stop.wait(pause):
                try:
                    step()
                except (Refused, OSError, ValueError) as error:
                    self.faults.append(f"{time.strftime('%X')} {name}: {error}")
                    print(self.faults[-1], flush=True)
                    self.stop.wait(1)

        self.threads.append(threading.Thread(target=repeat, daemon=True))
        self.threads[-1].start()

    def fill_cache(self) -> int:
        """Returns how many keys fit."""
        redis = connect(self.ports[0], CACHE)
        redis.ask("CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
        for first in itertools.count(0, 200):
            ask_all(redis, [write_page(number) for number in range(first, first + 200)])
            if first % 2000 == 0 and info(self.ports[0], "evicted_keys") > 0:
                break
        return int(redis.ask("DBSIZE"))

    def use_cache(self, node: int, keys: int) -> None:
        """Reads pages, half of the time from a tenth as many as fit, and writes those that it misses."""
        redis = connect(self.ports[node], CACHE)

        def step() -> None:
            numbers = [random.randrange(random.choice([keys // 10, keys * 100])) for _ in range(40)]
            values = ask_all(redis, [read_page(number) for number in numbers])
            ask_all(redis, [write_page(number) for number, value in zip(numbers, values, strict=True) if value is None])
            self.reads.append((time.monotonic(), sum(value is not None for value in values), len(values)))

        self.start("cache", 0.05, step)

    def change_cache(self) -> None:
        """Overwrites and deletes keys, so rarely that they are evicted in between. Reads them at the victim too."""
        redis, latest, versions = connect(self.ports[0], CACHE), dict[str, bytes | None](), itertools.count()

        def step() -> None:
            key = f"price:{random.randrange(20_000)}"
            try:
                reader = connect(self.ports[VICTIM], CACHE)
                value = reader.ask("GET", key)
                reader.socket.close()
            except (OSError, Refused):
                value = redis.ask("GET", key)
            if value not in (None, latest.get(key)):
                raise ValueError(f"{key} is back at version {value!r}, after {latest.get(key)!r}")
            latest[key] = None if random.random() < 0.2 else b"%d" % next(versions)
            redis.ask(*(["DEL", key] if latest[key] is None else ["SET", key, latest[key]]))

        self.start("prices", 0.01, step)

    def run_queue(self) -> None:
        producer, worker = connect(self.ports[0], QUEUE), connect(self.ports[1], QUEUE)

        def produce() -> None:
            producer.ask("RPUSH", "todo", self.jobs)
            self.jobs += 1

        def work() -> None:
            job = worker.ask("BLMOVE", "todo", "doing", "LEFT", "RIGHT", 1)
            if job:
                self.done.append(int(job))
                worker.ask("LREM", "doing", 1, job)

        self.start("producer", 0.03, produce)
        self.start("worker", 0, work)

    def edit_document(self, number: int) -> None:
        redis, key = connect(self.ports[number % 2], DOCUMENTS), f"document:{number}"
        redis.ask("SET", key, json.dumps({"edits": 0, "lines": ["x" * 96] * 10_000}))

        def step() -> None:
            began_before_death = not self.has_died
            try:
                edits = redis.ask("EVAL", EDIT, 1, key)
            except Refused as error:
                if not (began_before_death and self.is_dying and "maybe_applied" in str(error)):
                    raise
                print(f"exempt, because the node died during the script on {key}: {error}", flush=True)
                edits = json.loads(redis.ask("GET", key))["edits"]
                if edits == self.edits[key]:
                    return
            self.edits[key] += 1
            if edits != self.edits[key]:
                raise ValueError(f"{key} has {edits} edits instead of {self.edits[key]}")

        self.start("script", 4, step)

    def take_orders(self) -> None:
        redis = connect(self.ports[1], ORDERS)

        def step() -> None:
            redis.ask("SET", f"order:{self.orders}", self.orders)
            self.orders += 1

        self.start("orders", 0.03, step)

    def watch_size(self) -> list[int]:
        """Returns a list that gets the cache's size every few seconds."""
        redis, sizes = connect(self.ports[0], CACHE), list[int]()
        self.start("size", 10, lambda: sizes.append(int(redis.ask("DBSIZE"))))
        return sizes

    def hit_rate(self, seconds: float) -> float:
        recent = [(hits, reads) for at, hits, reads in self.reads if at > time.monotonic() - seconds]
        return sum(hits for hits, _ in recent) / max(1, sum(reads for _, reads in recent))

    def check_lasting_data(self, port: int, where: str) -> None:
        orders = connect(port, ORDERS)
        for first in range(0, self.orders, 1000):
            numbers = range(first, min(first + 1000, self.orders))
            if orders.ask("MGET", *(f"order:{number}" for number in numbers)) != [b"%d" % number for number in numbers]:
                require(False, f"{where} has the orders from {first} on")
        documents = connect(port, DOCUMENTS)
        edits = {key: json.loads(documents.ask("GET", key))["edits"] for key in self.edits}
        waiting = [int(job) for job in connect(port, QUEUE).ask("LRANGE", "todo", 0, -1)]
        is_whole = edits == dict(self.edits) and self.done + waiting == list(range(self.jobs))
        require(is_whole, f"{where} has {self.orders} orders and {sum(edits.values())} edits, and each of {self.jobs} jobs once")


def states(cluster: Local) -> list[Any]:
    return [(node["process"], node.get("pid")) for node in json.loads(cluster.order("dev", "status", "--json"))["nodes"]]


def run(cluster: Local, minutes: float) -> None:
    soak, backups, third = Soak(cluster), str(cluster.directory / "backups"), minutes * 20
    if shutil.which("age-keygen"):
        os.environ["GRAMME_BACKUP_IDENTITY"] = str(cluster.directory / "backup.key")
        subprocess.run(["age-keygen", "-o", os.environ["GRAMME_BACKUP_IDENTITY"]], check=True, capture_output=True)
    for number in range(8):
        soak.edit_document(number)
    keys = soak.fill_cache()
    print(f"the cache is full with {keys} keys", flush=True)
    soak.use_cache(0, keys)
    soak.use_cache(1, keys)
    soak.change_cache()
    soak.run_queue()
    soak.take_orders()
    began, processes, sizes, hit_rates = time.monotonic(), states(cluster), soak.watch_size(), []
    backup, kill, start = [["backup", "create", backups]], [["dev", "kill", str(VICTIM)]], [["dev", "start", str(VICTIM)]]
    rotation = [["cluster", "secret", "begin", "gramme-dev"], ["cluster", "secret", "finish", "gramme-dev", "--wait"]]
    for sixth, commands in enumerate([backup, kill, backup + rotation, start, backup, []], start=1):
        time.sleep(max(0, began + sixth * third / 2 - time.monotonic()))
        hit_rates.append(soak.hit_rate(third / 4))
        memory = info(soak.ports[0], "used_memory") >> 20
        print(f"{sixth * minutes / 6:.1f} min: hit rate {hit_rates[-1]:.1%}, {sizes[-1]} keys, {memory} MiB", flush=True)
        if states(cluster) != processes:
            require(False, "no node has ended")
        for words in commands:
            print(f"{time.strftime('%X')} gramme {' '.join(words)}", flush=True)
            soak.is_dying |= commands == kill
            cluster.order(*words)
            soak.has_died = soak.is_dying
        processes = states(cluster) if commands in (kill, start) else processes
    soak.stop.set()
    for thread in soak.threads:
        thread.join()
    soak.check_lasting_data(soak.ports[VICTIM], "the cluster")
    cluster.order("backup", "create", backups)
    os.environ["GRAMME_STORAGE__MEMORY_MB"] = "1024"
    with Local(size=1) as copy:
        copy.order("restore", backups, "--anew")
        soak.check_lasting_data(copy.redis[0], "a new cluster with the last backup")
    require(not soak.faults, "no node has ended, no request has failed, and the cache has shown no old value")
    require(min(hit_rates[2:]) > 0.9 * hit_rates[1], "the cache has kept its hit rate")
    require(min(sizes) >= 0.9 * max(sizes), f"its size has stayed within 10 %, between {min(sizes)} and {max(sizes)} keys")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=30, help="how long to run once the cache is full")
    parser.add_argument("--memory-mb", type=int, default=256)
    arguments = parser.parse_args()
    os.environ["GRAMME_STORAGE__MEMORY_MB"] = str(arguments.memory_mb)
    with Local() as cluster:
        run(cluster, arguments.minutes)


if __name__ == "__main__":
    main()
