#!/usr/bin/env python3
"""Measures the p99 latency of clients while a fourth node joins three.

During the join, rounds with running transfers alternate with rounds in which they are paused. That separates the cost of the transfers from
that of writing to two layouts. The last rounds show how long latency stays high after the join. It needs redis-cli.
"""

import argparse
import contextlib
import json
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from bulk import pipe, write_commands

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
from local import Local  # type: ignore[import-not-found, unused-ignore]

BENCH = ["bench", "--keys", "5000", "--clients", "16"]


def p99_ms(cluster: Local, rate: int) -> tuple[float, float]:
    """Returns the p99 of reads and of writes in one round."""
    result = json.loads(cluster.order(*BENCH, "--rate", str(rate), "--seconds", "3", "--no-fill", "--json"))
    return result["reads"]["p99_us"] / 1000, result["writes"]["p99_us"] / 1000


@contextlib.contextmanager
def in_background(cluster: Local, *words: str) -> Iterator["subprocess.Popen[bytes]"]:
    command = [cluster.gramme, *words, "--node", cluster.nodes[0]]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        try:
            yield process
        finally:
            process.kill()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keys", type=int, default=1_000_000, help="(default: 1000000)")
    parser.add_argument("--rate", type=int, default=1000, help="requests per second (default: 1000)")
    parser.add_argument("--rounds", type=int, default=5, help="(default: 5)")
    options = parser.parse_args()
    rounds: dict[str, list[tuple[float, float]]] = {}

    def measure(name: str) -> None:
        rounds.setdefault(name, []).append(p99_ms(cluster, options.rate))
        print(f"{name}: {rounds[name][-1]}", file=sys.stderr, flush=True)

    with tempfile.TemporaryDirectory(prefix="gramme-join-") as name, Local() as cluster:
        write_commands(Path(name) / "commands", options.keys)
        pipe(Path(name) / "commands", cluster.redis[0])
        cluster.order(*BENCH, "--seconds", "5")
        cluster.order("dev", "add")
        for _ in range(options.rounds):
            measure("before")
        # Without a client between the rounds, the transfers would finish at full speed.
        light_load = [*BENCH[:3], "--clients", "3", "--rate", "100", "--seconds", "3600", "--no-fill"]
        with in_background(cluster, "cluster", "commit", cluster.plan(), "--wait") as commit:
            with in_background(cluster, *light_load):
                for _ in range(options.rounds):
                    measure("transfers run")
                    cluster.order("transfers", "pause")
                    measure("transfers are paused")
                    cluster.order("transfers", "resume")
                if commit.poll() is not None:
                    sys.exit("the join has ended before the last round: use more keys or fewer rounds")
            if commit.wait():
                sys.exit("the join has failed")
        for _ in range(options.rounds):
            measure("after")
    print(f"{'median p99, ms':<24}{'reads':>8}{'writes':>8}")
    for name, results in rounds.items():
        reads, writes = (statistics.median(column) for column in zip(*results, strict=True))
        print(f"{name:<24}{reads:>8.2f}{writes:>8.2f}")


if __name__ == "__main__":
    main()
