#!/usr/bin/env python3
"""Checks that a chain of incremental backups is small and restores exactly, in a directory and in S3.

Between backups, 3 % of the keys change and 1 % are deleted. The command and the S3 server are killed in the middle of a backup, and the
chain is pruned. From 100,000 keys on, a backup's uncompressed size includes its manifest. Further checks cover encryption, multipart uploads, HTTPS,
concurrent commands, and the command lines of the systemd services and the CronJob.

The server is SeaweedFS, whose `weed` must be on PATH; conda-forge has it as the package seaweedfs. Its certificate needs `openssl`.
"""

import argparse
import contextlib
import http.client
import json
import os
import random
import re
import shlex
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from local import ROOT, Local

KEY, SECRET = "backups", "not-a-real-secret"
LARGE_VALUE_BYTES = 9 << 20
KEYS_TO_COUNT_MANIFEST = 100_000
IDENTITY = str(ROOT / "crates/gramme/tests/golden/backup-3.key")


def require(holds: bool, claim: str) -> None:
    if not holds:
        sys.exit(f"not true: {claim}")
    print(claim, flush=True)


def wait_until(condition: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + 120
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"timed out waiting until {what}")
        time.sleep(0.02)


def free_ports(count: int) -> list[int]:
    """Avoids ephemeral ports, because an outgoing connection could take one while the server is down."""
    ports = []
    for port in random.SystemRandom().sample(range(21900, 22000), 100):
        with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
            ports.append(port)
    return ports[:count]


class Server:
    """SeaweedFS on the loopback interface, with the bucket `shop`."""

    def __init__(self, directory: Path, has_tls: bool) -> None:
        self.directory, self.has_tls = directory, has_tls
        names = [f"{part}.{port}" for part in ["master", "volume", "filer", "s3"] for port in ["port", "port.grpc"]]
        if has_tls:
            names.append("s3.port.https")
            self.make_certificate()
        self.ports = dict(zip(names, free_ports(len(names)), strict=True))
        identity = {"name": KEY, "credentials": [{"accessKey": KEY, "secretKey": SECRET}], "actions": ["Admin"]}
        (directory / "s3.json").write_text(json.dumps({"identities": [identity]}))
        for name in [name for name in os.environ if name.startswith(("AWS_", "GRAMME_BACKUP_")) or name.upper() == "HTTPS_PROXY"]:
            del os.environ[name]
        endpoint = f"http://127.0.0.1:{self.ports['s3.port']}"
        os.environ.update(AWS_ACCESS_KEY_ID=KEY, AWS_SECRET_ACCESS_KEY=SECRET, AWS_ENDPOINT_URL=endpoint, AWS_EC2_METADATA_DISABLED="true")

    def make_certificate(self) -> None:
        request = "openssl req -x509 -newkey rsa:2048 -nodes"
        leaf = "-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1"
        for name, flags in [("ca", ""), ("s3", leaf)]:
            command = f"{request} -subj /CN={name} -keyout {name}.key -out {name}.pem {flags}"
            subprocess.run(command.split(), cwd=self.directory, check=True, capture_output=True)

    def start(self) -> None:
        flags = "-ip=127.0.0.1 -ip.bind=127.0.0.1 -dir=. -master.telemetry=false -master.volumeSizeLimitMB=256 -volume.max=50"
        flags += " -volume.minFreeSpace=0 -master.raftHashicorp -s3 -s3.config=s3.json -s3.port.iceberg=0"
        if self.has_tls:
            flags += " -s3.cert.file=s3.pem -s3.key.file=s3.key"
        command = ["weed", "server", *flags.split(), *(f"-{name}={port}" for name, port in self.ports.items())]
        self.process = subprocess.Popen(command, cwd=self.directory, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        wait_until(self.is_ready, "SeaweedFS accepts writes")

    def is_ready(self) -> bool:
        try:
            socket.create_connection(("127.0.0.1", self.ports["s3.port"])).close()
            self.filer("ready", b"x" * 4096)
        except OSError:
            return False
        return True

    def filer(self, path: str, body: bytes | None = None) -> Any:
        """Reads a directory or writes a file of the bucket, without using S3."""
        url = f"http://127.0.0.1:{self.ports['filer.port']}/buckets/shop/{path}"
        request = urllib.request.Request(url, body, {"Accept": "application/json"}, method="PUT" if body else "GET")
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=20) as response:
            return json.load(response)

    def sizes(self, path: str) -> dict[str, int]:
        entries = self.filer(f"{path}/?limit=1000")["Entries"] or []
        return {entry["FullPath"].rpartition("/")[2]: entry["FileSize"] for entry in entries}

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


