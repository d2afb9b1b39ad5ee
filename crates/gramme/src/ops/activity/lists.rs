//! `gramme slow` and `gramme audit`: list the slowest requests, and the latest deletes.

use super::{Filter, Parameters, client, command, duration, given, keys, time_of_day, warn_of};
use clap::Args;
use gramme_api::activity::{FinishedRequest, FinishedRequests, Waits};
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{lines, lines_hiding, print_json, print_line, print_text, remark, table};
use serde_json::Value as Json;
use std::cmp::Reverse;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme slow\n  gramme slow --user shop --last 15m\n  gramme config set log.slow_ms=20        from when a request is slow\n\nWithout --last, it looks back 5 minutes."
)]
pub(crate) struct Slow {
    #[command(flatten)]
    list: List,
}

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme bucket set carts audit=deletes\n  gramme audit --bucket carts --key u42\n\nEach node keeps about its last 10,000 deletes in memory. Its audit log has all."
)]
pub(crate) struct Audit {
    #[command(flatten)]
    list: List,
}

#[derive(Args)]
struct List {
    #[command(flatten)]
    filter: Filter,
    /// How far to look back, such as 10m
    #[arg(long, value_name = "TIME")]
    last: Option<String>,
    /// How many requests to list, up to 100 [default: 20]
    #[arg(long, value_name = "N")]
    limit: Option<String>,
    /// Print as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl List {
    fn parameters(&self) -> Parameters {
        [self.filter.parameters(), given([("last", self.last.clone()), ("limit", self.limit.clone())])]
            .concat()
    }

    /// `none` says that there is nothing since a time. A list ends with that time too, since a node forgets all when it restarts.
    fn show(
        &self,
        response: &Json,
        render: fn(&[FinishedRequest]) -> String,
        none: fn(&str) -> String,
    ) -> Result<(), Failure> {
        let FinishedRequests { requests, since, missing } = parse(response)?;
        warn_of(&missing);
        match self.json {
            true => print_json(response),
            false if requests.is_empty() => print_text(&none(&since)),
            false => {
                print_line(&render(&requests)).inspect(|()| remark(&format!("Searched back to {since}.")))
            }
        }
    }
}

impl Slow {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let Slow { list } = self;
        list.nodes.clone().with_client(|client| async move {
            let none = |since: &str| {
                format!("No such request was slow since {since}. `gramme config get` shows the threshold.")
            };
            list.show(&client.slow_requests(&list.parameters()).await?, render_slow, none)
        })
    }
}

impl Audit {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let Audit { list } = self;
        list.nodes.clone().with_client(|client| async move {
            let none = |since: &str| {
                format!("No such delete is known since {since}. Only buckets with audit=deletes record them, and earlier ones are in the nodes' audit logs.")
            };
            list.show(&client.deletes(&list.parameters()).await?, render_deletes, none)
        })
    }
}

fn render_slow(requests: &[FinishedRequest]) -> String {
    let mut table =
        table(["TIME (UTC)", "TOOK", "SPENT ON", "COMMAND", "KEY", "USER", "CLIENT", "NODE", "OUTCOME"]);
    for request in requests {
        table.add_row([
            time_of_day(&request.time).to_owned(),
            duration(request.took_us),
            spent_on(request.waits, request.took_us),
            command(request),
            keys(request),
            request.sender.user.clone(),
            client(&request.sender),
            request.node.clone(),
            request.outcome.clone(),
        ]);
    }
    lines_hiding(&table, &["OUTCOME", "NODE", "TIME (UTC)"])
}

/// Names the parts that have taken at least a tenth of the time, the largest first.
fn spent_on(Waits { queue_us, lock_us, run_us, disk_us, peer_us, other_us }: Waits, took_us: u64) -> String {
    let mut parts = [
        ("queue", queue_us),
        ("lock", lock_us),
        ("run", run_us),
        ("disk", disk_us),
        ("peer", peer_us),
        ("other", other_us),
    ];
    parts.sort_by_key(|(_, us)| Reverse(*us));
    let shares = parts.iter().map(|(name, us)| (name, (100.0 * *us as f64 / took_us.max(1) as f64).round()));
    Vec::from_iter(
        shares.filter(|(_, share)| *share >= 10.0).map(|(name, share)| format!("{name} {share} %")),
    )
    .join(", ")
}

fn render_deletes(deletes: &[FinishedRequest]) -> String {
    let mut table = table(["TIME", "KEY", "COMMAND", "USER", "CLIENT", "NODE", "OUTCOME"]);
    for delete in deletes {
        let key = match (&delete.keys[..], &delete.bucket) {
            ([], Some(bucket)) => format!("all of {bucket}"),
            ([], None) => "all Redis databases".to_owned(),
            _ => keys(delete),
        };
        let FinishedRequest { time, sender, node, outcome, .. } = delete;
        table.add_row([time, &key, &command(delete), &sender.user, &client(sender), node, outcome]);
    }
    lines(&table)
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_cli::api::fixture;
    use serde_json::json;

    #[test]
    fn a_slow_script_is_one_line_that_says_where_its_time_went() {
        let request = json!({
            "time": "2027-01-10T04:05:06.789Z", "user": "ada", "client": "127.0.0.1:9", "took_us": 1_000_000, "key_count": 3,
            "words": ["eval", "while true\ndo end", "1", "k"], "keys": [{ "bucket": "default", "key": "k" }],
            "waits": { "run_us": 800_000, "lock_us": 150_000, "other_us": 50_000 },
        });
        let text = render_slow(&[fixture(&request)]);
        assert_eq!(text.lines().count(), 2, "{text}");
        for part in ["04:05:06.789", "1000 ms", "run 80 %, lock 15 %  ", "EVAL while true", "default/k +2"] {
            assert!(text.contains(part), "{part} in {text}");
        }
    }
}
