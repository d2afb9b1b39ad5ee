"""Runs the parts in their lanes, and saves each result as its part ends."""

import shlex
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor, wait

from runner import shares
from runner.machine import Machine
from runner.parts import Lane, Part, select
from runner.results import Record, Result, Verdict

# The part that puts the program to be tested into the directory of the results.
BINARY = "binary"
COMPUTE_NICENESS = 10
PROGRESS_SECONDS = 120


def pending(parts: Sequence[Part], record: Record) -> list[Part]:
    """Returns the unfinished parts. Their builds run again, since target/ may have changed in the meantime, but the binary is kept."""
    has_binary = record.verdict(BINARY) == Verdict.PASSED and (record.directory / "gramme").exists()
    return [part for part in select(parts, record.unfinished()) if not (part.name == BINARY and has_binary)]


class Runner:
    def __init__(self, parts: Sequence[Part], record: Record, machine: Machine, say: Callable[[str], None]) -> None:
        self.parts, self.record, self.machine, self.say = pending(parts, record), record, machine, say
        self.began = machine.now() - record.seconds_used
        self.lock = threading.Lock()
        self.remaining = list(self.parts)
        self.running: dict[Lane, str] = {}

    def run(self) -> None:
        with ThreadPoolExecutor() as pool:
            for lanes in ([Lane.ALONE], [Lane.CLUSTER, Lane.COMPUTE]):
                futures = [pool.submit(self.run_lane, lane) for lane in lanes]
                while wait(futures, PROGRESS_SECONDS).not_done:
                    self.report(f"still running: {', '.join(self.running.copy().values())}")
                for future in futures:
                    future.result()

    def run_lane(self, lane: Lane) -> None:
        for part in sorted((part for part in self.parts if part.lane == lane), key=lambda part: bool(part.weight)):
            if self.machine.interrupted.is_set():
                return
            self.running[lane] = part.name
            result = self.obstacle(part) or self.run_part(part)
            del self.running[lane]
            if self.machine.interrupted.is_set() and result.verdict == Verdict.OUT_OF_TIME:
                return
            with self.lock:
                self.remaining.remove(part)
                self.record.results[part.name] = result
                self.record.seconds_used = round(self.machine.now() - self.began)
                self.record.save()
            self.report(f"{part.name}: {result.verdict}" + (f" ({result.reason})" if result.reason else f" in {result.seconds} s"))

    def obstacle(self, part: Part) -> Result | None:
        """Returns the result of a part that cannot start."""
        if self.seconds_left() <= 0 or (part.weight and self.share(part) < 1):
            return Result(Verdict.OUT_OF_TIME, self.machine.commit(), "no time was left to start it")
        if unmet := [name for name in part.after if self.record.verdict(name) != Verdict.PASSED]:
            return Result(Verdict.SKIPPED, self.machine.commit(), f"it depends on the part {' and '.join(unmet)}")
        if missing := self.machine.missing(part.needs):
            return Result(Verdict.SKIPPED, self.machine.commit(), f"it needs {', '.join(missing)}")
        return None

    def run_part(self, part: Part) -> Result:
        began, log = self.machine.now(), self.record.directory / f"{part.name}.log"
        share = self.share(part) if part.weight else 0
        until = began + shares.limit_seconds(part, share, self.seconds_left())
        self.report(f"{part.name}: " + (f"searching for {share:.0f} s" if part.weight else f"started, about {part.minutes:g} min"))
        result = Result(Verdict.PASSED, self.machine.commit(), log=str(log))
        binary = shlex.quote(str(self.record.directory / "gramme"))
        for done, template in enumerate(part.commands):
            seconds = max(1, round((began + share - self.machine.now()) / (len(part.commands) - done)))
            line = template.format(first=self.record.first, seconds=seconds, binary=binary)
            ended = self.machine.run(line, log, until, COMPUTE_NICENESS if part.lane == Lane.COMPUTE else 0)
            result.add(f"{line:.200}", ended.exit_code, ended.output)
            result.cpu_seconds += round(ended.cpu_seconds)
            if ended.exit_code is None:
                break
        if not result.seeds and any("{first}" in template for template in part.commands):
            result.seeds.append(f"from {self.record.first}")
        result.seconds = round(self.machine.now() - began)
        return result

    def seconds_left(self) -> float:
        return self.began + self.record.seconds - self.machine.now()

    def share(self, search: Part) -> float:
        with self.lock:
            later = [part.weight for part in self.remaining if part is not search]
            cluster_seconds = sum(60 * part.minutes for part in self.remaining if part.lane == Lane.CLUSTER)
        return shares.search_seconds([search.weight, *later], self.seconds_left(), cluster_seconds)

    def report(self, text: str) -> None:
        minutes, done = (self.machine.now() - self.began) / 60, len(self.record.names) - len(self.remaining)
        self.say(f"[{minutes:.0f}/{self.record.seconds / 60:.0f} min, {done}/{len(self.record.names)} parts] {text}")
