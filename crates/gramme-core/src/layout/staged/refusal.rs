//! Why a change cannot be staged.

use super::CLUSTER;
use crate::id::NodeId;
use crate::layout::BadLayout;
use crate::limits::{MEMBER_TEXT_BYTES_MAX, STAGED_MAX};
use crate::region::BadRegion;
use alloc::string::String;
use core::fmt;

/// Why a change cannot be staged, or why staged changes cannot be planned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BadChange {
    /// The node is neither a member nor staged to join.
    Unknown(NodeId),
    /// The node was removed, and a removed node never comes back.
    Removed(NodeId),
    /// The node is a member already.
    AlreadyMember {
        node: NodeId,
        name: String,
    },
    /// The node would replace itself.
    ReplacesItself(NodeId),
    /// Fewer than N members would be left.
    TooFew {
        /// How many would be left.
        members: usize,
        /// The replication factor.
        n: usize,
    },
    Region(BadRegion),
    /// N would grow beyond the number of members.
    TooManyCopies {
        members: usize,
        n: usize,
    },
    /// Two staged changes bring in the same new member: a join and a replacement, or two replacements.
    JoinsTwice {
        name: String,
    },
    /// The weight is 0.
    NoWeight(NodeId),
    /// A name or an address is empty, or a text is longer than [`MEMBER_TEXT_BYTES_MAX`].
    Text(&'static str),
    /// The joining member's id differs from that of the node for which the join is staged.
    OtherId(NodeId),
    /// The staging node's system clock is behind: a change with a later stamp is already staged for the same node and aspect.
    Late(NodeId),
    /// [`STAGED_MAX`] changes are already staged.
    Full,
    /// The members cannot form a layout for another reason.
    Layout(BadLayout),
}

impl fmt::Display for BadChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BadChange::Unknown(node) => {
                write!(f, "node {node} is not a member of this cluster, and is not staged to join")
            }
            BadChange::Removed(node) => write!(
                f,
                "node {node} was removed from this cluster and cannot come back: give it an empty data directory and a new node.id, and start it with --join again"
            ),
            BadChange::AlreadyMember { node, name } => {
                write!(f, "node {node} is already a member of this cluster, as {name}")
            }
            BadChange::ReplacesItself(node) => {
                write!(f, "node {node} cannot replace itself: name the new node by its own id")
            }
            BadChange::TooFew { members, n } => write!(
                f,
                "this would leave {members} members, but each partition needs {n} copies on distinct members: stage a join first, or replace the node"
            ),
            BadChange::Region(bad) => write!(f, "{bad}"),
            BadChange::TooManyCopies { members, n } => write!(
                f,
                "{n} copies need {n} members, but there would be only {members}: stage more joins first"
            ),
            BadChange::JoinsTwice { name } => write!(
                f,
                "{name} is already staged to join, or to replace another node: clear the staged changes, and stage it again"
            ),
            BadChange::NoWeight(node) => {
                write!(f, "the weight of node {node} cannot be 0: use 1 or more, or stage its leave")
            }
            BadChange::Text(field) => {
                write!(
                    f,
                    "the {field} of the new member is not valid: use 1 to {MEMBER_TEXT_BYTES_MAX} bytes"
                )
            }
            BadChange::OtherId(node) => write!(f, "a join of node {node} must name that node's own id"),
            BadChange::Late(CLUSTER) => write!(
                f,
                "a later change of N is already staged: this node's clock is behind, correct it and try again"
            ),
            BadChange::Late(node) => write!(
                f,
                "a later change of node {node} is already staged: this node's clock is behind, correct it and try again"
            ),
            BadChange::Full => {
                write!(f, "{STAGED_MAX} changes are staged, which is the maximum: commit or clear them first")
            }
            BadChange::Layout(bad) => write!(f, "{bad}"),
        }
    }
}

impl core::error::Error for BadChange {}
