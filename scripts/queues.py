#!/usr/bin/env python3
"""Runs job queues that are made for Redis at a cluster of three nodes. While nodes are killed or paused, every job must be done
at least once. Without a fault, while the ring changes, and in a strict bucket, every job must be done exactly once.

    scripts/queues.py                 300 jobs with each of rq, Celery, Sidekiq, bee-queue, dramatiq and BullMQ
    scripts/queues.py --quick         60 jobs with each
    scripts/queues.py --jobs 10000    so many jobs with each
    scripts/queues.py --fault none    all nodes stay up; with `ring` a fourth joins and leaves; with `kill` (the default) a busy one dies
    scripts/queues.py --fault chaos   each node in turn is killed for 5 s, and paused for 3 s
    scripts/queues.py --fault leader  in a strict bucket, whose leader is killed and paused in turn; the clients use a fourth node
    scripts/queues.py --quota         rq, Sidekiq and BullMQ drain a bucket that is at keys_max or bytes_max, ordinary or strict
    scripts/queues.py --with rq       only this queue; may be given several times
    scripts/queues.py --redis         at one redis-server, which is not killed
    scripts/queues.py --throughput    jobs a second of one BullMQ queue, at the cluster and at a redis-server that syncs every write

Each queue has one process that sends jobs and two that work. Each of the three prefers another node. rq, Celery and Sidekiq know
all nodes as Sentinels. The workers of the others connect to their own node, and their jobs are sent through all nodes at once.
BullMQ's jobs have delays, retries, priorities, a rate limit and flows; those of --throughput are plain.
A worker that ends is started again, as a service manager would do. The programs are in scripts/queues/.

The libraries are installed from PyPI and npm into target/queues. Sidekiq is skipped unless its command is there, as from Debian's package
ruby-sidekiq.
GRAMME names the program to test: target/release/gramme if not set, or target/debug/gramme if that is missing.
"""

import argparse
import collections
import contextlib
import itertools
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import typing
import urllib.request

from local import ROOT, Local, Refused
from local import Redis as Connection

PROGRAMS = ROOT / "scripts/queues"
INSTALLED = ROOT / "target/queues"
PACKAGES = {"rq": "rq==3.1.0", "celery": "celery[redis]==5.7.0", "dramatiq": "dramatiq==2.2.1"}
REDIS_PACKAGE = "redis==8.2.1"

# What happens once so many percent of the jobs are done.
FAULTS = {
    "none": [],
    "kill": [(25, "dev kill {busy}"), (65, "dev start {busy}")],
    "ring": [(5, "dev add"), (5, "cluster commit"), (50, "dev remove 3"), (50, "cluster commit")],
    "chaos": [
        (percent + 24 * node, step.format(node))
        for node in range(3)
        for percent, steps in [(8, ["dev kill {}", "sleep 5", "dev start {}"]), (20, ["dev pause {}", "sleep 3", "dev resume {}"])]
        for step in steps
    ],
    "leader": [(percent, "kill leader" if percent % 20 else "pause leader") for percent in range(10, 100, 10)],
}
EXACTLY_ONCE = ("none", "ring", "leader")
WITH_SENTINELS = ("rq", "celery", "sidekiq")


class Queue(typing.NamedTuple):
    worker: list  # its command
    sender: list
    patience: int  # seconds without a job done after which the rest is taken for lost


def python(program):
    return str(INSTALLED / "bin" / program)


