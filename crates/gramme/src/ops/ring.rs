//! `gramme ring`: shows a key's homes, and what each of them stores. Homes that show the same version store the same data.

use clap::Args;
use gramme_api::ring::{Home, HomeReply, Placement};
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::keys::{Notation, readable};
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{counted, lines, print_json, print_text, table};
use std::ffi::OsString;

#[derive(Args)]
#[command(
    override_usage = "gramme ring [OPTIONS] [BUCKET] <KEY>",
    after_help = "Examples:\n  gramme ring carts u42\n  gramme ring greeting            a key of bucket default"
)]
pub(crate) struct Ring {
    /// The bucket; or, if it is the only argument, a key in the bucket named default
    #[arg(value_name = "BUCKET")]
    first: OsString,
    /// The key
    #[arg(allow_negative_numbers = true)]
    key: Option<OsString>,
    /// Print as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    notation: Notation,
    #[command(flatten)]
    nodes: Nodes,
}

impl Ring {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let (bucket, key) = match &self.key {
            Some(key) => (self.first.to_string_lossy().into_owned(), self.notation.decode(key)),
            None => ("default".to_owned(), self.notation.decode(&self.first)),
        };
        gramme_core::Key::new(&bucket, &key).map_err(|error| Failure::usage(error.to_string()))?;
        self.nodes.clone().with_client(|client| async move {
            let placement = client.ring(&bucket, &key).await?;
            if self.json {
                print_json(&placement)
            } else {
                print_text(&render(&bucket, &key, &parse(&placement)?))
            }
        })
    }
}

fn render(bucket: &str, key: &[u8], placement: &Placement) -> String {
    let mut homes = table(["HOME", "ID", "VERSION", "HOLDS"]);
    for home in &placement.homes {
        homes.add_row([&*home.name, &home.node, version(home), &holds(home)]);
    }
    let mut text =
        format!("{bucket}/{} is in partition {}\n{}", readable(key), placement.partition, lines(&homes));
    let versions: Vec<&str> = placement
        .homes
        .iter()
        .filter(|home| matches!(home.reply, HomeReply::Holds(_)))
        .map(version)
        .collect();
    if versions.windows(2).any(|pair| pair[0] != pair[1]) {
        text.push_str("\nthe homes hold different versions: reading the key repairs them");
    }
    let fallbacks: Vec<&str> = placement.fallbacks.iter().map(|node| &*node.name).collect();
    if !fallbacks.is_empty() {
        text.push_str(&format!("\nfallbacks, in order: {}", fallbacks.join(", ")));
    }
    text
}

fn version(home: &Home) -> &str {
    home.record().map_or("-", |record| &record.etag)
}

fn holds(home: &Home) -> String {
    if let HomeReply::Error(error) = &home.reply {
        return format!("did not answer: {error}");
    }
    let siblings = home.record().into_iter().flat_map(|record| &record.siblings);
    let each: Vec<String> = siblings
        .map(|sibling| {
            let what = sibling
                .bytes
                .map_or_else(|| "a deletion".to_string(), |bytes| counted(bytes, "byte", "bytes"));
            match &sibling.time {
                Some(time) => format!("{what} of {time}"),
                None => what,
            }
        })
        .collect();
    match each.as_slice() {
        [] => "nothing".to_string(),
        [one] => one.clone(),
        several => format!("{} siblings: {}", several.len(), several.join("; ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_cli::api::fixture;
    use serde_json::json;

    #[test]
    fn homes_that_differ_are_told_apart() {
        let value = json!({ "id": "a.1", "time": "T1", "bytes": 3, "deleted": false });
        let tombstone = json!({ "id": "a.2", "time": "T2", "bytes": null, "deleted": true });
        let placement = json!({
            "partition": 7,
            "homes": [
                { "node": "0a", "name": "n1", "holds": { "etag": "11", "siblings": [value.clone()] } },
                { "node": "0b", "name": "n2", "holds": { "etag": "22", "siblings": [value, tombstone] } },
                { "node": "0c", "name": "n3", "holds": null },
                { "node": "0d", "name": "n4", "error": "no connection" },
            ],
            "fallbacks": [{ "node": "0e", "name": "n5" }],
        });
        let expected = "carts/u42 is in partition 7\n\
                        HOME  ID  VERSION  HOLDS\n\
                        n1    0a  11       3 bytes of T1\n\
                        n2    0b  22       2 siblings: 3 bytes of T1; a deletion of T2\n\
                        n3    0c  -        nothing\n\
                        n4    0d  -        did not answer: no connection\n\
                        the homes hold different versions: reading the key repairs them\n\
                        fallbacks, in order: n5";
        assert_eq!(render("carts", b"u42", &fixture(&placement)), expected);
    }
}
