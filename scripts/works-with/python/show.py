"""Prints what a program does with its library: a line for each operation, with its name and its result."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from typing import TypeVar

T = TypeVar("T")


def show(name: str, operation: Callable[[], object]) -> None:
    """Runs an operation and prints its result, or why it failed."""
    try:
        print(f"{name}: {operation()!r}", flush=True)
    except Exception as error:
        reason = str(error).encode("unicode_escape").decode()
        print(f"{name}: failed: {type(error).__name__}: {reason}", flush=True)


async def show_async(name: str, operation: Callable[[], Awaitable[object]]) -> None:
    """The same for a coroutine, which may take 30 seconds."""
    task = asyncio.ensure_future(asyncio.wait_for(operation(), 30))
    await asyncio.wait([task])
    show(name, task.result)


def until(read: Callable[[], T]) -> T:
    """Reads a value until it is true, and returns it. Raises TimeoutError after 30 seconds."""
    deadline = time.monotonic() + 30
    while not (value := read()):
        if time.monotonic() > deadline:
            raise TimeoutError
        time.sleep(0.02)
    return value


def refusal(operation, error):
    """The message of the error that an operation must raise."""
    try:
        return f"not refused: {operation()!r}"
    except error as refused:
        return str(refused)


def is_gone(read):
    """Whether a value that is about to expire does so: reads it until it is None, or false after 30 seconds."""
    deadline = time.monotonic() + 30
    while read() is not None:
        if time.monotonic() > deadline:
            return False
        time.sleep(0.01)
    return True
