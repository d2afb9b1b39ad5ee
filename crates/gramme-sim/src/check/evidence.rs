//! The input of the checkers: the clients' history and the contents of the disks. Apart from [`Evidence::region_deletes`], the
//! checkers use nothing that a node reports about itself.
//!
//! This module is independent of the simulated world. A [`History`] and the rows of every store make up the [`Evidence`], whether the
//! stores are simulated or belong to real processes. [`crate::check::all`] checks it.

use crate::check::exemption::{Excuses, Exemption};
use crate::check::history::{GetOp, History, PutOp};
use bytes::Bytes;
use gramme_core::bucket::{BucketSettings, Mode};
use gramme_core::change::{Chain, Link, Progress};
use gramme_core::closed::Closed;
use gramme_core::codec::decode_record;
use gramme_core::collection::rows::{Row, changed, filled};
use gramme_core::gossip::{Entry, Name};
use gramme_core::paxos::Decree;
use gramme_core::record::{Content, Sibling};
use gramme_core::seen::Seen;
use gramme_core::{Dot, Incarnation, Key, Layout, LayoutHash, NodeId, PartitionId, Record, RequestId};
use gramme_node::rows::{
    self, KIND_CACHE_FRONTIERS, KIND_CLUSTER, KIND_DATA, KIND_ELEMENT, KIND_END, KIND_FRONTIER, KIND_HINT,
    KIND_HINT_ELEMENT, KIND_HINT_HOLDERS, KIND_MEMBERS, KIND_REPLICA, KIND_SEEN, KIND_TREE, decode_gossip,
};
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Everything that the checkers know of a run.
pub struct Evidence {
    /// The final layout, which gives each partition's homes at the end of the run.
    pub layout: Arc<Layout>,
    /// How the ring changed during the run.
    pub ring: RingHistory,
    /// The clients' requests and their responses.
    pub history: History,
    /// The contents of the disks, after the faults ended and the cluster had time to converge.
    pub dumps: Vec<Dump>,
    /// What the checkers may demand of this run.
    pub claims: Claims,
    /// The keys whose last read failed, with the reason.
    pub unread: Vec<(Key, String)>,
    /// The settings of each bucket as each node reports them.
    pub settings: BTreeMap<String, Vec<BucketSettings>>,
    /// The complete listing of each bucket, read at the end of the run.
    pub listed: BTreeMap<String, Option<Vec<Bytes>>>,
    /// The keys that were ever written with a TTL. What a read of them returns depends on the clock.
    pub keys_with_ttl: BTreeSet<Key>,
    /// The buckets in which the last write wins.
    pub last_writer_wins: BTreeSet<String>,
    /// The acknowledged writes that never reached a reliable disk, and may be lost: a buffered write whose homes stopped or lost their disks,
    /// and a write with W=1 whose row rotted.
    pub lost_writes: BTreeMap<RequestId, Exemption>,
    /// For each buffered write, how many hosts may have acknowledged it and still not return it to a read. These are the hosts that stopped
    /// while the write may have been only in memory, and the hosts whose disk was slow or full for a while.
    pub forgotten_by: BTreeMap<RequestId, usize>,
    /// The keys whose row has silently disappeared from a disk.
    pub vanished: BTreeSet<Key>,
    /// The nodes of other regions. The history includes their clients, but the dumps do not include their disks.
    pub remote_nodes: BTreeSet<NodeId>,
    /// The dots of the writes with which a region has removed values whose deletes another had forgotten.
    pub region_deletes: Vec<Dot>,
    /// The exemptions that the checkers have needed so far.
    pub excuses: Excuses,
}

/// The layouts of the run, and the nodes that it lost.
#[derive(Clone, Debug)]
pub struct RingHistory {
    /// The first layout, from the cluster file.
    pub first: Arc<Layout>,
    /// For each layout number, every layout that any node has ever known with that number.
    pub by_decree: BTreeMap<Decree, BTreeSet<LayoutHash>>,
    pub lost: BTreeSet<NodeId>,
    /// Whether an administrator tries to change N.
    pub changes_n: bool,
}

