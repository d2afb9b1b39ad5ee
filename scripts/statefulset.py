#!/usr/bin/env python3
"""Plays the Helm chart with a real API server, real controllers and real nodes, where there is no Kubernetes.

    sudo scripts/statefulset.py            install, resize, lose volumes, upgrade, uninstall and install again
    sudo scripts/statefulset.py --adopt    begin with deploy/kubernetes/gramme.yaml, restart it, and adopt the chart

Meanwhile ordinary Redis clients write through the Service, and none of their acknowledged writes may be lost. No container runs: the script
starts the pods as processes. It needs iproute2, openssl, curl, redis-cli with TLS, and conda-forge's etcd, kubernetes-server, kubernetes-client and
kubernetes-helm.
"""

import argparse
import base64
import json
import os
import shutil
import signal
import ssl
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import local
from pods import network
from pods.control_plane import ControlPlane, Json, wait_until
from pods.kubelet import API, Kubelet
from pods.proxy import Proxies

CHART = local.ROOT / "deploy/helm/gramme"
VALUES = "partitions=64,minReadySeconds=3,settings.server.drain_seconds=3"
Redis: Any = local.Redis


def require(holds: bool, claim: str) -> None:
    if not holds:
        sys.exit(f"not true: {claim}")
    print(f"{time.strftime('%T')} {claim}", flush=True)


class Writers:
    """Clients that know only the Service, and reconnect after any error."""

    def __init__(self, token: str, ca: Path) -> None:
        self.token, self.is_done, self.errors = token, False, 0
        self.tls = ssl.create_default_context(cafile=ca)
        self.acknowledged: list[str] = []
        self.threads = [network.in_background(self.write) for _ in range(3)]

    def connect(self) -> Any:
        redis = Redis(7401, timeout=10)
        redis.socket = self.tls.wrap_socket(redis.socket, server_hostname="gramme")
        redis.reader = redis.socket.makefile("rb")
        redis.ask("AUTH", self.token)
        return redis

    def write(self) -> None:
        redis = None
        while not self.is_done:
            key = os.urandom(8).hex()
            try:
                redis = redis or self.connect()
                redis.ask("SET", key, key)
                self.acknowledged.append(key)
            except (OSError, local.Refused):
                redis, self.errors = None, self.errors + 1
            time.sleep(0.05)

    def stop(self) -> None:
        self.is_done = True
        for thread in self.threads:
            thread.join()

    def check(self) -> None:
        redis = self.connect()
        lost = [key for key in self.acknowledged if redis.ask("GET", key) != key.encode()]
        require(len(self.acknowledged) > 100 and not lost, f"all {len(self.acknowledged)} acknowledged writes are there; {self.errors} others failed")


