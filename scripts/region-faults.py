#!/usr/bin/env python3
"""Six Redis clients in two regions change a shared counter, a shared set and strings, while the link is cut and nodes are killed.
After each round, all nodes must agree, have every acknowledged write, and have no deleted value. At the end, no tombstone may remain.

GRAMME names the program to test: target/release/gramme if not set, or target/debug/gramme if that is missing.
"""

import argparse
import random
import time

from local import Local
from region_clients import Client, clients_at, running, settle
from regions import EU, US, metric, two_regions, wait_until

# The `gramme dev` commands of each round. A and B stand for a random node of each region, and - for a pause.
ROUNDS = [
    "cut, -, kill A, -, restore, -, start A",
    "kill A, kill B, -, start A, start B",
    "cut, -, -, -, restore",
    "kill 3, kill 4, kill 5, -, start 3, start 4, start 5",
    "pause B, -, cut, -, resume B, restore",
    "cut, restore, cut, restore, -, kill B, start B",
    "cut, kill 3, start 3, -, kill 4, start 4, -, restore, kill 5, start 5",
]
PAUSE_S = 2


def run_round(cluster: Local, clients: list[Client], faults: str) -> None:
    with running(clients):
        for step in ["-", *faults.split(", ")]:
            if step == "-":
                time.sleep(PAUSE_S)
            else:
                cluster.order("dev", *step.split())


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=len(ROUNDS))
    parser.add_argument("--quick", action="store_true", help="one round, and no wait for tombstones")
    options = parser.parse_args()
    with two_regions() as cluster:
        clients = clients_at(cluster.redis)
        for number in range(1 if options.quick else options.rounds):
            faults = ROUNDS[number % len(ROUNDS)].replace("A", str(random.choice(US))).replace("B", str(random.choice(EU)))
            run_round(cluster, clients, faults)
            seconds, deletes = settle(cluster.redis, clients), sum(len(client.deleted) for client in clients)
            print(f"round {number + 1}: {faults}: all agree after {seconds:.1f} s, with {deletes} deletes so far", flush=True)
        if not options.quick:
            seconds = wait_until("all tombstones are gone", lambda: not any(metric(cluster.nodes, "gramme_tombstones")), 600)
            settle(cluster.redis, clients)
            print(f"all tombstones are gone after {seconds:.0f} s")


if __name__ == "__main__":
    main()
