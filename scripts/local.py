"""A cluster of `gramme dev` for scripts, in a directory of its own and on ports that are free, or from PORT on."""

import json
import os
import pathlib
import random
import socket
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.request

ROOT = pathlib.Path(__file__).resolve().parent.parent
# Without credentials, a command for S3 would ask the cloud's metadata service for some.
os.environ["AWS_EC2_METADATA_DISABLED"] = "true"


def program():
    """Returns the path of the program to test: GRAMME, or target/release/gramme, or target/debug/gramme."""
    for path in filter(None, [os.environ.get("GRAMME"), ROOT / "target/release/gramme", ROOT / "target/debug/gramme"]):
        if os.access(path, os.X_OK):
            return str(pathlib.Path(path).resolve())
    sys.exit("there is no program to test: build it with cargo build, or set GRAMME to its path")


class Refused(Exception):
    """A node has answered a command with an error."""


class Redis:
    """Speaks RESP 2 with one node, one command at a time."""

    def __init__(self, port, timeout=60):
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=timeout)
        self.reader = self.socket.makefile("rb")

    def ask(self, *args):
        """Returns the answer. Raises Refused for an error, and OSError if there is no answer."""
        args = [arg if isinstance(arg, bytes) else str(arg).encode() for arg in args]
        self.socket.sendall(b"*%d\r\n" % len(args) + b"".join(b"$%d\r\n%s\r\n" % (len(arg), arg) for arg in args))
        return self.hear()

    def hear(self):
        line = self.reader.readline()
        kind, rest = line[:1], line[1:-2]
        if not line:
            raise ConnectionResetError("the node has closed the connection")
        if kind == b"-":
            raise Refused(rest.decode())
        if kind == b"$":
            return None if rest == b"-1" else self.reader.read(int(rest) + 2)[:-2]
        if kind == b"*":
            return [self.hear() for _ in range(int(rest))]
        return int(rest) if kind == b":" else rest


class Roaming:
    """A client that goes to the next node when its own does not answer."""

    def __init__(self, ports, at, timeout):
        self.ports, self.at, self.timeout, self.redis = ports, at, timeout, None

    def port(self):
        return self.ports[self.at % len(self.ports)]

    def ask(self, *args):
        try:
            self.redis = self.redis or Redis(self.port(), self.timeout)
            return self.redis.ask(*args)
        except OSError:
            self.at, self.redis = self.at + 1, None
            raise


def may_have_happened(error):
    """Returns whether a write that ended with this error may have been carried out."""
    return not isinstance(error, ConnectionRefusedError) and "not_applied" not in str(error)


class Local:
    def __init__(self, size=3, engine="log", options=()):
        self.size, self.engine, self.options = size, engine, options
        self.place = tempfile.TemporaryDirectory(prefix="gramme-")
        self.directory = pathlib.Path(self.place.name)
        self.gramme = program()

    def __enter__(self):
        for _ in range(5):  # another process may take a port first
            port = os.environ.get("PORT") or str(random.randrange(20100, 21900, 100))
            command = [self.gramme, "dev", "--json", "--port", port, "--nodes", str(self.size), "--engine", self.engine, *self.options]
            self.running = subprocess.Popen(command, cwd=self.directory, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
            ready = self.running.stdout.readline()
            if ready:
                nodes = json.loads(ready)["nodes"]
                self.nodes = [node["http"] for node in nodes]
                self.redis = [int(node["resp"].rpartition(":")[2]) for node in nodes]
                return self
            why = self.running.communicate()[1]
            shutil.rmtree(self.directory / "gramme-dev", ignore_errors=True)  # it remembers the port
        sys.exit(f"gramme dev does not start: {why}")

    def __exit__(self, *_):
        self.running.terminate()
        self.running.communicate()
        self.place.cleanup()

    def plan(self):
        """Returns the hash of the plan that is staged, for `gramme cluster commit`."""
        return json.loads(self.order("cluster", "plan", "--json"))["hash"]

    def make_strict(self) -> dict:
        """Makes the bucket `default` strict, and returns its state."""
        self.order("bucket", "set", "default", "consistency=strict")
        return self.strict_bucket()

    def strict_bucket(self) -> dict:
        """Waits until the only strict bucket is open and all its homes vote. Returns its state."""
        for _ in range(600):
            with urllib.request.urlopen(f"{self.nodes[0]}/v1/cluster/strict", timeout=10) as response:
                for bucket in json.load(response)["buckets"]:
                    if (bucket["state"], bucket["colour"]) == ("open", "green") and bucket["leader"]:
                        return bucket
            time.sleep(0.1)
        sys.exit("the strict bucket is not healthy after a minute")

    def disturb(self, workers, reports, total, faults):
        """Starts processes that report how much they have done, and at the end a tuple with their result. Meanwhile it gives each
        command of `faults` once so many percent of the total are done. Returns how much was done, the results, and the seconds."""
        begun = time.monotonic()
        for worker in workers:
            worker.start()
        made, results, faults = 0, [], list(faults)
        while len(results) < len(workers):
            report = reports.get()
            if isinstance(report, tuple):
                results.append(report)
                continue
            made += report
            while faults and 100 * made >= faults[0][0] * total:
                words = faults.pop(0)[1].split()
                if words == ["cluster", "commit"]:
                    words.append(self.plan())
                print(f"after {made} of {total}: gramme {' '.join(words)}", flush=True)
                self.order(*words)
        return made, results, time.monotonic() - begun

    def order(self, *words):
        """Runs a command of the program, and returns what it prints."""
        environment = {**os.environ, "GRAMME_NODE": ",".join(self.nodes)}
        done = subprocess.run([self.gramme, *words], cwd=self.directory, env=environment, capture_output=True, text=True)
        if done.returncode:
            sys.exit(f"gramme {' '.join(words)} failed: {done.stderr}")
        return done.stdout
