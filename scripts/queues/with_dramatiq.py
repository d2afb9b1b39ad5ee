"""Sends jobs with dramatiq (`with_dramatiq.py send`), or runs them (`with_dramatiq.py work`).

scripts/queues.py sets NODES, DONE, JOBS and REDELIVER_MS.
"""

import logging
import os
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import dramatiq  # type: ignore[import-not-found]
import redis  # type: ignore[import-not-found]
from dramatiq.brokers.redis import RedisBroker  # type: ignore[import-not-found]

NODES = os.environ["NODES"].split(",")
SENDERS = 6


def record(number: int) -> None:
    with open(os.environ["DONE"], "a") as done:
        done.write(f"{number}\n")


def connect(first_node: int) -> Any:
    """Returns the actor `record` at the first node that answers. Its client sends no command twice."""
    while True:
        host, port = NODES[first_node % len(NODES)].split(":")
        client = redis.Redis(host, int(port), retry=None, socket_timeout=30)
        try:
            client.ping()
        except redis.RedisError:
            first_node += 1
            time.sleep(0.1)
            continue
        # One command in twenty looks for dead workers, and requeues their jobs.
        broker = RedisBroker(client=client, heartbeat_timeout=int(os.environ["REDELIVER_MS"]), maintenance_chance=50_000)
        return dramatiq.actor(record, broker=broker)


def send(sender: int) -> None:
    """Sends this sender's share of the jobs. Every tenth job is delayed."""
    actor = connect(sender)
    for number in range(sender, int(os.environ["JOBS"]), SENDERS):
        while True:
            try:
                actor.send_with_options(args=(number,), delay=200 if number % 10 == 0 else None)
                break
            except redis.RedisError as error:
                print(f"job {number} is sent again: {error}", flush=True)
                actor = connect(sender)


class ExitOnError(logging.Handler):
    """Ends the worker after an error. If the reply to a fetch was lost, dramatiq requeues those jobs only once the worker is dead."""

    def emit(self, record: logging.LogRecord) -> None:
        os._exit(1)


def work() -> None:
    logging.basicConfig(level=logging.WARNING, handlers=[logging.StreamHandler(), ExitOnError(logging.ERROR)])
    dramatiq.Worker(connect(0).broker, worker_threads=4, worker_timeout=100).start()
    signal.pause()


if sys.argv[1] == "send":
    with ThreadPoolExecutor(SENDERS) as senders:
        list(senders.map(send, range(SENDERS)))
else:
    work()
