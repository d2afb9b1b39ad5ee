"""What happens to a cluster and its backups between restores."""

import contextlib
import json
import random
import time

from .model import BUCKETS, Key, Model, State
from .site import Directory, Finding, wait_until

#: In the year 2100, so that no wrong clock reaches it.
EXPIRY_MS = 4_102_444_800_000


def write(model: Model, dice: random.Random) -> None:
    change_keys(model, dice)
    model.await_states()


def change_keys(model: Model, dice: random.Random) -> None:
    """While a loss is open, only new keys are written, so that it is clear what a restore must bring back."""
    with model.changing():
        for database in dice.sample(range(len(BUCKETS)), 2):
            redis = model.site.redis(database, dice)
            for number in dice.sample(range(12), 6):
                value = f"{model.changes}{number:02}"
                name = f"{'ab'[number % 2]}:{value if model.before_losses else number}"
                kind = dice.choice(["set", "set", "hash"] + ([] if model.before_losses else ["delete", "expire"]))
                if kind == "set":
                    redis.ask("SET", name, value, *dice.choice([[], ["PXAT", EXPIRY_MS + dice.randrange(50_000)]]))
                elif kind == "hash":
                    if redis.ask("TYPE", name) == b"string":
                        redis.ask("DEL", name)
                    redis.ask("HSET", name, dice.choice("xyz"), value)
                elif not redis.ask(*(["DEL", name] if kind == "delete" else ["PEXPIREAT", name, EXPIRY_MS + int(value)])):
                    continue
                model.versions[Key(BUCKETS[database], name)] = model.changes
        model.adopt(model.read())


def back_up(model: Model, dice: random.Random) -> None:
    flags = dice.choice([[], [], ["--full"], ["--no-snapshot"]])
    output = model.site.run("backup", "create", model.site.store.location, "--unencrypted", "--json", *flags, clock=model.follower_clock)
    name, snapshot = (json.loads(output)[field] for field in ("backup", "snapshot"))
    model.states.append(State(snapshot or name, name, dict(model.live), dict(model.versions), model.life, bool(model.cluster_clock)))
    model.await_states()


def lose_all(model: Model, dice: random.Random) -> None:
    lose_disks(model, model.site.ports, model.states[-1])
    model.await_states()


def lose_some(model: Model, dice: random.Random) -> None:
    """Of five disks, the three homes of a key lose all its copies. One of three has the only copy of nothing."""
    lost = [dice.choice(model.site.ports)]
    if len(model.site.ports) == 5:
        while not model.live:
            write(model, dice)
        ring = json.loads(model.site.run("ring", *dice.choice(sorted(model.live)), "--json"))
        lost = [int(home["name"].removeprefix("n")) for home in ring["homes"]]
    lose_disks(model, lost, model.states[-1])
    model.await_states()


def lose_disks(model: Model, ports: list[int], saved: State) -> None:
    with model.changing():
        model.site.kill(ports, loses_disks=True)
        model.site.start(model.cluster_clock)
        if len(ports) == 1:
            model.expect(model.live, "after one disk was replaced")
            return
        model.had_damage_since_loss &= bool(model.before_losses)
        model.before_losses.append(saved)
        model.life += 1
        model.adopt(model.read())


def fill_disk(model: Model, dice: random.Random) -> None:
    """The writes that the follower cannot store may be lost."""
    site, store = model.site, model.site.store
    if not isinstance(store, Directory):
        return
    ballast, failures, saved = store.path / "ballast", site.failures, model.states[-1]

    def fill() -> bool:
        has_failed = site.failures > failures
        with contextlib.suppress(OSError), ballast.open("ab", buffering=0) as file:
            while True:
                file.write(bytes(1 << 20))
        return has_failed

    wait_until("the follower finds the disk full", fill)
    change_keys(model, dice)
    if dice.random() < 0.5:
        lose_disks(model, site.ports, saved)
    ballast.unlink()
    model.await_states()


def remove_file(model: Model, dice: random.Random) -> None:
    spoil(model, dice, is_removed=True)


def damage_file(model: Model, dice: random.Random) -> None:
    spoil(model, dice, is_removed=False)


def spoil(model: Model, dice: random.Random, is_removed: bool) -> None:
    """The follower must notice if its own files are hit, and go on with points that can be restored."""
    store, kind = model.site.store, dice.choice([".point", ".point", ".rows", "manifest", ".history"])
    files = [file for file in store.files() if kind in file]
    if not files:
        return
    file = dice.choice(dice.choice([files, files[-3:]]))
    print(f"{'remove' if is_removed else 'damage'} {file}", file=model.site.log)
    model.had_damage = model.had_damage_since_loss = True
    model.spoiled_manifests += [file] if kind == "manifest" else []
    # The follower may have replaced a history by now.
    with contextlib.suppress(OSError):
        if is_removed:
            store.remove(file)
        else:
            content = bytearray(store.read(file))
            content[dice.randrange(len(content))] ^= 1
            store.write(file, bytes(content))
    state = model.await_states(2 + len(store.files()) // 32)
    preview = json.loads(model.site.run("restore", store.location, "--at", state.time, "--exact", "--json"))
    if (preview["snapshot"], preview["changed"], preview["deleted"]) != (state.time, 0, 0):
        raise Finding(f"the follower has reported the point {state.time}, but going back to it gives {preview}")


def set_follower_clock(model: Model, dice: random.Random) -> None:
    """Only one clock is wrong at a time, and S3 refuses a client with a wrong one. The follower begins a new backup, as it does daily."""
    if not model.cluster_clock and isinstance(model.site.store, Directory):
        model.follower_clock = "" if model.follower_clock else dice.choice(["+30d", "-30d"])
        model.follow()
        model.site.run("bucket", "set", "other", f"siblings_max={dice.randrange(10, 100)}")
        model.await_states(2)


def set_cluster_clock(model: Model, dice: random.Random) -> None:
    if not model.follower_clock:
        with model.changing():
            # The nodes sync what they have before they reply, but a third copy may still be on its way.
            time.sleep(0.2)
            model.site.kill(model.site.ports, loses_disks=False)
            model.cluster_clock = "" if model.cluster_clock else dice.choice(["+1d", "+1d", "-1d"])
            model.had_wrong_clock = True
            model.site.start(model.cluster_clock)
        model.await_states()


def prune(model: Model, dice: random.Random) -> None:
    flags = dice.choice([["--keep", "1"], ["--keep-for", "1h"]])
    done = model.site.attempt("backup", "prune", model.site.store.location, *flags, clock=model.follower_clock)
    if done.returncode and not model.had_damage:
        raise Finding(f"a prune has failed: {done.stderr}")
    for state in model.states if flags[0] == "--keep" else []:
        state.may_be_pruned |= all(state is not saved for saved in model.before_losses)
    model.await_states()


def verify(model: Model, dice: random.Random) -> None:
    """If it passes, any state that `backup list` shows can be read."""
    site, location = model.site, model.site.store.location
    done = site.attempt("backup", "verify", location)
    if done.returncode and not model.had_damage:
        raise Finding(f"verify has failed: {done.stderr}")
    for backup in [] if done.returncode else json.loads(site.run("backup", "list", location, "--json")):
        site.run("restore", location, "--at", [backup["backup"], *backup["points"]][-1], "--json")
