"""cashews: two caches at different nodes share their values and limits."""

import asyncio
import importlib.metadata
import sys

from cashews import Cache, RateLimitError  # type: ignore[import-not-found]
from show import show_async

print("cashews", importlib.metadata.version("cashews"))
one, other = caches = Cache(), Cache()
for cache, url in zip(caches, sys.argv[1:], strict=True):
    cache.setup(url, suppress=False, socket_timeout=30)
calls: list[str] = []


async def look_up(name: str) -> str:
    calls.append(name)
    return name.upper()


async def store() -> object:
    return [await one.set("cart", {"pens": 2}, expire="1h"), await other.get("cart"), await other.incr("visits"), await one.incr("visits")]


async def cached() -> object:
    return [[await cache(ttl="1h", key="name:{name}")(look_up)("ann") for cache in caches], calls.count("ann")]


async def tags() -> object:
    await one.set("page", "text", expire="1h", tags=["pages"])
    await other.delete_tags("pages")
    return await one.get("page")


async def delete_by_pattern() -> object:
    await one.set_many({"old:1": 1, "old:2": 2, "new:1": 3})
    await other.delete_match("old:*")
    return await one.get_many("old:1", "old:2", "new:1")


async def lock() -> object:
    async with one.lock("door", expire=60):
        meanwhile = await other.is_locked("door")
    return [meanwhile, await other.is_locked("door")]


async def rate_limit(kind: str) -> object:
    results = []
    for cache in caches * 2:
        try:
            results.append(await getattr(cache, kind)(limit=2, period="1h", key=kind)(look_up)("bob"))
        except RateLimitError:
            results.append("refused")
    return results


async def bits() -> object:
    return [await one.incr_bits("bits", 1, 5, size=4, by=3), await other.get_bits("bits", 0, 1, 5, size=4)]


async def bloom() -> object:
    async def exists(email: str) -> bool:
        return True

    adding, asking = (cache.bloom(capacity=10_000, false_positives=1, name="emails:{email}")(exists) for cache in caches)
    await adding.set("ann@example.com")
    return [await asking("ann@example.com"), await asking("bob@example.com")]


async def client_side() -> object:
    near = Cache()
    near.setup(sys.argv[1], suppress=False, socket_timeout=30, client_side=True, client_side_prefix="near:", protocol=2)
    await near.init()
    await other.set("near:price", 1)
    before = await near.get("price")
    await other.set("near:price", 2)
    async with asyncio.timeout(30):
        while await near.get("price") == before:
            await asyncio.sleep(0.01)
    after = await near.get("price")
    await near.close()
    return [before, after]


async def main() -> None:
    await show_async("set and count", store)
    await show_async("cached function", cached)
    await show_async("tags", tags)
    await show_async("delete by pattern", delete_by_pattern)
    await show_async("lock", lock)
    await show_async("rate limit", lambda: rate_limit("rate_limit"))
    await show_async("sliding rate limit", lambda: rate_limit("slice_rate_limit"))
    await show_async("bit fields", bits)
    await show_async("Bloom filter", bloom)
    await show_async("client-side cache", client_side)
    for cache in caches:
        await cache.close()


asyncio.run(main())