@contextlib.contextmanager
def running_server(has_tls: bool) -> Iterator[Server]:
    with tempfile.TemporaryDirectory(prefix="gramme-s3-") as directory:
        server = Server(Path(directory), has_tls)
        try:
            server.start()
            yield server
        finally:
            server.kill()


def begin(cluster: Local, *words: str) -> subprocess.Popen[str]:
    command = [cluster.gramme, *words, "--node", cluster.nodes[0]]
    return subprocess.Popen(command, cwd=cluster.directory, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def write(cluster: Local, keys: list[int]) -> None:
    rows = cluster.directory / "rows.jsonl"
    rows.write_text("".join(json.dumps({"id": key, "cart": random.randbytes(50).hex()}) + "\n" for key in keys))
    cluster.order("import", str(rows), "--bucket", "carts", "--key", "id", "--concurrency", "8")


def change(cluster: Local, keys: list[int]) -> None:
    """Deletes 1 % of the keys, and overwrites 3 %."""
    random.shuffle(keys)
    share = len(keys) // 100
    with contextlib.closing(http.client.HTTPConnection(cluster.nodes[0].removeprefix("http://"), timeout=60)) as connection:
        for _ in range(share):
            connection.request("DELETE", f"/v1/kv/carts/{keys.pop()}")
            response = connection.getresponse()
            body = response.read()
            if response.status >= 300:
                sys.exit(f"a delete failed: {body!r}")
    write(cluster, keys[: 3 * share])


def contents(cluster: Local) -> list[str]:
    return sorted(cluster.order("export", "carts", "--format", "jsonl").splitlines())


def added_bytes(server: Server, place: str, name: str) -> int:
    """Returns the bytes that the newest backup has added to the storage. Hard links to earlier files add none."""
    if place.startswith("s3://"):
        return sum(server.sizes(f"{place.removeprefix('s3://shop/')}/{name}").values())
    earlier = {path.stat().st_ino for path in Path(place).glob("*/*") if path.parent.name != name}
    return sum(file.st_size for file in map(Path.stat, Path(place, name).iterdir()) if file.st_ino not in earlier)


def interrupt(cluster: Local, place: str, names: Callable[[str], set[str]], server: Server | None) -> None:
    """Kills the server, or else the command, once a backup has stored some files."""
    before, listed = names(""), cluster.order("backup", "list", place, "--json")
    creating = begin(cluster, "backup", "create", place, "--unencrypted")
    wait_until(lambda: any(len(names(name)) > 3 for name in names("") - before), "the backup has begun")
    (server or creating).kill()
    error = creating.communicate()[1].strip().rpartition("\n")[2]
    require(creating.returncode != 0, f"{place}: killing the {'server' if server else 'command'} fails the backup. {error}")
    if server:
        server.start()
    require(cluster.order("backup", "list", place, "--json") == listed, f"{place}: the interrupted backup is not listed")


def check_chain(cluster: Local, server: Server, count: int, is_quick: bool) -> None:
    directory = cluster.directory / "backups"
    local, remote = str(directory), "s3://shop/chain"
    places = [remote] if is_quick else [local, remote]
    keys = list(range(count))
    write(cluster, keys)
    full: dict[str, int] = {}
    states: list[tuple[dict[str, str], list[str]]] = []
    length = 3 if is_quick else 10
    for number in range(length):
        if number:
            change(cluster, keys)
        if number == 4:
            interrupt(cluster, local, lambda name: {path.name for path in (directory / name).iterdir()}, None)
            for victim in [None, server]:
                interrupt(cluster, remote, lambda name: set(server.sizes(f"chain/{name}".rstrip("/"))), victim)
        names = {}
        for place in places:
            created = json.loads(cluster.order("backup", "create", place, "--unencrypted", "--json"))
            names[place] = created["backup"]
            added = added_bytes(server, place, created["backup"])
            # With few keys, the manifest outweighs the changes.
            size = created["written"] + (added - created["written_compressed"] if count >= KEYS_TO_COUNT_MANIFEST else 0)
            share = size / full.setdefault(place, size)
            figures = f"{created['written']} bytes of records, {added} in all, in {created['seconds']:.1f} s"
            require(not number or share <= 0.08, f"{place}: backup {number + 1} takes {share:.1%}: {figures}")
        if number >= length - (1 if is_quick else 2):
            states.append((names, contents(cluster)))
    for place in places:
        cluster.order("backup", "prune", place, "--keep", "2")
        listed = json.loads(cluster.order("backup", "list", place, "--json"))
        require([backup["state"] for backup in listed] == ["complete"] * 2, f"{place}: a prune leaves two complete backups")
        for names, expected in states:
            cluster.order("backup", "verify", place, "--backup", names[place])
            with Local(1) as other:
                other.order("restore", place, "--backup", names[place], "--anew")
                require(contents(other) == expected != [], f"{place}: {names[place]} restores {len(expected)} keys exactly")


def switch_to_https(cluster: Local, server: Server) -> None:
    os.environ["AWS_ENDPOINT_URL"] = f"https://127.0.0.1:{server.ports['s3.port.https']}"
    error = begin(cluster, "backup", "create", "s3://shop/chain", "--unencrypted").communicate()[1].strip()
    require("AWS_CA_BUNDLE" in error, f"an unknown CA is refused: {error}")
    os.environ["AWS_CA_BUNDLE"] = str(server.directory / "ca.pem")


def check_concurrency(cluster: Local, place: str) -> None:
    """Runs two backups while two prunes repeat. A backup may fail, but whatever is listed afterwards can be restored."""
    cluster.order("backup", "create", place, "--unencrypted")
    write(cluster, list(range(1000)))
    creating = [begin(cluster, "backup", "create", place, "--unencrypted", *flags) for flags in [[], ["--full"]]]
    while any(process.poll() is None for process in creating):
        command = [cluster.gramme, "backup", "prune", place, "--keep", "1"]
        pruning = [subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) for _ in range(2)]
        errors = [process.communicate()[1] for process in pruning]
        if any(process.returncode for process in pruning):
            sys.exit(f"{place}: a concurrent prune failed: {errors}")
    cluster.order("backup", "prune", place, "--keep", "1")
    cluster.order("backup", "verify", place)
    require(any(process.returncode == 0 for process in creating), f"{place}: backups and prunes can run at the same time")


