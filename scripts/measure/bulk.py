#!/usr/bin/env python3
"""Measures how long three idle nodes take to move all their data, in times of a backup in the same run.

The values are 200 random bytes. For comparison it also times a plain copy of the backup's bytes, and the full sync of a Redis replica.
It needs redis-cli and redis-server, and fails if a step has lost a key.
"""

import argparse
import contextlib
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
from local import Local, Redis  # type: ignore[import-not-found, unused-ignore]

VALUE_BYTES = 200
TIMEOUT_S = 3600


def write_commands(path: Path, keys: int) -> None:
    with path.open("wb") as file:
        for number in range(keys):
            file.write(b"*3\r\n$3\r\nSET\r\n$14\r\nkey:%010d\r\n$%d\r\n%s\r\n" % (number, VALUE_BYTES, os.urandom(VALUE_BYTES)))


def pipe(commands: Path, port: int) -> None:
    with commands.open("rb") as file:
        words = ["redis-cli", "-p", str(port), "--pipe", "--pipe-timeout", str(TIMEOUT_S)]
        subprocess.run(words, stdin=file, stdout=subprocess.DEVNULL, check=True)


def scan(redis: Redis) -> int:
    cursor, found = b"0", 0
    while True:
        cursor, keys = redis.ask("SCAN", cursor)
        found += len(keys)
        if cursor == b"0":
            return found


def copy(source: Path, target: Path) -> None:
    shutil.copytree(source, target)
    os.sync()


def lose_all_disks(cluster: Local) -> None:
    for node in range(cluster.size):
        cluster.order("dev", "kill", str(node))
        shutil.rmtree(cluster.directory / "gramme-dev" / f"node-{node}" / "data")
    for node in range(cluster.size):
        cluster.order("dev", "start", str(node))


def wait_until(is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        with contextlib.suppress(ConnectionError):
            if is_done():
                return
        if time.monotonic() > deadline:
            sys.exit("redis-server has not answered as expected")
        time.sleep(0.02)


@contextlib.contextmanager
def redis_server(directory: Path) -> Iterator[int]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    directory.mkdir()
    flags = f"--port {port} --bind 127.0.0.1 --repl-diskless-sync-delay 0 --dir {directory}"
    with subprocess.Popen(["redis-server", *flags.split(), "--save", ""], stdout=subprocess.DEVNULL) as process:
        try:
            wait_until(lambda: Redis(port).ask("PING") == b"PONG")
            yield port
        finally:
            process.kill()


def sync_replica(replica: Redis, master_port: int) -> None:
    replica.ask("REPLICAOF", "127.0.0.1", master_port)
    wait_until(lambda: b"master_link_status:up" in replica.ask("INFO", "replication"))


class Timings:
    def __init__(self) -> None:
        self.seconds: dict[str, float] = {}

    def measure(self, name: str, step: Callable[[], object], expected: object = None) -> None:
        began = time.monotonic()
        result = step()
        self.seconds[name] = time.monotonic() - began
        print(f"{name}: {self.seconds[name]:.3f} s", file=sys.stderr, flush=True)
        if expected is not None and result != expected:
            sys.exit(f"{name} has returned {result} instead of {expected}")

    def print(self) -> None:
        print(f"{'':<28}{'seconds':>9}{'of the backup':>15}")
        for name, seconds in self.seconds.items():
            print(f"{name:<28}{seconds:>9.3f}{seconds / self.seconds['backup create']:>15.2f}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keys", type=int, default=1_000_000, help="(default: 1000000)")
    parser.add_argument("--engine", default="log", help="(default: log)")
    options = parser.parse_args()
    keys, timings = options.keys, Timings()
    with tempfile.TemporaryDirectory(prefix="gramme-bulk-") as name:
        directory = Path(name)
        commands, backup, own_backup = directory / "commands", directory / "backup", directory / "own-backup"
        write_commands(commands, keys)
        with Local(engine=options.engine) as cluster:
            timings.measure("redis-cli --pipe", lambda: pipe(commands, cluster.redis[0]))
            redis = Redis(cluster.redis[0], TIMEOUT_S)
            timings.measure("RANDOMKEY", lambda: redis.ask("RANDOMKEY") is not None, True)
            timings.measure("DBSIZE", lambda: redis.ask("DBSIZE"), keys)
            timings.measure("a full SCAN", lambda: scan(redis), keys)
            timings.measure("backup create", lambda: cluster.order("backup", "create", str(backup)))
            cluster.order("dev", "add")
            plan = cluster.plan()
            timings.measure("a fourth node joins", lambda: cluster.order("cluster", "commit", plan, "--wait"))
            timings.measure("DBSIZE after the join", lambda: redis.ask("DBSIZE"), keys)
        with Local(engine=options.engine) as cluster:
            timings.measure("restore --anew", lambda: cluster.order("restore", str(backup), "--anew"))
            redis = Redis(cluster.redis[0], TIMEOUT_S)
            timings.measure("DBSIZE after the restore", lambda: redis.ask("DBSIZE"), keys)
            cluster.order("backup", "create", str(own_backup))
            timings.measure("FLUSHDB", lambda: redis.ask("FLUSHDB"))
            timings.measure("DBSIZE after the flush", lambda: redis.ask("DBSIZE"), 0)
            lose_all_disks(cluster)
            timings.measure("restore onto empty disks", lambda: cluster.order("restore", str(own_backup)))
            timings.measure("DBSIZE at the end", lambda: Redis(cluster.redis[0], TIMEOUT_S).ask("DBSIZE"), keys)
        shutil.rmtree(own_backup)
        os.sync()
        timings.measure("a plain copy of the backup", lambda: copy(backup, directory / "copy"))
        with redis_server(directory / "master") as master, redis_server(directory / "replica") as replica:
            pipe(commands, master)
            timings.measure("a Redis replica's full sync", lambda: sync_replica(Redis(replica), master))
    timings.print()


if __name__ == "__main__":
    main()
