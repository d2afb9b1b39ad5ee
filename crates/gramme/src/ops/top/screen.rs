//! Lays out the screen of `gramme top`: as much as fits, most important first.
//!
//! Invariant: the screen never exceeds the given size. Nodes with problems take priority over all others.

use super::activity::{Activity, load_sentence};
use super::terminal::{Line, Size, Style};
use super::view::{Rate, Row, View};
use super::{busy, ring};
use crate::ops::status::load::Load;
use gramme_api::overview::{Level, ListedProblem, NodeOverview};
use gramme_api::status::{Colour, Pressure, Status};
use gramme_cli::natural;
use gramme_cli::wrap::sentence_lines;
use gramme_text::figures::{bytes, counted, grouped, span};
use std::time::Duration;

pub(super) struct Frame<'a> {
    pub(super) view: &'a View,
    pub(super) load: Option<&'a Load>,
    /// The time of day at which the response arrived.
    pub(super) response_time: &'a str,
    /// The time since the first request.
    pub(super) now: Duration,
    /// Why the last request failed, if it did.
    pub(super) last_error: Option<&'a str>,
    /// The key that ends the command, unless it has already ended.
    pub(super) quit_key: Option<&'a str>,
}

pub(super) fn screen(frame: &Frame<'_>, size: Size) -> Vec<Line> {
    let footer = footer(frame, size);
    let rows = size.rows.saturating_sub(footer.len());
    let mut lines = head(frame, size.columns);
    lines.push(Line::default());
    let (mut problems, activity) = (problem_lines(frame, size.columns), activity_lines(frame, size.columns));
    let activity_rows: usize = activity.iter().map(Vec::len).sum();
    let nodes = frame.view.nodes().len();
    // The table has two more lines: its header, and the totals.
    let free_rows = rows.saturating_sub(lines.len() + 2);
    let below = 1 + problems.len().min(PROBLEM_LINES_MAX) + activity_rows;
    let node_rows = free_rows - below.min(free_rows / 3 * 2);
    let listed = if nodes <= node_rows { nodes } else { node_rows.saturating_sub(1) };
    lines.extend(table(frame, listed, size.columns));
    if listed < nodes {
        let more = counted((nodes - listed) as u64, "more node", "more nodes");
        lines.push(Line::new(Style::Dim, format!("… {more}")));
    }
    lines.push(Line::default());
    // The activity gets whole sentences only, and the problems get the remaining space. `gramme status` shows them all.
    let reserved = lines.len() + problems.len().min(PROBLEM_LINES_MIN);
    let mut sentences = Vec::new();
    for sentence in activity {
        if reserved + sentences.len() + sentence.len() <= rows {
            sentences.extend(sentence);
        }
    }
    let limit =
        rows.saturating_sub(lines.len() + sentences.len()).clamp(PROBLEM_LINES_MIN, PROBLEM_LINES_MAX);
    if problems.len() > limit {
        problems.truncate(limit - 1);
        problems.push(Line::new(Style::Dim, "… `gramme status` has the rest"));
    }
    lines.extend(problems);
    lines.extend(sentences);
    lines.truncate(rows);
    lines.extend(footer);
    lines.truncate(size.rows);
    lines
}

/// Returns the key that quits, and the table's legend. A low screen omits the whole legend rather than a part of it.
fn footer(frame: &Frame<'_>, size: Size) -> Vec<Line> {
    let quit = frame.quit_key.map(|key| format!("Press {key} to quit."));
    let whole = quit.as_ref().map_or_else(|| LEGEND.to_string(), |quit| format!("{quit} {LEGEND}"));
    let lines = dimmed(&whole, size.columns);
    if lines.len() <= size.rows / 6 {
        lines
    } else {
        quit.iter().flat_map(|quit| dimmed(quit, size.columns)).collect()
    }
}

fn dimmed(sentence: &str, columns: usize) -> Vec<Line> {
    sentence_lines(sentence, columns).into_iter().map(|line| Line::new(Style::Dim, line)).collect()
}

