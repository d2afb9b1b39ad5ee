#!/usr/bin/env python3
"""Measures the peak memory of a full backup, an incremental one, a verify and a restore, and fails if one is above 256 MiB.

One node is filled with values of 16 kB. Before the incremental backup, 3 % of them are overwritten. The node is deleted before the
restore, which fills a new one, so TMPDIR needs about 2.3 times the size of the data. The backups are encrypted, which takes more memory.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
from local import ROOT, Local, program  # type: ignore[import-not-found, unused-ignore]

LIMIT_MIB = 256
VALUE_BYTES = 16_000
DISK_FACTOR = 2.3
IDENTITY = ROOT / "crates/gramme/tests/golden/backup-3.key"


def write(node: str, keys: int) -> None:
    """Writes the first keys once. The second of load that follows only reads."""
    flags = f"--keys {keys} --size {VALUE_BYTES} --clients 8 --seconds 1 --reads 100 --patience-ms 60000"
    subprocess.run([program(), "bench", *flags.split(), "--node", node], check=True, stdout=subprocess.DEVNULL)


def measure(name: str, words: list[str], peaks: list[int]) -> Any:
    """Runs a command, adds its peak resident memory to `peaks`, and returns its result."""
    began = time.monotonic()
    with tempfile.TemporaryFile() as output:
        process = subprocess.Popen([program(), *words, "--json"], stdout=output)
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
        if process.returncode:
            sys.exit(f"{name} failed with exit code {process.returncode}")
        output.seek(0)
        result = json.load(output)
    peaks.append(-(-usage.ru_maxrss // 1024))
    print(f"{name:<20}{peaks[-1]:>5} MiB{time.monotonic() - began:>8.1f} s{result['records']:>10} records", flush=True)
    return result


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gb", type=float, default=1, help="the size of the data (default: 1)")
    parser.add_argument("--unencrypted", action="store_true")
    options = parser.parse_args()
    keys = round(options.gb * 1e9 / VALUE_BYTES)
    if keys < 100:
        parser.error("--gb must be at least 0.002")
    if shutil.disk_usage(tempfile.gettempdir()).free < DISK_FACTOR * options.gb * 1e9:
        sys.exit(f"{tempfile.gettempdir()} has less than {DISK_FACTOR * options.gb:.0f} GB free: set TMPDIR to another directory")
    os.environ.update(GRAMME_BACKUP_IDENTITY="" if options.unencrypted else str(IDENTITY), GRAMME_BACKUP_RECIPIENTS="")
    peaks: list[int] = []
    with tempfile.TemporaryDirectory(prefix="gramme-backups-") as backups:
        with Local(1) as source:
            create = ["backup", "create", backups, "--node", source.nodes[0]]
            write(source.nodes[0], keys)
            full = measure("full backup", create, peaks)
            write(source.nodes[0], keys * 3 // 100)
            increment = measure("incremental backup", create, peaks)
        verified = measure("verify", ["backup", "verify", backups], peaks)
        with Local(1) as target:
            restored = measure("restore", ["restore", backups, "--anew", "--node", target.nodes[0]], peaks)
    if {full["records"], increment["records"], verified["records"], restored["changed"]} != {keys}:
        sys.exit(f"not all of the {keys} keys were backed up, verified and restored")
    print(f"the full backup has {full['written'] / 1e9:.2f} GB, and the increment {increment['written'] / full['written']:.1%} of that")
    if not 0 < increment["written"] < full["written"]:
        sys.exit("the second backup was not an increment")
    if max(peaks) > LIMIT_MIB:
        sys.exit(f"a command took {max(peaks)} MiB, more than {LIMIT_MIB}")


if __name__ == "__main__":
    main()
