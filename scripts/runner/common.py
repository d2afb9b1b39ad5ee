"""The builds and commands that both tables of parts use."""

from collections.abc import Sequence

from runner.lanes import BINARY
from runner.parts import Lane, Part

SIM = "target/planted/release/gramme-sim"
# instructions.py runs this build too, and must find nothing to do.
BUILD_SIM = "cargo planted build --locked --release -p gramme-sim"
# With any other selection of packages, cargo would not reuse the gate's build.
TEST = ".ci/cargo test --locked --workspace --no-fail-fast"
BUILD_TESTS = ".ci/cargo test --locked --workspace --no-run"

REDIS_8 = "$GRAMME_CACHE/redis8/bin/redis-server"
WITH_REDIS_8 = 'PATH="$GRAMME_CACHE/redis8/bin:$PATH"'
AGEING = f'REDIS_SERVER="{REDIS_8}" GRAMME_SERVER__TIMEOUT_FACTOR=3 GRAMME_TIMEOUT_FACTOR=3 scripts/ageing-cluster.py --seed {{first}}'
AGEING_NEEDS = ["ip", "unshare", REDIS_8]
STRICT_CHAOS = "{binary} chaos --seed {first} --workload strict --round-secs 3 --stop-secs 2 --copy-age-secs 1"
REGION_CHAOS = (
    "{binary} chaos --seed {first} --faults ocean,kill,ocean,wipe,ocean,cut,ocean,old-copy --round-secs 4 --copy-age-secs 3 --cold-keys 30"
)

INSTALL = Part("install", Lane.ALONE, [".ci/install"], minutes=1)


def with_nodes(name: str, lane: Lane, minutes: float, commands: Sequence[str], needs: Sequence[str] = ()) -> Part:
    """Returns a part that tests the binary, whose path the scripts find in GRAMME."""
    return Part(name, lane, commands, minutes, after=[INSTALL.name, BINARY] if needs else [BINARY], needs=needs)
