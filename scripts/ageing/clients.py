"""The applications: they stay connected through all steps, write items of their own, and check what they read against the model."""

import http.client
import json
import random
import socket
import ssl
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from local import Redis, Refused, may_have_happened

from .machines import (
    DEADLINE_S,
    HTTP_PORT,
    REDIS_PORT,
    Finding,
    Machine,
    Region,
    wait_until,
)
from .model import ABSENT, BUCKETS, CACHE, CARTS, DATABASES, Item, Model, Value, now_ms

WRITERS = 4
PAUSE_S = 0.04
DAY_MS = 86_400_000
#: A hash that is large enough for a row per element.
LARGE_HASH = "catalogue"
#: The user of half of the writers. The others have the admin token, so they can write even while the cluster has no users.
APP_USER = "app"
SIBLINGS = "application/vnd.gramme.siblings+json"


class TlsRedis(Redis):
    ask: Callable[..., Any]

    def __init__(self, host: str, tls: ssl.SSLContext, token: str, bucket: str) -> None:
        self.socket = tls.wrap_socket(socket.create_connection((host, REDIS_PORT), DEADLINE_S), server_hostname=host)
        self.reader = self.socket.makefile("rb")
        self.ask("AUTH", token)
        self.ask("SELECT", DATABASES.index(bucket))


class Clients:
    """Starts, pauses and redirects the writers, and collects their findings."""

    def __init__(self, model: Model, seed: int) -> None:
        self.model, self.findings = model, list[str]()
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.admin_token: str | None = None
        self.failing_buckets: tuple[str, ...] = ()
        self.failing_region: Region | None = None
        self.avoided_bucket: str | None = None
        self.avoided_machine: Machine | None = None
        self.is_running = threading.Event()
        self.writers = [Writer(self, number, random.Random(f"{seed} {number}")) for number in range(WRITERS)]
        for writer in self.writers:
            threading.Thread(target=writer.run, daemon=True).start()

    def trust(self, ca: Path) -> None:
        self.tls = ssl.create_default_context(cafile=ca)

    def pause(self) -> None:
        """Returns once no request is in flight."""
        self.is_running.clear()
        for writer in self.writers:
            with writer.busy:
                pass

    def spread(self, regions: list[Region]) -> None:
        """Assigns the paused writers to nodes. The regions must be equal, since a writer expects to read its own writes."""
        for number, writer in enumerate(self.writers):
            writer.region, writer.position = regions[number % len(regions)], number // len(regions)

    @contextmanager
    def paused(self) -> Iterator[None]:
        was_running = self.is_running.is_set()
        self.pause()
        yield
        if was_running:
            self.is_running.set()

    @contextmanager
    def outage(self, *buckets: str, region: Region | None = None) -> Iterator[None]:
        """The manual lets requests fail meanwhile: those for these buckets, and all in this region."""
        self.failing_buckets, self.failing_region = buckets, region
        yield
        with self.paused():
            self.failing_buckets, self.failing_region = (), None

    @contextmanager
    def avoiding(self, bucket: str) -> Iterator[None]:
        with self.paused():
            self.avoided_bucket = bucket
        yield
        self.avoided_bucket = None

    def await_requests(self, count: int) -> None:
        """Waits until each writer has sent so many more requests."""
        goals = {writer: writer.requests + count for writer in self.writers}
        wait_until("the clients go on", lambda: ", ".join(writer.name for writer, goal in goals.items() if writer.requests < goal))

    def check(self) -> None:
        if self.findings:
            raise Finding("\n".join([f"the clients have {len(self.findings)} complaints:", *self.findings[:8]]))


