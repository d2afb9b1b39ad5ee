#!/usr/bin/env python3
"""Mixes writes, backups, losses of disks, damaged files, wrong clocks, prunes and restores, while `gramme backup follow` runs.

The rule: a restore exits with 0 only if the selected keys then equal the newest sound state that the user can have meant, and nothing
else has changed. Its preview must name exactly those keys. It may refuse only for a cause that the model knows of.

    scripts/restore-model.py --sequences 200 --jobs 8      fresh seeds
    scripts/restore-model.py --seed 7 write:1 lose-all:2   exactly these steps, as a failure prints them

With --s3 N, every Nth seed stores its backups in SeaweedFS on the loopback interface. The script has its own ports and small file
systems, so it needs `unshare`, `ip`, and root or user namespaces, and also libfaketime. GRAMME names the program to test. A failed
sequence leaves its logs behind.
"""

import argparse
import collections
import contextlib
import functools
import json
import os
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from backups import running_server
from restore_model.sequence import STEPS, Step, draw_steps, run_sequence
from restore_model.site import FAKETIME

INSIDE = "RESTORE_MODEL_HAS_NAMESPACES"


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
    parser.add_argument("--length", type=int, default=16, help="the steps of a sequence (default: 16)")
    parser.add_argument("--jobs", type=int, default=1, help="how many sequences run at once")
    parser.add_argument("--s3", type=int, metavar="N", help="use S3 for the seeds that N divides")
    parser.add_argument("--json", action="store_true", help="print the result as JSON")
    options = parser.parse_args()
    if not FAKETIME:
        sys.exit("libfaketime is missing: run .ci/install")
    if INSIDE not in os.environ:
        unshare = ["unshare", "--mount", "--net", *(["--map-root-user"] if os.geteuid() else [])]
        loopback = ["sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
        os.execvpe("unshare", [*unshare, *loopback, sys.executable, *sys.argv], os.environ | {INSIDE: "1"})
    began, seeds = time.monotonic(), range(options.seed, options.seed + options.sequences)
    passed = collections.Counter[str]()
    with running_server(has_tls=False) if options.s3 else contextlib.nullcontext() as server, ThreadPoolExecutor(options.jobs) as pool:
        servers = [server if options.s3 and seed % options.s3 == 0 else None for seed in seeds]
        steps = [options.steps or draw_steps(seed, options.length) for seed in seeds]
        outcomes = pool.map(functools.partial(run_sequence, passed), seeds, steps, servers)
        findings = {seed: finding for seed, finding in zip(seeds, outcomes, strict=True) if finding}
    if options.json:
        print(json.dumps({"seeds": list(seeds), "steps_passed": passed, "findings": findings}, indent=2))
    else:
        print("steps passed:", ", ".join(f"{kind} {count}" for kind, count in sorted(passed.items())))
        failed = f"; seeds that failed: {', '.join(map(str, findings))}" if findings else ""
        print(f"{len(seeds) - len(findings)} of {len(seeds)} sequences from seed {options.seed} passed in {time.monotonic() - began:.0f} s{failed}")
    return int(bool(findings))


if __name__ == "__main__":
    sys.exit(main())
