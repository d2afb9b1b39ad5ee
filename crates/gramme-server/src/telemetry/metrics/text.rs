//! The two text formats of `/metrics`. They have the same samples, but different metadata.
//!
//! - [OpenMetrics](https://prometheus.io/docs/specs/om/open_metrics_spec/), which Prometheus requests.
//! - The [older format](https://prometheus.io/docs/instrumenting/exposition_formats/), which every collector reads. It is the default.

/// A format of `/metrics`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// Version 0.0.4 of the older format.
    Plain,
    OpenMetrics,
}

impl Format {
    /// Returns the format that a client prefers, by its `Accept` header.
    pub(crate) fn accepted(accept: &str) -> Format {
        let weight = |wanted: &str| {
            let ranges = accept.split(',').filter_map(|range| {
                let (media, parameters) = range.split_once(';').unwrap_or((range, ""));
                let q = parameters.split(';').find_map(|part| part.trim().strip_prefix("q="));
                let weight = q.map_or(Some(1.0), |q| q.parse::<f32>().ok())?;
                media.trim().eq_ignore_ascii_case(wanted).then_some(weight)
            });
            ranges.fold(0.0, f32::max)
        };
        let open = weight("application/openmetrics-text");
        if open > 0.0 && open >= weight("text/plain") { Format::OpenMetrics } else { Format::Plain }
    }

    pub(crate) fn media(self) -> &'static str {
        match self {
            Format::Plain => "text/plain; version=0.0.4; charset=utf-8",
            Format::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }

    /// Converts OpenMetrics text to this format.
    pub(super) fn convert(self, text: String) -> String {
        match self {
            Format::OpenMetrics => text,
            Format::Plain => plain(&text),
        }
    }
}

/// Converts to the older format, whose metadata uses the full sample name. OpenMetrics omits `_total` from counters and `_info` from infos.
/// The older format has no info type, so infos become gauges.
fn plain(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut help = None;
    for line in text.lines() {
        let mut words = line.splitn(4, ' ');
        match (words.next(), words.next(), words.next(), words.next()) {
            // HELP comes before TYPE, but the full name depends on the type.
            (Some("#"), Some("HELP"), Some(_), text) => help = Some(text.unwrap_or_default()),
            (Some("#"), Some("TYPE"), Some(name), Some(kind)) => {
                let (suffix, kind) = match kind {
                    "counter" => ("_total", "counter"),
                    "info" => ("_info", "gauge"),
                    "unknown" => ("", "untyped"),
                    kind => ("", kind),
                };
                if let Some(help) = help.take() {
                    plain.push_str(&format!("# HELP {name}{suffix} {help}\n"));
                }
                plain.push_str(&format!("# TYPE {name}{suffix} {kind}\n"));
            }
            (Some("#"), ..) => {}
            _ => {
                plain.push_str(line);
                plain.push('\n');
            }
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_gets_the_format_that_it_asks_for() {
        let prometheus = "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.6,application/openmetrics-text;version=0.0.1;q=0.5,text/plain;version=1.0.0;q=0.4,text/plain;version=0.0.4;q=0.3,*/*;q=0.2";
        for (accept, format) in [
            (prometheus, Format::OpenMetrics),
            ("application/openmetrics-text", Format::OpenMetrics),
            ("text/plain;version=0.0.4", Format::Plain),
            ("text/plain, application/openmetrics-text; q=0.5", Format::Plain),
            ("application/openmetrics-text;q=0", Format::Plain),
            ("*/*", Format::Plain),
            ("", Format::Plain),
        ] {
            assert_eq!(Format::accepted(accept), format, "{accept}");
        }
    }

    #[test]
    fn the_older_format_describes_each_metric_by_the_name_of_its_samples() {
        let open = "# HELP hints Records kept.\n# TYPE hints gauge\nhints{shard=\"0\"} 1\n\
                    # HELP requests Client requests.\n# TYPE requests counter\nrequests_total 2\n\
                    # HELP build What runs.\n# TYPE build info\nbuild_info{version=\"1\"} 1\n# EOF\n";
        let expected = "# HELP hints Records kept.\n# TYPE hints gauge\nhints{shard=\"0\"} 1\n\
                        # HELP requests_total Client requests.\n# TYPE requests_total counter\nrequests_total 2\n\
                        # HELP build_info What runs.\n# TYPE build_info gauge\nbuild_info{version=\"1\"} 1\n";
        assert_eq!(plain(open), expected);
    }
}
