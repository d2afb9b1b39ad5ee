//! `gramme cluster plan`: summarizes what committing the staged changes would do.

use clap::Args;
use gramme_api::plan;
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::natural;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{counted, grouped, lines, print_json, print_text, table};
use gramme_text::figures::{bytes, span};
use std::cmp::Ordering;
use std::collections::BTreeSet;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme cluster plan\n  gramme cluster plan --moves\n\nEvery node computes the same plan from the same staged changes. Bytes and time are estimates."
)]
pub(super) struct Plan {
    /// Also list what moves from each node to each other, and give every node its own row
    #[arg(long)]
    moves: bool,
    /// Print as JSON, with all moves
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl Plan {
    pub(super) fn run(self) -> Result<(), Failure> {
        self.nodes.clone().with_client(|client| async move {
            let plan = client.plan().await?;
            if self.json { print_json(&plan) } else { print_text(&render(&parse(&plan)?, self.moves)) }
        })
    }
}

fn render(plan: &plan::Plan, with_moves: bool) -> String {
    let mut text = format!(
        "plan {}, {} after layout {}\n{}\n",
        plan.hash,
        counted(plan.versions.len() as u64, "layout", "layouts, one after the other,"),
        plan.after.version,
        shares(&plan.shares, !with_moves && plan.shares.len() > ROWS_MAX)
    );
    if with_moves && !plan.moves.is_empty() {
        text.push_str(&format!("\n{}\n", moves(&plan.moves)));
    }
    for effect in &plan.region_effects {
        text.push_str(&format!("\n{effect}"));
    }
    text.push_str(&format!("\n{}\n{}\n", cost(plan), safety(plan)));
    if !with_moves && !plan.moves.is_empty() {
        text.push_str(&format!("{}\n", moves_summary(&plan.moves)));
    }
    for warning in &plan.warnings {
        text.push_str(&format!("warning  {warning}\n"));
    }
    text.push_str(&format!("commit it: gramme cluster commit {}", plan.hash));
    text
}

/// Returns the table of the nodes' shares. If `in_groups`, nodes that stay share a row if their weight and partitions are the same. A node
/// that leaves always has its own row, so that nobody removes one unawares.
fn shares(shares: &[plan::Share], in_groups: bool) -> String {
    let figures = |share: &plan::Share| (share.weight, share.slots_before, share.slots_after);
    let mut groups: Vec<Vec<&plan::Share>> = Vec::new();
    for share in natural::sorted(shares, |share| &share.name) {
        let may_share = in_groups && share.weight.is_some();
        match groups.iter_mut().find(|group| may_share && figures(group[0]) == figures(share)) {
            Some(group) => group.push(share),
            None => groups.push(vec![share]),
        }
    }
    let mut rows = table(["NODE", "ZONE", "WEIGHT", "PARTITIONS", "SHARE", "THEN", "SHARE"]);
    for group in groups {
        let share = group[0];
        let zones: BTreeSet<_> = group.iter().map(|share| &share.zone).collect();
        rows.add_row([
            match group.len() {
                1 => share.name.clone(),
                nodes => format!("{} and {} more", share.name, nodes - 1),
            },
            match zones.len() {
                1 => share.zone.as_deref().unwrap_or("-").to_string(),
                zones => format!("{zones} zones"),
            },
            share.weight.map_or_else(|| "goes".to_string(), |weight| weight.to_string()),
            share.slots_before.to_string(),
            format!("{:.1}%", share.percent_before),
            share.slots_after.to_string(),
            format!("{:.1}%", share.percent_after),
        ]);
    }
    lines(&rows)
}

fn moves_summary(moves: &[plan::Move]) -> String {
    let senders: BTreeSet<_> = moves.iter().map(|transfer| &transfer.from.name).collect();
    let receivers: BTreeSet<_> = moves.iter().map(|transfer| &transfer.to.name).collect();
    format!(
        "partitions move from {} to {}: --moves lists them",
        counted(senders.len() as u64, "node", "nodes"),
        counted(receivers.len() as u64, "node", "nodes")
    )
}

/// Returns a table with a row for each pair of nodes between which partitions move, ordered by receiver.
fn moves(moves: &[plan::Move]) -> String {
    let by_sender = natural::sorted(moves, |transfer| &transfer.from.name);
    let mut rows = table(["TO", "FROM", "PARTITIONS"]);
    for transfer in natural::sorted(by_sender, |transfer| &transfer.to.name) {
        rows.add_row([&transfer.to.name, &transfer.from.name, &transfer.replicas.to_string()]);
    }
    lines(&rows)
}

fn cost(plan: &plan::Plan) -> String {
    let (replicas, estimate) = (plan.replicas, &plan.estimate);
    let before = plan.n_before.unwrap_or(plan.n);
    let resized = |verb: &str| {
        let count = grouped(plan.n.abs_diff(before) * plan.partitions);
        format!(
            "N changes from {before} to {}: {count} copies of partitions are {verb}, and {} move",
            plan.n,
            grouped(replicas)
        )
    };
    let moved = match plan.n.cmp(&before) {
        Ordering::Less if replicas == 0 => return resized("dropped"),
        Ordering::Less => resized("dropped"),
        Ordering::Greater => resized("added"),
        Ordering::Equal if replicas == 0 => {
            let scope = if plan.region_effects.is_empty() { "" } else { " within this region" };
            return format!("no replicas move{scope}");
        }
        Ordering::Equal => {
            format!(
                "{} of {} copies of partitions move",
                grouped(replicas),
                grouped(plan.n * plan.partitions)
            )
        }
    };
    let Some(size) = estimate.bytes else {
        return format!("{moved}; the queried node has no data from which to estimate the size");
    };
    let time = match estimate.seconds {
        Some(seconds) => {
            let rate = bytes(estimate.bytes_per_s);
            format!("in about {} at the current background rate of {rate}/s", span(seconds))
        }
        None => "at an unknown rate".to_string(),
    };
    format!("{moved}; nodes fetch about {}, {time}", bytes(size))
}

fn safety(plan: &plan::Plan) -> String {
    let zones = &plan.zones;
    format!(
        "every partition keeps at least {} during the change, and then spans at least {} of {} zones ({} before)",
        counted(plan.live_homes_kept, "live home", "live homes"),
        zones.after,
        zones.possible,
        zones.before,
    )
}

/// In a plan with more nodes than this, similar nodes share a row.
const ROWS_MAX: usize = 12;

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_cli::api::fixture;
    use serde_json::{Value as Json, json};

