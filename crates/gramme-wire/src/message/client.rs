//! A client's write and its result, as nodes pass them on.

use super::Op;
use bytes::Bytes;
use gramme_core::bucket::Level;
use gramme_core::collection::{self, Edit, EditOp, Expected};
use gramme_core::counter;
use gramme_core::counter::IncrementError;
use gramme_core::limits::{SIBLING_BYTES_VALUES_MAX, elements_ms};
use gramme_core::notifications::Event;
use gramme_core::record::{Content, Spent, checksum};
use gramme_core::{Context, Dot, Key, NodeId, Outcome, Record, RequestId};
use std::fmt;

/// A client's write. The door builds it, and may forward it to a coordinator.
#[derive(Clone, Debug, PartialEq)]
pub struct Put {
    pub key: Key,
    pub op: Op,
    /// The content type that the client gave; empty if it gave none.
    pub content_type: Bytes,
    pub meta: Vec<(Bytes, Bytes)>,
    /// The TTL in milliseconds. `None` uses the bucket's default, and 0 means no expiry.
    pub ttl_ms: Option<u64>,
    /// The expiry time in Unix milliseconds, if the client gave an absolute time. `ttl_ms` is then roughly equivalent.
    pub expires_ms: Option<u64>,
    /// What the client has seen; `None` for a put without a context.
    pub context: Option<Context>,
    /// Durable copies to wait for; `None` uses the bucket's default.
    pub w: Option<Level>,
    /// How many of the durable copies must be on homes.
    pub pw: u8,
    /// The client's id for the write.
    pub request: RequestId,
    /// Whether the client says that an earlier attempt may have been applied.
    pub retry: bool,
    /// Whether copies in memory count towards `w` (section 6.1 of the paper); `None` uses the bucket's default.
    pub buffered: Option<bool>,
    /// A condition on the key's current state. If it fails, the coordinator does not apply the write.
    pub expect: Option<Expect>,
    /// Whether the response should list the nodes that were contacted, and when each replied.
    pub explain: bool,
    /// The write's keyspace notifications. If `None`, they are derived from its operation.
    pub events: Option<Box<[Event]>>,
    /// Whether the write restores a backup's value, which no quota may refuse.
    pub ignores_quota: bool,
}

impl Put {
    /// Creates a write of a value or a tombstone, with the bucket's default options.
    pub fn new(key: Key, content: Content, request: RequestId) -> Put {
        Put::with_op(key, content.into(), request)
    }

    /// Creates a write with the bucket's default options.
    pub fn with_op(key: Key, op: Op, request: RequestId) -> Put {
        Put {
            key,
            op,
            content_type: Bytes::new(),
            meta: Vec::new(),
            ttl_ms: None,
            expires_ms: None,
            context: None,
            w: None,
            pw: 0,
            request,
            retry: false,
            buffered: None,
            expect: None,
            explain: false,
            events: None,
            ignores_quota: false,
        }
    }

    /// Whether the write goes to the key's first home, because of its operation or its condition.
    pub fn needs_first_home(&self) -> bool {
        self.expect.is_some() || self.op.needs_first_home()
    }

    /// Whether the coordinator reads a majority of the homes first, because of the operation or the condition.
    pub fn reads_first(&self) -> bool {
        self.expect.is_some() || self.op.reads_first()
    }

    /// Returns how many milliseconds a coordinator may need to process this write's elements.
    pub fn work_ms(&self) -> u64 {
        let (count, bytes) = self.edited();
        elements_ms(count, bytes as u64)
    }

    /// Returns the approximate encoded size of the write.
    pub fn bytes(&self) -> usize {
        let (count, bytes) = self.edited();
        PUT_OVERHEAD_BYTES
            + self.key.as_bytes().len()
            + self.op.value_len()
            + bytes
            + count * EDIT_OVERHEAD_BYTES
            + self.events.as_ref().map_or(0, |events| events.len())
    }

    /// Returns how many elements the write changes, and their bytes.
    fn edited(&self) -> (usize, usize) {
        let list = self.op.edits().map_or(&[][..], |edits| &edits.list);
        let bytes_of =
            |edit: &Edit| edit.name.len() + if let EditOp::Value(value) = &edit.to { value.len() } else { 0 };
        (list.len(), list.iter().map(bytes_of).sum())
    }

    /// Whether the elements that this write edits are as expected in the record.
    pub fn finds_elements(&self, expected: Expected, record: &Record, now_ms: u64) -> bool {
        let current = collection::visible(record, now_ms);
        self.op.edits().is_some_and(|edits| expected.holds(current.as_deref(), edits))
    }

