"""The command line that campaign.py and before-release.py share."""

import argparse
import contextlib
import dataclasses
import fcntl
import json
import math
import os
import random
import shlex
import signal
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from runner.lanes import BINARY, Runner
from runner.machine import Machine, gate_environment
from runner.parts import ROOT, Part, select
from runner.results import FILE, Record, current_commit

# A random multiple of this is the first seed, so that the seeds of two campaigns do not overlap.
SEEDS_APART = 10**7
EXIT_CODES = """The exit code is 0 if every part has run and found nothing, 1 if one has failed, 2 for a wrong command line, and 3 if
one was skipped, interrupted or out of time."""


class Refused(Exception):
    """The command cannot do what it was asked to."""


def parser_for(doc: str, default_minutes: float) -> argparse.ArgumentParser:
    about, _, rest = doc.partition("\n\n")
    parser = argparse.ArgumentParser(description=about, epilog=f"{rest}\n{EXIT_CODES}", formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("parts", nargs="*", metavar="PART", help="run only these parts, and the builds that they need")
    parser.add_argument("--list", action="store_true", help="list the parts and their commands")
    parser.add_argument("--minutes", type=float, help=f"the deadline, builds included (default: {default_minutes:g}, or what is left)")
    parser.add_argument("--first", type=int, help="the first seed (default: a random one)")
    parser.add_argument("--binary", type=Path, help="test this program instead of building one")
    parser.add_argument("--resume", action="store_true", help="run the parts that have neither passed nor failed")
    parser.add_argument("--results", type=Path, metavar="DIR", help="where the results are (default: a new directory, or the latest)")
    parser.add_argument("--json", action="store_true", help="print the results as JSON")
    return parser


def begin(given: argparse.Namespace, parts: Sequence[Part], home: Path, commit: str, default_minutes: float) -> Record:
    known = [part.name for part in parts]
    if unknown := [name for name in given.parts if name not in known]:
        raise Refused(f"there is no part {unknown[0]}: use some of {', '.join(known)}")
    if given.first is not None and not 0 <= given.first < 2**63:
        raise Refused("--first must be at least 0, and below 2^63")
    if given.binary and not (given.binary.is_file() and os.access(given.binary, os.X_OK)):
        raise Refused(f"--binary: {given.binary} is not a program")
    directory = (given.results or home / time.strftime("%Y-%m-%dT%H-%M-%SZ", time.gmtime())).resolve()
    if (directory / FILE).exists():
        raise Refused(f"{directory} already has results: add --resume, or name another directory with --results")
    first = random.randrange(1, 10**6) * SEEDS_APART if given.first is None else given.first
    names = [part.name for part in select(parts, given.parts or known)]
    binary = str(given.binary.resolve()) if given.binary else None
    record = Record(directory, commit, first, 60 * (given.minutes or default_minutes), names, binary)
    directory.mkdir(parents=True, exist_ok=True)
    record.save()
    return record


def resume(given: argparse.Namespace, parts: Sequence[Part], home: Path, commit: str) -> Record:
    if given.parts or given.first is not None or given.binary:
        raise Refused("--resume keeps the parts, the seeds and the binary: leave out the names of parts, --first and --binary")
    directory = given.results or max((file.parent for file in home.glob(f"*/{FILE}")), default=home)
    try:
        record = Record.load(directory.resolve())
    except FileNotFoundError:
        raise Refused(f"{directory} has no results to resume: leave out --resume") from None
    except (ValueError, KeyError, TypeError) as error:
        raise Refused(f"{directory / FILE} is damaged ({error}): leave out --resume") from None
    if record.commit != commit:
        raise Refused(f"{directory} is for commit {record.commit}, but the checkout is at {commit}: go back to it, or leave out --resume")
    if not set(record.names) <= {part.name for part in parts}:
        raise Refused(f"{directory} has the results of another command")
    if given.minutes:
        record.seconds = record.seconds_used + 60 * given.minutes
    if record.unfinished() and record.seconds - record.seconds_used < 60 and not given.minutes:
        raise Refused(f"the time is used up: add --minutes N to run {', '.join(record.unfinished())}")
    return record


def with_binary(parts: Sequence[Part], binary: str | None) -> list[Part]:
    """Replaces the build by a copy of the given program, if there is one."""
    if not binary:
        return list(parts)
    copy = "cp " + shlex.quote(binary).replace("{", "{{").replace("}", "}}") + " {binary}"
    return [dataclasses.replace(part, commands=[copy], minutes=0) if part.name == BINARY else part for part in parts]


def print_parts(parts: Sequence[Part], as_json: bool) -> None:
    if as_json:
        print(json.dumps([{**dataclasses.asdict(part), "lane": part.lane.name.lower()} for part in parts], indent=2))
        return
    for part in parts:
        size = f"a search of weight {part.weight:g}" if part.weight else f"about {part.minutes:g} min"
        print(f"{part.name}: {size}, in the lane {part.lane.name.lower()}" + (f"; needs {', '.join(part.needs)}" if part.needs else ""))
        print("\n".join(f"    {command:.200}" for command in part.commands))


def say(text: str) -> None:
    # A closed terminal must not keep the parts from being stopped.
    with contextlib.suppress(OSError):
        print(f"{text}\n", end="", file=sys.stderr, flush=True)


def run(parts: Sequence[Part], record: Record) -> None:
    machine = Machine({**gate_environment(), "GRAMME": str(record.directory / "gramme")})
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        # nohup starts a command with SIGHUP ignored.
        if number != signal.SIGHUP or signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, lambda *_: machine.interrupted.set())
    say(f"Commit {record.commit}, first seed {record.first}. Results and logs: {record.directory}")
    Runner(with_binary(parts, record.binary), record, machine, say).run()


def main(name: str, doc: str, parts: Sequence[Part], default_minutes: float) -> int:
    parser = parser_for(doc, default_minutes)
    given = parser.parse_intermixed_args()
    if given.minutes is not None and not 0 < given.minutes < math.inf:
        parser.error("--minutes must be above 0")
    if given.list:
        print_parts(parts, given.json)
        return 0
    home = ROOT / "target" / name
    home.mkdir(parents=True, exist_ok=True)
    with (ROOT / "target/runner.lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            commit = current_commit()
            record = resume(given, parts, home, commit) if given.resume else begin(given, parts, home, commit, default_minutes)
        except BlockingIOError:
            parser.exit(2, f"{parser.prog}: a campaign or a release check is already running in this checkout\n")
        except (Refused, OSError) as refusal:
            parser.exit(2, f"{parser.prog}: {refusal}\n")
        run(parts, record)
    print(json.dumps(record.as_json(), indent=2, default=str) if given.json else f"\n{record.as_text()}")
    return record.exit_code()