QUEUES = {
    # rq retries a job that a worker took and did not begin after up to 150 s: 90 s as a started job, then 60 s in its intermediate list.
    # An idle worker looks for such jobs only when its pop times out, 15 s before --worker-ttl.
    "rq": Queue(
        [python("rq"), "worker", "--config", "with_rq", "--with-scheduler", "--maintenance-interval", "5", "--worker-ttl", "20", "jobs"],
        [python("python"), PROGRAMS / "with_rq.py"],
        patience=200,
    ),
    # Celery and Sidekiq take a job with BRPOP. With Redis, the job is lost if the answer is. Here one connection waits at the node
    # that is killed.
    "celery": Queue(
        [python("celery"), "--app", "with_celery", "worker", "--concurrency", "1", "--hostname", "{worker}@jobs"],
        [python("python"), PROGRAMS / "with_celery.py"],
        patience=40,
    ),
    "sidekiq": Queue(
        ["sidekiq", "--require", PROGRAMS / "with_sidekiq.rb", "--concurrency", "1", "--timeout", "2"],
        ["ruby", PROGRAMS / "with_sidekiq.rb"],
        patience=40,
    ),
    "bee-queue": Queue(
        ["node", PROGRAMS / "with_bee_queue.mjs", "work"],
        ["node", PROGRAMS / "with_bee_queue.mjs", "send"],
        patience=30,
    ),
    "dramatiq": Queue(
        [python("python"), PROGRAMS / "with_dramatiq.py", "work"],
        [python("python"), PROGRAMS / "with_dramatiq.py", "send"],
        patience=30,
    ),
    "bullmq": Queue(
        ["node", PROGRAMS / "with_bullmq.mjs", "work"],
        ["node", PROGRAMS / "with_bullmq.mjs", "send"],
        patience=40,
    ),
}
PLAIN_BULLMQ = QUEUES["bullmq"]._replace(
    worker=["node", PROGRAMS / "with_bullmq.mjs", "work", "flood"],
    sender=["node", PROGRAMS / "with_bullmq.mjs", "flood"],
)
AT_QUOTA = {
    "rq": QUEUES["rq"],
    "sidekiq": QUEUES["sidekiq"],
    "bullmq": QUEUES["bullmq"]._replace(sender=["node", PROGRAMS / "with_bullmq.mjs", "fill"]),
}


class Redis:
    """A redis-server and a Sentinel that knows it, with what this script uses of a Local cluster."""

    def __init__(self, with_sentinel, settings=""):
        self.with_sentinel, self.settings = with_sentinel, settings

    def __enter__(self):
        self.place = tempfile.TemporaryDirectory(prefix="redis-")
        self.running = []
        server, sentinel = free_port(), free_port()
        self.start(server, self.settings)
        self.start(sentinel, f"sentinel monitor mymaster 127.0.0.1 {server} 1\n", "--sentinel")
        self.server, self.redis = server, [sentinel if self.with_sentinel else server]
        return self

    def start(self, port, more, *options):
        settings = pathlib.Path(self.place.name, f"{port}.conf")
        settings.write_text(f"port {port}\nbind 127.0.0.1\ndir {self.place.name}\nlogfile {port}.log\n{more}")
        self.running.append(subprocess.Popen(["redis-server", settings, *options]))
        while self.running[-1].poll() is None:
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), timeout=5):
                return
            time.sleep(0.05)
        sys.exit(f"redis-server does not start: {settings.with_suffix('.log').read_text()}")

    def __exit__(self, *_):
        for process in self.running:
            process.kill()
            process.wait()
        self.place.cleanup()


def free_port():
    with socket.socket() as one:
        one.bind(("127.0.0.1", 0))
        return one.getsockname()[1]