def scheduled_commands(location: str) -> Iterator[tuple[str, list[list[str]]]]:
    """Returns the command lines in deploy/, expanded as systemd and Kubernetes would."""
    unit = (ROOT / "deploy/systemd/gramme-backup.service").read_text()
    variables = dict(re.findall(r"(BACKUP_\w+)=(\S+)", unit), BACKUP_LOCATION=location)
    unit = re.sub(r"\$\{(\w+)\}", lambda match: variables[match[1]], unit).replace("$$", "$").replace("%%", "%")
    unit = unit.replace(" $BACKUP_FLAGS", "")
    yield "the systemd service", [shlex.split(line) for line in re.findall(r"^ExecStart=(.*)", unit, re.MULTILINE)]
    render = ["helm", "template", f"{ROOT}/deploy/helm/gramme", "--set", "backup.location=s3://LOCATION", "--show-only", "templates/backups.yaml"]
    job = subprocess.run(render, check=True, capture_output=True, text=True).stdout.replace("s3://LOCATION", location)
    yield "the CronJob", [["gramme", *json.loads(args)] for args in re.findall(r"args: (.*)", job)]


def check_schedules(cluster: Local, place: str) -> None:
    environment = {**os.environ, "GRAMME_NODE": cluster.nodes[0], "GRAMME_BACKUP_IDENTITY": IDENTITY}
    for count, (name, commands) in enumerate(scheduled_commands(place), 1):
        for program, *words in commands:
            command = [cluster.gramme if program == "gramme" else program, *words]
            subprocess.run(command, cwd=cluster.directory, env=environment, check=True, stdout=subprocess.DEVNULL)
        require(len(json.loads(cluster.order("backup", "list", place, "--json"))) == count, f"{place}: {name} makes a backup")
    seconds, is_snapshot = read_metrics(cluster.directory / "gramme-backup.prom")
    require(abs(time.time() - seconds) < 3600 and is_snapshot == 1, "the service writes the metrics that the alerts read")


def read_metrics(file: Path) -> list[int]:
    """Returns the values of the gauges that an alert reads."""
    alerts = (ROOT / "deploy/prometheus/backup-alerts.yml").read_text()
    return [int(value) for name, value in map(str.split, file.read_text().splitlines()) if name in alerts]


