//! Bar charts of ratios. Each bar goes from 1 to its ratio, with its spread.

use super::figures::ratio;
use super::svg::{Anchor, LogScale, Svg};
use crate::verdict::Finding;

const BARS: f64 = 420.0;
/// More than the average width of a character in a label.
const CHARACTER: f64 = 6.5;
const MARGIN: f64 = 24.0;
const FIGURES: f64 = 80.0;
const TOP: f64 = 60.0;
const STEP: f64 = 24.0;
const BOTTOM: f64 = 40.0;
const GRID: &str = "#e3e6ea";
const BAR: &str = "#9db4dc";
const SPREAD: &str = "#5f6670";

/// A bar of the chart.
#[derive(Clone, Debug)]
pub(super) struct Bar {
    /// The case and the metric.
    pub(super) label: String,
    /// The length of the bar. A ratio that may not be claimed has no bar.
    pub(super) ratio: Finding,
}

/// Draws the bars on a logarithmic scale.
pub(super) fn bars(title: &str, bars: &[Bar]) -> String {
    let longest = bars.iter().map(|bar| bar.label.len()).max().unwrap_or(0);
    let labels = MARGIN + CHARACTER * longest as f64;
    let width = labels + BARS + FIGURES;
    let height = TOP + STEP * bars.len() as f64 + BOTTOM;
    let mut svg = Svg::new(width, height, title);
    let stable = || {
        bars.iter()
            .map(|bar| bar.ratio)
            .filter(|ratio| ratio.claim().is_some())
    };
    let all = || stable().flat_map(|ratio| [ratio.low, ratio.high]);
    let low = all().fold(1.0_f64, f64::min).max(0.001) * 0.9;

    let high = all().fold(1.0_f64, f64::max) * 1.1;
    let scale = LogScale::new(low, high, labels, width - FIGURES);
    let end = height - BOTTOM;
    for tick in scale.ticks() {
        let x = scale.place(tick);
        svg.line((x, TOP - 8.0), (x, end), GRID, 1.0);
        svg.text((x, TOP - 12.0), Anchor::Middle, &format!("{tick}x"));
    }

    let one = scale.place(1.0);
    for (index, bar) in bars.iter().enumerate() {
        let y = TOP + STEP * index as f64;
        svg.text((labels - 8.0, y + 13.0), Anchor::End, &bar.label);

        if let Some(value) = bar.ratio.claim() {
            let x = scale.place(value);
            svg.rectangle(one.min(x), y + 2.0, (x - one).abs().max(1.0), 14.0, BAR);
            svg.line(
                (scale.place(bar.ratio.low), y + 9.0),
                (scale.place(bar.ratio.high), y + 9.0),
                SPREAD,
                2.0,
            );
        }

        svg.text(
            (width - 12.0, y + 13.0),
            Anchor::End,
            &ratio(Some(bar.ratio)),
        );
    }

    svg.line((one, TOP - 8.0), (one, end), SPREAD, 1.0);
    svg.legend(&[("spread".to_owned(), SPREAD)]);
    svg.finish()
}
