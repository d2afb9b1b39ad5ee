"""The restores, and what each must do."""

import json
import random
import re
import subprocess
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime, timedelta

from .model import BUCKETS, Contents, Ended, Key, Model, State, differing
from .site import Finding


@dataclass
class Selection:
    flags: list[str]
    has: Callable[[Key], bool]
    #: Whether the saved keys have all that it names. `None` for a bucket, which may have settings without keys.
    is_found: bool | None


def select(model: Model, dice: random.Random, saved: Contents, kinds: list[str]) -> Selection:
    kind, bucket, prefix = dice.choice(kinds), dice.choice(BUCKETS), dice.choice(["a:", "b:", "a:", "b:", "typo"])
    names = sorted(key.name for key in saved if key.bucket == bucket)
    named = dice.sample(names, min(3, len(names))) + (["typo"] if dice.random() < 0.2 or not names else [])
    (model.site.directory / "keys.txt").write_text("".join(f"{name}\r\n" for name in named))
    key_flags = dice.choice([["--keys-from", "keys.txt"], [word for name in named for word in ("--key", name)]])
    return {
        "all": Selection([], lambda key: True, True),
        "bucket": Selection(["--bucket", bucket], lambda key: key.bucket == bucket, bool(names) or None),
        "typo": Selection(["--bucket", "defualt"], lambda key: False, False),
        "prefix": Selection(
            ["--bucket", bucket, "--prefix", prefix],
            lambda key: key.bucket == bucket and key.name.startswith(prefix),
            any(name.startswith(prefix) for name in names),
        ),
        "keys": Selection(["--bucket", bucket, *key_flags], lambda key: key.bucket == bucket and key.name in named, "typo" not in named),
    }[kind]


def restore(model: Model, *flags: str) -> subprocess.CompletedProcess[str]:
    return model.site.attempt("restore", model.site.store.location, "--json", *flags)


def settings(model: Model) -> list[str]:
    return [model.site.run("bucket", "get", bucket, "--json") for bucket in BUCKETS]


def carry_out(model: Model, flags: list[str], expected: Contents, is_found: bool | None, may_refuse: bool) -> bool:
    """Runs a restore, after its preview if it has one. Returns whether it has succeeded."""
    command, has_preview = f"`restore {' '.join(flags)}`", "--anew" not in flags
    changed = [str(key) for key in differing(model.live, expected) if key in expected]
    deleted = [str(key) for key in differing(model.live, expected) if key not in expected]
    before = None if model.before_losses else settings(model)
    with model.changing():
        for confirmation in [[], ["--yes"]] if has_preview else [[]]:
            done = restore(model, *flags, *confirmation)
            if done.returncode and is_found and not may_refuse:
                raise Finding(f"{command} has refused without a cause: {done.stderr}")
            if done.returncode and not has_preview and model.had_damage:
                # It has stopped at a damaged partition.
                model.expect(model.live | {key: expected[key] for key in model.read().keys() & expected.keys()}, f"after {command} failed")
                return False
            if done.returncode:
                model.expect(model.live, f"after {command} has refused")
                return False
            if is_found is False:
                raise Finding(f"{command} names what the backup lacks, but exits with 0")
            report = json.loads(done.stdout)
            if confirmation or not has_preview:
                model.expect(expected, f"after {command} has succeeded")
                if before and before != (after := settings(model)):
                    raise Finding(f"{command} has changed the settings from {before} to {after}")
            counts = (report["changed"], report["deleted"] or 0)
            if counts != (len(changed), len(deleted)):
                raise Finding(f"{command} {confirmation} must change {changed} and delete {deleted}, but reports {report}")
        names = [sorted(report.get(field) or []) for field in ("changed_keys", "deleted_keys")]
        if has_preview and names != [sorted(changed), sorted(deleted)]:
            raise Finding(f"{command} has changed {changed} and deleted {deleted}, but names {names}")
    model.await_states()
    return True


def go_back(model: Model, dice: random.Random) -> None:
    """Goes back to a state by its time, by its name, or by a time just after it."""
    state = dice.choice(model.before_losses[:1] or model.states)
    is_vague = dice.random() < 0.4 and "." in state.time
    later = (datetime.fromisoformat(state.time) + timedelta(milliseconds=1)).isoformat(timespec="milliseconds")
    choice = ["--at", later if is_vague else state.name or state.time]
    may_refuse = model.had_damage or state.may_be_pruned or (is_vague and (model.had_wrong_clock or state.life > 0))
    if state.may_be_pruned and not is_listed(model, state):
        return
    if model.before_losses:
        # Whatever was written or lost since is given up.
        if carry_out(model, [*choice, "--exact"], state.contents, True, may_refuse) and len(model.before_losses) > 1:
            raise Ended
        if model.live == state.contents and not may_refuse:
            model.before_losses = []
        elif model.live == state.contents:
            raise Ended
        return
    write_saved(model, dice, choice, state.contents, may_refuse)


