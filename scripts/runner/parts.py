"""What a part is, and which parts a selection needs."""

import enum
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


class Lane(enum.Enum):
    """The parts of a lane run one after the other. ALONE comes first, and then the other two run side by side."""

    # Parts that are sensitive to timing, and what everything else waits for.
    ALONE = enum.auto()
    # Parts with real nodes, which mostly wait.
    CLUSTER = enum.auto()
    # Parts that only compute. They have a low priority, and take all processor time that CLUSTER leaves.
    COMPUTE = enum.auto()


@dataclass(frozen=True)
class Part:
    name: str
    lane: Lane
    # Lines for bash, with the placeholders {first} (the first seed), {binary} and, in a search, {seconds}.
    commands: Sequence[str]
    # How long a fixed part is expected to take.
    minutes: float = 0
    # A part with a weight is a search. The searches share the time that the fixed parts leave, in proportion to their weights.
    weight: float = 0
    # The parts that must have passed before this one.
    after: Sequence[str] = ()
    # The programs that must be installed, and "root" if it needs that user.
    needs: Sequence[str] = ()


def select(parts: Sequence[Part], names: Sequence[str]) -> list[Part]:
    """Returns the named parts and those that they depend on, in the order of the table."""
    wanted = set(names)
    for part in reversed(parts):
        if part.name in wanted:
            wanted.update(part.after)
    return [part for part in parts if part.name in wanted]
