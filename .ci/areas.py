#!/usr/bin/env python3
"""Runs the gate's checks of the areas that have changed, or with --all of every area, and names those that it leaves out.

An area has changed unless its check has passed on this machine with exactly these files. So a new machine runs them all.
"""

import hashlib
import os
import shutil
import subprocess
import sys
import time
import tomllib
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
# The checks mostly wait for processes.
AT_ONCE = 3


@dataclass(frozen=True)
class Area:
    name: str
    command: str
    files: list[str]
    needs: str = "bash"

    def digest(self, root: Path) -> str:
        """Returns a hash of the command, and of the area's files as they are in the working tree."""
        digest = hashlib.sha256(self.command.encode())
        for pattern in self.files:
            listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard", "--", pattern]
            names = subprocess.run(listing, cwd=root, check=True, capture_output=True, text=True).stdout.split("\0")
            files = sorted(name for name in names if (root / name).is_file())
            if not files:
                sys.exit(f"the area {self.name} names {pattern}, which matches no file: correct .ci/areas.toml")
            for name in files:
                digest.update(name.encode() + hashlib.sha256((root / name).read_bytes()).digest())
        return digest.hexdigest()


def check(area: Area, root: Path, passes: Path, runs_all: bool) -> tuple[bool, str]:
    """Runs an area's check if that is due. Returns whether nothing has failed, and what to print."""
    record = passes / f"{area.name}-{area.digest(root)}"
    if record.exists() and not runs_all:
        return True, f"left out {area.name}: its area has not changed\n"
    if not shutil.which(os.path.expandvars(area.needs)):
        return True, f"skipped {area.name}: {area.needs} is missing\n"
    record.unlink(missing_ok=True)
    began = time.monotonic()
    command = ["bash", "-euo", "pipefail", "-c", area.command]
    ran = subprocess.run(command, cwd=root, check=False, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace")
    output = f"--- {area.name} ({time.monotonic() - began:.0f}s)\n{ran.stdout}"
    if ran.returncode:
        return False, f"{output}{area.name} has failed with exit code {ran.returncode}\n"
    # A check that has skipped a part of itself is due again.
    if "is missing, so" not in output and "\nskipped " not in output:
        passes.mkdir(parents=True, exist_ok=True)
        record.touch()
    return True, output


def main() -> int:
    table = tomllib.loads((ROOT / ".ci/areas.toml").read_text())
    passes, runs_all = Path(os.environ["GRAMME_CACHE"]) / "passed", "--all" in sys.argv
    is_good = True
    with ThreadPoolExecutor(AT_ONCE) as pool:
        for passed, output in pool.map(lambda name: check(Area(name, **table[name]), ROOT, passes, runs_all), table):
            print(output, end="", flush=True)
            is_good &= passed
    return 0 if is_good else 1


if __name__ == "__main__":
    sys.exit(main())
