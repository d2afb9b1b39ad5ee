//! The commands that say what the clients of all nodes are doing: `top --by`, `slow`, `audit` and `monitor`. This file has what they share.

pub(crate) mod lists;
pub(crate) mod monitor;
pub(crate) mod top;

use clap::Args;
use gramme_api::activity::{FinishedRequest, Sender};
use gramme_cli::keys::key_name;
use gramme_cli::output::remark;
use gramme_text::escapes;
use std::ffi::OsString;

type Parameters = Vec<(&'static str, Vec<u8>)>;

#[derive(Args)]
struct Filter {
    /// Only the requests for this bucket
    #[arg(long)]
    bucket: Option<String>,
    /// Only those that name a key which matches this pattern, with * ? and [] as in KEYS
    #[arg(long, value_name = "PATTERN")]
    key: Option<OsString>,
    /// Only those of this user
    #[arg(long)]
    user: Option<String>,
}

impl Filter {
    fn parameters(&self) -> Parameters {
        let mut parameters = given([("bucket", self.bucket.clone()), ("user", self.user.clone())]);
        parameters.extend(self.key.iter().map(|key| ("key", key.as_encoded_bytes().to_vec())));
        parameters
    }
}

fn given<const N: usize>(all: [(&'static str, Option<String>); N]) -> Parameters {
    all.into_iter().filter_map(|(name, value)| Some((name, value?.into_bytes()))).collect()
}

fn warn_of(missing: &[String]) {
    if !missing.is_empty() {
        remark(&format!("requests may be missing, since there was no answer from {}", missing.join(", ")));
    }
}

/// Returns a client's address, and its name if it has one.
fn client(sender: &Sender) -> String {
    match &*sender.client_name {
        "" => sender.client.clone(),
        name => format!("{} ({})", sender.client, shortened(name, 40)),
    }
}

/// Returns a request's keys, or else its bucket.
fn keys(request: &FinishedRequest) -> String {
    let Some(first) = request.keys.first() else { return request.bucket.clone().unwrap_or_default() };
    match request.key_count.saturating_sub(1) {
        0 => key_name(first),
        more => format!("{} +{more}", key_name(first)),
    }
}

/// Returns a request's command. A script and a transaction get the words that tell them apart.
fn command(request: &FinishedRequest) -> String {
    let name = request.words.first().map(|name| name.to_uppercase()).unwrap_or_default();
    let more = match &*name {
        "EXEC" => request.words.len(),
        script if script.starts_with("EVAL") => 1,
        _ => 0,
    };
    let words = [&name].into_iter().chain(request.words.iter().skip(1).take(more));
    shortened(&Vec::from_iter(words.map(String::as_str)).join(" "), 48)
}

/// Returns the beginning of a client's text, as one line without control characters.
fn shortened(text: &str, chars_max: usize) -> String {
    let mut short = String::from_iter(text.chars().take(chars_max));
    short.extend((short.len() < text.len()).then_some('…'));
    escapes::line(&short)
}

fn duration(us: u64) -> String {
    match us {
        ..10_000 => format!("{:.2} ms", us as f64 / 1e3),
        10_000..10_000_000 => format!("{} ms", us / 1000),
        _ => format!("{} s", us / 1_000_000),
    }
}

/// Returns the time of day in an RFC 3339 time.
fn time_of_day(time: &str) -> &str {
    time.get(11..23).unwrap_or(time)
}
