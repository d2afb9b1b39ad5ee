"""The kinds of steps, and one sequence of them on one cluster."""

import collections
import random
import shutil
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from backups import Server
from local import Refused

from . import events, restores
from .model import Ended, Model
from .site import Finding, Site

#: Each with its weight. Any step can follow any other, and ends once the follower has saved its result.
STEPS: dict[str, tuple[Callable[[Model, random.Random], None], int]] = {
    "write": (events.write, 8),
    "back-up": (events.back_up, 3),
    "lose-all": (events.lose_all, 2),
    "lose-some": (events.lose_some, 2),
    "fill-disk": (events.fill_disk, 1),
    "remove-file": (events.remove_file, 1),
    "damage-file": (events.damage_file, 1),
    "follower-clock": (events.set_follower_clock, 1),
    "cluster-clock": (events.set_cluster_clock, 2),
    "prune": (events.prune, 2),
    "verify": (events.verify, 1),
    "recover": (restores.recover, 5),
    "go-back": (restores.go_back, 5),
    "go-to-newest": (restores.go_to_newest, 2),
    "undo": (restores.undo, 4),
}


class Step(NamedTuple):
    kind: str
    #: The seed of its choices.
    number: int

    def __str__(self) -> str:
        return f"{self.kind}:{self.number}"


def draw_steps(seed: int, length: int) -> list[Step]:
    dice = random.Random(seed)
    kinds = dice.choices(list(STEPS), [weight for _, weight in STEPS.values()], k=max(0, length - 2))
    return [Step(kind, dice.randrange(1000)) for kind in ["write", *kinds, "recover"]]


def run_sequence(passed: collections.Counter[str], seed: int, steps: list[Step], server: Server | None) -> str | None:
    """Returns what it has found. The seed decides whether there are five nodes, or three with a strict bucket."""
    dice, directory = random.Random(f"cluster {seed}"), Path(tempfile.mkdtemp(prefix=f"gramme-restores-{seed}-"))
    site = Site(directory, dice.choice([3, 3, 5]), server)
    model, done, finding = Model(site, dice), 0, None
    try:
        site.start("")
        site.run("bucket", "set", "redis-db-1", "value_bytes_max=100000", *(["consistency=strict"] if len(site.ports) == 3 else []))
        model.read()
        model.follow()
        model.await_states()
        for step in steps:
            print(f"=== {step}", file=site.log)
            done += 1
            STEPS[step.kind][0](model, random.Random(str(step)))
            passed[step.kind] += 1
    except Ended:
        passed["(ended early)"] += 1
    except (Finding, Refused, OSError) as error:
        finding = str(error) if isinstance(error, Finding) else f"a request has failed: {error!r}"
        replay = f"{sys.argv[0]} --seed {seed} {'--s3 1 ' if server else ''}{' '.join(map(str, steps[:done]))}"
        print(f"\nseed {seed} FAILED: {finding}\nlogs: {directory}\nreplay: {replay}\n", file=sys.stderr)
    finally:
        site.close(keeps_files=bool(finding))
    if not finding:
        shutil.rmtree(directory)
    return finding
