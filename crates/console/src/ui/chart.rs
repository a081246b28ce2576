//! Line charts of the last hour, as SVG that stretches to any width. The labels are HTML, so that they do not stretch.

use std::fmt::Write;
use std::time::Duration;

use dohle_model::readable::rounded_time;
use maud::{Markup, Render, html};

use super::values::{bytes_text, compact_text, time_text};

const MINUTE_MS: i64 = 60_000;
/// The time axis has four parts of whole minutes, as short as the points allow.
const QUARTER_MINUTES_MAX: i64 = 15;
/// The size of the drawing in its own coordinates.
const WIDTH: f64 = 1000.0;
const HEIGHT: f64 = 200.0;
/// The number of strips that have a tooltip.
const STRIPS: i64 = 40;
/// A line is interrupted where its points are further apart, because nothing is known about that time.
const GAP_MIN_MS: i64 = 150_000;

/// What the values of a chart measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    BytesPerSecond,
    PerSecond,
    Count,
    Seconds,
}

impl Unit {
    fn text(self, value: f64) -> String {
        match self {
            Self::BytesPerSecond => format!("{}/s", bytes_text(value)),
            Self::PerSecond => format!("{}/s", compact_text(value)),
            Self::Count => compact_text(value),
            Self::Seconds => rounded_time(Duration::try_from_secs_f64(value).unwrap_or_default()),
        }
    }

    /// Returns a round value, at least `highest`, whose half is round, too.
    fn axis_top(self, highest: f64) -> f64 {
        let of_clock = [
            20.0, 40.0, 60.0, 120.0, 240.0, 600.0, 1200.0, 2400.0, 3600.0, 7200.0, 14_400.0,
            43_200.0, 86_400.0,
        ];

        let decimal = |least: f64| {
            let power = 10_f64.powf(least.max(2.0).log10().floor());
            let steps = [2.0, 4.0, 6.0, 8.0].map(|step| step * power);
            steps
                .into_iter()
                .find(|top| *top >= least)
                .unwrap_or(10.0 * power)
        };

        if self == Self::Seconds && highest > 10.0 {
            return of_clock
                .into_iter()
                .find(|top| *top >= highest)
                .unwrap_or_else(|| decimal(highest / 86_400.0) * 86_400.0);
        }

        decimal(highest)
    }
}

/// One line of a chart.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Series {
    pub(crate) label: String,
    /// Milliseconds since 1970 with a value that is not negative, oldest first.
    pub(crate) points: Vec<(i64, f64)>,
}

/// A chart of up to five series, in a box of its own. Its legend has the latest values.
#[derive(Clone, Debug)]
pub(crate) struct Chart<'a> {
    pub(crate) title: &'a str,
    /// A remark next to the title, such as "since 12:05 UTC". May be empty.
    pub(crate) remark: &'a str,
    pub(crate) unit: Unit,
    pub(crate) series: Vec<Series>,
    /// The right end of the time axis, in milliseconds since 1970.
    pub(crate) now_ms: i64,
}

/// Maps times and values to the drawing.
struct Axes {
    start_ms: i64,
    span_ms: i64,
    top: f64,
}

impl Axes {
    fn x(&self, time_ms: i64) -> f64 {
        ((time_ms - self.start_ms) as f64 / self.span_ms as f64 * WIDTH).min(WIDTH)
    }

    fn y(&self, value: f64) -> f64 {
        HEIGHT - value / self.top * HEIGHT
    }

    /// Returns the paths of the line and of the area below it.
    fn paths(&self, points: &[(i64, f64)]) -> (String, String) {
        let mut line = String::new();
        let mut area = String::new();
        let shown = &points[points.partition_point(|(time_ms, _)| *time_ms < self.start_ms)..];
        for run in shown.chunk_by(|earlier, later| later.0 - earlier.0 < GAP_MIN_MS) {
            let mut corners = String::new();
            for (time_ms, value) in run {
                let _ = write!(corners, " {:.1},{:.1}", self.x(*time_ms), self.y(*value));
            }

            // "h0" makes a dot of a single point.
            let _ = write!(line, "M{corners}h0");
            let _ = write!(area, "M{:.1},{HEIGHT}{corners}V{HEIGHT}Z", self.x(run[0].0));
        }

        (line, area)
    }
}

