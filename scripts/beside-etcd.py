#!/usr/bin/env python3
"""Measures three etcd nodes on this machine: durable writes, and reads that see every write before them.

    scripts/beside-etcd.py [--clients 32] [--seconds 8] [--keys 100000] [--size 100] [--reads 50] [--read-first]

Needs the program etcd (Debian: etcd-server) and the Python package grpcio. Python is slow, so the operations per second say little
about etcd; the processor time that its nodes use for each operation does.
"""

import argparse
import asyncio
import os
import pathlib
import random
import shutil
import socket
import subprocess
import sys
import tempfile
import time

try:
    import grpc
except ImportError:
    sys.exit("grpcio is missing: pip install grpcio")

NODES = 3


def free_ports(count):
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    ports = [one.getsockname()[1] for one in sockets]
    for one in sockets:
        one.close()
    return ports


def start(work):
    """Starts the nodes. Returns their processes and the addresses at which they take requests."""
    clients, peers = free_ports(NODES), free_ports(NODES)
    cluster = ",".join(f"n{at}=http://127.0.0.1:{port}" for at, port in enumerate(peers))
    nodes = []
    for at in range(NODES):
        client, peer = f"http://127.0.0.1:{clients[at]}", f"http://127.0.0.1:{peers[at]}"
        command = ["etcd", "--name", f"n{at}", "--data-dir", f"{work}/{at}", "--log-level", "error", "--initial-cluster", cluster]
        command += ["--listen-client-urls", client, "--advertise-client-urls", client]
        command += ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]
        nodes.append(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
    return nodes, [f"127.0.0.1:{port}" for port in clients]


def field(number, value):
    """Encodes a field of bytes, as protobuf does."""
    length, size = len(value), b""
    while length > 127:
        size += bytes([length & 127 | 128])
        length >>= 7
    return bytes([number << 3 | 2]) + size + bytes([length]) + value


class Client:
    def __init__(self, address):
        self.channel = grpc.aio.insecure_channel(address, options=[("grpc.use_local_subchannel_pool", 1)])
        self.put_call = self.channel.unary_unary("/etcdserverpb.KV/Put")
        self.get_call = self.channel.unary_unary("/etcdserverpb.KV/Range")

    async def put(self, key, value):
        await self.put_call(field(1, key) + field(2, value), wait_for_ready=True)

    async def get(self, key):
        await self.get_call(field(1, key), wait_for_ready=True)


def processor_seconds(nodes):
    ticks = 0
    for node in nodes:
        stat = pathlib.Path(f"/proc/{node.pid}/stat").read_text().rsplit(")", 1)[1].split()
        ticks += int(stat[11]) + int(stat[12])
    return ticks / os.sysconf("SC_CLK_TCK")


def percentile(times, share):
    return sorted(times)[int(len(times) * share)] * 1000 if times else 0.0


async def measure(options, nodes, addresses):
    clients = [Client(addresses[at % NODES]) for at in range(options.clients)]
    value = os.urandom(options.size)
    key = lambda: b"key-%d" % random.randrange(options.keys)
    await asyncio.gather(*(client.put(b"ready", b"") for client in clients))
    reads, writes = [], []
    before, began = processor_seconds(nodes), time.monotonic()

    async def work(client):
        while time.monotonic() < began + options.seconds:
            is_read, at = random.randrange(100) < options.reads, time.monotonic()
            chosen = key()
            if is_read or options.read_first:
                await client.get(chosen)
            if not is_read:
                await client.put(chosen, value)
            (reads if is_read else writes).append(time.monotonic() - at)

    await asyncio.gather(*(work(client) for client in clients))
    took, used = time.monotonic() - began, processor_seconds(nodes) - before
    done = len(reads) + len(writes)
    times = " ".join(f"{what} p50 {percentile(times, 0.5):.2f} p99.9 {percentile(times, 0.999):.1f} ms"
                     for what, times in (("reads", reads), ("writes", writes)))
    print(f"{'etcd':16} {options.clients:4} clients {done / took:8.0f}/s  {used / done * 1e6:6.1f} us CPU  {times}")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name, default in (("clients", 32), ("seconds", 8), ("keys", 100_000), ("size", 100), ("reads", 50)):
        parser.add_argument(f"--{name}", type=int, default=default)
    parser.add_argument("--read-first", action="store_true", help="read a key before each write, as in YCSB F")
    options = parser.parse_args()
    if not shutil.which("etcd"):
        sys.exit("etcd is missing: install it (Debian: apt install etcd-server)")
    with tempfile.TemporaryDirectory() as work:
        nodes, addresses = start(work)
        try:
            asyncio.run(measure(options, nodes, addresses))
        finally:
            for node in nodes:
                node.kill()
                node.wait()


if __name__ == "__main__":
    main()