/// What the checkers may demand of a run, beyond the rules that always hold. Some fields instead relax the rules, for example after a lost
/// disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Claims {
    /// Whether the cluster had time to converge after the faults, so that all homes must hold the same records.
    pub converged: bool,
    /// Whether anti-entropy had time to finish, so that the seen clocks of all homes must be equal.
    pub clocks: bool,
    /// Whether a disk was lost. Writes that one home and fallbacks acknowledged may then exist only in hint stores until the handoff.
    pub disk_lost: bool,
    /// Whether rows of a disk were damaged.
    pub has_rot: bool,
    /// Whether a member was declared lost. Data that only this member had is then missing, unless the member returns.
    pub node_lost: bool,
    /// Whether acknowledged data may exist only in hint stores, because a disk was lost or no handoff took place.
    pub hints_count: bool,
    /// Whether a disk has lied about its syncs, and so may have lost any of its rows.
    pub disk_lied: bool,
    /// Whether the only copy of a row is damaged, so that no node knows its key. Until a client reads that key, a pull session that scans
    /// the whole partition cannot finish, nor can a ring change that waits for that session.
    pub has_unknown_damaged_key: bool,
    /// Whether the nodes had time to scrub all rows, so that no damage may be left that a scrub finds.
    pub scrubbed: bool,
    /// Whether the homes had time to remove all tombstones.
    pub reclaimed: bool,
    /// Whether nodes replaced expired values with tombstones during the run, so that some tombstones were not written by a client.
    pub buries: bool,
    /// Whether the run has regions. One of them may keep a tombstone that another has removed, until their next audit.
    pub has_regions: bool,
    /// Whether all clocks were right and the nodes had time to replace every expired value.
    pub buried: bool,
    /// Whether at most one host ever had a wrong clock, so that the other hosts could correct it.
    pub time_known: bool,
    /// Whether no wall clock was set back, so that no hybrid clock goes back.
    pub steady_clocks: bool,
    /// Whether all clocks were close enough for a counter to remember the request ids of its additions for the whole run.
    pub keeps_request_ids: bool,
    /// A node refuses the writes that have waited through a freeze of this many milliseconds.
    pub freeze_ms: u64,
    /// When the first fault or ring change began, in nanoseconds. Until then all nodes agree on each key's first home.
    pub healthy_until: u64,
    /// The buckets are safe, and no node has forgotten a write that it acknowledged.
    pub has_safe_conditions: bool,
}

impl Claims {
    /// Why the homes may differ in the end, if the run does not claim that they have [`converged`](Claims::converged).
    pub fn reason_to_differ(&self) -> Exemption {
        if self.has_unknown_damaged_key { Exemption::UnknownDamagedKey } else { Exemption::HomesDiffer }
    }
}

/// The contents of one disk.
#[derive(Debug, Default)]
pub struct Dump {
    pub node: NodeId,
    /// The records that the node stores as a home.
    pub data: BTreeMap<Key, Record>,
    /// The keys in `data` whose rows are damaged, and which the node therefore cannot read.
    pub damaged: BTreeSet<Key>,
    /// The damaged rows that a scrub would find.
    pub awaiting_scrub: Vec<Bytes>,
    /// The hints, each with the homes that it is for.
    pub hints: BTreeMap<Key, (Vec<NodeId>, Record)>,
    /// The node's seen clock for each partition of which it is a home.
    pub seen: BTreeMap<PartitionId, Seen>,
    /// The frozen and closed incarnations that the node knows of in each partition, with their valid writes. This includes partitions of
    /// which the node is not a home.
    pub ends: BTreeMap<PartitionId, Closed>,
    /// The partitions for which the disk still has rows of the kinds that only a home should store.
    pub kept: BTreeSet<PartitionId>,
    /// What the node knows of the cluster by gossip.
    pub known: Vec<(Name, Entry)>,
    /// The rows that cannot be decoded, with the reason.
    pub garbled: Vec<String>,
    /// The cached result of [`Dump::chain`].
    chain: OnceCell<Chain>,
}

/// A broken rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub rule: &'static str,
    /// How the rule was broken, in one line.
    pub text: String,
    /// The key concerned, if the checker names one.
    pub key: Option<Key>,
}

impl Violation {
    pub fn new(rule: &'static str, text: String) -> Violation {
        Violation { rule, text, key: None }
    }

    pub fn for_key(rule: &'static str, key: &Key, text: String) -> Violation {
        Violation { rule, text, key: Some(key.clone()) }
    }
}

