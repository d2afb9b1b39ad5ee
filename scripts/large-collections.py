#!/usr/bin/env python3
"""Measures what a write to a large collection costs the servers, beside a SET of a value of the same size.

    scripts/large-collections.py [--elements 100000] [--writes 2000] [--rounds 5] [--nodes 3]

Starts local nodes, fills one collection of each type, and then sends single writes to all nodes in turn. It prints the
processor time of the nodes for each write as a multiple of that of a SET: medians of the rounds. GRAMME names the program
(target/release/gramme).
"""

import argparse
import os
import random
import statistics

from local import Local, Redis

JOB = b"j" * 200


def processes(parent):
    """Returns a process and all that it has started."""
    found = [parent]
    for pid in filter(str.isdigit, os.listdir("/proc")):
        try:
            stat = open(f"/proc/{pid}/stat").read().rsplit(")", 1)[1].split()
        except OSError:
            continue
        if int(stat[1]) == parent:
            found += processes(int(pid))
    return found


def spent(pids):
    """Returns the processor time of these processes so far, in seconds."""
    ticks = 0
    for pid in pids:
        fields = open(f"/proc/{pid}/stat").read().rsplit(")", 1)[1].split()
        ticks += int(fields[11]) + int(fields[12])
    return ticks / os.sysconf("SC_CLK_TCK")


def member(n):
    return b"member:%017d" % n


def main():
    args = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    args.add_argument("--elements", type=int, default=100_000)
    args.add_argument("--writes", type=int, default=2000)
    args.add_argument("--rounds", type=int, default=5)
    args.add_argument("--nodes", type=int, default=3)
    args = args.parse_args()
    any_member = lambda: member(random.randrange(args.elements))
    writes = {
        "SET of 24 bytes": lambda c: c.ask("SET", b"key:%d" % random.randrange(args.elements), any_member()),
        "SET of 200 bytes": lambda c: c.ask("SET", b"job:%d" % random.randrange(args.elements), JOB),
        "HSET": lambda c: c.ask("HSET", "hash", any_member(), random.randrange(1000)),
        "HINCRBY": lambda c: c.ask("HINCRBY", "hash", any_member(), 1),
        "SADD": lambda c: c.ask("SADD", "set", any_member()),
        "ZADD": lambda c: c.ask("ZADD", "zset", random.randrange(10**6), any_member()),
        "ZINCRBY": lambda c: c.ask("ZINCRBY", "zset", 1, any_member()),
        "RPUSH": lambda c: c.ask("RPUSH", "list", JOB),
        "LPOP": lambda c: c.ask("LPOP", "list"),
    }
    reads = {
        "GET": lambda c: c.ask("GET", b"key:%d" % random.randrange(args.elements)),
        "HGET": lambda c: c.ask("HGET", "hash", any_member()),
        "ZREVRANGE 0 9": lambda c: c.ask("ZREVRANGE", "zset", 0, 9, "WITHSCORES"),
        "ZRANK": lambda c: c.ask("ZRANK", "zset", any_member()),
        "LRANGE 0 9": lambda c: c.ask("LRANGE", "list", 0, 9),
    }
    with Local(args.nodes) as cluster:
        clients = [Redis(port) for port in cluster.redis]
        known = {name for name in {**writes, **reads} if clients[0].ask("COMMAND", "INFO", name.split()[0])[0]}
        pids = processes(cluster.running.pid)
        for start in range(0, args.elements, 1000):
            some = range(start, min(start + 1000, args.elements))
            fills = {
                "HSET": ["hash", *(part for n in some for part in (member(n), n))],
                "SADD": ["set", *map(member, some)],
                "ZADD": ["zset", *(part for n in some for part in (n, member(n)))],
                "RPUSH": ["list", *([JOB] * len(some))],
            }
            for name, rest in fills.items():
                if name in known:
                    clients[0].ask(name, *rest)
        print(f"{args.elements} elements in each collection, {args.writes} times each command, median of {args.rounds} rounds")
        costs = {name: [] for name in {**writes, **reads} if name in known}
        for _ in range(args.rounds):
            for name in costs:
                do, begun = {**writes, **reads}[name], spent(pids)
                for n in range(args.writes):
                    do(clients[n % len(clients)])
                costs[name].append((spent(pids) - begun) / args.writes)
        cost = {name: statistics.median(all_costs) for name, all_costs in costs.items()}
        for name, seconds in cost.items():
            one = "SET of 200 bytes" if name in ("RPUSH", "LPOP") else "GET" if name in reads else "SET of 24 bytes"
            print(f"{name:18} {1e6 * seconds:7.0f} us  {seconds / cost[one]:5.1f} times a {one}")


main()
