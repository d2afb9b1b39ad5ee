#!/usr/bin/env python3
"""Upgrades a cluster of three nodes from the previous release, as docs/upgrade.md describes it.

    scripts/upgrade.py "$(scripts/build-release 0.4.0)"

While the old nodes run, a new one must refuse to start, and leave its directory as it is. Once all have been stopped and started with
the new release, `gramme cluster upgrade` must succeed, and every node must be healthy and serve all data.

GRAMME names the new release: target/release/gramme if not set. The nodes use the ports from PORT (17700) to PORT + 22.
"""

import argparse
import hashlib
import os
import shutil
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

from local import Redis, Refused, program
from regions import fetch, wait_until

FIRST_PORT = int(os.environ.get("PORT", "17700"))
NODES = range(3)
KEYS_PER_TYPE = 50
PATIENCE_SECONDS = 120
# A command that writes, a command that reads, and its reply. KEY stands for the key.
DATA: list[tuple[str, str, object]] = [
    ("SET KEY ink", "GET KEY", b"ink"),
    ("SET KEY pen EXAT 4000000000", "EXPIRETIME KEY", 4_000_000_000),
    ("INCRBY KEY 7", "GET KEY", b"7"),
    ("HSET KEY ink 1 pen 2", "HMGET KEY ink pen", [b"1", b"2"]),
    ("RPUSH KEY ink pen", "LRANGE KEY 0 -1", [b"ink", b"pen"]),
    ("SADD KEY ink pen", "SMISMEMBER KEY ink pen cup", [1, 1, 0]),
    ("ZADD KEY 2 ink 1 pen", "ZRANGE KEY 0 -1 WITHSCORES", [b"pen", b"1", b"ink", b"2"]),
    ("XADD KEY 1-1 ink 1", "XRANGE KEY - +", [[b"1-1", [b"ink", b"1"]]]),
    ("PFADD KEY ink pen", "PFCOUNT KEY", 2),
    ("SET KEY ink; DEL KEY", "EXISTS KEY", 0),
]


def http_port(node: int) -> int:
    return FIRST_PORT + 10 * node


def is_listening(node: int) -> bool:
    with socket.socket() as connection:
        return connection.connect_ex(("127.0.0.1", http_port(node))) == 0


def is_healthy(node: int) -> bool:
    try:
        return '"level":"healthy"' in fetch(f"http://127.0.0.1:{http_port(node)}/v1/cluster/overview")
    except OSError:
        return False


class Cluster:
    """`gramme dev` starts all its nodes with one binary, so these are started one by one."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.processes: dict[int, subprocess.Popen[bytes]] = {}

    def command(self, gramme: str, *words: str) -> str:
        environment = {**os.environ, "GRAMME_NODE": f"http://127.0.0.1:{http_port(0)}"}
        command = [gramme, *words]
        done = subprocess.run(
            command, cwd=self.directory, env=environment, input="", capture_output=True, text=True, timeout=PATIENCE_SECONDS, check=False
        )
        if done.returncode:
            sys.exit(f"gramme {' '.join(words)} has exited with {done.returncode}: {done.stdout}{done.stderr}")
        return done.stdout

    def create(self, gramme: str) -> None:
        entry = '[[node]]\nname = "n{0}"\nhttp = "127.0.0.1:{1}"\naddress = "127.0.0.1:{2}"\n'
        (self.directory / "nodes.toml").write_text("".join(entry.format(node, http_port(node), http_port(node) + 2) for node in NODES))
        self.command(gramme, "cluster", "init", "--nodes", "nodes.toml", "--out", ".")

    def start(self, node: int, gramme: str, log: str) -> None:
        with (self.directory / f"n{node}-{log}.log").open("w") as file:
            command = [gramme, "server", "--config", f"n{node}/gramme.toml"]
            self.processes[node] = subprocess.Popen(command, cwd=self.directory, stdin=subprocess.DEVNULL, stdout=file, stderr=file)

    def stop(self, node: int) -> None:
        self.processes[node].terminate()
        self.processes[node].wait(PATIENCE_SECONDS)
        del self.processes[node]

    def is_healthy(self) -> bool:
        for node, process in self.processes.items():
            if process.poll() is not None:
                sys.exit(f"n{node} has exited with {process.returncode}")
        return all(map(is_healthy, NODES))

    def files(self, node: int) -> dict[str, str]:
        """Returns the hash of everything in a node's directory, which has its settings and its data."""
        paths = (self.directory / f"n{node}").rglob("*")
        return {str(path): hashlib.sha256(path.read_bytes()).hexdigest() if path.is_file() else "" for path in paths}


