#!/usr/bin/env python3
"""Checks the client-side caches and the cluster scans of Redis libraries while nodes fail. Run `scripts/works-with/run --quick` first,
which installs the libraries."""

import bisect
import contextlib
import os
import subprocess
import sys
import threading
import time
from typing import Any
from unittest import mock

import local
from local import ROOT, Local

Roaming: Any = local.Roaming
LIBRARIES, PROBES = ROOT / "target/works-with", ROOT / "scripts/probes"
PYTHON = [str(LIBRARIES / "python/bin/python"), str(PROBES / "probe.py")]
NODE = ["node", str(PROBES / "probe.mjs")]
FAULTS = ["kill 1", "start 1", "pause 2", "resume 2", "pause 1", "kill 1", "start 1"]
KEYS = 100_000
STALE_SECONDS_MAX = 2


def start(probe: list[str], task: str, port: int, output: Any = subprocess.PIPE) -> subprocess.Popen[str]:
    return subprocess.Popen([*probe, task, str(port)], cwd=LIBRARIES / "node", stdout=output, text=True)


def write(cluster: Local, acknowledged: list[tuple[int, float]], stop: threading.Event) -> None:
    """Counts up at the other nodes. Whenever a fault begins, the caches have the latest value."""
    client = Roaming(cluster.redis[1:], 0, 0.5)
    while not stop.wait(0.3):
        with contextlib.suppress(OSError, local.Refused):
            acknowledged.append((client.ask("INCR", "cached"), time.time()))


def check_caches(cluster: Local) -> None:
    acknowledged: list[tuple[int, float]] = []
    stop, names = threading.Event(), {"redis-py": PYTHON, "node-redis": NODE}
    with contextlib.ExitStack() as stack:
        for name, probe in names.items():
            stack.callback(start(probe, "cache", cluster.redis[0], stack.enter_context((cluster.directory / name).open("w"))).kill)
        stack.callback(stop.set)
        threading.Thread(target=write, args=(cluster, acknowledged, stop)).start()
        for fault in FAULTS:
            time.sleep(3)
            cluster.order("dev", *fault.split())
        time.sleep(3)
    values, total = [value for value, _ in acknowledged], 0
    for name in names:
        reads = [[float(field) for field in line.split()] for line in (cluster.directory / name).read_text().splitlines()]
        newer = [(began, bisect.bisect_right(values, value)) for began, value in reads]
        stale = max([0, *(began - acknowledged[at][1] for began, at in newer if at < len(values))])
        print(f"{name}: {len(reads)} reads, stale for at most {stale:.2f} s", flush=True)
        total += len(reads)
        if stale > STALE_SECONDS_MAX or reads[-1][1] < values[-5]:
            sys.exit(f"the cache of {name} has kept a stale value")
    statistics = Roaming(cluster.redis, 0, 5).ask("INFO", "commandstats").decode()
    misses = int(statistics.partition("cmdstat_get:calls=")[2].partition(",")[0])
    print(f"{misses} of these reads have reached the node")
    if 2 * misses > total:
        sys.exit("the clients have hardly used their caches")


def check_scans(cluster: Local, situation: str, port: int) -> None:
    for name, probe in {"redis-py": PYTHON, "ioredis": NODE}.items():
        keys = start(probe, "scan", port).communicate()[0].split()
        print(f"{name}, {situation}: {len(keys)} keys, {len(set(keys))} different ones", flush=True)
        if not len(keys) == len(set(keys)) == KEYS:
            sys.exit(f"the scan should have returned {KEYS} keys once each")


def main() -> None:
    with mock.patch.dict(os.environ, GRAMME_SERVER__REDIS_ROLE="standalone"), Local() as cluster:
        check_caches(cluster)
    with Local() as cluster:
        cluster.order("bench", "--keys", str(KEYS), "--seconds", "1", "--pipeline", "16")
        check_scans(cluster, "all nodes up", cluster.redis[0])
        master = cluster.redis.index(Roaming(cluster.redis, 0, 5).ask("CLUSTER", "SLOTS")[0][2][1])
        cluster.order("dev", "kill", str(master))
        check_scans(cluster, "their master down", cluster.redis[master - 1])


if __name__ == "__main__":
    main()
