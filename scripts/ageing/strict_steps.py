"""The steps in which a strict bucket's clients get into trouble."""

import os
import random
import signal
import time
from concurrent.futures import ThreadPoolExecutor

from local import Refused

from .clients import TlsRedis
from .cluster import Cluster
from .machines import Finding, Machine, wait_until
from .model import BUCKETS, LOCKS

JOBS = 200
WORKERS = 8


def connect(cluster: Cluster, machine: Machine) -> TlsRedis:
    return TlsRedis(machine.host, cluster.clients.tls, str(cluster.clients.admin_token), LOCKS)


def kill_workers_node(cluster: Cluster, dice: random.Random) -> None:
    """A node dies while its clients pop jobs. Each job must reach a client, there or elsewhere."""
    region = dice.choice(cluster.regions)
    victim, survivor = dice.sample(region.members, 2)
    redis, done, kill_after = connect(cluster, survivor), set[int](), dice.randint(1, JOBS // 2)
    redis.ask("RPUSH", "jobs", *range(JOBS))

    def work(worker: TlsRedis) -> None:
        try:
            while popped := worker.ask("BLPOP", "jobs", 1):
                done.add(int(popped[1]))
        except (Refused, OSError):
            return

    def missing() -> str:
        done.update(map(int, redis.ask("LPOP", "jobs", JOBS) or []))
        return " ".join(str(job) for job in range(JOBS) if job not in done)

    with cluster.clients.outage(*BUCKETS), ThreadPoolExecutor(WORKERS) as pool:
        workers = [pool.submit(work, connect(cluster, victim)) for _ in range(WORKERS)]
        while len(done) < kill_after and not all(worker.done() for worker in workers):
            redis.ask("PING")
        victim.stop(signal.SIGKILL)
        given_up = time.monotonic() + 10 * int(os.environ.get("GRAMME_SERVER__TIMEOUT_FACTOR", "1"))
        region.await_down(victim)
        region.start(victim)
        cluster.await_healthy()
    # Jobs that were delivered just before the kill come back too, once the leader has given up on the node.
    time.sleep(max(0, given_up - time.monotonic()))
    wait_until("each job has reached a client", missing)


def kill_script(cluster: Cluster, dice: random.Random) -> None:
    """An endless script blocks a strict bucket, and an operator at any node ends it."""
    application, operator = (connect(cluster, dice.choice(cluster.machines)[1]) for _ in range(2))

    def not_killed() -> str | None:
        try:
            operator.ask("SCRIPT", "KILL")
        except Refused as refusal:
            return str(refusal)
        return None

    with cluster.clients.outage(LOCKS), ThreadPoolExecutor(1) as pool:
        script = pool.submit(application.ask, "EVAL", "redis.call('SET', 'endless', 1) while true do end", 0)
        wait_until("SCRIPT KILL finds the script", not_killed, 10)
        if "SCRIPT KILL" not in str(script.exception()):
            raise Finding(f"a killed script ended with {script.exception()!r}")
