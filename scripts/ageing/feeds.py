"""A consumer of a bucket's change feed, which a supervisor restarts whenever it exits."""

import json
import subprocess
import tempfile
import threading
import time
from pathlib import Path
from typing import Any

from .machines import Region


class FeedConsumer:
    def __init__(self, region: Region, bucket: str) -> None:
        self.region, self.bucket = region, bucket
        #: The last `put` event of each key.
        self.keys: dict[str, dict[str, Any]] = {}
        self.process: subprocess.Popen[str] | None = None
        self.is_stopped = False
        threading.Thread(target=self.supervise, daemon=True).start()

    def supervise(self) -> None:
        cursor = Path(tempfile.mkdtemp(prefix="feed-", dir=self.region.site.directory)) / f"{self.bucket}.cursor"
        while not self.is_stopped:
            with (self.region.site.directory / "feeds.log").open("a") as log:
                self.process = self.region.spawn("feed", self.bucket, "--cursor", cursor, "--follow", stderr=log.fileno())
            for line in self.process.stdout or []:
                if line.endswith("\n"):
                    self.apply(json.loads(line))
            self.process.wait()
            time.sleep(1)

    def apply(self, event: dict[str, Any]) -> None:
        if event["type"] == "put":
            self.keys[event["key"]] = event
        elif event["type"] == "delete":
            self.keys.pop(event["key"], None)
        elif event["type"] == "reset":
            self.keys = {key: put for key, put in self.keys.items() if put["partition"] != event["partition"]}

    def restart(self) -> None:
        """Makes it read the operator's profile again."""
        if self.process:
            self.process.kill()

    def stop(self) -> None:
        self.is_stopped = True
        self.restart()
