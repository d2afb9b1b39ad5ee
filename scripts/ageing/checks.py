"""What is checked after each step: the claims of `status` and `doctor`, and then data, settings, users, feeds and exports against the model."""

import collections
import json
import random
import re
import signal
from collections.abc import Iterable, Iterator
from datetime import datetime
from typing import Any

from .cluster import Cluster
from .exports import Export
from .feeds import FeedConsumer
from .machines import Finding, Region, wait_until
from .model import BUCKETS, CARTS, Item, now_ms

MAY_FAIL = re.compile(r"any \d+ (more )?may fail")
#: How long the other regions and the feed consumers may take to catch up. After a loss of data, a feed waits a minute before it resets.
CATCH_UP_S = 150
Entries = dict[str, list[dict[str, Any]]]


def test_that_a_node_may_fail(cluster: Cluster, dice: random.Random) -> None:
    """Kills a node at the first moment at which the verdict allows it. The clients complain if a request fails at another."""
    region = dice.choice(cluster.regions)
    victim = dice.choice(region.members)
    region.await_status("a node may fail", lambda status: MAY_FAIL.search(status["verdict"]["sentence"]))
    victim.stop(signal.SIGKILL)
    cluster.clients.await_requests(25)
    if cluster.clients.findings:
        cluster.clients.findings.insert(0, f"the verdict said that any node may fail, and {victim.name} at {victim.host} was killed")
    cluster.clients.check()
    region.await_down(victim)
    region.start(victim)


def test_that_the_ring_can_change(cluster: Cluster, dice: random.Random) -> None:
    """Changes a weight at the first moment at which `doctor` sees no obstacle."""
    region = dice.choice(cluster.regions)
    machine = dice.choice(region.members)

    def obstacle() -> str | None:
        checks = json.loads(region.attempt("doctor", "--json").stdout or "{}").get("checks", [])
        findings = [check["says"] for check in checks if check["check"] == "ring"]
        return None if "nothing blocks ring changes" in findings else "\n".join(findings) or "no response"

    wait_until(f"nothing blocks ring changes in {region.name}", obstacle)
    machine.weight = 3 - machine.weight
    try:
        region.run("cluster", "weight", machine.name, str(machine.weight))
        region.commit()
    except Finding as finding:
        raise Finding(f"doctor said that nothing blocks ring changes, but {finding}") from None


def compare_with_model(cluster: Cluster) -> None:
    """The clients must be paused. A single region must have the right data at once, while several get time to exchange their writes."""
    exports: dict[str, Entries] = {}

    def differences() -> str:
        found = []
        for region in reversed(cluster.regions):
            asked_ms = now_ms()
            exported = {bucket: export(region, bucket) for bucket in BUCKETS}
            found += [f"in {region.name}, {text}" for text in data_differences(cluster, all_items(exported), asked_ms)]
            found += [f"in {region.name}, {text}" for text in configuration_differences(cluster, region)]
            if region is not cluster.regions[-1] and lasting_items(exported) != lasting_items(exports):
                found += [f"the regions differ in {item}" for item, _ in lasting_items(exported) ^ lasting_items(exports)][:3]
            exports.update(exported)
        return "\n".join(found)

    if len(cluster.regions) > 1:
        wait_until("all regions equal the model", differences, CATCH_UP_S)
    elif found := differences():
        raise Finding(f"the cluster differs from the model:\n{found}")
    cluster.model.settle(all_items(exports))
    cluster.recent.values, cluster.recent.written_in = dict(cluster.model.possible), {}
    for feed in cluster.feeds:
        await_feed(feed)
    for redis_export in cluster.exports:
        await_export(redis_export)


def export(region: Region, bucket: str) -> Entries:
    """In the middle of a recovery, the cluster may take no snapshot. Its current values must then be right."""
    done = region.attempt("export", bucket)
    if done.returncode and "--no-snapshot" not in done.stderr:
        raise Finding(f"in {region.name}, `gramme export {bucket}` exited with {done.returncode}:\n{done.stderr}")
    lines = region.query("export", bucket, "--no-snapshot") if done.returncode else done.stdout
    return {entry["key"]: entry["values"] for entry in map(json.loads, lines.splitlines())}


def all_items(exports: dict[str, Entries]) -> dict[Item, str]:
    return {item: value for bucket, entries in exports.items() for key in entries for item, value in items(bucket, key, entries[key])}


def lasting_items(exports: dict[str, Entries]) -> set[tuple[Item, str]]:
    return {(item, value) for item, value in all_items(exports).items() if item.field != "nonce"}


