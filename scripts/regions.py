"""Two regions of three nodes on this machine, 100 ms apart, for the scripts region-*.py."""

import json
import re
import sys
import time
import urllib.request
from collections.abc import Callable
from typing import Any

from local import Local

US, EU = (0, 1, 2), (3, 4, 5)


def two_regions() -> Local:
    return Local(3, options=["--regions", "us,eu", "--region-delay", "100ms"])


def fetch(url: str) -> str:
    with urllib.request.urlopen(url, timeout=10) as response:
        return str(response.read().decode())


def metric(urls: list[str], name: str) -> list[float]:
    """Returns all values of a metric at these nodes."""
    pattern = re.compile(rf"^{name}(?:{{.*}})? (\S+)$", re.MULTILINE)
    return [float(value) for url in urls for value in pattern.findall(fetch(f"{url}/metrics"))]


def other_region(url: str) -> dict[str, Any]:
    """Returns what the region of this node knows about the other one."""
    regions = json.loads(fetch(f"{url}/v1/cluster/overview")).get("regions") or [{}]
    return dict(regions[0])


def wait_until(what: str, condition: Callable[[], bool], seconds: float = 120) -> float:
    """Returns how many seconds it took, or exits if it takes too long."""
    began = time.monotonic()
    while not condition():
        if time.monotonic() - began > seconds:
            sys.exit(f"waited {seconds:.0f} s in vain until {what}")
        time.sleep(0.5)
    return time.monotonic() - began
