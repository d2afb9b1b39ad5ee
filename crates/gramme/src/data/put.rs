//! `gramme put`: writes a value from the command line or from stdin, byte for byte.

use clap::Args;
use gramme_cli::failure::Failure;
use gramme_cli::keys::KeyArguments;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{print_explanation, print_json, remark};
use gramme_cli::put::put_replacing;
use gramme_client::{Client, ContextToken, Expected, Write, Written};
use gramme_core::limits::VALUE_BYTES_MAX;
use serde_json::{Value as Json, json};
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{IsTerminal, Read};
use std::os::fd::AsFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme put carts u42 pen\n  gramme put carts u42 --content-type application/json < cart.json\n  gramme put carts u42 pen --context \"$(gramme get carts u42 --context)\"\n  gramme put sessions s1 token --ttl 3600\n\nWithout --context or --replace nothing is overwritten: the value becomes a sibling of the current one, except in a bucket of mode lww."
)]
pub(crate) struct Put {
    #[command(flatten)]
    key: KeyArguments,
    /// The value; read from stdin if omitted
    #[arg(allow_negative_numbers = true)]
    value: Option<OsString>,
    /// Replace exactly the versions that this context covers
    #[arg(long, value_name = "CONTEXT")]
    context: Option<String>,
    /// Read the key first, and replace its current value
    #[arg(long, conflicts_with = "context")]
    replace: bool,
    /// The content type to store with the value [default: application/octet-stream]
    #[arg(long, value_name = "TYPE")]
    content_type: Option<String>,
    /// Metadata to store with the value; may be repeated
    #[arg(long, value_name = "NAME=TEXT", value_parser = parse_meta)]
    meta: Vec<(String, String)>,
    /// The value's time to live, in seconds
    #[arg(long, value_name = "SECONDS")]
    ttl: Option<u64>,
    /// Override the bucket's settings for this write, such as "w=all; timeout=2s"
    #[arg(long, value_name = "TEXT")]
    consistency: Option<String>,
    /// Write only if there is no value; not safe as a lock during node failures
    #[arg(long, conflicts_with_all = ["if_present", "if_match", "replace"])]
    if_absent: bool,
    /// Write only if there is a value
    #[arg(long, conflicts_with_all = ["if_match", "replace"])]
    if_present: bool,
    /// Write only if the key still has this ETag
    #[arg(long, value_name = "ETAG", conflicts_with = "replace")]
    if_match: Option<String>,
    /// Return once enough nodes have the value in memory, before it is on disk
    #[arg(long)]
    buffered: bool,
    /// Print on stderr which nodes were contacted, and when each replied
    #[arg(long)]
    explain: bool,
    /// Print the new context, the acknowledgements and the responding node as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl Put {
    pub(crate) fn run(mut self) -> Result<(), Failure> {
        self.key.check()?;
        let value = match self.value.take() {
            Some(value) => {
                warn_if_literal(&value);
                value.into_vec()
            }
            None => from_stdin(&self.key.name())?,
        };
        self.nodes.clone().with_client(|client| async move { self.put(&client, value).await })
    }

    fn expected(&self) -> Option<Expected> {
        match &self.if_match {
            Some(etag) => Some(Expected::Tag(quoted(etag))),
            None if self.if_absent => Some(Expected::Absent),
            None => self.if_present.then_some(Expected::Present),
        }
    }

    async fn put(&self, client: &Client, value: Vec<u8>) -> Result<(), Failure> {
        let (bucket, key) = (&self.key.bucket, self.key.key());
        let context = match self.replace {
            true => client.get(bucket, &key).await?.context().cloned(),
            false => self.context.as_ref().map(ContextToken::new),
        };
        let write = Write {
            context,
            content_type: self.content_type.clone(),
            ttl_seconds: self.ttl,
            consistency: self.consistency.clone(),
            expect: self.expected(),
            buffered: self.buffered.then_some(true),
            explain: self.explain,
            request: None,
        };
        let meta = self.meta.iter().cloned().collect();
        let written = match self.replace {
            true => put_replacing(client, bucket, &key, value.into(), &write, &meta).await?,
            false => client.put_with_meta(bucket, &key, value, &write, &meta).await?,
        };
        if self.explain {
            print_explanation(&written.via);
        }
        if self.json { print_json(&as_json(&written)) } else { Ok(()) }
    }
}

/// Warns that `-` and `@FILE` are stored literally, for users of tools that treat them specially.
fn warn_if_literal(value: &OsStr) {
    if value == "-" {
        remark("the value is \"-\" itself: leave it out to read the value from stdin");
    }
    let file = value.as_bytes().strip_prefix(b"@").map(|name| Path::new(OsStr::from_bytes(name)));
    if let Some(file) = file.filter(|file| file.is_file()) {
        let file = file.display();
        remark(&format!("the value is \"@{file}\" itself: to store the file, use `< {file}` instead"));
    }
}

/// Quotes an ETag as in HTTP headers. The shell often strips the quotes that the user typed.
fn quoted(etag: &str) -> String {
    if etag.starts_with('"') { etag.to_string() } else { format!("\"{etag}\"") }
}

/// Formats the response to a write as JSON.
pub(crate) fn as_json(written: &Written) -> Json {
    json!({
        "context": written.context.as_str(),
        "etag": written.via.etag,
        "acks": written.via.acks,
        "node": written.via.node,
        "request": written.via.request,
        "retried": written.via.retried,
    })
}

fn parse_meta(argument: &str) -> Result<(String, String), String> {
    let (name, text) = argument.split_once('=').ok_or("write NAME=TEXT, such as by=ann")?;
    Ok((name.to_string(), text.to_string()))
}

/// Reads the value from stdin, up to the size that a node accepts. Fails if stdin is `/dev/null`, as in cron jobs, because an empty value
/// is then not intended.
fn from_stdin(name: &str) -> Result<Vec<u8>, Failure> {
    let unreadable = |e| Failure::failed(format!("the value could not be read from stdin: {e}"));
    let stdin = std::io::stdin();
    if stdin.is_terminal() {
        remark(&format!(
            "type the value of {name}, then Ctrl-D on a line of its own; or give it after the key"
        ));
    }
    let metadata =
        File::from(stdin.as_fd().try_clone_to_owned().map_err(unreadable)?).metadata().map_err(unreadable)?;
    if metadata.file_type().is_char_device()
        && std::fs::metadata("/dev/null").is_ok_and(|null| null.rdev() == metadata.rdev())
    {
        return Err(Failure::usage(format!(
            "there is no value for {name}: write it after the key, \"\" for an empty one, or pipe it to stdin"
        )));
    }
    let mut value = Vec::new();
    let limit = VALUE_BYTES_MAX as u64 + 1;
    stdin.lock().take(limit).read_to_end(&mut value).map_err(unreadable)?;
    if value.len() as u64 == limit {
        return Err(Failure::usage(format!(
            "the value is longer than {VALUE_BYTES_MAX} bytes, which no bucket accepts"
        )));
    }
    if value.is_empty() {
        remark(&format!("stdin was empty, and so is the value of {name}"));
    }
    Ok(value)
}
