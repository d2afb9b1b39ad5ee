#!/usr/bin/env python3
"""Moves keys of all types from a redis-server into a cluster, and back into two others: with an RDB file, and with `export --to`.

Redis itself compares the three: their digests of all values, and the expiry of every key. Consumer groups are compared by their state. A
sample of the keys also goes both ways with DUMP and RESTORE.
"""

import argparse
import contextlib
import os
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import local
from local import Local
from regions import wait_until

Redis: Any = local.Redis
FILL = """
for n = tonumber(ARGV[1]), tonumber(ARGV[2]) do
  local key, kind = (n % 7 == 0 and '\\255\\0' or 'key:') .. n, n % 10
  for i = 1, (n % 1009 == 0 and 1000 or 1 + n % 3) do
    local text = (i % 2 == 0 and i or 'text\\200' .. i)
    if kind == 0 then redis.call('RPUSH', key, text)
    elseif kind == 1 then redis.call('SADD', key, text)
    elseif kind == 2 then redis.call('ZADD', key, n / (i + 2), text)
    elseif kind == 3 then redis.call('HSET', key, text, n)
    elseif kind == 4 then redis.call('XADD', key, i .. '-' .. n, 'field' .. i % 2, text)
    elseif kind == 5 then redis.call('PFADD', key, n + i)
    elseif kind == 6 then redis.call('SETBIT', key, n % 500 + i, 1)
    elseif kind == 7 then redis.call('INCRBY', key, n)
    else redis.call('APPEND', key, text) end
  end
  if kind == 3 and n % 4 == 1 then redis.pcall('HPEXPIREAT', key, 4e12 + n, 'FIELDS', 1, 'text\\2001') end
  if kind == 4 then
    redis.call('XGROUP', 'CREATE', key, 'workers', 0)
    redis.call('XREADGROUP', 'GROUP', 'workers', 'ann', 'COUNT', 2, 'STREAMS', key, '>')
    if n % 4 == 0 then redis.call('XDEL', key, '1-' .. n) end
  end
  if n % 3 == 0 then redis.call('PEXPIREAT', key, 4e12 + n) end
end"""
# What DEBUG DIGEST leaves out.
DETAILS = """
local details = {}
for n = tonumber(ARGV[1]), tonumber(ARGV[2]) do
  local key = (n % 7 == 0 and '\\255\\0' or 'key:') .. n
  local groups = n % 10 == 4 and {redis.call('XINFO', 'GROUPS', key), redis.call('XPENDING', key, 'workers')} or 0
  local ttls = n % 10 == 3 and redis.pcall('HPEXPIRETIME', key, 'FIELDS', 1, 'text\\2001') or 0
  details[#details + 1] = redis.sha1hex(cmsgpack.pack(redis.call('PEXPIRETIME', key), groups, ttls))
end
return redis.sha1hex(table.concat(details))"""


@contextlib.contextmanager
def redis_server(directory: Path) -> Iterator[tuple[Any, str]]:
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        port = listener.getsockname()[1]
    flags = f"--port {port} --bind 127.0.0.1 --dir {directory} --enable-debug-command local --sanitize-dump-payload yes"
    with subprocess.Popen(["redis-server", *flags.split(), "--save", ""], stdout=subprocess.DEVNULL) as server:

        def is_ready() -> bool:
            with contextlib.suppress(OSError, local.Refused):
                return bool(Redis(port).ask("DBSIZE") >= 0)
            return False

        try:
            wait_until("redis-server starts", is_ready)
            yield Redis(port), f"redis://127.0.0.1:{port}"
        finally:
            server.kill()


def run_in_parts(client: Any, script: str, keys: int) -> list[Any]:
    return [client.ask("EVAL", script, 0, first, min(first + 1000, keys) - 1) for first in range(0, keys, 1000)]


def state(client: Any, keys: int) -> list[Any]:
    return [client.ask("DBSIZE"), client.ask("DEBUG", "DIGEST"), *run_in_parts(client, DETAILS, keys)]


def export(cluster: Local, *flags: str) -> None:
    began = time.monotonic()
    process = subprocess.Popen([cluster.gramme, "export", "default", "--node", cluster.nodes[0], *flags])
    _, status, usage = os.wait4(process.pid, 0)
    if status:
        sys.exit(f"gramme export {' '.join(flags)} has failed")
    print(f"export {flags[0]}: {time.monotonic() - began:.1f} s, at most {usage.ru_maxrss >> 10} MiB of memory", flush=True)


def check_payloads(redis: Any, gramme: Any, keys: int) -> None:
    for key in (f"key:{n}" for n in [*range(200), *range(1009, 12 * 1009, 1009)] if n % 7 and n < keys):
        gramme.ask("RESTORE", "copy", 0, redis.ask("DUMP", key), "REPLACE")
        redis.ask("RESTORE", "copy", redis.ask("PEXPIRETIME", key) > 0 and 10**6 or 0, gramme.ask("DUMP", "copy"), "REPLACE")
        if len(set(redis.ask("DEBUG", "DIGEST-VALUE", key, "copy"))) > 1:
            sys.exit(f"{key} differs after DUMP and RESTORE in both directions")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=100_000, help="(default: 100000)")
    keys = parser.parse_args().keys
    with tempfile.TemporaryDirectory(prefix="move-back-") as name, Local() as cluster:
        directory = Path(name)
        cluster.order("bucket", "set", "default", "feed=3600")
        with redis_server(directory) as (original, _):
            run_in_parts(original, FILL, keys)
            expected = state(original, keys)
            # Unlike an import from the server, a dump has the expiry times to the millisecond.
            original.ask("SAVE")
            cluster.order("import", f"{directory}/dump.rdb")
            (directory / "dump.rdb").unlink()
            check_payloads(original, gramme := Redis(cluster.redis[1]), keys)
            gramme.ask("DEL", "copy")
        with redis_server(directory) as (copy, url):
            export(cluster, "--to", url)
            copies = {"--to": state(copy, keys)}
        export(cluster, "--out", f"{directory}/dump.rdb")
        subprocess.run(["redis-check-rdb", directory / "dump.rdb"], stdout=subprocess.DEVNULL, check=True)
        with redis_server(directory) as (copy, _):
            copies["--out"] = state(copy, keys)
    for flag, found in copies.items():
        differences = [at for at, (one, other) in enumerate(zip(found, expected, strict=True)) if one != other]
        if differences:
            sys.exit(f"the copy of export {flag} differs in these of its size, digest and details: {differences[:10]}")
    print(f"both copies have the same {expected[0]} keys")


if __name__ == "__main__":
    main()
