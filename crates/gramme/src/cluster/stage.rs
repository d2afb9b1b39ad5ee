//! `gramme cluster join`, `leave`, `replace`, `weight`, `zone`, `copies` and `clear`: edit the staged changes. A staged change reaches
//! all nodes within moments, but takes effect only after `gramme cluster commit`. `abort` returns to the layout before a committed change.

use clap::Args;
use gramme_api::layout::Layouts;
use gramme_api::requests::RingChange;
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::natural;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{counted, lines, print_json, print_text, table};
use gramme_client::{Client, Error};
use gramme_core::limits::N_MAX;
use serde_json::{Value as Json, json};
use std::future::Future;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme cluster join n4\n  gramme cluster join n4 --weight 2 --zone rack-b"
)]
pub(super) struct Join {
    /// A node that is asking to join, by name or id; `gramme status` lists them
    #[arg(value_name = "NODE")]
    who: String,
    /// Its share of the data, relative to the other nodes [default: 1]
    #[arg(long, value_name = "W", value_parser = clap::value_parser!(u32).range(1..))]
    weight: Option<u32>,
    /// Its zone: a failure domain, such as a rack [default: the one in its settings]
    #[arg(long, value_name = "ZONE")]
    zone: Option<String>,
    #[command(flatten)]
    how: StageOptions,
}

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme cluster leave n3\n  gramme cluster leave n3 --lost      its disks are gone: no node waits for it"
)]
pub(super) struct Leave {
    /// The member, by name or id
    #[arg(value_name = "NODE")]
    who: String,
    /// The member is permanently lost: no node waits for it, and data that only it had is abandoned
    #[arg(long)]
    lost: bool,
    #[command(flatten)]
    how: StageOptions,
}

#[derive(Args)]
#[command(
    after_help = "Example:\n  gramme cluster replace n3 n4\n\nA member that is down is treated as permanently lost."
)]
pub(super) struct Replace {
    /// The member that leaves, by name or id
    old: String,
    /// The node that replaces it; it must be asking to join
    new: String,
    /// Replace the member even if it is up; it then hands over its data
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    how: StageOptions,
}

#[derive(Args)]
#[command(after_help = "Example:\n  gramme cluster weight n1 2")]
pub(super) struct Weight {
    /// The member, by name or id
    #[arg(value_name = "NODE")]
    who: String,
    /// Its share of the data, relative to the other nodes
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    weight: u32,
    #[command(flatten)]
    how: StageOptions,
}

#[derive(Args)]
#[command(after_help = "Example:\n  gramme cluster zone n1 rack-b")]
pub(super) struct Zone {
    /// The member, by name or id
    #[arg(value_name = "NODE")]
    who: String,
    /// Its zone: a failure domain, such as a rack
    zone: String,
    #[command(flatten)]
    how: StageOptions,
}

#[derive(Args)]
#[command(
    after_help = "Example:\n  gramme cluster copies 5\n\nThe cluster keeps serving, and adds or drops one copy at a time. `gramme cluster plan` names the buckets whose quorums would no longer fit."
)]
pub(super) struct Copies {
    /// How many nodes store each key
    #[arg(value_name = "N", value_parser = clap::value_parser!(u8).range(1..=N_MAX as i64))]
    n: u8,
    #[command(flatten)]
    how: StageOptions,
}

#[derive(Args)]
#[command(after_help = "Example:\n  gramme cluster clear")]
pub(super) struct Clear {
    #[command(flatten)]
    how: StageOptions,
}

#[derive(Args)]
#[command(
    after_help = "Example:\n  gramme cluster abort\n\nReads have used the previous layout all along, so nothing is lost."
)]
pub(super) struct Abort {
    #[command(flatten)]
    how: StageOptions,
}

/// The nodes to contact, and the output format.
#[derive(Args)]
pub(super) struct StageOptions {
    /// Print the ring as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl Join {
    pub(super) fn run(self) -> Result<(), Failure> {
        self.how.stage(RingChange::Join { node: self.who, weight: self.weight, zone: self.zone })
    }
}

