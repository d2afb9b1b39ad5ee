//! `gramme cluster resize`: stages the joins, leaves and zones that turn the members into a list of names, and commits them. It derives all
//! from the cluster's present state, so it can be repeated after any interruption.

use super::follow::Follow;
use clap::Args;
use gramme_api::layout::{Committed, Layouts};
use gramme_api::plan::Plan;
use gramme_api::requests::RingChange;
use gramme_api::status::Status;
use gramme_cli::api::{Responses, parse};
use gramme_cli::failure::Failure;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{print_json, print_text, remark};
use gramme_client::Client;
use gramme_core::layout::staged::CLUSTER;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

#[derive(Args)]
#[command(
    after_help = "Example:\n  gramme cluster resize --to n1,n2,n3,n4,n5 --wait\n\nNew nodes must be asking to join. Members move to the zones in their settings. It is safe to interrupt and repeat."
)]
pub(super) struct Resize {
    /// The names of all nodes that are to be members
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', required = true)]
    pub(super) to: Vec<String>,
    /// Also raise the number of copies to this, or to the number of members if that is lower
    #[arg(long, value_name = "N")]
    pub(super) copies: Option<u8>,
    /// Wait until the data has moved; and before, for a running change, and up to five minutes for nodes that are missing
    #[arg(long)]
    pub(super) wait: bool,
    /// Print the changes as JSON, and no progress
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) nodes: Nodes,
}

/// A change, the id of its node, and what it does in words.
type Described = (RingChange, String, String);

/// The nodes that respond, by id, each with the zone in its settings if it is a member.
type Zones = BTreeMap<String, Option<String>>;

/// Why a resize cannot begin.
#[derive(Debug, PartialEq)]
enum Obstacle {
    Passing(String),
    Lasting(String),
}

impl Resize {
    pub(super) fn run(self) -> Result<(), Failure> {
        self.nodes.clone().with_client(|client| async move {
            let descriptions = self.resize(&client).await?;
            match self.json {
                true => print_json(&json!({ "changes": descriptions })),
                false if descriptions.is_empty() => print_text("nothing to change"),
                false => Ok(()),
            }
        })
    }

    /// Returns what it has changed, in words.
    pub(super) async fn resize(&self, client: &Client) -> Result<Vec<String>, Failure> {
        let changes = self.await_changes(client).await?;
        for (change, ..) in &changes {
            client.stage(&json!(change)).await?;
        }
        let descriptions = Vec::from_iter(changes.into_iter().map(|(.., description)| description));
        if !descriptions.is_empty() {
            let plan: Plan = parse(&client.plan().await?)?;
            let committed = parse(&client.commit(&plan.hash, false).await?)?;
            if !self.json {
                print_text(&format!("committed: {}", descriptions.join(", ")))?;
            }
            if self.wait {
                self.follow(client, &committed).await?;
            }
        }
        Ok(descriptions)
    }

    async fn await_changes(&self, client: &Client) -> Result<Vec<Described>, Failure> {
        let (mut give_up_at, mut reported) = (Instant::now() + PATIENCE, String::new());
        loop {
            let (ring, status): (Layouts, Status) =
                (parse(&client.layout().await?)?, parse(&client.status().await?)?);
            if self.wait && is_changing(&ring) {
                self.follow(client, &Committed { layouts: vec![ring.head] }).await?;
                give_up_at = Instant::now() + PATIENCE;
                continue;
            }
            let zones = running_nodes(client, &ring).await;
            match self.changes(&ring, &status, &zones) {
                Ok(changes) => return Ok(changes),
                Err(Obstacle::Passing(reason)) if self.wait && Instant::now() < give_up_at => {
                    if !self.json && reason != reported {
                        remark(&format!("waiting: {reason}"));
                    }
                    reported = reason;
                }
                Err(Obstacle::Passing(reason) | Obstacle::Lasting(reason)) => {
                    return Err(Failure::failed(format!("nothing was changed: {reason}")));
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn changes(&self, ring: &Layouts, status: &Status, zones: &Zones) -> Result<Vec<Described>, Obstacle> {
        if is_changing(ring) || !ring.is_member || ring.head.hash != status.layout.hash {
            return Err(Obstacle::Passing(
                "the ring is changing: add --wait, or repeat this later".to_owned(),
            ));
        }
        let (staying, leaving): (Vec<_>, Vec<_>) =
            status.members.iter().partition(|member| self.to.contains(&member.name));
        let mut changes = Vec::from_iter(
            leaving
                .iter()
                .map(|node| (RingChange::leave(&node.id), node.id.clone(), format!("{} leaves", node.name))),
        );
        let mut members = staying.len() as u64;
        for name in BTreeSet::from_iter(&self.to) {
            if let Some(member) = staying.iter().find(|member| member.name == *name) {
                changes.extend(
                    zones.get(&member.id).and_then(Option::as_ref).filter(|zone| **zone != member.zone).map(
                        |zone| {
                            let change = RingChange::Zone { node: member.id.clone(), zone: zone.clone() };
                            (change, member.id.clone(), format!("{name} moves to the zone {zone}"))
                        },
                    ),
                );
                continue;
            }
            // A pod that has lost its volume asks again under another id.
            let asking =
                ring.joining.iter().filter(|node| node.name == *name && zones.contains_key(&node.node));
            let node = asking
                .min_by_key(|node| node.age_ms)
                .ok_or_else(|| Obstacle::Passing(format!("{name} does not ask to join")))?;
            changes.push((RingChange::join(&node.node), node.node.clone(), format!("{name} joins")));
            members += 1;
        }
        if members < status.layout.n {
            return Err(Obstacle::Lasting(format!(
                "{members} members cannot keep {} copies: list more nodes",
                status.layout.n
            )));
        }
        let copies = self.copies.map_or(0, u64::from).min(members);
        if copies > status.layout.n {
            let change = RingChange::Copies { n: copies as usize };
            changes.push((change, CLUSTER.to_string(), format!("N rises to {copies}")));
        }
        if let Some(down) = status.members.iter().find(|member| !member.is_self && !member.connected) {
            return Err(Obstacle::Passing(format!("{} is down: start it, or replace it", down.name)));
        }
        match ring
            .staged
            .iter()
            .find(|staged| !changes.is_empty() && changes.iter().all(|(_, id, _)| *id != staged.node))
        {
            Some(other) => Err(Obstacle::Lasting(format!(
                "a change of {} is staged: commit it, or run `gramme cluster clear`",
                other.name
            ))),
            None => Ok(changes),
        }
    }

    /// Fails if a removed node has stopped too early, so that nobody deletes it.
    async fn follow(&self, client: &Client, committed: &Committed) -> Result<(), Failure> {
        let completion = Follow::begin(committed, self.json).until_done(client).await;
        match completion.silent.is_empty() {
            true if self.json => Ok(()),
            true => print_text(&completion.summary()),
            false => Err(Failure::failed(completion.summary())),
        }
    }
}

async fn running_nodes(client: &Client, ring: &Layouts) -> Zones {
    let members = Responses::<Status>::parse(client.statuses().await).nodes;
    let mut zones = Zones::from_iter(members.into_iter().map(|Status { node, .. }| (node.id, node.zone)));
    for asking in &ring.joining {
        if client.layout_of(&asking.http).await.is_ok_and(|own| own["node"] == *asking.node) {
            zones.insert(asking.node.clone(), None);
        }
    }
    zones
}

fn is_changing(ring: &Layouts) -> bool {
    ring.is_member && (ring.changing || ring.waiting > 0 || !ring.leaving.is_empty())
}

const PATIENCE: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