class Play:
    def __init__(self, plane: ControlPlane, kubelet: Kubelet) -> None:
        self.plane, self.kubelet, self.admin_token = plane, kubelet, ""

    def helm(self, replicas: int, *flags: str) -> str:
        waiting = ["--wait=legacy", "--wait-for-jobs", "--timeout=8m"]
        return self.plane.run("helm", "upgrade", "--install", "gramme", CHART, *waiting, "--set", f"{VALUES},replicas={replicas}", *flags)

    def token(self, secret: str = "gramme") -> str:
        return base64.b64decode(self.plane.call("GET", f"{API}/secrets/{secret}")["data"]["token"]).decode().strip()

    def ask(self, path: str) -> Json:
        curl = ["curl", "-skm5", "-H", f"Authorization: Bearer {self.admin_token}", f"https://127.0.0.1:7400{path}"]
        return dict(json.loads(subprocess.run(curl, check=False, capture_output=True).stdout or "{}"))

    def await_members(self, count: int) -> dict[str, Json]:
        """Waits until the cluster is healthy with so many nodes, and returns them by name."""
        pods = sorted(network.ADDRESSES)[:count]
        wait_until(f"exactly {count} pods run and are ready", lambda: self.kubelet.ready_pods() == pods == sorted(self.kubelet.processes("")))
        wait_until("the cluster is healthy", lambda: self.ask("/v1/cluster/overview").get("verdict", {}).get("level") == "healthy")
        members = {member["name"]: member for member in self.ask("/v1/cluster/status")["members"]}
        require(sorted(members) == pods, f"the cluster is healthy with {count} members")
        return members

    def delete_volumes(self, *pods: str) -> None:
        for kind, names in (("pvc", [f"data-{pod}" for pod in pods]), ("pod", list(pods))):
            self.plane.run("kubectl", "delete", "--wait=false", kind, *names)
        wait_until("the pods are no longer ready", lambda: not set(pods) & set(self.kubelet.ready_pods()))

    def require_clean_stops(self) -> None:
        stops = self.kubelet.exit_codes
        require(all(code != -signal.SIGKILL for _, code in stops), "every pod has stopped within its grace period")
        require(all(code == 0 for name, code in stops if name in network.ADDRESSES), "every node has stopped without an error")

    def restart_under_load(self, ca: Path) -> None:
        proxies = Proxies(self.kubelet.probed_pods, self.admin_token, ca)
        self.plane.run("kubectl", "rollout", "restart", "statefulset/gramme")
        self.plane.run("kubectl", "rollout", "status", "statefulset/gramme", "--timeout=8m")
        proxies.stop()
        for failure in proxies.failures[:10]:
            print(failure)
        require(proxies.succeeded > 100 and not proxies.failures, f"none of {proxies.succeeded} requests has failed in a rolling restart")
        self.require_clean_stops()

    def install(self) -> Path:
        """Returns the file of the CA, which the lines in the notes write."""
        notes = self.helm(3)
        self.admin_token = self.token()
        zones = [member["zone"] for _, member in sorted(self.await_members(3).items())]
        require(zones == ["zone-0", "zone-1", "zone-2"], "the founders are in the zones of their machines")
        lines = [line for line in notes.splitlines() if "get secret" in line or line.startswith("  redis-cli")]
        require(self.plane.run("sh", "-c", "\n".join([f"cd {self.plane.work}", *lines])).strip() == "1", "the lines in the notes work")
        ca = self.plane.work / "gramme-ca.pem"
        require("NOAUTH" in self.plane.run("redis-cli", "--tls", "--cacert", ca, "-p", "7401", "ping"), "a client needs the token")
        require("rediss://" in self.plane.run("redis-cli", "-p", "7401", "ping"), "a client needs TLS")
        options = "backup.location=s3://a/b,backup.restorePoints.location=s3://a/c,antiAffinity=preferred"
        (self.plane.work / "all.yaml").write_text(self.plane.run("helm", "template", "other", CHART, "--set", options))
        self.plane.run("kubectl", "apply", "--dry-run=server", "-f", self.plane.work / "all.yaml")
        return ca

    def resize(self) -> None:
        self.helm(5)
        first = self.await_members(5)
        self.helm(3)
        self.await_members(3)
        version = self.ask("/v1/cluster/layout")["head"]["version"]
        growing = network.in_background(lambda: self.helm(5))
        wait_until("the resize has committed", lambda: self.ask("/v1/cluster/layout").get("head", {}).get("version", 0) > version)
        jobs = self.kubelet.processes("gramme-resize")
        for job in jobs.values():
            job.kill()
        require(len(jobs) == 1, "the resize is interrupted")
        growing.join()
        second = self.await_members(5)
        require(first["gramme-4"]["id"] != second["gramme-4"]["id"], "a removed pod has joined anew with its old volume")
        self.delete_volumes("gramme-3")
        require(self.await_members(5)["gramme-3"]["id"] == second["gramme-3"]["id"], "a pod without its volume has found its id")

    def lose_founders(self) -> None:
        """Loses data, so it comes last."""
        before, others = self.await_members(5), [self.kubelet.processes(pod)[pod] for pod in ("gramme-3", "gramme-4")]
        for process in others:
            process.send_signal(signal.SIGSTOP)
        self.delete_volumes("gramme-0", "gramme-1", "gramme-2")
        logs = [self.plane.work / f"gramme-{number}.log" for number in range(3)]
        wait_until("the founders wait", lambda: all("gramme-3.gramme-peers.default.svc:7402 does not respond" in log.read_text()[-300:] for log in logs))
        require(not self.kubelet.ready_pods(), "three empty founders start no cluster while the other pods do not respond")
        for process in others:
            process.send_signal(signal.SIGCONT)
        wait_until("all pods are ready", lambda: len(self.kubelet.ready_pods()) == 5)
        after = {member["name"]: member["id"] for member in self.ask("/v1/cluster/status")["members"]}
        require(after == {name: member["id"] for name, member in before.items()}, "they return to the cluster of five")

    def chart(self) -> None:
        ca = self.install()
        writers = Writers(self.admin_token, ca)
        self.resize()
        pids = {process.pid for process in self.kubelet.processes("").values()}
        self.helm(5, "--set", "image.tag=next")
        self.await_members(5)
        require(pids.isdisjoint(process.pid for process in self.kubelet.processes("").values()), "a new image has restarted all pods")
        writers.stop()
        writers.check()
        self.plane.run("helm", "uninstall", "gramme")
        wait_until("all pods have stopped", lambda: not self.kubelet.processes(""))
        self.helm(5)
        self.await_members(5)
        writers.check()
        self.require_clean_stops()
        self.lose_founders()

    def adoption(self) -> None:
        """Follows docs/kubernetes.md."""
        work, run, pods = self.plane.work, self.plane.run, sorted(network.ADDRESSES)[:3]
        nodes = (f'[[node]]\nname = "{pod}"\naddress = "{pod}.gramme-peers:7402"\nhttp = "{pod}.gramme-peers:7400"\n' for pod in pods)
        (work / "nodes.toml").write_text("".join(nodes))
        run(self.kubelet.program, "cluster", "init", "--nodes", work / "nodes.toml", "--host", "gramme", "--out", work / "shop")
        for pod in pods:
            run("kubectl", "create", "secret", "generic", pod, f"--from-file={work}/shop/{pod}")
        # The manifest of the first releases starts one pod after another, which is harder.
        manifests = local.ROOT / "deploy/kubernetes"
        (work / "gramme.yaml").write_text((manifests / "gramme.yaml").read_text().replace("Policy: Parallel", "Policy: OrderedReady"))
        run("kubectl", "apply", "--filename", work / "gramme.yaml", "--filename", manifests / "network-policy.yaml")
        self.admin_token, ca = self.token(pods[0]), work / "shop/operator/ca.pem"
        before = self.await_members(3)
        self.restart_under_load(ca)
        writers = Writers(self.admin_token, ca)
        run(self.kubelet.program, "cluster", "seed", "--adopt", work / "shop", "--domain", "gramme-peers.default.svc", "--host", "gramme", "--out", work / "secret")
        run("kubectl", "create", "secret", "generic", "gramme-secret", f"--from-file={work}/secret")
        run("kubectl", "delete", "statefulset", "gramme", "--cascade=orphan")
        values = "existingSecret=gramme-secret"
        self.helm(3, "--set", values, "--take-ownership", "--force-conflicts")
        require(all(member["id"] == before[name]["id"] for name, member in self.await_members(3).items()), "the chart has the same members")
        self.helm(4, "--set", values)
        self.await_members(4)
        writers.stop()
        writers.check()


def play(options: argparse.Namespace) -> None:
    plane = ControlPlane(Path(tempfile.mkdtemp(prefix="gramme-")))
    print(f"logs and data are in {plane.work}", flush=True)
    kubelet = Kubelet(plane, str(Path(local.program()).resolve()), {name: value for name, value in os.environ.items() if "TIMEOUT_FACTOR" in name})
    running = None
    try:
        plane.start()
        running = network.in_background(kubelet.run)
        network.in_background(lambda: network.serve(7400, kubelet.ready_pods))
        network.in_background(lambda: network.serve(7401, kubelet.ready_pods))
        (Play.adoption if options.adopt else Play.chart)(Play(plane, kubelet))
    finally:
        kubelet.is_stopping = True
        if running:
            running.join()
        plane.stop()
    shutil.rmtree(plane.work)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--adopt", action="store_true")
    parser.add_argument("--in-hub", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.in_hub:
        signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
        play(options)
        return 0
    network.remove()
    network.create()
    try:
        environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
        command = ["ip", "netns", "exec", network.HUB, sys.executable, __file__, "--in-hub", *sys.argv[1:]]
        return subprocess.run(command, env=environment, check=False).returncode
    finally:
        network.remove()


if __name__ == "__main__":
    sys.exit(main())
