//! `gramme ls`: streams the keys of a bucket, one per line. Without a bucket, it lists the buckets.

use clap::Args;
use gramme_cli::failure::Failure;
use gramme_cli::keys::{Notation, shell_arguments};
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{counted, print_line, remark, stdout};
use gramme_client::{Client, Listing};
use serde_json::json;
use std::ffi::OsString;
use std::io::{IsTerminal, Write};

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme ls                       all buckets\n  gramme ls carts\n  gramme ls carts --prefix u4 | head\n  gramme ls carts --conflicts     the keys that have several values\n  gramme ls carts --json          each key with its number of values and time\n\nKeys are in ring order, which is the same on every node, and not in alphabetical order."
)]
pub(crate) struct Ls {
    /// The bucket [default: list all buckets]
    bucket: Option<String>,
    /// Only keys with this prefix
    #[arg(long, value_name = "TEXT", requires = "bucket")]
    prefix: Option<OsString>,
    /// Only keys with several values, which no write has reconciled yet
    #[arg(long, requires = "bucket")]
    conflicts: bool,
    /// The maximum number of keys to print
    #[arg(long, value_name = "KEYS", requires = "bucket")]
    limit: Option<u64>,
    /// Print a JSON line for each key or bucket
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    notation: Notation,
    #[command(flatten)]
    nodes: Nodes,
}

impl Ls {
    pub(crate) fn run(self) -> Result<(), Failure> {
        self.nodes.clone().with_client(|client| async move {
            match &self.bucket {
                Some(bucket) => self.keys(&client, bucket).await,
                None => self.buckets(&client).await,
            }
        })
    }

    async fn buckets(&self, client: &Client) -> Result<(), Failure> {
        let names = client.bucket_names().await?;
        names.iter().try_for_each(|name| match self.json {
            true => print_line(&json!({ "bucket": name }).to_string()),
            false => print_line(name),
        })
    }

    async fn keys(&self, client: &Client, bucket: &str) -> Result<(), Failure> {
        let prefix = self.prefix.as_ref().map(|argument| self.notation.decode(argument)).unwrap_or_default();
        let mut list = client.list(bucket, Listing { prefix: prefix.into(), ..Listing::default() })?;
        let to_terminal = std::io::stdout().is_terminal();
        let mut out = std::io::BufWriter::new(stdout());
        let (mut keys, mut conflicts, mut first) = (0u64, 0u64, None);
        while self.limit.is_none_or(|limit| keys < limit) {
            let Some(entry) = list.next().await? else { break };
            if entry.siblings > 1 {
                conflicts += 1;
                first.get_or_insert_with(|| entry.key.clone());
            } else if self.conflicts {
                continue;
            }
            match self.json {
                true => out.write_all(&entry.line)?,
                false => out.write_all(&self.notation.encode(&entry.key, to_terminal))?,
            }
            out.write_all(b"\n")?;
            keys += 1;
        }
        out.flush()?;
        if let Some(first) = first {
            remark(&self.conflict_advice(bucket, conflicts, &first));
        }
        Ok(())
    }

    /// Returns advice on keys with several values, using `first` as the example.
    fn conflict_advice(&self, bucket: &str, conflicts: u64, first: &[u8]) -> String {
        let (keys, example) = (counted(conflicts, "key has", "keys have"), shell_arguments(bucket, first));
        let them = if conflicts == 1 { "them" } else { "those of one" };
        let all = match self.conflicts || conflicts == 1 {
            true => String::new(),
            false => format!(", and all of these keys with `gramme ls {bucket} --conflicts`"),
        };
        format!("{keys} several values: see {them} with `gramme get --siblings {example}`{all}")
    }
}
