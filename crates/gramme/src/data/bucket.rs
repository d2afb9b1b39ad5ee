//! `gramme bucket`: lists and deletes buckets, and shows and changes their settings. Buckets do not have to be created: one without
//! settings uses the defaults.

mod list;
mod strict;

use clap::{Args, Subcommand};
use gramme_cli::conversion::follow_conversion;
use gramme_cli::failure::Failure;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{counted, print_json, print_line, print_text};
use gramme_client::{Client, Listing};
use serde_json::{Map, Value as Json, json};

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme bucket ls\n  gramme bucket get carts\n  gramme bucket set carts r=one w=quorum\n  gramme bucket set sessions mode=lww ttl=1h\n  gramme bucket set redis-db-1 consistency=strict\n  gramme bucket set carts bytes_max=1GB\n  gramme bucket rm carts"
)]
pub(crate) struct Bucket {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// List all buckets, with their keys, bytes, kind and quota
    #[command(
        visible_alias = "list",
        after_help = "Examples:\n  gramme bucket ls                  a table; in a pipe, only the names\n  gramme bucket ls --sizes --json   the exact numbers"
    )]
    Ls(list::Ls),
    /// Show the settings of a bucket
    #[command(after_help = "Example:\n  gramme bucket get carts")]
    Get(Get),
    /// Change the given settings of a bucket, and keep the others
    #[command(after_help = "Example:\n  gramme bucket set sessions mode=lww ttl=1h")]
    Set(Set),
    /// Delete all keys of a bucket, and its settings
    #[command(
        visible_alias = "remove",
        after_help = "Examples:\n  gramme bucket rm carts         how many keys that would delete\n  gramme bucket rm carts --yes   delete them"
    )]
    Rm(Rm),
    /// Bring back a strict bucket that has lost a majority of its disks
    #[command(after_help = "Example:\n  gramme bucket recover redis-db-1 --yes-majority-is-lost")]
    Recover(strict::Recover),
}

#[derive(Args)]
struct Rm {
    /// The bucket
    bucket: String,
    /// Delete only the hidden values of a strict bucket, which `gramme status` reports
    #[arg(long)]
    hidden: bool,
    /// Really delete the keys; without this they are only counted
    #[arg(long)]
    yes: bool,
    /// Print as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

#[derive(Args)]
struct Get {
    /// The bucket
    bucket: String,
    /// Print as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

#[derive(Args)]
struct Set {
    /// The bucket
    bucket: String,
    /// Settings as NAME=VALUE: r, w, mode, consistency, ttl, buffered, bytes_max, keys_max, shares, audit and others; see docs/http-operators.md
    #[arg(required = true, value_name = "NAME=VALUE")]
    settings: Vec<String>,
    /// Print as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl Bucket {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self.action {
            Action::Ls(ls) => ls.run(),
            Action::Recover(recover) => recover.run(),
            Action::Rm(rm) => rm.nodes.clone().with_client(|client| async move { rm.remove(&client).await }),
            Action::Get(get) => get
                .nodes
                .clone()
                .with_client(|client| async move { show(&client.bucket(&get.bucket).await?, get.json) }),
            Action::Set(set) => {
                let settings = parse_settings(&set.settings)?;
                set.nodes.clone().with_client(|client| async move {
                    let changed = client.set_bucket(&set.bucket, &settings).await?;
                    if settings["consistency"] == "strict" {
                        follow_conversion(&client, &set.bucket, set.json).await?;
                    }
                    show(&changed, set.json)
                })
            }
        }
    }
}

impl Rm {
    async fn remove(&self, client: &Client) -> Result<(), Failure> {
        let bucket = &self.bucket;
        let keys = match (self.yes, self.hidden) {
            (true, true) => client.remove_hidden_values(bucket).await?,
            (true, false) => client.remove_bucket(bucket).await?,
            (false, _) => self.count(client).await?,
        };
        if self.json {
            return print_json(&json!({ "bucket": bucket, "keys": keys, "deleted": self.yes }));
        }
        let keys = if self.hidden {
            counted(keys, "hidden key", "hidden keys")
        } else {
            counted(keys, "key", "keys")
        };
        print_text(&match self.yes {
            true => format!("bucket {bucket}: {keys} deleted"),
            false => {
                format!("bucket {bucket} has {keys}. Nothing was deleted: add --yes to delete all of them.")
            }
        })
    }

    async fn count(&self, client: &Client) -> Result<u64, Failure> {
        let list = client.list(&self.bucket, Listing::default())?;
        let (mut list, mut keys) = (if self.hidden { list.hidden() } else { list }, 0);
        while list.next().await?.is_some() {
            keys += 1;
        }
        Ok(keys)
    }
}

fn show(settings: &Json, json: bool) -> Result<(), Failure> {
    match settings.as_object() {
        Some(settings) if !json => settings.iter().try_for_each(|(name, value)| match value {
            Json::String(text) => print_line(&format!("{name}={text}")),
            other => print_line(&format!("{name}={other}")),
        }),
        _ => print_json(settings),
    }
}

/// Parses `NAME=VALUE` pairs. Values that look like numbers, booleans or `null` get that JSON type; all others become strings.
pub(crate) fn parse_settings(settings: &[String]) -> Result<Json, Failure> {
    let mut parsed = Map::new();
    for setting in settings {
        let (name, value) = setting.split_once('=').ok_or_else(|| {
            Failure::usage(format!("{setting:?} is not a setting: write NAME=VALUE, such as r=one"))
        })?;
        let value = match serde_json::from_str(value) {
            Ok(scalar @ (Json::Number(_) | Json::Bool(_) | Json::Null)) => scalar,
            _ => Json::String(value.to_string()),
        };
        if parsed.insert(name.to_string(), value).is_some() {
            return Err(Failure::usage(format!("{name} is set twice: keep one of them")));
        }
    }
    Ok(Json::Object(parsed))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn settings_are_read_as_what_they_look_like() {
        let args = ["r=2", "w=quorum", "require_context=true", "mode=lww"].map(String::from);
        let expected = json!({ "r": 2, "w": "quorum", "require_context": true, "mode": "lww" });
        assert_eq!(parse_settings(&args).unwrap(), expected);
        assert!(parse_settings(&["r".to_string()]).is_err());
        assert!(parse_settings(&["r=1".to_string(), "r=2".to_string()]).is_err());
    }
}
