//! Finds what blocks a ring change, and suggests remedies.

use super::problems::problem;
use gramme_api::layout::Layouts;
use gramme_api::overview::{ChangeState, NodeTransfers, Problem};
use gramme_api::status::{Health, Member};
use gramme_text::figures::counted;
use std::collections::BTreeSet;

/// Returns the problems of a ring change, worst first. `described` lists the members as the queried node sees them.
pub(super) fn problems(change: &ChangeState, described: &[Member]) -> Vec<Problem> {
    let layout = &change.layout;
    let mut found: Vec<Problem> = contradiction(layout).into_iter().collect();
    let blockers = blocked_by(change, described);
    if !blockers.is_empty() {
        found.push(blocked(layout, &blockers));
    }
    if layout.changing {
        found.extend(paused(change));
    }
    found.extend(unfinished(change, &blockers));
    found
}

/// Returns the names of the down nodes that block the ring change. These are the nodes that the change is waiting for, and the nodes from
/// which a new home still has to fetch data.
pub(super) fn blocked_by(change: &ChangeState, described: &[Member]) -> Vec<String> {
    if !change.layout.changing {
        return Vec::new();
    }
    let is_down = |id: &str| described.iter().any(|member| member.id == id && member.health == Health::Down);
    let transfers = change.reported_transfers();
    let sources = transfers.iter().filter(|node| node.incoming > 0).flat_map(|node| &node.from);
    let awaited = change.layout.awaited.iter().map(|node| (&node.node, &node.name));
    let needed = awaited.chain(sources.map(|source| (&source.node, &source.name)));
    let names: BTreeSet<&String> = needed.filter(|(id, _)| is_down(id)).map(|(_, name)| name).collect();
    names.into_iter().cloned().collect()
}

fn blocked(layout: &Layouts, names: &[String]) -> Problem {
    let first = &names[0];
    let be = if names.len() == 1 { "is" } else { "are" };
    let lost = if is_leaving(layout, first) {
        format!("gramme cluster leave {first} --lost")
    } else {
        format!("gramme cluster leave {first} --lost (or replace {first} NEW), plan and commit")
    };
    problem(
        format!("the change is blocked while {} {be} down", names.join(", ")),
        format!(
            "start it again; if it is lost for good, {lost}; gramme cluster abort returns to the previous layout"
        ),
    )
}

/// Finds a removed node that stopped responding before it had handed over all its data. Skips `blockers`, which are already reported.
fn unfinished(change: &ChangeState, blockers: &[String]) -> Option<Problem> {
    let mut silent = change.transfers.iter().filter_map(|node| match node {
        NodeTransfers::Failed { name, .. } => Some(name),
        NodeTransfers::Reported(_) => None,
    });
    let name = silent.find(|name| is_leaving(&change.layout, name) && !blockers.contains(name))?;
    Some(problem(
        format!("{name} was removed, and does not answer, but still has data to hand over"),
        format!(
            "start it again, and stop it once this warning is gone; if it is lost for good, gramme cluster leave {name} --lost"
        ),
    ))
}

fn is_leaving(layout: &Layouts, name: &str) -> bool {
    layout.leaving.iter().any(|node| node.name == name)
}

/// Reports a problem if two different layouts have the same number. Once that has happened, no further layout can or should be committed.
fn contradiction(layout: &Layouts) -> Option<Problem> {
    let version = layout.contradiction?.version;
    Some(problem(
        format!("two different layouts have the number {version}, so nothing can be committed"),
        "check each node's history (gramme cluster history --node URL) to see which layout it follows, and do not stop or wipe any node until you know; reads and writes continue",
    ))
}

