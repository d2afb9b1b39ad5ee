#!/usr/bin/env python3
"""Runs three nodes on ten times as much data as their memory, through a crash, a catch-up, a join and sustained overwrites.

    scripts/large-data.py                  5 GB per node with each engine; needs root, and 35 GB free in TMPDIR
    scripts/large-data.py --quick          100 MB, without cgroups

Each node has a memory cgroup, whose limit includes the page cache. Values are 16 kB and incompressible. Clients read and overwrite random
keys at a steady rate, and check every value. Their latencies count from when a request was due. In the phases `load` and `read back`, the
latencies are those of pipelines of 32 commands. Write amplification is what the nodes wrote, over three times what the clients wrote.

The exit code is 1 if a request has failed, a value was wrong, or a node was killed for memory.
"""

import argparse
import contextlib
import json
import shutil
import signal
import sys
import tempfile
from pathlib import Path
from typing import Any

from large_data.cgroups import Cgroup, parent_cgroup
from large_data.clients import VALUE_BYTES
from large_data.nodes import NAMES, REPLICAS, SHARDS, Cluster, RunError
from large_data.phases import Phase, Run, Workload, percentiles_ms

ENGINES = ["log", "fjall"]
#: A node keeps back 48 MiB and 8 MiB per shard, and takes three quarters of the rest as its limit, of which `fjall` needs 96 MiB.
MEMORY_MB_MIN = 184 + 8 * SHARDS
#: Three copies, as much garbage again before `log` compacts, and a margin.
DISK_FACTOR = 7


def describe_phase(phase: Phase) -> dict[str, Any]:
    report = phase.report
    return {
        "phase": phase.name,
        "seconds": round(phase.seconds, 1),
        "reads": percentiles_ms(report.read_seconds),
        "writes": percentiles_ms(report.write_seconds),
        "timed_requests": len(report.read_seconds) + len(report.write_seconds),
        "client_written_bytes": report.writes * VALUE_BYTES,
        "disk_read_bytes": phase.read_bytes,
        "disk_written_bytes": phase.written_bytes,
        "write_amplification": amplification([phase]),
        "failed": report.failed,
        "wrong": report.wrong,
    }


def amplification(phases: list[Phase]) -> float | None:
    replicated_bytes = REPLICAS * VALUE_BYTES * sum(phase.report.writes for phase in phases)
    return round(sum(phase.written_bytes for phase in phases) / replicated_bytes, 2) if replicated_bytes else None


def describe_run(run: Run, memory_bytes: int | None, problems: list[str]) -> dict[str, Any]:
    nodes = run.cluster.nodes
    for phase in run.phases:
        if phase.report.failed or phase.report.wrong:
            counts = f"{phase.name}: {phase.report.failed} requests failed, and {phase.report.wrong} values were wrong"
            problems.append("\n    ".join([counts, *phase.report.examples]))
    return {
        "engine": run.cluster.engine,
        "data_bytes": run.workload.keys * VALUE_BYTES,
        "memory_bytes": memory_bytes,
        "phases": [describe_phase(phase) for phase in run.phases],
        "disk_bytes": sum(node.disk_bytes() for node in nodes),
        "peak_disk_bytes": run.peak_disk_bytes,
        "write_amplification": amplification(run.phases),
        "peak_resident_bytes": max(node.peak_resident_bytes for node in nodes),
        "peak_cgroup_bytes": max((node.cgroup.peak_bytes() or 0) if node.cgroup else 0 for node in nodes) or None,
        "problems": problems,
    }


def run_engine(engine: str, workload: Workload, parent: Cgroup | None, memory_bytes: int) -> dict[str, Any]:
    with contextlib.ExitStack() as cleanup:
        cgroups = {name: cleanup.enter_context(parent.child(name)) for name in NAMES} if parent else {}
        for cgroup in cgroups.values():
            cgroup.limit(memory_bytes)
        directory = cleanup.enter_context(tempfile.TemporaryDirectory(prefix="gramme-large-"))
        cluster = Cluster(Path(directory), engine, cgroups)
        cleanup.callback(cluster.stop)
        run, problems = Run(cluster, workload), []
        try:
            run.run()
        except RunError as error:
            problems.append(str(error))
        return describe_run(run, memory_bytes if parent else None, problems)


