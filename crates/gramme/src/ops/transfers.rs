//! `gramme transfers`: shows the data that nodes receive and hand over during a ring change, and pauses or resumes these transfers.

use clap::{Args, Subcommand};
use gramme_api::layout::Layouts;
use gramme_api::status::Status;
use gramme_api::transfers::{self, Pending};
use gramme_cli::api::{Responses, parse, silent_json};
use gramme_cli::failure::Failure;
use gramme_cli::natural;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{counted, grouped, lines_hiding, print_json, print_line, print_text, remark, table};
use gramme_cli::progress::beside_bar;
use gramme_client::{Client, Error};
use gramme_text::figures::{bytes, span};
use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::time::Duration;

#[derive(Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  gramme transfers\n  gramme transfers --watch\n  gramme transfers pause; gramme transfers resume\n\nBytes are counted since the node started. The remaining time is an estimate."
)]
pub(crate) struct Transfers {
    #[command(subcommand)]
    order: Option<Action>,
    /// Update the output every second, until Ctrl-C
    #[arg(long)]
    watch: bool,
    #[command(flatten)]
    how: TransferOptions,
}

#[derive(Subcommand)]
enum Action {
    /// Pause all transfers on all nodes; data that has arrived is kept
    #[command(after_help = "Example:\n  gramme transfers pause")]
    Pause(TransferOptions),
    /// Resume all transfers
    #[command(after_help = "Example:\n  gramme transfers resume")]
    Resume(TransferOptions),
}

#[derive(Args)]
struct TransferOptions {
    /// Print each node's response as JSON; with --watch, one line per update
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl Transfers {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self.order {
            Some(Action::Pause(options)) => options.pause(true),
            Some(Action::Resume(options)) => options.pause(false),
            None => self.how.nodes.clone().with_client(|client| async move {
                if self.watch {
                    watch(&client, self.how.json).await
                } else {
                    self.how.show(poll(&client).await?)
                }
            }),
        }
    }
}

impl TransferOptions {
    fn show(&self, reports: TransferReports) -> Result<(), Failure> {
        if self.json { print_json(&reports.json()) } else { print_text(&reports.render()) }
    }

    fn pause(self, paused: bool) -> Result<(), Failure> {
        self.nodes.clone().with_client(|client| async move {
            let reports = TransferReports::from_responses(
                client.pause_transfers(paused).await?,
                client.statuses().await,
            )?;
            let missed = counted(reports.silent.len() as u64, "node", "nodes");
            let all_responded = reports.silent.is_empty();
            self.show(reports)?;
            if all_responded {
                return Ok(());
            }
            let verb = if paused { "pause" } else { "resume" };
            Err(Failure::failed(format!(
                "{missed} did not respond: run `gramme transfers {verb}` again later"
            )))
        })
    }
}

async fn poll(client: &Client) -> Result<TransferReports, Failure> {
    let (transfers, statuses, layout) = tokio::join!(client.transfers(), client.statuses(), client.layout());
    let changing = layout.is_ok_and(|layout| parse::<Layouts>(&layout).is_ok_and(|layout| layout.changing));
    Ok(TransferReports { changing, ..TransferReports::from_responses(transfers, statuses)? })
}

/// Polls the nodes every second. On a terminal it shows progress bars. Otherwise it prints the table, or a line of JSON, whenever that
/// changes.
async fn watch(client: &Client, json: bool) -> Result<(), Failure> {
    // If the first poll fails, exit with its error.
    let mut reports = poll(client).await?;
    let mut bars = (!json && std::io::stderr().is_terminal()).then(Bars::default);
    let mut shown = String::new();
    loop {
        let text = if json { reports.json().to_string() } else { reports.render() };
        match &mut bars {
            Some(bars) => bars.show(&reports),
            None if text == shown => {}
            None if json => print_line(&text)?,
            None => print_text(&text)?,
        }
        shown = text;
        tokio::time::sleep(POLL_INTERVAL).await;
        match poll(client).await {
            Ok(next) => reports = next,
            // The next poll may succeed. Until then, the last response stays on the screen.
            Err(failure) => remark(failure.message()),
        }
    }
}

