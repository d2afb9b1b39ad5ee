//! Assesses strict buckets. One can be unavailable while every ordinary bucket works, so it has its own say in the verdict.

use super::Member;
use super::problems::problem;
use gramme_api::overview::Problem;
use gramme_api::status::Colour;
use gramme_api::strict::{RegionLag, Replica, Role, StrictBucket, StrictState};
use gramme_core::{NodeId, PartitionId};
use gramme_node::request::{self, StrictReplica, StrictStatus, Voters};
use gramme_text::figures::counted;
use gramme_wire::strict::Stage;

/// A strict bucket as the API shows it, and the voters that its requests need.
pub(crate) struct Assessed {
    pub(crate) bucket: StrictBucket,
    pub(super) voters: Vec<Voters>,
}

impl Assessed {
    pub(super) fn serves(&self) -> bool {
        matches!(self.bucket.state, StrictState::Open | StrictState::Cleaning)
    }
}

pub(crate) fn assess(
    status: StrictStatus,
    partitions: usize,
    name_of: impl Fn(NodeId) -> String,
) -> Assessed {
    let percent = |done: PartitionId| Some(100 * u64::from(done.0) / partitions as u64);
    let (state, percent) = match status.state.as_ref().map(|state| &state.stage) {
        _ if !status.has_majority => (StrictState::NoMajority, None),
        None | Some(Stage::Waiting) => (StrictState::Waiting, None),
        _ if !status.has_leader => (StrictState::NoLeader, None),
        Some(Stage::Copying { partition, .. }) => (StrictState::Copying, percent(*partition)),
        Some(Stage::Cleaning(partition)) => (StrictState::Cleaning, percent(*partition)),
        Some(Stage::Open) => (StrictState::Open, None),
        Some(Stage::Closed) => (StrictState::Closed, None),
    };
    let replica = |StrictReplica { node, role, lag, is_behind }| Replica {
        name: name_of(node),
        role: role_of(role),
        lag,
        catching_up: is_behind,
    };
    let mut replicas: Vec<Replica> = status.replicas.into_iter().map(replica).collect();
    replicas.sort_by(|one, other| one.name.cmp(&other.name));
    let regions: Vec<RegionLag> =
        status.regions.into_iter().map(|(name, lag)| RegionLag { name, lag }).collect();
    let problem = match &status.region {
        Some(region) if state == StrictState::NoMajority => Some(unreachable_region(&status.name, region)),
        Some(_) if matches!(state, StrictState::Open | StrictState::Cleaning) => missing_learners(&replicas),
        _ => problem_of(&status.name, &state, &replicas)
            .or_else(|| unsettled_voters(&status.voters, &replicas))
            .or_else(|| missing_regions(&regions)),
    };
    let problems = Vec::from_iter(problem);
    let bucket = StrictBucket {
        colour: match state {
            StrictState::NoMajority | StrictState::NoLeader => Colour::Red,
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
    };
    Assessed { bucket, voters: status.voters }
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
        StrictState::NoLeader => problem(
            "it serves no clients, because its voters have not elected a leader",
            "if that lasts, check their disks, their load and the network between them",
        ),
        StrictState::Waiting | StrictState::Copying => problem(
            "it serves no clients until it is converted, which needs all members",
            format!("wait, or abort with `gramme bucket set {name} consistency=safe`"),
        ),
        StrictState::Closed => problem(
            "it serves no clients until it is ordinary again",
            "wait; that needs a majority of the members",
        ),
        _ if absent.is_empty() => return None,
        _ => problem(
            format!("it lacks the votes of {absent}"),
            "start the nodes that are down; a new replica votes once it has caught up",
        ),
    })
}

/// Finds voters that answer, but cannot make up for the failure of another.
fn unsettled_voters(voters: &[Voters], replicas: &[Replica]) -> Option<Problem> {
    let behind =
        Vec::from_iter(replicas.iter().filter(|replica| replica.catching_up).map(|replica| &*replica.name));
    let what = match voters {
        _ if !behind.is_empty() => format!("it is catching up at {}", behind.join(", ")),
        [] => return None,
        [only] if only.current.len() == only.count && only.count >= replicas.len() => return None,
        _ => "it is changing its voters".to_owned(),
    };
    Some(problem(what, "wait, and stop no other node meanwhile"))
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

/// Reports the ordinary values under an open bucket's name. They fail no request, so they do not lower the verdict.
pub(super) fn with_hidden_values(mut bucket: StrictBucket, members: &[Member<'_>]) -> StrictBucket {
    let name = &bucket.bucket;
    let keys: u64 =
        members.iter().filter_map(|member| member.status.as_ref().ok()?.store.hidden_keys.get(name)).sum();
    if keys > 0 && bucket.state == StrictState::Open {
        bucket.colour = Colour::Yellow;
        bucket.problems.push(problem(
            format!("it hides {} that nodes without their data have written as ordinary ones", counted(keys, "key", "keys")),
            format!("save them with `gramme export {name} --hidden --format entries`, and then run `gramme bucket rm {name} --hidden`"),
        ));
    }
    bucket
}

/// Says which buckets have no leader, if any.
pub(super) fn outage(all: &[Assessed]) -> Option<String> {
    let mut down = all.iter().map(|strict| &strict.bucket).filter(|bucket| bucket.colour == Colour::Red);
    let first = down.next()?;
    let what = match (&first.state, &first.region) {
        (StrictState::NoLeader, _) => "has no leader".to_owned(),
        (_, Some(region)) => format!("is out of reach in region {region}"),
        (_, None) => "has no majority".to_owned(),
    };
    Some(match down.count() {
        0 => format!("the strict bucket {} {what}", first.bucket),
        more => format!("{} strict buckets serve no clients: {} {what}", more + 1, first.bucket),
    })
}

/// Names the worst problem for the verdict. If the verdict `has_cause` already, that explains all but a conversion.
pub(super) fn cause(all: &[Assessed], has_cause: bool) -> Option<String> {
    let unexplained = all.iter().filter(|strict| !has_cause || !strict.serves());
    let troubled = unexplained.filter(|strict| !strict.bucket.problems.is_empty());
    let StrictBucket { bucket, problems, .. } =
        &troubled.clone().min_by_key(|strict| strict.serves())?.bucket;
    let others = match troubled.count() - 1 {
        0 => String::new(),
        more => format!(" ({more} more with problems)"),
    };
    Some(format!("strict bucket {bucket}{others}: {}", problems[0].what))
}
