#!/usr/bin/env python3
"""Checks that the example consumer of docs/feed.md ends up with a copy of the bucket, whatever fails while clients write.

Nodes are killed and paused, one loses its disk, one joins, two regions are cut apart, and the consumer is killed after each fault. It must
never have to start over.
"""

import argparse
import contextlib
import json
import os
import random
import shutil
import sqlite3
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from typing import Any

import local
from local import ROOT, Local
from regions import two_regions, wait_until

Roaming: Any = local.Roaming
EXAMPLE = ROOT / "examples/python/mirror.py"
NODE_FAULTS = ["dev kill 0", "dev start 0", "dev pause 1", "dev resume 1", "dev kill 2", "wipe 2", "dev start 2", "dev add", "commit"]
REGION_FAULTS = ["dev cut", "dev kill 0", "dev restore", "dev start 0"]
# The consumer's own table of resets.
WATCH = """CREATE TABLE resets (part); CREATE TRIGGER reset AFTER DELETE ON cursors BEGIN INSERT INTO resets VALUES (old.part); END"""


class Consumer:
    def __init__(self, cluster: Local) -> None:
        self.cluster, self.file = cluster, cluster.directory / "mirror.db"
        self.process = self.start()

    def start(self) -> subprocess.Popen[bytes]:
        nodes = {"GRAMME_NODE": ",".join(self.cluster.nodes[:3]), "PYTHONPATH": str(ROOT / "clients/python")}
        return subprocess.Popen([sys.executable, EXAMPLE, "default", self.file], env=os.environ | nodes)

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()

    def restart(self) -> None:
        self.stop()
        self.process = self.start()

    def query(self, statement: str) -> list[Any]:
        with contextlib.closing(sqlite3.connect(self.file, timeout=60)) as db, contextlib.suppress(sqlite3.OperationalError):
            return db.execute(statement).fetchall()
        return []

    def is_equal(self) -> bool:
        lines = self.cluster.order("export", "default", "--no-snapshot", "--node", self.cluster.nodes[0]).splitlines()
        bucket = {entry["key"]: contents(entry["values"]) for entry in map(json.loads, lines)}
        return bucket == {key: contents(json.loads(values)) for key, values in self.query("SELECT key, vals FROM keys")}


def contents(values: list[dict[str, Any]]) -> list[Any]:
    return [(value["type"], value.get("text"), value.get("elements"), value.get("expires")) for value in values]


def write(ports: list[int], first: int, stop: threading.Event) -> None:
    client, dice = Roaming(ports, first, 2), random.Random(first)
    while not stop.wait(0.003):
        n, value = dice.randrange(2000), dice.randrange(10**6)
        commands = [f"SET s{n} {value}", f"DEL s{n}", f"INCR n{n}", f"HSET h{n} {value % 5} {value}", f"DEL h{n}", f"SADD large {value}"]
        with contextlib.suppress(OSError, local.Refused):
            client.ask(*dice.choice(commands).split())


@contextlib.contextmanager
def writers(cluster: Local) -> Iterator[None]:
    stop = threading.Event()
    threads = [threading.Thread(target=write, args=(cluster.redis, first, stop)) for first in range(len(cluster.redis))]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stop.set()
        for thread in threads:
            thread.join()


def inject(cluster: Local, fault: str) -> None:
    if fault.startswith("wipe"):
        shutil.rmtree(cluster.directory / f"gramme-dev/node-{fault.split()[1]}/data")
    elif fault == "commit":
        cluster.order("cluster", "commit", cluster.plan())
    else:
        cluster.order(*fault.split())


def check(cluster: Local, faults: list[str], seconds: float) -> None:
    cluster.order("bucket", "set", "default", "feed=3600", "--node", cluster.nodes[0])
    with contextlib.closing(sqlite3.connect(cluster.directory / "mirror.db")) as db:
        db.executescript(f"CREATE TABLE cursors (part INTEGER PRIMARY KEY, cursor TEXT); {WATCH}")
    consumer = Consumer(cluster)
    try:
        with writers(cluster):
            wait_until("the consumer has keys", lambda: bool(consumer.query("SELECT 1 FROM keys LIMIT 1")))
            for fault in faults:
                inject(cluster, fault)
                time.sleep(seconds * random.uniform(0.7, 1.3))
                consumer.restart()
        waited = wait_until("the copy equals the bucket", consumer.is_equal)
    finally:
        consumer.stop()
    [(keys,)], [(resets,)] = (consumer.query(f"SELECT count(*) FROM {table}") for table in ("keys", "resets"))
    print(f"{', '.join(faults)}: {keys} keys equal after {waited:.1f} s, {resets} resets", flush=True)
    if resets:
        sys.exit("the consumer had to start over")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quick", action="store_true", help="only a kill and a pause")
    parser.add_argument("--strict", action="store_true", help="in a strict bucket, without regions")
    parser.add_argument("--seconds", type=float, default=3, help="the time between faults (default: 3)")
    options = parser.parse_args()
    if EXAMPLE.read_text() not in (ROOT / "docs/feed.md").read_text():
        sys.exit(f"docs/feed.md does not show {EXAMPLE.name} as it is: copy it there")
    with Local() as cluster:
        if options.strict:
            cluster.make_strict()
        check(cluster, NODE_FAULTS[:4] if options.quick else NODE_FAULTS, options.seconds)
    if not options.quick and not options.strict:
        with two_regions() as cluster:
            check(cluster, REGION_FAULTS, options.seconds)


if __name__ == "__main__":
    main()
