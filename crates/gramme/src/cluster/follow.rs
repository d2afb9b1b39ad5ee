//! Polls all nodes until a ring change is complete. Nodes that do not respond are skipped: the others know whether the change has to wait
//! for them.

use gramme_api::layout::{Committed, LayoutNumber, Layouts, Progress};
use gramme_api::transfers::TransferSummary;
use gramme_cli::api::Responses;
use gramme_cli::progress::Steps;
use gramme_cli::ring_change::{describe_change, fetch_transfers, is_done};
use gramme_client::Client;
use std::collections::BTreeSet;
use std::time::Duration;

/// Tracks the progress of one ring change.
pub(super) struct Follow {
    /// The committed layouts, in order.
    versions: Vec<LayoutNumber>,
    /// The hash of the last of them.
    hash: String,
    steps: Steps,
}

impl Follow {
    /// Starts tracking a change. With `quiet`, nothing is printed.
    pub(super) fn begin(committed: &Committed, quiet: bool) -> Follow {
        let versions = committed.layouts.iter().map(|layout| layout.number).collect();
        let hash = committed.layouts.last().map(|layout| layout.hash.clone()).unwrap_or_default();
        Follow { versions, hash, steps: Steps::begin(PROGRESS_MAX, quiet) }
    }

    /// Waits until all members read from the last layout, and the removed nodes have handed over their data.
    pub(super) async fn until_done(mut self, client: &Client) -> Completion {
        let mut silent_polls = 0;
        loop {
            let (layouts, transfers) = tokio::join!(client.layouts(), fetch_transfers(client));
            let layouts = without_other_regions(Responses::<Layouts>::parse(layouts).nodes, &self.hash);
            let is_done = is_done(&layouts, self.versions.last().copied().unwrap_or_default());
            let (busy, silent) = leaving(&layouts);
            silent_polls = if is_done && busy.is_empty() { silent_polls + 1 } else { 0 };
            if silent_polls > 0 && (silent.is_empty() || silent_polls >= SILENT_POLLS_MAX) {
                let gone = layouts.iter().filter(|layout| layout.is_gone);
                let gone = gone.map(|layout| layout.name.clone()).collect();
                return Completion { took: self.steps.end(), gone, silent };
            }
            let message = layouts.iter().find_map(|layout| describe_change(layout, &transfers));
            let message = message.unwrap_or_else(|| match busy.is_empty() && silent.is_empty() {
                true if layouts.is_empty() => {
                    "no node answers: check them, or name others with --node".to_string()
                }
                true => "not all nodes know of the change yet".to_string(),
                false => {
                    let names: Vec<String> = busy.into_iter().chain(silent).collect();
                    format!("{} still hands over what it has", names.join(", "))
                }
            });
            self.steps.at(total_progress(&layouts, &transfers, &self.versions), &message);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Stop waiting for a removed node once it has not responded to this many polls in a row.
const SILENT_POLLS_MAX: u32 = 10;

/// The result of a ring change.
pub(super) struct Completion {
    pub(super) took: Duration,
    /// Removed nodes that have handed over everything.
    pub(super) gone: Vec<String>,
    /// Removed nodes that do not respond, and may still have data to hand over.
    pub(super) silent: Vec<String>,
}

impl Completion {
    /// Describes how long the change took, and which machines can be stopped.
    pub(super) fn summary(&self) -> String {
        let mut text = format!("done after {:.1} s", self.took.as_secs_f64());
        for name in &self.gone {
            text.push_str(&format!("\n{name} has handed over all its data: it may be stopped"));
        }
        for name in &self.silent {
            text.push_str(&format!(
                "\n{name} does not answer, and has not handed over all its data: start it again, or declare it lost with `gramme cluster leave {name} --lost`"
            ));
        }
        text
    }
}

/// Drops the members of other clusters, which the command may have been given too. `hash` is that of the committed layout.
fn without_other_regions(mut layouts: Vec<Layouts>, hash: &str) -> Vec<Layouts> {
    let informed = layouts.iter().filter(|layout| layout.head.hash == hash);
    let own: BTreeSet<String> =
        informed.flat_map(|layout| &layout.progress).map(|entry| entry.address.node.clone()).collect();
    layouts.retain(|layout| {
        own.is_empty() || own.contains(&layout.node) || layout.head.hash == hash || !layout.is_member
    });
    layouts
}

/// Returns the removed nodes that are still handing over data: those that respond, and those that do not.
fn leaving(layouts: &[Layouts]) -> (Vec<String>, Vec<String>) {
    let members = layouts.iter().filter(|layout| layout.is_member);
    let all: BTreeSet<String> =
        members.flat_map(|layout| &layout.leaving).map(|node| node.name.clone()).collect();
    all.into_iter().partition(|name| layouts.iter().any(|layout| layout.name == *name))
}

/// Returns the combined progress of all members, from 0 to [`PROGRESS_MAX`]. Receiving data is nearly all of the work.
fn total_progress(layouts: &[Layouts], transfers: &[TransferSummary], versions: &[LayoutNumber]) -> u64 {
    let (mut done, mut total) = (0.0, 0.0);
    for layout in layouts.iter().filter(|layout| layout.is_member) {
        let own = transfers.iter().find(|transfer| transfer.node == layout.node);
        let progress = layout.progress.iter().find(|entry| entry.address.node == layout.node);
        for version in versions {
            total += 1.0;
            done += progress.map_or(0.0, |progress| node_progress(progress, own, *version));
        }
    }
    if total > 0.0 { (done / total * PROGRESS_MAX as f64) as u64 } else { 0 }
}

/// Returns one node's progress towards one layout, from 0 to 1.
fn node_progress(progress: &Progress, transfers: Option<&TransferSummary>, version: LayoutNumber) -> f64 {
    if progress.reads >= version {
        1.0
    } else if progress.filled >= version {
        0.95
    } else if progress.adopted >= version {
        let (received, pending) = transfers.map_or((0, 0), |transfer| (transfer.arrived, transfer.incoming));
        0.05 + 0.9 * received as f64 / (received + pending).max(1) as f64
    } else {
        0.0
    }
}

const PROGRESS_MAX: u64 = 1000;
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_cli::api::fixture;
    use serde_json::{Value as Json, json};

    fn decree(version: u64) -> LayoutNumber {
        LayoutNumber { version, lineage: 0 }
    }

    fn member(node: &str, adopted: u64, filled: u64, reads: u64, changing: bool) -> Layouts {
        fixture(&json!({
            "node": node, "name": node, "is_member": true, "changing": changing, "waiting": 0, "reads": decree(reads),
            "progress": [{ "node": node, "adopted": decree(adopted), "filled": decree(filled), "reads": decree(reads) }],
        }))
    }

    /// Operators stop a machine as soon as they read "done".
    #[test]
    fn a_removed_node_is_waited_for_until_it_has_handed_over_what_it_has() {
        let member = |leaving: Json| fixture(&json!({ "name": "n2", "is_member": true, "leaving": leaving }));
        let removed = fixture(&json!({ "name": "n1", "is_member": false, "is_gone": false, "leaving": [] }));
        let n1 = || json!([{ "node": "01", "name": "n1" }]);
        let name = || vec!["n1".to_string()];
        assert_eq!(leaving(&[member(n1()), removed]), (name(), Vec::new()));
        assert_eq!(leaving(&[member(n1())]), (Vec::new(), name()), "it was stopped too early");
        assert_eq!(leaving(&[member(json!([]))]), (Vec::new(), Vec::new()));
        let completion =
            Completion { took: Duration::from_secs(2), gone: name(), silent: vec!["n5".to_string()] };
        let expected = "done after 2.0 s\n\
            n1 has handed over all its data: it may be stopped\n\
            n5 does not answer, and has not handed over all its data: start it again, or declare it lost with `gramme cluster leave n5 --lost`";
        assert_eq!(completion.summary(), expected);
    }

    #[test]
    fn it_is_done_when_every_member_reads_by_it_and_waits_for_nobody() {
        let done = member("a", 6, 6, 6, false);
        assert!(is_done(&[done.clone(), member("b", 6, 6, 6, false)], decree(6)));
        assert!(!is_done(&[done.clone(), member("b", 6, 6, 6, true)], decree(6)), "somebody is awaited");
        assert!(!is_done(&[done.clone(), member("b", 5, 5, 5, false)], decree(6)), "it has not heard of it");
        let mut guest = member("c", 1, 1, 1, true);
        guest.is_member = false;
        assert!(is_done(&[done, guest.clone()], decree(6)), "a node that is no member is not waited for");
        assert!(!is_done(&[guest], decree(6)));
        assert!(!is_done(&[], decree(6)), "nobody answers");
    }

    #[test]
    fn the_wait_ends_if_only_a_removed_node_is_known_or_nodes_of_another_region_too() {
        let removed = fixture(&json!({ "name": "n1", "is_member": false, "is_gone": true }));
        assert!(is_done(&[removed], decree(6)));
        let mut own = member("a", 6, 6, 6, false);
        own.head.hash = "6f".to_string();
        assert!(is_done(&without_other_regions(vec![own, member("eu", 1, 1, 1, false)], "6f"), decree(6)));
    }

    #[test]
    fn the_way_is_that_of_all_members_through_all_versions() {
        let versions = [decree(5), decree(6)];
        assert_eq!(total_progress(&[member("a", 4, 4, 4, true)], &[], &versions), 0);
        assert_eq!(total_progress(&[member("a", 6, 6, 6, false)], &[], &versions), 1000);
        let half = fixture(&json!({ "node": "a", "arrived": 10, "coming": 10 }));
        assert_eq!(total_progress(&[member("a", 5, 4, 4, true)], &[half], &versions), 250);
        assert_eq!(total_progress(&[], &[], &versions), 0);
    }
}
