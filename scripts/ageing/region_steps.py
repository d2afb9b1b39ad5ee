"""The recipes of docs/regions.md. The cluster has one region or two."""

import random
import signal
import time
from typing import Any

from .checks import compare_with_model
from .cluster import Cluster
from .machines import PEER_PORT, Region
from .model import ABSENT


def await_link(region: Region, other: Region, state: str) -> None:
    def is_reached(status: dict[str, Any]) -> bool:
        return any((link["name"], link["state"]) == (other.name, state) for link in status.get("regions", []))

    region.await_status(f"region {other.name} is {state}", is_reached)


def add_region(cluster: Cluster, dice: random.Random) -> None:
    if len(cluster.regions) > 1:
        remove_region(cluster, dice)
    home, new = cluster.home, cluster.new_region()
    flags = ["--region", new.name, "--of", f"{home.name}={home.shop}"]
    if not any(member in home.founders for member in home.members):
        flags += ["--of-address", ",".join(f"{member.host}:{PEER_PORT}" for member in home.members[:3])]
    new.found(*flags)
    await_link(home, new, "asking")
    home.await_conversions()
    home.run("cluster", "region", "add", new.name)
    home.retry(f"{new.name} knows the strict buckets", "cluster", "plan")
    home.commit()
    await_link(new, home, "up")
    await_link(home, new, "up")
    cluster.regions.append(new)


def two_regions(cluster: Cluster, dice: random.Random) -> list[Region]:
    """Returns both regions in random order, with clients in each."""
    if len(cluster.regions) == 1:
        add_region(cluster, dice)
        cluster.await_healthy()
        with cluster.clients.paused():
            compare_with_model(cluster)
            cluster.clients.spread(cluster.regions)
        cluster.clients.await_requests(30)
    return dice.sample(cluster.regions, 2)


def strict_buckets_in(cluster: Cluster, region: Region) -> list[str]:
    return [bucket for bucket, place in cluster.strict_regions.items() if place is region]


def park_region(cluster: Cluster, dice: random.Random) -> None:
    staying, away = two_regions(cluster, dice)
    with cluster.clients.outage(*strict_buckets_in(cluster, away), region=away):
        for machine in away.members:
            machine.stop(signal.SIGKILL)
        await_link(staying, away, "unreachable")
        staying.run("cluster", "region", "park", away.name)
        staying.commit()
        # Long enough for the tombstones of the clients' deletes to be removed.
        time.sleep(dice.randint(2, 12))
        for machine in away.members:
            away.start(machine)
        await_link(away, staying, "not linked")
        staying.run("cluster", "region", "return", away.name)
        staying.commit()
        await_link(staying, away, "up")
        await_link(away, staying, "up")


def remove_region(cluster: Cluster, dice: random.Random) -> None:
    staying, leaving = two_regions(cluster, dice)
    # Its clients stop first, and so do those of its strict buckets, until nothing is left to send.
    with cluster.clients.paused():
        compare_with_model(cluster)
        cluster.clients.spread([staying])
        if strict_buckets_in(cluster, leaving):
            leaving.await_status("the strict buckets have no lag", has_no_strict_lag)
            retire(cluster, staying, leaving, "--lost")
            return
    retire(cluster, staying, leaving)


def has_no_strict_lag(status: dict[str, Any]) -> bool:
    return all(link["lag"] == 0 for bucket in status["strict"] for link in bucket["regions"])


def lose_region(cluster: Cluster, dice: random.Random) -> None:
    staying, lost = two_regions(cluster, dice)
    model, strict = cluster.model, strict_buckets_in(cluster, lost)
    with cluster.clients.outage(*strict, region=lost):
        for machine in lost.members:
            machine.lose_disk()
        with cluster.clients.paused():
            # Its latest writes are lost with it.
            for item, region in cluster.recent.written_in.items():
                if region == lost.name or item.bucket in strict:
                    model.possible[item] = cluster.recent.values.get(item, ABSENT)
            cluster.clients.spread([staying])
        await_link(staying, lost, "unreachable")
        retire(cluster, staying, lost, "--lost")


def retire(cluster: Cluster, staying: Region, leaving: Region, *flags: str) -> None:
    staying.run("cluster", "region", "remove", leaving.name, *flags)
    staying.commit()
    for machine in leaving.members:
        machine.lose_disk()
    was_home = cluster.home is leaving
    cluster.regions.remove(leaving)
    for bucket in strict_buckets_in(cluster, leaving):
        staying.run("bucket", "recover", bucket, "--yes-majority-is-lost")
        cluster.note_new_strict_groups(staying, bucket)
    if was_home:
        cluster.start_feeds()
        cluster.replace_follower()
