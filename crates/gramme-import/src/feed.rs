//! `gramme feed`: prints the changes of a bucket, or passes them to a command (`docs/feed.md`).

pub(crate) mod consumer;

use clap::{Args, ValueEnum};
use consumer::{Consumer, CursorFile, line_of};
use gramme_cli::failure::Failure;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{await_delivery, restrict_stdout, stdout};
use gramme_client::{Client, FeedRequest, FeedStart};
use std::io::Write;
use std::path::PathBuf;
use std::process::Stdio;
use tokio::io::AsyncWriteExt;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme bucket set carts feed=86400    once: keep deletes for a day\n  gramme feed carts --cursor carts.cursor --follow\n  gramme feed carts --cursor carts.cursor --follow --exec ./update-index\n\nEach line is a JSON object of the type put, delete or reset. After a reset, drop the keys of its partition: all its keys follow. A change may come more than once."
)]
pub struct Feed {
    /// The bucket
    bucket: String,
    /// Continue from the position in this file, and save the new one there
    #[arg(long, value_name = "FILE", value_parser = gramme_cli::paths::whole())]
    cursor: Option<PathBuf>,
    /// Go on with new changes, instead of ending once the feed has caught up
    #[arg(long, short)]
    follow: bool,
    /// Where to begin if there is no saved position
    #[arg(long, default_value = "start", ignore_case = true)]
    from: Start,
    /// Pass each batch of lines to this shell command, and save the position only if it succeeds
    #[arg(long, value_name = "COMMAND")]
    exec: Option<String>,
    /// Only these partitions, if several consumers divide them
    #[arg(long, value_name = "A,B,C", value_delimiter = ',')]
    partitions: Option<Vec<u16>>,
    /// Include the elements of collections over 8 KiB, whenever they change
    #[arg(long)]
    whole: bool,
    /// Do not report the lag on stderr; the lines are always JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Start {
    /// With all keys
    Start,
    /// With the next change
    Now,
}

impl Feed {
    pub fn run(self) -> Result<(), Failure> {
        self.nodes.with_client(async |client| self.consume(&client).await)
    }

    async fn consume(&self, client: &Client) -> Result<(), Failure> {
        let from = if self.from == Start::Now { FeedStart::Now } else { FeedStart::Start };
        let request = FeedRequest {
            follow: self.follow,
            whole: self.whole,
            from,
            partitions: self.partitions.clone(),
            ..FeedRequest::default()
        };
        let mut consumer = Consumer::new(
            client,
            &self.bucket,
            request,
            CursorFile::open(self.cursor.as_deref())?,
            self.json,
        )?;
        if self.exec.is_none() {
            restrict_stdout();
        }
        let mut output = stdout();
        while let Some(batch) = consumer.next_batch().await? {
            let lines: Vec<u8> =
                batch.iter().flat_map(|event| [line_of(event), b"\n"]).flatten().copied().collect();
            match &self.exec {
                _ if lines.is_empty() => {}
                Some(command) => pass_to(command, &lines).await?,
                None => {
                    output.write_all(&lines).and_then(|()| output.flush())?;
                    if self.cursor.is_some() {
                        await_delivery()?;
                    }
                }
            }
            consumer.save()?;
        }
        Ok(())
    }
}

async fn pass_to(command: &str, lines: &[u8]) -> Result<(), Failure> {
    let failed = |reason: String| {
        Failure::failed(format!("the command of --exec {reason}: its batch comes again at the next start"))
    };
    let spawned = tokio::process::Command::new("sh").args(["-c", command]).stdin(Stdio::piped()).spawn();
    let mut child = spawned.map_err(|error| failed(format!("cannot start ({error})")))?;
    let written = child.stdin.take().expect("the input is piped").write_all(lines).await;
    match child.wait().await? {
        status if !status.success() => Err(failed(format!("has failed ({status})"))),
        _ => written.map_err(|_| failed("has ended before it had read its input".to_owned())),
    }
}
