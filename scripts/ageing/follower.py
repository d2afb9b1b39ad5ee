"""`gramme backup follow`, which a supervisor restarts whenever it exits, or the operator's profile changes."""

import json
import subprocess
import tempfile
import threading
from pathlib import Path
from typing import Any

from .machines import Region, wait_until


class Follower:
    def __init__(self, region: Region) -> None:
        self.region, self.directory = region, Path(tempfile.mkdtemp(prefix="points-", dir=region.site.directory))
        #: What it has printed for each point.
        self.points: list[dict[str, Any]] = []
        self.process: subprocess.Popen[str] | None = None
        self.is_stopped = threading.Event()
        self.log_file.touch()
        threading.Thread(target=self.supervise, daemon=True).start()

    @property
    def log_file(self) -> Path:
        return self.region.site.directory / "follower.log"

    def supervise(self) -> None:
        while not self.is_stopped.is_set():
            profile, flags = self.region.environment(), ["--every", "2s", "--keep-for", "1h", "--json"]
            with self.log_file.open("a") as log:
                self.process = process = self.region.spawn("backup", "follow", self.directory, *flags, stderr=log.fileno())
            threading.Thread(target=self.read, args=[process], daemon=True).start()
            while not self.is_stopped.wait(1) and process.poll() is None and profile == self.region.environment():
                pass
            process.kill()
            process.wait()

    def read(self, process: subprocess.Popen[str]) -> None:
        for line in process.stdout or []:
            self.points += [json.loads(line)] if line.endswith("\n") else []

    def await_point(self) -> str:
        """Waits for a point that begins after this call, and that reports no loss of data. Returns its time."""
        first = len(self.points) + 1

        def obstacle() -> str | None:
            is_stored = len(self.points) > first and not self.points[-1]["lost_after"]
            return None if is_stored else f"{self.points[-1:]}\n{self.log_file.read_text()[-1000:]}"

        wait_until("the follower stores a point that lacks no data", obstacle)
        return str(self.points[-1]["time"])

    def await_loss(self) -> None:
        wait_until("the follower reports the loss", lambda: None if self.points[-1]["lost_after"] else self.log_file.read_text()[-1000:] + " ")

    def restart(self) -> None:
        if self.process:
            self.process.kill()

    def stop(self) -> None:
        self.is_stopped.set()
