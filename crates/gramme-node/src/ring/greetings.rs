//! Keeps in touch with other regions. Every second, shard 0 of each node greets one node of each region that it knows of. The greeting
//! measures the link, and exchanges whatever differs: the regions' descriptions, bucket settings and users.
//!
//! A region that is greeted by an unknown one stores that region's description. Gossip spreads it, and `gramme status` shows that the
//! region asks to be linked.

use crate::env::{Fact, Mono};
use crate::heal::regions::reply;
use crate::request::{Contact, Contacts, Health};
use crate::ring::{Membership, stage, strict_regions};
use crate::shard::Layer;
use crate::shard::state::Remote;
use crate::timeouts::Timeouts;
use bytes::Bytes;
use gramme_core::RegionId;
use gramme_core::gossip::{Entry, Name, NodeFact};
use gramme_core::layout::Member;
use gramme_core::limits::GREET_MS;
use gramme_core::region::{Description, LinkState, Region, Regions};
use gramme_wire::{Greeting, Message, PeerReply, Reason, RegionReply, RegionRequest, Versions};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The state of the greetings to one region.
#[derive(Default)]
struct Greeter {
    contact: Contact,
    /// The digest of [`Contact::description`].
    digest: u64,
    /// The last node that has answered, and when.
    answered: Option<(Rc<str>, Mono)>,
    /// How many greetings have been due since then. None is due while this node is paused.
    unanswered: u32,
    refused_at: Mono,
    /// The digest of the description that the region has of this one.
    known: u64,
    greetings: usize,
    settings_sent_at: Option<Mono>,
}

type Greeters = Rc<RefCell<BTreeMap<RegionId, Greeter>>>;

/// Greets all other regions, forever.
pub(crate) async fn run_loop(node: Membership) {
    let greeters = Greeters::default();
    loop {
        greeters.borrow_mut().values_mut().for_each(Greeter::count_greeting);
        share_contacts(&node, &greeters);
        strict_regions::follow(&node);
        let (_, head) = stage::head(&node);
        let regions = head.regions().current().cloned().chain(third_regions(&node, head.regions()));
        for region in regions.filter(|_| !node.is_leaving()) {
            let greeters = greeters.clone();
            node.spawn("greet", async move |node| greet(&node, &greeters, &region).await);
        }
        node.sleep_with_jitter(GREET_MS).await;
    }
}

/// Returns the regions that only other regions have linked. A plan can link one only once it has its description.
fn third_regions(node: &Membership, own: &Regions) -> impl Iterator<Item = Region> + use<> {
    let descriptions = Vec::from_iter(
        node.connected_regions().into_iter().filter_map(|region| node.contact(region).description),
    );
    let linked = descriptions.iter().flat_map(|description| description.regions.linked());
    let unknown = linked.filter(|third| third.id != node.region_id() && own.get(third.id).is_none());
    BTreeMap::from_iter(unknown.map(|third| (third.id, third.clone()))).into_values()
}

async fn greet(node: &Membership, greeters: &Greeters, region: &Region) {
    let (own, began) = (own_description(node), node.env.now());
    let (remote, request) = {
        let mut greeters = greeters.borrow_mut();
        let greeter = greeters.entry(region.id).or_default();
        let Some(address) = greeter.next_address(region, began) else { return };
        let description = (greeter.known != Description::digest(&own)).then_some(own);
        (Remote { region: region.id, address }, RegionRequest::Greet { known: greeter.digest, description })
    };
    let greeting = match node.ask_region(&remote, Message::NO_PARTITION, request).await {
        Ok(PeerReply::Region(answer)) => match *answer {
            RegionReply::Greeted(greeting) => greeting,
            _ => return,
        },
        Err(Reason::Invalid(refusal)) => {
            let now = node.env.now();
            return greeters.borrow_mut().entry(region.id).or_default().note_refusal(refusal, now);
        }
        _ => return,
    };
    if let Some(description) = greeting.description.clone() {
        // An invalid description is ignored, so the region is never connected.
        _ = store_description(node, region.id, description);
    }
    let has_other_settings =
        node.is_linked(region.id) && greeting.is_linked && greeting.settings != settings_digest(node);
    let should_send = {
        let mut greeters = greeters.borrow_mut();
        let greeter = greeters.entry(region.id).or_default();
        greeter.note_answer(node, &remote, &greeting, began);
        has_other_settings && greeter.may_send_settings(began)
    };
    share_contacts(node, greeters);
    if should_send {
        // If this fails, a later greeting shows the difference again.
        _ = node.ask_region(&remote, Message::NO_PARTITION, settings(node)).await;
    }
}

