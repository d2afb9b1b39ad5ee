"""The recipes for buckets, users and backups in a cluster that has lost no machine."""

import json
import random
import signal
import time
from pathlib import Path

from .checks import compare_with_model, export, lasting_items
from .clients import APP_USER
from .cluster import LASTING, PREFIXES, Backup, Cluster
from .machines import Finding, Region, wait_until
from .model import ABSENT, BUCKETS, CONVERTED, DATABASES, Item, User


def make_strict(cluster: Cluster, dice: random.Random) -> None:
    if cluster.model.configuration.is_strict(CONVERTED):
        make_eventual(cluster, dice)
    if len(cluster.regions) > 1:
        convert_empty(cluster, "strict")
        return
    # The bucket serves no clients while its keys are copied.
    with cluster.clients.outage(CONVERTED):
        cluster.set_bucket(CONVERTED, "consistency=strict")


def make_eventual(cluster: Cluster, dice: random.Random) -> None:
    if not cluster.model.configuration.is_strict(CONVERTED):
        make_strict(cluster, dice)
    cluster.home.await_conversions()
    convert_empty(cluster, "eventual")


def convert_empty(cluster: Cluster, consistency: str) -> None:
    """Exports the keys, deletes them, converts the bucket, and imports them, as docs/strict.md says."""
    file = cluster.site.directory / "entries.jsonl"
    with cluster.clients.avoiding(CONVERTED):
        await_equal_regions(cluster, CONVERTED)
        file.write_text(cluster.home.query("export", CONVERTED))
        cluster.redis(CONVERTED).ask("FLUSHDB")
        await_equal_regions(cluster, CONVERTED)
        cluster.set_bucket(CONVERTED, f"consistency={consistency}")
        cluster.home.run("import", file, "--bucket", CONVERTED)
        await_equal_regions(cluster, CONVERTED)


def await_equal_regions(cluster: Cluster, bucket: str) -> None:
    def contents(region: Region) -> object:
        return lasting_items({bucket: export(region, bucket)})

    home, *others = cluster.regions
    wait_until(f"the regions agree on {bucket}", lambda: " ".join(other.name for other in others if contents(other) != contents(home)))


def flush(cluster: Cluster, dice: random.Random) -> None:
    bucket, model = dice.choice(DATABASES), cluster.model
    with cluster.clients.paused():
        model.pending = {}
    cluster.redis(bucket).ask("FLUSHDB")
    with cluster.clients.paused():
        # A flush is no snapshot: a key that was written meanwhile, or just before in another region, may keep its content.
        written = {item.key for item in cluster.recent.written_in if item.bucket == bucket}
        for item in [item for item in model.possible if item.bucket == bucket]:
            model.possible[item] = cluster.recent.values.get(item, ABSENT) | ABSENT if item.key in written else ABSENT
        compare_with_model(cluster)
        model.pending = None
    if bucket in LASTING:
        cluster.fill(bucket, dice)


def change_settings(cluster: Cluster, dice: random.Random) -> None:
    cluster.set_bucket(dice.choice(BUCKETS), f"value_bytes_max={dice.randrange(500_000, 2_000_000)}")


def change_users(cluster: Cluster, dice: random.Random) -> None:
    """Adds a user, may remove another, and rotates the applications' token."""
    configuration, region = cluster.model.configuration, cluster.home
    others = sorted(configuration.users.keys() - {APP_USER})
    cluster.add_user(f"user-{dice.randrange(10**6)}", dice.sample(["read:carts", "write:default/a-", "metrics", "backup"], 2))
    if others and dice.random() < 0.6:
        region.run("user", "remove", name := dice.choice(others))
        configuration.removed_tokens.append(configuration.users.pop(name).token)
    [old_id] = json.loads(region.query("user", "show", APP_USER, "--json"))["tokens"]
    token = region.query("user", "token", "add", APP_USER).strip()
    await_token(cluster, token, 200)
    with cluster.clients.paused():
        configuration.removed_tokens.append(configuration.users[APP_USER].token)
        configuration.users[APP_USER].token = token
    region.run("user", "token", "remove", APP_USER, old_id)
    await_token(cluster, configuration.removed_tokens[-1], 401)


def apply_file(cluster: Cluster, dice: random.Random) -> None:
    """Applies a file with all buckets and users, and one more user. Only that may change."""
    configuration, name = cluster.model.configuration, f"user-{dice.randrange(10**6)}"
    configuration.users[name] = User(["read:carts"], f"{name}.{dice.randbytes(16).hex()}")
    lines, file = [], cluster.site.directory / "setup.toml"
    for bucket, settings in configuration.buckets.items():
        lines += [f"[buckets.{bucket}]", *(f"{setting} = {json.dumps(value)}" for setting, value in settings.items())]
    for user, account in configuration.users.items():
        file.with_name(f"{user}.token").write_text(account.token)
        lines += [f"[users.{user}]", f"rights = {json.dumps(account.rights)}", f'tokens = [{{ file = "{user}.token" }}]']
    file.write_text("\n".join(lines))
    changes = json.loads(cluster.home.run("apply", file, "--prune", "--json"))["changes"]
    if [change.partition(":")[0] for change in changes] != [f"user {name}"]:
        raise Finding(f"`gramme apply` should only have added {name}: {changes}")
    await_token(cluster, configuration.users[name].token, 200)
    cluster.home.run("apply", file, "--prune", "--check")