class Writer:
    def __init__(self, clients: Clients, number: int, dice: random.Random) -> None:
        self.clients, self.model, self.name, self.dice = clients, clients.model, f"w{number}", dice
        self.is_admin = number < WRITERS // 2
        self.busy, self.requests = threading.Lock(), 0
        self.region: Region
        self.position = 0
        #: The process and the token to which the open connections belong.
        self.session: tuple[subprocess.Popen[bytes] | None, str] = (None, "")
        self.machine: Machine
        self.databases: dict[str, TlsRedis] = {}
        self.https: http.client.HTTPSConnection | None = None

    def run(self) -> None:
        while self.clients.is_running.wait():
            with self.busy:
                if self.clients.is_running.is_set():
                    try:
                        self.request()
                    except Exception as error:  # noqa: BLE001 - a thread that ends silently would check nothing
                        self.clients.findings.append(f"{self.name} has failed: {error!r}")
            time.sleep(PAUSE_S)

    def request(self) -> None:
        if not self.choose_node():
            return
        bucket = self.dice.choice([bucket for bucket in BUCKETS if bucket != self.clients.avoided_bucket])
        operation = self.dice.choice(self.operations(bucket))
        try:
            operation(bucket)
        except (Refused, OSError, http.client.HTTPException) as error:
            may_fail = bucket in self.clients.failing_buckets or self.region is self.clients.failing_region
            if not may_fail and self.machine.process is self.session[0]:
                self.complain(f"{operation.__name__} in {bucket} failed: {error!r}")
            if not isinstance(error, Refused):
                self.session = (None, "")
        self.requests += 1

    def complain(self, text: str | None) -> None:
        if text:
            self.clients.findings.append(f"{time.strftime('%X')} {self.name} at {self.machine.host}: {text}")

    def choose_node(self) -> bool:
        """Like a load balancer, keeps a node while it runs, and otherwise takes the next that is ready."""
        members = [member for member in self.region.members if member is not self.clients.avoided_machine]
        machine = members[self.position % len(members)]
        token = (self.is_admin and self.clients.admin_token) or self.model.configuration.users[APP_USER].token
        session = (machine.process, token)
        if machine.process and session == self.session:
            return True
        if not machine.process or machine.http_status("/readyz") != 200:
            self.position += 1
            return False
        self.machine, self.session, self.databases, self.https = machine, session, {}, None
        return True

    def operations(self, bucket: str) -> list[Callable[[str], None]]:
        if bucket == CARTS:
            return [self.add_to_cart]
        if bucket == CACHE:
            return [self.write_string]
        if self.model.pending is None:
            return [self.write_string, self.write_string, self.write_large_hash, self.write_session, self.increment]
        # A restore does not merge into a key of a strict bucket, and an increment has no known result before it.
        return [self.write_string] if self.model.configuration.is_strict(bucket) else [self.write_string, self.write_large_hash]

    def redis(self, bucket: str) -> TlsRedis:
        if bucket not in self.databases:
            self.databases[bucket] = TlsRedis(self.machine.host, self.clients.tls, self.session[1], bucket)
        return self.databases[bucket]

    def new_value(self, ttl_ms: int | None = None) -> str:
        return f"{self.name}-{self.requests}" + (f"@{now_ms() + ttl_ms}" if ttl_ms else "")

    def write_string(self, bucket: str) -> None:
        item = Item(bucket, f"{self.name}:{self.dice.randrange(40)}")
        value = self.new_value(DAY_MS if bucket == CACHE or self.dice.random() < 0.3 else None)
        self.replace(item, value, read=["GET", item.key], delete=["DEL", item.key], put=["SET", item.key, value, *expiry_words(value)])

    def write_large_hash(self, bucket: str) -> None:
        self.write_field(Item(bucket, LARGE_HASH, f"{self.name}:{self.dice.randrange(40)}"), self.dice.choice([None, DAY_MS]))

    def write_session(self, bucket: str) -> None:
        field, ttl_ms = self.dice.choice([("user", None), ("token", DAY_MS), ("nonce", 2000)])
        self.write_field(Item(bucket, f"session:{self.name}:{self.dice.randrange(5)}", field), ttl_ms)

    def write_field(self, item: Item, ttl_ms: int | None) -> None:
        value, place = self.new_value(ttl_ms), [item.key, item.field]
        put = ["HSETEX", item.key, *expiry_words(value), "FIELDS", "1", item.field, value]
        self.replace(item, value, read=["HGET", *place], delete=["HDEL", *place], put=put)

    def replace(self, item: Item, value: str, read: list[str], delete: list[str], put: list[str]) -> None:
        redis, asked_ms, is_settled = self.redis(item.bucket), now_ms(), self.model.pending is None
        found = redis.ask(*read)
        if is_settled and self.model.pending is None:
            self.complain(self.model.mismatch(item, found.decode() if found else None, asked_ms))
        written, command = (None, delete) if self.dice.random() < 0.25 else (value, put)
        with self.writing(item, frozenset([written])):
            redis.ask(*command)
        self.model.acknowledge(item, written)

    def increment(self, bucket: str) -> None:
        item, redis = Item(bucket, f"count:{self.name}"), self.redis(bucket)
        if item in self.model.in_doubt:
            return
        totals = frozenset(str(int(value or 0) + 1) for value in self.model.values(item))
        with self.writing(item, totals):
            total = str(redis.ask("INCR", item.key))
        if total not in totals:
            self.complain(f"INCR of {item} returned {total} instead of {' or '.join(sorted(totals))}")
        self.model.acknowledge(item, total)

    def add_to_cart(self, bucket: str) -> None:
        """All writers share the carts, and merge siblings by their union."""
        item = Item(bucket, f"cart:{self.dice.randrange(3) + self.requests // 100}", self.new_value())
        cart = self.http("GET", item, None, {"Accept": SIBLINGS})
        articles = {article for sibling in cart.get("siblings", []) for article in json.loads(sibling.get("text", "[]"))}
        context = {"Gramme-Context": cart["context"]} if cart.get("context") else {}
        with self.writing(item, frozenset(["in"])):
            self.http("PUT", item, json.dumps(sorted(articles | {item.field})), context)
        self.model.acknowledge(item, "in")

    def http(self, method: str, item: Item, body: str | None, headers: dict[str, str]) -> Any:
        self.https = self.https or http.client.HTTPSConnection(self.machine.host, HTTP_PORT, timeout=DEADLINE_S, context=self.clients.tls)
        self.https.request(method, f"/v1/kv/{item.bucket}/{item.key}", body, headers | {"Authorization": f"Bearer {self.session[1]}"})
        response = self.https.getresponse()
        text = response.read().decode()
        if response.status not in (200, 204, 404):
            raise Refused(f"{response.status} {text}")
        return json.loads(text or "{}")

    @contextmanager
    def writing(self, item: Item, values: frozenset[Value]) -> Iterator[None]:
        before = self.model.possible.get(item, ABSENT)
        self.model.begin_write(item, values, self.region.name)
        try:
            yield
        except (Refused, OSError, http.client.HTTPException) as error:
            if may_have_happened(error):
                self.model.doubt(item, values)
            else:
                self.model.undo(item, before)
            raise


def expiry_words(value: str) -> list[str]:
    expiry = value.partition("@")[2]
    return ["PXAT", expiry] if expiry else []
