#!/usr/bin/env python3
"""Plays the Helm chart with a real API server, real controllers and real nodes, where there is no Kubernetes.

    sudo scripts/statefulset.py chart       install, resize, fail an upgrade, roll back, lose volumes, uninstall and install again
    sudo scripts/statefulset.py apply       without Helm's releases, as Argo CD does: one node with a user and a certificate, then five, then three
    sudo scripts/statefulset.py adoption    begin with the plain manifest of 0.4.0, and adopt the chart

Meanwhile ordinary Redis clients write through the Service. No write may be refused, and no acknowledged one lost. No container runs: the script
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
VALUES = "partitions=64,minReadySeconds=3,settings.server.drain_seconds=6"
WAITING = ["--wait", "--timeout=8m"]
Redis: Any = local.Redis


def require(holds: bool, claim: str) -> None:
    if not holds:
        sys.exit(f"not true: {claim}")
    print(f"{time.strftime('%T')} {claim}", flush=True)


class Writers:
    """Clients that know only the Service, and reconnect after any error."""

    def __init__(self, token: str, ca: Path) -> None:
        self.token, self.is_done, self.reconnects = token, False, 0
        self.refusals: list[str] = []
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
            except (OSError, local.Refused) as error:
                if redis and isinstance(error, local.Refused):
                    self.refusals.append(str(error))
                redis, self.reconnects = None, self.reconnects + 1
            time.sleep(0.05)

    def stop(self) -> None:
        self.is_done = True
        for thread in self.threads:
            thread.join()

    def check(self) -> None:
        redis = self.connect()
        lost = [key for key in self.acknowledged if redis.ask("GET", key) != key.encode()]
        require(len(self.acknowledged) > 100 and not lost, f"all {len(self.acknowledged)} acknowledged writes are there")
        require(not self.refusals, f"no write was refused, and the clients reconnected {self.reconnects} times {self.refusals[:5] or ''}")


class Play:
    def __init__(self, plane: ControlPlane, kubelet: Kubelet) -> None:
        self.plane, self.kubelet, self.admin_token = plane, kubelet, ""

    def helm(self, replicas: int, *flags: str, succeeds: bool = True) -> str:
        values = ["--set", f"{VALUES},replicas={replicas}"]
        return self.plane.run("helm", "upgrade", "--install", "gramme", CHART, *WAITING, *values, *flags, succeeds=succeeds)

    def secret(self, name: str = "gramme") -> dict[str, str]:
        return {key: base64.b64decode(text, validate=True).decode("latin-1") for key, text in self.plane.call("GET", f"{API}/secrets/{name}")["data"].items()}

    def ask(self, path: str) -> Json:
        curl = ["curl", "-skm5", "-H", f"Authorization: Bearer {self.admin_token}", f"https://127.0.0.1:7400{path}"]
        return dict(json.loads(subprocess.run(curl, check=False, capture_output=True).stdout or "{}"))

    def await_members(self, count: int) -> dict[str, Json]:
        """Waits until the cluster is healthy with so many nodes, and returns them by name."""
        pods = sorted(network.ADDRESSES)[:count]
        wait_until(f"exactly {count} pods run and are ready", lambda: self.kubelet.ready_pods() == pods == sorted(self.kubelet.processes()))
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

    def install(self) -> Path:
        """Returns the file of the CA, which the lines in the notes write."""
        notes = self.helm(3)
        self.admin_token = self.secret()["token"]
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
        (controller,) = self.kubelet.processes(are_nodes=False).values()
        controller.kill()
        growing.join()
        second = self.await_members(5)
        require(first["gramme-4"]["id"] != second["gramme-4"]["id"], "a removed pod has joined anew with its old volume")
        self.delete_volumes("gramme-3")
        require(self.await_members(5)["gramme-3"]["id"] == second["gramme-3"]["id"], "a pod without its volume has found its id")

    def fail_and_roll_back(self) -> None:
        self.plane.run("kubectl", "patch", "secret", "gramme", "--patch", json.dumps({"stringData": {"note": "newer than the release"}}))
        secret, self.kubelet.unschedulable = self.secret(), {"gramme-4"}
        self.helm(5, "--timeout=20s", succeeds=False)
        require("gramme-3" in self.kubelet.processes() and len(self.kubelet.ready_pods()) == 3, "a pod that has not joined is not ready")
        self.plane.run("helm", "rollback", "gramme", *WAITING)
        self.await_members(3)
        require(self.secret() == secret, "a rollback leaves the Secret alone")
        self.kubelet.unschedulable = set()

    def lose_founders(self) -> None:
        """Loses data, so it comes last."""
        before, others = self.await_members(5), [self.kubelet.processes()[pod] for pod in ("gramme-3", "gramme-4")]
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
        self.fail_and_roll_back()
        self.resize()
        pids = {process.pid for process in self.kubelet.processes().values()}
        proxies = Proxies(self.kubelet.probed_pods, self.admin_token, ca)
        self.helm(5, "--set", "image.tag=next,storage.size=30Gi")
        proxies.stop()
        require(proxies.succeeded > 100 and not proxies.failures, f"none of {proxies.succeeded} HTTP requests has failed {proxies.failures[:5] or ''}")
        self.await_members(5)
        claims = self.plane.call("GET", f"{API}/persistentvolumeclaims")["items"]
        require([claim["spec"]["resources"]["requests"]["storage"] for claim in claims] == 5 * ["30Gi"], "the volumes have grown")
        require(pids.isdisjoint(process.pid for process in self.kubelet.processes().values()), "a new image has restarted all pods")
        writers.stop()
        writers.check()
        self.plane.run("helm", "uninstall", "gramme")
        wait_until("all pods have stopped", lambda: not self.kubelet.processes())
        self.helm(5)
        self.await_members(5)
        writers.check()
        self.require_clean_stops()
        self.lose_founders()

    def apply_template(self, replicas: int) -> None:
        manifest = self.plane.work / "manifest.yaml"
        setup = "buckets.default.keys_max=1000000,users.shop.rights={read,write},users.shop.tokens[0].secret=shop,certificate.secret=tls"
        manifest.write_text(self.plane.run("helm", "template", "gramme", CHART, "--set", f"{VALUES},replicas={replicas},{setup}"))
        self.plane.run("kubectl", "apply", "--filename", manifest)
        self.plane.run("kubectl", "rollout", "status", "deployment/gramme-controller", "--timeout=8m")

    def issue_certificate(self) -> Path:
        """Makes a Secret as cert-manager would, and returns the file of its CA."""
        work, request = self.plane.work / "tls", "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
        work.mkdir()
        self.plane.run(*f"{request} -subj /CN=ca -keyout {work}.key -out {work}/ca.crt".split())
        extensions = ("subjectAltName=DNS:gramme,DNS:*.gramme-peers.default.svc", "extendedKeyUsage=serverAuth,clientAuth", "basicConstraints=CA:FALSE")
        files = f"-CA {work}/ca.crt -CAkey {work}.key -keyout {work}/tls.key -out {work}/tls.crt"
        self.plane.run(*f"{request} -subj /CN=node {files} -addext {' -addext '.join(extensions)}".split())
        self.plane.run("openssl", "ec", "-in", work / "tls.key", "-out", work / "tls.key")
        self.plane.run("kubectl", "create", "secret", "generic", "tls", f"--from-file={work}")
        return work / "ca.crt"

    def apply(self) -> None:
        token, ca = f"shop.{os.urandom(24).hex()}", self.issue_certificate()
        self.plane.run("kubectl", "create", "secret", "generic", "shop", f"--from-literal=token={token}")
        self.apply_template(1)
        secret = self.secret()
        self.admin_token = secret["token"]
        wait_until("the pod is ready", self.kubelet.ready_pods)
        require(self.ask("/v1/buckets/default")["keys_max"] == 1_000_000, "the bucket has its settings")
        writers = Writers(token, ca)
        for replicas in (5, 3):
            self.apply_template(replicas)
            self.await_members(replicas)
        require(self.ask("/v1/cluster/status")["layout"]["n"] == 3, "the cluster has three copies")
        self.plane.run("kubectl", "scale", "statefulset/gramme", "--replicas=5")
        wait_until("the controller has undone that", lambda: self.plane.run("kubectl", "get", "statefulset/gramme", "-ojsonpath={.spec.replicas}") == "3")
        self.await_members(3)
        require(self.secret() == secret, "the Secret is still the first")
        writers.stop()
        writers.check()

    def adoption(self) -> None:
        """Follows docs/upgrade.md."""
        work, run, pods = self.plane.work, self.plane.run, sorted(network.ADDRESSES)[:3]
        nodes = (f'[[node]]\nname = "{pod}"\naddress = "{pod}.gramme-peers:7402"\nhttp = "{pod}.gramme-peers:7400"\n' for pod in pods)
        (work / "nodes.toml").write_text("".join(nodes))
        run(self.kubelet.program, "cluster", "init", "--nodes", work / "nodes.toml", "--host", "gramme", "--out", work / "shop")
        for pod in pods:
            run("kubectl", "create", "secret", "generic", pod, f"--from-file={work}/shop/{pod}")
        for name in ("gramme.yaml", "network-policy.yaml"):
            (work / name).write_text(run("git", "-C", local.ROOT, "show", f"1f02bb40:deploy/kubernetes/{name}"))
            run("kubectl", "apply", "--filename", work / name)
        self.admin_token, ca = self.secret(pods[0])["token"].strip(), work / "shop/operator/ca.pem"
        before, writers = self.await_members(3), Writers(self.admin_token, ca)
        wait_until("the clients have written", lambda: len(writers.acknowledged) > 100)
        writers.stop()
        run(self.kubelet.program, "cluster", "seed", "--adopt", work / "shop", "--domain", "gramme-peers.default.svc", "--host", "gramme", "--out", work / "secret")
        run("kubectl", "create", "secret", "generic", "gramme-secret", f"--from-file={work}/secret")
        run("kubectl", "delete", "statefulset", "gramme", "--cascade=foreground")
        values = "existingSecret=gramme-secret"
        self.helm(3, "--set", values, "--take-ownership", "--force-conflicts")
        require(all(member["id"] == before[name]["id"] for name, member in self.await_members(3).items()), "the chart has the same members")
        self.helm(4, "--set", values)
        self.await_members(4)
        writers.check()


PLAYS = {"chart": Play.chart, "apply": Play.apply, "adoption": Play.adoption}


def play(options: argparse.Namespace) -> None:
    plane = ControlPlane(Path(tempfile.mkdtemp(prefix="gramme-")))
    print(f"logs and data are in {plane.work}", flush=True)
    kubelet = Kubelet(plane, str(Path(local.program()).resolve()), {name: value for name, value in os.environ.items() if "TIMEOUT_FACTOR" in name})
    running = None
    try:
        plane.start()
        metadata = {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
        plane.call("POST", "/apis/storage.k8s.io/v1/storageclasses", {"metadata": metadata, "provisioner": "local", "allowVolumeExpansion": True})
        running = network.in_background(kubelet.run)
        network.in_background(lambda: network.serve(7400, kubelet.ready_pods))
        network.in_background(lambda: network.serve(7401, kubelet.ready_pods))
        PLAYS[options.play](Play(plane, kubelet))
    finally:
        kubelet.is_stopping = True
        if running:
            running.join()
        plane.stop()
    shutil.rmtree(plane.work)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("play", choices=PLAYS)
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