    /// Returns this put for a side without a majority of the homes, if that differs: see [`counter::sloppy_mark`].
    pub fn as_sloppy(&self) -> Option<Put> {
        let Op::Set(value) = &self.op else { return None };
        let mark = counter::sloppy_mark(value).filter(|mark| !self.meta.contains(mark))?;
        Some(Put { meta: self.meta.iter().cloned().chain([mark]).collect(), ..self.clone() })
    }

    /// Looks for this write in a record and returns its dot. If the write was overwritten and the record only remembers its request id,
    /// returns `Dot::default()`. Returns `None` if the record does not know the write.
    pub fn find_in(&self, record: &Record) -> Option<Dot> {
        let sum = checksum(&self.op.content());
        // After an edit the checksum covers the whole collection, which this node may not know. So only the request id is compared.
        let is_this_write = |checksum: u64| self.op.is_for_collection() || checksum == sum;
        match record.sibling_of(self.request) {
            Some(sibling) if is_this_write(sibling.checksum) => Some(sibling.dot),
            _ => {
                let is_this_write =
                    |spent: Spent| spent.request == self.request && is_this_write(spent.checksum);
                record.spent().iter().any(is_this_write).then(Dot::default)
            }
        }
    }
}

const PUT_OVERHEAD_BYTES: usize = 96;
const EDIT_OVERHEAD_BYTES: usize = 8;

/// What a conditional write expects to find under its key. The coordinator reads the key before the write to check
/// this.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expect {
    /// No value: the key was never written, or was deleted, or has expired.
    Absent,
    Present,
    /// The key has this ETag: it has the same siblings, and none of them has expired since.
    Tag(u64),
    /// The key has another ETag, or no siblings.
    NotTag(u64),
    /// The elements that the write changes are unchanged since the client read them. Other elements do not matter.
    Elements(Expected),
}

/// How many nodes acknowledged a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Acks {
    pub homes: u8,
    pub fallbacks: u8,
}

impl Acks {
    /// Returns the number of distinct nodes that replied.
    pub fn total(self) -> u8 {
        self.homes + self.fallbacks
    }
}

impl fmt::Display for Acks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; homes={}; fallbacks={}", self.total(), self.homes, self.fallbacks)
    }
}

/// The result of a write that has reached its quorum.
#[derive(Clone, Debug, PartialEq)]
pub struct Done {
    /// The write's unique id.
    pub dot: Dot,
    /// What the client has seen after this write: the context that it sent, and this dot.
    pub context: Context,
    /// How many nodes have the write.
    pub acks: Acks,
    /// Whether these nodes have the write in memory and not yet on their disks.
    pub buffered: bool,
    /// Siblings at the coordinator after the write, tombstones included.
    pub siblings: u32,
    /// The node that coordinated the write.
    pub coordinator: NodeId,
    /// One line per step, if the client asked for them.
    pub explain: Vec<String>,
    /// The counter's value after an addition.
    pub number: Option<i64>,
    /// Whether a safe bucket has accepted the write without a majority of the key's homes. An addition then has no `number`.
    pub lacks_majority: bool,
    /// How many other regions have confirmed the write. The node that the client called waits for them, so this is never sent to a peer.
    pub regions: u8,
}

impl Done {
    pub fn without_majority(self) -> Done {
        Done { lacks_majority: true, number: None, ..self }
    }
}

/// Why a request failed, and whether it may have been applied anyway.
#[derive(Clone, Debug, PartialEq)]
pub struct Failure {
    /// Why the request failed.
    pub reason: Reason,
    /// The outcome of the write; `NotApplied` for reads.
    pub outcome: Outcome,
    /// How many nodes replied successfully.
    pub acks: Acks,
    /// How many replies were needed.
    pub needed: u8,
    /// One line per step, if the client asked for them.
    pub explain: Vec<String>,
}

impl Failure {
    /// Returns a failure of a request that has changed nothing.
    pub fn not_applied(reason: Reason) -> Failure {
        Failure {
            reason,
            outcome: Outcome::NotApplied,
            acks: Acks::default(),
            needed: 0,
            explain: Vec::new(),
        }
    }

    /// Returns a failure of a write that may have been applied.
    pub fn maybe_applied(reason: Reason) -> Failure {
        Failure { outcome: Outcome::MaybeApplied, ..Failure::not_applied(reason) }
    }

