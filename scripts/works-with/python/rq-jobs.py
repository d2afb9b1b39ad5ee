"""rq: jobs are added at one node, and done by `rq worker` at another."""

import contextlib
import importlib.metadata
import subprocess
import sys
from datetime import timedelta
from pathlib import Path
from typing import Any

from redis import Redis  # type: ignore[import-not-found]
from rq import Queue, Retry, Worker  # type: ignore[import-not-found]
from show import show, until

print("rq", importlib.metadata.version("rq"))
db = Redis.from_url(sys.argv[1])
queue = Queue(connection=db)


def result(job: Any) -> object:
    until(lambda: job.is_finished)
    return job.return_value()


def fail() -> object:
    job = queue.enqueue("math.sqrt", -1, retry=Retry(max=2))
    until(lambda: job.is_failed)
    job.refresh()
    return [job.retries_left, job.latest_result().exc_string.splitlines()[-1].partition(":")[0], queue.failed_job_registry.count]


def depend() -> object:
    first = queue.enqueue("time.sleep", 0.2)
    return [result(queue.enqueue("math.factorial", 5, depends_on=first)), first.is_finished]


def empty() -> object:
    idle = Queue("idle", connection=db)
    jobs = idle.enqueue_many([Queue.prepare_data("math.sqrt", [number]) for number in range(2000)])
    return [len(idle), idle.empty(), len(idle), idle.fetch_job(jobs[-1].id)]


command = [str(Path(sys.executable).with_name("rq")), "worker", "--with-scheduler", "--url", sys.argv[2]]
with subprocess.Popen(command, stdout=sys.stderr) as worker:
    show("run a job", lambda: result(queue.enqueue("math.sqrt", 16)))
    show("delay", lambda: result(queue.enqueue_in(timedelta(seconds=1), "math.sqrt", 25)))
    show("retry and fail", fail)
    show("depend on a job", depend)
    show("list workers", lambda: Worker.count(connection=db))
    show("empty a queue of 2,000 jobs", empty)
    worker.terminate()
    # At any server, a race between its threads sometimes holds up the worker's exit for a minute.
    with contextlib.suppress(subprocess.TimeoutExpired):
        worker.wait(timeout=10)
    worker.kill()
