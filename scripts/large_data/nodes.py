"""The nodes' processes, each with its own directory and cgroup, and what they have used."""

import contextlib
import json
import os
import random
import re
import shutil
import socket
import subprocess
import urllib.request
from pathlib import Path
from typing import Any

from local import program

from .cgroups import Cgroup

REPLICAS = 3
#: The members, and the node that joins them.
NAMES = ["n1", "n2", "n3", "n4"]
SHARDS = max(1, len(os.sched_getaffinity(0)) // len(NAMES))


class RunError(Exception):
    """The run cannot go on."""


class Node:
    def __init__(self, directory: Path, http_port: int, cgroup: Cgroup | None) -> None:
        self.name, self.directory, self.cgroup = directory.name, directory, cgroup
        self.http, self.resp, self.peer = (f"127.0.0.1:{http_port + offset}" for offset in range(3))
        self.redis_port = http_port + 1
        self.process: subprocess.Popen[bytes] | None = None
        #: The bytes read from and written to the disk by all of the node's processes, up to the last sample.
        self.read_bytes = self.written_bytes = 0
        self.counted = (0, 0)
        self.peak_resident_bytes = 0

    def start(self, engine: str, *flags: str) -> None:
        command = [program(), "server", "--config", str(self.directory / "gramme.toml"), *flags]
        command += ["--set", f"storage.engine={engine}", "--set", f"server.shards={SHARDS}"]
        with (self.directory / "log").open("ab") as log:
            self.process = subprocess.Popen(self.cgroup.wrap(command) if self.cgroup else command, stdout=log, stderr=log)
        self.counted = (0, 0)

    def kill(self) -> None:
        if self.process:
            self.sample()
            self.process.kill()
            self.process.wait()
            self.process = None

    def sample(self) -> None:
        if not self.process or self.process.poll() is not None:
            return
        text = "".join(Path(f"/proc/{self.process.pid}/{file}").read_text() for file in ["io", "status"])
        fields = {name: int(number) for name, number in re.findall(r"^(\w+):\s+(\d+)", text, re.MULTILINE)}
        self.read_bytes += fields["read_bytes"] - self.counted[0]
        self.written_bytes += fields["write_bytes"] - self.counted[1]
        self.counted = (fields["read_bytes"], fields["write_bytes"])
        self.peak_resident_bytes = max(self.peak_resident_bytes, fields.get("VmHWM", 0) << 10)

    def require_alive(self) -> None:
        if self.cgroup and self.cgroup.oom_kills():
            raise RunError(f"{self.name} was killed for memory")
        if self.process and self.process.poll() is not None:
            last_lines = "\n".join((self.directory / "log").read_text(errors="replace").splitlines()[-5:])
            raise RunError(f"{self.name} has exited with code {self.process.returncode}:\n{last_lines}")

    def disk_bytes(self) -> int:
        total = 0
        for folder, _, files in os.walk(self.directory / "data"):
            for file in files:
                with contextlib.suppress(FileNotFoundError):
                    total += Path(folder, file).stat().st_blocks * 512
        return total

    def status(self) -> Any:
        """Returns None if the node does not answer."""
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with opener.open(f"http://{self.http}/v1/cluster/status", timeout=10) as response:
                return json.load(response)
        except OSError:
            return None


def free_port_range(count: int) -> int:
    """Returns the first port. Avoids ephemeral ports, because an outgoing connection could take one while its node is down."""
    for first in random.SystemRandom().sample(range(20100, 21900, 100), 18):
        with contextlib.suppress(OSError):
            for port in range(first, first + count):
                socket.create_server(("127.0.0.1", port)).close()
            return first
    raise RunError("no ports between 20100 and 21900 are free")


class Cluster:
    def __init__(self, directory: Path, engine: str, cgroups: dict[str, Cgroup]) -> None:
        self.directory, self.engine = directory, engine
        port = free_port_range(3 * len(NAMES))
        self.nodes = [Node(directory / name, port + 3 * index, cgroups.get(name)) for index, name in enumerate(NAMES)]
        self.founders, self.newcomer = self.nodes[:REPLICAS], self.nodes[REPLICAS]

    def found(self) -> None:
        listing = self.directory / "nodes.toml"
        entries = (f'[[node]]\nname = "{node.name}"\naddress = "{node.peer}"\nhttp = "{node.http}"\n' for node in self.founders)
        listing.write_text("".join(entries))
        command = [program(), "cluster", "init", "--nodes", str(listing), "--out", str(self.directory)]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode:
            raise RunError(f"gramme cluster init failed: {done.stderr.strip()}")
        for node in self.founders:
            node.start(self.engine)

    def start_newcomer(self) -> None:
        node = self.newcomer
        node.directory.mkdir()
        shutil.copy(self.founders[0].directory / "cluster.gramme", node.directory)
        settings = f'[node]\nname = "{node.name}"\n[cluster]\nfile = "cluster.gramme"\n[storage]\ndata_dir = "data"\n'
        settings += f'[listen]\nhttp = "{node.http}"\nresp = "{node.resp}"\npeer = "{node.peer}"\n'
        (node.directory / "gramme.toml").write_text(settings)
        node.start(self.engine, "--join", self.founders[0].peer)

    def command(self, *words: str) -> list[str]:
        return [program(), *words, "--json", "--node", f"http://{self.founders[0].http}"]

    def ask(self, *words: str) -> Any:
        """Returns the JSON that a command prints, or None."""
        output = subprocess.run(self.command(*words), capture_output=True, text=True, check=False).stdout
        return json.loads(output) if output.strip() else None

    def has_caught_up(self) -> bool:
        """Returns whether no node lacks writes other than those in flight, so that any node may fail."""
        statuses = [node.status() for node in self.nodes if node.process]
        if not all(status and not any(lag.get("backlog") for lag in status["behind"]) for status in statuses):
            return False
        return bool((self.ask("status") or {}).get("verdict", {}).get("may_fail"))

    def stop(self) -> None:
        for node in self.nodes:
            node.kill()
