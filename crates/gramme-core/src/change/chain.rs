//! The committed layouts that a node knows, each linked to its parent by hash and proved by a certificate.

use super::Progress;
use crate::codec::{BadBytes, Reader, Writer};
use crate::gossip::{Entry, Name};
use crate::hlc::Stamp;
use crate::id::NodeId;
use crate::layout::{Layout, LayoutHash};
use crate::limits::CHAIN_MAX;
use crate::paxos::{BadCertificate, Certificate, Decree, Settled, read_certificate, write_certificate};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;

/// How a layout was committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A majority of the previous layout's members chose it.
    Chosen(Certificate),
    /// A majority of the members was permanently lost, and an administrator forced the layout, which begins a new lineage.
    Forced {
        /// The node at which the administrator forced it.
        by: NodeId,
    },
}

/// One link in the chain of layouts: a committed layout, with its number and how it was committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Link {
    pub decree: Decree,
    pub layout: Layout,
    pub cause: Cause,
}

impl Link {
    /// Returns the gossip entry that carries the link.
    pub fn entry(&self) -> (Name, Entry) {
        let mut w = Writer::new();
        match &self.cause {
            Cause::Chosen(certificate) => {
                w.u8(CHOSEN);
                write_certificate(&mut w, certificate);
            }
            Cause::Forced { by } => {
                w.u8(FORCED);
                w.u64(by.0);
            }
        }
        w.raw(&self.layout.encode());
        let entry = Entry { stamp: Stamp::default(), tie: 0, bytes: w.into_bytes() };
        (Name::Layout(self.decree, self.layout.hash()), entry)
    }

    /// Reads [`Link::entry`] back and checks that name, cause and layout belong together. It does not verify the
    /// certificate.
    pub fn read(name: &Name, entry: &Entry) -> Result<Link, BadBytes> {
        let Name::Layout(decree, hash) = name else { return Err(BadBytes::Malformed) };
        let mut r = Reader::new(&entry.bytes);
        let cause = match r.u8()? {
            CHOSEN => Cause::Chosen(read_certificate(&mut r)?),
            FORCED => Cause::Forced { by: NodeId(r.u64()?) },
            _ => return Err(BadBytes::Malformed),
        };
        let layout = Layout::decode(&entry.bytes[r.position()..])?;
        let agrees = match &cause {
            Cause::Chosen(certificate) => {
                (certificate.decree, certificate.hash, certificate.parent)
                    == (*decree, *hash, layout.parent())
            }
            Cause::Forced { .. } => decree.lineage > 0,
        };
        if !agrees || layout.hash() != *hash || layout.version() != decree.version {
            return Err(BadBytes::Malformed);
        }
        Ok(Link { decree: *decree, layout, cause })
    }
}

const CHOSEN: u8 = 1;
const FORCED: u8 = 2;

/// Why [`Chain::add`] refuses a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BadLink {
    /// This node does not yet know the layout that comes before the link.
    NoParent,
    /// The link's certificate does not prove that a majority chose the layout.
    Unproven(BadCertificate),
    /// This node knows another layout with the same number. That must never happen, and the node raises an alarm.
    Contradiction(Decree),
}

impl fmt::Display for BadLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BadLink::NoParent => write!(f, "the layout that it follows is not known here yet"),
            BadLink::Unproven(bad) => write!(f, "{bad}"),
            BadLink::Contradiction(decree) => write!(f, "two layouts exist for {decree}"),
        }
    }
}

/// All layouts that a node knows. Each is linked to its parent by the parent's hash.
#[derive(Clone, Debug)]
pub struct Chain {
    /// The number of the layout in the cluster file, with which every node begins.
    pub(super) first: Decree,
    known: BTreeMap<Decree, Arc<Layout>>,
    /// The numbers of the latest layout and its known ancestors, oldest first.
    line: Vec<Decree>,
    /// Set if two different layouts have the same number. The node then commits no further layouts.
    contradiction: Option<Decree>,
}

impl Chain {
    /// Returns a chain of one layout, the one in the cluster file.
    pub fn new(first: Arc<Layout>) -> Chain {
        let decree = Decree { lineage: 0, version: first.version() };
        let (known, line) = (BTreeMap::from([(decree, first)]), Vec::from([decree]));
        Chain { first: decree, known, line, contradiction: None }
    }