def write_data(prefix: str) -> None:
    clients = [Redis(http_port(node) + 1) for node in NODES]
    for kind, (writes, _, _) in enumerate(DATA):
        for number in range(KEYS_PER_TYPE):
            for write in writes.replace("KEY", f"{prefix}:{kind}:{number}").split("; "):
                clients[number % len(clients)].ask(*write.split())


def check_data(prefix: str) -> None:
    for node in NODES:
        client = Redis(http_port(node) + 1)
        for kind, (_, read, expected) in enumerate(DATA):
            for number in range(KEYS_PER_TYPE):
                command = read.replace("KEY", f"{prefix}:{kind}:{number}")
                if (reply := client.ask(*command.split())) != expected:
                    sys.exit(f"n{node} answers {command} with {reply!r} instead of {expected!r}")


def takes_every_type() -> bool:
    """A new cluster of 0.4.0 refuses some types until its members have agreed on their formats."""
    try:
        return all(Redis(http_port(node) + 1).ask("PFADD", "probe", node) is not None for node in NODES)
    except Refused:
        return False


def start_old_cluster(cluster: Cluster, old: str) -> None:
    cluster.create(old)
    for node in NODES:
        cluster.start(node, old, "old")
    wait_until("the old cluster is healthy", lambda: cluster.is_healthy() and takes_every_type())
    write_data("old")
    check_data("old")
    cluster.command(old, "put", "carts", "u42", '{"ink":1}')
    print(f"the old cluster has {len(DATA) * KEYS_PER_TYPE} keys of all types", flush=True)


def check_refusal(cluster: Cluster, new: str) -> None:
    cluster.stop(0)
    before = cluster.files(0)
    if not any(name.endswith("/FORMAT") for name in before):
        sys.exit("the data of n0 is not in its directory, so it cannot be compared")
    cluster.start(0, new, "refused")
    process = cluster.processes[0]
    wait_until("the new node exits beside the old ones", lambda: process.poll() is not None, 60)
    del cluster.processes[0]
    said = (cluster.directory / "n0-refused.log").read_text()
    if not process.returncode or "stop all nodes" not in said:
        sys.exit(f"beside old nodes, a new one must fail and say to stop all nodes. It has exited with {process.returncode}:\n{said}")
    if changed := sorted({name for name, _ in before.items() ^ cluster.files(0).items()}):
        sys.exit(f"the new node has refused to start, but has changed {', '.join(changed)}")
    print("beside old nodes, a new one refuses to start and changes nothing", flush=True)


def check_upgrade(cluster: Cluster, new: str) -> None:
    for node in list(cluster.processes):
        cluster.stop(node)
    for node in NODES:
        cluster.start(node, new, "new")
    # The nodes may still be migrating: the command has to wait for that.
    wait_until("n0 listens", lambda: is_listening(0))
    cluster.command(new, "cluster", "upgrade")
    wait_until("the new cluster is healthy", cluster.is_healthy)
    if "HEALTHY" not in (status := cluster.command(new, "status")):
        sys.exit(f"gramme status does not say HEALTHY:\n{status}")
    check_data("old")
    if (cart := cluster.command(new, "get", "carts", "u42").strip()) != '{"ink":1}':
        sys.exit(f"the value that was stored over HTTP is now {cart}")
    write_data("new")
    check_data("new")
    logs = [(cluster.directory / f"n{node}-new.log").read_text() for node in NODES]
    if errors := [line for log in logs for line in log.splitlines() if " ERROR " in line or '"level":"ERROR"' in line]:
        sys.exit("\n".join(["the new nodes have logged errors:", *errors]))
    print("the upgraded cluster is healthy, has all data, and takes writes")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("old", metavar="OLD_BINARY", help="the program of the previous release")
    if not (old := shutil.which(parser.parse_args().old)):
        parser.error("OLD_BINARY is not a program: scripts/build-release builds one")
    new, cluster = program(), Cluster(Path(tempfile.mkdtemp(prefix="gramme-upgrade-")))
    try:
        start_old_cluster(cluster, os.path.abspath(old))
        check_refusal(cluster, new)
        check_upgrade(cluster, new)
    except BaseException:
        print(f"logs and data are in {cluster.directory}", file=sys.stderr)
        raise
    finally:
        for process in cluster.processes.values():
            process.kill()
            process.wait()
    shutil.rmtree(cluster.directory)


if __name__ == "__main__":
    main()