impl Greeter {
    /// Returns the address of the node that answered the last greeting, or else the next address of the region.
    fn next_address(&mut self, region: &Region, now: Mono) -> Option<Rc<str>> {
        let is_recent = |(_, at): &&(Rc<str>, Mono)| now.since(*at) < Duration::from_millis(GREET_MS * 3 / 2);
        if let Some((address, _)) = self.answered.as_ref().filter(is_recent) {
            return Some(address.clone());
        }
        let described = self.contact.description.iter().flat_map(|description| description.addresses());
        let mut addresses: Vec<&String> = described.chain(&region.addresses).collect();
        addresses.sort();
        addresses.dedup();
        self.greetings += 1;
        addresses.get(self.greetings.checked_rem(addresses.len())?).map(|address| address.as_str().into())
    }

    fn note_answer(&mut self, node: &Membership, remote: &Remote, greeting: &Greeting, began: Mono) {
        let (now, contact) = (node.env.now(), &mut self.contact);
        if !contact.is_reachable || contact.has_linked != greeting.is_linked {
            contact.since = now;
        }
        (contact.is_reachable, contact.has_linked, contact.refusal) = (true, greeting.is_linked, None);
        (contact.round_trip, contact.members_up) = (now.since(began), greeting.members_up);
        let own_ms = node.env.time_ms().saturating_sub(contact.round_trip.as_millis() as u64 / 2);
        contact.clock_ahead_ms = greeting.time_ms.wrapping_sub(own_ms) as i64;
        (self.answered, self.known) = (Some((remote.address.clone(), now)), greeting.known);
        self.unanswered = 0;
    }

    fn count_greeting(&mut self) {
        self.unanswered = self.unanswered.saturating_add(1);
    }

    fn note_refusal(&mut self, refusal: String, now: Mono) {
        (self.contact.refusal, self.refused_at) = (Some(refusal), now);
    }

    /// Forgets an answer or a refusal that the region has not repeated for a while.
    fn expire(&mut self, now: Mono, timeouts: Timeouts) {
        let is_old = |at: Mono| now.since(at) > timeouts.region_silence();
        let answered_at = self.answered.as_ref().map(|(_, at)| *at).unwrap_or_default();
        if self.contact.is_reachable && is_old(answered_at) && self.unanswered >= UNANSWERED_MIN {
            (self.contact.is_reachable, self.contact.since) = (false, answered_at);
        }
        self.contact.refusal.take_if(|_| is_old(self.refused_at));
    }

    fn may_send_settings(&mut self, now: Mono) -> bool {
        let is_due = self.settings_sent_at.is_none_or(|at| now.since(at) > SETTINGS_PAUSE);
        self.settings_sent_at = if is_due { Some(now) } else { self.settings_sent_at };
        is_due
    }
}

/// Brings the contacts up to date with gossip and with the time, and gives them to all shards.
fn share_contacts(node: &Membership, greeters: &Greeters) {
    let (mut greeters, now, (_, head)) = (greeters.borrow_mut(), node.env.now(), stage::head(node));
    for (name, entry) in node.cluster.known().entries() {
        let Name::Region(region) = name else { continue };
        let (greeter, digest) = (greeters.entry(*region).or_default(), Description::digest(&entry.bytes));
        if std::mem::replace(&mut greeter.digest, digest) != digest {
            greeter.contact.description = Description::decode(&entry.bytes).ok().map(Arc::new);
        }
    }
    greeters.retain(|&region, _| head.regions().state(region) != Some(LinkState::Removed));
    greeters.values_mut().for_each(|greeter| greeter.expire(now, node.timeouts()));
    let contacts: Arc<Contacts> =
        Arc::new(greeters.iter().map(|(&id, greeter)| (id, greeter.contact.clone())).collect());
    node.env.notify_shards(Fact::Regions(contacts.clone()));
    node.regions.set_contacts(contacts);
}

/// Answers a greeting.
pub(crate) fn answer(
    node: &Membership,
    from: RegionId,
    known: u64,
    description: Option<Bytes>,
) -> Result<PeerReply, Reason> {
    let refuse = |text: &str| Err(Reason::Invalid(text.to_string()));
    if stage::head(node).1.regions().state(from) == Some(LinkState::Removed) {
        return refuse("it has removed this region for good");
    }
    description.map(|description| store_description(node, from, description)).transpose()?;
    let own = own_description(node);
    let stored = node.cluster.known().get(&Name::Region(from)).map(|entry| Description::digest(&entry.bytes));
    let members_up =
        node.layout().members().iter().filter(|member| node.health(member.id) != Health::Down).count();
    Ok(reply(RegionReply::Greeted(Greeting {
        known: stored.unwrap_or(0),
        description: (known != Description::digest(&own)).then_some(own),
        is_linked: node.is_linked(from),
        settings: settings_digest(node),
        time_ms: node.env.time_ms(),
        members_up: members_up as u32,
    })))
}

