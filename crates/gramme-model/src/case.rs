//! Counts how often the hard cases occur. A model that passes shows nothing about a case that it never reaches.

macro_rules! cases {
    ($($name:ident: $description:literal,)*) => {
        #[derive(Clone, Copy, Debug)]
        pub enum Case {
            $(#[doc = $description] $name,)*
        }

        impl Case {
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            pub fn description(self) -> &'static str {
                [$($description,)*][self as usize]
            }
        }
    };
}

cases! {
    Answered: "a run was answered",
    Unanswered: "a door crashed or gave up on a run",
    UnansweredTookEffect: "an unanswered run took effect",
    StoredReply: "a resent run got the reply of an earlier attempt",
    BelowFloor: "a late run was refused by its door's floor",
    ReleasedByDoor: "a door's own sync completed the majority",
    ConfirmedBySender: "a forwarded operation needed no probe",
    BuiltOnTentative: "a change built on an entry that was not chosen yet",
    BuiltOnUndecided: "a change of one partition built on an undecided round",
    CascadingAbort: "an abort removed a change that had built on the round",
    ChosenEntryAborted: "a chosen entry was aborted",
    CommittedBySuccessor: "a later term committed a round",
    AskedAboutForgotten: "a primary in doubt was told that a committed round is missing",
    Takeover: "a candidate adopted a log",
    TentativeDropped: "a home dropped the tentative end of its log for a new term",
    PrimaryFarBehind: "a new primary lacked entries that were already dropped",
    HomeFarBehind: "a home caught up by a snapshot",
    UnsyncedLost: "a crash lost entries",
    AllRestarted: "all nodes crashed at once",
    SloppyDuringTerm: "a sloppy write changed a serving primary's record",
    SloppyUnderLock: "it did so while a round held the key's lock",
    SloppyWithoutPrimary: "a sloppy write reached a majority that lacked a primary",
    PulledByProbe: "a home's acknowledgement changed a primary's record",
    WriteBack: "a primary logged a version before it showed it",
    JointTerm: "a term began in two layouts",
    LayoutRetired: "a layout was retired",
    DiskLost: "a node lost its disk",
    PromiseLost: "a home lost a promise that a candidate had counted",
    Rejoined: "a home voted again after it had lost its disk",
    QuorumOfAllHomes: "a takeover needed the promises of abstaining homes",
}

#[derive(Clone, Default)]
pub struct Coverage([u64; Case::ALL.len()]);

impl Coverage {
    pub fn count(&self, case: Case) -> u64 {
        self.0[case as usize]
    }

    pub fn add(&mut self, other: &Self) {
        for (sum, count) in self.0.iter_mut().zip(other.0) {
            *sum += count;
        }
    }

    pub(crate) fn note(&mut self, case: Case, is_reached: bool) {
        self.0[case as usize] += u64::from(is_reached);
    }
}
