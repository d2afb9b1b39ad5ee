"""The kinds of steps, and one sequence of them on one cluster."""

import http.client
import random
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from local import Refused

from . import (
    checks,
    credential_steps,
    data_steps,
    disaster_steps,
    load_steps,
    region_steps,
    ring_steps,
    strict_steps,
    transaction_steps,
)
from .cluster import Cluster
from .machines import Finding, Site

#: Each step first establishes what it needs, such as a second region, so any step can follow any other.
STEPS: dict[str, Callable[[Cluster, random.Random], None]] = {
    "restart": ring_steps.restart,
    "replace-disks": ring_steps.replace_disks,
    "replace-machine": ring_steps.replace_machine,
    "join": ring_steps.join,
    "leave": ring_steps.leave,
    "change-n": ring_steps.change_n,
    "make-strict": data_steps.make_strict,
    "make-eventual": data_steps.make_eventual,
    "kill-workers-node": strict_steps.kill_workers_node,
    "kill-script": strict_steps.kill_script,
    "kill-in-transaction": transaction_steps.kill_in_transaction,
    "flush": data_steps.flush,
    "change-settings": data_steps.change_settings,
    "change-users": data_steps.change_users,
    "apply-file": data_steps.apply_file,
    "verify-replicas": data_steps.verify_replicas,
    "overload": load_steps.overload,
    "find-culprit": load_steps.find_culprit,
    "back-up": data_steps.back_up,
    "prune": data_steps.prune,
    "restore-needlessly": data_steps.restore_needlessly,
    "undo-mistake": data_steps.undo_mistake,
    "go-back-in-time": data_steps.go_back_in_time,
    "renew-certificates": credential_steps.renew_certificates,
    "rotate-secret": credential_steps.rotate_secret,
    "node-theft": credential_steps.recover_from_node_theft,
    "operator-theft": credential_steps.recover_from_operator_theft,
    "add-region": region_steps.add_region,
    "park-region": region_steps.park_region,
    "remove-region": region_steps.remove_region,
    "lose-region": region_steps.lose_region,
    "lose-most-nodes": disaster_steps.lose_most_nodes,
    "lose-all-data": disaster_steps.lose_all_data,
    "lose-all-data-prefix-first": disaster_steps.lose_all_data_and_restore_prefix_first,
    "lose-all-data-interrupted": disaster_steps.lose_all_data_and_interrupt_restore,
}


class Step(NamedTuple):
    kind: str
    #: The seed of its choices.
    number: int

    def __str__(self) -> str:
        return f"{self.kind}:{self.number}"


@dataclass
class Outcome:
    #: How many steps have passed.
    passed: int
    finding: str | None = None


def draw_steps(seed: int, length: int) -> list[Step]:
    """A kind repeats only once all others have had their turn."""
    dice, kinds = random.Random(seed), list[str]()
    while len(kinds) < length:
        kinds += dice.sample(list(STEPS), len(STEPS))
    return [Step(kind, dice.randrange(1000)) for kind in kinds[:length]]


def run_sequence(program: str, directory: Path, seed: int, steps: list[Step]) -> Outcome:
    dice = random.Random(f"cluster {seed}")
    engine, shards = dice.choice(["log", "log", "fjall"]), dice.choice([1, 1, 2])
    settings = [f"storage.engine={engine}", f"server.shards={shards}", "server.drain_seconds=0"]
    cluster, passed, doing = Cluster(Site(program, directory, settings), seed), 0, "the setup"
    try:
        cluster.found(dice)
        settle(cluster)
        for step in steps:
            began, doing = time.monotonic(), f"step {passed + 1}, {step}"
            cluster.site.log(f"=== {doing}")
            run_step(cluster, step)
            passed += 1
            shape = " and ".join(f"{len(region.members)} nodes with N={region.copies}" for region in cluster.regions)
            print(f"seed {seed}, {doing}: {time.monotonic() - began:.0f} s, {shape}", file=sys.stderr, flush=True)
        doing = "the end"
        for export in cluster.exports:
            export.verify()
    except (Finding, Refused, OSError, http.client.HTTPException, subprocess.TimeoutExpired) as error:
        return Outcome(passed, f"in {doing}: {error}" if isinstance(error, Finding) else f"in {doing}, a request has failed: {error!r}")
    return Outcome(passed)


def run_step(cluster: Cluster, step: Step) -> None:
    dice = random.Random(str(step))
    # Not always, since a restart or a ring change can also repair what the step has left broken.
    kills_node, changes_ring = dice.random() < 0.6, dice.random() < 0.3
    cluster.clients.spread(cluster.regions)
    cluster.clients.is_running.set()
    cluster.clients.await_requests(15)
    STEPS[step.kind](cluster, dice)
    cluster.clients.check()
    if kills_node:
        checks.test_that_a_node_may_fail(cluster, dice)
    if changes_ring:
        checks.test_that_the_ring_can_change(cluster, dice)
    settle(cluster)


def settle(cluster: Cluster) -> None:
    cluster.await_healthy()
    cluster.clients.pause()
    cluster.clients.check()
    checks.compare_with_model(cluster)
    cluster.follower.await_point()
