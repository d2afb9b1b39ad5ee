"""HTTP clients that act like a load balancer: they keep a connection to each pod that passes its readiness probe. They retry
only what a frozen node has refused."""

import http.client
import random
import ssl
import time
from collections.abc import Callable
from pathlib import Path

from . import network


class Connection(http.client.HTTPConnection):
    """Goes to a pod, whose certificate must be valid for the name of the Service."""

    def __init__(self, pod: str, tls: ssl.SSLContext) -> None:
        super().__init__(network.ADDRESSES[pod], 7400, timeout=10)
        self.tls = tls

    def connect(self) -> None:
        super().connect()
        self.sock = self.tls.wrap_socket(self.sock, server_hostname="gramme")


class Proxies:
    def __init__(self, ready_pods: Callable[[], list[str]], token: str, ca: Path) -> None:
        self.ready_pods, self.tls = ready_pods, ssl.create_default_context(cafile=ca)
        self.headers = {"Gramme-Consistency": "timeout=5s", "Authorization": f"Bearer {token}"}
        self.is_done, self.succeeded = False, 0
        self.failures: list[str] = []
        self.threads = [network.in_background(self.run) for _ in range(4)]

    def run(self) -> None:
        connections: dict[str, Connection] = {}
        while not self.is_done:
            connections = {pod: connections.get(pod) or Connection(pod, self.tls) for pod in self.ready_pods()}
            try:
                pod = random.choice(list(connections))
                self.write_and_read(connections[pod], random.randbytes(8).hex())
            except (OSError, IndexError, http.client.HTTPException) as error:
                self.failures.append(repr(error))
                connections = {}
            time.sleep(0.002)

    def write_and_read(self, connection: Connection, key: str) -> None:
        for method, body in (("PUT", key), ("GET", None)):
            text = "was frozen"
            # A busy machine can pause a process, whose node then refuses the requests that have waited.
            while "was frozen" in text:
                connection.request(method, f"/v1/kv/default/{key}", body, self.headers)
                response = connection.getresponse()
                text = response.read().decode()
            if response.status in (200, 204) and (method == "PUT" or text == key):
                self.succeeded += 1
            else:
                self.failures.append(f"{method} at {connection.host}: {response.status} {text}")

    def stop(self) -> None:
        self.is_done = True
        for thread in self.threads:
            thread.join()
