"""Has both servers call the libraries of scripts with the same random input."""

from collections.abc import Callable, Sequence
from pathlib import Path
from random import Random

SCRIPT = Path(__file__).parents[2] / "crates/gramme-commands/src/script/libraries/tests/random.lua"
LIBRARIES = (b"cjson", b"cmsgpack", b"struct", b"bit", b"patterns")
CALLS_PER_SCRIPT = 200


def compare_libraries(servers: Sequence[Callable[[list[bytes]], object]], calls: int, dice: Random) -> bool:
    """Returns whether all results are equal, and prints the first difference of each library. `servers` ask Redis and Gramme."""
    source = SCRIPT.read_bytes()
    are_equal = True
    for library in LIBRARIES:
        for _ in range(0, calls // len(LIBRARIES), CALLS_PER_SCRIPT):
            seed = b"%d" % dice.randrange(1 << 31)
            replies = [ask([b"EVAL", source, b"0", library, seed, b"%d" % CALLS_PER_SCRIPT]) for ask in servers]
            redis, gramme = (reply if isinstance(reply, list) else [reply] for reply in replies)
            if redis != gramme:
                one, other = next((pair for pair in zip(redis, gramme) if pair[0] != pair[1]), (len(redis), len(gramme)))
                print(f"{library.decode()} differs with the seed {seed.decode()}:\n  Redis  {one!r}\n  Gramme {other!r}")
                are_equal = False
                break
    if are_equal:
        print(f"the libraries of scripts give the same results for {calls} random inputs")
    return are_equal
