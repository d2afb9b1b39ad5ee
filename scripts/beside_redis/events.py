"""Sends the same commands to both servers, and compares the keyspace notifications of each key."""

import random
from collections import Counter
from typing import Any

from .answers import Error, alike, is_rounded
from .commands import Writer
from .compare import Late, Pair, shown
from .servers import Client, packed

PREFIX = b"__keyspace@"
ROUND = 200  # commands, until both begin again without keys
MORE_MISSES = ("SORT", "XACK", "XCLAIM", "XAUTOCLAIM", "XREADGROUP", "BITFIELD", "PFMERGE")

Events = dict[bytes, list[str]]


def take_events(subscriber: Client) -> Events:
    """Returns the events that have come, by database and key. One node sends them before the reply to their command."""
    subscriber.socket.sendall(packed([b"PING"]))
    events: Events = {}
    while (message := subscriber.hear())[0] == b"pmessage":
        events.setdefault(message[2].removeprefix(PREFIX), []).append(message[3].decode())
    return events


def comparable(events: Events, with_misses: bool) -> Events:
    """Leaves out how often a key was missed: that depends on how a server looks up its keys."""
    misses = {"keymiss"} if with_misses else set()
    kept = {key: sorted(set(names) & misses) + [name for name in names if name != "keymiss"] for key, names in events.items()}
    # The empty key cannot exist in Gramme, so a read of it is no miss.
    return {key: names for key, names in kept.items() if names and not (key == b"0__:" and names == ["keymiss"])}


def has_extra_consumer(expected: Events, found: Events, with_misses: bool) -> bool:
    """Whether the events are the same, except that Gramme has also created a consumer."""
    rest = {key: [name for name in names if name != "xgroup-createconsumer" or name in expected.get(key, [])] for key, names in found.items()}
    return comparable(expected, with_misses) == comparable(rest, with_misses)


def compare_events(ports: tuple[int, int], lines: dict[str, Any], count: int, dice: random.Random, shows: int) -> bool:
    """Returns whether all events are the same."""
    pair, subscribers = Pair(ports), [Client(port) for port in ports]
    for subscriber in subscribers:
        subscriber.ask([b"CONFIG", b"SET", b"notify-keyspace-events", b"KAnm"])
        subscriber.ask([b"PSUBSCRIBE", PREFIX + b"*"])
    # Before 7.2, a claim that finds no entry creates no consumer.
    is_before_7_2 = b"redis_version:7.0." in Client(ports[0]).ask([b"INFO", b"server"])
    if is_before_7_2:
        print("notifications left out, since redis-server is older than 7.2: XAUTOCLAIM, XCLAIM")
        lines = {name: line for name, line in lines.items() if name not in ("XAUTOCLAIM", "XCLAIM")}
    differences: Counter[str] = Counter()
    seen: Counter[str] = Counter()
    left = 0
    for _, command in zip(range(count), Writer(dice, lines).commands()):
        if command.name == "QUIT":
            continue
        if left == 0:
            pair.empty(b"2")
            for subscriber in subscribers:
                take_events(subscriber)
            left = ROUND
        left -= 1
        try:
            asked, one, other = pair.ask(command)
        except Late:
            left = 0
            continue
        expected, found = (take_events(subscriber) for subscriber in subscribers)
        names = [name for events in (expected, found) for names in events.values() for name in names]
        # Redis stops looking at the first error, and some of its writes look for keys as reads do.
        with_misses = not (asked.within or isinstance(one, Error) or asked.name.startswith(MORE_MISSES))
        # The servers may hold different values from here on, or notice an expiry at different times.
        if not alike(asked, one, other) or is_rounded(asked, one, other) or "expired" in names:
            left = 0
        elif comparable(expected, with_misses) == comparable(found, with_misses):
            seen.update(name for names in found.values() for name in names)
        elif is_before_7_2 and "XREADGROUP" in repr(asked) and has_extra_consumer(expected, found, with_misses):
            # Before 7.2, a read that finds no entry creates no consumer either.
            left = 0
        else:
            differences[asked.name] += 1
            if differences[asked.name] <= shows:
                commands = "; ".join(shown(inner) for inner in asked.within or [asked])
                print(f"\n   {commands}\n      reply  {one!r:.200}\n      redis  {expected}\n      gramme {found}", flush=True)
    Client(ports[1]).ask([b"CONFIG", b"SET", b"notify-keyspace-events", b""])
    print(f"{count} commands with notifications: {seen.total()} events of {len(seen)} kinds are the same, "
          f"those of {differences.total()} commands differ {dict(differences)}")
    return not differences
