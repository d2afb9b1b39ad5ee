"""Memory cgroups of version 1 or 2, below the one that this process runs in. Their limits include the page cache."""

import contextlib
import os
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

MOUNT = Path("/sys/fs/cgroup")


@dataclass
class Cgroup:
    path: Path
    is_v2: bool

    @contextlib.contextmanager
    def child(self, name: str) -> Iterator["Cgroup"]:
        """Creates a cgroup, and removes it afterwards. Its processes must have ended by then."""
        path = self.path / f"gramme-{os.getpid()}-{name}"
        try:
            path.mkdir()
        except OSError as error:
            sys.exit(f"cannot create the cgroup {path} ({error.strerror}): run this as root, or use --quick")
        try:
            yield Cgroup(path, self.is_v2)
        finally:
            path.rmdir()

    def limit(self, limit_bytes: int) -> None:
        """Limits the memory, and forbids swapping."""
        (self.path / ("memory.max" if self.is_v2 else "memory.limit_in_bytes")).write_text(str(limit_bytes))
        swap = self.path / ("memory.swap.max" if self.is_v2 else "memory.swappiness")
        if swap.exists():
            swap.write_text("0")

    def wrap(self, command: list[str]) -> list[str]:
        """Returns a command that enters the cgroup first, since a node sizes its caches by the limit that it finds at startup."""
        return ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(self.path / "cgroup.procs"), *command]

    def peak_bytes(self) -> int | None:
        """Includes the page cache. Version 2 reports it since Linux 5.19."""
        file = self.path / ("memory.peak" if self.is_v2 else "memory.max_usage_in_bytes")
        return int(file.read_text()) if file.exists() else None

    def oom_kills(self) -> int:
        lines = (self.path / ("memory.events" if self.is_v2 else "memory.oom_control")).read_text().splitlines()
        return sum(int(line.split()[1]) for line in lines if line.startswith("oom_kill "))


def own_cgroup() -> Cgroup:
    entries = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    found = [(MOUNT / "memory", path, False) for _, controllers, path in entries if "memory" in controllers.split(",")]
    found += [(MOUNT, path, True) for _, controllers, path in entries if not controllers]
    for mount, path, is_v2 in found:
        # A container may have its own cgroup mounted as the root.
        for directory in [mount / path.lstrip("/"), mount]:
            processes = directory / "cgroup.procs"
            if processes.exists() and str(os.getpid()) in processes.read_text().split():
                return Cgroup(directory, is_v2)
    sys.exit(f"this process has no memory cgroup in {MOUNT}: use --quick")


@contextlib.contextmanager
def parent_cgroup() -> Iterator[Cgroup]:
    """Returns this process's cgroup, prepared to have children with memory limits."""
    own = own_cgroup()
    control = own.path / "cgroup.subtree_control"
    with contextlib.ExitStack() as undo:
        if own.is_v2 and "memory" not in control.read_text().split():
            # In version 2, a cgroup that limits its children cannot have processes itself.
            leaf = undo.enter_context(own.child("clients"))
            (leaf.path / "cgroup.procs").write_text(str(os.getpid()))
            undo.callback((own.path / "cgroup.procs").write_text, str(os.getpid()))
            try:
                control.write_text("+memory")
            except OSError as error:
                advice = "run this in a cgroup of its own, with `systemd-run --scope -p Delegate=yes`"
                sys.exit(f"cannot enable the memory controller in {own.path} ({error.strerror}): {advice}")
            undo.callback(control.write_text, "-memory")
        yield own