    fn plan() -> plan::Plan {
        let share = |name: &str, weight: Json, slots: [u64; 2], percent: [f64; 2]| {
            json!({
                "name": name, "zone": if weight.is_null() { Json::Null } else { json!("a") }, "weight": weight,
                "slots_before": slots[0], "slots_after": slots[1],
                "percent_before": percent[0], "percent_after": percent[1],
            })
        };
        fixture(&json!({
            "hash": "8f3c0000000000000000000000000000", "after": { "version": 4, "lineage": 0 },
            "versions": [{ "version": 5 }], "n": 3, "partitions": 256,
            "shares": [
                share("n1", json!(1), [256, 192], [33.3, 25.0]),
                share("n4", json!(2), [0, 192], [0.0, 25.0]),
                share("n5", Json::Null, [256, 0], [33.3, 0.0]),
            ],
            "replicas": 192,
            "moves": [{ "from": { "name": "n1" }, "to": { "name": "n4" }, "replicas": 64 }],
            "estimate": { "bytes": 41_943_040, "bytes_per_s": 20_971_520, "seconds": 2 },
            "zones": { "before": 3, "after": 2, "of": 3 }, "live_homes_kept": 2,
            "warnings": ["mind the gap"],
        }))
    }

    #[test]
    fn a_plan_ends_with_how_to_commit_it() {
        let expected = "plan 8f3c0000000000000000000000000000, 1 layout after layout 4\n\
            NODE  ZONE  WEIGHT  PARTITIONS  SHARE  THEN  SHARE\n\
            n1    a     1       256         33.3%  192   25.0%\n\
            n4    a     2       0           0.0%   192   25.0%\n\
            n5    -     goes    256         33.3%  0     0.0%\n\
            \n\
            192 of 768 copies of partitions move; nodes fetch about 40 MiB, in about 2 s at the current background rate of 20 MiB/s\n\
            every partition keeps at least 2 live homes during the change, and then spans at least 2 of 3 zones (3 before)\n\
            partitions move from 1 node to 1 node: --moves lists them\n\
            warning  mind the gap\n\
            commit it: gramme cluster commit 8f3c0000000000000000000000000000";
        assert_eq!(render(&plan(), false), expected);
    }

