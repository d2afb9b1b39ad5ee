#!/usr/bin/env python3
"""Runs large commands, and measures how long they make the SETs of another database wait, in CPU time of the busiest shard."""

import argparse
import json
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
from local import Local, Redis, Refused  # type: ignore[import-not-found, unused-ignore]


def shard_threads(cluster: Local) -> list[Path]:
    nodes = json.loads(cluster.order("dev", "status", "--json"))["nodes"]
    threads = [thread for node in nodes for thread in Path(f"/proc/{node['pid']}/task").iterdir()]
    return [thread for thread in threads if "shard" in (thread / "comm").read_text()]


def cpu_ms(threads: list[Path]) -> list[float]:
    return [int((thread / "schedstat").read_text().split()[0]) / 1e6 for thread in threads]


def encode(*words: object) -> bytes:
    """Encodes a command ahead of time, so that this process is free to time the SETs."""
    parts = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts)


def measure(name: str, command: bytes, heavy: Redis, lights: list[Redis], threads: list[Path]) -> None:
    """Sends SETs until three seconds after the command's reply, since its replication goes on."""

    def run() -> None:
        heavy.socket.sendall(command)
        heavy.hear()
        time.sleep(3)

    waits: list[float] = []
    failures = 0
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(run)
        while not running.done():
            before = cpu_ms(threads)
            try:
                lights[len(waits) % len(lights)].ask("SET", f"light:{len(waits) % 50}", "x")
            except Refused:
                failures += 1
            waits.append(max(after - start for start, after in zip(before, cpu_ms(threads), strict=True)))
            time.sleep(0.005)
        running.result()
    print(f"{name:<24} {max(waits):4.0f} ms, {failures} of {len(waits)} SETs failed", flush=True)


def main() -> None:
    options = argparse.ArgumentParser(description=__doc__)
    options.add_argument("--strict", action="store_true", help="run the large commands in a strict bucket")
    options.add_argument("--elements", type=int, default=100_000, help="the size of the sorted set")
    options.add_argument("--keys", type=int, default=10_000, help="the keys of the MSET")
    given = options.parse_args()
    os.environ["GRAMME_SERVER__SHARDS"] = "1"
    with Local() as cluster:
        if given.strict:
            cluster.make_strict()
        heavy, lights = Redis(cluster.redis[0], timeout=300), [Redis(port) for port in cluster.redis]
        for light in lights:
            light.ask("SELECT", 2)
        for first in range(0, given.elements, 1000):
            heavy.ask("ZADD", "scores", *(word for n in range(first, first + 1000) for word in (n, f"m{n}")))
        commands = {
            "ZUNIONSTORE": encode("ZUNIONSTORE", "copy", 1, "scores"),
            "RESTORE": encode("RESTORE", "restored", 0, heavy.ask("DUMP", "scores")),
            "DEL of that collection": encode("DEL", "copy"),
            "MSET": encode("MSET", *(word for n in range(given.keys) for word in (f"key:{n}", "x" * 100))),
        }
        time.sleep(2)
        for name, command in commands.items():
            measure(name, command, heavy, lights, shard_threads(cluster))


if __name__ == "__main__":
    main()
