"""Redis clients in two regions, and the check that all nodes have what they wrote. For region-faults.py."""

import random
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from local import Redis, Refused, Roaming, may_have_happened
from regions import EU, US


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
    error_replies: list[str] = field(default_factory=list)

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
            self.send("INCR", "visits")
            self.increments += 1
        except (Refused, OSError) as error:
            self.unsure_increments += may_have_happened(error)

    def succeeds(self, *command: str) -> bool:
        try:
            self.send(*command)
        except (Refused, OSError):
            return False
        return True

    def send(self, *command: str) -> None:
        try:
            self.redis.ask(*command)
        except Refused as error:
            self.error_replies.append(f"{' '.join(command)} at port {self.redis.port()}: {error}")
            raise


def clients_at(ports: list[int]) -> list[Client]:
    """Returns a client for each node, which stays in that node's region."""
    return [
        Client(f"client{node}", Roaming([ports[other] for other in region], node, timeout=2))
        for region in (US, EU)
        for node in region
    ]


@contextmanager
def running(clients: list[Client]) -> Iterator[None]:
    is_over = threading.Event()
    threads = [threading.Thread(target=client.run, args=(is_over,), daemon=True) for client in clients]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        is_over.set()
        for thread in threads:
            thread.join()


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


def settle(ports: list[int], clients: list[Client]) -> float:
    """Waits until there is no violation, and returns how many seconds that took."""
    began = time.monotonic()
    while True:
        try:
            found = violations(ports, clients)
        except (Refused, OSError) as error:
            found = [str(error)]
        if not found:
            return time.monotonic() - began
        if time.monotonic() - began > 120:
            sys.exit("\n".join(found[:20]))
        time.sleep(0.5)
