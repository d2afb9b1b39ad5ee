#!/usr/bin/env python3
"""Compares three nodes with a Redis that has two replicas, all of which sync every write.

It prints a table for YCSB A, B and F and an application's mix. With --svg it also draws p99.9 against throughput. The stores take
turns, and --other adds a second build. It needs Linux, and redis-server 7.2 or later for WAITAOF.
"""

import argparse
import contextlib
import itertools
import json
import math
import statistics
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from bulk import redis_server, wait_until

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
from local import Local, Redis  # type: ignore[import-not-found, unused-ignore]

WORKLOADS = {**{f"YCSB {letter}": f"--no-fill --ycsb {letter}" for letter in "ABF"}, "application": "--commands app"}
LOADS = (0.2, 0.4, 0.6, 0.8, 0.9)
COLOURS = ("#0072b2", "#d55e00")
Report = dict[str, Any]


@contextlib.contextmanager
def synced_redis(directory: Path) -> Iterator[str]:
    """Yields the flags of `gramme bench` for a master whose writes wait for its own disk and one replica's."""
    with contextlib.ExitStack() as stack:
        ports = [stack.enter_context(redis_server(directory / str(number))) for number in range(3)]
        servers = [Redis(port) for port in ports]
        for server in servers:
            server.ask("CONFIG", "SET", "appendonly", "yes", "appendfsync", "always")
        for replica in servers[1:]:
            replica.ask("REPLICAOF", "127.0.0.1", ports[0])
        wait_until(lambda: servers[0].ask("INFO", "replication").count(b"state=online") == len(servers) - 1)
        pids = [int(server.ask("INFO", "server").split(b"process_id:")[1].split()[0]) for server in servers]
        yield f"--redis 127.0.0.1:{ports[0]} --wait 1 --aof " + " ".join(f"--pid {pid}" for pid in pids)


@contextlib.contextmanager
def prompting_replicas(port: int) -> Iterator[None]:
    """Has a master ask its replicas for their progress every few milliseconds.

    A replica may reply to WAITAOF's request before it has synced, and unasked it reports only once a second. So the last writes of a round
    would wait that long.
    """
    master, is_done = Redis(port), threading.Event()

    def prompt() -> None:
        while not is_done.wait(0.005):
            master.ask("WAITAOF", 0, 3, 1)

    thread = threading.Thread(target=prompt)
    thread.start()
    try:
        yield
    finally:
        is_done.set()
        thread.join()


def thread_times(pid: int) -> dict[Path, int]:
    """Returns how many nanoseconds each thread of a process and of its children has run."""
    times: dict[Path, int] = {}
    for thread in Path(f"/proc/{pid}/task").glob("*"):
        with contextlib.suppress(OSError):  # it has ended
            times[thread] = int((thread / "schedstat").read_text().split()[0])
            for child in (thread / "children").read_text().split():
                times |= thread_times(int(child))
    return times


class Store:
    def __init__(self, cluster: Local, flags: str, options: argparse.Namespace) -> None:
        self.cluster, self.flags, self.seconds = cluster, f"{flags} --keys {options.keys} --json", options.seconds

    def thread_times(self) -> dict[Path, int]:
        pids = [int(pid) for flag, pid in itertools.pairwise(self.flags.split()) if flag == "--pid"]
        return {thread: ran for pid in pids for thread, ran in thread_times(pid).items()}

    def bench(self, flags: str, clients: int = 33, seconds: int | None = None) -> Report:
        words = f"bench {self.flags} {flags} --clients {clients} --seconds {seconds or self.seconds}".split()
        before = self.thread_times()
        if "--redis" in words:
            with prompting_replicas(int(words[words.index("--redis") + 1].rpartition(":")[2])):
                output = run(self.cluster.gramme, words)
        else:
            output = self.cluster.order(*words)
        used = [ran - before.get(thread, 0) for thread, ran in self.thread_times().items()]
        report = json.loads(output)
        result: Report = report[0] if isinstance(report, list) else report
        latencies = [result[kind] for kind in ("latency", "reads", "writes") if kind in result]
        busiest_us = result["cpu_us"] and result["cpu_us"] * max(used) / sum(used)
        return {**result, "busiest_us": busiest_us, "p999_ms": max(latency["p999_us"] for latency in latencies) / 1000}


def run(program: str, words: list[str]) -> str:
    return subprocess.run([program, *words], check=True, capture_output=True, text=True).stdout