    #[test]
    fn a_plan_says_what_happens_to_other_regions() {
        let plan = plan::Plan { replicas: 0, region_effects: vec!["parks region eu".to_string()], ..plan() };
        let text = render(&plan, false);
        assert!(text.contains("%\n\nparks region eu\nno replicas move within this region\n"), "{text}");
    }

    #[test]
    fn moves_are_listed_on_request() {
        let pairs = [(1, 10), (10, 9), (2, 9)].map(|(from, to)| {
            json!({ "from": { "name": format!("n{from}") }, "to": { "name": format!("n{to}") }, "replicas": 2 })
        });
        let plan = plan::Plan { moves: fixture(&json!(pairs)), ..plan() };
        let expected = "TO   FROM  PARTITIONS\nn9   n2    2\nn9   n10   2\nn10  n1    2\n";
        assert!(render(&plan, true).contains(expected), "{}", render(&plan, true));
    }

    #[test]
    fn similar_nodes_of_a_large_cluster_share_a_row_unless_they_leave() {
        let share = |node: usize| {
            let (name, zone) = (format!("n{node}"), format!("z{}", node % 3));
            match node {
                ..=2 => json!({ "name": name, "slots_before": 7 }),
                _ => json!({ "name": name, "zone": zone, "weight": 1, "slots_before": 7, "slots_after": 8 }),
            }
        };
        let plan = plan::Plan { shares: fixture(&(1..=100).map(share).collect()), ..plan() };
        let expected = "n1              -        goes    7           0.0%   0     0.0%\n\
            n2              -        goes    7           0.0%   0     0.0%\n\
            n3 and 97 more  3 zones  1       7           0.0%   8     0.0%\n";
        assert!(render(&plan, false).contains(expected), "{}", render(&plan, false));
        assert!(render(&plan, true).contains("\nn100 "));
    }

    #[test]
    fn a_change_of_n_counts_the_copies_that_are_added_or_dropped() {
        let cost = |before, n| cost(&plan::Plan { n, n_before: Some(before), replicas: 0, ..plan() });
        let added =
            "N changes from 3 to 5: 512 copies of partitions are added, and 0 move; nodes fetch about 40 MiB";
        assert!(cost(3, 5).starts_with(added), "{}", cost(3, 5));
        assert_eq!(cost(4, 3), "N changes from 4 to 3: 256 copies of partitions are dropped, and 0 move");
    }

    #[test]
    fn what_cannot_be_estimated_is_not() {
        let mut plan = plan();
        plan.estimate = plan::Estimate::default();
        assert!(cost(&plan).ends_with("the queried node has no data from which to estimate the size"));
        plan.estimate.bytes = Some(1024);
        assert_eq!(
            cost(&plan),
            "192 of 768 copies of partitions move; nodes fetch about 1.0 KiB, at an unknown rate"
        );
        plan.replicas = 0;
        assert_eq!(cost(&plan), "no replicas move");
    }
}