    /// Adds a link if it is valid, and returns whether it was new. Normally a node must know a layout's parent to accept it. There are two
    /// exceptions:
    ///
    /// - A node that knows only the first layout may receive a much later one, because no node remembers the layouts in between. It trusts
    ///   that layout, since its peers have proved that they belong to the cluster.
    /// - A node accepts an older layout if a known layout names it, by hash, as its parent.
    pub fn add(&mut self, link: &Link) -> Result<bool, BadLink> {
        if let Some(known) = self.known.get(&link.decree) {
            if known.hash() == link.layout.hash() {
                return Ok(false);
            }
            self.contradiction.get_or_insert(link.decree);
            return Err(BadLink::Contradiction(link.decree));
        }
        let hash = link.layout.parent();
        let parent = self.known.iter().rfind(|(_, layout)| layout.hash() == hash);
        match (&link.cause, parent) {
            (Cause::Chosen(certificate), Some((&decree, parent))) => {
                let members: Vec<NodeId> = parent.members().iter().map(|member| member.id).collect();
                certificate.verify(Settled { decree, hash }, &members).map_err(BadLink::Unproven)?;
            }
            (Cause::Forced { .. }, Some(_)) => {}
            (_, None) if self.known.len() == 1 && link.decree.version > CHAIN_MAX as u64 => {}
            (_, None) if self.known.values().any(|later| later.parent() == link.layout.hash()) => {}
            (_, None) => return Err(BadLink::NoParent),
        }
        self.known.insert(link.decree, Arc::new(link.layout.clone()));
        self.find_line();
        Ok(true)
    }

    fn find_line(&mut self) {
        let by_hash: BTreeMap<LayoutHash, Decree> =
            self.known.iter().map(|(&decree, layout)| (layout.hash(), decree)).collect();
        let mut line = Vec::new();
        let mut next = self.known.keys().next_back().copied();
        while let Some(decree) = next {
            line.push(decree);
            next = by_hash.get(&self.known[&decree].parent()).copied().filter(|&parent| parent < decree);
        }
        line.reverse();
        self.line = line;
    }

    /// Returns the latest layout, which will be the parent of the next commit.
    pub fn head(&self) -> (Decree, &Arc<Layout>) {
        let decree = *self.line.last().expect("a chain has a layout");
        (decree, &self.known[&decree])
    }

    /// Returns the number and the hash of the latest layout.
    pub fn settled(&self) -> Settled {
        let (decree, layout) = self.head();
        Settled { decree, hash: layout.hash() }
    }

    pub fn layout(&self, decree: Decree) -> Option<&Arc<Layout>> {
        self.known.get(&decree)
    }

    /// Returns the latest layout and its known ancestors, oldest first.
    pub fn line(&self) -> impl DoubleEndedIterator<Item = (Decree, &Arc<Layout>)> {
        self.line.iter().map(|decree| (*decree, &self.known[decree]))
    }

    /// Returns the nodes that some layout in the history declares permanently lost. No node waits for them.
    pub fn lost_nodes(&self) -> BTreeSet<NodeId> {
        let lost = self.line().flat_map(|(_, layout)| layout.lost().iter().copied());
        // An abort returns to an earlier version, and so undoes the declarations since then. A node therefore counts as lost only if the
        // latest layout still lists it as removed.
        lost.filter(|node| self.head().1.removed().contains(node)).collect()
    }

    /// Returns the number that two different layouts share, if any. That must never happen, and the node raises an alarm.
    pub fn contradiction(&self) -> Option<Decree> {
        self.contradiction
    }

    /// Forgets the layouts before `first`, which gossip has forgotten too.
    pub fn forget_before(&mut self, first: Decree) {
        self.known.retain(|decree, _| *decree >= first || self.line.last() == Some(decree));
        self.find_line();
    }

    /// If a node is removed, returns the number of the layout that removed it: the last one that did, since an earlier
    /// removal may have been undone.
    pub fn removed_at(&self, node: NodeId) -> Option<Decree> {
        let is_removed = |(_, layout): &(Decree, &Arc<Layout>)| layout.removed().contains(&node);
        self.line().rev().take_while(is_removed).last().map(|(decree, _)| decree)
    }

    /// Whether a node that is no longer a member has reported that it has handed over all its data; `None` if it is a member, or never was.
    pub fn has_handed_over(&self, node: NodeId, progress: Progress) -> Option<bool> {
        if self.head().1.member(node).is_some() {
            return None;
        }
        let (last, _) = self.known.iter().rfind(|(_, layout)| layout.member(node).is_some())?;
        Some(progress.emptied > *last)
    }

    /// Returns the layout to move to next, or the adopted layout if this node must not move yet. `is_settled` says whether all nodes read
    /// from the adopted layout.
    pub(super) fn next_target(&self, mine: Progress, is_settled: bool) -> Decree {
        let mut before = Decree::default();
        let mut jump_to = None;
        for (decree, layout) in self.line() {
            let is_immediate = layout.back_to() > 0 || !layout.lost().is_empty();
            let begins_lineage = decree.lineage > before.lineage;
            if decree > mine.adopted && (is_immediate || begins_lineage) {
                jump_to = Some(decree);
            }
            before = decree;
        }
        if let Some(decree) = jump_to {
            return decree;
        }
        let next = self.line().find(|(decree, _)| *decree > mine.adopted);
        match next {
            Some((decree, _)) if is_settled => decree,
            _ => mine.adopted,
        }
    }
}
