"""Machines and regions as docs/three-machines.md sets them up. A machine is an address, a directory and at most one process."""

import http.client
import json
import os
import shlex
import shutil
import signal
import ssl
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

#: These addresses exist only in the network namespace of one run.
NETWORK = "10.77.0.0/16"
HTTP_PORT, REDIS_PORT, PEER_PORT = 7400, 7401, 7402
#: How long a command, or a return to health, may take.
DEADLINE_S = 180


class Finding(Exception):
    """The cluster has not done what the manual promises."""


def wait_until(goal: str, obstacle: Callable[[], str | None], seconds: float = DEADLINE_S) -> None:
    """Waits until `obstacle` returns nothing."""
    end = time.monotonic() + seconds
    while found := obstacle():
        if time.monotonic() > end:
            raise Finding(f"waited {seconds:.0f} s in vain until {goal}:\n{found}")
        time.sleep(0.3)


@dataclass
class Site:
    """What all machines of a run share."""

    program: str
    directory: Path
    #: The `--set` flags of every node.
    settings: list[str]

    def log(self, line: str) -> None:
        with (self.directory / "operator.log").open("a") as file:
            print(f"{time.strftime('%X')} {line}", file=file)


@dataclass(eq=False)
class Machine:
    site: Site
    name: str
    host: str
    weight: int = 1
    process: subprocess.Popen[bytes] | None = None

    @property
    def directory(self) -> Path:
        return self.site.directory / "machines" / self.host

    @property
    def log_file(self) -> Path:
        return self.site.directory / f"{self.host}.log"

    @property
    def url(self) -> str:
        return f"https://{self.host}:{HTTP_PORT}"

    def install(self, source: Path, name: str | None = None) -> None:
        """Copies a file into what stands for /etc/gramme. Like scp, it overwrites the file in place."""
        (self.directory / "etc").mkdir(parents=True, exist_ok=True)
        shutil.copy(source, self.directory / "etc" / (name or source.name))

    def start(self, *settings: str) -> None:
        command = [self.site.program, "server", "--config", str(self.directory / "etc/gramme.toml")]
        for setting in [f"storage.data_dir={self.directory / 'data'}", *self.site.settings, *settings]:
            command += ["--set", setting]
        self.site.log(f"start {self.name} at {self.host}")
        with self.log_file.open("a") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def stop(self, how: signal.Signals) -> None:
        # Clients look at `process` to tell whether an error is expected, so it is cleared first.
        process, self.process = self.process, None
        if process:
            self.site.log(f"{how.name} {self.name} at {self.host}")
            process.send_signal(how)
            if process.wait(DEADLINE_S) and how == signal.SIGTERM:
                raise Finding(f"{self.name} exited with {process.returncode} after SIGTERM")

    def lose_disk(self) -> None:
        self.stop(signal.SIGKILL)
        shutil.rmtree(self.directory / "data", ignore_errors=True)

    def http_status(self, path: str, token: str | None = None) -> int | None:
        """Returns the status of a GET, or None if the node does not respond. Like a load balancer, it skips the certificate check."""
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
        connection = http.client.HTTPSConnection(self.host, HTTP_PORT, timeout=10, context=tls)
        try:
            connection.request("GET", path, headers={"Authorization": f"Bearer {token}"} if token else {})
            return connection.getresponse().status
        except (OSError, http.client.HTTPException):
            return None
        finally:
            connection.close()


