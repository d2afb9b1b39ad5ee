#!/usr/bin/env python3
"""Takes one cluster of real processes through a random sequence of the manual's recipes, while its clients keep writing.

After each step, it may kill a node as soon as the verdict allows that, and change the ring as soon as `doctor` does. Then it compares the
data, settings, users, feeds and an export to Redis with a model. No request may fail, except where the manual says so.

    scripts/ageing-cluster.py --seed 7                      one sequence of 20 steps
    scripts/ageing-cluster.py --sequences 20 --jobs 3       fresh seeds, three at a time
    scripts/ageing-cluster.py --seed 7 join:12 flush:803    exactly these steps, as a failure prints them
    scripts/ageing-cluster.py --seed 7 --shorten            leave out steps as long as it still fails

The seed decides the engine, the number of shards and the steps. A step's number decides all its choices. Timing differs from run to run.

Each sequence runs in a network namespace of its own, so it needs Linux, `unshare`, `ip`, and root or user namespaces. GRAMME names the
program to test, and REDIS_SERVER a Redis 7.4 or later, by default the one of `.ci/install`. A failed sequence leaves its directory behind,
with the logs of the nodes and of the operator's commands.
"""

import argparse
import collections
import json
import os
import random
import shutil
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from ageing.exports import SERVER
from ageing.machines import NETWORK
from ageing.sequence import STEPS, Outcome, Step, draw_steps, run_sequence
from local import program


def run_isolated(seed: int, steps: list[Step]) -> Outcome:
    """Runs a sequence in namespaces of its own, so that it has its own addresses, and no node outlives it."""
    directory = Path(tempfile.mkdtemp(prefix=f"gramme-ageing-{seed}-"))
    unshare = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc", *(["--map-root-user"] if os.geteuid() else [])]
    network = ["sh", "-c", f'ip link set lo up && ip route add local {NETWORK} dev lo && exec "$@"', "sh"]
    inner = [sys.executable, __file__, "--inside", str(directory), "--seed", str(seed), *map(str, steps)]
    done = subprocess.run([*unshare, *network, *inner], stdout=subprocess.PIPE, text=True, check=False)
    outcome = Outcome(**json.loads(done.stdout)) if done.stdout else Outcome(0, f"the sequence has exited with {done.returncode}")
    if outcome.finding:
        print(f"\nseed {seed} FAILED: {outcome.finding}\n\nlogs: {directory}", file=sys.stderr)
        print(f"replay: {sys.argv[0]} --seed {seed} {' '.join(map(str, steps[: outcome.passed + 1]))}\n", file=sys.stderr)
    else:
        shutil.rmtree(directory)
    return outcome


def shorten(seed: int, steps: list[Step]) -> list[Step] | None:
    """Returns steps that fail, of which none can be left out, or None if the given ones pass."""
    outcome = run_isolated(seed, steps)
    if not outcome.finding:
        return None
    steps = steps[: outcome.passed + 1]
    size = max(1, len(steps) // 2)
    while size:
        first = 0
        # The last step is the one that fails.
        while first + size < len(steps):
            shorter = steps[:first] + steps[first + size :]
            if (outcome := run_isolated(seed, shorter)).finding:
                steps = shorter[: outcome.passed + 1]
            else:
                first += size
        size //= 2
    return steps


def parse_step(text: str) -> Step:
    kind, _, number = text.partition(":")
    if kind not in STEPS or not (number or "0").isdigit():
        raise argparse.ArgumentTypeError(f"{text} is no step: write KIND or KIND:NUMBER, with one of {', '.join(STEPS)}")
    return Step(kind, int(number or 0))


def main() -> int:
    about, _, rest = (__doc__ or "").partition("\n\n")
    parser = argparse.ArgumentParser(description=about, epilog=rest, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("steps", nargs="*", type=parse_step, metavar="KIND:NUMBER", help=f"the kinds are {', '.join(STEPS)}")
    parser.add_argument("--seed", type=int, default=random.randrange(10**6), help="the first seed (default: a random one)")
    parser.add_argument("--sequences", type=int, default=1, help="how many seeds to run")
    parser.add_argument("--length", type=int, default=20, help="the steps of a sequence (default: 20)")
    parser.add_argument("--jobs", type=int, default=1, help="how many sequences run at once")
    parser.add_argument("--shorten", action="store_true", help="find the shortest part of the sequence that fails")
    parser.add_argument("--json", action="store_true", help="print the result as JSON")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.inside:
        print(json.dumps(vars(run_sequence(program(), options.inside, options.seed, options.steps))), flush=True)
        # The clients and the feeds' supervisors have no other end.
        os._exit(0)
    if missing := [tool for tool in ("unshare", "ip") if not shutil.which(tool)]:
        sys.exit(f"{' and '.join(missing)} must be on PATH: install util-linux and iproute2")
    if not shutil.which(SERVER):
        sys.exit(f"{SERVER} is missing: run .ci/install, or set REDIS_SERVER to a Redis 7.4 or later")
    began = time.monotonic()
    sequences = {seed: options.steps or draw_steps(seed, options.length) for seed in range(options.seed, options.seed + options.sequences)}
    if options.shorten:
        shortest = [str(step) for step in shorten(options.seed, sequences[options.seed]) or []]
        print(json.dumps({"seed": options.seed, "steps": shortest}) if options.json else " ".join(shortest) or "the sequence passes")
        return int(bool(shortest))
    with ThreadPoolExecutor(options.jobs) as pool:
        outcomes = dict(zip(sequences, pool.map(run_isolated, sequences, sequences.values()), strict=True))
    counts = collections.Counter(step.kind for seed, outcome in outcomes.items() for step in sequences[seed][: outcome.passed])
    findings = {seed: outcome.finding for seed, outcome in outcomes.items() if outcome.finding}
    if options.json:
        print(json.dumps({"seeds": list(sequences), "steps_passed": counts, "findings": findings}, indent=2))
    else:
        print("steps passed:", ", ".join(f"{kind} {counts[kind]}" for kind in STEPS if counts[kind] or not options.steps))
        failed = f"; seeds that failed: {', '.join(map(str, findings))}" if findings else ""
        passed, seconds = len(outcomes) - len(findings), time.monotonic() - began
        print(f"{passed} of {len(outcomes)} sequences from seed {options.seed} passed in {seconds:.0f} s{failed}")
    return int(bool(findings))


if __name__ == "__main__":
    sys.exit(main())