class Processes:
    """The sender and the workers of a queue, with their logs."""

    def __init__(self, queue, ports, jobs, place, fault):
        self.queue, self.ports, self.place = queue, ports, place
        self.done = place / "done"
        self.done.touch()
        self.counted, self.counted_bytes = collections.Counter(), 0
        self.environment = {
            **os.environ,
            "DONE": str(self.done),
            "JOBS": str(jobs),
            "EXACTLY_ONCE": "yes" if fault in EXACTLY_ONCE else "",
            # When the jobs of a silent worker go to another one. Without a kill, a slow machine must not cause that.
            "REDELIVER_MS": "600000" if fault in EXACTLY_ONCE else "5000",
            "NODE_PATH": str(INSTALLED / "node_modules"),
            "PYTHONPATH": str(PROGRAMS),
            "PYTHONPYCACHEPREFIX": str(INSTALLED / "compiled"),
        }
        self.workers, self.sender = [], self.start(queue.sender, 2)

    def start_workers(self):
        self.workers = [self.start(self.queue.worker, number) for number in range(2)]

    def start(self, command, number):
        """Starts a process that prefers the node with this number."""
        at = number % len(self.ports)
        nodes = ",".join(f"127.0.0.1:{port}" for port in self.ports[at:] + self.ports[:at])
        words = [str(word).replace("{worker}", f"worker{number}") for word in command]
        with open(self.place / f"{number}.log", "ab") as log:
            where = {"cwd": self.place, "env": {**self.environment, "NODES": nodes}, "stdout": log, "stderr": log}
            return subprocess.Popen(words, start_new_session=True, **where)

    def counts(self):
        """Returns how often each job was done."""
        with self.done.open("rb") as done:
            done.seek(self.counted_bytes)
            lines, newline, _ = done.read().rpartition(b"\n")
        self.counted_bytes += len(lines + newline)
        self.counted.update(lines.split())
        return self.counted

    def restart(self):
        """Starts workers again that have ended, and returns how many."""
        ended = [number for number, worker in enumerate(self.workers) if worker.poll() is not None]
        for number in ended:
            self.workers[number] = self.start(self.queue.worker, number)
        return len(ended)

    def end(self):
        processes = [*self.workers, self.sender]
        for process in processes:
            process.terminate()
        for process in processes:
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(timeout=10)
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    def logs(self):
        for log in sorted(self.place.glob("*.log")):
            yield f"--- {'sender' if log.stem == '2' else 'worker ' + log.stem}"
            yield from log.read_text(errors="replace").splitlines()[-200:]


def busy_node(name: str, cluster: Local) -> int:
    """Returns a node that a worker of this queue is connected to. The Sentinels' master differs from cluster to cluster."""
    if name not in WITH_SENTINELS:
        return 1
    _, port = Connection(cluster.redis[0]).ask("SENTINEL", "get-master-addr-by-name", "mymaster")
    return cluster.redis.index(int(port))


def disturb(cluster: Local, step: str) -> None:
    """Takes one step of FAULTS."""
    words = step.split()
    if words[-1] == "leader":
        leader = cluster.strict_bucket()["leader"].removeprefix("node-")
        cluster.order("dev", words[0], leader)
        time.sleep(2)
        cluster.order("dev", "start" if words[0] == "kill" else "resume", leader)
    elif words[0] == "sleep":
        time.sleep(float(words[1]))
    elif words == ["cluster", "commit"]:
        cluster.order(*words, cluster.plan(), "--wait")
    else:
        cluster.order(*words)


def quota_at(node: str) -> dict:
    with urllib.request.urlopen(f"{node}/v1/cluster/status", timeout=10) as response:
        return next(iter(json.load(response).get("quotas", [])), {})


def is_refused(cluster: Local) -> bool:
    """Returns whether the quota refuses a job for a new queue."""
    try:
        Connection(cluster.redis[0]).ask("LPUSH", "another queue", "job")
    except Refused as error:
        return "quota" in str(error)
    return False


def reach_quota(name: str, cluster: Local, processes: Processes, limit: str) -> bool:
    """Waits until all jobs are sent, and sets a limit of what they use. Returns whether producers are refused then."""
    unit = limit.removesuffix("_max")
    cluster.order("bucket", "set", "default", f"{limit}=1000000000")
    if processes.sender.wait():
        return False
    time.sleep(3)
    cluster.order("bucket", "set", "default", f"{limit}={quota_at(cluster.nodes[0])[unit]}")
    time.sleep(3)
    # A job of Sidekiq is no key.
    if (name, limit) != ("sidekiq", "keys_max"):
        log, again, end = processes.place / "2.log", processes.start(processes.queue.sender, 2), time.monotonic() + 60
        while not (refusal := re.search("OOM|OutOfMemory", log.read_text())) and time.monotonic() < end:
            time.sleep(0.1)
        again.kill()
        again.wait()
        if not refusal:
            return False
    return is_refused(cluster)


