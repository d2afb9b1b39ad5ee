"""Everything that the runner asks of the machine. Its tests replace this."""

import os
import select
import shutil
import string
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from runner.parts import ROOT
from runner.results import current_commit

SUPERVISOR = Path(__file__).with_name("supervisor.py")
POLL_SECONDS = 0.2


@dataclass(frozen=True)
class Ended:
    # None if the command was stopped.
    exit_code: int | None
    output: str = ""
    cpu_seconds: float = 0


def gate_environment() -> dict[str, str]:
    """Returns the environment with the additions of .ci/env."""
    # The parts look for their builds in target/.
    ours = {name: value for name, value in os.environ.items() if name != "CARGO_TARGET_DIR"}
    listing = subprocess.run(["bash", "-c", "source .ci/env && env -0"], cwd=ROOT, env=ours, check=True, stdout=subprocess.PIPE).stdout
    return dict(os.fsdecode(entry).split("=", 1) for entry in listing.split(b"\0") if entry)


class Machine:
    def __init__(self, environment: dict[str, str]) -> None:
        self.environment = {**environment, "PYTHONUNBUFFERED": "1"}
        self.interrupted = threading.Event()

    def now(self) -> float:
        return time.monotonic()

    def commit(self) -> str:
        return current_commit()

    def missing(self, needs: Sequence[str]) -> list[str]:
        programs = [string.Template(need).safe_substitute(self.environment) for need in needs]
        return [need for need in programs if (os.geteuid() if need == "root" else not shutil.which(need, path=self.environment["PATH"]))]

    def run(self, line: str, log: Path, until: float, niceness: int) -> Ended:
        """Runs a line of bash, and appends its output to the log. Stops it at the time `until`, or when the runner is interrupted."""
        with log.open("ab") as file:
            file.write(f"=== {line}\n".encode())
            file.flush()
            offset = file.tell()
            # In a group of its own, the supervisor is not hit by a signal that is meant for the runner.
            command = [sys.executable, "-I", str(SUPERVISOR), str(niceness), line]
            supervisor = subprocess.Popen(
                command, cwd=ROOT, env=self.environment, stdin=subprocess.PIPE, stdout=file, stderr=file, process_group=0
            )
        assert supervisor.stdin
        has_ended = False
        with supervisor.stdin, open(os.pidfd_open(supervisor.pid), "rb") as end:
            while not has_ended and not self.interrupted.is_set() and self.now() < until:
                has_ended = bool(select.select([end], [], [], POLL_SECONDS)[0])
        _, status, usage = os.wait4(supervisor.pid, 0)
        supervisor.returncode = os.waitstatus_to_exitcode(status)
        output = log.read_bytes()[offset:].decode(errors="replace")
        return Ended(supervisor.returncode if has_ended else None, output, usage.ru_utime + usage.ru_stime)
