//! `gramme get`: prints the value of a key to stdout, byte for byte. If the key has several siblings, it shows them on
//! stderr instead, and the exit code says so.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use gramme_cli::failure::Failure;
use gramme_cli::keys::KeyArguments;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{print_explanation, print_json, print_line, print_value, remark};
use gramme_client::{Client, ContextToken, Got, Read, Sibling, Siblings};
use serde_json::{Value as Json, json};

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme get carts u42 > cart.json\n  gramme get carts u42 --siblings          all versions, as JSON\n  gramme get carts u42 --sibling 1f..9.3   one of them\n  gramme put carts u42 pen --context \"$(gramme get carts u42 --context)\"\n\nExit codes: 3 if the key has several siblings, 4 if there is no such key."
)]
pub(crate) struct Get {
    #[command(flatten)]
    key: KeyArguments,
    /// Print all versions and their context as JSON, even if there is only one
    #[arg(long, visible_alias = "json")]
    siblings: bool,
    /// Print the sibling with this id
    #[arg(long, value_name = "ID", conflicts_with = "siblings")]
    sibling: Option<String>,
    /// Print only the context, for a later put or del
    #[arg(long, conflicts_with_all = ["siblings", "sibling"])]
    context: bool,
    /// Only return a state that includes this context, so that you read your own writes
    #[arg(long, value_name = "CONTEXT")]
    min: Option<String>,
    /// Override the bucket's settings for this read, such as "r=all; timeout=2s"
    #[arg(long, value_name = "TEXT")]
    consistency: Option<String>,
    /// Print on stderr which nodes were contacted, and when each replied
    #[arg(long)]
    explain: bool,
    #[command(flatten)]
    nodes: Nodes,
}

impl Get {
    pub(crate) fn run(self) -> Result<(), Failure> {
        self.key.check()?;
        self.nodes.clone().with_client(|client| async move { self.get(&client).await })
    }

    async fn get(&self, client: &Client) -> Result<(), Failure> {
        let read = Read {
            consistency: self.consistency.clone(),
            min: self.min.as_ref().map(ContextToken::new),
            explain: self.explain,
        };
        if self.siblings || self.sibling.is_some() {
            return self.versions(client, &read).await;
        }
        let (result, via) = client.get_with(&self.key.bucket, &self.key.key(), &read).await?;
        if self.explain {
            print_explanation(&via);
        }
        if self.context {
            return match result.context() {
                Some(context) => print_line(context.as_str()),
                None => Err(self.missing(
                    "was never written, so it has no context: put it without one, or with --if-absent if its bucket requires one",
                )),
            };
        }
        match result {
            Got::One(value) => {
                self.warn_if_lossy(client, &value.content_type, &value.bytes).await?;
                print_value(&value.bytes)
            }
            Got::Siblings(siblings) => Err(Failure::conflict(describe_conflict(&self.key.name(), &siblings))),
            Got::Deleted(_) => Err(self.missing("does not exist: it was deleted, or has expired")),
            Got::Missing => Err(self.missing("does not exist")),
        }
    }

    async fn versions(&self, client: &Client, read: &Read) -> Result<(), Failure> {
        let result = client.siblings(&self.key.bucket, &self.key.key(), read).await?;
        let Some(versions) = result else {
            return Err(self.missing("does not exist"));
        };
        for sibling in &versions.siblings {
            let bytes = sibling.bytes.as_deref().unwrap_or_default();
            self.warn_if_lossy(client, &sibling.content_type, bytes).await?;
        }
        let Some(id) = &self.sibling else {
            let mut attributes = versions
                .siblings
                .iter()
                .flat_map(|sibling| sibling.meta.values().chain([&sibling.content_type]));
            if attributes.any(|text| text.contains(REPLACEMENT)) {
                self.warn("has metadata in which U+FFFD may stand for bytes that are not UTF-8");
            }
            return print_json(&as_json(&versions));
        };
        match versions.siblings.iter().find(|sibling| &sibling.id == id) {
            Some(Sibling { bytes: Some(bytes), .. }) => print_value(bytes),
            Some(_) => Err(self.missing("was deleted by that sibling")),
            None => Err(self.missing(&format!("has no sibling {id}: see them with --siblings"))),
        }
    }