fn head(frame: &Frame<'_>, columns: usize) -> Vec<Line> {
    let overview = &frame.view.overview;
    let (verdict, local) = (&overview.verdict, &overview.local);
    let age = span(frame.now.saturating_sub(frame.view.at).as_secs());
    let (paint, level, sentence) = match frame.last_error {
        Some(error) => (Style::Bad, "silent".to_string(), format!("no answer for {age}: {error}")),
        None => {
            let paint = match verdict.level {
                Level::Healthy => Style::Good,
                Level::Degraded => Style::Warn,
                _ => Style::Bad,
            };
            (paint, verdict.level.to_string(), verdict.sentence.clone())
        }
    };
    let when = match frame.last_error {
        Some(_) => format!("the data below is from {} UTC", frame.response_time),
        None => format!("{} UTC, {age} ago", frame.response_time),
    };
    let second = format!(
        "{when}, seen from {}; cluster {:.8}, N={}, {} partitions",
        local.node.name, local.cluster, local.layout.n, local.layout.partitions,
    );
    let mut lines = labelled(paint, &format!("{:<10}", level.to_uppercase()), &sentence, columns);
    lines.extend(dimmed(&second, columns));
    lines
}

type Cell = (Style, String);

/// A column of the table. On a narrow screen, columns with the highest `drop_priority` are dropped first; those with 0 never are.
struct Column {
    name: &'static str,
    is_text: bool,
    drop_priority: u8,
    cells: Vec<Cell>,
}

impl Column {
    fn width(&self) -> usize {
        let cells = self.cells.iter().map(|(_, text)| text.chars().count());
        cells.max().unwrap_or(0).max(self.name.chars().count())
    }
}

/// Returns the table: its header, the totals, and `listed` nodes.
fn table(frame: &Frame<'_>, listed: usize, columns: usize) -> Vec<Line> {
    let shares = frame.load.map(|load| load.shares(frame.view.nodes())).unwrap_or_default();
    let weights: f64 = frame.view.nodes().iter().map(weight).sum();
    let members: Vec<Member<'_>> = chosen(frame.view, listed)
        .into_iter()
        .map(|index| {
            let node = &frame.view.nodes()[index];
            Member {
                row: &frame.view.rows[index],
                node,
                carries: shares.get(index).map(|share| share.carries).filter(|_| has_load(frame.load)),
                fair: if weights > 0.0 { weight(node) / weights } else { 0.0 },
            }
        })
        .collect();
    let mut all = columns_of(frame, &members);
    let width = |all: &[Column]| all.iter().map(|column| column.width() + 2).sum::<usize>().saturating_sub(2);
    while width(&all) > columns {
        let highest = all.iter().map(|column| column.drop_priority).max().unwrap_or(0);
        if highest == 0 {
            break;
        }
        all.retain(|column| column.drop_priority < highest);
    }
    let line = |cell: &dyn Fn(&Column) -> Cell| {
        let mut line = Line::default();
        for (index, column) in all.iter().enumerate() {
            let (paint, text) = cell(column);
            let blank = " ".repeat(column.width() - text.chars().count());
            let gap = if index == 0 { "" } else { "  " };
            // The last column needs no trailing spaces.
            line = match column.is_text {
                true if index + 1 == all.len() => line.and(Style::Plain, gap).and(paint, text),
                true => line.and(Style::Plain, gap).and(paint, text).and(Style::Plain, blank),
                false => line.and(Style::Plain, format!("{gap}{blank}")).and(paint, text),
            };
        }
        line
    };
    let mut lines = vec![line(&|column| (Style::Heading, column.name.to_string()))];
    lines.extend((0..=members.len()).map(|row| line(&|column| column.cells[row].clone())));
    lines
}

fn weight(node: &NodeOverview) -> f64 {
    node.described.weight.into()
}

fn has_load(load: Option<&Load>) -> bool {
    load.is_some_and(|load| load.total() > 0.0)
}

/// Chooses the nodes to list. If not all fit, those with problems take priority.
fn chosen(view: &View, listed: usize) -> Vec<usize> {
    let rank = |index: &usize| match view.nodes()[*index].colour {
        Colour::Green => 2,
        Colour::Yellow => 1,
        _ => 0,
    };
    let mut order: Vec<usize> = (0..view.nodes().len()).collect();
    let name = |index: &usize| natural::key(&view.nodes()[*index].name);
    order.sort_by_cached_key(|index| (rank(index), name(index)));
    order.truncate(listed);
    order.sort_by_cached_key(name);
    order
}

