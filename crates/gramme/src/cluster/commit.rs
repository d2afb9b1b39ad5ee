//! `gramme cluster commit` and `force-commit`: commit the plan with a given hash, which makes its layouts the cluster's next ones.
//!
//! A prefix of the hash is enough. It must match the current plan, so the commit is refused if the plan has changed since the user saw it.

use super::follow::Follow;
use clap::Args;
use gramme_api::layout::{Committed, History};
use gramme_api::plan::Plan;
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{print_json, print_text};
use gramme_client::{Client, Error};
use gramme_core::Outcome;
use serde_json::Value as Json;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme cluster commit 8f3c01d2\n  gramme cluster commit 8f3c01d2 --wait"
)]
pub(super) struct Commit {
    /// The hash of the plan, or at least its first 8 digits
    hash: String,
    /// Wait until all nodes have moved to the committed layouts, and removed nodes have handed over their data
    #[arg(long)]
    wait: bool,
    /// Print the committed layouts as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

#[derive(Args)]
#[command(
    after_help = "Example:\n  gramme cluster force-commit 8f3c01d2 --yes-majority-is-lost\n\nFor a cluster that has permanently lost a majority of its members, and cannot reach consensus. Stage the lost members with `gramme cluster leave NODE --lost` first."
)]
pub(super) struct ForceCommit {
    /// The hash of the plan, or at least its first 8 digits
    hash: String,
    /// Confirm that a majority of the members will never come back
    #[arg(long)]
    yes_majority_is_lost: bool,
    /// Wait until all nodes have moved to the committed layouts
    #[arg(long)]
    wait: bool,
    /// Print the committed layouts as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl Commit {
    pub(super) fn run(self) -> Result<(), Failure> {
        commit(&self.nodes, &self.hash, CommitOptions { force: false, wait: self.wait, json: self.json })
    }
}

impl ForceCommit {
    pub(super) fn run(self) -> Result<(), Failure> {
        if !self.yes_majority_is_lost {
            return Err(Failure::usage(
                "a forced commit skips consensus and starts a lineage that fences the old one, so if both halves of the cluster are alive they split permanently: if a majority of the members will never come back, add --yes-majority-is-lost",
            ));
        }
        commit(&self.nodes, &self.hash, CommitOptions { force: true, wait: self.wait, json: self.json })
    }
}

/// The options of a commit.
struct CommitOptions {
    force: bool,
    wait: bool,
    json: bool,
}

fn commit(nodes: &Nodes, prefix: &str, options: CommitOptions) -> Result<(), Failure> {
    check_prefix(prefix)?;
    nodes.with_client(|client| async move {
        check_not_committed(prefix, &parse(&client.history().await?)?)?;
        let plan = parse(&client.plan().await?)?;
        let hash = full_hash(prefix, &plan)?;
        let committed = client.commit(hash, options.force).await.map_err(commit_failure)?;
        report(&client, committed, options).await
    })
}

/// Converts the error of a failed commit. If the node failed midway, it may have committed the plan, or left it for the next Paxos proposer
/// to commit.
fn commit_failure(error: Error) -> Failure {
    if error.outcome() == Outcome::NotApplied {
        return error.into();
    }
    Failure::failed(format!(
        "whether the plan was committed is not known: look at `gramme cluster history`, and commit it again if it is not there ({error})"
    ))
}

async fn report(client: &Client, mut response: Json, options: CommitOptions) -> Result<(), Failure> {
    let committed: Committed = parse(&response)?;
    if !options.json {
        print_text(&render(&committed, options.wait))?;
    }
    if options.wait {
        let completion = Follow::begin(&committed, options.json).until_done(client).await;
        response["waited_ms"] = (completion.took.as_millis() as u64).into();
        response["unfinished"] = completion.silent.clone().into();
        if !options.json {
            print_text(&completion.summary())?;
        }
    }
    if options.json { print_json(&response) } else { Ok(()) }
}

