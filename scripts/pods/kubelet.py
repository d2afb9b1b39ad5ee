"""Stands in for the scheduler and the kubelets: runs each pod's containers with their variables and volumes, and reports its status."""

import base64
import http.client
import re
import shlex
import signal
import subprocess
import time
from pathlib import Path

from . import network
from .control_plane import ControlPlane, Json

API = "/api/v1/namespaces/default"
ZONES = 3


class Container:
    def __init__(self, pod: Json, kubelet: "Kubelet") -> None:
        self.pod, self.kubelet, self.name = pod, kubelet, pod["metadata"]["name"]
        #: The container that runs, and those that follow it. Sidecars are left out.
        self.specs = [spec for spec in pod["spec"].get("initContainers", []) if "restartPolicy" not in spec] + pod["spec"]["containers"]
        self.root = kubelet.plane.work / "pods" / pod["metadata"]["uid"]
        self.process: subprocess.Popen[bytes] | None = None
        self.is_ready, self.misses, self.probe_at = False, 0, 0.0
        self.kill_at: float | None = None

    def start(self) -> None:
        spec, variables = self.specs[0], {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": "6443"}

        def expand(text: str) -> str:
            return re.sub(r"\$\((\w+)\)", lambda match: variables[match[1]], text)

        metadata = self.pod["metadata"]
        fields = {"metadata.name": self.name} | {f"metadata.labels['{name}']": value for name, value in metadata["labels"].items()}
        for variable in spec["env"]:
            field = variable.get("valueFrom", {}).get("fieldRef", {}).get("fieldPath")
            variables[variable["name"]] = fields.get(field, "") if field else expand(variable["value"])
        self.kubelet.publish_names()
        (self.root / "etc/nsswitch.conf").write_text("hosts: files\n")
        steps = [f"mount --bind {self.root}/etc /etc", "mount -t tmpfs none /var/lib", "mount -t tmpfs none /run"]
        for mount in spec["volumeMounts"]:
            options = "ro" if mount.get("readOnly") else "rw"
            steps += [f"mkdir -p {mount['mountPath']}", f"mount --bind -o {options} {self.volume(mount['name'])} {mount['mountPath']}"]
        steps.append(f"exec {shlex.join([self.kubelet.program, *map(expand, spec['args'])])}")
        isolation = ["ip", "netns", "exec", self.name] if self.name in network.ADDRESSES else ["unshare", "--mount"]
        with (self.kubelet.plane.work / f"{self.name}.log").open("ab") as log:
            environment = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", **self.kubelet.variables, **variables}
            self.process = subprocess.Popen([*isolation, "sh", "-c", " && ".join(steps)], env=environment, stdout=log, stderr=log)

    def volume(self, name: str) -> Path:
        """Returns a directory with the volume's files."""
        plane, volume = self.kubelet.plane, next(volume for volume in self.pod["spec"]["volumes"] if volume["name"] == name)
        files: dict[str, bytes] = {}
        directory: Path = self.root / name
        if claim := volume.get("persistentVolumeClaim"):
            claim_path = f"{API}/persistentvolumeclaims/{claim['claimName']}"
            bound = plane.call("PATCH", claim_path, {"spec": {"volumeName": self.name}})
            if not bound["status"].get("capacity"):
                plane.call("PATCH", f"{claim_path}/status", {"status": {"phase": "Bound", "capacity": bound["spec"]["resources"]["requests"]}})
            directory = plane.work / "volumes" / bound["metadata"]["uid"]
        elif settings := volume.get("configMap"):
            files = self.config_files(settings["name"])
        elif secret := volume.get("secret"):
            files = self.secret_files(secret["secretName"], secret.get("items"))
        elif name.startswith("kube-api-access"):
            token = plane.call("POST", f"{API}/serviceaccounts/{self.pod['spec']['serviceAccountName']}/token", {})["status"]["token"]
            files = {"token": token.encode(), "namespace": b"default", "ca.crt": (plane.work / "api.pem").read_bytes()}
        elif projected := volume.get("projected"):
            for source in projected["sources"]:
                secret = source.get("secret")
                files |= self.secret_files(secret["name"], secret["items"]) if secret else self.config_files(source["configMap"]["name"])
        elif name != "scratch":
            # What the sidecar of the plain manifest of 0.4.0 does.
            files = {f"{self.name}/{key}": data for key, data in self.secret_files(self.name).items()}
        directory.mkdir(parents=True, exist_ok=True)
        for path, data in files.items():
            (directory / path).parent.mkdir(exist_ok=True)
            (directory / path).write_bytes(data)
        return directory

    def config_files(self, name: str) -> dict[str, bytes]:
        return {key: text.encode() for key, text in self.kubelet.plane.call("GET", f"{API}/configmaps/{name}")["data"].items()}

    def secret_files(self, name: str, items: list[Json] | None = None) -> dict[str, bytes]:
        files = {key: base64.b64decode(text) for key, text in self.kubelet.plane.call("GET", f"{API}/secrets/{name}")["data"].items()}
        return {item["path"]: files[item["key"]] for item in items or []} or files

    def probe(self) -> None:
        probe = self.specs[0].get("readinessProbe")
        self.is_ready |= not probe and len(self.specs) == 1
        if not probe or time.monotonic() < self.probe_at:
            return
        self.probe_at = time.monotonic() + probe["periodSeconds"]
        connection = http.client.HTTPConnection(network.ADDRESSES[self.name], 7400, timeout=probe["timeoutSeconds"])
        try:
            connection.request("GET", probe["httpGet"]["path"])
            self.misses = 0 if connection.getresponse().status == 200 else self.misses + 1
        except (OSError, http.client.HTTPException):
            self.misses += 1
        connection.close()
        self.is_ready = self.misses == 0 or self.is_ready and self.misses < probe["failureThreshold"]

    def reconcile(self, pod: Json) -> None:
        self.pod = pod
        exit_code = self.process.poll() if self.process else -1
        if "deletionTimestamp" in pod["metadata"]:
            self.terminate(has_exited=exit_code is not None)
        elif exit_code is None:
            self.probe()
            self.report()
        elif self.has_secrets():
            if exit_code == 0 and len(self.specs) > 1:
                self.specs.pop(0)
            self.is_ready = False
            self.start()

    def has_secrets(self) -> bool:
        names = (volume["secret"]["secretName"] for volume in self.pod["spec"]["volumes"] if "secret" in volume)
        return all(self.kubelet.plane.call("GET", f"{API}/secrets/{name}") for name in names)

    def terminate(self, has_exited: bool) -> None:
        self.probe()
        if has_exited or not self.process:
            self.is_ready = False
            if self.kill_at is not None and self.process:
                self.kubelet.exit_codes.append((self.name, self.process.returncode))
            self.kubelet.plane.call("DELETE", f"{API}/pods/{self.name}", {"gracePeriodSeconds": 0, "preconditions": {"uid": self.root.name}})
        elif self.kill_at is None:
            self.kill_at = time.monotonic() + self.pod["metadata"]["deletionGracePeriodSeconds"]
            self.process.send_signal(signal.SIGTERM)
        elif time.monotonic() > self.kill_at:
            self.process.kill()

    def report(self) -> None:
        status, phase, ready = self.pod["status"], "Running", str(self.is_ready)
        if (phase, ready) != (status["phase"], next((one["status"] for one in status.get("conditions", []) if one["type"] == "Ready"), None)):
            condition = {"type": "Ready", "status": ready, "lastTransitionTime": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())}
            self.kubelet.plane.call("PATCH", f"{API}/pods/{self.name}/status", {"status": {"phase": phase, "conditions": [condition]}})


