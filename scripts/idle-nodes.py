#!/usr/bin/env python3
"""Measures what an idle node and a PUBLISH that nobody hears cost, in clusters of several sizes. Needs Linux."""

import argparse
import contextlib
import os
import time
from pathlib import Path
from typing import NamedTuple

from local import Local, Redis

SETTLE_S = 22  # until the connections that were opened at the start have closed as idle
PUBLISHES = 50_000


class Costs(NamedTuple):
    idle_percent: float  # of a core, for one node
    sockets: int  # of one node, on average
    publish_us: float  # the CPU time of all nodes together, less what they take when idle


def node_processes(cluster: Local) -> list[Path]:
    tasks = Path(f"/proc/{cluster.running.pid}/task").iterdir()
    return [Path("/proc", pid) for task in tasks for pid in (task / "children").read_text().split()]


def cpu_ns(processes: list[Path]) -> int:
    total = 0
    for path in (path for process in processes for path in process.glob("task/*/schedstat")):
        with contextlib.suppress(OSError):  # the thread has ended
            total += int(path.read_text().split()[0])
    return total


def sockets(process: Path) -> int:
    count = 0
    for link in (process / "fd").iterdir():
        with contextlib.suppress(OSError):  # the file has been closed
            count += str(link.readlink()).startswith("socket:")
    return count


def publish_us(port: int, processes: list[Path], idle_ns_per_s: float) -> float:
    redis = Redis(port)
    redis.ask("PUBLISH", "news", "the first message asks the peers for their filters")
    before, began = cpu_ns(processes), time.monotonic()
    for _ in range(PUBLISHES):
        redis.ask("PUBLISH", "news", "nobody hears this")
    idle_ns = idle_ns_per_s * (time.monotonic() - began)
    return (cpu_ns(processes) - before - idle_ns) / 1e3 / PUBLISHES


def measure(nodes: int, seconds: int) -> Costs:
    with Local(nodes, "memory") as cluster:
        time.sleep(SETTLE_S)
        processes = node_processes(cluster)
        before = cpu_ns(processes)
        time.sleep(seconds)
        idle_ns_per_s = (cpu_ns(processes) - before) / seconds
        count = round(sum(map(sockets, processes)) / nodes)
        return Costs(idle_ns_per_s / 1e7 / nodes, count, publish_us(cluster.redis[0], processes, idle_ns_per_s))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sizes", type=int, nargs="*", default=[10, 60], help="the numbers of nodes")
    parser.add_argument("--seconds", type=int, default=12)
    parser.add_argument("--shards", type=int, default=1, help="the number of shards of each node")
    options = parser.parse_args()
    os.environ["GRAMME_SERVER__SHARDS"] = str(options.shards)
    first = None
    print("nodes  CPU of a node  relative  sockets  CPU of a PUBLISH  relative")
    for nodes in options.sizes:
        costs = measure(nodes, options.seconds)
        first = first or costs
        idle = f"{costs.idle_percent:11.2f} %  {costs.idle_percent / first.idle_percent:8.2f}  {costs.sockets:7}"
        publish = f"{costs.publish_us:13.1f} us  {costs.publish_us / first.publish_us:8.2f}"
        print(f"{nodes:5}  {idle}  {publish}", flush=True)


if __name__ == "__main__":
    main()
