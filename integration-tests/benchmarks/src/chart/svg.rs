//! Lays out the chart: a row for each workload, and a panel each for the rate and the CPU time.

use std::fmt::Write;

use super::rows::{Chart, Ratio, Row};
use crate::statistics::Goal;

// The background is transparent, and each colour has a contrast of about 4:1 to both white and near-black. A media query
// would follow the reader's system, which need not match the page around the image.
const TEXT: &str = "#747c86";
const AHEAD: &str = "#2b7de0";
const BEHIND: &str = "#d4570f";

const MARGIN: f64 = 12.0;
/// A generous estimate, because the reader's font is unknown.
const CHARACTER_WIDTH: f64 = 7.6;
const PLOT_WIDTH: f64 = 230.0;
const ROW_HEIGHT: f64 = 28.0;
const LINE_HEIGHT: f64 = 20.0;
/// The top of the first row.
const TOP: f64 = 78.0;

/// One measure of all workloads.
struct Panel {
    title: &'static str,
    hint: &'static str,
    ratio: fn(&Row) -> &Ratio,
    parity: Goal,
}

const PANELS: [Panel; 2] = [
    Panel { title: "Rate", hint: "higher is better", ratio: |row| &row.rate, parity: Goal::AtLeast(1.0) },
    Panel {
        title: "CPU per message",
        hint: "lower is better",
        ratio: |row| &row.cpu,
        parity: Goal::AtMost(1.0),
    },
];

/// Returns the SVG document.
pub(super) fn draw(chart: &Chart) -> String {
    let mut canvas = Canvas::default();
    let rows = &chart.rows;
    let title = "The SDK as a ratio to the better rdkafka peer";
    canvas.text(MARGIN, 22.0, r#"font-size="15" font-weight="bold""#, title);
    for (index, row) in rows.iter().enumerate() {
        canvas.text(MARGIN, middle(index) + 4.5, "", &row.label);
    }
    let mut left = MARGIN + widest(rows.iter().map(|row| &row.label)) + 20.0;
    for panel in &PANELS {
        left = panel.draw(&mut canvas, rows, left) + 24.0;
    }

    let mut y = middle(rows.len()) + 32.0;
    let legend =
        [(MARGIN, true, "as good as the peer or better"), (MARGIN + 230.0, false, "worse than the peer")];
    for (x, is_ahead, meaning) in legend {
        canvas.marker(x + 6.0, y - 4.5, is_ahead);
        canvas.text(x + 18.0, y, "", meaning);
    }
    for condition in &chart.conditions {
        y += LINE_HEIGHT;
        canvas.text(MARGIN, y, "", condition);
    }

    let (width, height) = (left.max(2.0 * MARGIN + widest(chart.conditions.iter())).ceil(), y + MARGIN);
    let description = escape(&rows.iter().map(Row::to_string).collect::<Vec<_>>().join("; "));
    format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}" role="img" font-family="Helvetica, Arial, 'DejaVu Sans', sans-serif" font-size="13" fill="{TEXT}">
<title>{title}</title>
<desc>{description}</desc>
{}</svg>
"#,
        canvas.0
    )
}

