//! `gramme doctor`: finds current and imminent problems in a cluster, and says how to fix them. It queries the nodes about themselves and
//! their machines. Given a local data directory, it also measures that disk, using a temporary file. It changes nothing else.

mod checks;
mod clocks;
mod disk;
mod ring;

use clap::Args;
use clocks::Reading;
use gramme_api::overview::Overview;
use gramme_api::transfers::Transfers;
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::natural;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{lines, print_json, print_text, table};
use gramme_client::{Client, Kind};
use gramme_text::figures::counted;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::PathBuf;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme doctor\n  gramme doctor --data shop/n1/data      measure that disk too\n\nExits with code 1 if any finding is bad. docs/cli.md describes the checks."
)]
pub(crate) struct Doctor {
    /// A data directory on this machine, to measure its sync latency with at most 64 small writes to a temporary file
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Print as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

/// The severity of a finding, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Ok,
    /// The cluster works, but an administrator should look at this.
    Warn,
    /// Requests fail or data may be lost, now or soon.
    Bad,
}

impl Verdict {
    fn as_str(self) -> &'static str {
        ["ok", "warn", "bad"][self as usize]
    }
}

/// The result of one check, in one sentence.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Finding {
    check: &'static str,
    verdict: Verdict,
    message: String,
}

impl Finding {
    /// Splits the message after its first word, which in a finding about one node is that node's name.
    fn subject_and_rest(&self) -> (&str, &str) {
        let (subject, rest) = self.message.split_once(' ').unwrap_or((&self.message, ""));
        (subject.trim_end_matches(':'), rest)
    }

    /// Returns whether the two findings say the same, apart from their subjects.
    fn is_like(&self, other: &Finding) -> bool {
        (self.check, self.verdict, self.subject_and_rest().1)
            == (other.check, other.verdict, other.subject_and_rest().1)
    }
}

impl Doctor {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let local_findings = self.data.as_deref().map(disk::examine).transpose()?.unwrap_or_default();
        self.nodes.clone().try_with_client(|client| async move {
            let (mut findings, readings) = match client {
                Ok(client) => self.examine(&client).await?,
                // Findings for a local directory are shown even if no node responds.
                Err(error) if !local_findings.is_empty() && error.kind() != Kind::Argument => {
                    (vec![unreachable_finding(&error)], BTreeMap::new())
                }
                Err(error) => return Err(error.into()),
            };
            findings.extend(local_findings);
            // Worst findings first. The sort is stable, so ties keep the order of the checks.
            findings.sort_by_key(|finding| std::cmp::Reverse(finding.verdict));
            self.report(&findings, &readings)
        })
    }

    async fn examine(&self, client: &Client) -> Result<(Vec<Finding>, BTreeMap<String, Reading>), Failure> {
        let mut overview: Overview = parse(&client.compact_overview().await?)?;
        if !self.json {
            overview.nodes.sort_by_cached_key(|node| natural::key(&node.name));
        }
        // Continue without the bucket settings if they cannot be read: they only produce informational findings.
        let buckets = client.buckets().await.ok().and_then(|json| parse(&json).ok()).unwrap_or_default();
        let mut readings = BTreeMap::new();
        for node in client.nodes() {
            readings.extend(clocks::read(client, &node).await);
        }
        let mut findings = checks::all(&overview, &buckets, &readings);
        let blockers = ring::next_change(&overview, &paused_nodes(client).await);
        if !blockers.is_empty() {
            findings.retain(|finding| (finding.check, finding.verdict) != ("ring", Verdict::Ok));
        }
        let gone = crate::ops::status::non_member_layouts(client)
            .await
            .into_iter()
            .flat_map(|layout| ring::gone(&layout));
        findings.extend(blockers.into_iter().chain(gone).map(|(verdict, message)| Finding {
            check: "ring",
            verdict,
            message,
        }));
        Ok((findings, readings))
    }

    fn report(&self, findings: &[Finding], readings: &BTreeMap<String, Reading>) -> Result<(), Failure> {
        let worst = findings.iter().map(|finding| finding.verdict).max().unwrap_or(Verdict::Ok);
        if self.json {
            let checks = findings.iter().map(|finding| {
                json!({ "check": finding.check, "verdict": finding.verdict.as_str(), "says": finding.message })
            });
            let clocks = readings.iter().map(|(node, reading)| {
                json!({ "node": node, "ahead_ms": reading.ahead_ms, "uncertain_ms": reading.uncertain_ms })
            });
            print_json(&json!({
                "verdict": worst.as_str(),
                "checks": checks.collect::<Vec<_>>(),
                "clocks": clocks.collect::<Vec<_>>(),
            }))?;
        } else {
            print_text(&render(findings))?;
        }
        let bad = findings.iter().filter(|finding| finding.verdict == Verdict::Bad).count() as u64;
        if bad == 0 {
            return Ok(());
        }
        Err(Failure::failed(format!("{} bad", counted(bad, "finding is", "findings are"))))
    }
}

/// Returns the names of the nodes whose transfers are paused.
async fn paused_nodes(client: &Client) -> Vec<String> {
    let reports =
        client.transfers().await.into_iter().filter_map(|(_, report)| parse::<Transfers>(&report.ok()?).ok());
    let mut names: Vec<String> = reports.filter(|report| report.paused).map(|report| report.name).collect();
    names.sort();
    names
}

fn unreachable_finding(error: &gramme_client::Error) -> Finding {
    let message = format!("{error}: start a node, or name one with --node or GRAMME_NODE");
    Finding { check: "nodes", verdict: Verdict::Bad, message }
}

fn render(findings: &[Finding]) -> String {
    let mut rows = table(["VERDICT", "CHECK", "DETAIL"]);
    for group in findings.chunk_by(Finding::is_like) {
        let others: Vec<&str> = group[1..].iter().map(|finding| finding.subject_and_rest().0).collect();
        let mut detail = group[0].message.clone();
        if !others.is_empty() {
            detail.push_str(&format!(". The same for {}", others.join(", ")));
        }
        rows.add_row([group[0].verdict.as_str(), group[0].check, &detail]);
    }
    let count = |verdict: Verdict| findings.iter().filter(|finding| finding.verdict == verdict).count();
    format!(
        "{}\n{} ok, {} warn, {} bad",
        lines(&rows),
        count(Verdict::Ok),
        count(Verdict::Warn),
        count(Verdict::Bad)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_with_the_same_finding_share_a_row() {
        let finding =
            |verdict, check, message: &str| Finding { check, verdict, message: message.to_string() };
        let findings = [
            finding(Verdict::Bad, "nodes", "n1 is down: start it"),
            finding(Verdict::Bad, "nodes", "n2 is down: start it"),
            finding(Verdict::Bad, "nodes", "n3 is full: add memory"),
            finding(Verdict::Ok, "clocks", "they agree"),
        ];
        let expected = "VERDICT  CHECK   DETAIL\n\
            bad      nodes   n1 is down: start it. The same for n2\n\
            bad      nodes   n3 is full: add memory\n\
            ok       clocks  they agree\n\
            1 ok, 0 warn, 3 bad";
        assert_eq!(render(&findings), expected);
    }
}
