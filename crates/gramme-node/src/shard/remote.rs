//! Sends requests to nodes of other regions, and says which regions a shard exchanges records with.
//!
//! Nodes of other regions are no peers: the failure detector, gossip and quorums know nothing of them. They are known by address only, and a
//! node that does not reply is avoided for a while.

use crate::env::Mono;
use crate::peers::refused;
use crate::request::Contact;
use crate::shard::Shard;
use crate::shard::state::{PendingCall, Remote};
use gramme_core::limits::{BULK_WAIT_MS, REGION_REQUEST_MS};
use gramme_core::region::LinkState;
use gramme_core::region::window::Transfer;
use gramme_core::{Key, PartitionId, RegionId};
use gramme_wire::{Failure, PeerReply, PeerRequest, Reason, RegionCall, RegionRequest};
use std::collections::BTreeSet;
use std::time::Duration;

impl Shard {
    pub(crate) fn region_id(&self) -> RegionId {
        self.options.layout.region_id()
    }

    /// Whether this cluster has ever been linked with a region.
    pub(crate) fn has_regions(&self) -> bool {
        !self.live.borrow().newest().regions().is_empty()
    }

    /// Returns a region's name, or its id if the layout does not have it.
    pub(crate) fn region_name(&self, region: RegionId) -> String {
        let live = self.live.borrow();
        live.newest().regions().get(region).map_or_else(|| region.to_string(), |region| region.name.clone())
    }

    /// The regions that the newest layout links.
    pub(crate) fn linked_regions(&self) -> Vec<RegionId> {
        self.live.borrow().newest().regions().linked().map(|region| region.id).collect()
    }

    /// How many other regions must confirm a write of this key, if the client has asked for `requested`.
    pub(crate) fn regions_needed(&self, key: &Key, requested: Option<u8>) -> usize {
        self.regions_needed_in(key.bucket(), requested)
    }

    pub(crate) fn regions_needed_in(&self, bucket: &str, requested: Option<u8>) -> usize {
        let linked = self.live.borrow().newest().regions().linked().count();
        if linked == 0 {
            0
        } else {
            linked.min(requested.unwrap_or_else(|| self.settings(bucket).regions).into())
        }
    }

    /// The regions that have one of these states in any live layout.
    fn regions_with(&self, states: &[LinkState]) -> BTreeSet<RegionId> {
        let live = self.live.borrow();
        let regions = live.layouts().flat_map(|(_, layout)| layout.regions().all());
        regions.filter(|region| states.contains(&region.state)).map(|region| region.id).collect()
    }

    /// The regions that must have seen a write before a home here may forget it.
    pub(crate) fn awaited_regions(&self) -> BTreeSet<RegionId> {
        self.regions_with(&[LinkState::Linked])
    }

    /// The regions that may have writes of this one, and may be linked now or later.
    pub(crate) fn current_regions(&self) -> BTreeSet<RegionId> {
        self.regions_with(&[LinkState::Linked, LinkState::Parked])
    }

    /// Whether this node exchanges records with a region. All live layouts must link it, including the one that reads use: then every
    /// member has adopted the link, and waits for the region before it forgets anything.
    pub(crate) fn is_linked(&self, region: RegionId) -> bool {
        let live = self.live.borrow();
        live.layouts().all(|(_, layout)| layout.regions().state(region) == Some(LinkState::Linked))
    }

    pub(crate) fn contact(&self, region: RegionId) -> Contact {
        self.regions.contacts().get(&region).cloned().unwrap_or_default()
    }

    /// The regions with which records flow: each side has linked the other, and can be reached.
    pub(crate) fn connected_regions(&self) -> Vec<RegionId> {
        let contacts = self.regions.contacts();
        let connected = contacts.iter().filter(|(_, contact)| contact.is_reachable && contact.has_linked);
        connected.map(|(&region, _)| region).filter(|&region| self.is_linked(region)).collect()
    }

    /// Whether another region is linked and reachable.
    pub fn reaches_region(&self, region: RegionId) -> bool {
        self.connected_regions().contains(&region)
    }

    /// How far another region is behind the writes that this shard has coordinated.
    pub(crate) fn region_lag(&self, region: RegionId) -> Duration {
        let (links, now) = (self.regions.links(), self.env.now());
        let to_region = links.iter().filter(|((other, _), _)| *other == region);
        let unpushed = to_region.filter_map(|(_, link)| Some(now.since(link.unpushed?.0)));
        unpushed.chain(self.regions.pushes.lag(region, now)).max().unwrap_or_default()
    }

    /// The homes of a partition in another region, best first.
    pub(crate) fn remote_homes(&self, region: RegionId, partition: PartitionId) -> Vec<Remote> {
        let contacts = self.regions.contacts();
        let description = contacts.get(&region).and_then(|contact| contact.description.as_ref());
        let addresses = description.into_iter().flat_map(|description| description.homes(partition));
        let mut homes: Vec<Remote> =
            addresses.map(|address| Remote { region, address: address.into() }).collect();
        let turn = self.regions.links().get(&(region, partition)).map_or(0, |link| link.turn);
        let count = homes.len().max(1);
        homes.rotate_left(turn % count);
        homes.sort_by_key(|home| self.is_avoided(&home.address));
        homes
    }

