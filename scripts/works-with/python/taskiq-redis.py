"""taskiq with its brokers for Redis: tasks are sent at one node, and run at another."""

import asyncio
import importlib.metadata
import sys
from functools import partial
from typing import Any

from redis.asyncio import Redis  # type: ignore[import-not-found]
from show import show_async
from taskiq.api import run_receiver_task  # type: ignore[import-not-found]
from taskiq_redis import (  # type: ignore[import-not-found]
    ListQueueBroker,
    PubSubBroker,
    RedisAsyncResultBackend,
    RedisStreamBroker,
)

print("taskiq-redis", importlib.metadata.version("taskiq-redis"))


async def divide(a: int, b: int) -> float:
    return a / b


async def task_at(kind: Any, url: str) -> Any:
    broker = kind(url=url, queue_name=kind.__name__).with_result_backend(RedisAsyncResultBackend(redis_url=url))
    task = broker.register_task(divide, task_name="divide")
    await broker.startup()
    return task


async def run_tasks(kind: Any) -> object:
    """Returns the results of 20 tasks, of which the first fails."""
    task, at_worker = [await task_at(kind, url) for url in sys.argv[1:]]
    worker = asyncio.create_task(run_receiver_task(at_worker.broker))
    async with Redis.from_url(sys.argv[1]) as db:
        while kind is PubSubBroker and not await db.pubsub_channels(kind.__name__):
            await asyncio.sleep(0.02)
        sent = [await task.kiq(60, number) for number in range(20)]
        results = [await one.wait_result(check_interval=0.02) for one in sent]
        while kind is RedisStreamBroker and (await db.xpending(kind.__name__, "taskiq"))["pending"]:
            await asyncio.sleep(0.02)
    worker.cancel()
    return [result.error or result.return_value for result in results]


async def main() -> None:
    for name, kind in [("stream broker", RedisStreamBroker), ("list broker", ListQueueBroker), ("pub/sub broker", PubSubBroker)]:
        await show_async(name, partial(run_tasks, kind))


asyncio.run(main())