/// A node, with everything that the table shows about it.
struct Member<'a> {
    row: &'a Row,
    node: &'a NodeOverview,
    carries: Option<f64>,
    fair: f64,
}

impl Member<'_> {
    fn metric<T>(&self, metric: fn(&Status) -> T) -> Option<T> {
        self.node.status.as_ref().map(metric)
    }

    fn state(&self, now: Duration) -> Cell {
        let paint = match self.node.colour {
            Colour::Green => Style::Good,
            Colour::Yellow => Style::Warn,
            _ => Style::Bad,
        };
        let state = self.node.state.to_string();
        (
            paint,
            match self.row.silent_for(now) {
                Some((time, true)) => format!("{state} >{}", span(time.as_secs())),
                Some((time, false)) => format!("{state} {}", span(time.as_secs())),
                None => state,
            },
        )
    }

    /// Shows the node's share of the load, highlighted if it differs from the fair share by more than the paper's 15 % threshold.
    fn load(&self) -> Cell {
        let Some(carries) = self.carries else { return no_value() };
        let is_unbalanced = (carries - self.fair).abs() > 0.15 * self.fair;
        (if is_unbalanced { Style::Warn } else { Style::Plain }, percent(carries))
    }

    /// Shows how much of its memory limit the node uses.
    fn memory(&self) -> Cell {
        let Some(memory) = self.node.status.as_ref().map(|status| &status.memory) else {
            return no_value();
        };
        let Some(percent) = memory.percent() else { return no_value() };
        let paint = match memory.pressure {
            Pressure::Normal => Style::Plain,
            Pressure::High => Style::Warn,
            _ => Style::Bad,
        };
        (paint, format!("{percent}%"))
    }

    /// Shows the free disk space, highlighted at the same multiples of the reserve as in `gramme doctor`.
    fn free(&self) -> Cell {
        let Some(free) = self.metric(|status| status.machine.disk_free_bytes).flatten() else {
            return no_value();
        };
        let reserve = self.metric(|status| status.machine.disk_reserve_bytes).unwrap_or(0);
        let paint = match free {
            _ if free <= reserve => Style::Bad,
            _ if free <= reserve.saturating_mul(4) => Style::Warn,
            _ => Style::Plain,
        };
        (paint, bytes(free))
    }
}

fn columns_of(frame: &Frame<'_>, members: &[Member<'_>]) -> Vec<Column> {
    let all = frame.view.totals();
    let activity = Activity::from_view(frame.view);
    let column = |name, is_text, drop_priority, total: Cell, cell: &dyn Fn(&Member<'_>) -> Cell| {
        let cells = std::iter::once(total).chain(members.iter().map(cell)).collect();
        Column { name, is_text, drop_priority, cells }
    };
    let plain = |text: String| (Style::Plain, text);
    let blank = || plain(String::new());
    let mut columns = vec![
        column("NODE", true, 0, plain("all".to_string()), &|member| plain(truncate(&member.row.name))),
        column("ZONE", true, 7, blank(), &|member| plain(truncate(&member.node.described.zone))),
        column("STATE", true, 0, blank(), &|member| member.state(frame.now)),
    ];
    for (operation, name) in [(0, "GET/S"), (1, "PUT/S")] {
        let rate_cell = |rates: &Option<[Rate; 2]>, cell: &dyn Fn(&Rate) -> Cell| match rates {
            Some(rates) => cell(&rates[operation]),
            None => no_value(),
        };
        columns.push(column(name, false, 0, rate_cell(&all, &per_s), &|member| {
            rate_cell(&member.row.rates, &per_s)
        }));
        for (name, drop_priority, quantile) in [("P50", 8, 0.5), ("P99", 3, 0.99), ("P99.9", 6, 0.999)] {
            let latency = |rate: &Rate| rate.latency.quantile_us(quantile).map_or_else(no_value, millis);
            columns.push(column(name, false, drop_priority, rate_cell(&all, &latency), &|member| {
                rate_cell(&member.row.rates, &latency)
            }));
        }
    }
    let count_cell = |value: Option<u64>, paint: Style| match value {
        Some(0) => plain("0".to_string()),
        Some(value) => (paint, grouped(value)),
        None => no_value(),
    };
    let statuses = frame.view.nodes().iter().filter_map(|node| node.status.as_ref());
    let stored: u64 = statuses.map(|status| status.store.stored_bytes).sum();
    columns.extend([
        column("HINTS", false, 2, count_cell(Some(activity.hints), Style::Warn), &|member| {
            count_cell(member.metric(|status| status.node.hints), Style::Warn)
        }),
        column("TOMBSTONES", false, 5, count_cell(Some(activity.tombstones), Style::Plain), &|member| {
            count_cell(member.metric(|status| status.store.tombstones), Style::Plain)
        }),
        column("LOAD", false, 1, blank(), &|member| member.load()),
        column("FAIR", false, 4, blank(), &|member| plain(percent(member.fair))),
        column("STORED", false, 9, plain(bytes(stored)), &|member| {
            member
                .metric(|status| status.store.stored_bytes)
                .map_or_else(no_value, |stored| plain(bytes(stored)))
        }),
        column("FREE", false, 4, blank(), &|member| member.free()),
        column("MEM", false, 3, blank(), &|member| member.memory()),
    ]);
    columns
}

