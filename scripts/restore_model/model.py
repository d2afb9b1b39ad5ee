"""What the cluster has, and what it had in each state that was saved."""

import contextlib
import random
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple

from .site import Finding, Site, wait_until

BUCKETS = ["default", "redis-db-1", "redis-db-2"]


class Key(NamedTuple):
    bucket: str
    name: str

    def __str__(self) -> str:
        return f"{self.bucket}/{self.name}"


class Value(NamedTuple):
    #: A string, or the sorted fields and values of a hash.
    content: bytes | tuple[tuple[bytes, bytes], ...]
    expires_ms: int


Contents = dict[Key, Value]


@dataclass
class State:
    time: str
    #: Only for a backup itself.
    name: str | None
    contents: Contents
    #: The change that has last written or deleted each key.
    versions: dict[Key, int]
    #: How many losses came before it.
    life: int
    #: Whether a prune may have deleted it.
    may_be_pruned: bool


class Ended(Exception):
    """The user has accepted a state without some of the data, so the sequence cannot go on."""


class Model:
    def __init__(self, site: Site, dice: random.Random) -> None:
        self.site, self.dice = site, dice
        self.live: Contents = {}
        self.versions: dict[Key, int] = {}
        #: The states whose contents are known. One that was taken during a change is not among them.
        self.states: list[State] = []
        #: For each loss that is not restored yet, the last state before it.
        self.before_losses: list[State] = []
        self.life = 0
        self.cluster_clock = self.follower_clock = ""
        #: The causes for which a restore may refuse.
        self.had_wrong_clock = self.had_damage = self.had_damage_since_loss = False
        #: Without its manifest, it is unknown whether a backup is newer than the points of an earlier one.
        self.spoiled_manifests: list[str] = []
        #: It is odd during a change.
        self.changes = 0
        self.changes_at_last_state = -1

    def on_state(self, line: dict[str, Any]) -> None:
        """The follower has taken this state after it printed the previous one."""
        changes, contents, versions = self.changes, dict(self.live), dict(self.versions)
        if self.changes_at_last_state == changes == self.changes and changes % 2 == 0:
            name = line["backup"] if line["new_backup"] else None
            self.states.append(State(line["time"], name, contents, versions, self.life, bool(self.cluster_clock)))
        self.changes_at_last_state = changes

    @contextlib.contextmanager
    def changing(self) -> Iterator[None]:
        self.changes += 1
        yield
        self.changes += 1

    def follow(self) -> None:
        self.site.stop_follower()
        self.changes_at_last_state = -1
        self.site.follow(self.follower_clock, self.on_state)

    def await_states(self, count: int = 1) -> State:
        """Waits until the follower has saved what the cluster has now."""
        wanted = len(self.states) + count

        def is_saved() -> bool:
            if self.site.follower and self.site.follower.poll() is not None:
                # Its first failure ends it, and the service restarts it.
                self.follow()
            return len(self.states) >= wanted

        wait_until("the follower has stored a point", is_saved)
        return self.states[-1]

    def read(self) -> Contents:
        contents = {}
        for database, bucket in enumerate(BUCKETS):
            redis = self.site.redis(database, self.dice)
            for name in redis.ask("KEYS", "*"):
                if redis.ask("TYPE", name) == b"hash":
                    words = redis.ask("HGETALL", name)
                    content = tuple(sorted(zip(words[::2], words[1::2], strict=True)))
                else:
                    content = redis.ask("GET", name)
                contents[Key(bucket, name.decode())] = Value(content, redis.ask("PEXPIRETIME", name))
        return contents

    def adopt(self, contents: Contents) -> None:
        self.versions |= dict.fromkeys(differing(self.live, contents), self.changes)
        self.live = contents

    def expect(self, expected: Contents, why: str) -> None:
        found = self.read()
        if wrong := differing(found, expected):
            examples = "; ".join(f"{key} is {found.get(key)}, not {expected.get(key)}" for key in wrong[:3])
            raise Finding(f"{why}, {len(wrong)} keys are wrong: {examples}")
        self.adopt(found)


def differing(one: Contents, other: Contents) -> list[Key]:
    return sorted(key for key in one.keys() | other.keys() if one.get(key) != other.get(key))
