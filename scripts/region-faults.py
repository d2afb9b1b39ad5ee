#!/usr/bin/env python3
"""Six Redis clients in two regions change a shared counter, a shared set and strings, while the link is cut and nodes are killed.
After each round, all nodes must agree, have every acknowledged write, and have no deleted value. At the end, no tombstone may remain.

GRAMME names the program to test: target/release/gramme if not set, or target/debug/gramme if that is missing.
"""

import argparse
import random
import sys
import threading
import time
from dataclasses import dataclass, field

from local import Local, Redis, Refused, Roaming, may_have_happened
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


@dataclass
class Client:
    """Adds members to the set, each with a string of the same name, and deletes most of them again."""

    name: str
    redis: Roaming
    added: int = 0
    increments: int = 0
    unsure_increments: int = 0
    present: list[str] = field(default_factory=list)
    deleted: set[str] = field(default_factory=set)

    def run(self, is_over: threading.Event) -> None:
        while not is_over.wait(0.02):
            self.increment()
            self.added += 1
            member = f"{self.name}-{self.added}"
            if self.succeeds("SADD", "cart", member) and self.succeeds("SET", member, "value"):
                self.present.append(member)
            if len(self.present) > 20:
                member = self.present.pop(random.randrange(len(self.present)))
                if self.succeeds("SREM", "cart", member) and self.succeeds("DEL", member):
                    self.deleted.add(member)

    def increment(self) -> None:
        try:
            self.redis.ask("INCR", "visits")
            self.increments += 1
        except (Refused, OSError) as error:
            self.unsure_increments += may_have_happened(error)

    def succeeds(self, *command: str) -> bool:
        try:
            self.redis.ask(*command)
        except (Refused, OSError):
            return False
        return True


def violations(ports: list[int], clients: list[Client]) -> list[str]:
    present = {member for client in clients for member in client.present}
    deleted = {member for client in clients for member in client.deleted}
    least = sum(client.increments for client in clients)
    most = least + sum(client.unsure_increments for client in clients)
    found, states = [], []
    for port in ports:
        redis = Redis(port)
        visits = int(redis.ask("GET", "visits") or 0)
        cart = {member.decode() for member in redis.ask("SMEMBERS", "cart")}
        keys = {key.decode() for key in redis.ask("KEYS", "client*")}
        states.append((visits, cart, keys))
        found += [f"port {port}: the counter is {visits}, not {least} to {most}"] * (not least <= visits <= most)
        found += [f"port {port}: {member} is lost" for member in present - (cart & keys)]
        found += [f"port {port}: {member} is back" for member in deleted & (cart | keys)]
    return found + ["the nodes disagree"] * any(state != states[0] for state in states)


def settle(cluster: Local, clients: list[Client]) -> float:
    """Waits until there is no violation, and returns how many seconds that took."""
    began = time.monotonic()
    while True:
        try:
            found = violations(cluster.redis, clients)
        except (Refused, OSError) as error:
            found = [str(error)]
        if not found:
            return time.monotonic() - began
        if time.monotonic() - began > 120:
            sys.exit("\n".join(found[:20]))
        time.sleep(0.5)


def run_round(cluster: Local, clients: list[Client], faults: str) -> None:
    is_over = threading.Event()
    threads = [threading.Thread(target=client.run, args=(is_over,), daemon=True) for client in clients]
    for thread in threads:
        thread.start()
    for step in ["-", *faults.split(", ")]:
        if step == "-":
            time.sleep(PAUSE_S)
        else:
            cluster.order("dev", *step.split())
    is_over.set()
    for thread in threads:
        thread.join()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=len(ROUNDS))
    parser.add_argument("--quick", action="store_true", help="one round, and no wait for tombstones")
    options = parser.parse_args()
    with two_regions() as cluster:
        clients = [
            Client(f"client{node}", Roaming([cluster.redis[other] for other in region], node, timeout=2))
            for region in (US, EU)
            for node in region
        ]
        for number in range(1 if options.quick else options.rounds):
            faults = ROUNDS[number % len(ROUNDS)].replace("A", str(random.choice(US))).replace("B", str(random.choice(EU)))
            run_round(cluster, clients, faults)
            seconds, deletes = settle(cluster, clients), sum(len(client.deleted) for client in clients)
            print(f"round {number + 1}: {faults}: all agree after {seconds:.1f} s, with {deletes} deletes so far", flush=True)
        if not options.quick:
            seconds = wait_until("all tombstones are gone", lambda: not any(metric(cluster.nodes, "gramme_tombstones")), 600)
            settle(cluster, clients)
            print(f"all tombstones are gone after {seconds:.0f} s")


if __name__ == "__main__":
    main()