fn no_value() -> Cell {
    (Style::Dim, "-".to_string())
}

fn per_s(rate: &Rate) -> Cell {
    let text = match rate.per_s {
        0.0 => "0".to_string(),
        few if few < 9.95 => format!("{few:.1}"),
        many => grouped(many.round() as u64),
    };
    (Style::Plain, text)
}

/// Formats microseconds as milliseconds, with one decimal below 10.
fn millis(us: u64) -> Cell {
    (Style::Plain, if us < 9950 { format!("{:.1}", us as f64 / 1000.0) } else { grouped((us + 500) / 1000) })
}

fn percent(part: f64) -> String {
    format!("{:.1}%", part * 100.0)
}

/// Truncates a long name, to leave space for the other columns.
fn truncate(name: &str) -> String {
    if name.chars().count() <= NAME_MAX {
        return name.to_string();
    }
    let mut truncated: String = name.chars().take(NAME_MAX - 1).collect();
    truncated.push('…');
    truncated
}

/// Returns the problems and their remedies, causes first.
fn problem_lines(frame: &Frame<'_>, columns: usize) -> Vec<Line> {
    let lines = |ListedProblem { subject, colour, problem, .. }: &ListedProblem| {
        let paint = if *colour == Colour::Red { Style::Bad } else { Style::Warn };
        labelled(paint, &format!("{subject}: "), &problem.to_string(), columns)
    };
    let mut overview = frame.view.overview.clone();
    overview.nodes.sort_by_cached_key(|node| natural::key(&node.name));
    overview.list_problems().iter().flat_map(lines).collect()
}

/// Returns the lines of each sentence on background activity.
fn activity_lines(frame: &Frame<'_>, columns: usize) -> Vec<Vec<Line>> {
    let mut sentences = ring::sentences(&frame.view.overview.change);
    sentences.extend(Activity::from_view(frame.view).sentences());
    if let Some(load) = frame.load {
        sentences.push(("load", load_sentence(load, frame.view.nodes())));
        sentences.extend(busy::sentences(load));
    }
    let widest = sentences.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    let to_lines = |(name, sentence): &(&str, String)| {
        labelled(Style::Heading, &format!("{name:<widest$}  "), sentence, columns)
    };
    sentences.iter().map(to_lines).collect()
}

/// Returns a label followed by a sentence, which wraps with a hanging indent.
fn labelled(paint: Style, label: &str, sentence: &str, columns: usize) -> Vec<Line> {
    let indent = label.chars().count();
    let line = |(index, part): (usize, String)| match index {
        0 => Line::new(paint, label).and(Style::Plain, part),
        _ => Line::new(Style::Plain, " ".repeat(indent)).and(Style::Plain, part),
    };
    // On a very narrow screen, let the sentence be truncated rather than put each word on its own line.
    sentence_lines(sentence, columns.saturating_sub(indent).max(20))
        .into_iter()
        .enumerate()
        .map(line)
        .collect()
}

const NAME_MAX: usize = 24;
const PROBLEM_LINES_MIN: usize = 2;
const PROBLEM_LINES_MAX: usize = 8;
const LEGEND: &str = "P99: 99th percentile of latency since the last update, in ms; LOAD: share of all work in the last minute or two; FAIR: by weight";

#[cfg(test)]
mod tests;
