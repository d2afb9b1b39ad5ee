//! `gramme top --by`: lists the buckets, users, clients or keys with the most requests, bytes or time.

use super::{client, duration, given, warn_of};
use clap::Args;
use gramme_api::activity::{Figures, Top, TopRow};
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::keys::key_name;
use gramme_cli::output::{grouped, lines_hiding, print_json, print_line, print_text, table};
use gramme_client::Client;
use gramme_text::figures::{bytes, counted};

#[derive(Args)]
pub(crate) struct Ranking {
    /// Instead, list once who or what has the most requests, over all nodes and both protocols
    #[arg(long, value_parser = ["bucket", "user", "client", "key"], ignore_case = true, conflicts_with_all = ["every", "count"])]
    pub(crate) by: Option<String>,
    /// With --by: what to sort by [default: requests]
    #[arg(long, value_parser = ["requests", "bytes", "time"], ignore_case = true, requires = "by")]
    sort: Option<String>,
    /// With --by: how far to look back, up to 2m [default: 30s]
    #[arg(long, value_name = "TIME", requires = "by")]
    last: Option<String>,
    /// With --by: how many rows to list, up to 100 [default: 20]
    #[arg(long, value_name = "N", requires = "by")]
    limit: Option<String>,
}

impl Ranking {
    pub(crate) async fn run(self, client: &Client, json: bool) -> Result<(), Failure> {
        let [by, sort] = [self.by, self.sort].map(|word| word.map(|word| word.to_lowercase()));
        let parameters =
            given([("by", by.clone()), ("sort", sort.clone()), ("last", self.last), ("limit", self.limit)]);
        let response = client.top(&parameters).await?;
        let top: Top = parse(&response)?;
        warn_of(&top.missing);
        if json {
            return print_json(&response);
        }
        let requests = counted(top.total.requests, "request", "requests");
        print_text(&format!("{requests} in the last {} s, at all nodes", top.window_ms.div_ceil(1000)))?;
        if top.rows.is_empty() {
            return Ok(());
        }
        print_line(&render(&top, &by.unwrap_or_default(), &sort.unwrap_or_default()))
    }
}

fn render(top: &Top, by: &str, sort: &str) -> String {
    let measure = |figures: &Figures| match sort {
        "bytes" => figures.received_bytes as f64 + figures.sent_bytes as f64,
        "time" => figures.time_us as f64,
        _ => figures.requests as f64,
    };
    let names: &[&str] =
        if by == "client" { &["CLIENT", "USER", "DOOR", "NODES"] } else { &[&by.to_uppercase()] };
    let mut table = table(
        names.iter().chain(&["SHARE", "REQUESTS", "PER S", "ERRORS", "RECEIVED", "SENT", "TIME", "EACH"]),
    );
    for TopRow { key, sender, figures, nodes } in &top.rows {
        let names = match (by, key) {
            ("key", Some(key)) => vec![key_name(key)],
            ("bucket", Some(key)) => vec![key.bucket.clone()],
            ("user", _) => vec![sender.user.clone()],
            _ => vec![client(sender), sender.user.clone(), sender.door.clone(), nodes.join(" ")],
        };
        table.add_row(names.into_iter().chain([
            format!("{:.1} %", (100.0 * measure(figures) / measure(&top.total).max(1.0)).min(100.0)),
            grouped(figures.requests),
            grouped(figures.requests.saturating_mul(1000) / top.window_ms.max(1000)),
            grouped(figures.errors),
            bytes(figures.received_bytes),
            bytes(figures.sent_bytes),
            duration(figures.time_us),
            duration(figures.time_us / figures.requests.max(1)),
        ]));
    }
    lines_hiding(&table, &["DOOR", "PER S", "NODES", "EACH", "ERRORS"])
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_cli::api::fixture;
    use serde_json::json;

    #[test]
    fn names_and_keys_stay_text() {
        let top =
            |row| fixture::<Top>(&json!({ "window_ms": 2000, "total": { "requests": 400 }, "rows": [row] }));
        let row = json!({ "user": "ada", "client": "127.0.0.1:9", "client_name": "a\u{1b}[2J\nb", "door": "http", "requests": 100 });
        let text = render(&top(row), "client", "requests");
        assert!(
            text.lines().count() == 2
                && !text.contains('\u{1b}')
                && text.contains("127.0.0.1:9 (a")
                && text.contains("25.0 %"),
            "{text}"
        );
        let text = render(&top(json!({ "bucket": "b", "key": "\u{1b}x" })), "key", "bytes");
        assert!(text.contains("b/%1Bx"), "{text}");
    }
}
