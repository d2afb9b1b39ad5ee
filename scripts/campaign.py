#!/usr/bin/env python3
"""Looks for faults that the gate has no time for. Run it before a release, and after work on what it tests. Allow a day on two
idle cores.

    scripts/campaign.py                       all parts
    scripts/campaign.py seeds walks           only these
    scripts/campaign.py --scale 0.1           a tenth of the runs of each part
    scripts/campaign.py seeds --first 5000    these seeds; without --first they follow from the time, so each campaign has new ones

Each part prints what it runs. At the end stands what each has found, with --json as one object. The exit code is 1 if a part has
found a fault. `docs/simulator.md` says how to look into a failed seed.
"""

import argparse
import collections
import json
import os
import pathlib
import re
import shutil
import subprocess
import sys
import time

ROOT = pathlib.Path(__file__).resolve().parent.parent
SIM = str(ROOT / "target/planted/release/gramme-sim")
PREVIOUS = "0.3.0"
# The programs that a part needs. Without them, it is skipped by name.
NEEDS = {"ageing": ["ip", "unshare"], "large-data": ["root"], "move-back": ["redis-server"], "statefulset": ["ip", "root", "helm", "kubectl", "etcd", "kube-apiserver"], "package": ["dpkg-deb"], "release": ["dpkg-deb", "buildah", "helm", "syft", "mdbook", "npm", "go", "redis-cli"], "machines": ["dpkg-deb", "debootstrap", "systemd-nspawn", "ip", "root"]}
STRICT_CHAOS = "--workload strict --round-secs 3 --stop-secs 2 --copy-age-secs 1"
REGION_CHAOS = "--faults ocean,kill,ocean,wipe,ocean,cut,ocean,old-copy --round-secs 4 --copy-age-secs 3 --cold-keys 30"


