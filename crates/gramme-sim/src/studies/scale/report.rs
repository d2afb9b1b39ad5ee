//! Shows the results of the study as a table, as JSON and as a plot.

use super::{COSTS, GROWTH_MAX, Point, SPREAD_S_MAX};
use crate::studies::plot::{self, label};
use crate::world::traffic::Traffic;
use serde_json::{Value, json};
use std::fmt::Write as _;

/// Returns a table for a terminal. Bytes and background messages are per node and second.
pub fn table(points: &[Point]) -> String {
    let mut text = String::from(
        "                   messages   idle, per node and second             under load   a join, in seconds   writes\n\
         nodes  partitions  a request  messages  pings  gossip  repair  bytes      bytes   known    finished    acknowledged  lost\n",
    );
    for point in points {
        let Point { nodes, partitions, idle, spread_s, finished_s, acknowledged, lost, .. } = point;
        let [messages, pings, gossip, repair] =
            [idle.background_messages, idle.ping_bytes, idle.gossip_bytes, idle.repair_bytes]
                .map(|total| point.rate(total));
        let (per_request, idle, loaded) =
            (point.messages_per_request(), point.idle_bytes(), point.loaded_bytes());
        let _ = writeln!(
            text,
            "{nodes:>5}  {partitions:>10}  {per_request:>9.2}  {messages:>8.0}  {pings:>5.0}  {gossip:>6.0}  {repair:>6.0}  {idle:>5.0}  {loaded:>9.0}   {spread_s:>5.1}    {finished_s:>8.1}    {acknowledged:>12}  {lost:>4}"
        );
    }
    text
}

pub fn as_json(points: &[Point]) -> Value {
    let to_json = |point: &Point| {
        let rates = |traffic: &Traffic| {
            json!({
                "messages": point.rate(traffic.background_messages), "ping_bytes": point.rate(traffic.ping_bytes),
                "gossip_bytes": point.rate(traffic.gossip_bytes), "repair_bytes": point.rate(traffic.repair_bytes),
            })
        };
        json!({
            "nodes": point.nodes, "partitions": point.partitions, "messages_per_request": point.messages_per_request(),
            "idle": rates(&point.idle), "loaded": rates(&point.loaded), "spread_s": point.spread_s, "finished_s": point.finished_s,
            "acknowledged": point.acknowledged, "lost": point.lost,
        })
    };
    points.iter().map(to_json).collect()
}

/// Returns an SVG picture with two panels: the costs relative to the first point, and the times of a join.
pub fn svg(points: &[Point]) -> String {
    let series = |name, value: &dyn Fn(&Point) -> f64| (name, points.iter().map(value).collect());
    let costs = Panel {
        title: format!("Costs, relative to {} nodes", points[0].nodes),
        bound: GROWTH_MAX,
        step: 0.5,
        series: COSTS.map(|(name, cost)| series(name, &|point| cost(point) / cost(&points[0]))).into(),
    };
    let times = Panel {
        title: "Seconds after the commit of a join".to_string(),
        bound: SPREAD_S_MAX,
        step: 2.0,
        series: vec![
            series("all nodes know the new layout", &|point| point.spread_s),
            series("all nodes read from it", &|point| point.finished_s),
        ],
    };
    let (left, right) = (costs.draw(points), times.draw(points));
    plot::begin(2.0 * WIDTH, HEIGHT)
        + &format!("{left}<g transform=\"translate({WIDTH})\">\n{right}</g>\n</svg>\n")
}

struct Panel {
    title: String,
    /// The value of the dashed line.
    bound: f64,
    /// The distance between grid lines.
    step: f64,
    /// Each curve's name, and its value at each point.
    series: Vec<(&'static str, Vec<f64>)>,
}

impl Panel {
    fn draw(&self, points: &[Point]) -> String {
        let highest = self.series.iter().flat_map(|(_, values)| values).fold(self.bound, |a, &b| a.max(b));
        let steps = (highest / self.step) as u32 + 1;
        let most_nodes = points.iter().map(|point| point.nodes).max().unwrap_or(1) as f64;
        let x = |point: &Point| LEFT + point.nodes as f64 / most_nodes * (RIGHT - LEFT);
        let y = |value: f64| BOTTOM - value / (f64::from(steps) * self.step) * (BOTTOM - TOP);
        let line = |at: f64, style: &str| {
            format!("<line x1=\"{LEFT}\" x2=\"{RIGHT}\" y1=\"{at:.1}\" y2=\"{at:.1}\" {style}/>\n")
        };
        let mut svg = label(LEFT, 24.0, "font-size=\"16\"", &self.title);
        for value in (0..=steps).map(|step| f64::from(step) * self.step) {
            svg += &line(y(value), "stroke=\"#ddd\"");
            svg += &label(LEFT - 8.0, y(value) + 4.0, "text-anchor=\"end\"", &value.to_string());
        }
        svg += &line(y(self.bound), "stroke=\"#555\" stroke-dasharray=\"5\"");
        svg += &label(RIGHT, y(self.bound) - 5.0, "text-anchor=\"end\" fill=\"#555\"", "target");
        for point in points {
            svg += &label(x(point), BOTTOM + 18.0, plot::CENTRED, &point.nodes.to_string());
        }
        svg += &label(RIGHT, BOTTOM + 36.0, "text-anchor=\"end\"", "nodes");
        for (row, ((name, values), colour)) in self.series.iter().zip(COLOURS).enumerate() {
            let corners = points.iter().zip(values).map(|(point, &value)| (x(point), y(value)));
            svg += &plot::curve(corners, colour, 2);
            svg += &label(LEFT, BOTTOM + 48.0 + 18.0 * row as f64, &format!("fill=\"{colour}\""), name);
        }
        svg
    }
}

const COLOURS: [&str; 3] = ["#2471a3", "#c0392b", "#1e8449"];
/// The size of one panel, and the edges of its grid.
const WIDTH: f64 = 430.0;
const HEIGHT: f64 = 370.0;
const LEFT: f64 = 50.0;
const RIGHT: f64 = 400.0;
const TOP: f64 = 44.0;
const BOTTOM: f64 = 270.0;