def print_result(result: dict[str, Any]) -> None:
    memory = f"{result['memory_bytes'] >> 20} MiB of memory" if result["memory_bytes"] else "no memory limit"
    print(f"\n{result['engine']}: {result['data_bytes'] / 1e9:.2f} GB of values, and {memory} per node")
    print(f"{'':19}{'reads, ms':>24}{'writes, ms':>24}{'disk, MB':>18}")
    print(f"{'phase':<11}{'seconds':>8}{'     p50     p99   p99.9' * 2}{'read':>9}{'written':>9}")
    for phase in result["phases"]:
        latencies = [phase["reads"], phase["writes"]]
        columns = ["".join(f"{ms:>8.1f}" for ms in kind.values()) if kind else f"{'-':>8}" * 3 for kind in latencies]
        traffic = f"{phase['disk_read_bytes'] / 1e6:>9.0f}{phase['disk_written_bytes'] / 1e6:>9.0f}"
        print(f"{phase['phase']:<11}{phase['seconds']:>8.1f}{''.join(columns)}{traffic}")
    disk, peak, copies = result["disk_bytes"], result["peak_disk_bytes"], REPLICAS * result["data_bytes"]
    print(f"disk use: {disk / 1e9:.2f} GB, or {disk / copies:.2f} times the three copies; at most {peak / 1e9:.2f} GB")
    by_phase = [f"{phase['phase']} {phase['write_amplification']}" for phase in result["phases"] if phase["phase"] in {"load", "overwrite"}]
    print(f"write amplification: {result['write_amplification']} ({', '.join(by_phase)})")
    cached = f", and {result['peak_cgroup_bytes'] >> 20} MiB with the page cache" if result["peak_cgroup_bytes"] else ""
    print(f"peak memory of a node: {result['peak_resident_bytes'] >> 20} MiB resident{cached}")
    print("\n".join(f"FAILED: {problem}" for problem in result["problems"]) or "no request failed, and every value was right", flush=True)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--engine", choices=ENGINES, help="(default: one after the other)")
    parser.add_argument("--gb", type=float, help="the data of each node (default: 5)")
    parser.add_argument("--memory-mb", type=int, help=f"MiB per node (default: a tenth of the data, but at least {MEMORY_MB_MIN})")
    parser.add_argument("--rate", type=float, default=300, help="requests per second of the steady clients (default: 300)")
    parser.add_argument("--quick", action="store_true", help="100 MB, short phases, and no cgroups")
    parser.add_argument("--json", action="store_true", help="print the results as JSON")
    options = parser.parse_args()
    if options.gb is None:
        options.gb = 0.1 if options.quick else 5
    if not 0.01 <= options.gb <= 1000 or not options.rate >= 1:
        parser.error("--gb must be from 0.01 to 1000, and --rate at least 1")
    if options.memory_mb is None:
        options.memory_mb = max(MEMORY_MB_MIN, int(options.gb * 1e8) >> 20)
    elif options.quick:
        parser.error("--quick does not limit memory: leave out --memory-mb")
    elif options.memory_mb < MEMORY_MB_MIN:
        parser.error(f"a node needs --memory-mb {MEMORY_MB_MIN} or more")
    return options


def main() -> None:
    options = parse_options()
    needed_gb = max(3, DISK_FACTOR * options.gb)
    if shutil.disk_usage(tempfile.gettempdir()).free < needed_gb * 1e9:
        sys.exit(f"{tempfile.gettempdir()} has less than {needed_gb:.0f} GB free: set TMPDIR to another directory, or lower --gb")
    # Stop the nodes, and remove their data and cgroups.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    seconds = min(20, max(3, 4 * options.gb))
    workload = Workload(round(options.gb * 1e9 / VALUE_BYTES), options.rate, seconds, timeout_seconds=max(180, 360 * options.gb))
    results = []
    with contextlib.ExitStack() as cleanup:
        parent = None if options.quick else cleanup.enter_context(parent_cgroup())
        for engine in [options.engine] if options.engine else ENGINES:
            results.append(run_engine(engine, workload, parent, options.memory_mb << 20))
            if not options.json:
                print_result(results[-1])
    if options.json:
        print(json.dumps({"engines": results}, indent=2))
    sys.exit(any(result["problems"] for result in results))


if __name__ == "__main__":
    main()
