"""Docket: tasks are added at one node, and run at another."""

import asyncio
import importlib.metadata
import sys
from datetime import UTC, datetime, timedelta
from typing import Any

from docket import ConcurrencyLimit, Docket, Retry, Worker  # type: ignore[import-not-found]
from show import show_async

print("pydocket", importlib.metadata.version("pydocket"))
THREE_ATTEMPTS, ONE_FOR_EACH_CUSTOMER = Retry(attempts=3), ConcurrencyLimit("customer", max_concurrent=1)
steps: list[str] = []


async def greet(name: str, greeting: str = "Hello") -> str:
    return f"{greeting}, {name}"


async def flaky(retry: Any = THREE_ATTEMPTS) -> object:
    if retry.attempt < 3:
        raise ValueError("not yet")
    return retry.attempt


async def bill(customer: str, limit: Any = ONE_FOR_EACH_CUSTOMER) -> None:
    steps.append("begin")
    await asyncio.sleep(0.05)
    steps.append("end")


async def main() -> None:
    async with Docket(url=sys.argv[1]) as docket, Docket(url=sys.argv[2]) as at_worker:
        for task in (greet, flaky, bill):
            at_worker.register(task)

        async def work() -> None:
            async with Worker(at_worker) as worker:
                await worker.run_until_finished()

        async def result(adding: Any) -> object:
            execution = await adding
            await work()
            return await execution.get_result()

        async def delay() -> object:
            soon = datetime.now(UTC) + timedelta(seconds=0.5)
            return [await result(docket.add(greet, when=soon)("John", greeting="Howdy")), datetime.now(UTC) >= soon]

        async def replace() -> object:
            await docket.add(greet, when=datetime.now(UTC) + timedelta(hours=1), key="welcome")("Ann")
            return await result(docket.replace(greet, datetime.now(UTC), "welcome")("Bob"))

        async def cancel() -> object:
            await docket.add(greet, key="mistake")("Eve")
            before = (await docket.snapshot()).total_tasks
            await docket.cancel("mistake")
            return [before, (await docket.snapshot()).total_tasks]

        async def limit() -> object:
            for _ in range(3):
                await docket.add(bill)("ann")
            await work()
            return steps

        await show_async("run a task", lambda: result(docket.add(greet)("Jane")))
        await show_async("delay", delay)
        await show_async("retry", lambda: result(docket.add(flaky)()))
        await show_async("replace", replace)
        await show_async("cancel", cancel)
        await show_async("limit concurrency", limit)


asyncio.run(main())
