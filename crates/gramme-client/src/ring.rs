//! The client's copy of the ring, which maps keys to their homes. Sending a request straight to a home saves the hop that any other node
//! would need (section 6.4 of the paper). `learn.rs` fetches the ring. This code reads no clock: callers pass the time.
//!
//! The ring is only an optimization. If it is stale, the node forwards the request, and the response is the same.
//!
//! Invariant: a member is used as a home only after it has responded at its address with its own id. The addresses that nodes advertise to
//! each other may lead elsewhere from the client's network.

use gramme_core::Key;
use gramme_core::ring::partition_of;
use serde_json::Value as Json;
use std::time::{Duration, Instant};

/// The ring; empty until a node has sent it.
#[derive(Debug, Default)]
pub(crate) struct Ring {
    /// Whether the client fetches the ring at all.
    pub(crate) is_enabled: bool,
    /// The ETag of the ring response.
    pub(crate) tag: Option<String>,
    members: Vec<Member>,
    /// Each partition's homes in order, as indexes into `members`.
    homes: Vec<Vec<usize>>,
    /// When the client last fetched the ring.
    asked: Option<Instant>,
    /// When the next fetch is due; `None` before the client's first call.
    due: Option<Instant>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Member {
    id: String,
    base: String,
    met: Verified,
}

/// Whether a member has responded at its address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verified {
    Never,
    /// The member has responded before, but a call to it has failed since.
    Lost,
    Now,
}

impl Ring {
    pub(crate) fn new(is_enabled: bool) -> Ring {
        Ring { is_enabled, ..Ring::default() }
    }

    /// Returns whether this call should also fetch the ring, and if so schedules the next fetch. A client's first call never fetches it,
    /// because many programs make only one call.
    pub(crate) fn is_due(&mut self, now: Instant) -> bool {
        let is_due = self.is_enabled && self.due.is_some_and(|due| now >= due);
        if is_due {
            self.asked = Some(now);
            self.due = Some(now + REFRESH_INTERVAL);
        }
        self.due.get_or_insert(now);
        is_due
    }

    /// Schedules an early fetch, because a call has shown that the ring may be stale.
    pub(crate) fn mark_stale(&mut self) {
        if let (Some(asked), Some(due)) = (self.asked, self.due) {
            self.due = Some(due.min(asked + REFRESH_INTERVAL_MIN));
        }
    }

    /// Replaces the ring with a node's response. `base_url` returns a member's address as the client uses it, or `None` if it is unusable
    /// from here. If the response is no ring, the ring is empty, and the client uses any node.
    pub(crate) fn update(
        &mut self,
        response: &Json,
        tag: Option<String>,
        base_url: impl Fn(&str) -> Option<String>,
    ) {
        let before = std::mem::take(&mut self.members);
        let member = |json: &Json| {
            let id = json["id"].as_str()?.to_string();
            let base = json["http"].as_str().and_then(&base_url).unwrap_or_default();
            let known = before.iter().find(|known| known.id == id && known.base == base);
            let met = known.map_or(Verified::Never, |known| known.met);
            Some(Member { id, base, met })
        };
        let read = || {
            let members = response["members"].as_array()?.iter().map(member).collect::<Option<Vec<_>>>()?;
            let index = |index: &Json| index.as_u64().map(|at| at as usize).filter(|at| *at < members.len());
            let indexes = |homes: &Json| homes.as_array()?.iter().map(index).collect::<Option<Vec<_>>>();
            let homes = response["homes"].as_array()?.iter().map(indexes).collect::<Option<Vec<_>>>()?;
            homes.len().is_power_of_two().then_some((members, homes))
        };
        (self.members, self.homes) = read().unwrap_or_default();
        self.tag = tag.filter(|_| !self.homes.is_empty());
    }

    /// Returns the addresses of all members.
    pub(crate) fn bases(&self) -> Vec<String> {
        self.members.iter().map(|member| member.base.clone()).collect()
    }

    /// Returns the addresses of the members that need to be verified.
    pub(crate) fn unverified(&self) -> Vec<String> {
        let unverified =
            self.members.iter().filter(|member| member.met != Verified::Now && !member.base.is_empty());
        unverified.map(|member| member.base.clone()).collect()
    }

    /// Records that the node with this id responded at this address.
    pub(crate) fn verify(&mut self, base: &str, id: &str) {
        for member in self.members.iter_mut().filter(|member| member.base == base) {
            member.met = if member.id == id { Verified::Now } else { Verified::Never };
        }
    }

    /// Records that a call to this address failed. The client prefers the other homes until the member responds to a ring request.
    pub(crate) fn lost(&mut self, base: &str) {
        let is_affected = |member: &&mut Member| member.base == base && member.met == Verified::Now;
        self.members.iter_mut().filter(is_affected).for_each(|member| member.met = Verified::Lost);
        self.mark_stale();
    }

    /// Records which node coordinated a write that was sent to this address. If another node did, the addressed node is no longer a home of
    /// the key, so the ring is stale.
    pub(crate) fn coordinated(&mut self, base: &str, id: &str) {
        if self
            .members
            .iter()
            .any(|member| member.met == Verified::Now && member.base == base && member.id != id)
        {
            self.mark_stale();
        }
    }