    fn is_avoided(&self, address: &str) -> bool {
        self.regions.remotes.is_avoided(address, self.env.now())
    }

    /// The home of a partition in another region to which this node pushes its writes.
    pub(crate) fn push_target(&self, region: RegionId, partition: PartitionId) -> Option<Remote> {
        let (live, contacts) = (self.live(), self.regions.contacts());
        let (description, members) = (contacts.get(&region)?.description.as_ref()?, live.reads().members());
        let position = members.partition_point(|member| member.id < self.id());
        match description.push_target(partition, position, members.len())? {
            address if self.is_avoided(address) => self.remote_home(region, partition),
            address => Some(Remote { region, address: address.into() }),
        }
    }

    /// The best home of a partition in another region.
    pub(crate) fn remote_home(&self, region: RegionId, partition: PartitionId) -> Option<Remote> {
        self.remote_homes(region, partition).into_iter().next()
    }

    /// Returns a partition that the same shard of a remote node owns as this one. A request about several partitions must be about those
    /// of one shard.
    pub(crate) fn remote_shard(&self, remote: &Remote, partition: PartitionId) -> PartitionId {
        let shards = self.regions.remotes.shards(remote);
        PartitionId(partition.0.checked_rem(shards.into()).unwrap_or(partition.0))
    }

    /// Sends a request to a node of another region, and returns its reply. A refusal, or no reply in time, is an error.
    pub(crate) async fn ask_region(
        &self,
        remote: &Remote,
        partition: PartitionId,
        request: RegionRequest,
    ) -> Result<PeerReply, Reason> {
        let deadline = self.env.now() + Duration::from_millis(REGION_REQUEST_MS);
        self.call_region(remote, partition, request, deadline).await.map_err(|failure| failure.reason)
    }

    /// Like [`Self::ask_region`], with a deadline. Also says whether a request that has failed may have been served. A request for a page
    /// has no deadline: it times out once no data arrives.
    pub(crate) async fn call_region(
        &self,
        remote: &Remote,
        partition: PartitionId,
        request: RegionRequest,
        deadline: Mono,
    ) -> Result<PeerReply, Failure> {
        let reply_may_be_bulk = matches!(
            request,
            RegionRequest::Pull { .. } | RegionRequest::PullMore { .. } | RegionRequest::Fetch { .. }
        );
        let call =
            RegionCall { from: self.region_id(), to: remote.region, reply_to: self.own_address(), request };
        let message = self.routes.new_message(partition, PeerRequest::Region(Box::new(call)), deadline);
        let guard = self.regions.remotes.register(message.correlation);
        let reply = match self.env.send_to_region(&remote.address, message) {
            true if reply_may_be_bulk => self.wait_while_receiving(remote, &guard.call).await,
            true => self.wait_until(deadline, &guard.call.replied, || guard.call.reply.take()).await,
            false => Some(refused(Reason::WrongNode)),
        };
        self.regions.remotes.note_reply(remote, reply.as_ref(), self.env.now());
        match reply {
            Some(PeerReply::Refused { failure }) => Err(*failure),
            reply => reply.ok_or_else(|| Failure::maybe_applied(Reason::Unavailable)),
        }
    }

    /// Waits for a reply as long as bulk data keeps arriving from its sender. On a slow link, asking again would only add to the queue.
    async fn wait_while_receiving(&self, remote: &Remote, call: &PendingCall) -> Option<PeerReply> {
        let env = &self.env;
        for _ in 0..BULK_WAIT_MS / REGION_REQUEST_MS {
            let (bytes, until) =
                (env.bulk_bytes_from(&remote.address), env.now() + Duration::from_millis(REGION_REQUEST_MS));
            let reply = self.wait_until(until, &call.replied, || call.reply.take()).await;
            if reply.is_some() || env.bulk_bytes_from(&remote.address) == bytes {
                return reply;
            }
        }
        None
    }

    /// Describes a transfer to or from a region that ends now.
    pub(crate) fn transfer(&self, region: RegionId, size: u64, began: Mono) -> Transfer {
        let round_trip =
            self.regions.contacts().get(&region).map_or(Duration::ZERO, |contact| contact.round_trip);
        Transfer { size, began: began.0, ended: self.env.now().0, round_trip: round_trip.as_nanos() as u64 }
    }

    /// The address at which other regions reach this node.
    fn own_address(&self) -> String {
        let in_layout = || self.live().member(self.id()).map(|member| member.address.clone());
        let advertised = Some(self.options.fact.address.clone()).filter(|address| !address.is_empty());
        advertised.or_else(in_layout).unwrap_or_default()
    }
}
