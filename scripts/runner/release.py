"""The parts of the release check. Within a lane they run in this order, and each comes after those that it depends on."""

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
from runner.parts import Lane, Part

PREVIOUS = "0.4.0"


def alone(name: str, minutes: float, commands: Sequence[str], needs: Sequence[str] = ()) -> Part:
    return with_nodes(name, Lane.ALONE, minutes, commands, needs)


def cluster(name: str, minutes: float, commands: Sequence[str], needs: Sequence[str] = ()) -> Part:
    return with_nodes(name, Lane.CLUSTER, minutes, commands, needs)


COMPILER = [
    "RUSTDOCFLAGS='-D warnings' cargo doc --quiet --workspace --no-deps --all-features",
    # Alone, a crate has only the features that it asks for.
    *(f"cargo check --quiet -p {crate}" for crate in ("gramme-core", "gramme-node", "gramme-client")),
    "cargo planted clippy --quiet -p gramme-node -p gramme-sim --all-targets -- -D warnings",
]
RELEASE = "scripts/release program --binary {binary} && scripts/release common && scripts/release checksums && scripts/check-release.py"
MACHINES = 'scripts/package --binary {binary} && scripts/three-machines "$(ls -t target/package/*.deb | head -n 1)"'
IGNORED_TESTS = [f"{TEST} --test rot -- --ignored", f"{TEST} --test all -- --ignored --test-threads 1"]
QUEUES = [
    *(f"scripts/queues.py --with bullmq --jobs 100000 --fault {fault}" for fault in ("none", "ring", "chaos", "leader")),
    *(f"scripts/queues.py --jobs 1000 --fault {fault}" for fault in ("kill", "ring")),
    "scripts/queues.py --quota --jobs 1000",
]
HUGE = [f"{SIM} scenario huge --first {{first}} --seeds 2", f"{SIM} scale --first {{first}}"]

PARTS = [
    INSTALL,
    Part(BINARY, Lane.ALONE, ["scripts/build && cp target/build/gramme {binary}"], minutes=35),
    alone("package", 1, ["scripts/package --binary {binary}"], ["dpkg-deb", "syft"]),
    alone("release", 6, [RELEASE], ["dpkg-deb", "buildah", "helm", "syft", "mdbook", "npm", "go", "redis-cli"]),
    alone("upgrade", 16, [f'old=$(scripts/build-release {PREVIOUS}) && scripts/upgrade.py "$old"']),
    alone("machines", 10, [MACHINES], ["root", "dpkg-deb", "syft", "debootstrap", "systemd-nspawn", "ip"]),
    alone(
        "statefulset",
        20,
        [f"scripts/statefulset.py {play}" for play in ("chart", "apply", "adoption")],
        ["root", "ip", "helm", "kubectl", "etcd", "kube-apiserver"],
    ),
    alone("large-data", 60, ["scripts/large-data.py --gb 5"], ["root"]),
    alone("soak", 35, ["scripts/soak.py --minutes 30"]),
    alone("strict-chaos", 20, [f"{STRICT_CHAOS} --rounds 100"]),
    alone("region-chaos", 60, [f"{REGION_CHAOS} --rounds 200"]),
    alone("caches", 5, ["scripts/caches.py"], ["redis-server"]),
    alone("ageing", 70, [f"{AGEING} --sequences 20 --jobs 3"], AGEING_NEEDS),
    Part("tests", Lane.ALONE, [BUILD_TESTS], minutes=10),
    Part("ignored-tests", Lane.ALONE, IGNORED_TESTS, minutes=35, after=["tests"]),
    cluster("region-faults", 12, ["scripts/region-faults.py --rounds 30"]),
    cluster("backups", 20, ["scripts/backups.py --keys 1000000"], ["weed", "openssl"]),
    cluster("restores", 20, ["scripts/restore-model.py --seed {first} --sequences 200 --jobs 8 --s3 8"], ["weed", "faketime", "ip", "unshare"]),
    cluster("move-back", 10, [f"{WITH_REDIS_8} scripts/move-back.py --keys 1000000"], [REDIS_8]),
    cluster("libraries", 12, ["scripts/works-with/run"], ["npm", "redis-server", "redis-cli", "ruby", "php"]),
    cluster("queues", 40, QUEUES, ["npm", "sidekiq"]),
    Part("compiler", Lane.COMPUTE, COMPILER, minutes=15),
    Part("simulator", Lane.COMPUTE, [BUILD_SIM], minutes=15),
    Part("huge", Lane.COMPUTE, HUGE, minutes=15, after=["simulator"]),
    Part("orders", Lane.COMPUTE, [f"GRAMME_EXPLORE_EVENTS=7 {TEST} --test all exhaustive::"], minutes=15, after=["tests"]),
]
