//! Where keys live: partitions, their layouts, and the terms that count majorities in them.

use crate::set::Set;
use std::fmt;

pub(crate) type Node = usize;
pub(crate) type Partition = usize;
pub(crate) type Key = usize;

pub(crate) const MAX_NODES: usize = 5;
pub(crate) const PARTITIONS: usize = 3;
const KEYS_PER_PARTITION: usize = 2;
pub(crate) const KEYS: usize = PARTITIONS * KEYS_PER_PARTITION;

pub(crate) fn partition_of(key: Key) -> Partition {
    key / KEYS_PER_PARTITION
}

pub(crate) fn keys_of(partition: Partition) -> Set {
    (partition * KEYS_PER_PARTITION..(partition + 1) * KEYS_PER_PARTITION).collect()
}

/// Which layouts of a partition are live: in view 2k only layout k, and in view 2k + 1 layouts k and k + 1.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct View(pub(crate) usize);

impl View {
    pub(crate) fn is_joint(self) -> bool {
        self.0 % 2 == 1
    }
}

/// The view comes first in the order, so a home that has promised a term refuses all terms of older views.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Term {
    pub(crate) view: View,
    pub(crate) number: u32,
    pub(crate) owner: Node,
}

impl fmt::Debug for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "v{}.{}.n{}", self.view.0, self.number, self.owner)
    }
}

/// The layouts that the members have agreed on for one partition. Nodes learn the current view late.
pub(crate) struct Ring {
    pub(crate) layouts: Vec<Set>,
    pub(crate) view: View,
}

impl Ring {
    /// The homes in each live layout, oldest first.
    pub(crate) fn live(&self, view: View) -> &[Set] {
        &self.layouts[view.0 / 2..=view.0.div_ceil(2)]
    }

    pub(crate) fn newest(&self, view: View) -> Set {
        self.layouts[view.0.div_ceil(2)]
    }

    pub(crate) fn homes(&self, view: View) -> Set {
        self.layouts[view.0 / 2] | self.newest(view)
    }
}

pub(crate) fn is_majority(nodes: Set, layout: Set) -> bool {
    (nodes & layout).len() > layout.len() / 2
}
