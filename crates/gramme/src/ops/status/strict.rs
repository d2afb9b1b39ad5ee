//! The strict buckets in `gramme status`.

use gramme_api::overview::Overview;
use gramme_api::strict::{Role, StrictBucket};
use gramme_cli::natural;
use gramme_cli::output::{grouped, lines_hiding, table};
use gramme_text::figures::bytes;

/// Returns a table of the strict buckets, or `None` if there are none.
pub(super) fn render(overview: &Overview) -> Option<String> {
    overview.strict.first()?;
    let mut rows = table(["STRICT BUCKET", "STATE", "LEADER", "VOTERS", "LAG", "KEYS", "SIZE"]);
    for bucket @ StrictBucket { replicas, regions, .. } in &overview.strict {
        let or_dash = |cell: Option<String>| cell.unwrap_or_else(|| "-".to_string());
        let voters = replicas.iter().filter(|replica| matches!(replica.role, Role::Leader | Role::Voter));
        let voters: Vec<String> = voters.map(|voter| voter.name.clone()).collect();
        let lags = replicas.iter().map(|replica| replica.lag).chain(regions.iter().map(|region| region.lag));
        rows.add_row([
            bucket.bucket.clone(),
            bucket.state_text(),
            or_dash(bucket.leader.clone().or(bucket.region.as_ref().map(|region| format!("in {region}")))),
            or_dash((!voters.is_empty()).then(|| natural::joined(&voters))),
            or_dash(lags.flatten().max().map(grouped)),
            or_dash(bucket.keys.map(grouped)),
            or_dash(bucket.bytes.map(bytes)),
        ]);
    }
    Some(lines_hiding(&rows, &["SIZE", "KEYS"]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_cli::api::fixture;
    use serde_json::json;

    #[test]
    fn each_strict_bucket_is_a_line() {
        let replicas = json!([
            { "name": "n1", "role": "voter", "lag": 2 },
            { "name": "n2", "role": "leader", "lag": 0 },
            { "name": "n3", "role": "learner", "lag": 1200 },
        ]);
        let overview = json!({ "strict": [
            { "bucket": "default", "state": "copying", "percent": 40, "leader": "n2", "keys": 5000, "replicas": replicas },
            { "bucket": "redis-db-1", "state": "no majority" },
        ] });
        let expected = "STRICT BUCKET  STATE        LEADER  VOTERS  LAG    KEYS   SIZE\n\
            default        copying 40%  n2      n1, n2  1,200  5,000  -\n\
            redis-db-1     no majority  -       -       -      -      -";
        assert_eq!(render(&fixture(&overview)).as_deref(), Some(expected));
        assert_eq!(render(&Overview::default()), None);
    }
}