def check_points(cluster: Local, place: str) -> None:
    """Runs the follower's service, which is killed after each change, and goes back to each of its points."""
    unit = (ROOT / "deploy/systemd/gramme-backup-follow.service").read_text()
    variables = dict(re.findall(r"(FOLLOW_\w+)=(\S+)", unit), FOLLOW_LOCATION=place)
    words = re.findall(r"^ExecStart=gramme (.*)", re.sub(r"\$\{(\w+)\}", lambda match: variables[match[1]], unit), re.MULTILINE)[0]
    metrics, points = cluster.directory / "gramme-backup-follow.prom", []
    for value in ("first", "second", "third"):
        cluster.order("put", "points", "key", value, "--replace")
        metrics.unlink(missing_ok=True)
        with begin(cluster, *words.replace("$FOLLOW_FLAGS", "").split(), "--identity", IDENTITY) as follower:
            wait_until(metrics.exists, "the follower has stored a point")
            follower.kill()
        (backup,) = json.loads(cluster.order("backup", "list", place, "--json"))
        points.append((value, [backup["snapshot"], *backup["points"]][-1]))
    require(read_metrics(metrics)[1:] == [60] and len(backup["points"]) == 2, f"{place}: a killed follower continues its backup")
    cluster.order("backup", "verify", place, "--identity", IDENTITY)
    for value, at in points:
        cluster.order("restore", place, "--identity", IDENTITY, "--at", at, "--bucket", "points", "--yes")
        require(cluster.order("get", "points", "key").strip() == value, f"{place}: the {value} point is restored")
    cluster.order("bucket", "rm", "points", "--yes")


def check_multipart(cluster: Local) -> None:
    """Two large siblings make a file that is uploaded in parts."""
    cluster.order("bucket", "set", "films", f"value_bytes_max={LARGE_VALUE_BYTES}")
    for _ in range(2):
        command = [cluster.gramme, "put", "films", "long", "--node", cluster.nodes[0]]
        subprocess.run(command, input=random.randbytes(LARGE_VALUE_BYTES), check=True, stdout=subprocess.DEVNULL)
    for flags in [[], ["--identity", IDENTITY]]:
        created = json.loads(cluster.order("backup", "create", "s3://shop/large", "--json", *(flags or ["--unencrypted"])))
        cluster.order("backup", "verify", "s3://shop/large", *flags)
        is_large = created["written_compressed"] > 2 * LARGE_VALUE_BYTES
        require(is_large, f"{'an encrypted' if flags else 'a'} multipart upload reads back intact")


def check_encryption(cluster: Local, server: Server) -> None:
    """A prune has no key, but must keep the earlier backup's objects that the later one refers to."""
    place, names = "s3://shop/encrypted", []
    for keys in [[1, 2], [3]]:
        write(cluster, keys)
        names.append(json.loads(cluster.order("backup", "create", place, "--identity", IDENTITY, "--json"))["backup"])
    cluster.order("backup", "prune", place, "--keep", "1")
    left = list(server.sizes(f"encrypted/{names[0]}"))
    require([name.partition(".")[2] for name in left] == ["rows.gz.age"] * 2, f"{place}: a prune leaves only shared files: {left}")
    verified = json.loads(cluster.order("backup", "verify", place, "--identity", IDENTITY, "--json"))
    require(verified["records"] == 3, f"{place}: an encrypted increment is intact after the prune")


def check_refusals(cluster: Local) -> None:
    for place, secret, advice in [("s3://absent/a", SECRET, "create the bucket"), ("s3://shop/chain", "wrong", "AWS_SECRET_ACCESS_KEY")]:
        environment = {**os.environ, "AWS_SECRET_ACCESS_KEY": secret}
        done = subprocess.run([cluster.gramme, "backup", "verify", place], env=environment, capture_output=True, text=True, check=False)
        require(done.returncode != 0 and advice in done.stderr, f"a refusal says what to do: {done.stderr.strip()}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="only a few backups in S3, without kills")
    parser.add_argument("--keys", type=int, default=4000)
    parser.add_argument("--nodes", type=int, default=1)
    options = parser.parse_args()
    random.seed(1)
    with running_server(has_tls=not options.quick) as server:
        with Local(options.nodes) as cluster:
            check_encryption(cluster, server)
            check_chain(cluster, server, options.keys, options.quick)
            check_points(cluster, "s3://shop/points")
            check_refusals(cluster)
        if options.quick:
            return
        with Local(options.nodes) as cluster:
            switch_to_https(cluster, server)
            for parent in [cluster.directory, "s3://shop"]:
                check_concurrency(cluster, f"{parent}/concurrent")
                check_schedules(cluster, f"{parent}/nightly")
            check_multipart(cluster)


if __name__ == "__main__":
    main()