fn render(committed: &Committed, wait: bool) -> String {
    let numbers: Vec<String> = committed.layouts.iter().map(|layout| layout.number.to_string()).collect();
    let text = match numbers.as_slice() {
        [one] => format!("committed layout {one}"),
        several => format!("committed layouts {}, which take effect one after the other", several.join(", ")),
    };
    if wait { text } else { text + "; follow it with `gramme status` or `gramme transfers --watch`" }
}

fn check_prefix(prefix: &str) -> Result<(), Failure> {
    let is_hex = prefix.bytes().all(|digit| digit.is_ascii_hexdigit());
    if is_hex && (DIGITS_MIN..=DIGITS_MAX).contains(&prefix.len()) {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "{prefix:?} is not a plan hash: write at least the first {DIGITS_MIN} of the {DIGITS_MAX} hexadecimal digits that `gramme cluster plan` shows"
    )))
}

/// Returns the plan's full hash, if it starts with this prefix.
fn full_hash<'p>(prefix: &str, plan: &'p Plan) -> Result<&'p str, Failure> {
    let hash = &plan.hash;
    if hash.starts_with(&prefix.to_ascii_lowercase()) {
        return Ok(hash);
    }
    Err(Failure::failed(format!(
        "{prefix} is not the plan, which is {hash} now: review it with `gramme cluster plan` before you commit it"
    )))
}

/// Rejects a plan that has already been committed.
fn check_not_committed(prefix: &str, history: &History) -> Result<(), Failure> {
    let prefix = prefix.to_ascii_lowercase();

    match history.layouts.iter().find(|layout| layout.id.hash.starts_with(&prefix)) {
        None => Ok(()),
        Some(layout) => Err(Failure::failed(format!(
            "that plan was committed already, as layout {}: see `gramme cluster history` and `gramme status`",
            layout.id.number
        ))),
    }
}

const DIGITS_MIN: usize = 8;
const DIGITS_MAX: usize = 32;

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that cannot go on should stop where it stands")]
mod tests {
    use super::*;
    use gramme_cli::api::fixture;
    use serde_json::json;

    #[test]
    fn a_plan_that_was_committed_is_told_by_its_number() {
        let history = fixture(&json!({ "layouts": [{ "hash": "8f3c01d2aa", "version": 3, "lineage": 0 }] }));
        let again = check_not_committed("8F3C01D2", &history).unwrap_err();
        let again = again.message();
        assert!(again.starts_with("that plan was committed already, as layout 3:"), "{again}");
        assert!(check_not_committed("9f3c01d2", &history).is_ok());
    }

    #[test]
    fn a_hash_may_be_given_by_its_beginning_if_it_is_that_of_the_plan_as_it_stands() {
        let plan = fixture(&json!({ "hash": "8f3c01d2000000000000000000000000" }));
        for prefix in ["8f3c01d2", "8F3C01D200", "8f3c01d2000000000000000000000000"] {
            assert!(check_prefix(prefix).is_ok());
            assert_eq!(full_hash(prefix, &plan).unwrap(), "8f3c01d2000000000000000000000000");
        }
        for bad in ["", "8f3c", "8f3c01dg", "8f3c01d20000000000000000000000000"] {
            assert!(check_prefix(bad).is_err(), "{bad}");
        }
        let refusal = full_hash("8f3c01d3", &plan).unwrap_err();
        assert!(refusal.message().starts_with("8f3c01d3 is not the plan, which is 8f3c01d2"));
    }

    #[test]
    fn what_was_committed_is_told_by_its_numbers() {
        let one = fixture(&json!({ "layouts": [{ "version": 5, "lineage": 0 }] }));
        assert_eq!(render(&one, true), "committed layout 5");
        let several =
            fixture(&json!({ "layouts": [{ "version": 5, "lineage": 1 }, { "version": 6, "lineage": 1 }] }));
        assert_eq!(
            render(&several, true),
            "committed layouts 5 of lineage 1, 6 of lineage 1, which take effect one after the other"
        );
    }
}
