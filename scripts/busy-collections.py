#!/usr/bin/env python3
"""Many Redis clients change a large leaderboard, hash, list and queue, while the first home of all four stutters, is paused and is
killed. For each phase it prints how many commands were answered, and how long a client of other keys had to wait. At the end each node
must show every write that was answered, and no job may be lost.

    scripts/busy-collections.py              100,000 elements in each collection, 12 clients
    scripts/busy-collections.py --quick      3,000 elements, 4 clients, short phases

GRAMME names the program to test: target/release/gramme if not set, or target/debug/gramme if that is missing.
"""

import argparse
import collections
import itertools
import json
import multiprocessing
import random
import sys
import time

from local import Local, Redis, Refused, Roaming, may_have_happened

KINDS = ["zset", "hash", "list", "queue"]
# Node 0 is the first home of all collections. Each phase has a name, and the orders that are spread over its time.
PHASES = [
    ("all nodes are well", []),
    ("the first home stutters", ["pause 0", "resume 0"] * 5),
    ("the first home is paused", ["pause 0"]),
    ("it goes on", ["resume 0"]),
    ("the first home is killed", ["kill 0"]),
    ("it starts again", ["start 0"]),
    ("all nodes are well", []),
]


def member(n):
    return b"member:%017d" % n


def job(name):
    return name.encode().ljust(200, b".")


def keys_of_node_0(cluster):
    """Returns a key for each kind of collection."""
    first_home = lambda key: json.loads(cluster.order("ring", "default", key, "--json"))["homes"][0]["name"]
    return {kind: next(key for n in itertools.count() if first_home(key := f"{kind}:{n}") == "node-0") for kind in KINDS}


def fill(redis, keys, elements):
    for start in range(0, elements, 1000):
        some = range(start, min(start + 1000, elements))
        redis.ask("ZADD", keys["zset"], *(part for n in some for part in (0, member(n))))
        redis.ask("HSET", keys["hash"], *(part for n in some for part in (member(n), 0)))
        redis.ask("RPUSH", keys["list"], *([0] * len(some)))
        redis.ask("RPUSH", keys["queue"], *(job(f"first {n}") for n in some))


class Writer:
    """A client. It changes only elements of its own, so it knows what they must be in the end."""

    def __init__(self, number, options, keys):
        self.number, self.keys, self.places = number, keys, range(number, options.elements, options.clients)
        self.least = {kind: collections.Counter() for kind in KINDS}  # by place, the least number that the element may have
        self.unsure_sums, self.unsure_pops = collections.Counter(), 0
        self.pushed, self.popped = set(), set()
        self.answered, self.errors = [0] * len(PHASES), [collections.Counter() for _ in PHASES]

    def step(self, redis, n):
        place, command = random.choice(self.places), random.choice(["ZADD", "HINCRBY", "LSET", "RPUSH", "LPOP"])
        try:
            if command == "ZADD":
                redis.ask("ZADD", self.keys["zset"], n, member(place))
                self.least["zset"][place] = n
            elif command == "HINCRBY":
                redis.ask("HINCRBY", self.keys["hash"], member(place), 1)
                self.least["hash"][place] += 1
            elif command == "LSET":
                redis.ask("LSET", self.keys["list"], place, n)
                self.least["list"][place] = n
            elif command == "RPUSH":
                redis.ask("RPUSH", self.keys["queue"], job(f"{self.number} {n}"))
                self.pushed.add(job(f"{self.number} {n}"))
            else:
                self.popped.add(redis.ask("LPOP", self.keys["queue"]))
        except (Refused, OSError) as error:
            self.unsure_sums[place] += command == "HINCRBY" and may_have_happened(error)
            self.unsure_pops += command == "LPOP" and may_have_happened(error)
            raise

    def run(self, ports, phase, results):
        random.seed(self.number)
        redis, began_in = Roaming(ports, self.number, timeout=3), 0
        for n in itertools.count(1):
            now = phase.value
            if now == len(PHASES):
                return results.put(self)
            if now != began_in:  # back to its own node, if that is there again
                redis, began_in = Roaming(ports[1:] if PHASES[now][1] in (["pause 0"], ["kill 0"]) else ports, self.number, timeout=3), now
            try:
                self.step(redis, n)
                self.answered[now] += 1
            except Refused as error:
                self.errors[now][str(error)] += 1
            except OSError:
                pass  # its own node is paused or dead