def medians(reports: list[Report], *figures: str) -> list[float]:
    """A round has no CPU figure if one of its processes has ended, as when Redis rewrites its log."""
    return [statistics.median(report[figure] for report in reports if report[figure] is not None) for figure in figures]


def take_turns(stores: dict[str, Store], flags: dict[str, str], rounds: int) -> dict[str, list[Report]]:
    reports: dict[str, list[Report]] = {name: [] for name in stores}
    for _ in range(rounds):
        for name, store in stores.items():
            reports[name].append(store.bench(flags[name]))
            if reports[name][-1]["failed"]:
                sys.exit(f"operations have failed at {name}, in: gramme bench {flags[name]}")
    return reports


def draw(curves: dict[str, list[list[float]]]) -> str:
    """Returns a chart of the points (operations per second, p99.9 in ms), with a logarithmic axis from 1 to 1,000 ms."""
    step = 10 ** math.floor(math.log10(max(rate for points in curves.values() for rate, _ in points) / 2))
    steps = math.ceil(max(rate for points in curves.values() for rate, _ in points) / step)

    def place(rate: float, ms: float) -> tuple[int, int]:
        return round(60 + 560 * rate / step / steps), round(300 - 86 * math.log10(min(max(ms, 1), 1000)))

    parts = ['<rect width="640" height="350" fill="white"/>', '<text x="60" y="22">YCSB A: p99.9 in ms, by operations per second</text>']
    for ms in (1, 10, 100, 1000):
        y = place(0, ms)[1]
        parts += [f'<path d="M60 {y}H620" stroke="#ddd"/>', f'<text x="52" y="{y + 4}" text-anchor="end">{ms}</text>']
    for rate in range(0, step * steps + 1, step * math.ceil(steps / 8)):
        parts.append(f'<text x="{place(rate, 1)[0]}" y="320" text-anchor="middle">{rate:,}</text>')
    for number, ((name, points), colour) in enumerate(zip(curves.items(), COLOURS, strict=True)):
        places = [place(*point) for point in points]
        parts.append(f'<polyline points="{" ".join(f"{x},{y}" for x, y in places)}" fill="none" stroke="{colour}" stroke-width="2"/>')
        parts += [f'<circle cx="{x}" cy="{y}" r="3" fill="{colour}"/>' for x, y in places]
        parts.append(f'<text x="70" y="{62 + 18 * number}" fill="{colour}">{name}</text>')
    head = '<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 640 350" font-family="sans-serif" font-size="13">'
    return "\n".join([head, *parts, "</svg>\n"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name, default in {"rounds": 5, "seconds": 2, "keys": 20_000}.items():
        parser.add_argument(f"--{name}", type=int, default=default, help=f"(default: {default})")
    parser.add_argument("--svg", type=Path, help="where to write the chart")
    parser.add_argument("--other", type=Path, help="another build, such as the packaged one; the chart leaves it out")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(Local())
        redis = stack.enter_context(synced_redis(Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gramme-compare-")))))
        stores = {"Gramme": Store(cluster, f"--pid {cluster.running.pid}", options), "Redis": Store(cluster, redis, options)}
        if options.other:
            other = Local()
            other.gramme = str(options.other.resolve())
            stores["other"] = Store(stack.enter_context(other), f"--pid {other.running.pid}", options)
        for store in stores.values():
            store.bench("--ycsb A", seconds=1)
        print(f"{'':<20}{'per second':>11}{'p99.9, ms':>11}{'CPU, us':>9}{'busiest thread':>16}")
        peaks: dict[str, float] = {}
        for workload, flags in WORKLOADS.items():
            for name, reports in take_turns(stores, dict.fromkeys(stores, flags), options.rounds).items():
                per_second, p999_ms, cpu_us, busiest_us = medians(reports, "done_per_second", "p999_ms", "cpu_us", "busiest_us")
                peaks.setdefault(name, per_second)
                print(f"{workload:<13}{name:<7}{per_second:>11.0f}{p999_ms:>11.1f}{cpu_us:>9.0f}{busiest_us:>16.0f}", flush=True)
        if options.svg:
            stores.pop("other", None)
            curves: dict[str, list[list[float]]] = {name: [] for name in stores}
            for load in LOADS:
                rates = {name: f"{WORKLOADS['YCSB A']} --rate {load * peak:.0f}" for name, peak in peaks.items()}
                for name, reports in take_turns(stores, rates, options.rounds).items():
                    curves[name].append(medians(reports, "done_per_second", "p999_ms"))
            options.svg.write_text(draw(curves))


if __name__ == "__main__":
    main()
