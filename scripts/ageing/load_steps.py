"""The steps that put more load on the cluster than it can take at once, and that look for culprits."""

import json
import random
import time

from .clients import TlsRedis
from .cluster import Cluster
from .machines import Finding
from .model import BUCKETS, DATABASES

#: It writes nothing, so the model need not know it.
SLOW_SCRIPT = "for i = 1, 200000 do end"
CONNECTIONS = 400
PIPELINE = 20


def overload(cluster: Cluster, dice: random.Random) -> None:
    """Hundreds of clients send one node seconds of work, and leave before it is done."""
    _, machine = dice.choice(cluster.machines)
    token, bucket = cluster.clients.admin_token, dice.choice(DATABASES)
    assert token
    flood = [TlsRedis(machine.host, cluster.clients.tls, token, bucket) for _ in range(CONNECTIONS)]
    with cluster.clients.outage(*BUCKETS):
        for number, client in enumerate(flood):
            client.socket.sendall(f'EVAL "{SLOW_SCRIPT}" 1 flood:{number}\r\n'.encode() * PIPELINE)
        time.sleep(3)
        for client in flood:
            client.reader.close()
            client.socket.close()
        cluster.clients.await_requests(5)
        cluster.await_healthy()


def find_culprit(cluster: Cluster, dice: random.Random) -> None:
    """A client deletes a key and polls for it. The commands of docs/operations.md must name both, with an answer from every node."""
    bucket, name = dice.choice(DATABASES), f"culprit-{dice.randrange(10**6)}"
    cluster.set_bucket(bucket, "audit=deletes")
    redis = cluster.redis(bucket)
    redis.ask("CLIENT", "SETNAME", name)
    redis.ask("EVAL", "redis.call('set', KEYS[1], 1)", "1", name)
    redis.ask("DEL", name)
    for _ in range(3000):
        redis.ask("GET", name)
    for question in (f"audit --bucket {bucket} --key {name}", "top --by client --limit 100", "top --by key --limit 100"):
        answer = json.loads(cluster.home.query(*question.split(), "--json"))
        if answer["missing"] or name not in str(answer):
            raise Finding(f"`gramme {question}` does not name {name}: {answer}")
