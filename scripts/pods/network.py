"""A bridge with a network namespace for each node's pod, and the Service in front of those that are ready."""

import contextlib
import random
import socket
import subprocess
import threading
from collections.abc import Callable

HUB = "gramme-hub"
SERVICE = "10.74.0.254"
ADDRESSES = {f"gramme-{number}": f"10.74.0.{number + 1}" for number in range(5)}


def ip(words: str) -> None:
    subprocess.run(["ip", *words.split()], check=True)


def create() -> None:
    ip(f"netns add {HUB}")
    for change in ("link add pods type bridge", f"address add {SERVICE}/24 dev pods", "link set pods up", "link set lo up"):
        ip(f"-n {HUB} {change}")
    for pod, address in ADDRESSES.items():
        ip(f"netns add {pod}")
        ip(f"-n {HUB} link add {pod} type veth peer name eth0 netns {pod}")
        ip(f"-n {HUB} link set {pod} master pods up")
        for change in (f"address add {address}/24 dev eth0", "link set eth0 up", "link set lo up"):
            ip(f"-n {pod} {change}")


def remove() -> None:
    for namespace in (*ADDRESSES, HUB):
        subprocess.run(["ip", "netns", "delete", namespace], check=False, stderr=subprocess.DEVNULL)


def hosts_file(started: set[str]) -> str:
    """As in the cluster's DNS, a pod has no name before it has started."""
    pods = (f"{address} {pod}.gramme-peers.default.svc {pod}.gramme-peers\n" for pod, address in ADDRESSES.items() if pod in started)
    return f"127.0.0.1 localhost\n{SERVICE} gramme\n{''.join(pods)}"


def in_background(work: Callable[[], object]) -> threading.Thread:
    thread = threading.Thread(target=work, daemon=True)
    thread.start()
    return thread


def serve(port: int, ready_pods: Callable[[], list[str]]) -> None:
    """Forwards each new connection to a pod that is ready. Like kube-proxy, it leaves a connection alone when its pod no longer is."""

    def copy(source: socket.socket, target: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    def forward(client: socket.socket) -> None:
        with client, contextlib.suppress(OSError, IndexError), socket.create_connection((ADDRESSES[random.choice(ready_pods())], port)) as pod:
            in_background(lambda: copy(client, pod))
            copy(pod, client)

    with socket.create_server(("", port)) as listener:
        while True:
            threading.Thread(target=forward, args=[listener.accept()[0]], daemon=True).start()