def run(name, queue, cluster, jobs, fault, limit=None):
    """Runs a queue until all jobs are done, or no more come, and prints what became of them. Returns the jobs a second from the first
    job to the last, or None if a job was not done as often as it should be. With `limit`, the workers begin once the bucket
    has reached it, and none may crash."""
    busy = busy_node(name, cluster) if fault == "kill" else None
    to_come = [(percent, step.format(busy=busy)) for percent, step in FAULTS[fault]]
    with tempfile.TemporaryDirectory(prefix="queue-", ignore_cleanup_errors=True) as place:
        begun = last = time.monotonic()
        processes = Processes(queue, cluster.redis, jobs, pathlib.Path(place), fault)
        counts, restarts, in_vain = {}, 0, 0
        first, done_at_first = begun, 0
        try:
            is_limited = not limit or reach_quota(name, cluster, processes, limit)
            if limit:
                begun = last = time.monotonic()
            processes.start_workers()
            # A sender that waits for results ends after the last job.
            while len(counts) < jobs or processes.sender.poll() is None:
                time.sleep(0.05)
                before, counts = len(counts), processes.counts()
                if len(counts) > before:
                    last, in_vain = time.monotonic(), 0
                    if not before and len(counts) < jobs:
                        first, done_at_first = last, len(counts)
                while to_come and 100 * len(counts) >= to_come[0][0] * jobs:
                    disturb(cluster, to_come.pop(0)[1])
                    last = time.monotonic()
                ended = processes.restart()
                restarts, in_vain = restarts + ended, in_vain + ended
                if time.monotonic() - last > queue.patience or in_vain > 5 or processes.sender.poll():
                    break
        finally:
            processes.end()
        counts = processes.counts()
        twice, sent = sum(count > 1 for count in counts.values()), {b"%d" % number for number in range(jobs)}
        is_well = counts.keys() == sent and processes.sender.returncode == 0 and (fault not in EXACTLY_ONCE or not twice)
        notes = f"; workers started again: {restarts}" if restarts else ""
        if limit:
            is_well = is_well and is_limited and not restarts
            notes += f"; at {limit}, producers are {'refused' if is_limited else 'not refused'}"
        print(f"{name:<9} {jobs} jobs, {len(counts)} done, {twice} twice, {last - begun:.1f} s{notes}", flush=True)
        if not is_well:
            missing = [number for number in range(jobs) if b"%d" % number not in counts]
            print(f"jobs that were done although nobody sent them: {sorted(counts.keys() - sent)[:20]}", file=sys.stderr)
            print(f"the first jobs that were not done: {missing[:20]}", *processes.logs(), sep="\n", file=sys.stderr)
            return None
        return (jobs - done_at_first) / (last - first)


def drain_at_quotas(names: list[str], jobs: int) -> list[str]:
    """Returns the cases that have failed."""
    failed = []
    for name, limit, kind in itertools.product(names, ["keys_max", "bytes_max"], ["ordinary", "strict"]):
        with Local() as cluster:
            if kind == "strict":
                cluster.make_strict()
            print(f"{kind:<9}", end="")
            if not run(name, AT_QUOTA[name], cluster, jobs, "none", limit):
                failed.append(f"{name} at {limit} ({kind})")
    return failed


def compare_throughput(jobs: int) -> None:
    """Prints how many jobs a second pass through one BullMQ queue, at a redis-server that syncs every write and at a cluster."""
    with Redis(False, 'appendonly yes\nappendfsync always\nsave ""\n') as server:
        at_redis = run("redis", PLAIN_BULLMQ, server, jobs, "none")
    with Local() as cluster:
        at_gramme = run("gramme", PLAIN_BULLMQ, cluster, jobs, "none")
    with Local() as cluster:
        cluster.make_strict()
        at_strict = run("strict", PLAIN_BULLMQ, cluster, jobs, "none")
    if not (at_redis and at_gramme and at_strict):
        sys.exit("not every job was done exactly once")
    print(f"redis-server, appendfsync always: {at_redis:.0f} jobs/s")
    print(f"gramme, three nodes, engine log:  {at_gramme:.0f} jobs/s")
    print(f"the same in a strict bucket:      {at_strict:.0f} jobs/s")
    print(f"ratio: {at_gramme / at_redis:.2f}, strict {at_strict / at_redis:.2f}")