impl Evidence {
    /// Builds the evidence from a history and the disks at its end.
    pub fn new(layout: Arc<Layout>, history: History, dumps: Vec<Dump>, claims: Claims) -> Evidence {
        Evidence {
            ring: RingHistory {
                first: layout.clone(),
                by_decree: BTreeMap::new(),
                lost: BTreeSet::new(),
                changes_n: false,
            },
            layout,
            history,
            dumps,
            claims,
            unread: Vec::new(),
            settings: BTreeMap::new(),
            listed: BTreeMap::new(),
            keys_with_ttl: BTreeSet::new(),
            last_writer_wins: BTreeSet::new(),
            lost_writes: BTreeMap::new(),
            forgotten_by: BTreeMap::new(),
            vanished: BTreeSet::new(),
            remote_nodes: BTreeSet::new(),
            region_deletes: Vec::new(),
            excuses: Excuses::default(),
        }
    }

    /// Returns `applies`, and counts the exemption if it does. Call it only for what would otherwise be a violation.
    pub fn excuse(&self, exemption: Exemption, applies: bool) -> bool {
        self.excuses.grant(exemption, applies)
    }

    /// Whether an acknowledged write may be lost.
    pub fn excuse_loss_of(&self, request: RequestId) -> bool {
        self.lost_writes.get(&request).is_some_and(|&reason| self.excuse(reason, true))
    }

    /// Whether a record may show this sibling although it has been replaced.
    pub fn excuse_return_of(&self, sibling: &Sibling) -> bool {
        self.excuse(
            Exemption::RegionTombstone,
            self.claims.has_regions && sibling.content == Content::Tombstone,
        )
    }

    /// Whether a disk may have lost this key's row without a trace.
    pub fn may_have_vanished(&self, key: &Key) -> bool {
        self.claims.disk_lied || self.vanished.contains(key)
    }

    /// Whether all attempts at a write went to this region. Other writes arrive here only after their acknowledgement.
    pub fn is_local(&self, op: &PutOp) -> bool {
        op.attempts.iter().all(|attempt| !self.remote_nodes.contains(&attempt.node))
    }

    pub fn name(&self, node: NodeId) -> String {
        let member = self.layout.member(node).or(self.ring.first.member(node));
        member.map_or_else(|| node.to_string(), |member| member.name.clone())
    }

    /// Returns the mode of a bucket, which decides how readers see siblings.
    pub fn mode_of(&self, bucket: &str) -> Mode {
        if self.last_writer_wins.contains(bucket) { Mode::Lww } else { Mode::Siblings }
    }

    pub fn partition_of(&self, key: &Key) -> PartitionId {
        gramme_core::ring::partition_of(key, self.layout.partitions())
    }

    /// Returns the joined records of a key's homes, and of the hint stores if [`Claims::hints_count`] is set.
    pub fn final_record(&self, key: &Key) -> Record {
        let hints = self.dumps.iter().filter_map(|dump| dump.hints.get(key)).map(|(_, record)| record);
        let hints = hints.filter(|_| self.claims.hints_count);
        hints.fold(self.joined_from_homes(key), |joined, record| joined.join(record))
    }

    pub fn joined_from_homes(&self, key: &Key) -> Record {
        let homes = self.layout.homes(self.partition_of(key));
        let home_dumps = self.dumps.iter().filter(|dump| homes.contains(&dump.node));
        let records = home_dumps.filter_map(|dump| dump.data.get(key));
        records.fold(Record::new(), |joined, record| joined.join(record))
    }

    /// Like [`Evidence::observations`], but without hint stores and without reads that no home replied to. Those may show writes that the
    /// homes have replaced and since pruned from their clocks.
    pub fn home_observations(&self) -> Vec<(String, &Key, &Record)> {
        let by_home = |get: &&GetOp| get.found.as_ref().is_some_and(|found| found.acks.homes > 0);
        self.read_observations(self.history.gets.iter().filter(by_home))
            .chain(self.disk_observations())
            .collect()
    }