def await_token(cluster: Cluster, token: str, status: int) -> None:
    def others() -> str:
        return ", ".join(machine.host for _, machine in cluster.machines if machine.http_status("/v1/whoami", token) != status)

    wait_until(f"all nodes respond to a token with {status}", others, 30)


def back_up(cluster: Cluster, dice: random.Random) -> None:
    region = dice.choice(cluster.regions)
    cluster.back_up(region, *dice.choice([[], [], ["--full"]]))
    region.run("backup", "verify", cluster.backup_directory)


def prune(cluster: Cluster, dice: random.Random) -> None:
    region, keep = cluster.home, dice.randint(1, 2)
    while len(cluster.backups_from(region)) <= keep:
        cluster.back_up(region)
    region.run("backup", "prune", cluster.backup_directory, "--keep", str(keep))
    cluster.backups = [backup for backup in cluster.backups if backup in cluster.backups_from(backup.region)[-keep:]]
    listed = sorted(backup["backup"] for backup in json.loads(region.query("backup", "list", cluster.backup_directory, "--json")))
    if listed != (expected := sorted(backup.name for backup in cluster.backups)):
        raise Finding(f"the prune has left the backups {listed} instead of {expected}")
    region.run("backup", "verify", cluster.backup_directory)


def backup_since_last_conversion(cluster: Cluster) -> Backup:
    backup = cluster.newest_backup(cluster.home)
    return backup if backup.strict_epoch == cluster.strict_epoch else cluster.back_up(cluster.home)


def restore_needlessly(cluster: Cluster, dice: random.Random) -> None:
    """A plain restore into a cluster that has lost nothing must change nothing."""
    backup_since_last_conversion(cluster)
    for bucket in LASTING:
        keys = [f"{PREFIXES[1]}{number}" for number in dice.sample(range(150), 10)]
        cluster.write(bucket, {Item(bucket, key): None for key in keys}, "DEL", *keys)
    cluster.clients.await_requests(30)
    if dice.random() < 0.3:
        interrupt_restore(cluster, dice, cluster.backup_directory)
    cluster.home.run("restore", cluster.backup_directory)


def undo_mistake(cluster: Cluster, dice: random.Random) -> None:
    """Keys with a prefix are deleted or overwritten by mistake, and restored."""
    backup, bucket, prefix = backup_since_last_conversion(cluster), dice.choice(LASTING), PREFIXES[0]
    items = [item for item in backup.values if item.bucket == bucket and item.key.startswith(prefix)]
    saved = {item: value for item in items for value in backup.values[item]}
    if dice.random() < 0.5:
        cluster.write(bucket, dict.fromkeys(saved), "DEL", *(item.key for item in items))
        flags = ["--anew"]
    else:
        cluster.write(bucket, dict.fromkeys(saved, "mistake"), "MSET", *(word for item in saved for word in (item.key, "mistake")))
        flags = ["--overwrite", "--yes"]
    cluster.home.run("restore", cluster.backup_directory, "--bucket", bucket, "--prefix", prefix, *flags)
    cluster.expect(saved)


def go_back_in_time(cluster: Cluster, dice: random.Random) -> None:
    """Keys with a prefix are changed, deleted and added between restore points, and then go back, or that window is undone."""
    region, bucket, prefix = cluster.home, dice.choice(LASTING), PREFIXES[0]
    directory = cluster.follower.directory
    items = [Item(bucket, f"{prefix}{number}") for number in dice.sample(range(150), 20)]
    stray = Item(bucket, f"{prefix}stray")

    def write(values: dict[Item, str]) -> None:
        cluster.write(bucket, dict(values), "MSET", *(word for item, value in values.items() for word in (item.key, value)))

    saved = {item: f"saved-{dice.randrange(10**6)}" for item in items}
    write(saved)
    at = cluster.follower.await_point()
    write(dict.fromkeys([*items[:10], stray], "mistake"))
    cluster.write(bucket, dict.fromkeys(items[10:]), "DEL", *(item.key for item in items[10:]))
    flags = ["--at", at, "--exact"]
    if dice.random() < 0.5:
        flags = ["--undo", f"{at}..{cluster.follower.await_point()}"]
        write(since := dict.fromkeys([items[0], items[-1]], "repaired"))
        saved |= since
    region.run("backup", "verify", directory)
    region.run("restore", directory, *flags, "--bucket", bucket, "--prefix", prefix, "--yes")
    cluster.expect({**saved, stray: None})


def interrupt_restore(cluster: Cluster, dice: random.Random, directory: Path) -> None:
    """Starts a restore, and ends it once the audit log shows that it has sent a few requests."""
    region = cluster.home

    def requests() -> int:
        return sum(machine.log_file.read_bytes().count(b"audit:") for machine in region.members)

    how, last = dice.choice([signal.SIGINT, signal.SIGKILL]), requests() + dice.randint(1, 10)
    process = region.spawn("restore", directory)
    while process.poll() is None and requests() < last:
        time.sleep(0.005)
    process.send_signal(how)
    process.communicate()
    region.site.log(f"{region.name}$ gramme restore {directory}: exit code {process.returncode} after {how.name}")


def verify_replicas(cluster: Cluster, dice: random.Random) -> None:
    region = dice.choice(cluster.regions)
    region.run("repair", "verify", "--all")
    with cluster.clients.paused():
        region.run("repair", "now")
