//! Assesses strict buckets. One can be unavailable while every ordinary bucket works, so it has its own say in the verdict.

use super::problems::problem;
use gramme_api::overview::{Level, Overview, Problem, Verdict};
use gramme_api::status::Colour;
use gramme_api::strict::{RegionLag, Replica, Role, StrictBucket, StrictState};
use gramme_core::{NodeId, PartitionId};
use gramme_node::request::{self, StrictReplica, StrictStatus};
use gramme_wire::strict::Stage;

pub(crate) fn assess(
    status: StrictStatus,
    partitions: usize,
    name_of: impl Fn(NodeId) -> String,
) -> StrictBucket {
    let percent = |done: PartitionId| Some(100 * u64::from(done.0) / partitions as u64);
    let (state, percent) = match status.state.as_ref().map(|state| &state.stage) {
        _ if !status.has_majority => (StrictState::NoMajority, None),
        None | Some(Stage::Waiting) => (StrictState::Waiting, None),
        Some(Stage::Copying { partition, .. }) => (StrictState::Copying, percent(*partition)),
        Some(Stage::Cleaning(partition)) => (StrictState::Cleaning, percent(*partition)),
        Some(Stage::Open) => (StrictState::Open, None),
        Some(Stage::Closed) => (StrictState::Closed, None),
    };
    let replica =
        |StrictReplica { node, role, lag }| Replica { name: name_of(node), role: role_of(role), lag };
    let mut replicas: Vec<Replica> = status.replicas.into_iter().map(replica).collect();
    replicas.sort_by(|one, other| one.name.cmp(&other.name));
    let regions: Vec<RegionLag> =
        status.regions.into_iter().map(|(name, lag)| RegionLag { name, lag }).collect();
    let problem = match &status.region {
        Some(region) if state == StrictState::NoMajority => Some(unreachable_region(&status.name, region)),
        Some(_) if state == StrictState::Open => missing_learners(&replicas),
        _ => problem_of(&status.name, &state, &replicas).or_else(|| missing_regions(&regions)),
    };
    let problems = Vec::from_iter(problem);
    StrictBucket {
        colour: match state {
            StrictState::NoMajority => Colour::Red,
            _ if problems.is_empty() => Colour::Green,
            _ => Colour::Yellow,
        },
        leader: replicas
            .iter()
            .find(|replica| replica.role == Role::Leader)
            .map(|leader| leader.name.clone()),
        keys: status.state.as_ref().map(|state| state.keys),
        bytes: status.state.as_ref().map(|state| state.bytes),
        bucket: status.name,
        state,
        percent,
        replicas,
        region: status.region,
        regions,
        problems,
    }
}

fn role_of(role: request::Role) -> Role {
    match role {
        request::Role::Leader => Role::Leader,
        request::Role::Voter => Role::Voter,
        request::Role::Learner => Role::Learner,
        request::Role::Missing => Role::Missing,
        request::Role::Unreachable => Role::Unreachable,
    }
}

fn problem_of(name: &str, state: &StrictState, replicas: &[Replica]) -> Option<Problem> {
    let absent = replicas.iter().filter(|replica| !matches!(replica.role, Role::Leader | Role::Voter));
    let absent = absent.map(|replica| &*replica.name).collect::<Vec<_>>().join(", ");
    Some(match state {
        StrictState::NoMajority => problem(
            format!("it serves no clients, because it lacks the votes of {absent}"),
            format!(
                "start those nodes; if their disks are lost for good, run `gramme bucket recover {name}`"
            ),
        ),
        StrictState::Waiting | StrictState::Copying => problem(
            "it serves no clients until it is converted, which needs all members",
            format!("wait, or abort with `gramme bucket set {name} consistency=eventual`"),
        ),
        StrictState::Closed => problem(
            "it serves no clients until it is eventual again",
            "wait; that needs a majority of the members",
        ),
        _ if absent.is_empty() => return None,
        _ => problem(
            format!("it lacks the votes of {absent}"),
            "start the nodes that are down; a new replica votes once it has caught up",
        ),
    })
}

fn unreachable_region(name: &str, region: &str) -> Problem {
    problem(
        format!("it serves no clients here, because too few of its voters in region {region} answer"),
        format!(
            "restore the link or those nodes; if they are lost for good, run `gramme bucket recover {name}`"
        ),
    )
}

fn missing_learners(replicas: &[Replica]) -> Option<Problem> {
    let missing =
        Vec::from_iter(replicas.iter().filter(|replica| replica.lag.is_none()).map(|replica| &*replica.name));
    let advice = "start the nodes that are down; a new replica catches up by itself";
    (!missing.is_empty()).then(|| problem(format!("it has no copy at {}", missing.join(", ")), advice))
}

fn missing_regions(regions: &[RegionLag]) -> Option<Problem> {
    let missing = regions.iter().find(|region| region.lag.is_none())?;
    Some(problem(
        format!("no copy in region {} answers", missing.name),
        "restore the link or that region's nodes; a new region catches up by itself",
    ))
}

/// Adds the buckets to an overview, and lowers its verdict for the worst of them.
pub(crate) fn add(overview: &mut Overview, buckets: Vec<StrictBucket>) {
    let Verdict { level, sentence } = &mut overview.verdict;
    if let Some(down) = buckets.iter().find(|bucket| bucket.state == StrictState::NoMajority) {
        let what = match &down.region {
            Some(region) => format!("the strict bucket {} is out of reach in region {region}", down.bucket),
            None => format!("the strict bucket {} has no majority", down.bucket),
        };
        *sentence = if *level == Level::Healthy { what } else { format!("{what}; {sentence}") };
        *level = Level::Critical;
    } else if let Some((bucket, problem)) =
        buckets.iter().find_map(|bucket| Some((bucket, bucket.problems.first()?)))
        && *level == Level::Healthy
    {
        (*level, *sentence) = (Level::Degraded, format!("strict bucket {}: {}", bucket.bucket, problem.what));
    }
    overview.strict = buckets;
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_wire::strict::BucketRow;
    use request::Role::{Leader, Learner, Unreachable, Voter};

    fn verdict(stage: Stage, has_majority: bool, roles: [request::Role; 3]) -> String {
        let replicas =
            (1..).zip(roles).map(|(id, role)| StrictReplica { node: NodeId(id), role, lag: None }).collect();
        let status = StrictStatus {
            name: "locks".to_owned(),
            state: Some(BucketRow { stage, ..BucketRow::default() }),
            has_majority,
            replicas,
            region: None,
            regions: Vec::new(),
        };
        let mut overview = Overview {
            verdict: Verdict { level: Level::Healthy, sentence: "all up".to_owned() },
            ..Overview::default()
        };
        add(&mut overview, vec![assess(status, 64, |node| format!("n{}", node.0))]);
        format!(
            "{} | {} | {}",
            overview.strict[0].state_text(),
            overview.verdict.level,
            overview.verdict.sentence
        )
    }

    #[test]
    fn a_strict_bucket_lowers_the_verdict_of_a_healthy_cluster() {
        assert_eq!(
            verdict(Stage::Cleaning(PartitionId(16)), true, [Leader, Voter, Voter]),
            "cleaning 25% | healthy | all up"
        );
        assert_eq!(
            verdict(Stage::Open, true, [Leader, Voter, Learner]),
            "open | degraded | strict bucket locks: it lacks the votes of n3"
        );
        assert_eq!(
            verdict(Stage::Open, false, [Voter, Unreachable, Learner]),
            "no majority | critical | the strict bucket locks has no majority"
        );
    }
}