    fn read_observations<'a>(
        &'a self,
        gets: impl Iterator<Item = &'a GetOp> + 'a,
    ) -> impl Iterator<Item = (String, &'a Key, &'a Record)> + 'a {
        gets.filter_map(|get| {
            let found = get.found.as_ref()?;
            let place = format!("a read by client {} at {} ms", get.client, get.returned / 1_000_000);
            Some((place, &get.key, &found.record))
        })
    }

    fn disk_observations(&self) -> impl Iterator<Item = (String, &Key, &Record)> + '_ {
        self.dumps.iter().flat_map(|dump| {
            let host = self.name(dump.node);
            dump.data.iter().map(move |(key, record)| (format!("the disk of {host}"), key, record))
        })
    }

    /// Returns every state of a key that a read returned or a disk holds, and where it was observed.
    pub fn observations(&self) -> Vec<(String, &Key, &Record)> {
        let mut all: Vec<_> =
            self.read_observations(self.history.gets.iter()).chain(self.disk_observations()).collect();
        for dump in &self.dumps {
            let host = self.name(dump.node);
            let hints = dump.hints.iter();
            all.extend(hints.map(|(key, (_, record))| (format!("the hint store of {host}"), key, record)));
        }
        all
    }

    /// Returns all dots that were assigned to each write.
    pub fn dots(&self) -> BTreeMap<RequestId, BTreeSet<Dot>> {
        let mut dots: BTreeMap<RequestId, BTreeSet<Dot>> = BTreeMap::new();
        for op in &self.history.puts {
            dots.entry(op.request).or_default().extend(op.reported_dot());
        }
        let mut note = |record: &Record| {
            for sibling in record.siblings() {
                dots.entry(sibling.request).or_default().insert(sibling.dot);
            }
        };
        self.observations().into_iter().for_each(|(_, _, record)| note(record));
        for (_, record) in self.history.lists.iter().flat_map(|list| list.entries.iter().flatten()) {
            note(record);
        }
        dots
    }
}

impl Dump {
    /// Returns the contents of one store from its rows, in any order. The rows may come from a simulated disk or from
    /// a real engine. Kinds of rows that no checker needs are ignored.
    pub fn from_rows(node: NodeId, rows: impl IntoIterator<Item = (Bytes, Bytes)>) -> Dump {
        let mut dump = Dump { node, ..Dump::default() };
        let mut elements: BTreeMap<Bytes, Vec<(Bytes, Row)>> = BTreeMap::new();
        for (row, value) in rows {
            let (partition, kind) = (partition_of(&row), row.get(2).copied());
            if partition.is_none() && kind == Some(KIND_CLUSTER) {
                dump.known.extend(decode_gossip(&value).ok());
            }
            let (Some(partition), Some(kind)) = (partition, kind) else { continue };
            let rest = rows::rest(&row);
            if [
                KIND_DATA,
                KIND_SEEN,
                KIND_REPLICA,
                KIND_MEMBERS,
                KIND_HINT_HOLDERS,
                KIND_TREE,
                rows::KIND_TREE_LINK,
                KIND_FRONTIER,
                KIND_CACHE_FRONTIERS,
            ]
            .contains(&kind)
            {
                dump.kept.insert(partition);
            }
            let decoded = match kind {
                KIND_DATA => dump.take_data(rest, &value),
                KIND_HINT => dump.take_hint(rest, &value),
                KIND_SEEN => dump.take_seen(partition, &rest, &value),
                KIND_END => dump.take_end(partition, &rest, &value),
                KIND_ELEMENT | KIND_HINT_ELEMENT => take_element(&row, &value, &mut elements),
                _ => Ok(()),
            };
            dump.garbled.extend(decoded.err().map(|error| format!("row {row:?}: {error}")));
        }
        dump.fill(elements);
        dump
    }

    /// Completes the records of large collections, whose elements have rows of their own.
    fn fill(&mut self, mut elements: BTreeMap<Bytes, Vec<(Bytes, Row)>>) {
        let data = self.data.iter_mut().map(|(key, record)| (KIND_ELEMENT, key, record));
        let hints = self.hints.iter_mut().map(|(key, (_, record))| (KIND_HINT_ELEMENT, key, record));
        for (kind, key, record) in data.chain(hints) {
            let mut all = elements.remove(&[&[kind], key.as_bytes()].concat()[..]).unwrap_or_default();
            all.sort_by(|one, other| one.0.cmp(&other.0));
            match filled(record, all.clone()) {
                Ok(filled) if all == rows_of(&filled) => *record = filled,
                _ => self.garbled.push(format!("{key:?}: its record and the rows of its elements differ")),
            }
        }
        let orphans = elements.keys().map(|key| format!("elements without a record: {key:?}"));
        self.garbled.extend(orphans);
    }