def is_listed(model: Model, state: State) -> bool:
    backups = json.loads(model.site.run("backup", "list", model.site.store.location, "--json"))
    return any(state.time in [backup["backup"], backup["snapshot"], *backup["points"]] for backup in backups)


def go_to_newest(model: Model, dice: random.Random) -> None:
    """After a loss, the newest state must not be taken for the one that the user means."""
    if not model.before_losses:
        write_saved(model, dice, [], model.live, model.had_damage)
    elif not (done := restore(model, "--overwrite")).returncode:
        changed = [key for key in differing(model.live, model.before_losses[-1].contents) if key in model.before_losses[-1].contents]
        if json.loads(done.stdout)["changed"] != len(changed):
            raise Finding(f"after a loss, `restore --overwrite` would not bring back {len(changed)} keys: {done.stdout}")


def write_saved(model: Model, dice: random.Random, choice: list[str], saved: Contents, may_refuse: bool) -> None:
    mode, into = dice.choice(["--overwrite", "--exact", "--exact", "--anew"]), dice.choice([None, None, *BUCKETS[1:]])
    selection = select(model, dice, saved, ["bucket", "prefix", "keys", "typo"] + ([] if into else ["all"] * 3))
    values = {Key(into or key.bucket, key.name): value for key, value in saved.items() if selection.has(key)}
    source = selection.flags[1] if into else None

    def is_selected(key: Key) -> bool:
        return key.bucket == into and selection.has(Key(source, key.name)) if source else selection.has(key)

    kept = {key: value for key, value in model.live.items() if mode != "--exact" or not is_selected(key)}
    flags = [*choice, mode, *selection.flags, *(["--into", into] if into else [])]
    carry_out(model, flags, values | kept if mode == "--anew" else kept | values, selection.is_found, may_refuse)


def undo(model: Model, dice: random.Random) -> None:
    states = [state for state in model.states if state.life == model.life and "." in state.time and not state.may_be_pruned]
    if model.before_losses or len(states) < 2:
        return
    first, last = (states[position] for position in sorted(dice.sample(range(len(states)), 2)))
    if first.time >= last.time:
        # A backup and a point were taken at once, or a clock was wrong.
        return
    selection = select(model, dice, first.contents | last.contents, ["all", "all", "bucket", "prefix", "keys"])

    def is_untouched(key: Key) -> bool:
        return model.versions.get(key) == last.versions.get(key) or key not in last.contents.keys() | model.live.keys()

    reverted = [key for key in differing(first.contents, last.contents) if selection.has(key) and is_untouched(key)]
    expected = {key: value for key, value in model.live.items() if key not in reverted}
    expected |= {key: first.contents[key] for key in reverted if key in first.contents}
    carry_out(model, ["--undo", f"{first.time}..{last.time}", *selection.flags], expected, selection.is_found, model.had_damage)


def recover(model: Model, dice: random.Random) -> None:
    """The plain restore of docs/recovery.md, perhaps of urgent keys first. If it refuses, the user follows its advice."""
    lost = {key: value for state in model.before_losses for key, value in state.contents.items()}
    selection = select(model, dice, lost or model.live, ["all", "all", "prefix"])
    expected = {key: value for key, value in lost.items() if selection.has(key)} | model.live
    is_damaged = model.had_damage_since_loss and bool(model.before_losses)
    with model.changing():
        done = restore(model, *selection.flags)
        has_cause = len(model.before_losses) > (0 if model.had_damage else 1) or any(file in done.stderr for file in model.spoiled_manifests)
        if done.returncode and selection.is_found and not has_cause:
            raise Finding(f"a plain restore has refused without a cause: {done.stderr}")
        if done.returncode and selection.flags:
            brought = model.read().keys() & expected.keys() if is_damaged else set()
            model.expect(model.live | {key: expected[key] for key in brought}, "after a refusal")
        elif done.returncode and is_damaged:
            accept_older_state(model, done.stderr)
        else:
            for advice in re.findall(r"--backup ([\w:.-]+\w)", done.stderr):
                model.site.run("restore", model.site.store.location, "--backup", advice)
            model.expect(expected, f"after `restore {' '.join(selection.flags)}` has succeeded")
            model.before_losses = model.before_losses if selection.flags else []
    model.await_states()


def accept_older_state(model: Model, refusal: str) -> None:
    """The state that a refusal offers must be restored whole, unless reading it shows more damage."""
    offered = re.findall(r"\d{4}-\d\d-\d\dT[\d:.]+Z", refusal.rpartition(")")[2])
    state = next((state for state in model.states if state.time in offered[-1:]), None)
    if state and not restore(model, "--at", state.time, "--exact", "--yes").returncode:
        model.expect(state.contents, f"after going back to the offered {state.time}")
    raise Ended