/// One progress bar for each node.
#[derive(Default)]
struct Bars {
    all: MultiProgress,
    nodes: BTreeMap<String, ProgressBar>,
}

impl Bars {
    fn show(&mut self, reports: &TransferReports) {
        for (name, bar) in &self.nodes {
            if reports.nodes.iter().all(|node| node.report.name != *name) {
                bar.set_message("not responding");
            }
        }
        // A low terminal shows only the first bars, so those of the receiving nodes come first.
        let mut nodes = reports.by_name();
        nodes.sort_by_key(|node| node.pending() == 0);
        for node in nodes {
            let bar = self.nodes.entry(node.report.name.clone()).or_insert_with(|| {
                let style = ProgressStyle::with_template("{prefix:12} {bar:12} {pos:>4}/{len:4} {msg}");
                let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
                self.all.add(ProgressBar::new(0).with_style(style).with_prefix(node.report.name.clone()))
            });
            bar.set_length(node.report.arrived + node.pending());
            bar.set_position(node.report.arrived);
            bar.set_message(beside_bar(&node.message(), BAR_COLUMNS + node.report.name.len().max(12)));
        }
    }
}

/// The transfer status of all nodes.
struct TransferReports {
    /// The nodes that responded, sorted by name.
    nodes: Vec<Node>,
    /// The addresses of the nodes that did not respond, each with the reason.
    silent: Vec<(String, String)>,
    /// Whether the ring is changing.
    changing: bool,
}

/// One node's transfers.
struct Node {
    report: transfers::Transfers,
    /// The estimated bytes still to transfer, assuming replicas of average size.
    remaining_bytes: Option<u64>,
}

impl TransferReports {
    fn from_responses(
        responses: Vec<(String, Result<Json, Error>)>,
        statuses: Vec<(String, Result<Json, Error>)>,
    ) -> Result<TransferReports, Failure> {
        let size = replica_bytes(&Responses::parse(statuses).nodes);
        let Responses { nodes, silent, .. } = Responses::parse(responses).at_least_one()?;
        let mut nodes: Vec<Node> = nodes.into_iter().map(|report| Node::new(report, size)).collect();
        nodes.sort_by(|a, b| a.report.name.cmp(&b.report.name));
        Ok(TransferReports { nodes, silent, changing: false })
    }

    fn json(&self) -> Json {
        let node = |node: &Node| {
            let mut report = json!(node.report);
            report["left_bytes"] = node.remaining_bytes.into();
            report["left_s"] = node.remaining_s().into();
            report
        };

        json!({ "nodes": self.nodes.iter().map(node).collect::<Vec<_>>(), "silent": silent_json(&self.silent) })
    }

    fn by_name(&self) -> Vec<&Node> {
        natural::sorted(&self.nodes, |node| &node.report.name)
    }

    fn render(&self) -> String {
        let mut rows = table([
            "NODE",
            "PARTITIONS RECEIVED",
            "BYTES",
            "RATE",
            "LEFT",
            "WAITING FOR",
            "HANDING OVER",
            "STATE",
        ]);
        rows.add_rows(self.by_name().into_iter().map(Node::row));
        // Connection errors already start with the address.
        let silent = self.silent.iter().map(|(node, reason)| match reason.strip_prefix(node.as_str()) {
            Some(_) => format!("\nwarning  {reason}"),
            None => format!("\nwarning  {node}: {reason}"),
        });
        let text = silent.fold(lines_hiding(&rows, &["BYTES", "RATE"]), |text, line| text + &line);
        if !self.changing || self.nodes.iter().any(|node| node.state() != "idle") {
            text
        } else if self.nodes.iter().all(|node| node.report.arrived == 0) {
            text + "\nthe ring is changing: data moves as soon as every node knows the new layout"
        } else {
            text + "\nthe ring is changing: all data has arrived, and reads are switching to the new layout"
        }
    }
}

