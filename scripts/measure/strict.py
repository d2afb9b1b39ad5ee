#!/usr/bin/env python3
"""Compares a strict bucket with an ordinary one, and with etcd if that is installed. Two clusters of three nodes take turns."""

import argparse
import json
import shutil
import statistics
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

SCRIPTS = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(SCRIPTS))
from local import Local  # type: ignore[import-not-found, unused-ignore]

WORKLOADS = {
    "get": "--no-fill --reads 100",
    "set": "--no-fill --reads 0",
    "incr": "--commands incr",
    "script": "--commands script",
    "pipeline": "--no-fill --pipeline 16",
}
KEYS = 20_000
IDLE_SECONDS = 10


class Result(NamedTuple):
    per_second: float
    cpu_us: float
    median_us: float


def bench(cluster: Local, flags: str, clients: int, seconds: int) -> Result:
    common = f"--pid {cluster.running.pid} --seconds {seconds} --clients {clients} --keys {KEYS} --json"
    report = json.loads(cluster.order("bench", *common.split(), *flags.split()))
    report = report[0] if isinstance(report, list) else report
    if report["failed"]:
        sys.exit(f"{report['failed']} operations have failed in: gramme bench {flags}")
    median_us = max(report[kind]["p50_us"] for kind in ("latency", "reads", "writes") if report.get(kind))
    return Result(report["done_per_second"], report["cpu_us"], median_us)


def cpu_seconds(cluster: Local) -> float:
    parents = Path(f"/proc/{cluster.running.pid}/task").iterdir()
    pids = [pid for task in parents for pid in (task / "children").read_text().split()]
    tasks = [task for pid in pids for task in Path(f"/proc/{pid}/task").iterdir()]
    return sum(int((task / "schedstat").read_text().split()[0]) for task in tasks) / 1e9


def print_idle(ordinary: Local, strict: Local) -> None:
    time.sleep(IDLE_SECONDS / 2)
    before = [cpu_seconds(ordinary), cpu_seconds(strict)]
    time.sleep(IDLE_SECONDS)
    without, with_group = (100 * (cpu_seconds(cluster) - old) / IDLE_SECONDS / 3 for cluster, old in zip((ordinary, strict), before, strict=True))
    print(f"idle: {with_group:.2f} % of a core per node, and {without:.2f} % without a strict bucket")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3, help="(default: 3)")
    parser.add_argument("--seconds", type=int, default=1, help="(default: 1)")
    options = parser.parse_args()
    with Local() as ordinary, Local() as strict:
        strict.make_strict()
        print_idle(ordinary, strict)
        for cluster in (ordinary, strict):
            bench(cluster, "--spread uniform", 33, 1)
        print(f"{'strict, ordinary, ratio':<23}{'operations a second':>23}{'server CPU, us':>23}{'median latency, us':>23}")
        for clients in (33, 1):
            for name, flags in WORKLOADS.items():
                turns = [[bench(cluster, flags, clients, options.seconds) for cluster in (strict, ordinary)] for _ in range(options.rounds)]
                row = f"{name:<12}{clients:>3} clients"
                for figure in range(len(Result._fields)):
                    ratio = statistics.median(one[figure] / other[figure] for one, other in turns)
                    medians = [statistics.median(turn[side][figure] for turn in turns) for side in (0, 1)]
                    row += f"{medians[0]:>9.0f}{medians[1]:>8.0f}{ratio:>6.2f}"
                print(row, flush=True)
    if not shutil.which("etcd"):
        print("skipped etcd: it is not installed", file=sys.stderr)
        return
    for clients, reads in [(33, 100), (33, 0), (1, 100), (1, 0)]:
        flags = f"--clients {clients} --reads {reads} --keys {KEYS} --seconds {options.rounds * options.seconds}"
        subprocess.run([sys.executable, SCRIPTS / "beside-etcd.py", *flags.split()], check=True)


if __name__ == "__main__":
    main()