impl Chart<'_> {
    fn axes(&self) -> Axes {
        let points = || self.series.iter().flat_map(|series| &series.points);
        let oldest_ms = points()
            .map(|(time_ms, _)| *time_ms)
            .min()
            .unwrap_or(self.now_ms);
        let span_ms = ((self.now_ms - oldest_ms) / (4 * MINUTE_MS) + 1)
            .clamp(1, QUARTER_MINUTES_MAX)
            * 4
            * MINUTE_MS;
        let start_ms = self.now_ms - span_ms;
        let highest = points()
            .filter(|(time_ms, _)| *time_ms >= start_ms)
            .map(|(_, value)| *value)
            .fold(0.0, f64::max);

        Axes {
            start_ms,
            span_ms,
            top: self.unit.axis_top(highest),
        }
    }

    /// Describes the highest point of each series within a time, or returns `None` if there is no point.
    fn tooltip(&self, from_ms: i64, until_ms: i64) -> Option<String> {
        let mut text = String::new();
        for series in &self.series {
            let within = series
                .points
                .iter()
                .filter(|(time_ms, _)| (from_ms + 1..=until_ms).contains(time_ms));
            if let Some(highest) = within.map(|(_, value)| *value).reduce(f64::max) {
                let _ = write!(text, "\n{}: {}", series.label, self.unit.text(highest));
            }
        }

        (!text.is_empty()).then(|| time_text(until_ms, "%H:%M:%S UTC") + &text)
    }

    fn plot(&self) -> Markup {
        let axes = self.axes();
        let minutes = axes.span_ms / MINUTE_MS;
        let strip_ms = axes.span_ms / STRIPS;
        let description = format!(
            "{} in the last {minutes} minutes, up to {}",
            self.title,
            self.unit.text(axes.top)
        );

        html! {
            div.plot {
                div.values aria-hidden="true" { @for share in [1.0, 0.5, 0.0] { span { (self.unit.text(axes.top * share)) } } }
                svg viewBox={ "0 0 " (WIDTH) " " (HEIGHT) } preserveAspectRatio="none" role="img" aria-label=(description) {
                    path.grid d={ @for y in [0.0, HEIGHT / 2.0, HEIGHT] { "M0," (y) "H" (WIDTH) } } {}
                    @for (index, series) in self.series.iter().enumerate().rev() {
                        @let (line, area) = axes.paths(&series.points);
                        g class={ "series-" (index) } { path.area d=(area) {} path.line d=(line) {} }
                    }
                    @for from_ms in (0..STRIPS).map(|strip| axes.start_ms + strip * strip_ms) {
                        @if let Some(text) = self.tooltip(from_ms, from_ms + strip_ms) {
                            rect x=(axes.x(from_ms).round()) width=(WIDTH / STRIPS as f64) height=(HEIGHT) { title { (text) } }
                        }
                    }
                }
                div.times aria-hidden="true" {
                    @for quarters in [4, 3, 2, 1] { span { "−" (minutes * quarters / 4) " min" } }
                    span { "now" }
                }
            }
        }
    }
}

impl Render for Chart<'_> {
    fn render(&self) -> Markup {
        html! {
            section.panel.chart {
                div.panel-head { h2 { (self.title) } span.muted { (self.remark) } }
                (self.plot())
                ul.legend {
                    @for (index, series) in self.series.iter().enumerate() {
                        @if let Some((_, latest)) = series.points.last() {
                            li class={ "series-" (index) } { (super::name(&series.label)) strong { (self.unit.text(*latest)) } }
                        }
                    }
                    @if self.series.iter().all(|series| series.points.is_empty()) { li.none { "Nothing has been measured yet." } }
                }
            }
        }
    }
}
