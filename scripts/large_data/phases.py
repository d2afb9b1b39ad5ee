"""The phases of one engine's run, and their measurements."""

import contextlib
import math
import random
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial

from .clients import PROCESSES, VALUE_BYTES, Client, Data, Report
from .nodes import Cluster, Node, RunError

#: Each has one request in flight, so there must be enough of them to keep up the rate while the nodes are slow.
STEADY_CLIENTS = 36
PROGRESS_SECONDS = 5
#: `log` compacts once garbage exceeds both 128 MiB and the live data. The join has already left a quarter of the data as garbage.
OVERWRITTEN_SHARE, OVERWRITTEN_BYTES_MIN = 0.8, 300_000_000
#: While pipelines overwrite the other keys, the steady clients keep one key in this many.
STEADY_KEY_STRIDE = 8


@dataclass
class Workload:
    keys: int
    #: Requests per second of all steady clients together.
    rate: float
    #: How long the steady phase and the outage last.
    seconds: float
    timeout_seconds: float


@dataclass
class Phase:
    name: str
    seconds: float = 0
    read_bytes: int = 0
    written_bytes: int = 0
    report: Report = field(default_factory=Report)


class ClientProcess:
    def __init__(self, client: Client, work: Callable[[], None]) -> None:
        self.client = client
        self.reports, sender = PROCESSES.Pipe(duplex=False)

        def run() -> None:
            signal.signal(signal.SIGINT, signal.SIG_IGN)
            work()
            sender.send(client.report)

        self.process = PROCESSES.Process(target=run, daemon=True)
        self.process.start()
        sender.close()

    def finish(self) -> Report:
        self.client.must_stop.value = 1
        try:
            report: Report = self.reports.recv()
        except EOFError:
            raise RunError("a client has crashed") from None
        return report


