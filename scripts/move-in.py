#!/usr/bin/env python3
"""Copies the keys of a redis-server into a cluster with `gramme import redis://`, while clients write to that server, and compares
both when the clients have stopped. Then it does the same with a dump, into another cluster.

    scripts/move-in.py [--keys 100000] [--seed N]

The keys have all types that Gramme knows, also bitmaps and HyperLogLogs, in three databases, with binary names and times to live. After the first import some keys are
changed and deleted at the server, and one is changed in the cluster, which must stay. GRAMME names the program to test:
target/release/gramme if not set, or target/debug/gramme if that is missing. Needs redis-server.
"""

import argparse
import json
import os
import random
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import time

from local import Local

DATABASES = [0, 3, 15]
READS = {
    b"string": lambda key: [b"GET", key],
    b"hash": lambda key: [b"HGETALL", key],
    b"set": lambda key: [b"SMEMBERS", key],
    b"zset": lambda key: [b"ZRANGE", key, 0, -1, b"WITHSCORES"],
    b"list": lambda key: [b"LRANGE", key, 0, -1],
    b"stream": lambda key: [b"XRANGE", key, b"-", b"+"],
}


class Client:
    """Speaks RESP 2, many commands at once."""

    def __init__(self, port):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=60)
        self.reader = self.socket.makefile("rb")

    def ask(self, *commands):
        """Returns the answers to some commands."""
        sent = bytearray()
        for command in commands:
            sent += b"*%d\r\n" % len(command)
            for part in command:
                part = part if isinstance(part, bytes) else str(part).encode()
                sent += b"$%d\r\n%s\r\n" % (len(part), part)
        self.socket.sendall(sent)
        return [self.hear() for _ in commands]

    def hear(self):
        line = self.reader.readline()
        kind, rest = line[:1], line[1:-2]
        if kind == b"-" or not line:
            sys.exit(f"a server answers: {rest.decode()}")
        if kind == b"$":
            return None if rest == b"-1" else self.reader.read(int(rest) + 2)[:-2]
        if kind == b"*":
            return [self.hear() for _ in range(int(rest))]
        return int(rest) if kind == b":" else rest


def key_of(number):
    return b"key:%d" % number if number % 5 else b"\xff\0 key\r\n%d" % number


