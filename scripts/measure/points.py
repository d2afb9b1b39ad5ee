#!/usr/bin/env python3
"""Measures what restore points cost at a fixed rate of writes: the nodes' CPU time, failed requests, and how long writes wait."""

import argparse
import json
import statistics
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
from local import Local  # type: ignore[import-not-found, unused-ignore]


def cpu_ms(cluster: Local) -> float:
    """Returns the CPU time that the nodes have used so far."""
    children = Path(f"/proc/{cluster.running.pid}/task").glob("*/children")
    threads = (stat for file in children for pid in file.read_text().split() for stat in Path(f"/proc/{pid}/task").glob("*/schedstat"))
    return sum(int(stat.read_text().split()[0]) for stat in threads) / 1e6


def bench_flags(options: argparse.Namespace, seconds: int) -> list[str]:
    return f"bench --rate {options.rate} --seconds {seconds} --keys {options.written_keys} --reads 0 --spread uniform --no-fill --json".split()


def store_point(cluster: Local) -> dict[str, Any]:
    return dict(json.loads(cluster.order("backup", "follow", "points", "--once", "--json")))


def measure_point(cluster: Local, options: argparse.Namespace) -> str:
    """Writes for one interval, and then stores its point while no client is active."""
    began = cpu_ms(cluster)
    cluster.order(*bench_flags(options, options.every))
    written = cpu_ms(cluster)
    point = store_point(cluster)
    point_ms = cpu_ms(cluster) - written
    return f"a point of {point['records']} changes takes {point_ms:.0f} ms of CPU, {point_ms / (written - began):.1%} of what their writes took"


def measure_holds(cluster: Local, options: argparse.Namespace) -> str:
    """Stores a point every second under load."""
    command = [cluster.gramme, "backup", "follow", "points", "--every", "1s", "--json", "--node", cluster.nodes[0]]
    with subprocess.Popen(command, cwd=cluster.directory, stdout=subprocess.PIPE) as follower:
        report = json.loads(cluster.order(*bench_flags(options, 20)))
        follower.terminate()
        holds = [json.loads(line)["hold_ms"] for line in follower.stdout or ()]
    return f"{len(holds)} holds: median {statistics.median(holds):.1f} ms, longest {max(holds):.1f} ms; {report['failed']} requests failed"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", default="100000,1000000", help="the keys at rest (default: 100000,1000000)")
    parser.add_argument("--written-keys", type=int, default=100_000, help="how many of them are written (default: 100000)")
    parser.add_argument("--rate", type=int, default=2000, help="writes a second (default: 2000)")
    parser.add_argument("--every", type=int, default=60, help="the seconds between two points (default: 60)")
    parser.add_argument("--rounds", type=int, default=1, help="how many such points to measure (default: 1)")
    options = parser.parse_args()
    with Local() as cluster:
        for keys in options.keys.split(","):
            cluster.order("bench", "--keys", keys, "--seconds", "1", "--pipeline", "16")
            time.sleep(5)
            store_point(cluster)
            for _ in range(options.rounds):
                print(f"{keys} keys: {measure_point(cluster, options)}", flush=True)
            print(f"{keys} keys: {measure_holds(cluster, options)}", flush=True)


if __name__ == "__main__":
    main()
