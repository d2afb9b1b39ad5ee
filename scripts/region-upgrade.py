#!/usr/bin/env python3
"""Restarts two linked regions from the previous release into this one, node by node, takes one region back and forward again, and then
upgrades the formats. Meanwhile Redis clients write at all six nodes. No command may get an error, all nodes must agree on every
acknowledged write after each step, and no node may log an error.

    scripts/region-upgrade.py "$(scripts/build-release 0.3.0)"

GRAMME names this release: target/release/gramme if not set. The nodes use the ports from PORT (17800) to PORT + 52.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from local import program
from region_clients import clients_at, running, settle
from regions import EU, US, fetch, other_region, wait_until

FIRST_PORT = int(os.environ.get("PORT", "17800"))
REGIONS = {"us": US, "eu": EU}
REDIS_PORTS = [FIRST_PORT + 10 * node + 1 for node in US + EU]
LOAD_AFTER_RESTART_S = 1


def url(node: int) -> str:
    return f"http://127.0.0.1:{FIRST_PORT + 10 * node}"


def is_healthy(node: int) -> bool:
    try:
        return '"level":"healthy"' in fetch(f"{url(node)}/v1/cluster/overview")
    except OSError:
        return False


class Deployment:
    """The nodes of both regions, each with a directory in that of its region."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.processes: dict[int, subprocess.Popen[bytes]] = {}

    def command(self, gramme: str, *words: str, node: int = 0) -> str:
        environment = {**os.environ, "GRAMME_NODE": url(node)}
        command = [gramme, *words, "--json"]
        done = subprocess.run(command, check=False, cwd=self.directory, env=environment, capture_output=True, text=True)
        if done.returncode:
            sys.exit(f"gramme {' '.join(words)} failed: {done.stdout}{done.stderr}")
        return done.stdout

    def create(self, gramme: str) -> None:
        for name, nodes in REGIONS.items():
            entry = '[[node]]\nname = "n{0}"\nhttp = "127.0.0.1:{1}"\naddress = "127.0.0.1:{2}"\n'
            entries = [entry.format(node, FIRST_PORT + 10 * node, FIRST_PORT + 10 * node + 2) for node in nodes]
            (self.directory / f"{name}.toml").write_text("".join(entries))
            origin = ["--region", name, "--of", "us=us"] if name != "us" else []
            self.command(gramme, "cluster", "init", "--nodes", f"{name}.toml", "--out", name, *origin)
        for node in US + EU:
            self.start(node, gramme)
        wait_until("both regions are healthy", lambda: all(map(is_healthy, US + EU)))
        wait_until("eu asks to be linked", lambda: other_region(url(0)).get("state") == "asking")
        self.command(gramme, "cluster", "region", "add", "eu")
        plan = json.loads(self.command(gramme, "cluster", "plan"))
        self.command(gramme, "cluster", "commit", plan["hash"], "--wait")
        wait_until("the link is up", lambda: all(other_region(url(node)).get("state") == "up" for node in US + EU))

    def start(self, node: int, gramme: str) -> None:
        settings = self.directory / ("us" if node in US else "eu") / f"n{node}/gramme.toml"
        with (self.directory / f"n{node}.log").open("a") as log:
            self.processes[node] = subprocess.Popen([gramme, "server", "--config", settings], stdout=log, stderr=log)

    def stop(self, node: int) -> None:
        process = self.processes.pop(node)
        process.terminate()
        process.wait()

    def roll_out(self, nodes: tuple[int, ...], gramme: str) -> None:
        for node in nodes:
            self.stop(node)
            self.start(node, gramme)
            wait_until(f"the region is healthy after the restart of n{node}", lambda: all(map(is_healthy, nodes)))
            time.sleep(LOAD_AFTER_RESTART_S)

    def logged_errors(self) -> list[str]:
        lines = [f"{log.stem}: {line}" for log in self.directory.glob("n*.log") for line in log.read_text().splitlines()]
        return [line for line in lines if " ERROR " in line]


def upgrade(deployment: Deployment, old: str, new: str) -> list[str]:
    """Returns what went wrong."""
    deployment.create(old)
    clients = clients_at(REDIS_PORTS)
    for region, gramme in ("us", new), ("eu", new), ("us", old), ("us", new):
        with running(clients):
            deployment.roll_out(REGIONS[region], gramme)
        print(f"{region} runs {gramme}: all agree after {settle(REDIS_PORTS, clients):.1f} s", flush=True)

    def levels() -> list[int]:
        return [json.loads(deployment.command(new, "cluster", "upgrade", node=nodes[0]))["level"] for nodes in REGIONS.values()]

    newest = json.loads(deployment.command(new, "cluster", "upgrade"))["newest"]
    with running(clients):
        deployment.command(new, "cluster", "upgrade", "--yes")
        wait_until("both regions use the new formats", lambda: min(levels()) == newest)
        time.sleep(LOAD_AFTER_RESTART_S)
    print(f"both regions use format level {min(levels())}: all agree after {settle(REDIS_PORTS, clients):.1f} s")
    errors = [reply for client in clients for reply in client.error_replies]
    print(f"{sum(client.increments for client in clients)} increments, {sum(len(client.deleted) for client in clients)} deletes")
    return errors + deployment.logged_errors()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("old", type=Path, help="the binary of the previous release")
    old = str(parser.parse_args().old.resolve())
    with tempfile.TemporaryDirectory(prefix="gramme-") as directory:
        deployment = Deployment(Path(directory))
        try:
            faults = upgrade(deployment, old, program())
        finally:
            for node in list(deployment.processes):
                deployment.stop(node)
    print(*faults[:20], f"{len(faults)} errors", sep="\n")
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