def install(names):
    """Installs the libraries of these queues, unless an earlier run did."""
    INSTALLED.mkdir(parents=True, exist_ok=True)
    marker = INSTALLED / "installed"
    installed = set(marker.read_text().split()) if marker.exists() else set()
    packages = {PACKAGES[name] for name in names if name in PACKAGES}
    if packages and not installed >= {*packages, REDIS_PACKAGE}:
        print(f"installing {', '.join(sorted(packages))}", file=sys.stderr)
        subprocess.run([sys.executable, "-m", "venv", INSTALLED], check=True)
        subprocess.run([python("pip"), "install", "-q", "--no-compile", *packages, REDIS_PACKAGE], check=True)
        marker.write_text("\n".join({*installed, *packages, REDIS_PACKAGE}))
    lock, marker = (PROGRAMS / "package-lock.json").read_text(), INSTALLED / "installed-lock.json"
    if {"bee-queue", "bullmq"} & set(names) and not (marker.exists() and marker.read_text() == lock):
        print("installing bee-queue and BullMQ", file=sys.stderr)
        for file in PROGRAMS.glob("package*.json"):
            shutil.copy(file, INSTALLED)
        subprocess.run(["npm", "ci", "--silent", "--no-audit", "--no-fund"], cwd=INSTALLED, check=True)
        marker.write_text(lock)


def main():
    options = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("--quick", action="store_true")
    options.add_argument("--jobs", type=int)
    options.add_argument("--fault", choices=FAULTS)
    options.add_argument("--redis", action="store_true")
    options.add_argument("--throughput", action="store_true")
    options.add_argument("--quota", action="store_true")
    options.add_argument("--with", action="append", choices=QUEUES, dest="names")
    args = options.parse_args()
    if (args.redis or args.throughput) and not shutil.which("redis-server"):
        sys.exit("redis-server is missing: install it, or leave out --redis and --throughput")
    if args.quota and (args.redis or args.throughput or args.fault or not set(args.names or []) <= AT_QUOTA.keys()):
        options.error("--quota runs rq, Sidekiq or BullMQ at a cluster without faults: leave out the other options")
    if args.throughput:
        if args.names or args.redis or args.fault not in (None, "none"):
            options.error("--throughput runs BullMQ without faults: leave out --with, --redis and --fault")
        install(["bullmq"])
        compare_throughput(args.jobs or (1000 if args.quick else 30_000))
        return
    names = args.names or list(AT_QUOTA if args.quota else QUEUES)
    if "sidekiq" in names and not shutil.which("sidekiq"):
        print("skipped sidekiq: its command is missing; Debian has it in ruby-sidekiq", file=sys.stderr)
        names = [name for name in names if name != "sidekiq"]
        if not names:
            sys.exit(2)
    install(names)
    jobs, fault = args.jobs or (60 if args.quick else 300), "none" if args.redis else args.fault or "kill"
    failed = drain_at_quotas(names, jobs) if args.quota else []
    for name in [] if args.quota else names:
        with Redis(name in WITH_SENTINELS) if args.redis else Local(4 if fault == "leader" else 3) as cluster:
            if fault == "leader":
                homes = {replica["name"] for replica in cluster.make_strict()["replicas"]}
                cluster.redis = [port for node, port in enumerate(cluster.redis) if f"node-{node}" not in homes]
            if not run(name, QUEUES[name], cluster, jobs, fault):
                failed.append(name)
    if failed:
        sys.exit(f"not every job was done as often as it should be with {', '.join(failed)}")


if __name__ == "__main__":
    main()
