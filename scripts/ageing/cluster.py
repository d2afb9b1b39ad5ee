"""The cluster that ages: its regions, clients, backups and model, and the operator's actions that several steps share."""

import json
import random
from dataclasses import dataclass
from pathlib import Path

from .clients import APP_USER, LARGE_HASH, Clients, TlsRedis
from .exports import Export, start_redis
from .feeds import FeedConsumer
from .follower import Follower
from .machines import Finding, Machine, Region, Site
from .model import (
    CACHE,
    CARTS,
    CONVERTED,
    LOCKS,
    ORDINARY,
    Configuration,
    Item,
    Model,
    Possible,
    Recording,
    User,
)

#: The databases that have a feed, a large hash, and keys that only the operator changes.
LASTING = [ORDINARY, LOCKS, CONVERTED]
PREFIXES = ["urgent:", "other:"]
PARTITIONS = 16
SETTINGS = {
    ORDINARY: ["feed=3600", "bytes_max=10000000000", "shares=2"],
    LOCKS: ["mode=lww", "feed=3600", "value_bytes_max=500000", "keys_max=10000000"],
    # The clients write 160 keys, so the cache keeps evicting.
    CACHE: ["mode=lww", "evict=lru", "ttl=86400", "keys_max=60"],
    CONVERTED: ["mode=lww", "feed=3600"],
    CARTS: ["siblings_max=90"],
}


@dataclass(eq=False)
class Backup:
    name: str
    region: Region
    values: Possible
    configuration: Configuration
    strict_epoch: int


class Cluster:
    #: It follows the oldest region.
    follower: Follower

    def __init__(self, site: Site, seed: int) -> None:
        self.site, self.model = site, Model()
        self.clients = Clients(self.model, seed)
        self.regions: list[Region] = []
        self.regions_founded = 0
        self.feeds: list[FeedConsumer] = []
        self.exports: list[Export] = []
        self.backups: list[Backup] = []
        #: Counts the conversions and recoveries. A plain restore from before one may revive deleted keys of a strict bucket.
        self.strict_epoch = 0
        #: The region in which each strict bucket runs.
        self.strict_regions: dict[str, Region] = {}
        self.stolen_tokens: list[str] = []
        #: Since the last comparison with the model.
        self.recent = Recording({})
        self.model.recordings.append(self.recent)

    @property
    def home(self) -> Region:
        """The oldest region."""
        return self.regions[0]

    @property
    def machines(self) -> list[tuple[Region, Machine]]:
        return [(region, machine) for region in self.regions for machine in region.members]

    @property
    def consumers(self) -> list[FeedConsumer | Export | Follower]:
        return [*self.feeds, *self.exports, self.follower]

    @property
    def backup_directory(self) -> Path:
        return self.site.directory / "backups"

    def new_region(self) -> Region:
        self.regions_founded += 1
        return Region(self.site, f"r{self.regions_founded}", self.regions_founded)

    def found(self, dice: random.Random) -> None:
        self.regions.append(self.new_region())
        self.home.found("--partitions", str(PARTITIONS))
        self.home.await_healthy()
        self.adopt_credentials()
        self.add_user(APP_USER, ["read", "write", "no-keys"])
        for bucket, settings in SETTINGS.items():
            self.set_bucket(bucket, *settings)
        for bucket in LASTING:
            self.fill(bucket, dice)
        self.set_bucket(LOCKS, "consistency=strict")
        start_redis(self.site)
        self.follower = Follower(self.home)
        self.start_feeds()

    def adopt_credentials(self) -> None:
        """Gives the applications the CA and the admin token from the operator's directory."""
        self.clients.trust(self.home.shop / "operator/ca.pem")
        self.clients.admin_token = (self.home.shop / "operator/token").read_text().strip()

    def start_feeds(self) -> None:
        """Starts consumers and exports without cursors."""
        for feed in self.feeds:
            feed.stop()
        for export in self.exports:
            export.stop()
        self.exports = [Export(self.home, bucket) for bucket in LASTING]
        self.feeds = [FeedConsumer(self.home, bucket) for bucket in LASTING]

    def replace_follower(self) -> None:
        """Gives up its points."""
        self.follower.stop()
        self.follower = Follower(self.home)

    def await_healthy(self) -> None:
        for region in self.regions:
            region.await_healthy()

    def redis(self, bucket: str) -> TlsRedis:
        return TlsRedis(self.home.members[0].host, self.clients.tls, str(self.clients.admin_token), bucket)

    def write(self, bucket: str, values: dict[Item, str | None], *command: str) -> None:
        """Sends a command of the operator, which gives these values to items that no client writes."""
        self.redis(bucket).ask(*command)
        self.expect(values)

    def expect(self, values: dict[Item, str | None]) -> None:
        for item, value in values.items():
            self.model.begin_write(item, frozenset([value]), self.home.name)
            self.model.acknowledge(item, value)

    def fill(self, bucket: str, dice: random.Random) -> None:
        """Writes the keys that no client changes. A few are large, so that a restore takes several requests."""
        version = dice.randrange(10**6)
        strings = {f"{prefix}{number}": f"{version}-{number}" for prefix in PREFIXES for number in range(150)}
        documents = {f"document:{number}": f"{version}-" + "x" * 40_000 for number in range(16)}
        for keys in (strings, documents):
            words = [word for pair in keys.items() for word in pair]
            self.write(bucket, {Item(bucket, key): value for key, value in keys.items()}, "MSET", *words)
        fields = {f"article:{number}": f"{version}-{number:020}" for number in range(400)}
        words = [word for pair in fields.items() for word in pair]
        self.write(bucket, {Item(bucket, LARGE_HASH, field): value for field, value in fields.items()}, "HSET", LARGE_HASH, *words)

    def set_bucket(self, bucket: str, *settings: str) -> None:
        was_strict = self.model.configuration.is_strict(bucket)
        self.home.run("bucket", "set", bucket, *settings)
        stored = json.loads(self.home.query("bucket", "get", bucket, "--json"))
        for name, _, value in (setting.partition("=") for setting in settings):
            if str(stored.get(name, "safe")) != value:
                raise Finding(f"after `bucket set {bucket} {name}={value}`, the settings are {stored}")
        self.model.configuration.buckets[bucket] = stored
        if was_strict != self.model.configuration.is_strict(bucket):
            self.note_new_strict_groups(self.home, bucket)

    def note_new_strict_groups(self, region: Region, *buckets: str) -> None:
        self.strict_epoch += 1
        regions = self.strict_regions | dict.fromkeys(buckets, region)
        self.strict_regions = {bucket: region for bucket, region in regions.items() if self.model.configuration.is_strict(bucket)}

    def add_user(self, name: str, rights: list[str]) -> None:
        self.model.configuration.users[name] = User(rights, self.home.query("user", "add", name, *rights).strip())

    def back_up(self, region: Region, *flags: str) -> Backup:
        with self.model.recording() as recording:
            name = json.loads(region.run("backup", "create", self.backup_directory, "--json", *flags))["backup"]
        # A region may lack the latest writes of another.
        values = recording.values if len(self.regions) == 1 else dict(self.recent.values)
        self.backups.append(Backup(name, region, values, self.model.configuration.copy(), self.strict_epoch))
        return self.backups[-1]

    def backups_from(self, region: Region) -> list[Backup]:
        return [backup for backup in self.backups if backup.region is region]

    def newest_backup(self, region: Region) -> Backup:
        """Returns the one that `gramme restore` takes. Creates one if there is none."""
        return backups[-1] if (backups := self.backups_from(region)) else self.back_up(region)
