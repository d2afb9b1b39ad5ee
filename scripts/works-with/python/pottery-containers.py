"""pottery: containers are changed at one node, and read at another."""

import importlib.metadata
import sys
from typing import Any

import pottery  # type: ignore[import-not-found]
from redis import Redis  # type: ignore[import-not-found]
from show import show

print("pottery", importlib.metadata.version("pottery"))
nodes = [Redis.from_url(url) for url in sys.argv[1:]]


def pair(kind: Any, **options: object) -> list[Any]:
    """Returns the same container at both nodes."""
    return [kind(redis=node, key=kind.__name__, **options) for node in nodes]


one, other = pair(pottery.RedisDict)
show("dict", lambda: [one.update(jack=4098, sape=4139), other.pop("sape"), dict(one)])
one, other = pair(pottery.RedisSet)
show("set", lambda: [one.update({"apple", "pear"}), "pear" in other, sorted(other)])
one, other = pair(pottery.RedisList)
show("list", lambda: [one.extend([1, 4, 9]), other.insert(1, 2), one.pop(), list(other)])
one, other = pair(pottery.RedisCounter)
show("counter", lambda: [one.update("abracadabra"), other.most_common(1)])
one, other = pair(pottery.RedisDeque)
show("deque", lambda: [one.extend("ghi"), other.appendleft("f"), one.rotate(1), list(other)])
one, other = pair(pottery.RedisSimpleQueue)
show("queue", lambda: [one.put("first"), one.put("second"), other.get(), other.qsize()])
one, other = (pottery.Redlock(key="printer", masters={node}, auto_release_time=60) for node in nodes)
show("lock", lambda: [one.acquire(), other.acquire(blocking=False), one.release(), other.acquire(blocking=False)])
one, other = (pottery.NextID(key="ids", masters={node}) for node in nodes)
show("ids", lambda: [next(one), next(other), next(one)])
one, other = pair(pottery.BloomFilter, num_elements=100, false_positives=0.01)
show("Bloom filter", lambda: [one.update({"rajiv", "raj"}), "raj" in other, "dan" in other, len(other)])
one, other = pair(pottery.HyperLogLog)
show("HyperLogLog", lambda: [one.update(range(5000)), other.add("more"), len(one), 7 in other, "less" in other])
show("union of HyperLogLogs", lambda: len(other.union(pottery.HyperLogLog(range(4000, 6000), redis=nodes[1]), redis=nodes[1])))
