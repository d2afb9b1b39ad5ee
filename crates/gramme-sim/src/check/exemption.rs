//! Every exemption from a rule has a name. A checker asks for it only once it has found what would otherwise be a violation, so the counts
//! show how often each is needed. One that no campaign needs should be deleted.

use std::cell::RefCell;
use std::collections::BTreeMap;

macro_rules! exemptions {
    ($($(#[$doc:meta])* $variant:ident => $name:literal,)*) => {
        /// A reason why something that breaks a rule is not a violation.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Exemption {
            $($(#[$doc])* $variant,)*
        }

        impl Exemption {
            pub const ALL: &[Exemption] = &[$(Exemption::$variant,)*];

            pub fn name(self) -> &'static str {
                match self {
                    $(Exemption::$variant => $name,)*
                }
            }

            /// The event under which a run counts this exemption.
            pub fn event(self) -> &'static str {
                match self {
                    $(Exemption::$variant => concat!("excused: ", $name),)*
                }
            }
        }
    };
}

exemptions! {
    /// A home that has lost a row without a trace still counts in quorums, so requests for that key may miss writes until it is repaired.
    SilentLoss => "silent loss",
    /// The only copy of a row is damaged, and no node knows its key. Repairs and ring changes wait until a client reads it.
    UnknownDamagedKey => "unknown damaged key",
    /// A former home of a strict bucket cannot remove a damaged row, since its engine cannot read the row's key either.
    UnremovableRow => "unreadable row at a former home",
    /// A damaged row has a replaced value, which its node cannot read.
    DamagedRow => "replaced value in a damaged row",
    /// One voter of a strict bucket has started on an old copy of its disk while another was down, and the write is newer than that copy.
    MajorityForgot => "majority forgot",
    /// Only the disk or the node that was lost had the write.
    LostOnlyCopy => "only copy lost",
    /// A write with W=1 has rotted before any other disk had it.
    OnlyCopyRotted => "only copy rotted",
    /// A node that was declared lost still runs, and uses its old ring.
    LostCoordinator => "lost coordinator",
    /// A write that a home with a lost disk has acknowledged is left only in a hint store.
    OnlyInHints => "only in hints",
    /// A buffered write reached no disk before its homes stopped.
    BufferedLost => "buffered write lost",
    /// Some homes have acknowledged a buffered write, and then stopped or could not sync it.
    BufferedForgotten => "buffered write forgotten",
    /// A write was retried, or forwarded to a second coordinator, and only one of its copies was removed.
    TwoCoordinators => "two coordinators",
    /// A client has added a field in two clusters that became regions only later, and removed it in one.
    UnlinkedRetry => "retry in an unlinked region",
    /// A retry has arrived after its key forgot the request id, through a delete or many later writes.
    LateRetry => "late retry",
    /// Two primaries have stored the same change of a counter or a collection. Readers merge the copies.
    ChangeStoredTwice => "change stored twice",
    /// The clocks were so wrong that a counter forgot a request id.
    ForgottenRequestId => "request id forgotten",
    /// Two coordinators have each checked a condition: in different regions, after a data loss, or during a fault if the bucket is
    /// eventual or the quorum below a majority.
    ConditionAtTwoNodes => "condition at two nodes",
    /// A replaced tombstone is stored again, because its clock covers a write that its successor did not know.
    ReturnedTombstone => "tombstone returned",
    /// One region has a tombstone that another has replaced, until their next audit.
    RegionTombstone => "tombstone of another region",
    /// A parked region has missed a removal, and changed the key.
    Parking => "removal undone by parking",
    /// Homes remove a tombstone beside a value at different times, so listings may disagree.
    TombstoneBesideValue => "tombstone beside a value",
    /// Homes differ, since only reads repair them and a cache hides a lost row.
    HomesDiffer => "homes differ",
    /// Seen clocks differ, since anti-entropy is off or cannot get past a damaged page.
    SeenClocksDiffer => "seen clocks differ",
    /// Tombstones or holes remain, after data loss, with a clock that was set back, for a feed, or without anti-entropy.
    TombstonesRemain => "tombstones remain",
    /// With wrong clocks, for a feed, or without anti-entropy, expired values may remain or go at any time.
    ExpiredValuesRemain => "expired values remain",
    /// A node has found its own clock wrong, and set it back.
    ClockSetBack => "clock set back",
    /// A machine whose clocks were paused has accepted a write before it learned of the pause.
    PausedClock => "paused clock",
    /// Of two strings that were written closer together than the clock skew, the older has won.
    ClockSkew => "clock skew",
    /// A watch has missed a write, since its home may not be among the homes that have it.
    WatchAtOtherHome => "watch at another home",
    /// A command has missed a write of which it could reach no copy.
    OutOfReach => "write out of reach",
    /// A command has missed a write that began later, across a one-way cut.
    AcrossOneWayCut => "write across a one-way cut",
    /// A write was concurrent with another one, and one of the two could not reach the other.
    ConflictWhileApart => "conflict while apart",
    /// A write that failed has taken effect after a later one.
    LateWrite => "failed write applied late",
    /// A plain SET was accepted without a majority of its key's homes, and has taken effect only when it reached one.
    SloppySet => "sloppy SET",
    /// A transaction that failed is partly applied, in a run with eventual buckets, weaker writes, regions or lost data.
    TornTransaction => "torn transaction",
    /// A conversion to a strict bucket writes every key anew, so it aborts a transaction whose WATCH came before it.
    AbortedByConversion => "aborted by conversion",
    /// Nobody can know whether an executor has published a script's messages before it died, and they must not be published twice.
    PublishInDoubt => "publish in doubt",
    /// Elements are missing that pops without a reply may have taken.
    PopWithoutReply => "pop without a reply",
    /// So many increments were uncertain that only the bounds of their sum were checked.
    TooManyUncertain => "too many uncertain increments",
    /// Another change of a hash has carried a field past its removal.
    CarriedPastFlush => "carried past a flush",
    /// A removal that failed has hidden a write from a later one, although it had reached a single home.
    AfterFailedFlush => "after a failed flush",
    /// A node died while it delivered a job, or put it back.
    JobDoubled => "job doubled by a death",
}

/// How often each exemption has applied in a run.
#[derive(Debug, Default)]
pub struct Excuses(RefCell<BTreeMap<Exemption, u64>>);

impl Excuses {
    /// Returns `applies`, and counts the exemption if it does.
    pub fn grant(&self, exemption: Exemption, applies: bool) -> bool {
        self.grant_many(exemption, applies.into());
        applies
    }

    pub fn grant_many(&self, exemption: Exemption, count: usize) {
        if count > 0 {
            *self.0.borrow_mut().entry(exemption).or_default() += count as u64;
        }
    }

    /// Returns the events to count, and starts again from zero.
    pub fn take_events(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        self.0.take().into_iter().map(|(exemption, count)| (exemption.event(), count))
    }
}

/// Returns the count of every exemption among the events of some runs, by name.
pub fn counts(events: &BTreeMap<&'static str, u64>) -> BTreeMap<&'static str, u64> {
    let count =
        |exemption: &Exemption| (exemption.name(), events.get(exemption.event()).copied().unwrap_or(0));
    Exemption::ALL.iter().map(count).collect()
}
