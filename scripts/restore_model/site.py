"""A cluster on the loopback interface, the place of its backups, and its follower."""

import itertools
import json
import os
import random
import shutil
import subprocess
import threading
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

from backups import Server
from local import Redis, Refused, program

FAKETIME = next(Path("/usr/lib").glob("*/faketime/libfaketime.so.1"), None)
DEADLINE_S = 120
#: Each node takes three ports, below those of outgoing connections.
PORTS = itertools.cycle(range(23000, 32000, 3))


class Finding(Exception):
    """Gramme has not done what the manual promises."""


def wait_until(goal: str, is_reached: Callable[[], Any]) -> None:
    end = time.monotonic() + DEADLINE_S
    while not is_reached():
        if time.monotonic() > end:
            raise Finding(f"waited {DEADLINE_S} s in vain until {goal}")
        time.sleep(0.1)


def environment(clock: str) -> dict[str, str]:
    """`clock` is an offset such as +1d, or empty. Many sequences share the processor, so the timeouts are long."""
    wrong = {"LD_PRELOAD": str(FAKETIME), "FAKETIME": clock, "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
    return os.environ | {"GRAMME_SERVER__TIMEOUT_FACTOR": "3", "GRAMME_TIMEOUT_FACTOR": "3"} | (wrong if clock else {})


class Directory:
    """Backups on a small file system."""

    def __init__(self, path: Path) -> None:
        path.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=32m", "none", path], check=True)
        self.path, self.location = path, str(path)

    def files(self) -> list[str]:
        return sorted(str(file.relative_to(self.path)) for file in self.path.glob("*/*") if ".partial" not in str(file))

    def read(self, file: str) -> bytes:
        return (self.path / file).read_bytes()

    def write(self, file: str, content: bytes) -> None:
        with (self.path / file).open("r+b") as stream:
            stream.write(content)

    def remove(self, file: str) -> None:
        (self.path / file).unlink()

    def close(self, keeps_files: bool) -> None:
        if keeps_files:
            shutil.copytree(self.path, self.path.with_name("backups-at-the-end"))
        subprocess.run(["umount", "--lazy", self.path], check=True)


class Bucket:
    """Backups in SeaweedFS, whose files are changed without S3."""

    def __init__(self, server: Server, prefix: str) -> None:
        self.server, self.prefix, self.location = server, prefix, f"s3://shop/{prefix}"

    def files(self) -> list[str]:
        backups = sorted(self.server.sizes(self.prefix))
        return [f"{name}/{file}" for name in backups for file, size in sorted(self.server.sizes(f"{self.prefix}/{name}").items()) if size]

    def request(self, method: str, file: str, body: bytes | None = None) -> bytes:
        url = f"http://127.0.0.1:{self.server.ports['filer.port']}/buckets/shop/{self.prefix}/{file}"
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(urllib.request.Request(url, body, {"Content-Type": "application/octet-stream"}, method=method)) as response:
            return bytes(response.read())

    def read(self, file: str) -> bytes:
        return self.request("GET", file)

    def write(self, file: str, content: bytes) -> None:
        self.request("PUT", file, content)

    def remove(self, file: str) -> None:
        self.request("DELETE", file)

    def close(self, keeps_files: bool) -> None:
        pass


class Site:
    def __init__(self, directory: Path, size: int, server: Server | None) -> None:
        self.directory, self.ports = directory, [next(PORTS) for _ in range(size)]
        self.store = Bucket(server, directory.name) if server else Directory(directory / "backups")
        self.log = (directory / "operator.log").open("a", buffering=1)
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}
        self.follower: subprocess.Popen[str] | None = None
        #: How often the follower has failed for want of space.
        self.failures = 0
        node = '[[node]]\nname = "n{0}"\naddress = "127.0.0.1:{1}"\nhttp = "127.0.0.1:{0}"\n'
        (directory / "nodes.toml").write_text("".join(node.format(port, port + 2) for port in self.ports))
        self.run("cluster", "init", "--nodes", "nodes.toml", "--partitions", "16", "--cores", "1", "--out", "shop")

    def spawn(self, *words: str, clock: str = "") -> subprocess.Popen[str]:
        variables = environment(clock) | {"GRAMME_NODE": f"http://127.0.0.1:{self.ports[0]}"}
        pipe = subprocess.PIPE
        return subprocess.Popen([program(), *words], cwd=self.directory, env=variables, stdout=pipe, stderr=pipe, text=True)

    def attempt(self, *words: str, clock: str = "") -> subprocess.CompletedProcess[str]:
        process = self.spawn(*words, clock=clock)
        output, errors = process.communicate()
        print(f"$ {clock} gramme {' '.join(words)}: {process.returncode}\n{output}{errors}", file=self.log)
        return subprocess.CompletedProcess(words, process.returncode, output, errors)

    def run(self, *words: str, clock: str = "") -> str:
        done = self.attempt(*words, clock=clock)
        if done.returncode:
            raise Finding(f"`gramme {' '.join(words)}` exited with {done.returncode}: {done.stderr}")
        return done.stdout

    def start(self, clock: str) -> None:
        """Starts the nodes that do not run, and waits until the cluster is healthy."""
        for port in set(self.ports) - self.nodes.keys():
            command = [program(), "server", "--config", f"shop/n{port}/gramme.toml", "--set", "server.shards=1"]
            with (self.directory / f"n{port}.log").open("a") as log:
                self.nodes[port] = subprocess.Popen(command, cwd=self.directory, env=environment(clock), stdout=log, stderr=log)

        def is_healthy() -> bool:
            time.sleep(0.3)
            output = self.spawn("status", "--json", clock=clock).communicate()[0]
            return bool(output) and json.loads(output)["verdict"]["level"] == "healthy"

        def knows_strict_buckets(port: int) -> bool:
            """After all disks are lost, a node refuses a bucket that was strict until it has the gossip of all members."""
            try:
                redis = Redis(port + 1)
                redis.ask("SELECT", 1)
                redis.ask("DBSIZE")
            except Refused as refusal:
                if "has lost its data" not in str(refusal):
                    raise
                return False
            return True

        wait_until("the cluster is healthy", is_healthy)
        wait_until("all nodes serve database 1", lambda: all(map(knows_strict_buckets, self.ports)))

    def kill(self, ports: list[int], loses_disks: bool) -> None:
        print(f"kill {ports}, losing their disks: {loses_disks}", file=self.log)
        for port in ports:
            self.nodes[port].kill()
        for port in ports:
            self.nodes.pop(port).wait()
            if loses_disks:
                shutil.rmtree(self.directory / f"shop/n{port}/data")

    def redis(self, database: int, dice: random.Random) -> Redis:
        redis = Redis(dice.choice(self.ports) + 1)
        redis.ask("SELECT", database)
        return redis

    def follow(self, clock: str, on_state: Callable[[dict[str, Any]], None]) -> None:
        """Starts the follower anew."""
        self.stop_follower()
        flags = ["--every", "1s", "--keep-for", "1h", "--unencrypted", "--json"]
        self.follower = follower = self.spawn("backup", "follow", self.store.location, *flags, clock=clock)

        def read_states() -> None:
            for line in follower.stdout or []:
                self.log.write(f"follower: {line}")
                on_state(json.loads(line))

        def read_errors() -> None:
            for line in follower.stderr or []:
                self.log.write(f"follower: {line}")
                self.failures += "No space left" in line

        self.readers = [threading.Thread(target=read) for read in (read_states, read_errors)]
        for reader in self.readers:
            reader.start()

    def stop_follower(self) -> None:
        if self.follower:
            self.follower.kill()
            self.follower.wait()
            for reader in self.readers:
                reader.join()

    def close(self, keeps_files: bool) -> None:
        self.stop_follower()
        self.kill(list(self.nodes), loses_disks=False)
        self.store.close(keeps_files)
        self.log.close()