@dataclass(eq=False)
class Region:
    """A cluster, and the operator's shell for it."""

    site: Site
    name: str
    #: The third byte of its addresses.
    subnet: int
    members: list[Machine] = field(default_factory=list)
    #: The members that the cluster file lists.
    founders: list[Machine] = field(default_factory=list)
    copies: int = 3
    hosts_used: int = 0
    #: After a theft, the client.env with the credentials that the nodes still expect.
    old_credentials: Path | None = None

    @property
    def shop(self) -> Path:
        """The directory that `gramme cluster init` wrote."""
        return self.site.directory / f"shop-{self.name}"

    def new_host(self) -> str:
        self.hosts_used += 1
        return f"10.77.{self.subnet}.{self.hosts_used}"

    def environment(self) -> dict[str, str]:
        lines = []
        for profile in filter(None, [self.shop / "operator/client.env", self.old_credentials]):
            with suppress(FileNotFoundError):  # `gramme cluster init` has yet to write it
                lines += profile.read_text().splitlines()
        return os.environ | dict(shlex.split(line)[1].split("=", 1) for line in lines if line.startswith("export "))

    def spawn(self, *words: str | Path, stderr: int = subprocess.PIPE) -> subprocess.Popen[str]:
        command, environment = [self.site.program, *map(str, words)], self.environment()
        return subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=stderr, text=True)

    def attempt(self, *words: str | Path) -> subprocess.CompletedProcess[str]:
        """Runs a `gramme` command, which may fail."""
        process = self.spawn(*words)
        try:
            output, errors = process.communicate(timeout=DEADLINE_S)
        except subprocess.TimeoutExpired:
            process.kill()
            output, errors = process.communicate()
            errors += f"\nno end after {DEADLINE_S} s"
        return subprocess.CompletedProcess(process.args, process.returncode, output, errors)

    def query(self, *words: str | Path) -> str:
        """Runs a `gramme` command that must succeed, and returns its output."""
        done = self.attempt(*words)
        if done.returncode:
            command = shlex.join(map(str, words))
            raise Finding(f"in {self.name}, `gramme {command}` exited with {done.returncode}:\n{done.stdout[-2000:]}{done.stderr}")
        return done.stdout

    def run(self, *words: str | Path) -> str:
        """The same for a command that changes something, which is logged."""
        self.site.log(f"{self.name}$ gramme {shlex.join(map(str, words))}")
        output = self.query(*words)
        self.site.log(output.rstrip())
        return output

    def retry(self, goal: str, *words: str | Path) -> None:
        """Repeats a command that refuses until the nodes have exchanged some news."""

        def refusal() -> str | None:
            done = self.attempt(*words)
            return done.stderr if done.returncode else None

        wait_until(goal, refusal, 30)

    def status(self, *flags: str) -> dict[str, Any] | None:
        for machine in self.members:
            if (process := machine.process) and process.poll() is not None:
                log = "".join(machine.log_file.read_text().splitlines(keepends=True)[-8:])
                raise Finding(f"{machine.name} at {machine.host} exited by itself with {process.returncode}:\n{log}")
        output = self.attempt("status", "--json", *flags).stdout
        return dict(json.loads(output)) if output else None

    def await_status(self, goal: str, is_reached: Callable[[dict[str, Any]], Any], *flags: str) -> None:
        def obstacle() -> str | None:
            status = self.status(*flags)
            return None if status and is_reached(status) else "not yet"

        try:
            wait_until(f"{goal} in {self.name}", obstacle)
        except Finding as finding:
            last = self.attempt("status", *flags)
            raise Finding(f"{str(finding).removesuffix('not yet')}{last.stdout}{last.stderr}") from None

    def await_healthy(self, *flags: str) -> None:
        self.await_status("the verdict is HEALTHY", lambda status: status["verdict"]["level"] == "healthy", *flags)

    def await_conversions(self) -> None:
        """A conversion ends only after the holes of a restore are closed, which can take two minutes."""
        self.await_status("all conversions are complete", lambda status: all(bucket["state"] == "open" for bucket in status["strict"]))

    def await_down(self, *machines: Machine) -> None:
        names = {machine.name for machine in machines}
        goal = f"status shows {', '.join(sorted(names))} as down"
        self.await_status(goal, lambda status: names <= {node["name"] for node in status["nodes"] if node["state"] == "down"})

    def found(self, *flags: str | Path, hosts: list[str] | None = None) -> None:
        """Creates a cluster of three nodes, and starts it."""
        hosts = hosts or [self.new_host() for _ in range(3)]
        self.run("cluster", "init", *hosts, "--out", self.shop, *flags)
        self.members = [self.set_up(f"n{number}", host) for number, host in enumerate(hosts, start=1)]
        self.founders, self.copies = list(self.members), 3
        for machine in self.members:
            self.start(machine)

    def set_up(self, name: str, host: str) -> Machine:
        """Returns a new machine with the files of a node."""
        machine = Machine(self.site, name, host)
        shutil.rmtree(machine.directory, ignore_errors=True)
        for file in (self.shop / name).iterdir():
            machine.install(file)
        return machine

    def start(self, machine: Machine) -> None:
        """Starts a node, and waits until it responds. Once the founders are gone, docs/membership.md asks for other seeds."""
        others = [member for member in self.members if member is not machine]
        has_founder = any(member in self.founders for member in others)
        seeds = ",".join(f"{member.host}:{PEER_PORT}" for member in others)
        machine.start(*([] if has_founder else [f"cluster.seeds={seeds}"]))

        def obstacle() -> str | None:
            if machine.process and machine.process.poll() is not None:
                raise Finding(f"{machine.name} does not start:\n{machine.log_file.read_text()[-1000:]}")
            return None if machine.http_status("/livez") == 200 else "no response"

        wait_until(f"{machine.name} responds", obstacle)

    def restart(self, machine: Machine) -> None:
        machine.stop(signal.SIGTERM)
        self.start(machine)

    def add_machine(self, former_host: str | None = None) -> Machine:
        """Starts a new node, which asks to join."""
        address = [former_host, "--reuse-address"] if former_host else [self.new_host()]
        [node] = json.loads(self.run("cluster", "init", "--add", *address, "--out", self.shop, "--json"))["added"]
        machine = self.set_up(node["name"], node["address"].partition(":")[0])
        self.start(machine)
        asks = f"{machine.name} asks to join"
        wait_until(asks, lambda: None if asks in (status := self.attempt("status").stdout) else status or "no response")
        return machine

    def stage_replacement(self, old: Machine, new: Machine) -> None:
        self.run("cluster", "replace", old.name, new.name)
        new.weight = old.weight

    def plan(self) -> str:
        return str(json.loads(self.query("cluster", "plan", "--json"))["hash"])

    def commit(self) -> None:
        self.run("cluster", "commit", self.plan(), "--wait")
