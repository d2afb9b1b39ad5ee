#!/usr/bin/env python3
"""Replaces or deletes more large values than fit into memory, with each kind of request, on three nodes under `ulimit -d`. Fails if a
node exits, if the requests do not succeed when they are retried, or if a large value is left.

    scripts/large-values.py                           all cases, with values of 1 MiB
    scripts/large-values.py set del --size 16777216   these cases, with the largest values
"""

import argparse
import http.client
import json
import os
import re
import resource
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

from local import Local, Redis, Refused  # type: ignore[import-not-found, unused-ignore]

Command = Sequence[Any]
PATIENCE_S = 120
CONNECTIONS = 100
ONE_KEY: dict[str, Callable[[str], Command]] = {
    "set": lambda key: ("SET", key, "x"),
    "unlink": lambda key: ("UNLINK", key),
    "getdel": lambda key: ("GETDEL", key),
    "expire": lambda key: ("PEXPIRE", key, 200),
    "rename": lambda key: ("RENAME", key, "last"),
    "copy": lambda key: ("COPY", "small", key, "REPLACE"),
    "store": lambda key: ("SUNIONSTORE", key, "missing"),
}


def encode(command: Command) -> bytes:
    words = [word if isinstance(word, bytes) else str(word).encode() for word in command]
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


