//! Limits the work and the memory of commands that run on a draft.
//!
//! A short command can demand a huge amount of both, for example by naming one large key many times. So commands charge their budget before
//! they do the work. Work is counted in *visits*: one for each element that a command touches. Once the budget is exceeded, the draft is
//! discarded and the client gets an error instead of the replies.

use super::{Change, Draft};
use gramme_core::collection::{Edit, EditOp, Elements};
use gramme_core::limits::{
    COMMAND_VISITS_MAX, DRAFT_BYTES_MAX, DRAFT_ELEMENTS_MAX, ELEMENT_MEMORY_BYTES, REPLY_BYTES_MAX,
    REPLY_ELEMENT_BYTES, RESULT_ELEMENTS_MAX, SCRIPT_MEMORY_BYTES_MAX, VISIT_BYTES,
};
use gramme_core::record::Content;
use gramme_wire::resp::Reply;
use std::cell::Cell;
use std::fmt;

pub struct Budget {
    visits_max: usize,
    reply_bytes_max: usize,
    write_bytes_max: usize,
    /// How many elements the commands may create. Each takes far more memory than bytes.
    new_elements_max: usize,
    /// The elements that the running command has visited.
    visits: Cell<usize>,
    /// The size of the replies of earlier commands.
    replied: Cell<usize>,
    /// The size of the running command's reply so far.
    gathered: Cell<usize>,
    exceeded: Cell<Option<Exceeded>>,
}

/// The limit that a command has exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exceeded {
    Visits(usize),
    ReplyBytes(usize),
    ResultElements(usize),
    Writes(usize),
    NewElements(usize),
}

impl Default for Budget {
    fn default() -> Budget {
        Budget {
            visits_max: COMMAND_VISITS_MAX,
            reply_bytes_max: REPLY_BYTES_MAX,
            write_bytes_max: DRAFT_BYTES_MAX,
            new_elements_max: DRAFT_ELEMENTS_MAX,
            visits: Cell::new(0),
            replied: Cell::new(0),
            gathered: Cell::new(0),
            exceeded: Cell::new(None),
        }
    }
}

impl Budget {
    /// Returns the budget for commands whose transaction already has `replied` bytes of replies. `buffer_bytes_max` further limits replies
    /// and writes on a node with little memory.
    pub fn new(buffer_bytes_max: usize, replied: usize) -> Budget {
        Budget {
            reply_bytes_max: buffer_bytes_max.min(REPLY_BYTES_MAX),
            write_bytes_max: buffer_bytes_max.min(DRAFT_BYTES_MAX),
            new_elements_max: (buffer_bytes_max / ELEMENT_MEMORY_BYTES * NEW_ELEMENTS_BUFFERS)
                .min(DRAFT_ELEMENTS_MAX),
            replied: Cell::new(replied),
            ..Budget::default()
        }
    }

    pub(crate) fn with_visits_max(self, visits_max: usize) -> Budget {
        Budget { visits_max, ..self }
    }

    /// Returns the budget of one command that a script calls.
    pub(crate) fn for_script_call(&self, visits_max: usize) -> Budget {
        let reply_bytes_max = SCRIPT_MEMORY_BYTES_MAX;
        let Budget { write_bytes_max, new_elements_max, .. } = *self;
        Budget { visits_max, reply_bytes_max, write_bytes_max, new_elements_max, ..Budget::default() }
    }

    pub(super) fn new_elements_memory_max(&self) -> u64 {
        (self.new_elements_max * ELEMENT_MEMORY_BYTES) as u64
    }

    pub fn reply_bytes_max(&self) -> usize {
        self.reply_bytes_max
    }

    /// Returns the cost, in visits, of one pass over a collection.
    pub(crate) fn cost(elements: &Elements) -> usize {
        elements.len() + elements.bytes() as usize / VISIT_BYTES
    }

    /// Charges for visiting this many elements.
    pub(crate) fn visit(&self, elements: usize) -> Result<(), Exceeded> {
        self.visits.set(self.visits.get().saturating_add(elements));
        self.require(self.visits.get() <= self.visits_max, Exceeded::Visits(self.visits_max))
    }

    pub(crate) fn visits_left(&self) -> usize {
        self.visits_max.saturating_sub(self.visits.get())
    }

    /// Checks the number of elements in a result that can outgrow its inputs, such as a union.
    pub(crate) fn check_result(&self, elements: usize) -> Result<(), Exceeded> {
        let max = RESULT_ELEMENTS_MAX.min(self.reply_bytes_max / REPLY_ELEMENT_BYTES);
        self.require(elements <= max, Exceeded::ResultElements(max))
    }

    /// Charges for a part of the reply that is being built.
    pub(crate) fn gather(&self, bytes: usize) -> Result<(), Exceeded> {
        self.gathered.set(self.gathered.get() + bytes);
        let fits = self.replied.get() + self.gathered.get() <= self.reply_bytes_max;
        self.require(fits, Exceeded::ReplyBytes(self.reply_bytes_max))
    }

