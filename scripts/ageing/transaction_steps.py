"""The steps in which a transaction meets a fault."""

import random
import signal
import time
from concurrent.futures import ThreadPoolExecutor

from local import may_have_happened

from .clients import TlsRedis
from .cluster import Cluster
from .machines import Finding
from .model import BUCKETS, ORDINARY, Item

#: Enough for a large transaction, which proceeds in steps.
KEYS = [f"batch:{number}" for number in range(4200)]


def kill_in_transaction(cluster: Cluster, dice: random.Random) -> None:
    """A node dies during an MSET of thousands of keys. It must change all of them or none, as its reply says."""
    region, items = cluster.home, [Item(ORDINARY, key) for key in KEYS]
    victim, door = dice.choice(region.members), dice.choice(region.members)
    redis = TlsRedis(door.host, cluster.clients.tls, str(cluster.clients.admin_token), ORDINARY)

    def set_all(value: str) -> None:
        redis.ask("MSET", *(word for key in KEYS for word in (key, value)))

    for item in items:
        cluster.model.begin_write(item, frozenset(["old", "new"]), region.name)
    began = time.monotonic()
    set_all("old")
    with cluster.clients.outage(*BUCKETS), ThreadPoolExecutor(1) as pool:
        reply = pool.submit(set_all, "new")
        time.sleep(dice.random() * (time.monotonic() - began))
        victim.stop(signal.SIGKILL)
        error = reply.exception()
        region.await_down(victim)
        region.start(victim)
        cluster.await_healthy()
    allowed = [{b"new"}] if not error else [{b"old"}, {b"new"}] if may_have_happened(error) else [{b"old"}]
    if (found := set(cluster.redis(ORDINARY).ask("MGET", *KEYS))) not in allowed:
        raise Finding(f"after an MSET that ended with {error or 'OK'!r}, its keys have the values {found}")
    cluster.write(ORDINARY, dict.fromkeys(items), "DEL", *KEYS)