class Run:
    def __init__(self, cluster: Cluster, workload: Workload) -> None:
        self.cluster, self.workload, self.data = cluster, workload, Data(workload.keys)
        self.phases: list[Phase] = []
        self.clients: list[ClientProcess] = []
        self.began = self.shown = time.monotonic()
        self.peak_disk_bytes = 0

    def run(self) -> None:
        cluster, keys = self.cluster, range(self.workload.keys)
        *survivors, victim = cluster.founders
        cluster.found()
        self.wait_until(cluster.has_caught_up, "the nodes to start")
        with self.phase("load"):
            self.pipelines(cluster.founders, list(keys), is_write=True)
        with self.phase("settle"):
            self.wait_until(cluster.has_caught_up, "all nodes to have the data")
        with self.phase("steady"):
            self.start_steady_clients(cluster.founders, keys)
            self.wait(self.workload.seconds)
        with self.phase("crash"):
            self.start_steady_clients(survivors, keys)
            self.wait(1)
            victim.kill()
            self.wait(self.workload.seconds)
        with self.phase("catch-up"):
            self.start_steady_clients(survivors, keys)
            victim.start(cluster.engine)
            self.wait_until(cluster.has_caught_up, f"{victim.name} to catch up")
        with self.phase("join"):
            self.start_steady_clients(cluster.founders, keys)
            self.join()
        with self.phase("overwrite"):
            self.start_steady_clients(cluster.nodes, keys[::STEADY_KEY_STRIDE])
            count = round(max(OVERWRITTEN_SHARE * len(keys), OVERWRITTEN_BYTES_MIN / VALUE_BYTES))
            chosen = random.Random(1).choices([key for key in keys if key % STEADY_KEY_STRIDE], k=count)
            self.pipelines(cluster.nodes, chosen, is_write=True)
        with self.phase("read back"):
            self.pipelines(cluster.nodes, list(keys), is_write=False)

    @contextlib.contextmanager
    def phase(self, name: str) -> Iterator[None]:
        """Measures a phase. Its clients end with it, so the next one may divide the keys differently."""
        phase, (read_bytes, written_bytes) = Phase(name), self.disk_traffic()
        self.phases.append(phase)
        self.began = time.monotonic()
        try:
            yield
            for client in self.clients:
                phase.report.add(client.finish())
            self.check_nodes()
        finally:
            for client in self.clients:
                client.process.kill()
                client.process.join()
            self.clients = []
            read_after, written_after = self.disk_traffic()
            phase.seconds = time.monotonic() - self.began
            phase.read_bytes, phase.written_bytes = read_after - read_bytes, written_after - written_bytes
        self.show_progress("done")

    def start_steady_clients(self, nodes: list[Node], keys: range) -> None:
        for index in range(STEADY_CLIENTS):
            client = Client(self.data, nodes[index % len(nodes)].redis_port)
            work = partial(client.run_steadily, keys[index::STEADY_CLIENTS], self.workload.rate / STEADY_CLIENTS)
            self.clients.append(ClientProcess(client, work))

    def pipelines(self, nodes: list[Node], keys: list[int], is_write: bool) -> None:
        """Writes or reads keys as fast as possible, with one client per node. Their latencies count only without steady clients."""
        is_timed, started = not self.clients, []
        for index, node in enumerate(nodes):
            client, own = Client(self.data, node.redis_port), [key for key in keys if key % len(nodes) == index]
            started.append(ClientProcess(client, partial(client.run_pipelines, own, is_write, is_timed)))
            self.clients.append(started[-1])
        self.wait_until(
            lambda: all(process.reports.poll() for process in started),
            "the pipelines",
            lambda: f"{sum(process.client.requests.value for process in started) / len(keys):.0%}",
        )

    def join(self) -> None:
        cluster, name = self.cluster, self.cluster.newcomer.name
        cluster.start_newcomer()
        stage = partial(subprocess.run, cluster.command("cluster", "join", name), capture_output=True)
        self.wait_until(lambda: stage().returncode == 0, f"{name} to ask to join")
        command = cluster.command("cluster", "commit", cluster.ask("cluster", "plan")["hash"], "--wait")
        with (cluster.directory / "commit.log").open("w+") as log, subprocess.Popen(command, stdout=log, stderr=log) as commit:
            try:
                self.wait_until(lambda: commit.poll() is not None, "the transfers")
            finally:
                commit.kill()
            if commit.returncode:
                log.seek(0)
                raise RunError(f"the join has failed: {log.read().strip()}")
        self.wait_until(cluster.has_caught_up, "all nodes to have their data")

    def wait(self, seconds: float) -> None:
        end = time.monotonic() + seconds
        self.wait_until(lambda: time.monotonic() >= end, "the end of the phase", lambda: f"{end - time.monotonic():.0f} s left")

    def wait_until(self, condition: Callable[[], bool], what: str, progress: Callable[[], str] | None = None) -> None:
        deadline = time.monotonic() + self.workload.timeout_seconds
        while not condition():
            self.check_nodes()
            if time.monotonic() > deadline:
                raise RunError(f"timed out after {self.workload.timeout_seconds:.0f} s, waiting for {what}")
            if time.monotonic() > self.shown + PROGRESS_SECONDS:
                self.show_progress(progress() if progress else f"waiting for {what}")
            time.sleep(0.25)

    def check_nodes(self) -> None:
        for node in self.cluster.nodes:
            node.require_alive()

    def show_progress(self, state: str) -> None:
        """Also samples the disk use."""
        self.shown, disk_bytes = time.monotonic(), sum(node.disk_bytes() for node in self.cluster.nodes)
        self.peak_disk_bytes = max(self.peak_disk_bytes, disk_bytes)
        name = self.phases[-1].name if self.phases else "start"
        line = f"{self.cluster.engine}, {name}, {self.shown - self.began:.0f} s: {state}; {disk_bytes / 1e9:.2f} GB on disk"
        print(line, file=sys.stderr, flush=True)

    def disk_traffic(self) -> tuple[int, int]:
        """Returns the bytes that all nodes have read and written so far."""
        for node in self.cluster.nodes:
            node.sample()
        return sum(node.read_bytes for node in self.cluster.nodes), sum(node.written_bytes for node in self.cluster.nodes)


def percentiles_ms(seconds: list[float]) -> dict[str, float] | None:
    ordered = sorted(seconds)
    shares = {"p50_ms": 0.5, "p99_ms": 0.99, "p999_ms": 0.999}
    return {name: round(1000 * ordered[math.ceil(share * len(ordered)) - 1], 2) for name, share in shares.items()} if ordered else None
