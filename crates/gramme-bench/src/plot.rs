//! Draws results as an SVG chart of throughput and latency over time.

use crate::tally::{Report, Second};
use std::fmt::Write;

/// The plot of one metric over time.
struct Panel {
    title: &'static str,
    top: f64,
    /// The range of the y axis.
    from: f64,
    to: f64,
    /// Whether the y axis is logarithmic.
    is_log_scale: bool,
}

/// A line of a panel: a value for each second, or `None` for a second without one.
type Line = Vec<Option<f64>>;

const WIDTH: f64 = 760.0;
const HEIGHT: f64 = 190.0;
const LEFT: f64 = 70.0;
const TOP: f64 = 56.0;
const GAP: f64 = 46.0;
/// The Okabe-Ito palette, which is safe for red-green colour blindness.
const COLOURS: [&str; 6] = ["#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9"];

/// Draws these named results in one chart.
pub fn svg(title: &str, results: &[(&str, &Report)]) -> String {
    let seconds = results.iter().map(|(_, report)| report.timeline.len()).max().unwrap_or(0).max(2);
    let lines = |value: fn(&Second) -> Option<f64>| -> Vec<Line> {
        results.iter().map(|(_, report)| report.timeline.iter().map(value).collect()).collect()
    };
    let rates = lines(|second| Some(second.done as f64));
    let slowest = lines(|second| millis(second.p999_us));
    let medians = lines(|second| millis(second.p50_us));
    let highest = |lines: &[Line]| lines.iter().flatten().flatten().copied().fold(0.0, f64::max);
    let lowest = medians.iter().flatten().flatten().copied().fold(f64::MAX, f64::min);
    let rate = Panel {
        title: "operations per second",
        top: TOP,
        from: 0.0,
        to: round_up(highest(&rates)),
        is_log_scale: false,
    };
    let latency = Panel {
        title: "latency in ms: 99.9th percentile, and the median (dashed)",
        top: TOP + HEIGHT + GAP,
        from: 10f64.powf(lowest.min(1.0).log10().floor()),
        to: 10f64.powf(highest(&slowest).max(1.0).log10().ceil().max(1.0)),
        is_log_scale: true,
    };
    let (width, height) = (LEFT + WIDTH + 20.0, latency.top + HEIGHT + 40.0);
    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" font-family=\"sans-serif\" font-size=\"12\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n<text x=\"{LEFT}\" y=\"18\" font-size=\"14\">{}</text>\n",
        escaped(title)
    );
    let mut x = LEFT;
    for ((name, _), colour) in results.iter().zip(COLOURS.iter().cycle()) {
        let _ = writeln!(out, "<text x=\"{x}\" y=\"36\" fill=\"{colour}\">{}</text>", escaped(name));
        x += 24.0 + 7.0 * name.chars().count() as f64;
    }
    for panel in [&rate, &latency] {
        panel.axes(&mut out, seconds);
    }
    for (at, colour) in (0..results.len()).zip(COLOURS.iter().cycle()) {
        rate.line(&mut out, &rates[at], seconds, colour, "");
        latency.line(&mut out, &slowest[at], seconds, colour, "");
        latency.line(&mut out, &medians[at], seconds, colour, " stroke-dasharray=\"4 3\"");
    }
    out.push_str("</svg>\n");
    out
}

impl Panel {
    fn y(&self, value: f64) -> f64 {
        let part = if self.is_log_scale {
            (value.max(self.from) / self.from).log10() / (self.to / self.from).log10()
        } else {
            (value - self.from) / (self.to - self.from)
        };
        self.top + HEIGHT * (1.0 - part.clamp(0.0, 1.0))
    }

