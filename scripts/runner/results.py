"""The results of a campaign or a release check: a directory with results.json, and a log for each part."""

import collections
import enum
import hashlib
import json
import re
import subprocess
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from runner.parts import ROOT

FILE = "results.json"
TAIL_LINES = 8


class Verdict(enum.StrEnum):
    PASSED = "nothing found"
    FAILED = "FAILED"
    SKIPPED = "skipped"
    OUT_OF_TIME = "out of time"


@dataclass
class Result:
    verdict: Verdict
    commit: str
    reason: str = ""
    seconds: int = 0
    cpu_seconds: int = 0
    seeds: list[str] = field(default_factory=list)
    exemptions: dict[str, int] = field(default_factory=dict)
    log: str = ""
    # The last lines of the first command that failed, after those that name what has failed.
    tail: list[str] = field(default_factory=list)

    def add(self, command: str, exit_code: int | None, output: str) -> None:
        """Adds the outcome of a command. It has no exit code if it was stopped."""
        lines = [line.rstrip() for line in output.splitlines()]
        for line in lines:
            if excused := re.fullmatch(r" *(\d+) excused: (.+)", line):
                self.exemptions[excused[2]] = self.exemptions.get(excused[2], 0) + int(excused[1])
            elif re.match(r"seeds \d+ to \d+", line):
                self.seeds.append(line)
        if self.verdict == Verdict.FAILED:
            return
        skips = [line for line in lines if re.search(r"^skipped |is missing, so", line)]
        test_counts = re.findall(r"^test result: ok\. (\d+) passed", output, re.MULTILINE)
        failed_seeds = [line for line in lines if re.match(r"(\S+, )?seed \d+: ", line)]
        if exit_code is None and failed_seeds:
            self.verdict, self.reason, self.tail = Verdict.FAILED, f"stopped after a failure: {command}", failed_seeds[:TAIL_LINES]
        elif exit_code is None:
            self.verdict, self.reason = Verdict.OUT_OF_TIME, f"stopped: {command}"
        elif exit_code:
            self.verdict, self.reason = Verdict.FAILED, f"exit code {exit_code}: {command}"
            said = [line for line in lines if line and " excused: " not in line]
            failures = [line for line in said[:-TAIL_LINES] if re.search(r"\b(FAILED|NOT FOUND)\b|, order \d+: ", line)]
            self.tail = failures[:TAIL_LINES] + said[-TAIL_LINES:]
        elif set(test_counts) == {"0"}:
            self.verdict, self.reason = Verdict.FAILED, f"no test matches: {command}"
        elif skips:
            self.verdict, self.reason = Verdict.SKIPPED, "; ".join(skips)


@dataclass
class Record:
    directory: Path
    commit: str
    first: int
    # The time that is allowed, and the time that had been used when the latest part ended.
    seconds: float
    names: list[str]
    # The program that the user has given to be tested.
    binary: str | None = None
    seconds_used: float = 0
    results: dict[str, Result] = field(default_factory=dict)

    @staticmethod
    def load(directory: Path) -> "Record":
        saved = json.loads((directory / FILE).read_text())
        results = {name: Result(**{**result, "verdict": Verdict(result["verdict"])}) for name, result in saved["results"].items()}
        return Record(**{**saved, "directory": directory, "results": results})

    def save(self) -> None:
        """Replaces the file in one step, so that an interruption leaves the earlier results."""
        draft = self.directory / f"{FILE}.tmp"
        draft.write_text(json.dumps(asdict(self), indent=2, default=str) + "\n")
        draft.replace(self.directory / FILE)

    def verdict(self, name: str) -> Verdict | None:
        return self.results[name].verdict if name in self.results else None

    def unfinished(self) -> list[str]:
        """Returns the parts that have neither passed nor failed."""
        return [name for name in self.names if self.verdict(name) not in (Verdict.PASSED, Verdict.FAILED)]

    def exit_code(self) -> int:
        if any(self.verdict(name) == Verdict.FAILED for name in self.names):
            return 1
        return 3 if self.unfinished() else 0

    def exemptions(self) -> collections.Counter[str]:
        counts: collections.Counter[str] = collections.Counter()
        for result in self.results.values():
            counts.update(result.exemptions)
        return counts

    def as_json(self) -> dict[str, Any]:
        return {**asdict(self), "unfinished": self.unfinished(), "exemptions": dict(self.exemptions()), "good": not self.exit_code()}

    def as_text(self) -> str:
        lines = [f"Commit {self.commit}, first seed {self.first}, {self.seconds_used / 60:.0f} of {self.seconds / 60:g} minutes:"]
        lines.append(f"  {'part':17} {'seconds':>7} {'CPU':>6}")
        for name in self.names:
            if not (result := self.results.get(name)):
                lines.append(f"  {name:17} {'':14}  not run")
                continue
            lines.append(f"  {name:17} {result.seconds:>7} {result.cpu_seconds:>6}  {result.verdict}")
            if result.verdict != Verdict.PASSED:
                lines += [f"      {line:.300}" for line in [result.reason, *result.tail, result.log] if line]
        if exemptions := self.exemptions():
            lines += ["", "How often the checkers' exemptions have applied. Delete one that no campaign needs:"]
            lines += [f"  {count:>10} {name}" for name, count in exemptions.most_common()]
        lines += ["", f"Results and logs: {self.directory}"]
        if self.unfinished():
            lines.append(f"Unfinished: {len(self.unfinished())} of {len(self.names)} parts. Continue with --resume.")
        return "\n".join(lines)


def current_commit(checkout: Path = ROOT) -> str:
    """Returns the commit of the checkout, followed by a hash of the changes to its tracked files, if there are any."""

    def git(*words: str) -> bytes:
        return subprocess.run(["git", *words], cwd=checkout, check=True, stdout=subprocess.PIPE).stdout

    commit, changes = git("rev-parse", "HEAD").decode()[:12], git("diff", "--binary", "HEAD")
    return f"{commit} with changes {hashlib.sha256(changes).hexdigest()[:8]}" if changes else commit
