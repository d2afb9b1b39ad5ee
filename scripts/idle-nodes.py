#!/usr/bin/env python3
"""Measures the CPU time and the sockets of an idle node, in clusters of several sizes. Needs Linux."""

import argparse
import contextlib
import os
import time
from pathlib import Path

from local import Local

SETTLE_S = 15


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
    return sum(str(link.readlink()).startswith("socket:") for link in (process / "fd").iterdir())


def measure(nodes: int, seconds: int) -> tuple[float, int]:
    """Returns the percentage of a core that a node takes, and the number of its sockets."""
    with Local(nodes, "memory") as cluster:
        time.sleep(SETTLE_S)
        processes = node_processes(cluster)
        before = cpu_ns(processes)
        time.sleep(seconds)
        return (cpu_ns(processes) - before) / 1e7 / seconds / nodes, sockets(processes[0])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sizes", type=int, nargs="*", default=[10, 60], help="the numbers of nodes")
    parser.add_argument("--seconds", type=int, default=20)
    options = parser.parse_args()
    os.environ["GRAMME_SERVER__SHARDS"] = "1"
    first = None
    print("nodes  CPU of a node  relative  sockets")
    for nodes in options.sizes:
        percent, count = measure(nodes, options.seconds)
        first = first or percent
        print(f"{nodes:5}  {percent:11.2f} %  {percent / first:8.2f}  {count:7}", flush=True)


if __name__ == "__main__":
    main()
