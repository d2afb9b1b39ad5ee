"""The recipes of docs/three-machines.md for certificates, the cluster secret, and thefts."""

import random
import shutil
import time
from pathlib import Path

from .cluster import Cluster
from .machines import Finding

#: How long the manual gives the nodes to load new files.
RELOAD_S = 5


def distribute(cluster: Cluster, *names: str) -> None:
    """Copies these files of each node from the operator's directories to its machine."""
    for region, machine in cluster.machines:
        for name in names:
            machine.install(region.shop / machine.name / name)


def await_reload(cluster: Cluster) -> None:
    time.sleep(RELOAD_S)
    cluster.await_healthy()


def renew_certificates(cluster: Cluster, _dice: random.Random) -> None:
    for region in cluster.regions:
        region.run("cluster", "cert", "renew", "--ca", region.shop / "operator")
    distribute(cluster, "node.pem")
    await_reload(cluster)


def rotate_secret(cluster: Cluster, _dice: random.Random) -> None:
    home, shops = cluster.home, [region.shop for region in cluster.regions]
    home.run("cluster", "secret", "begin", *shops)
    distribute(cluster, "cluster.gramme")
    home.retry("all nodes have loaded the new secret", "cluster", "secret", "finish", *shops)
    distribute(cluster, "cluster.gramme")
    home.run("cluster", "secret", "finish", *shops, "--wait")


def recover_from_node_theft(cluster: Cluster, dice: random.Random) -> None:
    region, machine = dice.choice(cluster.machines)
    theft = rekey(cluster, region.shop / machine.name)
    for name in ("node.key", "node.pem"):
        machine.install(region.shop / machine.name / name)
    await_reload(cluster)
    distribute(cluster, "revoked.pem")
    await_reload(cluster)
    rotate_secret(cluster, dice)
    replace_token(cluster, theft)


def recover_from_operator_theft(cluster: Cluster, dice: random.Random) -> None:
    theft = rekey(cluster, cluster.home.shop / "operator")
    for _, machine in cluster.machines:
        machine.install(theft / "both.pem", "ca.pem")
    with cluster.clients.paused():
        cluster.clients.trust(theft / "both.pem")
    for consumer in cluster.consumers:
        consumer.restart()
    await_reload(cluster)
    distribute(cluster, "node.key", "node.pem")
    await_reload(cluster)
    distribute(cluster, "ca.pem")
    await_reload(cluster)
    rotate_secret(cluster, dice)
    replace_token(cluster, theft)


def rekey(cluster: Cluster, stolen: Path) -> Path:
    """Returns the directory with the credentials that the nodes still expect."""
    theft = cluster.site.directory / "theft"
    cluster.home.run("cluster", "rekey", *(region.shop for region in cluster.regions), "--stolen", stolen, "--out", theft)
    for region in cluster.regions:
        region.old_credentials = theft / "client.env"
    return theft


def replace_token(cluster: Cluster, theft: Path) -> None:
    stolen = cluster.clients.admin_token
    # Meanwhile the nodes expect different admin tokens, so all applications use that of their user.
    with cluster.clients.paused():
        cluster.clients.admin_token = None
    for region in cluster.regions:
        region.old_credentials = None
    for region, machine in cluster.machines:
        machine.install(region.shop / machine.name / "token")
        region.restart(machine)
        region.await_healthy("--node", machine.url)
    cluster.adopt_credentials()
    cluster.stolen_tokens.append(str(stolen))
    for region in cluster.regions:
        if "warning" in (listing := region.run("cluster", "cert", "list", region.shop)):
            raise Finding(f"after the recipe, `cert list` warns:\n{listing}")
    shutil.rmtree(theft)
