"""dramatiq: messages are sent at one node, and their actors run at another."""

import importlib.metadata
import sys
import time
from typing import Any

import dramatiq  # type: ignore[import-not-found]
from dramatiq.brokers.redis import RedisBroker  # type: ignore[import-not-found]
from dramatiq.rate_limits import ConcurrentRateLimiter  # type: ignore[import-not-found]
from dramatiq.rate_limits.backends import RedisBackend as LimitBackend  # type: ignore[import-not-found]
from dramatiq.results import Results  # type: ignore[import-not-found]
from dramatiq.results.backends import RedisBackend  # type: ignore[import-not-found]
from show import show

print("dramatiq", importlib.metadata.version("dramatiq"))
runs: list[int] = []


def double(number: int, failures: int = 0) -> int:
    runs.append(number)
    if runs.count(number) <= failures:
        raise ValueError(number)
    return 2 * number


def actor_at(url: str) -> Any:
    broker = RedisBroker(url=url)
    broker.add_middleware(Results(backend=RedisBackend(url=url)))
    return dramatiq.actor(double, broker=broker, store_results=True, min_backoff=50, max_backoff=100)


actor = actor_at(sys.argv[1])
dramatiq.set_broker(actor.broker)
worker = dramatiq.Worker(actor_at(sys.argv[2]).broker, worker_threads=4, worker_timeout=100)
worker.start()


def result(message: Any) -> object:
    return message.get_result(block=True, timeout=30_000)


def delay() -> object:
    begun = time.monotonic()
    return [result(actor.send_with_options(args=(2,), delay=300)), time.monotonic() - begun >= 0.29]


def group() -> object:
    before = len(runs)
    messages = dramatiq.group([actor.message(number) for number in range(100, 300)]).run()
    return [sum(messages.get_results(block=True, timeout=30_000)), len(runs) - before]


def mutex() -> object:
    one, other = (ConcurrentRateLimiter(LimitBackend(url=url), "mutex", limit=1) for url in sys.argv[1:])
    with one.acquire(), other.acquire(raise_on_failure=False) as meanwhile:
        pass
    with other.acquire() as afterwards:
        return [meanwhile, afterwards]


show("run an actor", lambda: result(actor.send(1)))
show("delay", delay)
show("retry", lambda: [result(actor.send(3, failures=2)), runs.count(3)])
show("pipeline", lambda: result((actor.message(4) | actor.message() | actor.message()).run()))
show("group of 200", group)
show("rate limit", mutex)
show("join", lambda: actor.broker.join("default", timeout=30_000))
worker.stop()
