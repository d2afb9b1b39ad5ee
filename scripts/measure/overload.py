#!/usr/bin/env python3
"""Offers three nodes more writes than they can serve, from clients that time out and retry, and checks the aims of docs/overload.md.

The nodes share the first core, and the clients have the last. One Redis with `appendfsync always` gets the same test, if it is installed.
Build the clients first: cargo build --release -p gramme-bench --example impatient

A shared machine's speed can halve within a run. To compare two builds, use --beside, which runs both at the same time on the same cores.
"""

import argparse
import json
import os
import re
import resource
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

SCRIPTS = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(SCRIPTS))
from local import Local  # type: ignore[import-not-found, unused-ignore]


class Stage(NamedTuple):
    #: Relative to the peak.
    offered: float
    timeout_ms: int
    #: The least goodput, in percent of the peak.
    aim: float


class Result(NamedTuple):
    peak: int
    #: For each stage, the successes of each second in percent of the peak.
    seconds: list[list[float]]
    #: How many keys had an older value than was acknowledged.
    stale: int
    #: How many could not be read afterwards.
    unread: int

    def goodput(self, stage: int) -> float:
        return statistics.mean(self.seconds[stage][SETTLING_S:])


STAGES = [Stage(0.5, 1000, 49.5), Stage(1.5, 1000, 85), Stage(3, 500, 85), Stage(10, 500, 60), Stage(0.5, 500, 49.5)]
SETTLING_S = 2
MEMORY_MB = 256
MEMORY = "memory_percent"
WORKLOADS = ["set", "hset", "script", "http", "strict"]
#: The peak is the best result of closed loops with so many clients.
PEAK_CLIENTS = (256, 1000)
CORES = sorted(os.sched_getaffinity(0))
COLOURS = ["#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#666666"]


