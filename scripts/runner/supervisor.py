"""Runs a line of bash, and ends every process that it has started: supervisor.py NICENESS LINE.

The command is stopped when stdin is closed, which also happens if the runner is killed. Linux hands orphans to this process, so it finds
those that have left their process group or session too.
"""

import contextlib
import ctypes
import os
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

PR_SET_CHILD_SUBREAPER = 36
# How long an interrupted command has to remove its files, mounts and namespaces.
CLEANUP_SECONDS = 15


def children() -> list[int]:
    found = []
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            # The parent is the second field after the name, which may have spaces and parentheses in it.
            if stat.read_bytes().rpartition(b")")[2].split()[1:2] == [b"%d" % os.getpid()]:
                found.append(int(stat.parent.name))
    return found


def kill_descendants() -> None:
    """The children of a killed child become ours, and are killed in the next pass."""
    while pids := children():
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        for pid in pids:
            os.waitpid(pid, 0)


def interrupt_when_asked(group: int, is_asked: threading.Event) -> None:
    """Does what Ctrl-C would do, and kills the command if that has no effect."""
    is_asked.wait()
    with contextlib.suppress(ProcessLookupError):
        os.killpg(group, signal.SIGINT)
        time.sleep(CLEANUP_SECONDS)
        os.killpg(group, signal.SIGKILL)


def watch_stdin(is_asked: threading.Event) -> None:
    os.read(sys.stdin.fileno(), 1)
    is_asked.set()


def main() -> int:
    niceness, line = sys.argv[1:]
    if ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0):
        sys.exit("this kernel cannot hand orphans to a supervisor")
    is_asked = threading.Event()
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda *_: is_asked.set())
    os.nice(int(niceness))
    command = subprocess.Popen(["bash", "-c", line], stdin=subprocess.DEVNULL, process_group=0)
    threading.Thread(target=watch_stdin, args=[is_asked], daemon=True).start()
    threading.Thread(target=interrupt_when_asked, args=[command.pid, is_asked], daemon=True).start()
    # Orphans are reaped as they end, since a script may be waiting for one of them to disappear.
    while (ended := os.wait())[0] != command.pid:
        pass
    command.returncode = os.waitstatus_to_exitcode(ended[1])
    kill_descendants()
    return command.returncode if command.returncode >= 0 else 128 - command.returncode


if __name__ == "__main__":
    sys.exit(main())
