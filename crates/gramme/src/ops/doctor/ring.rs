//! Checks the ring for stalled changes, for whatever would block the next one, and for nodes or plans that await a decision.

use super::Verdict;
use super::checks::CheckResults;
use gramme_api::layout::{JoinRequest, Layouts};
use gramme_api::overview::{Change, NodeOverview, Overview, PlanResult, State};
use gramme_api::status::Colour;
use gramme_api::strict::StrictBucket;
use gramme_text::figures::span;

use Verdict::{Bad, Warn};

/// Reports conflicting layouts with the same number, a change that is waiting for a node that is down, paused transfers, old join requests,
/// and removed nodes that can be stopped.
pub(super) fn change(change: &Change) -> CheckResults {
    if let Some(error) = &change.error {
        let message = format!("the queried node cannot report on ring changes: {error}: check its log");
        return vec![(Warn, message)];
    }
    let Some(layout) = change.state.as_ref().map(|state| &state.layout) else { return CheckResults::new() };
    let is_bad = layout.contradiction.is_some();
    let problems = change.problems.iter().enumerate().map(|(index, problem)| {
        // The worst problem comes first.
        let verdict = if is_bad && index == 0 { Bad } else { Warn };
        (verdict, problem.to_string())
    });
    problems.chain(waiting_to_join(layout)).chain(gone(layout)).collect()
}

/// Finds what would keep the next ring change from being committed, or from finishing. `paused` names the nodes that transfer no data.
pub(super) fn next_change(overview: &Overview, paused: &[String]) -> CheckResults {
    let (change, mut found) = (&overview.change, Vec::new());
    if let Some(votes) = change.votes.as_ref().filter(|votes| 2 * votes.voting <= votes.members) {
        // If members abstain, the problem that names them has these figures too.
        found.extend(votes.abstaining.is_empty().then(|| format!(
            "only {} of {} members can vote, so no ring change can be committed: start the others, or see gramme cluster force-commit --help",
            votes.voting, votes.members
        )));
    }
    let holds_up = |node: &&NodeOverview| {
        (!node.state.serves() || node.state == State::Full) && !change.blocked_by.contains(&node.name)
    };
    let awaited = Vec::from_iter(
        overview.nodes.iter().filter(holds_up).map(|node| format!("{} ({})", node.name, node.state)),
    );
    if !awaited.is_empty() {
        found.push(format!(
            "a ring change may wait for {}, unless it removes the node as lost: see gramme status",
            listed(&awaited)
        ));
    }
    let is_unavailable = |bucket: &&StrictBucket| bucket.region.is_none() && bucket.colour == Colour::Red;
    let buckets =
        Vec::from_iter(overview.strict.iter().filter(is_unavailable).map(|bucket| bucket.bucket.clone()));
    if !buckets.is_empty() {
        found.push(format!(
            "a ring change may wait for strict buckets that are unavailable ({}): see gramme status",
            listed(&buckets)
        ));
    }
    let state = change.state.as_ref();
    if !paused.is_empty() && !state.is_some_and(|state| state.layout.changing) {
        found.push(format!(
            "a ring change would wait, because transfers are paused at {}: run gramme transfers resume",
            listed(paused)
        ));
    }
    if let Some(PlanResult::Failed { .. }) = state.and_then(|state| state.plan.as_ref()) {
        found.push(
            "no ring change can be committed with the staged changes: see gramme cluster plan".to_owned(),
        );
    }
    found.into_iter().map(|message| (Warn, message)).collect()
}

