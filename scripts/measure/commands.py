#!/usr/bin/env python3
"""Measures what a Redis command costs the servers: CPU, messages between nodes, wake-ups, system calls and syncs.

Each workload is compared with a SET of the same round. With --other, a second build takes turns with this one. System calls are counted
in a round of their own, and only if `perf` can do that.
"""

import argparse
import contextlib
import json
import shutil
import signal
import statistics
import subprocess
import sys
import urllib.request
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
from local import Local  # type: ignore[import-not-found, unused-ignore]

WORKLOADS = {
    **{name: f"--commands {name}" for name in ("set", "incr-many", "hset-many", "set-nx", "incr", "app")},
    "get-set": "--no-fill",
    "pipeline": "--no-fill --pipeline 16",
}


class Cost(NamedTuple):
    """The figures of one turn. All but the first are per operation, and summed over the nodes."""

    per_second: float
    cpu_us: float
    messages: float
    wakeups: float
    syncs: float


def processes(cluster: Local) -> list[str]:
    tasks = Path(f"/proc/{cluster.running.pid}/task").iterdir()
    return [pid for task in tasks for pid in (task / "children").read_text().split()]


def metric(cluster: Local, name: str) -> float:
    total = 0.0
    for node in cluster.nodes:
        with urllib.request.urlopen(f"{node}/metrics") as reply:
            total += sum(float(line.split()[-1]) for line in reply.read().decode().splitlines() if line.startswith(name))
    return total


def counters(cluster: Local) -> tuple[float, float, float]:
    """Returns how many messages, wake-ups and syncs the nodes have had."""
    statuses = [task / "status" for pid in processes(cluster) for task in Path(f"/proc/{pid}/task").iterdir()]
    lines = [line for status in statuses for line in status.read_text().splitlines()]
    wakeups = sum(int(line.split()[1]) for line in lines if line.startswith("voluntary_ctxt_switches"))
    return metric(cluster, "gramme_messages_sent_total"), wakeups, metric(cluster, "gramme_fsync_duration_seconds_count")


def bench(cluster: Local, workload: str, options: argparse.Namespace) -> tuple[float, float]:
    """Returns the operations per second, and the servers' CPU for each."""
    flags = f"--pid {cluster.running.pid} --seconds {options.seconds} --clients {options.clients} --keys {options.keys} --json"
    report = json.loads(cluster.order("bench", *flags.split(), *workload.split()))
    report = report[0] if isinstance(report, list) else report
    if report["failed"]:
        sys.exit(f"{report['failed']} operations have failed in: gramme bench {workload}")
    return report["done_per_second"], report["cpu_us"]


def measure(cluster: Local, workload: str, options: argparse.Namespace, seed: int) -> Cost:
    before = counters(cluster)
    per_second, cpu_us = bench(cluster, f"{workload} --seed {seed}", options)
    operations = per_second * options.seconds
    return Cost(per_second, cpu_us, *((new - old) / operations for new, old in zip(counters(cluster), before, strict=True)))


def system_calls(cluster: Local, workload: str, options: argparse.Namespace) -> str:
    if not shutil.which("perf"):
        return "-"
    command = ["perf", "stat", "-x", ",", "-e", "raw_syscalls:sys_enter", "-p", ",".join(processes(cluster))]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as perf:
        per_second, _ = bench(cluster, workload, options)
        perf.send_signal(signal.SIGINT)
        count = perf.communicate()[1].strip().split(",")[0]
    return f"{int(count) / per_second / options.seconds:.1f}" if count.isdigit() else "-"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--other", type=Path, action="append", default=[], help="another build; may be repeated")
    parser.add_argument("--only", action="append", choices=WORKLOADS, help="only SET and this workload; may be repeated")
    for name, default in {"rounds": 5, "seconds": 2, "nodes": 3, "clients": 33, "keys": 100_000}.items():
        parser.add_argument(f"--{name}", type=int, default=default, help=f"(default: {default})")
    options = parser.parse_args()
    workloads = {name: flags for name, flags in WORKLOADS.items() if name in ["set", *(options.only or WORKLOADS)]}
    clusters = {name: Local(options.nodes) for name in ["this build", *map(str, options.other)]}
    own = clusters["this build"].gramme
    for path in options.other:
        clusters[str(path)].gramme = str(path.resolve())
    with contextlib.ExitStack() as stack:
        for cluster in clusters.values():
            # All get their load from this build, since older ones lack some workloads.
            stack.enter_context(cluster).gramme = own
            bench(cluster, "--spread uniform", options)
        costs: dict[tuple[str, str], list[Cost]] = {}
        for number in range(options.rounds):
            print(f"round {number + 1} of {options.rounds}", file=sys.stderr, flush=True)
            for name, flags in workloads.items():
                for build, cluster in clusters.items():
                    costs.setdefault((build, name), []).append(measure(cluster, flags, options, number))
        for build, cluster in clusters.items():
            print(f"{build}\n{'':<11}{'per second':>11}{'CPU, us':>9}{'of a SET':>10}{'messages':>10}{'wake-ups':>10}{'syncs':>7}{'system calls':>14}")
            for name, flags in workloads.items():
                cost = Cost(*map(statistics.median, zip(*costs[build, name], strict=True)))
                pairs = zip(costs[build, name], costs[build, "set"], strict=True)
                ratio = statistics.median(one.cpu_us / baseline.cpu_us for one, baseline in pairs)
                figures = f"{cost.per_second:>11.0f}{cost.cpu_us:>9.1f}{ratio:>10.2f}{cost.messages:>10.2f}{cost.wakeups:>10.2f}"
                print(f"{name:<11}{figures}{cost.syncs:>7.2f}{system_calls(cluster, flags, options):>14}", flush=True)


if __name__ == "__main__":
    main()