def items(bucket: str, key: str, values: list[dict[str, Any]]) -> Iterator[tuple[Item, str]]:
    if bucket != CARTS and len(values) > 1:
        yield Item(bucket, key), f"{len(values)} siblings"
        return
    for value in values:
        if bucket == CARTS:
            yield from ((Item(bucket, key, article), "in") for article in json.loads(value["text"]))
        elif value["type"] == "hash":
            for field, text in value["elements"].items():
                yield Item(bucket, key, field), with_expiry(text, value.get("fields_expire", {}).get(field) or value.get("expires"))
        else:
            yield Item(bucket, key), with_expiry(value["text"], value.get("expires"))


def with_expiry(text: str, expires: str | None) -> str:
    return with_expiry_ms(text, round(datetime.fromisoformat(expires).timestamp() * 1000) if expires else -1)


def with_expiry_ms(text: str, expires_ms: int) -> str:
    """A value names its own expiry. Returns one that the model rejects if the stored expiry, or -1, is another."""
    expiry = str(expires_ms) if expires_ms > 0 else ""
    return text if text.partition("@")[2] == expiry else f"{text}, expiring at {expiry or 'no time'}"


def data_differences(cluster: Cluster, contents: dict[Item, str], asked_ms: int) -> Iterator[str]:
    mismatches = collections.defaultdict(list)
    for item in sorted(contents.keys() | cluster.model.possible.keys()):
        if mismatch := cluster.model.mismatch(item, contents.get(item), asked_ms):
            mismatches[item.bucket, "wrong" if item in contents else "missing"].append(mismatch)
    for (bucket, kind), texts in mismatches.items():
        yield f"{bucket} has {len(texts)} {kind} items: {'; '.join(texts[:3])}"


def configuration_differences(cluster: Cluster, region: Region) -> Iterator[str]:
    expected = cluster.model.configuration
    for bucket, settings in expected.buckets.items():
        stored = json.loads(region.query("bucket", "get", bucket, "--json"))
        for name in sorted(stored.keys() | settings.keys()):
            if stored.get(name) != settings.get(name):
                yield f"{bucket} has {name}={stored.get(name, 'its default')} instead of {settings.get(name, 'its default')}"
    users = {user["user"]: (sorted(user["rights"]), len(user["tokens"])) for user in json.loads(region.query("user", "list", "--json"))}
    if users != (wanted := {name: (sorted(user.rights), 1) for name, user in expected.users.items()}):
        yield f"the users' permissions and numbers of tokens are {users} instead of {wanted}"
    yield from token_differences(region, [user.token for user in expected.users.values()], 200, "a user's token")
    yield from token_differences(region, expected.removed_tokens[-2:], 401, "a removed token")
    yield from token_differences(region, cluster.stolen_tokens, 401, "a stolen admin token")


def token_differences(region: Region, tokens: Iterable[str], expected: int, description: str) -> Iterator[str]:
    for token in tokens:
        for machine in region.members:
            if (status := machine.http_status("/v1/whoami", token)) != expected:
                yield f"{machine.name} responds to {description} with {status}"


def await_feed(feed: FeedConsumer) -> None:
    def differences() -> str:
        entries, copy = export(feed.region, feed.bucket), dict(feed.keys)
        keys = sorted(entries.keys() | copy.keys())
        stale = [key for key in keys if not is_current(feed.bucket, key, copy.get(key), entries.get(key, []))]
        return f"{len(stale)} keys differ, such as {', '.join(stale[:5])}" if stale else ""

    wait_until(f"the feed's consumer has a copy of {feed.bucket}", differences, CATCH_UP_S)


def await_export(redis_export: Export) -> None:
    def differences() -> str:
        bucket = redis_export.bucket
        copy = {(item, with_expiry_ms(text, at)) for item, (text, at) in redis_export.read_copy().items() if item.field != "nonce"}
        stale = sorted({str(item) for item, _ in copy ^ lasting_items({bucket: export(redis_export.region, bucket)})})
        return f"{len(stale)} items differ, such as {', '.join(stale[:5])}\n{redis_export.log_file.read_text()}" if stale else ""

    wait_until(f"Redis has a copy of {redis_export.bucket}", differences, CATCH_UP_S)


def is_current(bucket: str, key: str, event: dict[str, Any] | None, values: list[dict[str, Any]]) -> bool:
    if event and event.get("large"):
        return bool(values) and event["collection"]["length"] == len(values[0]["elements"])
    # The feed may report an expiry minutes late.
    return lasting_items({bucket: {key: event["values"] if event else []}}) == lasting_items({bucket: {key: values}})
