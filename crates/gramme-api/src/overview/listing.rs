//! Lists the problems of an overview in the order in which an operator should read them.

use super::{NodeOverview, Overview, Problem, State};
use crate::status::Colour;
use crate::strict::StrictBucket;
use serde::{Deserialize, Serialize};

/// A problem, and who has it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ListedProblem {
    pub area: Area,
    pub subject: String,
    /// Red if its subject is down or refuses requests, and otherwise yellow.
    pub colour: Colour,
    #[serde(flatten)]
    pub problem: Problem,
}

string_enum! {
    /// The part of the cluster that a [`ListedProblem`] is about.
    Area {
        Nodes = "nodes",
        Strict = "strict",
        Ring = "ring",
        Requests = "requests",
        Regions = "regions",
    }
}

impl Overview {
    /// Returns all problems, causes first: the nodes that are not well lead, and the remarks about those that are come last but for the
    /// regions. Strict buckets with the same problem share one entry.
    pub fn list_problems(&self) -> Vec<ListedProblem> {
        let of_nodes = |colour: Colour| {
            let nodes =
                self.nodes.iter().filter(move |node| !node.in_outage && rank(&node.colour) == rank(&colour));
            nodes.flat_map(node_problems)
        };
        let outages = self.outages.iter();
        let mut all =
            Vec::from_iter(outages.map(|outage| listed(Area::Nodes, &outage.subject, true, &outage.problem)));
        all.extend(of_nodes(Colour::Red).chain(of_nodes(Colour::Yellow)));
        all.extend(strict_problems(&self.strict));
        all.extend(self.change.problems.iter().map(|problem| listed(Area::Ring, "the ring", false, problem)));
        all.extend(self.failures.iter().map(|problem| listed(Area::Requests, "requests", false, problem)));
        all.extend(of_nodes(Colour::Green));
        for other in &self.regions {
            let subject = format!("region {}", other.region.name);
            all.extend(other.problems.iter().map(|problem| listed(Area::Regions, &subject, false, problem)));
        }
        all
    }
}

fn rank(colour: &Colour) -> u8 {
    match colour {
        Colour::Red => 0,
        Colour::Yellow | Colour::Unknown(_) => 1,
        Colour::Green => 2,
    }
}

fn listed(area: Area, subject: &str, is_red: bool, problem: &Problem) -> ListedProblem {
    let colour = if is_red { Colour::Red } else { Colour::Yellow };
    ListedProblem { area, subject: subject.to_owned(), colour, problem: problem.clone() }
}

fn node_problems(node: &NodeOverview) -> impl Iterator<Item = ListedProblem> {
    let is_red = node.colour == Colour::Red || node.state == State::Full;
    node.problems.iter().map(move |problem| listed(Area::Nodes, &node.name, is_red, problem))
}

fn strict_problems(buckets: &[StrictBucket]) -> Vec<ListedProblem> {
    let mut groups: Vec<(Problem, Vec<(&StrictBucket, &Problem)>)> = Vec::new();
    for bucket in buckets {
        for problem in &bucket.problems {
            let general = generalize(problem, &bucket.bucket);
            match groups.iter_mut().find(|(other, _)| *other == general) {
                Some((_, group)) => group.push((bucket, problem)),
                None => groups.push((general, vec![(bucket, problem)])),
            }
        }
    }
    let entry = |(general, group): &(Problem, Vec<(&StrictBucket, &Problem)>)| {
        let ((first, problem), count) = (group[0], group.len());
        let names =
            Vec::from_iter(group.iter().take(NAMED_MAX).map(|(bucket, _)| &*bucket.bucket)).join(", ");
        let (subject, problem) = match count {
            1 => (format!("strict bucket {names}"), problem),
            2..=NAMED_MAX => (format!("strict buckets {names}"), general),
            _ => (format!("strict buckets {names} and {} more", count - NAMED_MAX), general),
        };
        listed(Area::Strict, &subject, first.colour == Colour::Red, problem)
    };
    let mut entries = Vec::from_iter(groups.iter().map(entry));
    entries.sort_by_key(|entry| rank(&entry.colour));
    entries
}

/// Rewords a bucket's problem for all buckets that have it.
fn generalize(Problem { what, remedy }: &Problem, bucket: &str) -> Problem {
    let without_name = |remedy: String, verb| {
        remedy.replace(&format!("gramme bucket {verb} {bucket}"), &format!("gramme bucket {verb} BUCKET"))
    };
    Problem {
        what: what.strip_prefix("it ").map_or_else(|| what.clone(), |rest| format!("each {rest}")),
        remedy: ["recover", "set"].into_iter().fold(remedy.clone(), without_name),
    }
}

const NAMED_MAX: usize = 3;