/// Stores and gossips another region's description. One with an older layout comes from a node that lags, or from a region that was restored
/// from old disks, so it counts only after a while.
fn store_description(node: &Membership, region: RegionId, bytes: Bytes) -> Result<(), Reason> {
    let description = Description::decode(&bytes).ok().filter(|description| description.id == region);
    let description =
        description.ok_or_else(|| Reason::Invalid("it cannot read this region's description".to_string()))?;
    let (theirs, ours) = (description.partitions(), node.layout().partitions());
    if theirs != ours {
        return Err(Reason::Invalid(format!(
            "it has {ours} partitions and this region has {theirs}: create the new region with `gramme cluster init --of`"
        )));
    }
    let (name, known) = (Name::Region(region), node.cluster.known());
    let is_better = |entry: &Entry| {
        let is_newer =
            Description::decode(&entry.bytes).is_ok_and(|stored| stored.decree > description.decree);
        entry.bytes == bytes
            || is_newer && node.env.time_ms() < entry.stamp.ms().saturating_add(OLDER_AFTER_MS)
    };
    if !known.get(&name).is_some_and(is_better) {
        let stamp = node.stamp_after(known.get(&name).map(|entry| entry.stamp).unwrap_or_default());
        node.cluster.enqueue(name, Entry { stamp, tie: node.id().0, bytes: Bytes::copy_from_slice(&bytes) });
    }
    Ok(())
}

fn own_description(node: &Membership) -> Bytes {
    let (known, (decree, head)) = (node.cluster.known(), stage::head(node));
    let address = |member: &Member| {
        let fact = known.get(&Name::Node(member.id)).and_then(|entry| NodeFact::read(entry).ok());
        let advertised = fact.map(|fact| fact.address).filter(|address| !address.is_empty());
        advertised.unwrap_or_else(|| member.address.clone())
    };
    let mut description =
        Description::new((node.region_id(), decree), &node.layout(), head.regions().clone(), address);
    description.strict = head.strict_buckets().clone();
    description.encode()
}

fn settings_digest(node: &Membership) -> u64 {
    node.buckets.borrow().digest() ^ node.cluster.known().users_digest()
}

fn settings(node: &Membership) -> RegionRequest {
    let (buckets, known) = (node.buckets.borrow(), node.cluster.known());
    let users = known.entries().filter(|(name, _)| matches!(name, Name::User(_)));
    RegionRequest::Settings(Versions {
        buckets: buckets.facts().map(|(name, fact)| (name.to_owned(), fact.clone())).collect(),
        entries: users.map(|(name, entry)| (name.clone(), entry.clone())).collect(),
    })
}

/// The shortest time between two messages with settings to one region.
const SETTINGS_PAUSE: Duration = Duration::from_secs(3);
/// How long a region's description must have been unchanged before one with an older layout replaces it, in milliseconds.
const OLDER_AFTER_MS: u64 = 60_000;
/// So many greetings are due within any [`Timeouts::region_silence`], unless this node is paused.
const UNANSWERED_MIN: u32 = 3;

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a region is still reachable so many seconds and greetings after its last answer.
    fn is_reachable_after(seconds: u64, greetings: u32, timeout_factor: u32) -> bool {
        let mut greeter = Greeter::default();
        greeter.contact.is_reachable = true;
        (0..greetings).for_each(|_| greeter.count_greeting());
        greeter.expire(Mono(0) + Duration::from_secs(seconds), Timeouts::times(timeout_factor));
        greeter.contact.is_reachable
    }

    /// Such a node used to fail the writes that wait for another region.
    #[test]
    fn a_node_that_was_paused_does_not_take_a_region_for_unreachable() {
        assert!(is_reachable_after(60, 1, 1));
        assert!(!is_reachable_after(5, 5, 1));
    }

    #[test]
    fn longer_timeouts_give_a_region_as_long_as_a_member() {
        assert!(is_reachable_after(14, 14, 10));
        assert!(!is_reachable_after(16, 16, 10));
    }

    #[test]
    fn a_refusal_does_not_hide_a_later_network_partition() {
        let (mut greeter, refused_at) = (Greeter::default(), Mono(1));
        greeter.note_refusal("it is new".to_string(), refused_at);
        greeter.expire(refused_at + Duration::from_millis(GREET_MS), Timeouts::default());
        assert!(greeter.contact.refusal.is_some());

        let silence = Timeouts::default().region_silence();
        greeter.expire(refused_at + silence + Duration::from_millis(1), Timeouts::default());
        assert_eq!(greeter.contact, Contact::default());
    }
}
