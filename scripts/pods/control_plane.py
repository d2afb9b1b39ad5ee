"""etcd, the API server and the controllers of StatefulSets and Deployments, on the loopback address."""

import json
import os
import ssl
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

Json = dict[str, Any]
SERVER, TOKEN = "https://127.0.0.1:6443", "not-a-real-token"
CONTROLLERS = "statefulset,deployment,replicaset,garbagecollector,serviceaccount,pvc-protection"


def wait_until(what: str, condition: Callable[[], object], seconds: float = 300) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"timed out waiting until {what}")
        time.sleep(0.2)


class ControlPlane:
    def __init__(self, work: Path) -> None:
        self.work = work
        self.processes: list[subprocess.Popen[bytes]] = []
        self.environment = {**os.environ, "KUBECONFIG": str(work / "kubeconfig"), "HOME": str(work)}

    def start(self) -> None:
        key, cert, tokens = (self.work / name for name in ("api.key", "api.pem", "tokens.csv"))
        extensions = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
        self.run(*f"openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=api {extensions} -keyout {key} -out {cert}".split())
        self.context = ssl.create_default_context(cafile=cert)
        tokens.write_text(f"{TOKEN},admin,admin,system:masters\n")
        config = {
            "clusters": [{"name": "local", "cluster": {"server": SERVER, "certificate-authority": str(cert)}}],
            "users": [{"name": "admin", "user": {"token": TOKEN}}],
            "contexts": [{"name": "local", "context": {"cluster": "local", "user": "admin"}}],
            "current-context": "local",
        }
        (self.work / "kubeconfig").write_text(json.dumps(config))
        self.spawn(f"etcd --data-dir {self.work}/etcd --unsafe-no-fsync --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379")
        self.spawn(
            f"kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address 10.74.0.254 --tls-cert-file {cert}"
            f" --tls-private-key-file {key} --token-auth-file {tokens} --service-account-key-file {key} --service-account-signing-key-file {key}"
            " --service-account-issuer local --service-cluster-ip-range 10.75.0.0/24 --authorization-mode RBAC"
        )
        wait_until("the API server responds", lambda: self.call("GET", "/api/v1/namespaces/default"))
        self.spawn(f"kube-controller-manager --kubeconfig {self.work}/kubeconfig --controllers {CONTROLLERS} --leader-elect=false --secure-port 0")
        wait_until("the controllers run", lambda: self.call("GET", "/api/v1/namespaces/default/serviceaccounts/default"))

    def stop(self) -> None:
        for process in reversed(self.processes):
            process.kill()
            process.wait()

    def spawn(self, command: str) -> None:
        with (self.work / f"{command.split(maxsplit=1)[0]}.log").open("ab") as log:
            self.processes.append(subprocess.Popen(command.split(), stdout=log, stderr=log))

    def run(self, *command: str | Path, succeeds: bool = True) -> str:
        """Runs a command such as helm or kubectl."""
        done = subprocess.run(command, env=self.environment, check=False, capture_output=True, text=True)
        if (done.returncode == 0) != succeeds:
            sys.exit(f"{' '.join(map(str, command))} has exited with {done.returncode}: {done.stdout}{done.stderr}")
        return done.stdout

    def call(self, method: str, path: str, body: Json | None = None) -> Json:
        """Returns an empty object if the request fails."""
        media = "application/merge-patch+json" if method == "PATCH" else "application/json"
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(SERVER + path, data, {"Authorization": f"Bearer {TOKEN}", "Content-Type": media}, method=method)
        try:
            with urllib.request.urlopen(request, context=self.context, timeout=30) as response:
                return dict(json.load(response))
        except OSError:
            return {}
