//! Polls all nodes until a ring change is complete. Nodes that do not respond are skipped: the others know whether the change has to wait
//! for them.

use crate::ops::ring_change::{arrived, coming, course, names};
use crate::ops::status::word;
use crate::support::progress::Steps;
use gramme_client::Client;
use serde_json::Value as Json;
use std::collections::BTreeSet;
use std::time::Duration;

/// A layout's lineage and version. The tuples sort in layout order.
pub(crate) type Number = (u64, u64);

/// Tracks the progress of one ring change.
pub(super) struct Follow {
    /// The committed layouts, in order.
    versions: Vec<Number>,
    steps: Steps,
}

impl Follow {
    /// Starts tracking a change. With `quiet`, nothing is printed.
    pub(super) fn begin(committed: &Json, quiet: bool) -> Follow {
        let versions = committed["layouts"].as_array().into_iter().flatten().map(number).collect();
        Follow { versions, steps: Steps::begin(WHOLE, quiet) }
    }

    /// Waits until all members read from the last layout, and the removed nodes have handed over their data.
    pub(super) async fn until_done(mut self, client: &Client) -> Ended {
        let mut silent_for = 0;
        loop {
            let (layouts, transfers) = tokio::join!(client.layouts(), client.transfers());
            let told = |answers: Vec<(String, Result<Json, _>)>| -> Vec<Json> {
                answers.into_iter().filter_map(|(_, answer)| answer.ok()).collect()
            };
            let (layouts, transfers) = (told(layouts), told(transfers));
            let is_done = is_done(&layouts, self.versions.last().copied().unwrap_or_default());
            let (busy, silent) = leaving(&layouts);
            silent_for = if is_done && busy.is_empty() { silent_for + 1 } else { 0 };
            if silent_for > 0 && (silent.is_empty() || silent_for >= SILENT_LOOKS) {
                let gone = layouts.iter().filter(|layout| layout["is_gone"] == true);
                let gone = gone.map(|layout| word(&layout["name"])).collect();
                return Ended { took: self.steps.end(), gone, silent };
            }
            let words = layouts.iter().find_map(|layout| course(layout, &transfers));
            let words = words.unwrap_or_else(|| match busy.is_empty() && silent.is_empty() {
                true => "not every node has heard of it yet".to_string(),
                false => {
                    let names: Vec<String> = busy.into_iter().chain(silent).collect();
                    format!("{} still hands over what it has", names.join(", "))
                }
            });
            self.steps.at(way(&layouts, &transfers, &self.versions), &words);
            tokio::time::sleep(LOOK).await;
        }
    }
}

/// Stop waiting for a removed node once it has not responded to this many polls in a row.
const SILENT_LOOKS: u32 = 10;

/// The result of a ring change.
pub(super) struct Ended {
    pub(super) took: Duration,
    /// Removed nodes that have handed over everything.
    pub(super) gone: Vec<String>,
    /// Removed nodes that do not respond, and may still have data to hand over.
    pub(super) silent: Vec<String>,
}

impl Ended {
    /// Describes how long the change took, and which machines can be stopped.
    pub(super) fn sentences(&self) -> String {
        let mut text = format!("done after {:.1} s", self.took.as_secs_f64());
        for name in &self.gone {
            text.push_str(&format!("\n{name} has handed over all it had: it may be stopped"));
        }
        for name in &self.silent {
            text.push_str(&format!(
                "\n{name} does not answer, and has not handed over all it had: start it again, or give it up with `gramme cluster leave {name} --lost`"
            ));
        }
        text
    }
}

/// Returns the removed nodes that are still handing over data: those that respond, and those that do not.
fn leaving(layouts: &[Json]) -> (Vec<String>, Vec<String>) {
    let members = layouts.iter().filter(|layout| layout["is_member"] == true);
    let all: BTreeSet<String> = members.flat_map(|layout| names(&layout["leaving"])).collect();
    all.into_iter().partition(|name| layouts.iter().any(|layout| layout["name"] == name.as_str()))
}

/// Returns whether all responding members read from layout `last` or a later one, and are not waiting for any node.
pub(crate) fn is_done(layouts: &[Json], last: Number) -> bool {
    let is_there = |layout: &&Json| {
        layout["changing"] == false && layout["waiting"] == 0 && number(&layout["reads"]) >= last
    };
    let mut members = layouts.iter().filter(|layout| layout["is_member"] == true).peekable();
    members.peek().is_some() && members.all(|layout| is_there(&layout))
}