    /// Returns the failure for an invalid request.
    pub fn invalid(message: impl ToString) -> Failure {
        Failure::not_applied(Reason::Invalid(message.to_string()))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.reason {
            Reason::Unavailable if self.needed > 0 && self.acks.total() >= self.needed => {
                match self.acks.homes {
                    0 => write!(
                        f,
                        "none of the nodes that store this key can be reached: try again when one of them is back"
                    ),
                    _ => write!(f, "a node that stores this key did not answer in time: try again"),
                }
            }
            Reason::Unavailable if self.needed > 0 => {
                write!(f, "{} ({} of {} nodes answered)", self.reason, self.acks.total(), self.needed)
            }
            Reason::Unproven(_) => {
                write!(f, "{} ({} of {} replies count)", self.reason, self.acks.total(), self.needed)
            }
            Reason::NoMajority if self.outcome != Outcome::NotApplied => {
                write!(f, "the change may take effect, but {}", self.reason)
            }
            _ => write!(f, "{}", self.reason),
        }
    }
}

impl std::error::Error for Failure {}

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// Too few nodes replied in time.
    Unavailable,
    /// The replicas that replied have not seen all writes that the client's token covers.
    Stale,
    /// This node has reached one of its limits, so it did no work for the request.
    Overloaded,
    /// This node's event loop stalled, and the node refuses the requests that were waiting in its sockets.
    Frozen,
    /// The request's deadline passed before the node began to work on it.
    TooLate,
    /// The key has as many siblings as its bucket allows; carries their number. The client must read the key, and write with the context
    /// from that read.
    TooManySiblings(u32),
    /// The key's siblings have reached their bucket's total size limit; carries the number of siblings. Peers send it as
    /// [`Reason::TooManySiblings`].
    SiblingsTooLarge(u32),
    /// The bucket requires a context with every put and delete.
    ContextRequired,
    /// The value is larger than its bucket allows.
    ValueTooLarge {
        bytes: u64,
        /// The most that the bucket allows.
        max: u64,
    },
    /// This node's disk cannot carry out the request; the text says why.
    Disk(String),
    /// A node has too little memory for the request; the text says what to do.
    OutOfMemory(String),
    /// The bucket has reached its quota; the text says which, and what to do.
    Quota(String),
    /// The request asks for something that this cluster cannot do; the text says what.
    Invalid(String),
    /// The key's value has the wrong type for the operation.
    WrongType,
    /// An addition failed: the value is not an integer, the sum overflows, or the counter is at a limit.
    NoSum(IncrementError),
    /// This node is not a home of the key, or is shutting down.
    WrongNode,
    /// The condition of a conditional write does not hold.
    ConditionFailed,
    /// This node's hint store is full. The coordinator tries the next fallback.
    HintsFull,
    /// The record has a void sibling: a write of a dead incarnation that is not in the set of writes at which the incarnation was frozen or
    /// closed.
    Void,
    /// The replica rejected a client's write because the coordinator used outdated layouts. The coordinator learns the new layout and
    /// retries.
    StaleLayout,
    /// The only copy of the key is damaged. A client can write the key again.
    Damaged,
    /// Too few replies prove that the key is missing. Carries the number of replies that did not count: they came from homes with
    /// incomplete replicas, whose "not found" proves nothing.
    Unproven(u32),
    /// The key is locked, or this node is not its primary. The door then runs the command in a round.
    Locked,
    /// The request needs another region, which has not answered; the text says which.
    Region(String),
    /// A strict bucket cannot serve the request now; the text says why.
    Strict(String),
    /// Too few members have confirmed an administrator's request.
    NoMajority,
    /// An administrator has lost access since this node admitted the request.
    AdminsChanged,
    /// The request reads or decides in a safe bucket, and no majority of the key's homes is in reach.
    Minority,
}

impl Reason {
    /// Whether the same request may succeed later or at another node.
    pub fn retryable(&self) -> bool {
        match self {
            Reason::Unavailable
            | Reason::Stale
            | Reason::Overloaded
            | Reason::Frozen
            | Reason::TooLate
            | Reason::Disk(_)
            | Reason::OutOfMemory(_)
            | Reason::WrongNode
            | Reason::HintsFull
            | Reason::Void
            | Reason::StaleLayout
            | Reason::Locked
            | Reason::Region(_)
            | Reason::Strict(_)
            | Reason::NoMajority
            | Reason::AdminsChanged
            | Reason::Minority
            | Reason::Unproven(_) => true,
            Reason::TooManySiblings(_)
            | Reason::SiblingsTooLarge(_)
            | Reason::ContextRequired
            | Reason::ValueTooLarge { .. }
            | Reason::Quota(_)
            | Reason::ConditionFailed
            | Reason::Damaged
            | Reason::Invalid(_)
            | Reason::WrongType
            | Reason::NoSum(_) => false,
        }
    }

