"""The steps that put more load on the cluster than it can take at once."""

import random
import time

from .clients import TlsRedis
from .cluster import Cluster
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
