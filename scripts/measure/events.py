#!/usr/bin/env python3
"""Measures what small events cost beside much data, and what one bucket costs another (docs/storage.md, docs/overload.md).

    scripts/measure/events.py crash catch-up reads neighbour
    scripts/measure/events.py compression --values FILE       a value on each line, such as JSON

`reads` needs a C compiler. The exit code is 1 if a figure misses its aim.
"""

import argparse
import contextlib
import json
import os
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Iterable, Iterator
from itertools import islice
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
from local import Local, Redis  # type: ignore[import-not-found, unused-ignore]

Figures = dict[str, Any]


@contextlib.contextmanager
def start(size: int = 3, engine: str = "log", **settings: str) -> Iterator[Local]:
    before = dict(os.environ)
    os.environ.update({"GRAMME_SERVER__SHARDS": "1", **settings})
    try:
        with Local(size, engine) as cluster:
            # A new cluster takes a moment to checkpoint its empty trees.
            time.sleep(4)
            yield cluster
    finally:
        os.environ.clear()
        os.environ.update(before)


def pids(cluster: Local) -> list[int]:
    return [node["pid"] for node in json.loads(cluster.order("dev", "status", "--json"))["nodes"]]


def read_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/io").read_text().split()[1])


def cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def get_json(url: str) -> Any:
    with urllib.request.urlopen(url, timeout=10) as response:
        return json.load(response)


def own_keys(cluster: Local, node: int) -> int:
    return sum(bucket["keys"] for bucket in get_json(f"{cluster.nodes[node]}/v1/cluster/sizes")["buckets"])


def stored_bytes(cluster: Local) -> int:
    time.sleep(1.2)  # A node updates it once a second.
    return int(get_json(f"{cluster.nodes[0]}/v1/cluster/status")["store"]["stored_bytes"])


def write(port: int, prefix: bytes, values: Iterable[bytes], pipeline: int = 500) -> None:
    redis, numbered = Redis(port), enumerate(values)
    while chunk := list(islice(numbered, pipeline)):
        pairs = [(b"%s:%d" % (prefix, number), value) for number, value in chunk]
        redis.socket.sendall(b"".join(b"*3\r\n$3\r\nSET\r\n$%d\r\n%s\r\n$%d\r\n%s\r\n" % (len(k), k, len(v), v) for k, v in pairs))
        for _ in chunk:
            redis.hear()


def bench(cluster: Local, flags: str) -> "subprocess.Popen[str]":
    servers = ",".join(f"127.0.0.1:{port}" for port in cluster.redis)
    return subprocess.Popen([cluster.gramme, "bench", "--json", "--redis", servers, *flags.split()], stdout=subprocess.PIPE, text=True)


def result(running: "subprocess.Popen[str]") -> Any:
    return json.loads(running.communicate()[0])


def crash(_: argparse.Namespace) -> Figures:
    """Kills a node after 2,000 writes beside 3.2 GB, and counts what it reads until it has counted its keys."""
    with start(1) as cluster:
        write(cluster.redis[0], b"cold", (os.urandom(32_000) for _ in range(100_000)))
        write(cluster.redis[0], b"hot", (b"x" * 100 for _ in range(2000)), pipeline=1)
        cluster.order("dev", "kill", "0")
        cluster.order("dev", "start", "0")
        time.sleep(3)
        share = read_bytes(pids(cluster)[0]) / 3.2e9
        return {"share of the data read": round(share, 3), "good": share <= 0.05 and own_keys(cluster, 0) == 102_000}


def catch_up(_: argparse.Namespace) -> Figures:
    """Has a node miss a million writes beside 200 MB, and return while clients offer a tenth of the peak."""
    with start() as cluster:
        write(cluster.redis[0], b"cold", (os.urandom(2000) for _ in range(100_000)))
        peak = result(bench(cluster, "--seconds 3 --keys 1000"))["done_per_second"]
        keys = own_keys(cluster, 2) + 1_000_000
        cluster.order("dev", "kill", "2")
        stored = stored_bytes(cluster)
        write(cluster.redis[0], b"missed", (os.urandom(100) for _ in range(1_000_000)))
        peers, missed = pids(cluster)[:2], stored_bytes(cluster) - stored
        before = sum(map(read_bytes, peers))
        cluster.order("dev", "start", "2")
        began, clients = time.monotonic(), bench(cluster, f"--seconds 600 --keys 1000 --no-fill --rate {int(peak / 10)}")
        while own_keys(cluster, 2) < keys and clients.poll() is None:
            time.sleep(1)
        seconds, read = time.monotonic() - began, sum(map(read_bytes, peers)) - before
        clients.kill()
        factor = read / missed
        return {"seconds": round(seconds), "read, in times of the missed rows": round(factor, 1), "good": seconds <= 120 and factor <= 3}