impl Node {
    fn new(report: transfers::Transfers, replica_bytes: Option<u64>) -> Node {
        // The first home sends its whole copy of a partition, and the others usually nothing.
        let copies = report.incoming.iter().filter(|partition| partition.done.is_empty()).count();
        Node { remaining_bytes: replica_bytes.map(|bytes| bytes * copies as u64), report }
    }

    /// Returns how many partitions the node still has to receive.
    fn pending(&self) -> u64 {
        self.report.incoming.len() as u64
    }

    fn remaining_s(&self) -> Option<u64> {
        match self.pending() {
            0 => None,
            _ => self.remaining_bytes?.checked_div(self.report.bytes_per_s),
        }
    }

    fn state(&self) -> &'static str {
        let handing_over = !self.report.outgoing.is_empty();
        match (self.report.paused, self.pending() > 0, handing_over) {
            (true, ..) => "paused",
            (_, true, _) => "filling",
            (_, false, true) => "handing over",
            _ => "idle",
        }
    }

    fn row(&self) -> [String; 8] {
        let outgoing = self.report.outgoing.len() as u64;
        let total = self.report.arrived + self.pending();
        [
            self.report.name.clone(),
            if total == 0 {
                "-".to_string()
            } else {
                format!("{}/{total} {}", self.report.arrived, bar(self.report.arrived, total))
            },
            bytes(self.report.bytes),
            if self.report.bytes_per_s == 0 {
                "-".to_string()
            } else {
                format!("{}/s", bytes(self.report.bytes_per_s))
            },
            self.remaining_s().map_or_else(|| "-".to_string(), |seconds| format!("about {}", span(seconds))),
            awaited(&self.report.from),
            match outgoing {
                0 => "-".to_string(),
                // All homes have these partitions, and the node is about to delete them.
                count if self.report.to.is_empty() => grouped(count),
                count => format!("{}, to {}", grouped(count), awaited(&self.report.to)),
            },
            self.state().to_string(),
        ]
    }

    /// Returns the message next to the node's progress bar.
    fn message(&self) -> String {
        let [_, _, bytes, rate, left, from, _, state] = self.row();
        let mut parts = vec![state];
        parts.extend((rate != "-").then_some(format!("{bytes}, {rate}")));
        parts.extend((left != "-").then(|| format!("{left} left")));
        parts.extend((from != "-").then(|| format!("waiting for {from}")));
        parts.join("  ")
    }
}

/// Returns the average size of a replica, over all nodes that have any.
fn replica_bytes(statuses: &[Status]) -> Option<u64> {
    let homes = statuses.iter().filter(|status| status.node.homes > 0);
    let stored: u64 = homes.clone().map(|status| status.store.stored_bytes).sum();
    stored.checked_div(homes.map(|status| status.node.homes).sum())
}

/// Lists the nodes with the most partitions, each with its number.
fn awaited(nodes: &[Pending]) -> String {
    let mut nodes = natural::sorted(nodes, |node| &node.name);
    nodes.sort_by_key(|node| std::cmp::Reverse(node.partitions));
    let mut all: Vec<String> =
        nodes.iter().map(|node| format!("{} ({})", node.name, node.partitions)).collect();
    if all.len() > NAMED_MAX {
        all.truncate(NAMED_MAX - 1);
        all.push(format!("{} more", nodes.len() - all.len()));
    }
    if all.is_empty() { "-".to_string() } else { all.join(", ") }
}

fn bar(done: u64, total: u64) -> String {
    let full = (done * BAR_WIDTH / total.max(1)) as usize;
    format!("[{}{}]", "#".repeat(full), ".".repeat(BAR_WIDTH as usize - full))
}

