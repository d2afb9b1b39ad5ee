"""A Redis server that `gramme export --to --follow` keeps current. A supervisor restarts the export whenever it exits."""

import os
import signal
import subprocess
import tempfile
import threading
from pathlib import Path
from typing import Any

from local import Redis

from .machines import DEADLINE_S, Finding, Region, Site, wait_until
from .model import DATABASES, Item

#: The sequence has a network namespace of its own.
PORT = 6379
#: It must know TTLs of fields, which Redis has since 7.4. `.ci/env` names the one that `.ci/install` fetches.
SERVER = os.environ.get("REDIS_SERVER", "redis-server")


def start_redis(site: Site) -> None:
    subprocess.Popen([SERVER, "--port", str(PORT), "--save", "", "--dir", site.directory], stdout=subprocess.DEVNULL)

    def obstacle() -> str | None:
        try:
            Redis(PORT).ask("PING")
        except OSError as error:
            return str(error)
        return None

    wait_until("Redis responds", obstacle)


class Export:
    def __init__(self, region: Region, bucket: str) -> None:
        self.region, self.bucket = region, bucket
        self.cursor = Path(tempfile.mkdtemp(prefix="export-", dir=region.site.directory)) / f"{bucket}.cursor"
        self.process: subprocess.Popen[str] | None = None
        self.is_stopped = threading.Event()
        self.supervisor = threading.Thread(target=self.supervise, daemon=True)
        self.supervisor.start()

    @property
    def log_file(self) -> Path:
        return self.cursor.with_name("export.log")

    def supervise(self) -> None:
        while not self.is_stopped.is_set():
            # The server may have the copy of a cluster that was lost.
            flags = [] if self.cursor.exists() else ["--replace"]
            words = ["export", self.bucket, "--to", f"redis://127.0.0.1:{PORT}", "--cursor", str(self.cursor), "--follow", *flags]
            with self.log_file.open("w") as log:
                self.process = self.region.spawn(*words, stderr=log.fileno())
            self.process.communicate()
            self.region.site.log(f"the export of {self.bucket} exited with {self.process.returncode}: {self.log_file.read_text()[-500:]}")
            self.is_stopped.wait(1)

    def read_copy(self) -> dict[Item, tuple[str, int]]:
        """Returns each string and field with the time at which it expires, or -1."""
        server: Any = Redis(PORT)
        server.ask("SELECT", DATABASES.index(self.bucket))
        copy = {}
        for key in map(bytes.decode, server.ask("KEYS", "*")):
            expires = server.ask("PEXPIRETIME", key)
            if server.ask("TYPE", key) != b"hash":
                copy[Item(self.bucket, key)] = (server.ask("GET", key) or b"").decode(), expires
            elif words := server.ask("HGETALL", key):
                fields = words[::2]
                times = server.ask("HPEXPIRETIME", key, "FIELDS", len(fields), *fields)
                for field, value, at in zip(fields, words[1::2], times, strict=True):
                    copy[Item(self.bucket, key, field.decode())] = value.decode(), at if at > 0 else expires
        return copy

    def verify(self) -> None:
        """Ends the export as the manual says. Its exit code must say that the copy is equal."""
        wait_until(f"the export of {self.bucket} follows", lambda: None if "caught up" in (log := self.log_file.read_text()) else log or "…")
        self.stop(signal.SIGINT)
        if self.process and self.process.returncode != 0:
            raise Finding(f"the export of {self.bucket} exited with {self.process.returncode}:\n{self.log_file.read_text()[-2000:]}")

    def restart(self) -> None:
        """Makes it read the operator's profile again."""
        if self.process:
            self.process.kill()

    def stop(self, how: signal.Signals = signal.SIGKILL) -> None:
        self.is_stopped.set()
        if self.process:
            self.process.send_signal(how)
        self.supervisor.join(0.5 if how == signal.SIGKILL else DEADLINE_S)
        # The supervisor may have started another process just now.
        while self.supervisor.is_alive():
            self.restart()
            self.supervisor.join(0.5)
