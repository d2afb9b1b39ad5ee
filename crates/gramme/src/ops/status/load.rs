//! `gramme status --load`: shows where client requests go. Each node reports its own clients' requests per partition. Every request is
//! counted by exactly one node, so the reports can be summed.

use gramme_api::overview::NodeOverview;
use gramme_api::ring::KeyName;
use gramme_api::traffic::{self, BusyCollection, HotKey};
use gramme_cli::api::{Responses, silent_json};
use gramme_cli::failure::Failure;
use gramme_cli::output::{lines, table};
use gramme_client::Error;
use gramme_server::load::imbalance;
use gramme_text::figures::grouped;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

/// Requests to a partition, per second.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Rate {
    pub(crate) reads: f64,
    pub(crate) writes: f64,
    pub(crate) homes: Vec<String>,
}

impl Rate {
    /// Returns reads and writes together.
    pub(crate) fn total(&self) -> f64 {
        self.reads + self.writes
    }
}

/// One node's share of the data and of the load.
pub(crate) struct Share {
    pub(crate) name: String,
    owns: f64,
    /// The share of all requests that go to partitions of which this node is the first home.
    primary: f64,
    /// This node's share of the load of all homes.
    pub(crate) carries: f64,
}

/// The cluster's client requests in the last minute or two.
pub(crate) struct Load {
    rates: BTreeMap<u16, Rate>,
    /// Large collections that change often, the busiest first.
    busy: Vec<BusyCollection>,
    /// Keys with their requests per second, the hottest first.
    hot_keys: Vec<(KeyName, f64)>,
    /// The addresses of the nodes that did not respond, each with the reason.
    silent: Vec<(String, String)>,
}

impl Load {
    /// Adds up the reports of the nodes.
    pub(crate) fn from_responses(responses: Vec<(String, Result<Json, Error>)>) -> Result<Load, Failure> {
        let Responses { nodes, silent, .. } = Responses::parse(responses);
        if let (true, Some((address, reason))) = (nodes.is_empty(), silent.first()) {
            return Err(Failure::failed(format!("{address}: {reason}")));
        }
        let mut load = Load { rates: BTreeMap::new(), busy: Vec::new(), hot_keys: Vec::new(), silent };
        nodes.into_iter().for_each(|report| load.add(report));
        let weight = |collection: &BusyCollection| collection.bytes as f64 * collection.changes_per_s;
        load.busy.sort_by(|a, b| weight(b).total_cmp(&weight(a)));
        load.hot_keys.sort_by(|(_, one), (_, other)| other.total_cmp(one));
        Ok(load)
    }

    fn add(&mut self, report: traffic::Load) {
        // Use a window of at least one second, or a node that has just started would report a misleading rate.
        let seconds = (report.window_ms as f64 / 1000.0).max(1.0);
        for partition in report.partitions {
            let rate = self.rates.entry(partition.partition).or_default();
            rate.reads += partition.reads as f64 / seconds;
            rate.writes += partition.writes as f64 / seconds;
            rate.homes = partition.homes;
        }
        for HotKey { key, requests } in report.hot_keys {
            match self.hot_keys.iter_mut().find(|(other, _)| *other == key) {
                Some((_, rate)) => *rate += requests as f64 / seconds,
                None => self.hot_keys.push((key, requests as f64 / seconds)),
            }
        }
        for collection in report.busy {
            // If nodes disagree about who is up, two of them may report the same key.
            if self.busy.iter().all(|other| other.key != collection.key) {
                self.busy.push(collection);
            }
        }
    }

    /// Returns the requests to all partitions, per second.
    pub(crate) fn total(&self) -> f64 {
        sum(self.rates.values().map(Rate::total))
    }

    /// Returns the share of each member of an overview, in the same order.
    pub(crate) fn shares(&self, members: &[NodeOverview]) -> Vec<Share> {
        let carried: f64 = self.rates.values().map(|rate| rate.total() * rate.homes.len() as f64).sum();
        let fraction = |value: f64, total: f64| if total > 0.0 { value / total } else { 0.0 };
        let share = |member: &NodeOverview| {
            let name = member.name.clone();
            let rate_where = |matches: &dyn Fn(&Rate) -> bool| {
                sum(self.rates.values().filter(|rate| matches(rate)).map(Rate::total))
            };
            Share {
                owns: member.share,
                primary: fraction(rate_where(&|rate| rate.homes.first() == Some(&name)), self.total()),
                carries: fraction(rate_where(&|rate| rate.homes.contains(&name)), carried),
                name,
            }
        };
        members.iter().map(share).collect()
    }

    /// Returns the large collections that change often, busiest first, as the nodes report them.
    pub(crate) fn busy(&self) -> &[BusyCollection] {
        &self.busy
    }

    /// Returns the keys with the most requests, each with an estimate of its requests per second.
    pub(crate) fn hot_keys(&self) -> &[(KeyName, f64)] {
        &self.hot_keys
    }

    /// Returns the partitions with the most requests, the busiest first.
    pub(crate) fn hottest(&self) -> Vec<(u16, &Rate)> {
        let mut rates: Vec<(u16, &Rate)> =
            self.rates.iter().map(|(partition, rate)| (*partition, rate)).collect();
        rates.sort_by(|a, b| b.1.total().total_cmp(&a.1.total()));
        rates.truncate(HOTTEST);
        rates
    }

