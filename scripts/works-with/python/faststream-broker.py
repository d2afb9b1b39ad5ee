"""FastStream: messages are published at one node, and handled at another."""

import asyncio
import importlib.metadata
import sys

from faststream.redis import RedisBroker, StreamSub  # type: ignore[import-not-found]
from redis.asyncio import Redis  # type: ignore[import-not-found]
from show import show_async

print("FastStream", importlib.metadata.version("faststream"))
producer, consumer = (RedisBroker(url, logger=None) for url in sys.argv[1:])
db = Redis.from_url(sys.argv[1])
received: asyncio.Queue[int] = asyncio.Queue()


async def receive(number: int) -> None:
    await received.put(number)


async def greet(name: str) -> str:
    return f"hello {name}"


async def deliver(count: int, **destination: str) -> list[int]:
    for number in range(count):
        await producer.publish(number, **destination)
    return [await received.get() for _ in range(count)]


async def share() -> object:
    """Two consumers of a group get each message once, and acknowledge it."""
    numbers = await deliver(30, stream="orders")
    while (await db.xpending("orders", "shop"))["pending"]:
        await asyncio.sleep(0.02)
    return [sorted(numbers), received.qsize()]


async def request() -> object:
    return await (await producer.request("Ann", list="greetings", timeout=20)).decode()


async def main() -> None:
    consumer.subscriber("news")(receive)
    consumer.subscriber(list="jobs")(receive)
    consumer.subscriber(list="greetings")(greet)
    consumer.subscriber(stream=StreamSub("log", last_id="0"))(receive)
    for name, broker in [("one", producer), ("other", consumer)]:
        broker.subscriber(stream=StreamSub("orders", group="shop", consumer=name))(receive)
    await producer.start()
    await consumer.start()
    while not await db.pubsub_channels("news"):
        await asyncio.sleep(0.02)
    await show_async("channel", lambda: deliver(3, channel="news"))
    await show_async("list", lambda: deliver(3, list="jobs"))
    await show_async("stream", lambda: deliver(3, stream="log"))
    await show_async("consumer group", share)
    await show_async("request and reply", request)
    await consumer.stop()
    await producer.stop()
    await db.aclose()


asyncio.run(main())