def write(dice, number):
    """Commands that give a key of this number a new content of its type."""
    key, some = key_of(number), range(dice.choice([1, 2, 5, 30, 300 if dice.random() < 0.05 else 3]))
    text = lambda: dice.randbytes(dice.randrange(60))
    fill = [
        lambda: [b"SET", key, dice.choice([text(), b"", dice.randrange(10**9), dice.randbytes(20_000)])],
        lambda: [b"HSET", key, *(part for it in some for part in (b"field %d" % it, text()))],
        lambda: [b"SADD", key, *(b"%d" % it if it % 2 else text() for it in some)],
        lambda: [b"ZADD", key, *(part for it in some for part in (dice.choice([it, it / 3, "-inf", "1e300"]), b"member %d" % it))],
        lambda: [b"RPUSH", key, *(text() for _ in some)],
        lambda: [b"XADD", key, b"*", b"event", text(), b"event", text()],
        lambda: [b"PFADD", key, *(text() for _ in range(10 * len(some)))],
        lambda: [b"BITFIELD", key, *(part for _ in some for part in (b"SET", b"u1", dice.randrange(100_000), 1))],
    ][number // 5 % 8]()
    lives = [[b"PEXPIRE", key, dice.randrange(600_000, 10**9)]] if dice.random() < 0.3 else []
    return [[b"DEL", key], fill, *lives]


def change(client, dice, keys, until):
    """Writes and deletes random keys until `until` says to stop."""
    while not until():
        number = dice.randrange(keys)
        client.ask([b"SELECT", DATABASES[number % 3]], *(write(dice, number) if dice.random() < 0.8 else [[b"DEL", key_of(number)]]))


def held(port):
    """Everything that a server holds: database and key, with type, content, and when it expires."""
    client, all_keys = Client(port), {}
    for database in DATABASES:
        client.ask([b"SELECT", database])
        cursor, keys = b"0", set()
        while True:
            [[cursor, page]] = client.ask([b"SCAN", cursor, b"COUNT", 1000])
            keys.update(page)
            if cursor == b"0":
                break
        keys = list(keys)
        for at in range(0, len(keys), 500):
            some = keys[at:at + 500]
            kinds = client.ask(*([b"TYPE", key] for key in some))
            contents = client.ask(*(READS[kind](key) for key, kind in zip(some, kinds)))
            now = time.time()
            lives = client.ask(*([b"PTTL", key] for key in some))
            for key, kind, content, ttl in zip(some, kinds, contents, lives):
                if kind == b"string" and content.startswith(b"HYLL"):  # with two keys Redis does not store the count
                    content = [content, client.ask([b"PFCOUNT", key, key])]
                elif kind == b"string" and len(content) > 100:
                    content = [content, client.ask([b"BITCOUNT", key], [b"BITPOS", key, 1])]
                if kind in (b"set", b"hash"):  # in any order
                    step = 2 if kind == b"hash" else 1
                    content = sorted(content[it:it + step] for it in range(0, len(content), step))
                if kind == b"zset":
                    content = [content[::2], [float(score) for score in content[1::2]]]
                all_keys[database, key] = (kind, content, now + ttl / 1000 if ttl >= 0 else None)
    return all_keys


def differs(one, other):
    if one is None or other is None or one[:2] != other[:2] or (one[2] is None) != (other[2] is None):
        return True
    return one[2] is not None and abs(one[2] - other[2]) > 1


def compare(there, here):
    wrong = [f"{key}: {there.get(key)} there, {here.get(key)} here" for key in there.keys() | here.keys() if differs(there.get(key), here.get(key))]
    print(f"{len(there)} keys compared, {len(wrong)} differ", flush=True)
    return wrong


def main():
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("--keys", type=int, default=100_000)
    options.add_argument("--seed", type=int, default=random.randrange(2**31))
    options = options.parse_args()
    if not shutil.which("redis-server"):
        sys.exit("redis-server is missing: install it")
    print(f"seed {options.seed}", flush=True)
    dice = random.Random(options.seed)
    with tempfile.TemporaryDirectory(prefix="move-in-") as place, Local() as cluster:
        with socket.socket() as one:
            one.bind(("127.0.0.1", 0))
            port = one.getsockname()[1]
        command = ["redis-server", "--port", str(port), "--bind", "127.0.0.1", "--save", "", "--dir", place, "--databases", "16"]
        server = subprocess.Popen(command, stdout=subprocess.DEVNULL)
        try:
            while True:
                try:
                    client = Client(port)
                    break
                except OSError:
                    if server.poll() is not None:
                        sys.exit("redis-server does not start")
            for at in range(0, options.keys, 500):
                for third in range(3):
                    some = [it for number in range(at, min(at + 500, options.keys)) if number % 3 == third for it in write(dice, number)]
                    client.ask([b"SELECT", DATABASES[third]], *some)

            address = f"redis://127.0.0.1:{port}"

            def copy(cluster=cluster, what=(address,)):
                environment = {**os.environ, "GRAMME_NODE": ",".join(cluster.nodes)}
                command = [cluster.gramme, "import", *what, "--json"]
                done = subprocess.run(command, env=environment, stdout=subprocess.PIPE, check=False)
                count = json.loads(done.stdout)
                print({name: count[name] for name in ("keys", "brought", "same", "kept", "deleted", "failed", "seconds")}, flush=True)
                if done.returncode or count["failed"]:
                    sys.exit(f"not all keys came: {count['reasons']}")
                return count

            stop = threading.Event()
            writer = threading.Thread(target=change, args=(Client(port), dice, options.keys, stop.is_set))
            writer.start()
            copy()
            stop.set()
            writer.join()
            copy()
            here = Client(cluster.redis[0])
            own = next(key_of(number) for number in range(0, 1000, 3) if client.ask([b"SELECT", 0], [b"TYPE", key_of(number)])[1] == b"string")
            here.ask([b"SET", own, b"written here"], [b"SET", b"new here", b"1"])
            client.ask([b"SELECT", 0], [b"SET", own, b"written there"])
            last = copy(what=(address, "--accept", "kept,extra"))
            wrong = [] if last["kept"] == 1 else [f"{last['kept']} keys were kept, not 1"]
            there, here = held(port), held(cluster.redis[1])
            if here.pop((0, own), (0, 0))[1] != b"written here" or not here.pop((0, b"new here"), None):
                wrong.append("a key that was written here is lost")
            there.pop((0, own))
            wrong += compare(there, here)
            client.ask([b"SAVE"])
            with Local() as other:
                copy(other, [f"{place}/dump.rdb", "--from", address])
                wrong += compare(held(port), held(other.redis[1]))
                client.ask([b"SELECT", 0], [b"DEL", own])
                last = copy(other)
                wrong += [] if (last["deleted"], last["kept"]) == (1, 0) else ["the server does not go on where its dump has ended"]
            if wrong:
                sys.exit("\n".join(line[:500] for line in wrong[:10]))
        finally:
            server.kill()
            server.wait()


if __name__ == "__main__":
    main()