    /// Ends a command whose complete reply has this size.
    pub(crate) fn finish_command(&self, reply_bytes: usize) {
        self.visits.set(0);
        self.gathered.set(0);
        self.replied.set(self.replied.get() + reply_bytes);
        _ = self.gather(0);
    }

    /// Returns the size of the replies of all commands that have ended.
    pub fn replied(&self) -> usize {
        self.replied.get()
    }

    /// Returns the first limit that was exceeded.
    pub fn exceeded(&self) -> Option<Exceeded> {
        self.exceeded.get()
    }

    fn require(&self, fits: bool, limit: Exceeded) -> Result<(), Exceeded> {
        if !fits && self.exceeded.get().is_none() {
            self.exceeded.set(Some(limit));
        }
        self.exceeded.get().map_or(Ok(()), Err)
    }
}

impl From<Exceeded> for Reply {
    fn from(limit: Exceeded) -> Reply {
        Reply::Unsupported(limit.to_string())
    }
}

impl fmt::Display for Exceeded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Exceeded::Visits(max) => {
                write!(
                    f,
                    "the command would visit more than {max} elements: use fewer keys, or a smaller range or count"
                )
            }
            Exceeded::ReplyBytes(max) => write!(
                f,
                "the reply would exceed {} MiB, counting {REPLY_ELEMENT_BYTES} bytes of overhead for each element: ask for less at once",
                max >> 20
            ),
            Exceeded::ResultElements(max) => {
                write!(f, "the result would have more than {max} elements: ask for fewer at once")
            }
            Exceeded::NewElements(max) => write!(
                f,
                "the writes would create more than {max} elements, for which this node lacks the memory: write less at once"
            ),
            Exceeded::Writes(max) => write!(
                f,
                "the writes would exceed {} MiB or {DRAFT_ELEMENTS_MAX} elements in total: write less at once",
                max >> 20
            ),
        }
    }
}

/// A buffer is an eighth of the node's memory, so two collections at their cap of a sixth fit.
const NEW_ELEMENTS_BUFFERS: usize = 3;

/// The size of a draft's pending writes.
#[derive(Clone, Copy, Default)]
pub(super) struct Pending {
    bytes: usize,
    elements: usize,
    new_elements: usize,
}

impl Draft<'_> {
    /// Returns the bytes of the values and elements that the commands have written so far.
    pub(crate) fn pending_bytes(&self) -> usize {
        self.pending.bytes
    }

    /// Charges for edits of a collection, before they are made.
    pub(crate) fn charge_edits(&mut self, edits: &[Edit]) -> Result<(), Exceeded> {
        let bytes = |edit: &Edit| match &edit.to {
            EditOp::Value(value) => edit.name.len() + value.len(),
            EditOp::Sum(_) | EditOp::Expire(_) => edit.name.len(),
            EditOp::Remove => 0,
        };
        self.budget.visit(edits.len())?;
        self.charge(edits.iter().map(bytes).sum(), edits.len())?;
        self.charge_new_elements(edits.iter().filter(|edit| matches!(edit.to, EditOp::Value(_))).count())
    }

    pub(super) fn charge_new_elements(&mut self, count: usize) -> Result<(), Exceeded> {
        self.pending.new_elements += count;
        let max = self.budget.new_elements_max;
        self.budget.require(self.pending.new_elements <= max, Exceeded::NewElements(max))
    }

    /// Charges for copying a collection. The copy shares its elements' bytes with the original.
    pub(super) fn charge_copy(&mut self, content: &Content) {
        if let Content::Elements(elements) = content {
            _ = self.charge(0, Budget::cost(elements));
        }
    }

    /// Accounts for a key's change that replaces an earlier one.
    pub(super) fn charge_replacement(&mut self, old: Option<&Change>, new_bytes: usize) {
        // The subtraction saturates, because the old change may have been charged to another client's budget.
        self.pending.bytes = self.pending.bytes.saturating_sub(old.map_or(0, Change::value_bytes));
        _ = self.charge(new_bytes, 0);
    }

    pub(super) fn charge_message(&mut self, bytes: usize) {
        _ = self.charge(bytes + size_of::<(bytes::Bytes, bytes::Bytes)>(), 0);
    }

    pub(super) fn charge(&mut self, bytes: usize, elements: usize) -> Result<(), Exceeded> {
        self.pending.bytes += bytes;
        self.pending.elements += elements;
        let max = self.budget.write_bytes_max;
        let fits = self.pending.bytes <= max && self.pending.elements <= DRAFT_ELEMENTS_MAX;
        self.budget.require(fits, Exceeded::Writes(max))
    }
}

impl Change {
    /// Returns the length of the string that the change writes.
    pub(super) fn value_bytes(&self) -> usize {
        if let Content::Value(value) = &self.sibling.content { value.len() } else { 0 }
    }
}
