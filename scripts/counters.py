#!/usr/bin/env python3
"""Eight Redis clients add 1 to one number through all nodes, while a node is killed and another one is paused. At the end the
number must lie between the additions that were answered and these together with those that were not.

    scripts/counters.py              10,000 additions by each client
    scripts/counters.py --quick      500 additions by each, and one kill

GRAMME names the program to test: target/release/gramme if not set, or target/debug/gramme if that is missing. `gramme chaos`
does the same over HTTP, also while the network is cut.
"""

import argparse
import multiprocessing
import sys

from local import Local, Redis, Refused, Roaming, may_have_happened

CLIENTS = 8
REPORT = 50  # additions between two reports of a client

# What happens once so many percent of the additions are made.
QUICK = [(30, "dev kill 1"), (60, "dev start 1")]
ALL = [(10, "dev kill 1"), (30, "dev start 1"), (45, "dev pause 2"), (55, "dev resume 2"), (70, "dev kill 0"), (80, "dev start 0")]


def count(ports, number, additions, reports):
    """Adds 1 until so many additions were answered, and reports how many were not."""
    redis, answered, unsure = Roaming(ports, number, timeout=5), 0, 0
    while answered < additions:
        try:
            redis.ask("INCR", "hits")
        except (Refused, OSError) as error:
            unsure += may_have_happened(error)
            continue
        answered += 1
        if answered % REPORT == 0:
            reports.put(REPORT)
    reports.put((answered, unsure))


def run(cluster, additions, faults):
    reports = multiprocessing.Queue()
    arguments = [(cluster.redis, number, additions, reports) for number in range(CLIENTS)]
    clients = [multiprocessing.Process(target=count, args=each, daemon=True) for each in arguments]
    _, results, took = cluster.disturb(clients, reports, additions * CLIENTS, faults)
    answered, unsure = (sum(column) for column in zip(*results))
    number = int(Redis(cluster.redis[0]).ask("GET", "hits"))
    print(f"{answered} additions were answered in {took:.0f} s, and {unsure} were not; the number is {number}")
    return answered <= number <= answered + unsure


def main():
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("--quick", action="store_true")
    is_quick = options.parse_args().quick
    with Local() as cluster:
        is_well = run(cluster, 500 if is_quick else 10_000, QUICK if is_quick else ALL)
    if not is_well:
        sys.exit("the number has lost an addition, or counted one twice")


if __name__ == "__main__":
    main()