    /// Returns the number of keys for which the disk holds nothing but tombstones.
    pub fn tombstones(&self) -> usize {
        let dead = |record: &&Record| record.siblings().iter().all(|s| s.content == Content::Tombstone);
        self.data.values().filter(dead).count()
    }

    /// Returns the layouts that the node knows, as a chain that begins with the first one.
    pub fn chain(&self, first: &Arc<Layout>) -> &Chain {
        self.chain.get_or_init(|| self.read_chain(first))
    }

    fn read_chain(&self, first: &Arc<Layout>) -> Chain {
        let mut chain = Chain::new(first.clone());
        let mut links: Vec<Link> =
            self.known.iter().filter_map(|(name, entry)| Link::read(name, entry).ok()).collect();
        links.sort_by_key(|link| link.decree);
        for link in &links {
            // An invalid layout is ignored. If two layouts have the same number, the chain records an alarm.
            let _ = chain.add(link);
        }
        chain
    }

    /// Returns a node's progress in ring changes, according to the gossip stored on this disk. A node without an entry is at the first
    /// layout.
    pub fn progress(&self, node: NodeId, first: &Layout) -> Progress {
        let gossiped = self.known.iter().find(|(name, _)| *name == Name::Progress(node));
        let start = Progress::at(Decree { lineage: 0, version: first.version() });
        gossiped.and_then(|(_, entry)| Progress::read(entry).ok()).unwrap_or(start)
    }

    fn take_data(&mut self, rest: Bytes, value: &Bytes) -> Result<(), String> {
        let key = Key::from_joined(rest).map_err(|error| format!("{error:?}"))?;
        self.data.insert(key, decode_record(value).map_err(|error| format!("{error:?}"))?);
        Ok(())
    }

    fn take_hint(&mut self, rest: Bytes, value: &Bytes) -> Result<(), String> {
        let key = Key::from_joined(rest).map_err(|error| format!("{error:?}"))?;
        let (homes, record, _) = rows::decode_hint(value).map_err(|error| format!("{error:?}"))?;
        self.hints.insert(key, (homes, record));
        Ok(())
    }

    fn take_seen(&mut self, partition: PartitionId, rest: &[u8], value: &Bytes) -> Result<(), String> {
        let (row, _) = rows::decode_seen(value).map_err(|error| format!("{error:?}"))?;
        self.seen.entry(partition).or_default().set_row(incarnation_of(rest)?, row);
        Ok(())
    }

    fn take_end(&mut self, partition: PartitionId, rest: &[u8], value: &Bytes) -> Result<(), String> {
        let end = rows::decode_end(value).map_err(|error| format!("{error:?}"))?;
        self.ends.entry(partition).or_default().set(incarnation_of(rest)?, end);
        Ok(())
    }
}

/// Returns exactly the element rows that a record should have.
fn rows_of(record: &Record) -> Vec<(Bytes, Row)> {
    let (large, mut all): (Vec<_>, _) =
        (record.large_collections().map(|collection| &**collection).collect(), Vec::new());
    changed(&[], &large, |name, entries| {
        all.push((name.clone(), entries.iter().map(|entry| entry.to_vec()).collect()))
    });
    all
}

fn take_element(
    row: &Bytes,
    value: &Bytes,
    elements: &mut BTreeMap<Bytes, Vec<(Bytes, Row)>>,
) -> Result<(), String> {
    let element = rows::decode_element(row, value).map_err(|error| format!("{error:?}"))?;
    let key = row.slice(5..row.len() - rows::name_in(row).len());
    elements.entry([&row[2..3], &key[..]].concat().into()).or_default().push(element);
    Ok(())
}

fn incarnation_of(rest: &[u8]) -> Result<Incarnation, String> {
    rest.try_into().map(u64::from_be_bytes).map(Incarnation).map_err(|_| "not an incarnation".to_string())
}

/// Returns the partition of a row, or `None` for a node-wide row.
fn partition_of(row: &[u8]) -> Option<PartitionId> {
    let partition = u16::from_be_bytes(row.get(..2)?.try_into().ok()?);
    (partition < gramme_core::strict::FIRST_STRICT_PARTITION).then_some(PartitionId(partition))
}

/// Formats a record on one line: the dot and the request id of each sibling.
pub fn describe(record: &Record) -> String {
    let siblings: Vec<String> =
        record.siblings().iter().map(|s| format!("{}={}", s.dot, s.request.0 as u64)).collect();
    format!("[{}]", siblings.join(", "))
}
