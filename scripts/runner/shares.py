"""How much time each part gets."""

from collections.abc import Sequence

from runner.parts import Part

CORES = 2
# The searches aim to end this long before the deadline, since each finishes the runs that it has begun.
MARGIN_SECONDS = 15
# A part that is this late is taken to hang, so that it cannot use up the time of the others.
PATIENCE_SECONDS = 15 * 60
PATIENCE_FACTOR = 4
# How long after the deadline a search may still run the seeds that its verdict needs.
VERDICT_SECONDS = 5 * 60


def search_seconds(weights: Sequence[float], seconds_left: float, cluster_seconds: float) -> float:
    """Returns how long the first of the remaining searches may run, so that each gets processor time in proportion to its weight.

    For the next `cluster_seconds`, the parts with real nodes are assumed to take one core.
    """
    seconds_left = max(0, seconds_left - MARGIN_SECONDS)
    shared_seconds = min(cluster_seconds, seconds_left)
    core_seconds = (CORES * seconds_left - shared_seconds) * weights[0] / sum(weights)
    while_shared = min(core_seconds / (CORES - 1), shared_seconds)
    return while_shared + (core_seconds - while_shared * (CORES - 1)) / CORES


def limit_seconds(part: Part, share: float, seconds_left: float) -> float:
    """Returns after how long a part is stopped. `share` is the time of a search."""
    if part.weight:
        return min(share + PATIENCE_SECONDS, seconds_left + VERDICT_SECONDS)
    return min(max(PATIENCE_FACTOR * 60 * part.minutes, PATIENCE_SECONDS), seconds_left)
