//! The regions in `gramme status`.

use gramme_api::overview::Overview;
use gramme_api::regions::{Link, RegionOverview};
use gramme_cli::output::{grouped, lines_hiding, table};
use gramme_text::figures::span;

/// Returns a table with this region and the others, or `None` if there are no others.
pub(super) fn render(overview: &Overview) -> Option<String> {
    if overview.regions.is_empty() || overview.local.region.is_empty() {
        return None;
    }
    let mut rows = table(["REGION", "STATE", "NODES UP", "ROUND TRIP", "LAG", "WAITING OUT", "WAITING IN"]);
    let up = overview.nodes.iter().filter(|node| node.state.serves()).count();
    let mut own = ["-"; 7].map(str::to_string);
    (own[0], own[2]) = (format!("{}*", overview.local.region), format!("{up} of {}", overview.nodes.len()));
    rows.add_row(own);
    for RegionOverview { region, state, .. } in &overview.regions {
        let or_dash = |cell: Option<String>| cell.unwrap_or_else(|| "-".to_string());
        let if_linked = |cell: String| or_dash((region.link == Link::Linked).then_some(cell));
        let or_unknown =
            |count: Option<u64>| count.map_or_else(|| "?".to_string(), |count| count.to_string());
        rows.add_row([
            region.name.clone(),
            state.to_string(),
            format!("{} of {}", or_unknown(region.nodes_up), or_unknown(region.nodes)),
            or_dash(region.round_trip_us.map(super::micros)),
            if_linked(lag(region.lag_ms)),
            if_linked(grouped(region.outgoing_writes)),
            // What the region has written since its last answer is unknown.
            if_linked(if region.reachable { grouped(region.incoming_writes) } else { "?".to_string() }),
        ]);
    }
    Some(lines_hiding(&rows, &["WAITING IN", "ROUND TRIP"]))
}

fn lag(ms: u64) -> String {
    match ms {
        0..1000 => format!("{ms} ms"),
        _ => span(ms / 1000),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_cli::api::fixture;
    use serde_json::json;

    #[test]
    fn the_regions_fit_eighty_columns() {
        let overview = json!({
            "nodes": [{ "state": "up" }, { "state": "down" }],
            "asked": { "region": "us" },
            "regions": [
                {
                    "name": "ap-south-1", "link": "linked", "state": "unreachable", "nodes": 12, "lag_ms": 7_200_000,
                    "outgoing_writes": 1_204_332,
                },
                {
                    "name": "eu", "link": "linked", "state": "up", "reachable": true, "nodes": 3, "nodes_up": 3,
                    "round_trip_us": 98_000, "lag_ms": 120,
                },
            ],
        });
        let expected = "REGION      STATE        NODES UP  ROUND TRIP  LAG     WAITING OUT  WAITING IN\n\
            us*         -            1 of 2    -           -       -            -\n\
            ap-south-1  unreachable  ? of 12   -           2 h     1,204,332    ?\n\
            eu          up           3 of 3    98 ms       120 ms  0            0";
        assert_eq!(render(&fixture(&overview)).as_deref(), Some(expected));
        assert_eq!(render(&Overview::default()), None);
    }
}
