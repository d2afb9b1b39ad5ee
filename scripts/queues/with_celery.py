"""Sends jobs with Celery, and waits for their results. A worker finds `app` here: `celery --app with_celery worker`."""

import celery.exceptions
import kombu.exceptions
import kombu.transport.redis
from celery import Celery
from jobs import NODES, record, send
from kombu.utils.functional import retry_over_time
from redis.exceptions import RedisError


class RetryingQoS(kombu.transport.redis.QoS):
    """A worker pops a job, and then records it as unacknowledged. kombu drops the job if that fails, with Redis too."""

    def append(self, message: kombu.Message, delivery_tag: str) -> None:
        retry_over_time(super().append, RedisError, args=(message, delivery_tag), interval_start=0.1, interval_max=1)


kombu.transport.redis.Channel.QoS = RetryingQoS
nodes = ";".join(f"sentinel://{host}:{port}" for host, port in NODES)
app = Celery("jobs", broker=nodes, backend=nodes)
app.conf.result_backend_transport_options = {"master_name": "mymaster"}
# Another worker gets a job that is not done after ten seconds. Workers look for such jobs every second.
app.conf.broker_transport_options = {
    "master_name": "mymaster",
    "visibility_timeout": 10,
    "unacked_restore_interval": 1,
    "unacked_restore_throttle": 1,
}
app.conf.task_acks_late = True
# Otherwise a job counts as failed if its result cannot be stored at the first attempt.
app.conf.result_backend_always_retry = True
task = app.task(record, name="record")

if __name__ == "__main__":
    errors = (RedisError, kombu.exceptions.OperationalError, celery.exceptions.TimeoutError)
    results = {}

    def enqueue(number, delay):
        results[number] = task.apply_async((number,), countdown=delay or None)

    send(enqueue, errors)
    for number, result in results.items():
        while True:
            try:
                assert result.get(timeout=5) == number
                break
            except errors as error:
                print(f"the result of job {number} is asked for again: {error!r}", flush=True)
