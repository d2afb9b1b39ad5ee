#!/usr/bin/env python3
"""Compares the size of the project with .ci/budget.toml, and checks that each raise of a number had a commit of its own that says why."""

import subprocess
import sys
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
BUDGET = ".ci/budget.toml"


def git(root: Path, *arguments: str) -> str:
    return subprocess.run(["git", *arguments], cwd=root, check=True, capture_output=True, text=True).stdout


def sizes(root: Path) -> dict[str, int]:
    def contents(pattern: str) -> list[bytes]:
        names = git(root, "ls-files", "-z", "--cached", "--others", "--exclude-standard", "--", pattern).split("\0")
        return [(root / name).read_bytes() for name in names if (root / name).is_file()]

    return {
        "rust_lines": sum(text.count(b"\n") for text in contents("*.rs")),
        "script_lines": sum(text.count(b"\n") for text in contents("scripts")),
        "doc_words": sum(len(text.split()) for text in contents("docs/*.md")),
    }


def unexplained_raises(root: Path) -> list[str]:
    """Returns the commits that raise a number and also change other files, or have no body."""
    found = []
    for commit in git(root, "log", "--format=%h", "--diff-filter=M", "--", BUDGET).split():
        before, after = (tomllib.loads(git(root, "show", f"{revision}:{BUDGET}")) for revision in (f"{commit}^", commit))
        is_raise = any(number > before.get(name, number) for name, number in after.items())
        is_alone = git(root, "diff", "--name-only", f"{commit}^", commit).split() == [BUDGET]
        if is_raise and not (is_alone and git(root, "log", "-1", "--format=%b", commit).strip()):
            found.append(commit)
    return found


def faults(root: Path) -> list[str]:
    budget, found = tomllib.loads((root / BUDGET).read_text()), []
    for name, size in sizes(root).items():
        print(f"{name}: {size:,} of {budget[name]:,}")
        if size > budget[name]:
            found.append(f"{name} is {size - budget[name]:,} over its budget: delete as much, or raise it in {BUDGET}")
    return found + [f"{commit} raises a budget: that takes a commit of its own, whose body says why" for commit in unexplained_raises(root)]


if __name__ == "__main__":
    sys.exit("\n".join(faults(ROOT)) or 0)