fn listed(names: &[String]) -> String {
    match names.split_at_checked(NAMED_MAX) {
        Some((named, rest)) if !rest.is_empty() => format!("{} and {} more", named.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

/// Finds problems with the staged plan that an operator should know about before committing it.
pub(super) fn plan(change: &Change) -> CheckResults {
    let warn = |warning| {
        (
            Warn,
            format!(
                "the staged changes have a warning: {warning}: see gramme cluster plan, then stage more changes or clear them"
            ),
        )
    };
    match change.state.as_ref().and_then(|state| state.plan.as_ref()) {
        None => CheckResults::new(),
        Some(PlanResult::Planned(plan)) => plan.warnings.iter().map(warn).collect(),
        Some(PlanResult::Failed { error }) => vec![(
            Warn,
            format!(
                "the staged changes cannot be planned: {error}: stage other changes, or run gramme cluster clear"
            ),
        )],
    }
}

/// Finds nodes that asked to join a long time ago, and whose join has not been staged.
fn waiting_to_join(layout: &Layouts) -> CheckResults {
    let message = |node: &JoinRequest| {
        format!(
            "{0} has asked to join for {1}, and stores nothing until it is a member: run gramme cluster join {0}, or stop it",
            node.name,
            span(node.age_ms / 1000)
        )
    };
    layout
        .unstaged_joins()
        .filter(|node| node.age_ms >= JOIN_WAIT_WARN_MS)
        .map(|node| (Warn, message(node)))
        .collect()
}

/// Finds a node that was removed, but is still running.
pub(super) fn gone(layout: &Layouts) -> CheckResults {
    if !layout.is_gone {
        return CheckResults::new();
    }
    let message = format!("{} was removed and has handed over all its data: stop it", layout.name);
    vec![(Warn, message)]
}

/// A node is reported once it has been asking to join for this long without a staged change.
const JOIN_WAIT_WARN_MS: u64 = 600_000;
const NAMED_MAX: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_cli::api::fixture;
    use serde_json::{Value as Json, json};

    fn change(json: &Json) -> CheckResults {
        super::change(&fixture(json))
    }

    fn change_report(contradiction: Json, problems: &[&str]) -> Json {
        let problems: Vec<Json> =
            problems.iter().map(|what| json!({ "what": what, "remedy": "do something" })).collect();
        json!({
            "layout": { "name": "n1", "staged": [], "asking": [], "is_gone": false, "contradiction": contradiction },
            "plan": null, "problems": problems,
        })
    }

    #[test]
    fn a_stuck_change_is_to_be_looked_at_and_two_layouts_under_one_number_are_bad() {
        assert_eq!(change(&change_report(Json::Null, &[])), []);
        let stuck = change(&change_report(Json::Null, &["it waits for n3"]));
        assert_eq!(stuck, [(Warn, "it waits for n3: do something".to_string())]);
        let worst =
            change(&change_report(json!({ "version": 5, "lineage": 0 }), &["two layouts", "it waits"]));
        assert_eq!(worst.iter().map(|(verdict, _)| *verdict).collect::<Vec<_>>(), [Bad, Warn]);
    }

    #[test]
    fn a_node_that_has_long_asked_to_join_is_named_until_it_is_staged() {
        let mut report = change_report(Json::Null, &[]);
        let asks = |id: &str, ms: u64| json!({ "node": id, "name": format!("n{id}"), "said_ms_ago": ms });
        report["layout"]["asking"] = json!([asks("4", 7_200_000), asks("5", 60_000)]);
        let results = change(&report);
        assert!(
            matches!(&*results, [(Warn, message)] if message.starts_with("n4 has asked to join for 2 h") && message.contains("gramme cluster join n4")),
            "{results:?}"
        );
        report["layout"]["staged"] = json!([{ "node": "4" }]);
        assert_eq!(change(&report), []);
    }

    #[test]
    fn whatever_would_hold_up_the_next_change_is_named() {
        let check = |overview: Json, paused: &[String]| {
            Vec::from_iter(next_change(&fixture(&overview), paused).into_iter().map(|(_, message)| message))
        };
        let votes = |voting: u64| json!({ "votes": { "members": 4, "voting": voting } });
        assert_eq!(check(json!({ "change": votes(3), "nodes": [{ "state": "slow" }] }), &[]), [""; 0]);
        for (overview, expected) in [
            (json!({ "change": votes(2) }), "only 2 of 4 members can vote"),
            (json!({ "nodes": [{ "name": "n2", "state": "down" }] }), "may wait for n2 (down)"),
            (json!({ "nodes": [{ "name": "n2", "state": "full" }] }), "may wait for n2 (full)"),
            (json!({ "nodes": [{ "name": "n2", "state": "unproven" }] }), "may wait for n2 (unproven)"),
            (json!({ "strict": [{ "bucket": "bank", "colour": "red" }] }), "unavailable (bank)"),
            (
                json!({ "change": { "layout": {}, "plan": { "error": "too few" } } }),
                "with the staged changes",
            ),
        ] {
            let found = check(overview, &[]);
            assert!(matches!(&*found, [message] if message.contains(expected)), "{expected}: {found:?}");
        }
        assert!(check(json!({}), &["n3".to_owned()])[0].contains("transfers are paused at n3"));
    }

    #[test]
    fn a_node_that_is_gone_may_be_stopped() {
        let mut report = change_report(Json::Null, &[]);
        report["layout"]["is_gone"] = true.into();
        assert!(matches!(&*change(&report), [(Warn, message)] if message.contains("n1 was removed")));
    }

    #[test]
    fn a_plan_is_told_by_its_warnings() {
        let check = |report: Json| plan(&fixture(&json!({ "layout": {}, "plan": report })));
        assert_eq!(
            (check(Json::Null), check(json!({ "warnings": [] }))),
            (CheckResults::new(), CheckResults::new())
        );
        let warned = check(json!({ "warnings": ["nobody can stand in for one that fails"] }));
        assert!(
            matches!(&*warned, [(Warn, message)] if message.starts_with("the staged changes have a warning: nobody")),
            "{warned:?}"
        );
        assert!(
            matches!(&*check(json!({ "error": "too few" })), [(Warn, message)] if message.contains("too few: stage"))
        );
    }

    #[test]
    fn an_overview_without_a_change_has_nothing_to_find() {
        assert_eq!(
            (change(&json!({})), plan(&Change::default())),
            (CheckResults::new(), CheckResults::new())
        );
    }
}
