"""The recipes "Most nodes are lost" and "All data is lost" of docs/recovery.md. The clients and the follower keep running."""

import random
import shutil
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from .checks import compare_with_model
from .cluster import PREFIXES, Cluster
from .data_steps import interrupt_restore
from .machines import Machine, Region
from .model import LOCKS, ORDINARY
from .region_steps import remove_region, strict_buckets_in
from .ring_steps import MEMBERS_MIN, add_members


def lose_most_nodes(cluster: Cluster, dice: random.Random) -> None:
    region, clients, model = dice.choice(cluster.regions), cluster.clients, cluster.model
    lost = dice.sample(region.members, len(region.members) // 2 + 1)
    cluster.back_up(region)
    directory = choose_backups(cluster, region, dice)
    clients.await_requests(15)
    with clients.outage(*strict_buckets_in(cluster, region), region=region):
        with clients.paused():
            model.pending = {}
        for machine in lost:
            machine.lose_disk()
        with clients.paused():
            # Any write since the backup may have been only on the lost nodes.
            model.await_restore(cluster.recent.values)
        region.await_down(*lost)
        if dice.random() < 0.25:
            for machine in lost:
                region.start(machine)
        else:
            force_out(region, lost, dice)
        recover_strict_buckets(cluster, region)
        restore(cluster, region, directory)
        with clients.paused():
            compare_with_model(cluster)
            # With N=1, docs/membership.md lets a read miss the latest write during a ring change.
            model.pending = {} if region.copies == 1 else None
        if region.copies < MEMBERS_MIN:
            add_members(region, MEMBERS_MIN - len(region.members), MEMBERS_MIN)
    with clients.paused():
        model.pending = None


def choose_backups(cluster: Cluster, region: Region, dice: random.Random) -> Path:
    """Returns the directory from which a region will be restored: the follower's, or that of the nightly backups."""
    if region is not cluster.home:
        return cluster.backup_directory
    # A follower that has just replaced another has yet to store a point, without which it could not notice the loss.
    cluster.follower.await_point()
    return cluster.backup_directory if dice.random() < 0.4 else cluster.follower.directory


def restore(cluster: Cluster, region: Region, directory: Path) -> None:
    region.run("restore", directory)
    if region is cluster.home and directory != cluster.follower.directory:
        # It would go on reporting the writes that only its points have.
        cluster.replace_follower()


def force_out(region: Region, lost: list[Machine], dice: random.Random) -> None:
    region.members = [member for member in region.members if member not in lost]
    replacements, share_replaced = [], dice.choice([0, 0.5, 1])
    for old in lost:
        if dice.random() < share_replaced:
            replacements.append(region.add_machine(dice.choice([old.host, None])))
            region.stage_replacement(old, replacements[-1])
        else:
            region.run("cluster", "leave", old.name, "--lost")
    region.run("cluster", "force-commit", region.plan(), "--yes-majority-is-lost")
    region.members += replacements
    region.copies = min(region.copies, len(region.members))


def recover_strict_buckets(cluster: Cluster, region: Region) -> None:
    """Recovers each bucket that `status` shows without a majority, until it says HEALTHY."""

    def is_healthy(status: dict[str, Any]) -> bool:
        for bucket in strict_buckets_in(cluster, region):
            if any((shown["bucket"], shown["state"]) == (bucket, "no majority") for shown in status["strict"]):
                done = region.attempt("bucket", "recover", bucket, "--yes-majority-is-lost")
                region.site.log(f"{region.name}$ gramme bucket recover {bucket}\n{done.stdout}{done.stderr}")
                return False
        return bool(status["verdict"]["level"] == "healthy")

    region.await_status("the strict buckets are recovered and the verdict is HEALTHY", is_healthy)
    cluster.note_new_strict_groups(region)


def lose_all_data(cluster: Cluster, dice: random.Random) -> None:
    rebuild_and_restore(cluster, dice, lambda directory: None)


def lose_all_data_and_restore_prefix_first(cluster: Cluster, dice: random.Random) -> None:
    def restore_prefix(directory: Path) -> None:
        cluster.home.run("restore", directory, "--bucket", LOCKS, "--bucket", ORDINARY, "--prefix", PREFIXES[0])

    rebuild_and_restore(cluster, dice, restore_prefix, pause_s=dice.choice([1, 15]))


def lose_all_data_and_interrupt_restore(cluster: Cluster, dice: random.Random) -> None:
    rebuild_and_restore(cluster, dice, lambda directory: interrupt_restore(cluster, dice, directory), pause_s=dice.choice([1, 15]))


def rebuild_and_restore(cluster: Cluster, dice: random.Random, first_attempt: Callable[[Path], None], pause_s: int = 0) -> None:
    """During the pause, the clients' deletes let the nodes forget tombstones, which changes what a late record means to them."""
    if len(cluster.regions) > 1:
        remove_region(cluster, dice)
    region, clients, model = cluster.home, cluster.clients, cluster.model
    backup = cluster.newest_backup(region) if dice.random() < 0.5 else cluster.back_up(region)
    directory = choose_backups(cluster, region, dice)
    with clients.outage(region=region):
        with clients.paused():
            model.pending = {}
        for machine in region.members:
            machine.lose_disk()
        with clients.paused():
            if directory == cluster.backup_directory:
                model.configuration = backup.configuration.copy()
            model.await_restore(backup.values if directory == cluster.backup_directory else cluster.recent.values)
        start_empty(cluster, dice)
        region.await_healthy()
        clients.await_requests(15)
        # The follower saves the empty cluster too.
        cluster.follower.await_loss()
        first_attempt(directory)
        time.sleep(pause_s)
        restore(cluster, region, directory)
        cluster.note_new_strict_groups(region, *model.configuration.buckets)
        with clients.paused():
            compare_with_model(cluster)
            model.pending = None


def start_empty(cluster: Cluster, dice: random.Random) -> None:
    region = cluster.home
    is_as_founded = (region.members, region.copies, cluster.regions_founded) == (region.founders, MEMBERS_MIN, 1)
    if dice.random() < 0.5 and is_as_founded:
        # Its files still describe it.
        for machine in region.members:
            machine.weight = 1
            region.start(machine)
        return
    old_shop = region.shop.with_name("shop.old")
    shutil.rmtree(old_shop, ignore_errors=True)
    region.shop.rename(old_shop)
    region.found("--rebuild", old_shop, hosts=[dice.choice([member.host, region.new_host()]) for member in region.members[:MEMBERS_MIN]])
    cluster.start_feeds()