impl Leave {
    pub(super) fn run(self) -> Result<(), Failure> {
        let change = RingChange::Leave { node: self.who.clone(), lost: Some(self.lost) };
        self.how.execute(
            |client| async move { client.stage(&json!(change)).await },
            |layout| render_leave(layout, &self.who),
        )
    }
}

impl Replace {
    pub(super) fn run(self) -> Result<(), Failure> {
        self.how.stage(RingChange::Replace { node: self.old, new: self.new, force: self.force })
    }
}

impl Weight {
    pub(super) fn run(self) -> Result<(), Failure> {
        self.how.stage(RingChange::Weight { node: self.who, weight: self.weight })
    }
}

impl Zone {
    pub(super) fn run(self) -> Result<(), Failure> {
        self.how.stage(RingChange::Zone { node: self.who, zone: self.zone })
    }
}

impl Copies {
    pub(super) fn run(self) -> Result<(), Failure> {
        self.how.stage(RingChange::Copies { n: self.n.into() })
    }
}

impl Clear {
    pub(super) fn run(self) -> Result<(), Failure> {
        self.how.execute(|client| async move { client.unstage().await }, render)
    }
}

impl Abort {
    pub(super) fn run(self) -> Result<(), Failure> {
        self.how.execute(|client| async move { client.abort().await }, render_abort)
    }
}

impl StageOptions {
    pub(super) fn stage(self, change: RingChange) -> Result<(), Failure> {
        self.execute(|client| async move { client.stage(&json!(change)).await }, render)
    }

    fn execute<F: Future<Output = Result<Json, Error>>>(
        self,
        operation: impl FnOnce(Client) -> F,
        render: impl Fn(&Layouts) -> String,
    ) -> Result<(), Failure> {
        self.nodes.with_client(|client| async move {
            let layout = operation(client).await?;
            if self.json { print_json(&layout) } else { print_text(&render(&parse(&layout)?)) }
        })
    }
}

/// Renders the result of `leave`. Marking an already removed node as lost takes effect without a commit.
fn render_leave(layout: &Layouts, node: &str) -> String {
    let staged = &layout.staged;
    if staged.iter().any(|change| change.name == node || change.node == node) {
        return render(layout);
    }
    format!("{node} was already removed, and is now declared lost: no node waits for it any more")
}

/// Renders the list of staged changes.
fn render(layout: &Layouts) -> String {
    let staged = &layout.staged;
    if staged.is_empty() {
        return "nothing is staged".to_string();
    }
    let mut rows = table(["NODE", "CHANGE", "STAGED", "AT"]);
    for change in natural::sorted(staged, |change| &change.name) {
        rows.add_row([&change.name, &change.what, &change.at, &change.by]);
    }
    format!(
        "{}, and not yet committed:\n{}\nsee what it would do: gramme cluster plan",
        counted(staged.len() as u64, "change is staged", "changes are staged"),
        lines(&rows)
    )
}

fn render_abort(layout: &Layouts) -> String {
    format!(
        "layout {} reverts to layout {}; follow it with `gramme status`",
        layout.head.number.version, layout.reads.number.version
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_cli::api::fixture;

    #[test]
    fn what_is_staged_is_told_with_the_next_step() {
        let layout = fixture(&json!({ "staged": [
            { "name": "n4", "what": "joins", "at": "2026-11-22T17:48:05.123Z", "by": "n1" },
            { "name": "n3", "what": "leaves", "at": "2026-11-22T17:49:00.000Z", "by": "n2" },
        ] }));
        let expected = "2 changes are staged, and not yet committed:\n\
            NODE  CHANGE  STAGED                    AT\n\
            n3    leaves  2026-11-22T17:49:00.000Z  n2\n\
            n4    joins   2026-11-22T17:48:05.123Z  n1\n\
            see what it would do: gramme cluster plan";
        assert_eq!(render(&layout), expected);
        assert_eq!(render(&Layouts::default()), "nothing is staged");
        assert_eq!(render_leave(&layout, "n3"), expected);
        assert!(render_leave(&layout, "n1").starts_with("n1 was already removed, and is now declared lost"));
    }
}
