//! The parts that the SVG pictures of the studies share.

/// Begins a picture with a white background.
pub(super) fn begin(width: f64, height: f64) -> String {
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" font-family=\"sans-serif\" font-size=\"13\">\n<rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n"
    )
}

pub(super) fn title(left: f64, text: &str) -> String {
    format!("<text x=\"{left}\" y=\"24\" font-size=\"16\">{text}</text>\n")
}

pub(super) fn label(x: f64, y: f64, style: &str, text: &str) -> String {
    format!("<text x=\"{x:.1}\" y=\"{y:.1}\" {style}>{text}</text>\n")
}

/// Draws a horizontal line of the grid, with a label to its left.
pub(super) fn grid_line(left: f64, right: f64, y: f64, text: &str) -> String {
    format!("<line x1=\"{left}\" x2=\"{right:.1}\" y1=\"{y:.1}\" y2=\"{y:.1}\" stroke=\"#ddd\"/>")
        + &label(left - 8.0, y + 4.0, "text-anchor=\"end\"", text)
}

pub(super) fn curve(corners: impl Iterator<Item = (f64, f64)>, colour: &str, width: u32) -> String {
    let points = corners.map(|(x, y)| format!("{x:.1},{y:.1}")).collect::<Vec<_>>().join(" ");
    format!("<polyline points=\"{points}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"{width}\"/>\n")
}

/// The style of a label that is centred on its position.
pub(super) const CENTRED: &str = "text-anchor=\"middle\"";