impl Panel {
    /// Draws the panel from `left`, and returns its right edge.
    fn draw(&self, canvas: &mut Canvas, rows: &[Row], left: f64) -> f64 {
        let ratios: Vec<_> = rows.iter().map(self.ratio).collect();
        let axis = Axis::around(&ratios, left);
        let (bottom, values) = (middle(rows.len()) - ROW_HEIGHT / 2.0, left + PLOT_WIDTH + 14.0);
        canvas.text(axis.x(1.0), TOP - 26.0, r#"text-anchor="middle" font-weight="bold""#, self.title);
        canvas.text(axis.x(1.0), TOP - 9.0, r#"text-anchor="middle""#, self.hint);
        for tick in axis.ticks() {
            let x = axis.x(tick);
            canvas.line([x, TOP, x, bottom], TEXT, r#"stroke-opacity="0.3""#);
            canvas.text(x, bottom + 16.0, r#"text-anchor="middle""#, &format!("{tick:?}"));
        }
        canvas.line([axis.x(1.0), TOP, axis.x(1.0), bottom], TEXT, r#"stroke-width="2""#);
        for (index, Ratio { peer, range }) in ratios.iter().enumerate() {
            let (y, is_ahead) = (middle(index), self.parity.is_met(range.median));
            let colour = if is_ahead { AHEAD } else { BEHIND };
            canvas.line([left, y, left + PLOT_WIDTH, y], TEXT, r#"stroke-opacity="0.15""#);
            canvas.line([axis.x(range.min), y, axis.x(range.max), y], colour, r#"stroke-width="2.5""#);
            canvas.marker(axis.x(range.median), y, is_ahead);
            let style = format!(r#"font-weight="bold" fill="{colour}""#);
            canvas.text(values, y + 4.5, &style, &format!("{:.2}", range.median));
            canvas.text(values + 42.0, y + 4.5, "", peer);
        }
        values + 42.0 + widest(ratios.iter().map(|ratio| &ratio.peer))
    }
}

/// A logarithmic axis with 1.0 in the middle, so that half and double are equally far from it.
struct Axis {
    left: f64,
    /// The doublings between the middle and either end.
    doublings: f64,
}

impl Axis {
    fn around(ratios: &[&Ratio], left: f64) -> Self {
        let ends = ratios.iter().flat_map(|ratio| [ratio.range.min, ratio.range.max]);
        Self { left, doublings: ends.map(|end| end.log2().abs().ceil()).fold(1.0, f64::max) }
    }

    fn x(&self, ratio: f64) -> f64 {
        self.left + PLOT_WIDTH / 2.0 * (1.0 + ratio.log2() / self.doublings)
    }

    /// Returns both ends, the middle, and round values about halfway between them.
    fn ticks(&self) -> [f64; 5] {
        let [low, high] = if self.doublings < 2.0 {
            [0.7, 1.4]
        } else {
            [-1.0, 1.0].map(|side| (side * (self.doublings / 2.0).floor()).exp2())
        };
        [(-self.doublings).exp2(), low, 1.0, high, self.doublings.exp2()]
    }
}

/// The elements of the document.
#[derive(Default)]
struct Canvas(String);

impl Canvas {
    fn text(&mut self, x: f64, y: f64, attributes: &str, text: &str) {
        _ = writeln!(self.0, r#"<text x="{x:.1}" y="{y:.1}" {attributes}>{}</text>"#, escape(text));
    }

    fn line(&mut self, [x1, y1, x2, y2]: [f64; 4], colour: &str, attributes: &str) {
        _ = writeln!(
            self.0,
            r#"<line x1="{x1:.1}" y1="{y1:.1}" x2="{x2:.1}" y2="{y2:.1}" stroke="{colour}" {attributes}/>"#
        );
    }

    /// A shortfall has another shape as well as another colour.
    fn marker(&mut self, x: f64, y: f64, is_ahead: bool) {
        _ = if is_ahead {
            writeln!(self.0, r#"<circle cx="{x:.1}" cy="{y:.1}" r="5" fill="{AHEAD}"/>"#)
        } else {
            writeln!(
                self.0,
                r#"<path d="M{x:.1} {y:.1}m0 -6.5l6.5 6.5l-6.5 6.5l-6.5 -6.5z" fill="{BEHIND}"/>"#
            )
        };
    }
}

/// Returns the vertical middle of a row.
fn middle(index: usize) -> f64 {
    TOP + ROW_HEIGHT * (as_f64(index) + 0.5)
}

fn widest<'a>(texts: impl Iterator<Item = &'a String>) -> f64 {
    CHARACTER_WIDTH * as_f64(texts.map(|text| text.chars().count()).max().unwrap_or(0))
}

#[expect(clippy::cast_precision_loss, reason = "a chart has few rows and characters")]
fn as_f64(count: usize) -> f64 {
    count as f64
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
