//! `gramme monitor`: prints the requests of all nodes as they end.

use super::{Filter, client, duration, shortened, time_of_day, warn_of};
use clap::Args;
use gramme_api::activity::{FinishedRequest, MonitorLine};
use gramme_cli::failure::Failure;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{print_line, remark, restrict_stdout};

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme monitor --bucket carts\n  gramme monitor --key 'session:*' --user shop\n  gramme monitor --count 1000 --json > sample.jsonl\n\nIt fails if it cannot keep up with the requests. They never wait for it."
)]
pub(crate) struct Monitor {
    #[command(flatten)]
    filter: Filter,
    /// Exit after this many requests
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Print one line of JSON for each request
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl Monitor {
    pub(crate) fn run(self) -> Result<(), Failure> {
        self.nodes.clone().with_client(|client| async move {
            let mut monitor = client.monitor(&self.filter.parameters()).await?;
            // The requests hold keys, and the beginnings of values.
            restrict_stdout();
            remark("following the requests of all nodes; Ctrl-C ends it");
            let (mut left, mut known_missing) = (self.count.unwrap_or(u64::MAX), Vec::new());
            while left > 0 {
                match monitor.next().await? {
                    MonitorLine::Request(request) => {
                        left -= 1;
                        print_line(&if self.json { json_line(&request) } else { line(&request) })?;
                    }
                    MonitorLine::Status { missing } if missing != known_missing => {
                        warn_of(&missing);
                        known_missing = missing;
                    }
                    _ => {}
                }
            }
            Ok(())
        })
    }
}

fn json_line(request: &FinishedRequest) -> String {
    serde_json::to_string(request).expect("all names in a request are strings")
}

fn line(request: &FinishedRequest) -> String {
    let FinishedRequest { time, node, sender, words, bucket, outcome, took_us, .. } = request;
    let is_plain = |word: &str| !word.is_empty() && !word.contains([' ', '"']);
    let quoted = |word: &String| {
        if is_plain(word) { word.clone() } else { format!("\"{}\"", word.replace('"', "\\\"")) }
    };
    let words = shortened(&Vec::from_iter(words.iter().map(quoted)).join(" "), WORDS_CHARS_MAX);
    let (time, bucket, took) = (time_of_day(time), bucket.as_deref().unwrap_or("-"), duration(*took_us));
    format!("{time}  {node}  {}  {}  {bucket}  {outcome}  {took}  {words}", sender.user, client(sender))
}

const WORDS_CHARS_MAX: usize = 400;