/// The width of a bar in the table, in characters.
const BAR_WIDTH: u64 = 5;
/// The columns between a node's name and its message in the template of [`Bars`].
const BAR_COLUMNS: usize = 24;
/// How many nodes a cell names. `--json` has them all.
const NAMED_MAX: usize = 3;
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_reports() -> TransferReports {
        let n4 = json!({
            "node": "04", "name": "n4", "paused": false, "arrived": 48, "bytes": 3_145_728, "bytes_per_s": 1024,
            "from": [{ "name": "n2", "partitions": 2 }, { "name": "n3", "partitions": 1 }], "to": [],
            "incoming": [{ "left": [{ "name": "n2" }] }, { "left": [{ "name": "n2" }, { "name": "n3" }] }], "outgoing": [],
        });
        let n1 = json!({
            "node": "01", "name": "n1", "paused": true, "arrived": 0, "bytes": 0, "bytes_per_s": 0, "from": [],
            "to": [{ "name": "n4", "partitions": 3 }], "incoming": [], "outgoing": [{}, {}, {}],
        });
        let status = json!({ "node": { "homes": 64 }, "store": { "stored_bytes": 64 * 8192 } });
        let responses = vec![("http://h:4".to_string(), Ok(n4)), ("http://h:1".to_string(), Ok(n1))];
        TransferReports::from_responses(responses, vec![("http://h:1".to_string(), Ok(status))])
            .unwrap_or_else(|failure| panic!("{}", failure.message()))
    }

    #[test]
    fn each_node_tells_what_comes_and_what_it_hands_over() {
        let expected = "\
            NODE  PARTITIONS RECEIVED  BYTES    RATE       LEFT        WAITING FOR     HANDING OVER  STATE\n\
            n1    -                    0 B      -          -           -               3, to n4 (3)  paused\n\
            n4    48/50 [####.]        3.0 MiB  1.0 KiB/s  about 16 s  n2 (2), n3 (1)  -             filling";
        assert_eq!(sample_reports().render(), expected);
        assert_eq!(
            sample_reports().nodes[1].message(),
            "filling  3.0 MiB, 1.0 KiB/s  about 16 s left  waiting for n2 (2), n3 (1)"
        );
    }

    #[test]
    fn a_change_that_moves_no_data_at_the_moment_is_not_taken_for_none() {
        let idle = |arrived: u64| {
            let idle = json!({ "name": "n1", "arrived": arrived, "incoming": [], "outgoing": [] });
            let reports =
                TransferReports::from_responses(vec![("http://h:1".to_string(), Ok(idle))], Vec::new());
            reports.unwrap_or_else(|failure| panic!("{}", failure.message()))
        };
        assert!(idle(0).render().ends_with("idle"));
        let begun = TransferReports { changing: true, ..idle(0) };
        assert!(begun.render().ends_with("data moves as soon as every node knows the new layout"));
        let nearly_done = TransferReports { changing: true, ..idle(64) };
        assert!(
            nearly_done.render().ends_with("all data has arrived, and reads are switching to the new layout")
        );
    }

    #[test]
    fn of_many_nodes_those_with_the_most_partitions_are_named() {
        let nodes = [("n10", 2), ("n1", 1), ("n2", 2), ("n3", 1)]
            .map(|(name, count)| json!({ "name": name, "partitions": count }));
        let nodes: Vec<Pending> = gramme_cli::api::fixture(&json!(nodes));
        assert_eq!(awaited(&nodes), "n2 (2), n10 (2), 2 more");
        assert_eq!(awaited(&nodes[..3]), "n2 (2), n10 (2), n1 (1)");
    }

    #[test]
    fn programs_are_told_what_is_left_too() {
        let json = sample_reports().json();
        assert_eq!(
            (&json["nodes"][1]["left_bytes"], &json["nodes"][1]["left_s"]),
            (&16_384.into(), &16.into())
        );
        assert_eq!(json["nodes"][0]["left_s"], Json::Null);
        assert_eq!(json["silent"], json!([]));
    }
}
