//! One home in the walk over caches. It takes the same steps as a node's replica.

use gramme_core::bucket::Evict;
use gramme_core::cache::{self, CacheFrontier, CacheFrontiers, Outline, Stale};
use gramme_core::reclaim::{Admission, Settling, admit, reclaimable, strip_clock};
use gramme_core::record::checksum;
use gramme_core::{
    Content, Context, Dot, Frontier, Incarnation, NodeId, Record, RequestId, Seen, Sibling, Stamp,
};

pub(super) const KEYS: usize = 3;

#[derive(Debug, Default)]
pub(super) struct Home {
    pub(super) records: [Record; KEYS],
    pub(super) seen: Seen,
    pub(super) reclaim: Frontier,
    pub(super) caches: CacheFrontiers,
    /// Below this, a purge may have removed values.
    purged: Frontier,
    settling: Settling,
    /// Values that have expired by this time are dead.
    pub(super) past_ms: u64,
    policy: Evict,
    last_dot: Dot,
}

#[derive(Clone)]
pub(super) struct Session {
    pub(super) sender: usize,
    pub(super) next_key: usize,
    pub(super) receiver_seen: Seen,
    sender_seen: Seen,
    /// The frontier with which the records count as sent.
    pub(super) frontier: Frontier,
    /// Present if the receiver must purge.
    pub(super) cache: Option<CacheFrontier>,
    is_void: bool,
}

impl Home {
    pub(super) fn new(number: usize, policy: Evict) -> Home {
        Home { policy, last_dot: Dot::new(Incarnation(number as u64 + 1), 0), ..Home::default() }
    }

    pub(super) fn frontier(&self) -> Frontier {
        self.caches.joined_with(BUCKET, &self.reclaim, || self.policy)
    }

    /// Returns a tombstone with the next dot.
    fn mint(&mut self, stamp: Stamp) -> Sibling {
        self.last_dot.n += 1;
        self.seen.add(self.last_dot);
        let request = RequestId(u128::from(self.last_dot.incarnation.0 << 32 | self.last_dot.n));
        Sibling::tombstone(self.last_dot, stamp, request, NodeId(1))
    }

    fn store(&mut self, key: usize, record: Record) {
        self.records[key] = strip_clock(record, &self.records[key], &self.reclaim, 1);
    }

    pub(super) fn write(&mut self, key: usize, content: Content, stamp: Stamp, ttl_ms: u64) -> Dot {
        let sibling = Sibling { checksum: checksum(&content), content, ttl_ms, ..self.mint(stamp) };
        self.store(key, self.records[key].put(&Context::from_record(&self.records[key], None), sibling));
        self.last_dot
    }

    /// Replaces the expired values of a key with a tombstone. Returns whether there were any.
    pub(super) fn expire(&mut self, key: usize) -> bool {
        let Some((expired, stamp)) = self.records[key].expired(self.past_ms) else { return false };
        let tombstone = self.mint(stamp);
        self.store(key, self.records[key].put(&expired, tombstone));
        true
    }

    fn evict(&mut self, record: &Record, dots: &[Dot]) -> Record {
        cache::evict(record, dots, self.mint(Stamp::default()))
    }

    /// Returns whether anything of the record was merged.
    pub(super) fn merge<'s>(
        &mut self,
        key: usize,
        incoming: &Record,
        sender_frontier: &Frontier,
        sessions: impl Iterator<Item = &'s mut Session>,
    ) -> bool {
        let (local, frontier) = (&self.records[key], self.frontier());
        let Admission::Join(admitted) = admit(local, incoming, &frontier, sender_frontier, self.past_ms)
        else {
            return false;
        };
        for session in sessions {
            session.is_void |= session
                .cache
                .as_ref()
                .is_some_and(|source| source.is_undone_by(&admitted, local, sender_frontier, self.past_ms));
        }
        let (joined, cut_off) = (
            local.join(&admitted),
            cache::evicted_on_arrival(&admitted, local, &frontier, sender_frontier, self.past_ms),
        );
        incoming.siblings().iter().for_each(|sibling| _ = self.seen.add(sibling.dot));
        let joined = if cut_off.is_empty() { joined } else { self.evict(&joined, &cut_off) };
        self.store(key, joined);
        true
    }

    /// Removes every tombstone that this home has seen whole, whatever the others have seen. Returns their number.
    pub(super) fn forget(&mut self, now_ms: u64) -> u64 {
        let allowed = CacheFrontier { frontier: self.seen.bases(), cutoff_ms: now_ms };
        let removed = self.remove_below(&allowed.frontier);
        if removed > 0 {
            self.caches.advance(BUCKET, &allowed);
        }
        removed
    }

    pub(super) fn settle(&mut self, all: Frontier, any: Frontier) {
        self.reclaim = self.reclaim.join(&self.settling.settle(all, any).unwrap_or_default());
        self.caches = self.caches.beyond(&self.reclaim);
        self.remove_below(&self.frontier());
    }

    fn remove_below(&mut self, frontier: &Frontier) -> u64 {
        self.records
            .iter_mut()
            .filter(|record| reclaimable(record, frontier, self.past_ms))
            .map(std::mem::take)
            .count() as u64
    }

    pub(super) fn begin_session(&self, sender: usize, receiver_seen: &Seen) -> Session {
        let caches = self.caches.beyond(&receiver_seen.bases());
        Session {
            sender,
            next_key: 0,
            receiver_seen: receiver_seen.clone(),
            sender_seen: self.seen.clone(),
            frontier: caches.joined_with(BUCKET, &self.reclaim, || self.policy),
            cache: caches.get(BUCKET).cloned(),
            is_void: false,
        }
    }

    /// Returns whether the session counts.
    pub(super) fn end_session(&mut self, session: Session) -> bool {
        if !session.is_void {
            session.cache.iter().for_each(|cache| _ = self.caches.advance(BUCKET, cache));
            self.seen.join(&session.sender_seen);
        }
        !session.is_void
    }

    /// Returns whether the record has changed.
    pub(super) fn purge(&mut self, key: usize, theirs: &Outline, cache: &CacheFrontier) -> bool {
        let (mine, frontier) = (self.records[key].clone(), cache.joined_with(&Frontier::none(), self.policy));
        self.records[key] = match cache::stale(&mine, theirs, &frontier, self.past_ms) {
            Stale::Nothing => return false,
            Stale::Forgotten(rest) => rest,
            Stale::CutOff(dots) => self.evict(&mine, &dots),
        };
        self.purged = self.purged.join(&cache.frontier);
        true
    }

    /// Returns the writes that this home can vouch for, by a record or by its cutoff. Between a purge and the adoption of its frontier it
    /// has neither, so a read needs a quorum that includes a home which was present.
    pub(super) fn vouched(&self) -> Frontier {
        if self.frontier().reaches(&self.purged) { self.frontier() } else { self.reclaim.clone() }
    }

    pub(super) fn purge_after_read(&mut self, key: usize, theirs: &Outline, frontier: &Frontier) {
        let is_unseen = |cache: &CacheFrontier| !self.seen.bases().reaches(&cache.frontier);
        if let Some(cache) = CacheFrontier::from_joined(frontier).filter(is_unseen) {
            self.purge(key, theirs, &cache);
        }
    }
}

const BUCKET: &str = "pages";