    /// Warns if a collection's JSON view may be lossy.
    async fn warn_if_lossy(&self, client: &Client, content_type: &str, bytes: &[u8]) -> Result<(), Failure> {
        let has_replacement = std::str::from_utf8(bytes).is_ok_and(|text| text.contains(REPLACEMENT));
        if content_type == "application/json"
            && has_replacement
            && let Some(kind) = client.collection_type(&self.key.bucket, self.key.key()).await?
        {
            self.warn(&format!(
                "is a {kind}, shown as JSON in which U+FFFD may mark bytes that are not UTF-8"
            ));
        }
        Ok(())
    }

    fn warn(&self, problem: &str) {
        remark(&format!("{} {problem}: `gramme export --format entries` gives it exactly", self.key.name()));
    }

    fn missing(&self, problem: &str) -> Failure {
        Failure::missing(format!("{} {problem}", self.key.name()))
    }
}

/// Describes a conflict: a preview of the first siblings, and how to resolve them.
fn describe_conflict(name: &str, versions: &Siblings) -> String {
    let siblings = &versions.siblings;
    let mut text = format!("{name} has {} siblings, written concurrently:", siblings.len());
    for sibling in siblings.iter().take(SHOWN_MAX) {
        text.push_str(&format!("\n  {}  {}  {}", sibling.id, sibling.time, preview(sibling)));
    }
    if siblings.len() > SHOWN_MAX {
        text.push_str(&format!("\n  ... and {} more", siblings.len() - SHOWN_MAX));
    }
    text.push_str(
        "\nPrint one with --sibling ID or all with --siblings; whatever you put with their context (--context) replaces them all.",
    );
    text
}

/// Formats siblings as JSON, in the same shape as a node's response.
pub(crate) fn as_json(versions: &Siblings) -> Json {
    let siblings: Vec<Json> = versions.siblings.iter().map(sibling_json).collect();
    json!({ "context": versions.context.as_str(), "siblings": siblings })
}

fn sibling_json(sibling: &Sibling) -> Json {
    let mut json = json!({ "id": sibling.id, "content_type": sibling.content_type });
    if let Some(bytes) = &sibling.bytes {
        match std::str::from_utf8(bytes) {
            Ok(text) => json["text"] = text.into(),
            Err(_) => json["base64"] = STANDARD.encode(bytes).into(),
        }
    }
    json["meta"] = json!(sibling.meta);
    json["time"] = sibling.time.clone().into();
    json["node"] = sibling.node.clone().into();
    json["deleted"] = sibling.bytes.is_none().into();
    json
}

/// Returns the start of a value, on one line.
fn preview(sibling: &Sibling) -> String {
    let Some(bytes) = &sibling.bytes else {
        return "(deleted)".to_string();
    };
    match std::str::from_utf8(bytes) {
        Ok(text) if text.chars().count() <= PREVIEW_CHARS => format!("{text:?}"),
        Ok(text) => format!("{:?}...", text.chars().take(PREVIEW_CHARS).collect::<String>()),
        Err(_) => format!("({} bytes, {})", bytes.len(), sibling.content_type),
    }
}

const REPLACEMENT: char = '\u{fffd}';
const PREVIEW_CHARS: usize = 60;
/// The maximum number of siblings that a message lists.
const SHOWN_MAX: usize = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_with_very_many_values_does_not_fill_the_screen() {
        let message = |count: usize| {
            let sibling = |number| Sibling {
                id: format!("a.{number}"),
                content_type: String::new(),
                bytes: Some(b"pen".as_slice().into()),
                meta: Default::default(),
                time: "T".to_string(),
                node: String::new(),
            };
            let siblings = (0..count).map(sibling).collect();
            describe_conflict("carts/u42", &Siblings { context: ContextToken::new("AQ"), siblings })
        };
        let many = message(100);
        assert!(many.contains("has 100 siblings") && many.contains("\n  ... and 90 more\n"), "{many}");
        assert_eq!(many.lines().count(), 13, "{many}");
        assert!(!message(10).contains("more"), "{}", message(10));
    }
}
