"""Stands in for the scheduler and the kubelets: runs each pod's container with its variables and volumes, and reports its status."""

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
        self.spec = pod["spec"]["containers"][0]
        self.root = kubelet.plane.work / "pods" / pod["metadata"]["uid"]
        self.process: subprocess.Popen[bytes] | None = None
        self.is_ready, self.misses, self.probe_at = False, 0, 0.0
        self.kill_at: float | None = None

    def start(self) -> None:
        variables: dict[str, str] = {}

        def expand(text: str) -> str:
            return re.sub(r"\$\((\w+)\)", lambda match: variables[match[1]], text)

        metadata = self.pod["metadata"]
        fields = {"metadata.name": self.name} | {f"metadata.labels['{name}']": value for name, value in metadata["labels"].items()}
        for variable in self.spec["env"]:
            field = variable.get("valueFrom", {}).get("fieldRef", {}).get("fieldPath")
            variables[variable["name"]] = fields.get(field, "") if field else expand(variable["value"])
        self.kubelet.publish_names()
        (self.root / "etc/nsswitch.conf").write_text("hosts: files\n")
        steps = [f"mount --bind {self.root}/etc /etc", "mount -t tmpfs none /var/lib"]
        for mount in self.spec["volumeMounts"]:
            options = "ro" if mount.get("readOnly") else "rw"
            steps += [f"mkdir -p {mount['mountPath']}", f"mount --bind -o {options} {self.volume(mount['name'])} {mount['mountPath']}"]
        steps.append(f"exec {shlex.join([self.kubelet.program, *map(expand, self.spec['args'])])}")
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
            directory = plane.work / "volumes" / plane.call("GET", f"{API}/persistentvolumeclaims/{claim['claimName']}")["metadata"]["uid"]
        elif settings := volume.get("configMap"):
            files = {key: text.encode() for key, text in plane.call("GET", f"{API}/configmaps/{settings['name']}")["data"].items()}
        elif secret := volume.get("secret"):
            files = self.secret_files(secret["secretName"])
            files = {item["path"]: files[item["key"]] for item in secret.get("items", [])} or files
        else:
            # What the sidecar of deploy/kubernetes/gramme.yaml does.
            files = {f"{self.name}/{key}": data for key, data in self.secret_files(self.name).items()}
        directory.mkdir(parents=True, exist_ok=True)
        for path, data in files.items():
            (directory / path).parent.mkdir(exist_ok=True)
            (directory / path).write_bytes(data)
        return directory

    def secret_files(self, name: str) -> dict[str, bytes]:
        return {key: base64.b64decode(text) for key, text in self.kubelet.plane.call("GET", f"{API}/secrets/{name}")["data"].items()}

    def probe(self) -> None:
        probe = self.spec.get("readinessProbe")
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
        elif exit_code == 0 and pod["spec"]["restartPolicy"] != "Always":
            self.report("Succeeded")
        elif exit_code is not None:
            self.is_ready = False
            self.start()
        else:
            self.probe()
            self.report("Running")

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

    def report(self, phase: str) -> None:
        status, ready = self.pod["status"], str(self.is_ready)
        if (phase, ready) != (status["phase"], next((one["status"] for one in status.get("conditions", []) if one["type"] == "Ready"), None)):
            condition = {"type": "Ready", "status": ready, "lastTransitionTime": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())}
            self.kubelet.plane.call("PATCH", f"{API}/pods/{self.name}/status", {"status": {"phase": phase, "conditions": [condition]}})


class Kubelet:
    def __init__(self, plane: ControlPlane, program: str, variables: dict[str, str]) -> None:
        self.plane, self.program, self.variables = plane, program, variables
        self.containers: dict[str, Container] = {}
        #: How each pod that was asked to stop has ended. One that outlasts its grace period ends with -SIGKILL.
        self.exit_codes: list[tuple[str, int]] = []
        self.is_stopping = False

    def run(self) -> None:
        while not self.is_stopping:
            for pod in self.plane.call("GET", f"{API}/pods").get("items", []):
                name, uid = pod["metadata"]["name"], pod["metadata"]["uid"]
                if "nodeName" in pod["spec"]:
                    self.containers.setdefault(uid, Container(pod, self)).reconcile(pod)
                else:
                    # Kubernetes 1.35 copies this label from the machine.
                    zone = f"zone-{int(name[-1]) % ZONES if name in network.ADDRESSES else 0}"
                    self.plane.call("PATCH", f"{API}/pods/{name}", {"metadata": {"labels": {"topology.kubernetes.io/zone": zone}}})
                    self.plane.call("POST", f"{API}/pods/{name}/binding", {"metadata": {"name": name}, "target": {"name": name}})
            time.sleep(0.3)
        for process in self.processes("").values():
            process.kill()

    def processes(self, prefix: str) -> dict[str, subprocess.Popen[bytes]]:
        """Returns those that run, of the pods whose names have this prefix."""
        containers = (container for container in list(self.containers.values()) if container.name.startswith(prefix))
        return {one.name: one.process for one in containers if one.process and one.process.poll() is None}

    def publish_names(self) -> None:
        hosts = network.hosts_file({container.name for container in self.containers.values()})
        for container in self.containers.values():
            (container.root / "etc").mkdir(parents=True, exist_ok=True)
            (container.root / "etc/hosts.new").write_text(hosts)
            (container.root / "etc/hosts.new").replace(container.root / "etc/hosts")

    def ready_pods(self) -> list[str]:
        """Returns those behind the Service, which drops a pod as soon as it is deleted."""
        return sorted(one.name for one in list(self.containers.values()) if one.is_ready and one.kill_at is None)

    def probed_pods(self) -> list[str]:
        """Returns those that pass their readiness probe."""
        return sorted(one.name for one in list(self.containers.values()) if one.is_ready)
