#!/usr/bin/env python3
"""Measures what regions cost: latency, lag, traffic, catching up after a cut, replacing a node during one, and filling a new region.
Values have 1,000 bytes by default, and compression is off. Half of the requests are writes.

GRAMME names the program to measure: target/release/gramme if not set.
"""

import argparse
import contextlib
import json
import os
import random
import statistics
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from local import Local
from regions import fetch, metric, other_region, two_regions, wait_until

Report = dict[str, Any]
POOL = ThreadPoolExecutor()
KEYS, VALUE_BYTES, RATE, ROUNDS = 20_000, 1000, 2000, 21
KEY_BYTES = 18  # of the keys of `gramme bench`


def bench(cluster: Local, url: str, options: str, size: int = VALUE_BYTES) -> Report:
    return dict(json.loads(cluster.order("bench", "--node", url, "--size", str(size), "--json", *options.split())))


def write_keys(cluster: Local, url: str, count: int, size: int = VALUE_BYTES) -> None:
    bench(cluster, url, f"--keys {count} --seconds 1 --reads 100 --rate 10", size)


def start_load(cluster: Local, urls: list[str], seconds: int, rate: int = RATE) -> list[Future[Report]]:
    options = f"--keys {KEYS} --no-fill --spread uniform --rate {rate} --seconds {seconds}"
    return [POOL.submit(bench, cluster, url, f"{options} --seed {random.randrange(1 << 30)}") for url in urls]


def results(load: list[Future[Report]]) -> list[Report]:
    return [future.result() for future in load]


def median_us(reports: list[Report], kind: str, percentile: str) -> float:
    return float(statistics.median(report[kind][f"{percentile}_us"] for report in reports))


def sent_bytes(urls: list[str]) -> float:
    return sum(metric(urls, "gramme_region_sent_bytes_total"))


def is_level(urls: list[str]) -> bool:
    return all(other_region(url).get("state") == "up" for url in urls)


def measure_latency(linked: Local, unlinked: list[Local], rate: int) -> None:
    """Alternates between the two setups in short rounds, since the machine's speed drifts, and takes the median of the ratios."""
    setups = [linked.nodes[::3], [cluster.nodes[0] for cluster in unlinked]]
    rounds = [[results(start_load(linked, urls, 3, rate)) for urls in setups] for _ in range(ROUNDS)]
    print(f"{rate} requests a second in each region:")
    for kind in ["reads", "writes"]:
        for percentile in ["p50", "p99"]:
            pairs = [[median_us(reports, kind, percentile) for reports in both] for both in rounds]
            ratios, usual = [one / other for one, other in pairs], statistics.median(other for _, other in pairs)
            low, ratio, high = statistics.quantiles(ratios, n=4)
            print(f"  {kind}, {percentile}: {usual:.0f} us unlinked; linked {ratio:.2f} times, quartiles {low:.2f} and {high:.2f}")


def measure_link(linked: Local) -> None:
    before, load, lags = sent_bytes(linked.nodes), start_load(linked, linked.nodes[::3], 20), []
    time.sleep(1)
    while not load[0].done():
        lags += metric([random.choice(linked.nodes)], "gramme_region_lag_seconds")
        time.sleep(0.05)
    writes = sum(report["writes"]["count"] for report in results(load))
    percentiles = statistics.quantiles(lags, n=100, method="inclusive")
    print(f"lag: p50 {percentiles[49] * 1000:.0f} ms, p99 {percentiles[98] * 1000:.0f} ms")
    print(f"bytes for each write, both ways: {(sent_bytes(linked.nodes) - before) / writes:.0f}")

    linked.order("bucket", "set", "default", "regions=1")
    confirmed = bench(linked, linked.nodes[0], f"--keys {KEYS} --no-fill --spread uniform --reads 0 --rate 100 --seconds 5")
    print(f"write with regions=1: p50 {confirmed['writes']['p50_us'] / 1000:.0f} ms, {confirmed['failed']} failed")
    linked.order("bucket", "set", "default", "regions=0")

    time.sleep(180)  # until the frontiers have stopped moving
    before = sent_bytes(linked.nodes[:3])
    time.sleep(20)
    print(f"idle link, each way: {(sent_bytes(linked.nodes[:3]) - before) / 20:.0f} bytes a second")


def replace_node(cluster: Local) -> float:
    """Replaces a dead node, and returns how many seconds the ring change took."""
    cluster.order("dev", "kill", "2")
    cluster.order("dev", "add", "--zone", "zone-2")
    cluster.order("cluster", "replace", "node-2", f"node-{len(cluster.nodes)}")
    plan, began = cluster.plan(), time.monotonic()
    cluster.order("cluster", "commit", plan, "--wait", "--node", cluster.nodes[0])
    return time.monotonic() - began


def measure_replacement(linked: Local, unlinked: Local) -> None:
    linked.order("dev", "cut")
    one, other = replace_node(linked), replace_node(unlinked)
    print(f"replacing a dead node: {one:.1f} s during a cut, {other:.1f} s without regions: {one / other:.2f} times")