def reads(_: argparse.Namespace) -> Figures:
    """Reads uncached keys from one node with `fjall`, whose disk takes 1 ms, alone and beside a SCAN."""
    with tempfile.TemporaryDirectory() as directory:
        library = f"{directory}/slow_disk.so"
        subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", library, str(Path(__file__).with_name("slow_disk.c"))], check=True)
        with start(1, "fjall", LD_PRELOAD=library, GRAMME_DISK_READ_US="1000", GRAMME_STORAGE__CACHE_MB="16") as cluster:
            result(bench(cluster, "--seconds 1 --keys 400000 --size 300 --clients 64 --pipeline 16"))
            gets = "--seconds 5 --keys 400000 --size 300 --no-fill --reads 100 --spread uniform --clients"
            peak, alone = result(bench(cluster, f"{gets} 128")), result(bench(cluster, f"{gets} 8"))
            clients, redis, cursor = bench(cluster, f"{gets} 8"), Redis(cluster.redis[0]), b"0"
            while clients.poll() is None:
                cursor, _keys = redis.ask("SCAN", cursor, "COUNT", 1000)
            beside = result(clients)
            slowdown = beside["reads"]["p99_us"] / alone["reads"]["p99_us"]
            is_good = peak["done_per_second"] >= 15_000 and slowdown <= 2
            return {"reads per second": round(peak["done_per_second"]), "p99 beside a SCAN, in times of before": round(slowdown, 1), "good": is_good}


def neighbour(_: argparse.Namespace) -> Figures:
    """Writes to one database 100 times a second, while 3,000 clients offer another one three times the peak."""
    with start() as cluster:
        peak = result(bench(cluster, "--seconds 3 --keys 10000 --reads 0 --clients 200"))["done_per_second"]
        light = [Redis(port) for port in cluster.redis]
        waits: list[float] = []
        for redis in light:
            redis.ask("SELECT", 1)
            redis.ask("SET", "light", "x")
        heavy = bench(cluster, f"--seconds 15 --keys 10000 --no-fill --reads 0 --clients 3000 --rate {int(3 * peak)}")
        end = time.monotonic() + 15

        def write_lightly(redis: Redis) -> None:
            while (began := time.monotonic()) < end:
                redis.ask("SET", f"light:{len(waits)}", "x")
                waits.append(time.monotonic() - began)
                time.sleep(0.03)

        errors: list[object] = []
        threading.excepthook = errors.append
        threads = [threading.Thread(target=write_lightly, args=(redis,)) for redis in light]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        share, p99_ms = result(heavy)["done_per_second"] / peak, 1000 * sorted(waits)[len(waits) * 99 // 100]
        figures = {"light p50, ms": round(1000 * sorted(waits)[len(waits) // 2]), "light p99, ms": round(p99_ms), "errors": len(errors)}
        return {**figures, "heavy bucket's share of the peak": round(share, 2), "good": p99_ms < 50 and not errors}


def compression(options: argparse.Namespace) -> Figures:
    """Writes 200,000 values from a file, and as many random ones of the same lengths, in turns."""
    lines = options.values.read_bytes().splitlines()
    kinds = {"file": lines, "random": [os.urandom(len(line)) for line in lines]}
    cpu, stored = dict.fromkeys(kinds, 0.0), dict.fromkeys(kinds, 0)
    with start() as cluster:
        nodes = pids(cluster)

        def counters() -> tuple[float, int]:
            stored_now = stored_bytes(cluster)
            return sum(map(cpu_seconds, nodes)), stored_now

        before = counters()
        for turn in range(5):
            for kind, values in kinds.items():
                write(cluster.redis[0], b"%s%d" % (kind.encode(), turn), (values[n % len(values)] for n in range(40_000)), pipeline=32)
                after = counters()
                cpu[kind], stored[kind], before = cpu[kind] + after[0] - before[0], stored[kind] + after[1] - before[1], after
    # Random values are stored as they are, so the rest of their rows is the overhead of both kinds.
    raw = 5 * sum(len(lines[n % len(lines)]) for n in range(40_000))
    size, cost = 1 - (stored["random"] - stored["file"]) / raw, cpu["file"] / cpu["random"]
    figures = {"size of the values": round(size, 2), "of their rows": round(stored["file"] / stored["random"], 2), "CPU": round(cost, 2)}
    return {**figures, "CPU per random write, us": round(cpu["random"] * 5), "good": size <= 0.5 and cost <= 1.1}


def main() -> None:
    parts = {"crash": crash, "catch-up": catch_up, "reads": reads, "neighbour": neighbour, "compression": compression}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="+", choices=parts)
    parser.add_argument("--values", type=Path, help="for `compression`")
    options = parser.parse_args()
    if "compression" in options.parts and options.values is None:
        parser.error("`compression` needs --values FILE")
    is_good = True
    for name in options.parts:
        figures = parts[name](options)
        print(json.dumps({"part": name, **figures}), flush=True)
        is_good &= figures["good"]
    sys.exit(not is_good)


if __name__ == "__main__":
    main()
