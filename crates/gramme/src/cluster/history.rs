//! `gramme cluster history`: lists all committed layouts.

use clap::Args;
use gramme_api::layout;
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::natural;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{lines_hiding, print_json, print_text, table};

#[derive(Args)]
#[command(after_help = "Example:\n  gramme cluster history")]
pub(super) struct History {
    /// Print as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl History {
    pub(super) fn run(self) -> Result<(), Failure> {
        self.nodes.clone().with_client(|client| async move {
            let history = client.history().await?;
            if self.json { print_json(&history) } else { print_text(&render(&parse(&history)?)) }
        })
    }
}

fn render(history: &layout::History) -> String {
    let mut rows = table(["LAYOUT", "HASH", "MEMBERS", "CAME", "WENT", "MOVED", "RETURNS TO", "NOTES"]);
    let names = |names: &[String]| if names.is_empty() { "-".to_string() } else { natural::joined(names) };
    for entry in &history.layouts {
        rows.add_row([
            entry.id.number.to_string(),
            entry.id.hash.clone(),
            entry.members.to_string(),
            names(&entry.added),
            names(&entry.removed),
            entry.n.map_or_else(|| entry.moved.to_string(), |n| format!("{}, N={n}", entry.moved)),
            entry.back_to.map_or_else(|| "-".to_string(), |version| version.to_string()),
            if entry.notes.is_empty() { "-".to_string() } else { entry.notes.join("; ") },
        ]);
    }
    lines_hiding(&rows, &["HASH"])
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_cli::api::fixture;
    use serde_json::json;

    #[test]
    fn each_layout_is_a_line() {
        let history = json!({ "layouts": [
            { "version": 1, "lineage": 0, "hash": "aa", "members": 3, "came": ["n10", "n2", "n3"], "went": [], "moved": 0, "back_to": null },
            { "version": 2, "lineage": 1, "hash": "bb", "members": 3, "came": [], "went": ["n3"], "moved": 85, "back_to": 1, "notes": ["n3 is lost"] },
        ] });
        let expected = "LAYOUT          HASH  MEMBERS  CAME         WENT  MOVED  RETURNS TO  NOTES\n\
            1               aa    3        n2, n3, n10  -     0      -           -\n\
            2 of lineage 1  bb    3        -            n3    85     1           n3 is lost";
        assert_eq!(render(&fixture(&history)), expected);
    }
}