    /// Returns the addresses of all verified members.
    pub(crate) fn verified(&self) -> Vec<String> {
        self.members
            .iter()
            .filter(|member| member.met == Verified::Now)
            .map(|member| member.base.clone())
            .collect()
    }

    /// Returns the address of a verified member.
    pub(crate) fn address_of(&self, id: &str) -> Option<&str> {
        self.members
            .iter()
            .find(|member| member.met == Verified::Now && member.id == id)
            .map(|member| &*member.base)
    }

    /// Returns the addresses of a key's responsive homes, in ring order. If all of them have failed, returns them anyway. Otherwise every
    /// call would fall back to the first known node, and flood it.
    pub(crate) fn homes(&self, key: &Key) -> Vec<String> {
        if self.homes.is_empty() {
            return Vec::new();
        }
        let homes = &self.homes[usize::from(partition_of(key, self.homes.len()).0)];
        let homes_in = |state| {
            let homes = homes.iter().map(|&at| &self.members[at]).filter(move |home| home.met == state);
            homes.map(|home| home.base.clone()).collect::<Vec<_>>()
        };
        let responsive = homes_in(Verified::Now);
        if responsive.is_empty() { homes_in(Verified::Lost) } else { responsive }
    }
}

/// How long the client uses a ring before it fetches it again.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// The minimum time between two fetches.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn ring_json() -> Json {
        let member = |id: &str| json!({ "id": id, "http": format!("{id}:1"), "resp": null });
        json!({
            "version": 1, "partitions": 4,
            "members": [member("a"), member("b"), member("c")],
            "homes": [[0, 1], [0, 1], [0, 1], [2, 1]],
        })
    }

    fn ring() -> Ring {
        let mut ring = Ring::new(true);
        ring.update(&ring_json(), Some("tag".into()), |http| Some(http.to_string()));
        ring
    }

    fn key() -> Key {
        Key::new("carts", b"ann").unwrap()
    }

    #[test]
    fn a_home_counts_once_it_has_answered_with_its_own_id_and_until_a_call_to_it_fails() {
        let mut ring = ring();
        assert_eq!(partition_of(&key(), 256).0, 233, "as docs/http-ring.md says");
        assert!(ring.homes(&key()).is_empty() && ring.unverified().len() == 3);
        ring.verify("b:1", "b");
        ring.verify("c:1", "another");
        assert_eq!(ring.homes(&key()), ["b:1"]);
        ring.verify("c:1", "c");
        assert_eq!(
            (ring.homes(&key()), ring.address_of("c")),
            (vec!["c:1".into(), "b:1".into()], Some("c:1"))
        );
        ring.update(&ring_json(), Some("next".into()), |http| Some(http.to_string()));
        assert_eq!(ring.homes(&key()), ["c:1", "b:1"], "a new ring does not forget who has answered");
        ring.lost("c:1");
        assert_eq!(ring.homes(&key()), ["b:1"]);
        ring.lost("b:1");
        assert_eq!(ring.homes(&key()), ["c:1", "b:1"], "all are better than a node that is no home");
        ring.verify("c:1", "another");
        assert_eq!(ring.homes(&key()), ["b:1"]);
    }

    #[test]
    fn a_client_asks_every_ten_seconds_and_at_most_once_a_second_if_it_doubts() {
        let (mut ring, start) = (ring(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        assert!(!ring.is_due(at(0)), "a program that makes one call needs no ring");
        assert!(ring.is_due(at(1)) && !ring.is_due(at(9_000)) && ring.is_due(at(10_001)));
        ring.mark_stale();
        assert!(!ring.is_due(at(11_000)) && ring.is_due(at(11_001)) && !ring.is_due(at(12_001)));
        assert!(!Ring::new(false).is_due(at(0)) && !Ring::new(false).is_due(at(60_000)));
    }

    #[test]
    fn a_write_that_another_node_coordinated_is_a_reason_to_ask() {
        let (mut ring, now) = (ring(), Instant::now());
        ring.is_due(now);
        ring.is_due(now);
        ring.verify("a:1", "a");
        ring.coordinated("a:1", "a");
        ring.coordinated("balancer:1", "b");
        assert!(!ring.is_due(now + REFRESH_INTERVAL_MIN));
        ring.coordinated("a:1", "b");
        assert!(ring.is_due(now + REFRESH_INTERVAL_MIN));
    }

    #[test]
    fn what_a_stranger_tells_is_no_ring() {
        let nowhere = json!({ "members": [{ "id": "a", "name": "n1" }], "homes": [[0]] });
        let odd = json!({ "members": [{ "id": "a", "http": "a:1" }], "homes": [[0], [0], [0]] });
        let beyond = json!({ "members": [{ "id": "a", "http": "a:1" }], "homes": [[1]] });
        for response in [nowhere, odd, beyond, json!({ "detail": "no" }), Json::Null] {
            let mut ring = ring();
            ring.verify("a:1", "a");
            ring.update(&response, Some("tag".into()), |http| Some(http.to_string()));
            assert!(ring.homes(&key()).is_empty() && ring.unverified().is_empty(), "{response}");
        }
    }
}