class Kubelet:
    def __init__(self, plane: ControlPlane, program: str, variables: dict[str, str]) -> None:
        self.plane, self.program, self.variables = plane, program, variables
        self.containers: dict[str, Container] = {}
        #: How each pod that was asked to stop has ended. One that outlasts its grace period ends with -SIGKILL.
        self.exit_codes: list[tuple[str, int]] = []
        #: The pods for which there is no machine.
        self.unschedulable: set[str] = set()
        self.is_stopping = False

    def run(self) -> None:
        while not self.is_stopping:
            for pod in self.plane.call("GET", f"{API}/pods").get("items", []):
                name, uid = pod["metadata"]["name"], pod["metadata"]["uid"]
                if "nodeName" in pod["spec"]:
                    self.containers.setdefault(uid, Container(pod, self)).reconcile(pod)
                elif name not in self.unschedulable:
                    # Kubernetes 1.35 copies this label from the machine.
                    zone = f"zone-{int(name[-1]) % ZONES if name in network.ADDRESSES else 0}"
                    self.plane.call("PATCH", f"{API}/pods/{name}", {"metadata": {"labels": {"topology.kubernetes.io/zone": zone}}})
                    self.plane.call("POST", f"{API}/pods/{name}/binding", {"metadata": {"name": name}, "target": {"name": name}})
            time.sleep(0.3)
        for process in (self.processes() | self.processes(are_nodes=False)).values():
            process.kill()

    def pods(self, are_nodes: bool = True) -> list[Container]:
        return [container for container in list(self.containers.values()) if (container.name in network.ADDRESSES) == are_nodes]

    def processes(self, are_nodes: bool = True) -> dict[str, subprocess.Popen[bytes]]:
        """Returns those that run, of the nodes or of the other pods."""
        return {one.name: one.process for one in self.pods(are_nodes) if one.process and one.process.poll() is None}

    def publish_names(self) -> None:
        hosts = network.hosts_file({container.name for container in self.containers.values()})
        for container in self.containers.values():
            (container.root / "etc").mkdir(parents=True, exist_ok=True)
            (container.root / "etc/hosts.new").write_text(hosts)
            (container.root / "etc/hosts.new").replace(container.root / "etc/hosts")

    def ready_pods(self) -> list[str]:
        """Returns those behind the Service, which drops a pod as soon as it is deleted."""
        return sorted(one.name for one in self.pods() if one.is_ready and one.kill_at is None)

    def probed_pods(self) -> list[str]:
        """Returns those that pass their readiness probe."""
        return sorted(one.name for one in self.pods() if one.is_ready)
