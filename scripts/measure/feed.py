#!/usr/bin/env python3
"""Measures the lag of a feed's consumer, and how much CPU time it costs the nodes, at a fixed rate of writes."""

import argparse
import json
import statistics
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
import local  # type: ignore[import-not-found, unused-ignore]
from local import Local  # type: ignore[import-not-found, unused-ignore]

Redis: Any = local.Redis


def cpu_us(cluster: Local, options: argparse.Namespace, keys: int) -> float:
    """Runs the writes, and probes whose values are the time. Returns the nodes' CPU time per write."""
    flags = f"--pid {cluster.running.pid} --rate {options.rate} --seconds {options.seconds} --keys {keys} --reads 0 --spread uniform"
    stop = threading.Event()

    def probe() -> None:
        client = Redis(cluster.redis[1])
        while not stop.wait(0.02):
            client.ask("SET", f"probe:{time.time()}", "")

    prober = threading.Thread(target=probe)
    prober.start()
    report = json.loads(cluster.order("bench", *flags.split(), "--no-fill", "--json"))
    stop.set()
    prober.join()
    return float(report["cpu_us"])


def cpu_us_with_consumer(cluster: Local, options: argparse.Namespace, keys: int, lags: list[float]) -> float:
    command = [cluster.gramme, "feed", "default", "--follow", "--from", "now", "--node", cluster.nodes[0]]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as consumer:

        def read() -> None:
            for line in consumer.stdout or ():
                if b'"probe:' in line:
                    lags.append(time.time() - float(json.loads(line)["key"].removeprefix("probe:")))

        reader = threading.Thread(target=read)
        reader.start()
        time.sleep(1)
        cost = cpu_us(cluster, options, keys)
        time.sleep(1)
        consumer.terminate()
        reader.join()
    return cost


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", default="100000,1000000", help="the keys at rest (default: 100000,1000000)")
    parser.add_argument("--rate", type=int, default=2000, help="writes a second (default: 2000)")
    parser.add_argument("--rounds", type=int, default=3, help="(default: 3)")
    parser.add_argument("--seconds", type=int, default=5, help="(default: 5)")
    parser.add_argument("--strict", action="store_true", help="in a strict bucket")
    options = parser.parse_args()
    with Local() as cluster:
        if options.strict:
            cluster.make_strict()
        cluster.order("bucket", "set", "default", "feed=3600")
        for keys in map(int, options.keys.split(",")):
            cluster.order("bench", "--keys", str(keys), "--seconds", "1", "--pipeline", "16")
            lags: list[float] = []
            turns = [(cpu_us(cluster, options, keys), cpu_us_with_consumer(cluster, options, keys, lags)) for _ in range(options.rounds)]
            alone, beside = (statistics.median(side) for side in zip(*turns, strict=True))
            ratio, percentiles = statistics.median(second / first for first, second in turns), statistics.quantiles(lags, n=100)
            print(f"{keys} keys: {alone:.0f} us of CPU per write, {beside:.0f} with a consumer, ratio {ratio:.2f};", end=" ")
            print(f"lag {percentiles[49]:.2f} s at the median, {percentiles[98]:.2f} s at p99", flush=True)


if __name__ == "__main__":
    main()
