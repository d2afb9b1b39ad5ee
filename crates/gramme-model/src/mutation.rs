//! The rules of the protocol, by what happens without them.

use clap::ValueEnum;

/// Drops one rule.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
#[value(rename_all = "PascalCase")]
pub enum Mutation {
    /// One home is a quorum
    NoMajority,
    /// A crash erases promises
    TermsOnlyInMemory,
    /// A candidate sends Recover before its own promise is on disk
    RecoverBeforeSync,
    /// A candidate adopts the longest log, whatever its term
    AdoptOldEntries,
    /// A candidate that is far behind adopts a log without the records
    ServeStaleRecords,
    /// A late Install of the installed term shortens the log
    InstallShortens,
    /// A home accepts an entry that is not the next
    AdoptGap,
    /// A home acknowledges entries before they are on disk
    AcknowledgeBeforeSync,
    /// A home applies the watermark of a term that it has not installed
    DoneWithoutTerm,
    /// A home writes tentative entries into its records
    WriteInPlace,
    /// Anti-entropy sees the primary's tentative values
    RepairSeesTentative,
    /// A home that is far behind takes the primary's ledger without the records
    SnapshotWithoutRecords,
    /// A read does not wait until the position that it has read is chosen
    ReplyBeforeChosen,
    /// A read of one partition does not confirm the term
    NoProbe,
    /// A sender confirms an operation without following the primary's term
    ConfirmByAnyDoor,
    /// A door completes a majority with the log of another term
    DoorIgnoresTerm,
    /// A round that only reads answers once it has all grants
    NoConfirmationOfReads,
    /// A round has no entry in a partition that it has only read
    NoEntryForReadKeys,
    /// An entry may use a later grant to the same attempt
    AnyGrant,
    /// Each partition commits its entry without the others
    CommitKeyByKey,
    /// A primary denies a round whose locks are from a later term than its own
    DenyInAnyTerm,
    /// A primary denies a round, but leaves it its locks
    DenyAndKeepLocks,
    /// A change takes effect without the undecided round that it has read from
    NoDependencies,
    /// A reply does not wait for the undecided rounds that it has read from
    ReplyBeforeDecision,
    /// A vote does not wait for the undecided rounds that its entry has read from
    VoteBeforeDecision,
    /// A vote waits for all earlier undecided rounds, also on other keys
    VoteInLogOrder,
    /// An abort leaves the locks on the values that it removes
    AbortAndKeepLocks,
    /// Answers do not wait until the last abort is chosen
    TrustTentativeAbort,
    /// A partition forgets a round as soon as its own commit is chosen
    ForgetAtOnce,
    /// A partition reports a commit that is not chosen yet
    ReportTentativeCommit,
    /// The anchor does not look for an earlier attempt of a run
    NoRunIds,
    /// The anchor accepts a run below its door's floor
    IgnoreFloor,
    /// A door takes a reply without an entry after it has resent the run
    UnloggedReplyAfterResend,
    /// The network may repeat the first send of a run
    RepeatFirstSend,
    /// A write that has read its key takes a new timestamp
    FreshTimestamp,
    /// A plain SET takes its timestamp from the clock alone
    TrustClock,
    /// A primary shows an unlogged version without logging it
    NoWriteBack,
    /// A command that reads and writes runs before the term is confirmed
    UpdateWithoutProbe,
    /// A plain SET runs before the term is confirmed
    SetWithoutProbe,
    /// A lock is granted before the term is confirmed
    LockWithoutProbe,
    /// A home answers a probe without the records that it has merged
    ProbeWithoutRecords,
    /// A home reports a count of merges that is not on disk yet
    CountBeforeSync,
    /// A sender confirms the term although the primary has not pulled its merges
    ConfirmDespiteMerges,
    /// A term needs a majority only in its newest layout
    OneLayout,
    /// Terms are ordered by their numbers alone
    TermsWithoutView,
    /// A layout is retired before a term is installed in both
    RetireEarly,
    /// A former home deletes its promise with its data
    LeaveForgetsPromise,
    /// A home that has lost its disk votes at once
    VoteAfterDiskLoss,
    /// A home that has lost its disk votes as soon as it has its records again
    VoteAfterRefill,
    /// A home that has lost its disk rejoins any term
    RefillForgetsPromises,
    /// A home that has lost its disk rejoins the highest term that it hears of
    RejoinSameTerm,
    /// A refill begins before the node has learned the newest layout
    RefillInOldView,
    /// A refill asks only one other home
    RefillFromOneHome,
    /// A home that has lost its disk answers a fill before it is refilled
    FillFromLostHome,
    /// Abstaining homes never count, even if all homes have promised
    AlwaysNeedVoters,
}

impl Mutation {
    pub fn all() -> &'static [Self] {
        Self::value_variants()
    }
}