class Trial:
    def __init__(self, cluster: Any, options: argparse.Namespace) -> None:
        self.cluster, self.options = cluster, options
        self.keys = [f"page:{number}" for number in range(options.megabytes * 2**20 // options.size)]
        self.redis = Redis(cluster.redis[0])
        self.retries: list[str] = []

    def attempts(self) -> Iterator[None]:
        end = time.monotonic() + PATIENCE_S
        while time.monotonic() < end:
            yield
            time.sleep(0.2)
        sys.exit(f"no success in {PATIENCE_S} s: {self.retries[-1:]}")

    def run(self, commands: Sequence[Command], connections: int = 1) -> None:
        """Sends the commands in a pipeline on each connection, and again those that have failed."""
        for _ in self.attempts():
            count, failed = min(connections, len(commands)), []
            pipelines = [(Redis(self.cluster.redis[nth % 3], timeout=PATIENCE_S), commands[nth::count]) for nth in range(count)]
            for redis, pipeline in pipelines:
                redis.socket.sendall(b"".join(map(encode, pipeline)))
            for redis, pipeline in pipelines:
                for command in pipeline:
                    try:
                        redis.hear()
                    except Refused as error:
                        # An earlier attempt has renamed the key.
                        if "no such key" not in str(error):
                            self.retries.append(str(error))
                            failed.append(command)
            if not (commands := failed):
                return

    def http(self, method: str, keys: Sequence[str], body: bytes, connections: int = CONNECTIONS) -> None:
        maybe_applied = set()
        for _ in self.attempts():
            failed = []
            for first in range(0, len(keys), connections):
                part = keys[first : first + connections]
                lines = [http.client.HTTPConnection(self.cluster.nodes[0].removeprefix("http://"), timeout=60) for _ in part]
                for line, key in zip(lines, part, strict=True):
                    line.request(method, f"/v1/kv/default/{key}", body, {"Content-Type": "text/plain"})
                for line, key in zip(lines, part, strict=True):
                    status = (response := line.getresponse()).status
                    is_deleted_already = method == "DELETE" and status == http.HTTPStatus.NOT_FOUND and key in maybe_applied
                    if status >= http.HTTPStatus.BAD_REQUEST and not is_deleted_already:
                        self.retries.append(response.read().decode())
                        failed.append(key)
                        if json.loads(self.retries[-1])["outcome"] == "maybe_applied":
                            maybe_applied.add(key)
                    line.close()
            if not (keys := failed):
                return

    def fill(self) -> None:
        value = os.urandom(self.options.size) if self.options.random else bytes(self.options.size)
        self.http("PUT", self.keys, value, max(1, 2**21 // len(value)))
        self.run([("SET", "small", "x")])
        self.retries.clear()

    def transaction(self) -> None:
        for _ in self.attempts():
            for command in [("MULTI",), *(("DEL", key) for key in self.keys)]:
                self.redis.ask(*command)
            try:
                self.redis.ask("EXEC")
            except Refused as error:
                self.retries.append(str(error))
            else:
                return

    def script(self) -> None:
        """A script may read its keys, so it is refused if they are too large together."""
        text = "for _, key in ipairs(KEYS) do redis.call('DEL', key) end"
        try:
            self.redis.ask("EVAL", text, len(self.keys), *self.keys)
        except Refused as error:
            self.retries.append(str(error))
        self.run([("EVAL", text, 1, key) for key in self.keys], CONNECTIONS)

    def expiry(self) -> None:
        self.run([("CONFIG", "SET", "notify-keyspace-events", "Ex")])
        at_ms = int(time.time() * 1000) + 15_000
        self.run([("PEXPIREAT", key, at_ms) for key in self.keys])
        time.sleep(max(0, at_ms / 1000 - time.time()) + 5)
        self.run([("CONFIG", "SET", "notify-keyspace-events", "")])

    def eviction(self) -> None:
        self.cluster.order("bucket", "set", "default", "evict=lru", "bytes_max=100000")
        for _ in self.attempts():
            if not self.large_keys():
                break
        self.cluster.order("bucket", "set", "default", "evict=none", "bytes_max=0")

    def full(self) -> None:
        """Fills the index of `log` with long keys first."""
        redis, count = Redis(self.cluster.redis[0], timeout=PATIENCE_S), 0
        redis.ask("SELECT", 1)
        while not any(retry.startswith("OOM") for retry in self.retries):
            count += 200
            try:
                redis.ask("MSET", *(word for number in range(count, count + 200) for word in (f"{number:01000}", "")))
            except Refused as error:
                self.retries.append(str(error))
        self.retries.clear()
        self.run([("DEL", key) if nth % 2 else ("SET", key, "x") for nth, key in enumerate(self.keys)])

    def cases(self) -> dict[str, Callable[[], None]]:
        def each(command: Callable[[str], Command], connections: int) -> Callable[[], None]:
            return lambda: self.run([command(key) for key in self.keys], connections)

        cases = {name: each(command, 1) for name, command in ONE_KEY.items()}
        cases |= {f"{name}-many": each(ONE_KEY[name], CONNECTIONS) for name in ("set", "unlink", "getdel", "expire")}
        cases |= {
            "restore": each(lambda key: ("RESTORE", key, 0, self.redis.ask("DUMP", "small"), "REPLACE"), 1),
            "mset": lambda: self.run([("MSET", *(word for key in self.keys for word in (key, "x")))]),
            "del": lambda: self.run([("DEL", *self.keys)]),
            "flushdb": lambda: self.run([("FLUSHDB",)]),
            "multi": self.transaction,
            "script": self.script,
            "http-put": lambda: self.http("PUT", self.keys, b"x"),
            "http-delete": lambda: self.http("DELETE", self.keys, b""),
            "expiry": self.expiry,
        }
        if not self.options.strict:
            cases["eviction"] = self.eviction
        if not self.options.strict and self.options.engine == "log":
            cases["full"] = self.full
        return cases

    def large_keys(self) -> list[str]:
        """Returns the keys whose values are large, or cannot be read."""

        def is_large(key: str) -> bool:
            try:
                return int(self.redis.ask("STRLEN", key)) > 1
            except Refused:
                return True

        return list(filter(is_large, self.keys))

    def take_peak_mib(self) -> int:
        """Returns the highest resident memory of a node since the last call."""
        peaks = []
        for port in self.cluster.redis:
            process = Path("/proc", re.findall(r"process_id:(\d+)", Redis(port).ask("INFO", "server").decode())[0])
            peaks.append(int(re.findall(r"VmHWM:\s*(\d+)", (process / "status").read_text())[0]) >> 10)
            (process / "clear_refs").write_text("5")
        return max(peaks)

    def try_case(self, name: str) -> None:
        self.fill()
        if self.options.snapshot:
            line = http.client.HTTPConnection(self.cluster.nodes[0].removeprefix("http://"), timeout=60)
            for _ in self.attempts():
                line.request("POST", "/v1/cluster/snapshot")
                if "id" in (snapshot := json.load(line.getresponse())):
                    break
        self.take_peak_mib()
        began = time.monotonic()
        self.cases()[name]()
        seconds, peak = time.monotonic() - began, self.take_peak_mib()
        print(f"{name}: {seconds:.1f} s, {peak} MiB resident, {len(self.retries)} retries", *self.retries[:1], flush=True)
        time.sleep(0.3)
        if left := self.large_keys():
            sys.exit(f"{name} has left {len(left)} large values")
        if self.options.snapshot:
            line.close()
            line.request("DELETE", f"/v1/cluster/snapshot?id={snapshot['id']}")
            line.getresponse().read()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("cases", nargs="*", help="all by default")
    parser.add_argument("--engine", default="log", choices=["log", "fjall"])
    parser.add_argument("--size", type=int, default=2**20, help="of each value, in bytes")
    parser.add_argument("--megabytes", type=int, default=450, help="of all values")
    parser.add_argument("--ulimit", type=int, default=400, help="of each node, in MiB")
    parser.add_argument("--random", action="store_true", help="values that cannot be compressed")
    parser.add_argument("--strict", action="store_true", help="in a strict bucket")
    parser.add_argument("--snapshot", action="store_true", help="with an open snapshot")
    options = parser.parse_args()
    os.environ.setdefault("GRAMME_SERVER__SHARDS", "1")
    own_limit = resource.getrlimit(resource.RLIMIT_DATA)
    resource.setrlimit(resource.RLIMIT_DATA, (options.ulimit << 20, own_limit[1]))
    with Local(engine=options.engine) as cluster:
        resource.setrlimit(resource.RLIMIT_DATA, own_limit)
        cluster.order("bucket", "set", "default", f"value_bytes_max={options.size}")
        if options.strict:
            cluster.make_strict()
        trial = Trial(cluster, options)
        try:
            for name in options.cases or trial.cases():
                trial.try_case(name)
        except (OSError, http.client.HTTPException) as error:
            logs = (log.read_text(errors="replace") for log in cluster.directory.glob("gramme-dev/node-*/log"))
            sys.exit(f"{name}: {error!r} {[line for log in logs for line in re.findall('.*allocation.*', log)]}")


if __name__ == "__main__":
    main()
