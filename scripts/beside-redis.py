#!/usr/bin/env python3
"""Sends the same random commands to Gramme and to redis-server, and tells where their answers differ.

    scripts/beside-redis.py [--commands 100000] [--events 20000] [--streams 100000] [--seed N]
    scripts/beside-redis.py --only Z,BZ    commands that begin so
    scripts/beside-redis.py --self         redis-server beside itself: what differs then is this program's fault

One client, one node; RESP 2 and 3; commands alone, in transactions and in scripts. Of a difference it shows the fewest commands that
lead to it. It leaves out commands that one of the servers does not have. Then both servers call the libraries of scripts with the
same random input, and Gramme alone gets streams of random bytes.
It also compares the keyspace notifications of further commands.
It succeeds if no answer differs but as docs/redis.md says, and the node still answers and has not grown. It starts both servers itself,
in a directory that it removes. Needs redis-server; GRAMME lines the program (target/release/gramme).
"""

import argparse
import random
import shutil
import sys
import tempfile

from beside_redis.compare import choose, compare
from beside_redis.libraries import compare_libraries
from beside_redis.events import compare_events
from beside_redis.servers import Client, start_gramme, start_redis, wait_for
from beside_redis.streams import scatter


def main():
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("--commands", type=int, default=100_000)
    options.add_argument("--events", type=int, default=20_000, help="commands whose keyspace notifications are compared")
    options.add_argument("--streams", type=int, default=100_000)
    options.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    options.add_argument("--only", metavar="PREFIX,...", default="", help="send only commands that begin with one of these")
    options.add_argument("--self", action="store_true", help="compare redis-server with redis-server")
    options.add_argument("--shows", type=int, default=1, help="how many differences of a kind to show (1)")
    chosen = options.parse_args()
    work = tempfile.mkdtemp()
    processes = []
    is_well, has_log = False, not chosen.self
    try:
        redis, redis_port = start_redis(work)
        processes.append(redis)
        other, port = start_redis(work) if chosen.self else start_gramme(work)
        processes.append(other)
        wait_for(redis_port)
        wait_for(port)
        print(f"seed {chosen.seed}")
        ports = (redis_port, port)
        lines = choose(ports, tuple(chosen.only.upper().split(",")))
        if not lines:
            has_log = False
            sys.exit("no command is left")
        is_well = compare(ports, lines, chosen.commands, random.Random(chosen.seed), chosen.shows)
        if not chosen.only:
            is_well &= compare_libraries([Client(port).ask for port in ports], chosen.commands // 10, random.Random(chosen.seed))
        is_well &= compare_events(ports, lines, chosen.events, random.Random(chosen.seed), chosen.shows)
        if not chosen.self:
            is_well &= scatter(port, other, lines, chosen.streams, random.Random(chosen.seed))
    finally:
        for process in processes:
            process.kill()
        if is_well or not has_log:
            shutil.rmtree(work)
        else:
            print(f"the node's log is {work}/gramme.log")
    sys.exit(0 if is_well else 1)


if __name__ == "__main__":
    main()