def parts(first, scale):
    """Returns the commands of each part, by its name."""
    def runs(count):
        return str(max(1, round(count * scale)))

    walk = [SIM, "walk", "--steps", "160", "--first-seed", str(first)]
    build = ["cargo", "build", "--quiet", "--release", "-p", "gramme"]
    previous = str(ROOT / f"target/releases/{PREVIOUS}/bin/gramme")
    # The gate's build, which checks all sums for overflow.
    damaged = ["RUSTC_WORKSPACE_WRAPPER=clippy-driver", "CLIPPY_ARGS=-Dwarnings", "cargo", "test", "--config", ".ci/assertions.toml", "--workspace", "--no-fail-fast"]
    return {
        "compiler": [
            ["env", "RUSTDOCFLAGS=-D warnings", "cargo", "doc", "--quiet", "--workspace", "--no-deps", "--all-features"],
            # Alone, a crate has only the features that it asks for.
            ["cargo", "check", "--quiet", "-p", "gramme-core"],
            ["cargo", "check", "--quiet", "-p", "gramme-node"],
            ["cargo", "check", "--quiet", "-p", "gramme-client"],
            ["cargo", "planted", "clippy", "--quiet", "-p", "gramme-node", "-p", "gramme-sim", "--all-targets", "--", "-D", "warnings"],
        ],
        "seeds": [[SIM, "run", "--first", str(first), "--seeds", runs(30_000)]],
        "repeat": [[SIM, "meta", "--first", str(first), "--seeds", runs(100)]],
        "scenarios": [[SIM, "scenario", "all", "--first", str(first), "--seeds", runs(50)]],
        "redis": [[SIM, "scenario", "redis", "--first", str(first), "--seeds", runs(500)]],
        "journals": [[SIM, "scenario", "journal-power", "--first", str(first), "--seeds", runs(100_000)]],
        "strict": [[SIM, "scenario", "strict", "--first", str(first), "--seeds", runs(2000)]],
        "strict-chaos": [build, ["target/release/gramme", "chaos", "--rounds", runs(100), *STRICT_CHAOS.split()]],
        "huge": [[SIM, "scenario", "huge", "--first", str(first), "--seeds", runs(2)], [SIM, "scale", "--first", str(first)]],
        "overload": [[SIM, "overload"]],
        "kept": [[SIM, "replay", "--orders", runs(50)]],
        "walks": [[*walk, "--runs", runs(500_000)], [*walk, "--runs", runs(500_000), "--calm"]]
        + [[SIM, "walk", "--first-seed", str(first), "--runs", runs(200_000), kind] for kind in ["--counts", "--sets"]]
        + [[SIM, "walk", "--first-seed", str(first), "--runs", runs(1_000_000), "--steps", "400", "--regions"]]
        + [[SIM, "walk", "--first-seed", str(first), "--runs", runs(500_000), "--steps", "300", "--caches"]],
        "properties": [
            ["env", f"PROPTEST_RNG_SEED={first}", f"PROPTEST_CASES={runs(10_000)}", "cargo", "test", "--release"]
            + ["-p", "gramme-core-tests", "-p", "gramme-wire", "--test", "all"],
        ],
        "orders": [["env", "GRAMME_EXPLORE_EVENTS=7", "cargo", "test", "--release", "-p", "gramme-core-tests", "--test", "all", "exhaustive"]],
        "planted": [
            [SIM, "planted"],
            ["cargo", "planted", "test", "--release", "-p", "gramme-sim", "--test", "planted_walk"],
            ["cargo", "planted", "test", "-p", "gramme-core-tests", "-p", "gramme-node", "planted"],
        ],
        "input": [["env", f"GRAMME_DAMAGED_FIRST={first}", f"GRAMME_DAMAGED_INPUTS={runs(50_000)}", *damaged, "damaged"]],
        "instructions": [["scripts/instructions.py"]],
        # In one command, the features of the store's tests would make cargo build the server again.
        "processes": [
            ["cargo", "test", "--release", "-p", "gramme-storage", "--test", "rot", "--", "--ignored"],
            ["cargo", "test", "--release", "-p", "gramme", "--test", "all", "--", "--ignored", "--test-threads", "1"],
        ],
        "queues": [build]
        + [["scripts/queues.py", "--with", "bullmq", "--jobs", runs(100_000), "--fault", fault] for fault in ["none", "ring", "chaos", "leader"]]
        + [["scripts/queues.py", "--jobs", runs(1000), "--fault", fault] for fault in ["kill", "ring"]],
        "backups": [build, ["scripts/backups.py", "--keys", str(max(4000, round(1_000_000 * scale)))]],
        "dashboard": [build, ["scripts/ui.py"]],
        "ageing": [[".ci/install"], build, ["env", "GRAMME_SERVER__TIMEOUT_FACTOR=3", "GRAMME_TIMEOUT_FACTOR=3", "scripts/ageing-cluster.py", "--seed", str(first), "--sequences", runs(20), "--jobs", "3"]],
        "caches": [build, ["scripts/caches.py"]],
        "soak": [build, ["scripts/soak.py", "--minutes", str(max(10, 30 * scale))]],
        "large-data": [build, ["scripts/large-data.py", "--gb", f"{max(0.2, 5 * scale):g}"]],
        "region-seeds": [[SIM, "scenario", "regions", "--first", str(first), "--seeds", runs(1000)]],
        "regions": [build, ["scripts/region-faults.py", "--rounds", runs(30)]]
        + [["target/release/gramme", "chaos", "--rounds", runs(200), *REGION_CHAOS.split()]],
        "upgrade": [build, ["scripts/build-release", PREVIOUS], ["scripts/rolling.sh", previous], ["scripts/region-upgrade.py", previous]],
        "statefulset": [build, ["scripts/statefulset.py"], ["scripts/statefulset.py", "--adopt"]],
        "package": [["scripts/package"]],
        "release": [*(["scripts/release", part] for part in ("program", "common", "checksums")), ["scripts/check-release.py"]],
        "machines": [["scripts/package"], ["sh", "-c", 'scripts/three-machines "$(ls -t target/package/*.deb | head -n 1)"']],
        "libraries": [build, ["scripts/works-with/run"], ["scripts/redis-clients.py"]],
        "feed": [[SIM, "scenario", "feed", "--first", str(first), "--seeds", runs(1200)], build, ["scripts/feed.py"], ["scripts/feed.py", "--strict"]],
        "snapshots": [[SIM, "scenario", "snapshot", "--first", str(first), "--seeds", runs(1000)]],
        "move-back": [build, ["scripts/move-back.py", "--keys", runs(1_000_000)]],
    }


