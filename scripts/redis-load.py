#!/usr/bin/env python3
"""Sends Redis commands to nodes that are being restarted, until a file appears, and checks every reply.

    scripts/redis-load.py STOP_FILE PORT...

Each client starts at another node and has keys of its own, so it knows each reply in advance. All clients also add to one counter and
one list. If a connection breaks, its client goes on with new keys. Like a load balancer, it uses a node only once that answers a GET.
After that, any error or wrong reply is a failure: it is printed to stderr, and the exit code is 1.
"""

import itertools
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import local

Redis: Any = local.Redis
CLIENTS = 6
TRANSFER = "redis.call('DECR', KEYS[1]) return redis.call('INCR', KEYS[2])"
Step = tuple[tuple[object, ...], object]


@dataclass
class Counts:
    commands: int = 0
    reconnects: int = 0
    failures: int = 0
    # Of the additions to the shared keys, by key: how many were sent, and how many acknowledged.
    sent: dict[str, int] = field(default_factory=lambda: {"load:counter": 0, "load:list": 0})
    acknowledged: dict[str, int] = field(default_factory=lambda: {"load:counter": 0, "load:list": 0})


def steps(prefix: str) -> Iterator[Step]:
    """Yields commands with the replies that they must get, or with None for any reply that is no error."""
    for turn in itertools.count(1):
        value = str(turn).encode()
        yield ("SET", f"{prefix}:string", value), b"OK"
        yield ("GET", f"{prefix}:string"), value
        yield ("INCR", f"{prefix}:counter"), turn
        yield ("HSET", f"{prefix}:hash", turn, value), 1
        yield ("LPUSH", f"{prefix}:list", value), 1
        yield ("LPOP", f"{prefix}:list"), value
        yield ("EVAL", TRANSFER, 2, f"{prefix}:from", f"{prefix}:to"), turn
        yield ("MULTI",), b"OK"
        yield ("HLEN", f"{prefix}:hash"), b"QUEUED"
        yield ("GET", f"{prefix}:from"), b"QUEUED"
        yield ("SADD", f"{prefix}:set", value), b"QUEUED"
        yield ("EXEC",), [turn, b"-" + value, 1]
        yield ("INCR", "load:counter"), None
        yield ("LPUSH", "load:list", f"{prefix}:{turn}"), None


def use_connection(port: int, prefix: str, stop: Path, counts: Counts) -> None:
    """Sends commands until the run ends or one fails. Raises ConnectionError if the connection breaks."""
    redis = Redis(port)
    try:
        redis.ask("GET", "load:ready")
    except local.Refused as error:
        raise ConnectionRefusedError from error
    for command, expected in steps(prefix):
        if stop.exists():
            return
        if expected is None:
            counts.sent[str(command[1])] += 1
        try:
            reply = redis.ask(*command)
        except local.Refused as error:
            reply = error
        counts.commands += 1
        if isinstance(reply, local.Refused) or expected not in (None, reply):
            counts.failures += 1
            print(f"port {port}: {command} got {reply!r}, not {expected!r}", file=sys.stderr, flush=True)
            return
        if expected is None:
            counts.acknowledged[str(command[1])] += 1


def run_client(client: int, ports: list[int], stop: Path) -> Counts:
    counts = Counts()
    for connection in itertools.count():
        if stop.exists():
            break
        try:
            use_connection(ports[(client + connection) % len(ports)], f"load:{client}:{connection}", stop, counts)
        except ConnectionError:
            counts.reconnects += 1
            # Some clients wait for their node, so that they reach it as soon as it serves again.
            ports = ports[-1:] + ports[:-1] if client % 2 else ports
            time.sleep(0.05)
    return counts


def main() -> int:
    stop, ports = Path(sys.argv[1]), [int(port) for port in sys.argv[2:]]
    with ThreadPoolExecutor(CLIENTS) as clients:
        results = list(clients.map(lambda client: run_client(client, ports, stop), range(CLIENTS)))
    failures = sum(counts.failures for counts in results)
    for command, key in ("GET", "load:counter"), ("LLEN", "load:list"):
        least, most = sum(counts.acknowledged[key] for counts in results), sum(counts.sent[key] for counts in results)
        found = int(Redis(ports[0]).ask(command, key) or 0)
        if not 0 < least <= found <= most:
            failures += 1
            print(f"{key} has {found} additions, but {least} were acknowledged and {most} sent", file=sys.stderr)
    commands, reconnects = sum(counts.commands for counts in results), sum(counts.reconnects for counts in results)
    print(f"{commands} Redis commands, {failures} failures, {reconnects} connections broken or refused")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