fn paused(change: &ChangeState) -> Option<Problem> {
    let nodes = change.reported_transfers().into_iter().filter(|node| node.paused);
    let mut names: Vec<String> = nodes.map(|node| node.name).collect();
    names.sort();
    (!names.is_empty()).then(|| {
        problem(
            format!(
                "transfers are paused at {}: {}",
                counted(names.len() as u64, "node", "nodes"),
                names.join(", ")
            ),
            "gramme transfers resume",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::health::fixture;
    use serde_json::{Value as Json, json};

    fn problem_lines(changing: bool, health: &str, paused: bool, contradiction: Json) -> Vec<String> {
        let change = json!({
            "layout": {
                "changing": changing, "awaited": [{ "node": "03", "name": "n3" }, { "node": "04", "name": "n4" }],
                "contradiction": contradiction,
            },
            "transfers": [{ "name": "n4", "paused": paused }, { "node": "03", "name": "n3", "error": "it does not answer" }],
        });
        let described =
            [json!({ "id": "03", "health": health }), json!({ "id": "04", "health": "up" })].map(fixture);
        problems(&fixture(change), &described)
            .into_iter()
            .map(|problem| format!("{} / {}", problem.what, problem.remedy))
            .collect()
    }

    #[test]
    fn a_change_that_goes_on_is_no_problem() {
        assert_eq!(problem_lines(true, "up", false, Json::Null), [""; 0]);
        assert_eq!(problem_lines(false, "down", true, Json::Null), [""; 0], "nothing waits for it");
    }

    #[test]
    fn the_node_that_holds_it_up_is_named_with_every_way_on() {
        let stuck = problem_lines(true, "down", false, Json::Null);
        assert!(stuck[0].starts_with("the change is blocked while n3 is down"), "{stuck:?}");
        for remedy in ["start it again", "leave n3 --lost", "replace n3 NEW", "abort"] {
            assert!(stuck[0].contains(remedy), "{stuck:?}");
        }
        let paused = problem_lines(true, "up", true, Json::Null);
        assert_eq!(paused, ["transfers are paused at 1 node: n4 / gramme transfers resume"]);
    }

    /// The dead node has nothing to fetch itself, so nobody waits for its report.
    #[test]
    fn a_dead_node_from_which_a_new_home_fetches_is_named_instead_of_the_new_home() {
        let change = json!({
            "layout": { "changing": true, "awaited": [{ "node": "04", "name": "n4" }], "leaving": [] },
            "transfers": [{
                "node": "04", "name": "n4", "coming": 167, "paused": false,
                "from": [{ "node": "01", "name": "n1" }, { "node": "02", "name": "n2" }],
            }],
        });
        let health = |id: &str, health: &str| fixture(json!({ "id": id, "health": health }));
        let change = fixture(change);
        let described = [health("01", "down"), health("02", "up"), health("04", "up")];
        let found = problems(&change, &described);
        assert!(found[0].what.ends_with("while n1 is down"), "{found:?}");
        assert!(blocked_by(&change, &described[1..]).is_empty());
    }

    #[test]
    fn a_removed_node_that_never_comes_back_can_be_given_up() {
        let change = |changing: bool| {
            json!({
                "layout": {
                    "changing": changing, "awaited": [{ "node": "01", "name": "n1" }],
                    "leaving": [{ "node": "01", "name": "n1" }],
                },
                "transfers": [{ "node": "01", "name": "n1", "error": "connection refused" }],
            })
        };
        for (changing, expected) in
            [(true, "while n1 is down"), (false, "n1 was removed, and does not answer")]
        {
            let found =
                problems(&fixture(change(changing)), &[fixture(json!({ "id": "01", "health": "down" }))]);
            let [problem] = &found[..] else { panic!("{found:?}") };
            assert!(problem.what.contains(expected), "{problem:?}");
            assert!(problem.remedy.contains("gramme cluster leave n1 --lost"), "{problem:?}");
            assert!(!problem.remedy.contains("replace"), "others have its share: {problem:?}");
        }
    }

    #[test]
    fn two_layouts_under_one_number_are_told_before_all_else() {
        let found = problem_lines(true, "down", true, json!({ "version": 5, "lineage": 0 }));
        assert_eq!(found.len(), 3);
        assert!(found[0].starts_with("two different layouts have the number 5"), "{found:?}");
    }
}