    /// Returns the fraction of members whose load differs from their fair share by more than 15 %.
    pub(crate) fn imbalance(&self, shares: &[Share], members: &[NodeOverview]) -> f64 {
        let loads: Vec<(f64, f64)> = shares
            .iter()
            .zip(members)
            .map(|(share, member)| (share.carries, f64::from(member.described.weight)))
            .collect();
        imbalance(&loads)
    }

    pub(super) fn json(&self, members: &[NodeOverview]) -> Json {
        let shares = self.shares(members);
        let nodes = shares.iter().map(
            |share| json!({ "name": share.name, "owns": share.owns, "primary": share.primary, "carries": share.carries }),
        );
        let partitions = self.hottest().into_iter().map(|(partition, rate)| {
            json!({ "partition": partition, "reads_per_s": rate.reads, "writes_per_s": rate.writes, "homes": rate.homes })
        });

        json!({
            "requests_per_s": self.total(),
            "imbalance": self.imbalance(&shares, members),
            "nodes": nodes.collect::<Vec<_>>(),
            "hottest": partitions.collect::<Vec<_>>(),
            "silent": silent_json(&self.silent),
        })
    }

    pub(super) fn render(&self, members: &[NodeOverview]) -> String {
        let shares = self.shares(members);
        let percent = |part: f64| format!("{:.1}%", part * 100.0);
        let mut nodes = table(["NODE", "OWNS", "PRIMARY", "CARRIES"]);
        for share in &shares {
            nodes.add_row([
                share.name.clone(),
                percent(share.owns),
                percent(share.primary),
                percent(share.carries),
            ]);
        }
        let unbalanced = (self.imbalance(&shares, members) * members.len() as f64).round() as usize;
        let mut text = format!(
            "{} requests/s to {} partitions; {unbalanced} of {} nodes are more than 15 % off their fair share of the load\n{}",
            grouped(self.total().round() as u64),
            self.rates.len(),
            members.len(),
            lines(&nodes)
        );
        let mut hottest = table(["PARTITION", "REQUESTS/S", "SHARE", "READS/S", "WRITES/S", "HOMES"]);
        for (partition, rate) in self.hottest() {
            let rounded = |per_s: f64| format!("{per_s:.1}");
            hottest.add_row([
                partition.to_string(),
                rounded(rate.total()),
                percent(rate.total() / self.total()),
                rounded(rate.reads),
                rounded(rate.writes),
                rate.homes.join(", "),
            ]);
        }
        if !self.rates.is_empty() {
            text.push_str("\n\n");
            text.push_str(&lines(&hottest));
        }
        for (node, reason) in &self.silent {
            text.push_str(&format!("\nwarning  {node}: {reason}"));
        }
        text.push_str(
            "\nover the last minute or two. PRIMARY: share of requests for which the node is the first home; CARRIES: its share of the load on all replicas",
        );
        text
    }
}

/// Sums the values. For no values, `Iterator::sum` would return -0, which prints with a minus sign; this returns 0.
fn sum(values: impl Iterator<Item = f64>) -> f64 {
    values.fold(0.0, |sum, value| sum + value)
}

/// How many of the hottest partitions are listed.
const HOTTEST: usize = 10;

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_cli::api::fixture;

    #[test]
    fn what_nodes_tell_is_added_up_to_each_nodes_share_and_the_hottest_partitions() {
        let members: Vec<NodeOverview> = (0..4)
            .map(|index| {
                fixture(&json!({ "name": format!("n{index}"), "share": 0.25, "described": { "weight": 1 } }))
            })
            .collect();
        let report = |window_ms: u64, partitions: Json| {
            Ok(json!({ "window_ms": window_ms, "partitions": partitions }))
        };
        let entry = |partition: u64, reads: u64, writes: u64, homes: [&str; 2]| json!({ "partition": partition, "reads": reads, "writes": writes, "homes": homes });
        let responses = vec![
            ("http://h:0".to_string(), report(10_000, json!([entry(3, 600, 100, ["n0", "n1"])]))),
            (
                "http://h:1".to_string(),
                report(20_000, json!([entry(3, 200, 0, ["n0", "n1"]), entry(5, 0, 400, ["n2", "n3"])])),
            ),
        ];
        let load = Load::from_responses(responses).unwrap_or_else(|failure| panic!("{}", failure.message()));
        let expected = "100 requests/s to 2 partitions; 4 of 4 nodes are more than 15 % off their fair share of the load\n\
            NODE  OWNS   PRIMARY  CARRIES\n\
            n0    25.0%  80.0%    40.0%\n\
            n1    25.0%  0.0%     40.0%\n\
            n2    25.0%  20.0%    10.0%\n\
            n3    25.0%  0.0%     10.0%\n\
            \n\
            PARTITION  REQUESTS/S  SHARE  READS/S  WRITES/S  HOMES\n\
            3          80.0        80.0%  70.0     10.0      n0, n1\n\
            5          20.0        20.0%  0.0      20.0      n2, n3\n\
            over the last minute or two. PRIMARY: share of requests for which the node is the first home; CARRIES: its share of the load on all replicas";
        assert_eq!(load.render(&members), expected);
        assert_eq!(load.json(&members)["imbalance"], 1.0);
    }

    #[test]
    fn a_cluster_without_load_is_in_balance() {
        let load = Load::from_responses(vec![(
            "http://h:0".to_string(),
            Ok(json!({ "window_ms": 5, "partitions": [] })),
        )]);
        let screen = load.unwrap_or_else(|failure| panic!("{}", failure.message())).render(&[]);
        assert!(screen.starts_with("0 requests/s to 0 partitions; 0 of 0 nodes"), "{screen}");
    }
}