def measure_catch_up(writes: int, rate: int) -> None:
    with two_regions() as linked:
        urls = linked.nodes[::3]
        write_keys(linked, urls[0], KEYS)
        usual = [report for _ in range(3) for report in results(start_load(linked, urls, 6, rate))]
        linked.order("dev", "cut")
        write_keys(linked, urls[0], writes)
        before, began = sent_bytes(linked.nodes), time.monotonic()
        linked.order("dev", "restore")
        reports = results(start_load(linked, urls, 6, rate))
        while not is_level(urls):
            reports += results(start_load(linked, urls, 6, rate))
        changed = (KEY_BYTES + VALUE_BYTES) * (writes + sum(report["writes"]["count"] for report in reports))
        traffic = (sent_bytes(linked.nodes) - before) / changed
        print(f"after {writes} missed writes: level within {time.monotonic() - began:.0f} s, {traffic:.3f} times the keys and values")
        for kind in ["reads", "writes"]:
            one, other = median_us(reports[1::2], kind, "p99"), median_us(usual, kind, "p99")
            print(f"  {kind}, p99: {one:.0f} us while the region catches up, usually {other:.0f} us: {one / other:.2f} times")


@contextlib.contextmanager
def new_region(old: Local, port: int) -> Iterator[list[subprocess.Popen[bytes]]]:
    member = '[[node]]\nname = "e{0}"\naddress = "127.0.0.1:{1}"\nhttp = "127.0.0.1:{2}"\n'
    (old.directory / "eu.toml").write_text("".join(member.format(n, port + 10 * n + 2, port + 10 * n) for n in range(old.size)))
    copies = str(min(old.size, 3))
    old.order("cluster", "init", "--nodes", "eu.toml", "--n", copies, "--region", "eu", "--of", "us=gramme-dev", "--out", "eu")
    servers = [start_server(old, node) for node in range(old.size)]
    try:
        yield servers
    finally:
        for server in servers:
            server.kill()
            server.wait()


def start_server(old: Local, node: int) -> subprocess.Popen[bytes]:
    command = [old.gramme, "server", "--config", f"eu/e{node}/gramme.toml", "--nodes-on-machine", "3"]
    return subprocess.Popen(command, cwd=old.directory, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def measure_fill(keys: int, size: int, nodes: int, port: int) -> None:
    with Local(nodes) as old, new_region(old, port) as servers:
        write_keys(old, old.nodes[0], keys, size)
        wait_until("eu asks to be linked", lambda: "asking" in fetch(f"{old.nodes[0]}/v1/cluster/status"))
        old.order("cluster", "region", "add", "eu")
        old.order("cluster", "commit", old.plan(), "--wait")
        began = time.monotonic()
        for third in [1, 2]:
            least = keys * size * third / 3
            wait_until("data arrives", lambda: sent_bytes(old.nodes) > least, 3600)  # noqa: B023 (called at once)
            for node, server in enumerate(servers):
                server.kill()
                server.wait()
                servers[node] = start_server(old, node)
        wait_until("eu is filled", lambda: is_level(old.nodes[:1]) and sent_bytes(old.nodes) > keys * size, 3600)
        traffic = sent_bytes(old.nodes) / (keys * (KEY_BYTES + size))
        print(f"new region, {keys} keys, killed twice: {time.monotonic() - began:.0f} s, {traffic:.3f} times the keys and values")


def measure_steady_state(port: int) -> None:
    with contextlib.ExitStack() as stack:
        clusters = []
        for number, cluster in enumerate([two_regions(), Local(), Local()]):
            os.environ["PORT"] = str(port + 100 * number)
            clusters.append(stack.enter_context(cluster))
            write_keys(cluster, cluster.nodes[0], KEYS)
        linked, *unlinked = clusters
        for rate in [RATE // 4, RATE]:
            measure_latency(linked, unlinked, rate)
        measure_link(linked)
        measure_replacement(linked, unlinked[0])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("part", choices=["steady", "catch-up", "fill"])
    parser.add_argument("--rate", type=int, default=RATE // 10, help="requests a second in each region, while one catches up")
    parser.add_argument("--missed", type=int, default=600_000, help="how many writes a region misses during the cut")
    parser.add_argument("--keys", type=int, default=500_000, help="how many keys a new region fetches")
    parser.add_argument("--size", type=int, default=VALUE_BYTES, help="the bytes of each value that it fetches")
    parser.add_argument("--nodes", type=int, default=3, help="how many nodes each region has while a new one fills")
    parser.add_argument("--port", type=int, default=22_000, help="the first of 300 free ports")
    options = parser.parse_args()
    os.environ["GRAMME_REGIONS__COMPRESS"] = "false"  # the values of `gramme bench` are all alike
    if options.part == "steady":
        measure_steady_state(options.port)
    elif options.part == "catch-up":
        measure_catch_up(options.missed, options.rate)
    else:
        measure_fill(options.keys, options.size, options.nodes, options.port)


if __name__ == "__main__":
    main()