/// Returns the combined progress of all members, from 0 to [`PROGRESS_MAX`]. Receiving data is nearly all of the work.
fn way(layouts: &[Json], transfers: &[Json], versions: &[Number]) -> u64 {
    let (mut gone, mut all) = (0.0, 0.0);
    for layout in layouts.iter().filter(|layout| layout["is_member"] == true) {
        let own = transfers.iter().find(|one| one["node"] == layout["node"]);
        let said =
            layout["progress"].as_array().into_iter().flatten().find(|one| one["node"] == layout["node"]);
        for version in versions {
            all += 1.0;
            gone += said.map_or(0.0, |said| part(said, own, *version));
        }
    }
    if all > 0.0 { (gone / all * WHOLE as f64) as u64 } else { 0 }
}

/// Returns one node's progress towards one layout, from 0 to 1.
fn part(said: &Json, transfers: Option<&Json>, version: Number) -> f64 {
    let has = |step: &str| number(&said[step]) >= version;
    if has("reads") {
        1.0
    } else if has("filled") {
        0.95
    } else if has("adopted") {
        let (there, still) = transfers.map_or((0, 0), |one| (arrived(one), coming(one)));
        0.05 + 0.9 * there as f64 / (there + still).max(1) as f64
    } else {
        0.0
    }
}

/// Reads the number of a layout from JSON.
pub(crate) fn number(decree: &Json) -> Number {
    (decree["lineage"].as_u64().unwrap_or(0), decree["version"].as_u64().unwrap_or(0))
}

const WHOLE: u64 = 1000;
const LOOK: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn decree(version: u64) -> Json {
        json!({ "version": version, "lineage": 0 })
    }

    fn member(node: &str, adopted: u64, filled: u64, reads: u64, changing: bool) -> Json {
        json!({
            "node": node, "name": node, "is_member": true, "changing": changing, "waiting": 0, "reads": decree(reads),
            "progress": [{ "node": node, "adopted": decree(adopted), "filled": decree(filled), "reads": decree(reads) }],
        })
    }

    /// Operators stop a machine as soon as they read "done".
    #[test]
    fn a_removed_node_is_waited_for_until_it_has_handed_over_what_it_has() {
        let member = |leaving: Json| json!({ "name": "n2", "is_member": true, "leaving": leaving });
        let removed = json!({ "name": "n1", "is_member": false, "is_gone": false, "leaving": [] });
        let n1 = || json!([{ "node": "01", "name": "n1" }]);
        let name = || vec!["n1".to_string()];
        assert_eq!(leaving(&[member(n1()), removed]), (name(), Vec::new()));
        assert_eq!(leaving(&[member(n1())]), (Vec::new(), name()), "it was stopped too early");
        assert_eq!(leaving(&[member(json!([]))]), (Vec::new(), Vec::new()));
        let ended = Ended { took: Duration::from_secs(2), gone: name(), silent: vec!["n5".to_string()] };
        let expected = "done after 2.0 s\n\
            n1 has handed over all it had: it may be stopped\n\
            n5 does not answer, and has not handed over all it had: start it again, or give it up with `gramme cluster leave n5 --lost`";
        assert_eq!(ended.sentences(), expected);
    }

    #[test]
    fn it_is_done_when_every_member_reads_by_it_and_waits_for_nobody() {
        let done = member("a", 6, 6, 6, false);
        assert!(is_done(&[done.clone(), member("b", 6, 6, 6, false)], (0, 6)));
        assert!(!is_done(&[done.clone(), member("b", 6, 6, 6, true)], (0, 6)), "somebody is awaited");
        assert!(!is_done(&[done.clone(), member("b", 5, 5, 5, false)], (0, 6)), "it has not heard of it");
        let mut guest = member("c", 1, 1, 1, true);
        guest["is_member"] = false.into();
        assert!(is_done(&[done, guest.clone()], (0, 6)), "a node that is no member is not waited for");
        assert!(!is_done(&[guest], (0, 6)));
        assert!(!is_done(&[], (0, 6)), "nobody answers");
    }

    #[test]
    fn the_way_is_that_of_all_members_through_all_versions() {
        let versions = [(0, 5), (0, 6)];
        assert_eq!(way(&[member("a", 4, 4, 4, true)], &[], &versions), 0);
        assert_eq!(way(&[member("a", 6, 6, 6, false)], &[], &versions), 1000);
        let half = json!({ "node": "a", "arrived": 10, "incoming": vec![0; 10] });
        assert_eq!(way(&[member("a", 5, 4, 4, true)], &[half], &versions), 250);
        assert_eq!(way(&[], &[], &versions), 0);
    }
}