def stand_by(ports, phase, longest):
    """Reads and writes other keys at the nodes that always run, and notes the longest wait of each phase."""
    nodes = [Redis(port) for port in ports[1:]]
    for n in itertools.count():
        now, began = phase.value, time.monotonic()
        if now == len(PHASES):
            return
        try:
            nodes[n % len(nodes)].ask(*(("SET", f"other:{n % 999}", n) if n % 3 else ("GET", f"other:{n % 999}")))
        except Refused:
            pass
        longest[now] = max(longest[now], time.monotonic() - began)
        time.sleep(0.005)


def disturb(cluster, options, keys):
    """Runs all phases. Returns the writers."""
    phase, longest, results = multiprocessing.Value("i", 0), multiprocessing.Array("d", len(PHASES)), multiprocessing.Queue()
    work = [(Writer(number, options, keys).run, (cluster.redis, phase, results)) for number in range(options.clients)]
    for target, arguments in [*work, (stand_by, (cluster.redis, phase, longest))]:
        multiprocessing.Process(target=target, args=arguments, daemon=True).start()
    took = []
    for name, orders in PHASES:
        print(f"{name} ...", file=sys.stderr, flush=True)
        began = time.monotonic()
        for order in orders or [None]:
            if order:
                cluster.order("dev", *order.split())
            time.sleep(options.seconds / max(len(orders), 1))
        took.append(time.monotonic() - began)
        phase.value += 1
    writers = [results.get(timeout=60) for _ in work]
    print(f"{'':26}{'commands a second':>18}{'errors':>8}{'longest wait of another key':>29}")
    for at, (name, _) in enumerate(PHASES):
        answered, errors = sum(it.answered[at] for it in writers), sum(it.errors[at].total() for it in writers)
        print(f"{name:26}{answered / took[at]:18.0f}{errors:8}{1000 * longest[at]:26.0f} ms")
    for error, times in sum((errors for it in writers for errors in it.errors), collections.Counter()).most_common(3):
        print(f"{times} times: {error}")
    return writers


def patiently(redis, *command):
    """A node may need longer than one request to read or fetch a large collection."""
    for _ in range(30):
        try:
            return redis.ask(*command)
        except Refused:
            time.sleep(0.2)
    return redis.ask(*command)


def faults_at(redis, keys, writers, elements):
    """Yields what is wrong with the collections that a node shows."""
    pairs = lambda flat: dict(zip(flat[::2], map(int, flat[1::2])))
    zset, fields = pairs(patiently(redis, "ZRANGE", keys["zset"], 0, -1, "WITHSCORES")), pairs(patiently(redis, "HGETALL", keys["hash"]))
    shown = {
        "zset": [zset.get(member(n), -1) for n in range(elements)],
        "hash": [fields.get(member(n), -1) for n in range(elements)],
        "list": [int(item) for item in patiently(redis, "LRANGE", keys["list"], 0, -1)],
    }
    if len(shown["list"]) != elements:
        yield f"the list has {len(shown['list'])} items"
        return
    for writer in writers:
        for kind, place in itertools.product(shown, writer.places):
            number, least = shown[kind][place], writer.least[kind][place]
            if number < least or kind == "hash" and number > least + writer.unsure_sums[place]:
                yield f"element {place} of the {kind} is {number}, but its client was told of {least}"
    waiting = set(patiently(redis, "LRANGE", keys["queue"], 0, -1))
    pushed = {job(f"first {n}") for n in range(elements)}.union(*(it.pushed for it in writers))
    popped = set().union(*(it.popped for it in writers))
    if len(pushed - popped - waiting) > sum(it.unsure_pops for it in writers):
        yield f"{len(pushed - popped - waiting)} jobs are lost"
    if popped & waiting:
        yield f"{len(popped & waiting)} jobs that were taken are still in the queue"


def main():
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("--quick", action="store_true")
    options.add_argument("--nodes", type=int, default=3)
    for name, usual, quick in [("elements", 100_000, 3000), ("clients", 12, 4), ("seconds", 6, 1)]:
        options.add_argument(f"--{name}", type=int, default=quick if "--quick" in sys.argv else usual)
    options = options.parse_args()
    with Local(options.nodes) as cluster:
        keys = keys_of_node_0(cluster)
        fill(Redis(cluster.redis[0]), keys, options.elements)
        writers = disturb(cluster, options, keys)
        faults = [fault for port in cluster.redis for fault in faults_at(Redis(port), keys, writers, options.elements)]
    if faults:
        sys.exit("\n".join(faults[:20]))
    print("every node shows all writes that were answered")


if __name__ == "__main__":
    main()