    /// Returns the reason's code in metrics, logs and responses.
    pub fn as_str(&self) -> &'static str {
        match self {
            // These share one code, since clients handle them in the same way.
            Reason::Unavailable
            | Reason::Unproven(_)
            | Reason::Locked
            | Reason::NoMajority
            | Reason::AdminsChanged
            | Reason::Minority
            | Reason::Region(_)
            | Reason::Strict(_) => "unavailable",
            Reason::Stale => "stale",
            Reason::Overloaded => "overloaded",
            Reason::Frozen => "frozen",
            Reason::TooLate => "too_late",
            Reason::TooManySiblings(_) | Reason::SiblingsTooLarge(_) => "too_many_siblings",
            Reason::ContextRequired => "context_required",
            Reason::ValueTooLarge { .. } => "value_too_large",
            Reason::Disk(_) => "disk",
            Reason::OutOfMemory(_) => "out_of_memory",
            Reason::Quota(_) => "quota_reached",
            Reason::Invalid(_) | Reason::WrongType | Reason::NoSum(_) => "invalid",
            Reason::WrongNode => "unsuitable",
            Reason::ConditionFailed => "precondition_failed",
            Reason::HintsFull => "hints_full",
            Reason::Void => "void",
            Reason::StaleLayout => "stale_layout",
            Reason::Damaged => "damaged",
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reason::Unavailable => {
                write!(f, "too few nodes answered in time: try again, or use a lower quorum")
            }
            Reason::Unproven(nodes) => write!(
                f,
                "too few replies count: {nodes} came from nodes that are new or have lost data, whose \"not found\" does not count until they are refilled: try again, and see `gramme status` for what they are waiting for"
            ),
            Reason::NoMajority => write!(
                f,
                "users and settings need a majority of the members, and too few have confirmed in time: see `gramme status`, and try again"
            ),
            Reason::AdminsChanged => write!(f, "the administrators have just changed: try again"),
            Reason::Minority => write!(
                f,
                "too few of the nodes that store this key can be reached, and a request that depends on its value needs a majority of them: try again, and see `gramme status`"
            ),
            Reason::Locked => write!(f, "the key stayed locked by other commands: try again"),
            Reason::Stale => {
                write!(f, "no responding replica has seen what this session has seen: try again")
            }
            Reason::Overloaded => {
                write!(f, "this node is overloaded: try again later, or use another node")
            }
            Reason::Frozen => write!(
                f,
                "this node was frozen for a moment, perhaps because its machine is overloaded, and refuses the requests that queued up meanwhile: try again"
            ),
            Reason::TooLate => write!(f, "the request timed out before it was started: try again"),
            Reason::TooManySiblings(count) => write!(
                f,
                "the key has {count} siblings, as many as its bucket allows: read it, reconcile them, and write with that context"
            ),
            Reason::SiblingsTooLarge(count) => write!(
                f,
                "the key has {count} siblings, and with this one their total size would be more than its bucket allows, which is {SIBLING_BYTES_VALUES_MAX} times its value_bytes_max: read it, reconcile them, and write with that context"
            ),
            Reason::ContextRequired => {
                write!(
                    f,
                    "this bucket requires a context with every put and delete: read the key and send its Gramme-Context, or create a new key with If-None-Match: * (NX over Redis)"
                )
            }
            Reason::ValueTooLarge { bytes, max } => {
                write!(
                    f,
                    "the value has {bytes} bytes, but its bucket allows {max}: see value_bytes_max of the bucket"
                )
            }
            Reason::Disk(cause)
            | Reason::OutOfMemory(cause)
            | Reason::Quota(cause)
            | Reason::Region(cause)
            | Reason::Strict(cause) => write!(f, "{cause}"),
            Reason::Invalid(message) => write!(f, "{message}"),
            Reason::WrongType => {
                write!(f, "WRONGTYPE Operation against a key holding the wrong kind of value")
            }
            Reason::NoSum(no_sum) => write!(f, "{no_sum}"),
            Reason::WrongNode => write!(
                f,
                "this node is not serving requests, because it is not a member of the cluster or is stopping: use another node"
            ),
            Reason::ConditionFailed => {
                write!(f, "the key does not meet the condition: read it again before you retry")
            }
            Reason::Damaged => write!(
                f,
                "a stored record cannot be read, and there is no other copy of it: write its key again without a condition, or delete it, which replaces the record (`gramme repair status` names such keys); `gramme status` says if that is not enough"
            ),
            Reason::HintsFull => {
                write!(f, "this node's hint store is full: it has reached `storage.hints_mb`")
            }
            Reason::StaleLayout => {
                write!(f, "this node does not yet know the cluster's newest layout: try again")
            }
            Reason::Void => write!(
                f,
                "the key still shows a write that was never finished and that no other node has: try again, that node will discard it"
            ),
        }
    }
}