def run(name, commands):
    """Runs a part. Returns whether it found nothing, its seconds, what it said last, and the counts of the checkers' exemptions."""
    missing = [need for need in NEEDS.get(name, []) if (os.geteuid() != 0 if need == "root" else not shutil.which(need))]
    if missing:
        return {"part": name, "good": True, "seconds": 0, "said": [], "missing": missing}
    began, is_good, said, exemptions = time.monotonic(), True, [], collections.Counter()
    for command in commands:
        shown = " ".join(command).replace(f"{ROOT}/", "")
        print(f"\n=== {name}: {shown}", file=sys.stderr, flush=True)
        process = subprocess.Popen(command, cwd=ROOT, text=True, stdout=subprocess.PIPE)
        for line in process.stdout:
            print(line, end="", file=sys.stderr, flush=True)
            if excused := re.fullmatch(r" *(\d+) excused: (.+)", line.rstrip()):
                exemptions[excused[2]] += int(excused[1])
            else:
                said.append(line.rstrip())
        if process.wait():
            is_good = False
            said.append(f"failed with exit code {process.returncode}: {shown}")
    return {"part": name, "good": is_good, "seconds": round(time.monotonic() - began), "said": said[-40:], "exemptions": exemptions}


def main():
    about, _, rest = __doc__.partition("\n\n")
    options = argparse.ArgumentParser(description=about, epilog=rest, formatter_class=argparse.RawDescriptionHelpFormatter)
    options.add_argument("parts", nargs="*", metavar="PART", help=f"one of {', '.join(parts(0, 1))}")
    options.add_argument("--scale", type=float, default=1.0, help="how many runs, beside the usual number")
    options.add_argument("--first", type=int, default=int(time.time()), help="the first seed")
    options.add_argument("--json", action="store_true", help="print what was found as JSON")
    given = options.parse_args()
    all_parts = parts(given.first, given.scale)
    for name in given.parts:
        if name not in all_parts:
            options.error(f"there is no part {name}: use some of {', '.join(all_parts)}")
    if given.scale <= 0:
        options.error("--scale must be above 0")

    subprocess.run(["cargo", "planted", "build", "--quiet", "--release", "-p", "gramme-sim"], cwd=ROOT, check=True)
    found = [run(name, all_parts[name]) for name in given.parts or all_parts]
    exemptions = collections.Counter()
    for part in found:
        exemptions.update(part.get("exemptions", {}))
    if given.json:
        print(json.dumps({"first": given.first, "scale": given.scale, "parts": found, "exemptions": exemptions}, indent=2))
    else:
        print(f"\nThe campaign from seed {given.first}:")
        for part in found:
            result = "nothing found" if part["good"] else "FAILED"
            if "missing" in part:
                result = f"skipped, since it needs {', '.join(part['missing'])}"
            print(f"  {part['part']:13} {part['seconds']:>5} s  {result}")
            for line in [] if part["good"] else part["said"][-8:]:
                print(f"      {line}")
        if exemptions:
            print("\nHow often the checkers' exemptions have applied. Delete one that no full campaign needs:")
            for name, count in exemptions.most_common():
                print(f"  {count:>10} {name}")
    sys.exit(any(not part["good"] for part in found))


if __name__ == "__main__":
    main()