    fn axes(&self, out: &mut String, seconds: usize) {
        let _ = writeln!(
            out,
            "<text x=\"{LEFT}\" y=\"{:.0}\" fill=\"#444\">{}</text>",
            self.top - 6.0,
            self.title
        );
        let steps: Vec<f64> = if self.is_log_scale {
            let tens = (self.to / self.from).log10().round() as i32;
            (0..=tens).map(|ten| self.from * 10f64.powi(ten)).collect()
        } else {
            (0..=4).map(|step| self.to * f64::from(step) / 4.0).collect()
        };
        for value in steps {
            let y = self.y(value);
            let _ = writeln!(
                out,
                "<line x1=\"{LEFT}\" x2=\"{:.0}\" y1=\"{y:.1}\" y2=\"{y:.1}\" stroke=\"#ddd\"/>\
                 <text x=\"{:.0}\" y=\"{:.1}\" text-anchor=\"end\">{}</text>",
                LEFT + WIDTH,
                LEFT - 6.0,
                y + 4.0,
                axis_label(value)
            );
        }
        let every = seconds.div_ceil(10).max(1);
        for second in (0..seconds).step_by(every) {
            let (x, y) = (x_of(second, seconds), self.top + HEIGHT + 16.0);
            let _ = writeln!(out, "<text x=\"{x:.1}\" y=\"{y:.0}\" text-anchor=\"middle\">{second} s</text>");
        }
    }

    /// Draws a line, with gaps for seconds that have no value.
    fn line(&self, out: &mut String, line: &Line, seconds: usize, colour: &str, style: &str) {
        for part in line.iter().enumerate().collect::<Vec<_>>().split(|(_, value)| value.is_none()) {
            let points: Vec<String> = part
                .iter()
                .filter_map(|(second, value)| {
                    Some(format!("{:.1},{:.1}", x_of(*second, seconds), self.y((**value)?)))
                })
                .collect();
            if !points.is_empty() {
                let _ = writeln!(
                    out,
                    "<polyline fill=\"none\" stroke=\"{colour}\" stroke-width=\"1.5\"{style} points=\"{}\"/>",
                    points.join(" ")
                );
            }
        }
    }
}

fn x_of(second: usize, seconds: usize) -> f64 {
    LEFT + WIDTH * second as f64 / (seconds - 1) as f64
}

fn millis(us: u64) -> Option<f64> {
    (us > 0).then_some(us as f64 / 1000.0)
}

/// Returns the next number that is 1, 2, 4 or 8 times a power of ten.
fn round_up(value: f64) -> f64 {
    let ten = 10f64.powf(value.max(1.0).log10().floor());
    [1.0, 2.0, 4.0, 8.0, 10.0].map(|step| step * ten).into_iter().find(|step| *step >= value).unwrap_or(ten)
}

fn axis_label(value: f64) -> String {
    if value >= 1.0 || value == 0.0 { format!("{value:.0}") } else { format!("{value}") }
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::Spread;
    use crate::mix::{Kind, Mix, Workload};
    use crate::protocol::Door;
    use crate::tally::Tally;
    use std::time::{Duration, Instant};

    #[test]
    fn a_picture_has_a_line_for_each_result_and_breaks_where_nothing_was_answered() {
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        let mut tally = Tally::begin(start);
        for ms in (0..5000).step_by(100).filter(|ms| !(2000..3000).contains(ms)) {
            tally.tick(at(ms));
            tally.done(Kind::Write, at(ms), at(ms + 2));
        }
        let workload = Workload { mix: Mix::with_reads(0), spread: Spread::Uniform, keys: 1, size: 1 };
        let report = tally.end(at(5000), workload, Door::Resp, 1);
        let picture = svg("a < b", &[("one", &report), ("other", &report)]);
        assert!(picture.starts_with("<svg") && picture.ends_with("</svg>\n"));
        assert!(picture.contains("a &lt; b") && picture.contains(">other</text>"));
        // Per result: one line of rates, and two for each latency, since one second has none.
        assert_eq!(picture.matches("<polyline").count(), 2 * (1 + 2 + 2), "{picture}");
        assert_eq!((round_up(1234.0), round_up(850.0), round_up(0.0)), (2000.0, 1000.0, 1.0));
    }
}
