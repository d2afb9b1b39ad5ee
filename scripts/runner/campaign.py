"""The parts of the campaign. Within a lane they run in this order, and each comes after those that it depends on."""

import re
from collections.abc import Sequence

from runner.common import (
    AGEING,
    AGEING_NEEDS,
    BUILD_SIM,
    BUILD_TESTS,
    INSTALL,
    REDIS_8,
    REGION_CHAOS,
    SIM,
    STRICT_CHAOS,
    TEST,
    WITH_REDIS_8,
    with_nodes,
)
from runner.lanes import BINARY
from runner.parts import ROOT, Lane, Part


def property_tests() -> str:
    """Returns the names of the tests in the files of the core and the wire format that have property tests."""
    files = [file for crate in ("gramme-core-tests", "gramme-wire") for file in (ROOT / "crates" / crate / "tests").rglob("*.rs")]
    texts = [text for file in files if "proptest" in (text := file.read_text())]
    return " ".join(sorted({name for text in texts for name in re.findall(r"#\[test\]\s+(?:#\[.*\]\s+)*fn (\w+)", text)}))


def libraries() -> str:
    """Returns the programs of works-with/ that need neither Ruby, PHP nor nginx."""
    patterns = ("python/*.py", "node/*.mjs", "rust/src/bin/*.rs")
    names = {file.stem for pattern in patterns for file in (ROOT / "scripts/works-with").glob(pattern)}
    return " ".join(sorted(names - {"show", "nchan"}))


def cluster(name: str, minutes: float, commands: Sequence[str], needs: Sequence[str] = ()) -> Part:
    return with_nodes(name, Lane.CLUSTER, minutes, commands, needs)


def compute(name: str, minutes: float, build: str, *commands: str) -> Part:
    return Part(name, Lane.COMPUTE, commands, minutes, after=[build])


def search(name: str, weight: float, *commands: str) -> Part:
    return Part(name, Lane.COMPUTE, [f"{SIM} {command} --seconds {{seconds}}" for command in commands], weight=weight, after=["simulator"])


BESIDE_REDIS = "scripts/beside-redis.py --seed {first} --commands 30000 --events 10000"
WITHOUT_RUBY = "--with rq --with celery --with bee-queue --with dramatiq --with bullmq"
QUEUES = [
    *(f"scripts/queues.py {WITHOUT_RUBY} --fault {fault}" for fault in ("kill", "ring")),
    *(f"scripts/queues.py --with bullmq --jobs 3000 --fault {fault}" for fault in ("none", "chaos", "leader")),
    "scripts/queues.py --quota --quick --with rq --with bullmq",
]
WALKS = ["--steps 160", "--steps 160 --calm", "--counts", "--sets", "--steps 400 --regions", "--steps 300 --caches"]
REDIS = ["redis-server", "redis-cli"]
LARGE_VALUES = [
    "",
    "--engine fjall --random set del getdel-many http-delete",
    "--size 16777216 --snapshot set del expire-many http-put",
    "--strict set del getdel http-delete flushdb",
]

ALONE = [
    INSTALL,
    Part(BINARY, Lane.ALONE, ["cargo build --locked --release -p gramme && cp target/release/gramme {binary}"], minutes=9),
    with_nodes("strict-chaos", Lane.ALONE, 1, [f"{STRICT_CHAOS} --rounds 10"]),
    with_nodes("region-chaos", Lane.ALONE, 2, [f"{REGION_CHAOS} --rounds 8"]),
    with_nodes("client-caches", Lane.ALONE, 1, ["scripts/works-with/run --quick && scripts/redis-clients.py"], ["npm", *REDIS]),
]

CLUSTER = [
    cluster("ageing", 5, [f"{AGEING} --sequences 2 --jobs 2"], AGEING_NEEDS),
    cluster("beside-redis", 1, [f"{BESIDE_REDIS} --streams 10000", f"{WITH_REDIS_8} {BESIDE_REDIS} --streams 0"], [*REDIS, REDIS_8]),
    cluster("move-in", 1, ["scripts/move-in.py --seed {first} --keys 20000"], REDIS),
    cluster("move-back", 1, [f"{WITH_REDIS_8} scripts/move-back.py --keys 20000"], [REDIS_8]),
    cluster("hostile", 1, ["scripts/hostile.py"]),
    cluster("large-values", 6, [f"scripts/large-values.py {options}" for options in LARGE_VALUES]),
    cluster("applications", 1, ["scripts/applications.py"], ["node", "go"]),
    cluster("carts", 1, ["scripts/carts.py"]),
    cluster("counters", 1, ["scripts/counters.py"]),
    cluster("busy-collections", 1, ["scripts/busy-collections.py"]),
    cluster("region-faults", 2, ["scripts/region-faults.py"]),
    cluster("feed", 2, ["scripts/feed.py", "scripts/feed.py --strict"]),
    cluster("caches", 1, ["scripts/caches.py --times 3"], REDIS),
    cluster("backups", 2, ["scripts/backups.py"], ["weed", "openssl", "helm"]),
    cluster("restores", 3, ["scripts/restore-model.py --seed {first} --sequences 16 --jobs 4 --s3 4"], ["weed", "faketime", "ip", "unshare"]),
    cluster("dashboard", 5, ["scripts/ui.py"], ["npm", *REDIS]),
    cluster("libraries", 4, [f"scripts/works-with/run {libraries()}"], ["npm", *REDIS]),
    cluster("queues", 7, QUEUES, ["npm"]),
]

COMPUTE = [
    Part("simulator", Lane.COMPUTE, [BUILD_SIM], minutes=9),
    # The budgets of the planted faults hold for the seeds from 0 on.
    compute("planted", 14, "simulator", f"{SIM} planted", "cargo planted test --locked --release -p gramme-sim --test planted_walk"),
    compute("planted-tests", 2, "simulator", "cargo planted test --locked -p gramme-core-tests -p gramme-node planted"),
    compute("saved", 2, "simulator", f"{SIM} replay --orders 1", f"{SIM} replay --first {{first}} --orders 4"),
    compute("repeat", 1, "simulator", f"{SIM} meta --first {{first}} --seeds 50"),
    compute("overload", 2, "simulator", f"{SIM} overload"),
    Part("instructions", Lane.COMPUTE, ["scripts/instructions.py"], minutes=1, after=["simulator"], needs=["valgrind"]),
    Part("model", Lane.COMPUTE, ["cargo run --locked --release -p gramme-model -- --first {first} --seeds 20000"], minutes=1),
    Part("tests", Lane.COMPUTE, [BUILD_TESTS], minutes=9),
    compute("properties", 5, "tests", f"PROPTEST_RNG_SEED={{first}} PROPTEST_CASES=2000 {TEST} --test all -- {property_tests()}"),
    compute("orders", 1, "tests", f"GRAMME_EXPLORE_EVENTS=6 {TEST} --test all exhaustive::"),
    compute("input", 2, "tests", f"GRAMME_DAMAGED_FIRST={{first}} GRAMME_DAMAGED_INPUTS=10000 {TEST} damaged"),
    search("scenarios", 10, "scenario all --first {first}"),
    search("redis", 35, "scenario redis jobs --first {first}"),
    search("strict", 15, "scenario strict --first {first}"),
    search("regions", 15, "scenario regions --first {first}"),
    search("storage", 3, "scenario feed snapshot --first {first}", "scenario journal-power --first {first}"),
    search("seeds", 30, "run --first {first}"),
    # Walks stop at once, so they come last.
    search("walks", 3, *(f"walk --first-seed {{first}} {kind}" for kind in WALKS)),
]

PARTS = ALONE + CLUSTER + COMPUTE
