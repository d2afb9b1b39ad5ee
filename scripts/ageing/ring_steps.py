"""The recipes of docs/membership.md, and those of docs/recovery.md for one node."""

import random
import signal

from .checks import compare_with_model
from .cluster import Cluster
from .machines import Machine, Region

MEMBERS_MIN, MEMBERS_MAX = 3, 5


def restart(cluster: Cluster, dice: random.Random) -> None:
    region = dice.choice(cluster.regions)
    for machine in region.members:
        region.await_healthy()
        region.restart(machine)


def replace_disks(cluster: Cluster, dice: random.Random) -> None:
    region = dice.choice(cluster.regions)
    for machine in dice.sample(region.members, dice.randint(1, 3)):
        region.await_healthy()
        machine.lose_disk()
        region.await_down(machine)
        region.start(machine)


def replace_machine(cluster: Cluster, dice: random.Random) -> None:
    region = dice.choice(cluster.regions)
    old = dice.choice(region.members)
    old.lose_disk()
    region.await_down(old)
    region.members.remove(old)
    if len(region.members) >= max(MEMBERS_MIN, region.copies) and dice.random() < 0.3:
        region.run("cluster", "leave", old.name, "--lost")
        region.commit()
        return
    new = region.add_machine()
    region.stage_replacement(old, new)
    region.commit()
    region.members.append(new)


def join(cluster: Cluster, dice: random.Random) -> None:
    region = dice.choice(cluster.regions)
    if len(region.members) == MEMBERS_MAX:
        remove_member(cluster, region, dice.choice(region.members))
    add_members(region, 1)


def leave(cluster: Cluster, dice: random.Random) -> None:
    region = dice.choice(cluster.regions)
    if len(region.members) == MEMBERS_MIN:
        add_members(region, 1)
    remove_member(cluster, region, dice.choice(region.members))


def add_members(region: Region, count: int, copies: int | None = None) -> None:
    machines = [region.add_machine() for _ in range(count)]
    for machine in machines:
        region.run("cluster", "join", machine.name)
    if copies and copies != region.copies:
        stage_copies(region, copies)
    region.commit()
    region.members += machines


def remove_member(cluster: Cluster, region: Region, machine: Machine) -> None:
    with cluster.clients.paused():
        cluster.clients.avoided_machine = machine
    if region.copies == len(region.members):
        stage_copies(region, MEMBERS_MIN)
    region.run("cluster", "leave", machine.name)
    region.commit()
    machine.stop(signal.SIGTERM)
    region.members.remove(machine)


def stage_copies(region: Region, copies: int) -> None:
    region.run("cluster", "copies", str(copies))
    region.copies = copies


def change_n(cluster: Cluster, dice: random.Random) -> None:
    region = dice.choice(cluster.regions)
    copies = dice.choice([copies for copies in range(2, MEMBERS_MAX + 1) if copies != region.copies])
    if copies >= MEMBERS_MIN:
        add_members(region, max(0, copies - len(region.members)), copies)
        return
    # The other steps need a node that may fail, so N does not stay at 2. There W is N, with which docs/guarantees.md lets a command fail
    # during a ring change.
    with cluster.clients.outage(*cluster.strict_regions, region=region):
        add_members(region, 0, copies)
        with cluster.clients.paused():
            compare_with_model(cluster)
        add_members(region, 0, MEMBERS_MIN)
