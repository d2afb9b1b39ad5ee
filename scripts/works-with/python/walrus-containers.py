"""walrus: containers and models are changed at one node, and read at another."""

import importlib.metadata
import sys

import walrus  # type: ignore[import-not-found]
from show import show

print("walrus", importlib.metadata.version("walrus"))
one, other = (walrus.Database.from_url(url) for url in sys.argv[1:])


def consumer_group() -> object:
    for number in (1, 2, 3):
        one.Stream("events").add({"number": number}, id=f"{number}-0")
    ann, bob = one.consumer_group("readers", ["events"], "ann"), other.consumer_group("readers", ["events"], "bob")
    ann.create()
    read = [ann.events.read(count=2), bob.events.read(), bob.events.ack("3-0"), bob.events.claim("1-0")]
    return [*read, [(entry["message_id"], entry["consumer"], entry["times_delivered"]) for entry in ann.events.pending()]]


def models() -> object:
    class Person(walrus.Model):  # type: ignore[misc]
        __database__ = one
        name = walrus.TextField(primary_key=True)
        age = walrus.IntegerField(index=True)

    for name, age in [("Ann", 41), ("Bob", 17), ("Eve", 29)]:
        Person.create(name=name, age=age)
    return [person.name for person in Person.query(Person.age > 18, order_by=Person.age)]


def autocomplete() -> object:
    for title in ["testing python", "testing code", "web design"]:
        one.autocomplete().store(title)
    return list(other.autocomplete().search("test"))


def search() -> object:
    for key, text in [("1", "faith and reason"), ("2", "reason alone")]:
        one.Index("notes").add(key, text)
    return [document["content"] for document in other.Index("notes").search("reason AND faith")]


show("hash", lambda: [len(one.Hash("user").update(name="Ann", city="Oslo")), sorted(other.Hash("user"))])
show("list", lambda: [one.List("names").extend(["a", "b", "c"]), other.List("names").popleft(), list(other.List("names"))])
show("set", lambda: [one.Set("x").add(1, 2), one.Set("y").add(2, 3), other.Set("x") & other.Set("y")])
show("sorted set", lambda: [one.ZSet("ages").add({"ann": 41, "bob": 17, "eve": 29}), list(other.ZSet("ages"))])
show("array", lambda: [one.Array("row").extend(["a", "b", "c"]), other.Array("row").pop(1), other.Array("row").as_list()])
show("HyperLogLog", lambda: [one.HyperLogLog("seen").add(*range(1000)), len(other.HyperLogLog("seen"))])
show("bit field", lambda: [one.bit_field("bits").set("u8", 0, 255).incrby("u4", 8, 3).execute(), other.bit_field("bits").bit_count()])
show("Bloom filter", lambda: [one.bloom_filter("bloom").add("ann"), [name in other.bloom_filter("bloom") for name in ("ann", "bob")]])
show("consumer group", consumer_group)
show("cache", lambda: [one.cache().set("page", {"a": 1}, 60), other.cache().get("page")])
show("lock", lambda: [one.lock("door", ttl=60_000).acquire(), other.lock("door").acquire(block=False)])
show("rate limit", lambda: [db.rate_limit("calls", limit=2, per=600).limit("ann") for db in (one, other, one)])
show("models", models)
show("autocomplete", autocomplete)
show("full-text search", search)