def measure(workload: str, ports: list[int], options: argparse.Namespace, barrier: threading.Barrier) -> Result:
    """The `barrier` keeps this in step with the measurements that run beside it."""

    def run(clients: int, stages: list[str]) -> list[dict[str, int]]:
        barrier.wait(timeout=120)
        command = ["taskset", "-c", str(CORES[-1]), options.generator, workload, str(clients), ",".join(map(str, ports)), *stages]
        return [json.loads(line) for line in subprocess.check_output(command, text=True).splitlines()]

    def closed_loop(clients: int) -> float:
        return statistics.mean(line["successes"] for line in run(clients, ["0:4:10000"])[1:-1])

    first_peak, best_clients = max((closed_loop(clients), clients) for clients in PEAK_CLIENTS)
    stages = [f"{round(first_peak * stage.offered)}:{options.seconds}:{stage.timeout_ms}" for stage in STAGES]
    # The kernel retransmits the writes of clients that have left. Under load, newer writes would hide those.
    quiet = f"1:{options.quiet_seconds}:500"
    *lines, last = run(options.clients // barrier.parties, [*stages, quiet])
    lines = lines[: len(STAGES) * options.seconds]
    if options.verbose:
        print(*lines, sep="\n", file=sys.stderr)
    # A machine's speed drifts, so the overload lies between two measurements of the peak.
    peak = round((first_peak + closed_loop(best_clients)) / 2)
    # Below the peak, the successes are compared with what was offered.
    references = [first_peak if stage.offered < 1 else peak for stage in STAGES for _ in range(options.seconds)]
    percentages = [100 * line["successes"] / reference for line, reference in zip(lines, references, strict=True)]
    return Result(peak, [percentages[first : first + options.seconds] for first in range(0, len(lines), options.seconds)], last["stale"], last["unread"])


def measure_builds(workload: str, options: argparse.Namespace) -> list[tuple[Result, dict[str, int]]]:
    """Measures this build, and the other one at the same time."""
    with ExitStack() as stack, ThreadPoolExecutor() as pool:
        clusters = [Local()]
        if options.beside:
            clusters.append(Local())
            clusters[-1].gramme = str(options.beside.resolve())
        for cluster in clusters:
            stack.enter_context(cluster).order("bucket", "set", "default", "mode=lww")
            if workload == "strict":
                cluster.make_strict()
        barrier = threading.Barrier(len(clusters))
        return list(pool.map(lambda cluster: measure_cluster(cluster, workload, options, barrier), clusters))


def measure_cluster(cluster: Local, workload: str, options: argparse.Namespace, barrier: threading.Barrier) -> tuple[Result, dict[str, int]]:
    """Also returns how often the nodes have counted each event, and their peak memory."""
    ports = [int(node.rpartition(":")[2]) for node in cluster.nodes] if workload == "http" else cluster.redis
    result, events = measure("set" if workload == "strict" else workload, ports, options, barrier), dict[str, int]()
    events[MEMORY] = peak_memory_percent(cluster)
    for node in cluster.nodes:
        with urllib.request.urlopen(f"{node}/metrics", timeout=10) as response:
            for name, count in re.findall(r'^gramme_events_total\{.*event="(\w+)".* (\d+)$', response.read().decode(), re.MULTILINE):
                events[name] = events.get(name, 0) + int(count)
    return result, events


def peak_memory_percent(cluster: Local) -> int:
    """Returns the most resident memory that any node has had, relative to its limit."""
    processes = [Path(f"/proc/{node['pid']}/status").read_text() for node in json.loads(cluster.order("dev", "status", "--json"))["nodes"]]
    return max(100 * int(kib) // (MEMORY_MB << 10) for text in processes for kib in re.findall(r"VmHWM:\s*(\d+)", text))


@contextmanager
def slow_disks(kb_per_s: int | None) -> Iterator[None]:
    """Limits the write bandwidth of each process that starts meanwhile."""
    with tempfile.TemporaryDirectory() as directory:
        if kb_per_s:
            library = f"{directory}/slow_disk.so"
            subprocess.check_call(["cc", "-O2", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("slow_disk.c"), "-ldl"])
            os.environ.update(LD_PRELOAD=library, GRAMME_DISK_BYTES_PER_S=str(1000 * kb_per_s))
        yield


@contextmanager
def synced_redis() -> Iterator[int]:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    flags = f"--port {port} --bind 127.0.0.1 --appendonly yes --appendfsync always --tcp-backlog 4096".split()
    with tempfile.TemporaryDirectory() as directory, subprocess.Popen(["redis-server", *flags], cwd=directory, stdout=subprocess.DEVNULL) as redis:
        try:
            time.sleep(1)
            yield port
        finally:
            redis.kill()


def draw(results: dict[str, Result]) -> str:
    """Draws the goodput of each second, as the offered load rises and falls."""
    left, top, width, height = 60, 60, 750, 240
    stage_width = width / len(STAGES)
    parts = [
        '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 830 350" font-family="sans-serif" font-size="12">',
        '<rect width="100%" height="100%" fill="white"/>',
        f'<text x="{left}" y="18" font-size="14">Successes in each second, relative to the peak</text>',
    ]
    for percent in range(0, 151, 50):
        y = top + height * (1 - percent / 150)
        parts.append(f'<path d="M{left} {y:.0f}h{width}" stroke="#ddd"/><text x="{left - 6}" y="{y + 4:.0f}" text-anchor="end">{percent} %</text>')
    for number, stage in enumerate(STAGES):
        x, label = left + number * stage_width, f"{stage.offered:g} times the peak"
        parts.append(f'<path d="M{x:.0f} {top}v{height}" stroke="#ddd"/>')
        parts.append(f'<text x="{x + stage_width / 2:.0f}" y="{top + height + 18}" text-anchor="middle">{label}</text>')
    for number, (name, result) in enumerate(results.items()):
        values, colour = [value for stage in result.seconds for value in stage], COLOURS[number]
        places = [(left + width * (second + 0.5) / len(values), top + height * (1 - min(value, 150) / 150)) for second, value in enumerate(values)]
        points = " ".join(f"{x:.0f},{y:.0f}" for x, y in places)
        parts.append(f'<polyline fill="none" stroke="{colour}" stroke-width="1.5" points="{points}"/>')
        parts.append(f'<text x="{left + 80 * number}" y="40" fill="{colour}">{name}</text>')
    return "\n".join([*parts, "</svg>\n"])


def misses(result: Result, events: dict[str, int]) -> list[str]:
    found = [f"{result.goodput(at):.0f} % at {stage.offered:g} times" for at, stage in enumerate(STAGES) if result.goodput(at) < stage.aim]
    found += [f"{events[name]} {name}" for name in ("relay_chosen", "deposed") if events.get(name)]
    found += [f"{events[MEMORY]} % of the memory limit"] if events[MEMORY] >= 100 else []
    return found + [f"{count} {state} keys" for state, count in (("stale", result.stale), ("unread", result.unread)) if count]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--workload", action="append", choices=[*WORKLOADS, "redis"], help="default: all")
    parser.add_argument("--clients", type=int, default=8000)
    parser.add_argument("--seconds", type=int, default=6, help="of each stage")
    parser.add_argument("--quiet-seconds", type=int, default=12, help="between the last stage and the check of all keys")
    parser.add_argument("--disk", type=int, metavar="KB_PER_S", help="limit each node's disk to this write rate, and leave out Redis")
    parser.add_argument("--beside", type=Path, metavar="PROGRAM", help="run another build at the same time; each gets half of the clients")
    parser.add_argument("--generator", default=str(SCRIPTS.parent / "target/release/examples/impatient"))
    parser.add_argument("--chart", type=Path, help="write an SVG chart to this file")
    parser.add_argument("--verbose", action="store_true", help="also print the errors and timeouts of each second")
    parser.add_argument("--json", action="store_true", help="print each workload's result as a line of JSON")
    options = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    os.sched_setaffinity(0, CORES[:1])
    os.environ.update(GRAMME_SERVER__SHARDS="1", GRAMME_STORAGE__MEMORY_MB=str(MEMORY_MB))
    with slow_disks(options.disk):
        return measure_all(options)


def measure_all(options: argparse.Namespace) -> int:
    results, has_missed = {}, False
    if not options.json:
        print("workload    peak/s" + "".join(f"{stage.offered:>6g}x" for stage in STAGES) + "  missed")
    for workload in options.workload or [*WORKLOADS, *(["redis"] if shutil.which("redis-server") and not options.disk else [])]:
        if workload == "redis":
            with synced_redis() as port:
                measured = [(measure("set", [port], options, threading.Barrier(1)), dict[str, int]())]
        else:
            measured = measure_builds(workload, options)
        results[workload] = measured[0][0]
        for is_other, (result, events) in zip((False, True), measured, strict=False):
            missed = [] if workload == "redis" else misses(result, events)
            has_missed = has_missed or (bool(missed) and not is_other)
            row = f"{'  other' if is_other else workload:<10}{result.peak:>8}" + "".join(f"{result.goodput(at):>5.0f} %" for at in range(len(STAGES)))
            report = {"workload": workload, "is_other": is_other, **result._asdict(), "events": events, "missed": missed}
            print(json.dumps(report) if options.json else f"{row}  {', '.join(missed)}", flush=True)
    if options.chart:
        options.chart.write_text(draw(results))
    return int(has_missed)


if __name__ == "__main__":
    sys.exit(main())
