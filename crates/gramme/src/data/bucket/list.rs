//! `gramme bucket ls`: lists the buckets with their sizes, kinds and quotas. Pipes and `--json` get only the names unless they ask for `--sizes`, because
//! scripts loop over that output.

use clap::Args;
use gramme_api::sizes::{BucketKind, BucketSize, Sizes};
use gramme_cli::failure::Failure;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{counted, grouped, lines, print_json, print_line, remark, table};
use gramme_text::figures;
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::IsTerminal;

#[derive(Args)]
pub(super) struct Ls {
    /// Show the keys, bytes, kind and quota of each bucket also in a pipe or with --json, and fail if they are not known
    #[arg(long, short)]
    sizes: bool,
    /// Print as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl Ls {
    pub(super) fn run(self) -> Result<(), Failure> {
        self.nodes.clone().with_client(|client| async move {
            if self.sizes || !self.json && std::io::stdout().is_terminal() {
                match gramme_cli::api::parse(&client.bucket_sizes().await?)? {
                    // The user may lack the permission, which the request for the names then explains.
                    Sizes { buckets, incomplete: None, .. } if buckets.is_empty() && !self.sizes => {}
                    Sizes { buckets, kinds, incomplete: None, .. } => return self.show(buckets, kinds),
                    Sizes { incomplete: Some(reason), .. } if self.sizes => {
                        return Err(Failure::failed(reason));
                    }
                    Sizes { incomplete: Some(reason), .. } => remark(&reason),
                }
            }
            let names = client.bucket_names().await?;
            match self.json {
                true => print_json(&json!(names)),
                false => names.iter().try_for_each(|name| print_line(name)),
            }
        })
    }

    fn show(&self, sizes: Vec<BucketSize>, mut kinds: BTreeMap<String, BucketKind>) -> Result<(), Failure> {
        let row = |size: BucketSize| Row { kind: kinds.remove(&size.bucket).unwrap_or_default(), size };
        let rows = Vec::from_iter(sizes.into_iter().map(row));
        if self.json { print_json(&json!(rows)) } else { print_line(&render(&rows)) }
    }
}

#[derive(Serialize)]
struct Row {
    #[serde(flatten)]
    size: BucketSize,
    #[serde(flatten)]
    kind: BucketKind,
}

fn render(rows: &[Row]) -> String {
    let mut table = table(["BUCKET", "KEYS", "SIZE", "KIND", "QUOTA"]);
    for Row { size, kind } in rows {
        let limits =
            [kind.keys_max.map(|max| counted(max, "key", "keys")), kind.bytes_max.map(figures::bytes)];
        let quota = Vec::from_iter(limits.into_iter().flatten()).join(", ");
        table.add_row([
            size.bucket.clone(),
            grouped(size.keys),
            figures::bytes(size.bytes),
            kind.kind.clone(),
            quota,
        ]);
    }
    lines(&table)
}
