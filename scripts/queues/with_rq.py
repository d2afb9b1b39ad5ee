"""Sends jobs with rq. A worker reads SENTINEL here: `rq worker --config with_rq`."""

from datetime import timedelta

from jobs import NODES, record, send
from redis.exceptions import RedisError
from redis.sentinel import Sentinel
from rq import Queue, Retry

SENTINEL = {"INSTANCES": NODES, "MASTER_NAME": "mymaster"}

if __name__ == "__main__":
    queue = Queue("jobs", connection=Sentinel(NODES).master_for("mymaster"))
    # If a worker dies, rq runs its job again only with `retry`.
    options = {"retry": Retry(max=3)}

    def enqueue(number, delay):
        if delay:
            queue.enqueue_in(timedelta(seconds=delay), record, number, **options)
        else:
            queue.enqueue(record, number, **options)

    send(enqueue, RedisError)
