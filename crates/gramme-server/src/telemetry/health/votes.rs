//! Reports the members that cannot vote on ring changes. They serve requests, but the ring can lose that many fewer members before a
//! dead one can no longer be replaced.

use gramme_api::overview::{Level, Overview, Problem};

/// Adds the problem to an overview, and lowers a healthy verdict.
pub(super) fn add(overview: &mut Overview) {
    let Some(votes) = overview.change.votes.as_ref().filter(|votes| !votes.abstaining.is_empty()) else {
        return;
    };
    let what = format!("{} cannot vote on ring changes", votes.abstaining.join(", "));
    let (voting, members, needed) = (votes.voting, votes.members, votes.members / 2 + 1);
    let remedy = if voting >= needed {
        "a node with a new disk regains its vote within seconds if all members are up, and otherwise after its refill"
    } else {
        "the votes return within seconds once all members are up; if some are lost for good, replace them with gramme cluster force-commit"
    };
    overview.change.problems.push(Problem {
        what: format!("{what}: {voting} of {members} members can, and a change needs {needed}"),
        remedy: remedy.to_owned(),
    });
    if overview.verdict.level == Level::Healthy {
        overview.verdict.level = Level::Degraded;
        overview.verdict.sentence += &format!("; but {what}");
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixture;
    use super::*;
    use serde_json::json;

    fn assessed(abstaining: &[&str]) -> Overview {
        let votes = json!({ "members": 3, "voting": 3 - abstaining.len(), "abstaining": abstaining });
        let verdict = json!({ "level": "healthy", "sentence": "3 of 3 nodes up" });
        let mut overview = fixture(json!({ "verdict": verdict, "change": { "votes": votes } }));
        add(&mut overview);
        overview
    }

    #[test]
    fn a_cluster_is_not_healthy_while_members_abstain_and_names_them() {
        assert_eq!(assessed(&[]).verdict.level, Level::Healthy);
        let stuck = assessed(&["n2", "n3"]);
        assert_eq!(stuck.verdict.level, Level::Degraded);
        assert_eq!(stuck.verdict.sentence, "3 of 3 nodes up; but n2, n3 cannot vote on ring changes");
        let what = "n2, n3 cannot vote on ring changes: 1 of 3 members can, and a change needs 2";
        assert_eq!(stuck.change.problems[0].what, what);
    }
}
