//! The result of a run as one HTML page: the verdict, a plot of each measure, and the rounds.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};

use crate::faults::Kind;
use crate::growth::Series;
use crate::say;

const WIDTH: f64 = 900.0;
const HEIGHT: f64 = 150.0;
/// People who confuse red and green can tell these apart.
const COLOURS: [&str; 5] = ["#0072b2", "#e69f00", "#009e73", "#cc79a7", "#000000"];
const STYLE: &str = "body { font-family: sans-serif; max-width: 1000px; margin: auto } pre { white-space: pre-wrap } \
                     svg { font-size: 12px } td, th { padding: 0 1em; text-align: left } h2 { font-size: 1em }";

/// A fault and the recovery from it. The times are seconds since the start.
pub(crate) struct Round {
    pub(crate) kind: Kind,
    pub(crate) details: String,
    pub(crate) began: f64,
    pub(crate) healed: f64,
    pub(crate) audited: f64,
}

/// What is known so far.
pub(crate) struct Page {
    pub(crate) file: PathBuf,
    pub(crate) verdict: String,
    pub(crate) rounds: Vec<Round>,
    seed: u64,
    notes: Vec<String>,
}

impl Page {
    pub(crate) fn new(seed: u64, file: PathBuf) -> Self {
        Self {
            file,
            verdict: "not finished".to_owned(),
            rounds: Vec::new(),
            seed,
            notes: Vec::new(),
        }
    }

    /// Prints a remark about what the run covers, and keeps it for the page.
    pub(crate) fn note(&mut self, note: String) {
        say(&note);
        self.notes.push(note);
    }

    /// Writes the page again.
    pub(crate) fn write(&self, series: &[Series]) -> Result<()> {
        let mut measures: Vec<&str> = series.iter().map(|it| it.measure).collect();
        measures.sort_unstable();
        measures.dedup();

        let end = series
            .iter()
            .flat_map(|it| it.samples.last())
            .map(|(at, _)| *at)
            .fold(1.0, f64::max);
        let plot = |measure: &&str| {
            self.plot(
                measure,
                series.iter().filter(|it| it.measure == *measure).collect(),
                end,
            )
        };

        let row = |Round {
                       kind,
                       details,
                       began,
                       healed,
                       audited,
                   }: &Round| {
            format!(
                "<tr><td>{began:.0} s<td>{kind}<td>{}<td>{:.0} s\n",
                escaped(details),
                audited - healed
            )
        };

        let page = format!(
            "<!doctype html>\n<html lang=en><meta charset=utf-8><title>Soak {seed}</title><style>{STYLE}</style>\n\
             <h1>Soak with seed {seed}</h1><pre>{}</pre><pre>{}</pre>\n\
             <p>Grey bands are faults. The growth of dashed lines is not judged.\n{}\
             <h2>Rounds</h2><table><tr><th>Start<th>Fault<th>Details<th>Recovery and audit\n{}</table></html>\n",
            escaped(&self.verdict),
            escaped(&self.notes.join("\n")),
            measures.iter().map(plot).collect::<String>(),
            self.rounds.iter().map(row).collect::<String>(),
            seed = self.seed,
        );

        fs::write(&self.file, page).with_context(|| format!("write {}", self.file.display()))
    }

    /// Both axes begin at zero. `end` is the last time in seconds.
    fn plot(&self, measure: &str, series: Vec<&Series>, end: f64) -> String {
        let top = series
            .iter()
            .flat_map(|it| &it.samples)
            .map(|(_, value)| *value)
            .fold(1.0, f64::max)
            .ceil();

        let x = |at: f64| at / end * WIDTH;
        let y = |value: f64| HEIGHT - value / top * HEIGHT;
        let mut legend = String::new();

        let mut shapes = String::new();
        for Round {
            kind,
            details,
            began,
            healed,
            ..
        } in &self.rounds
        {
            let left = x(*began);
            let width = x(healed - began).max(1.0);
            let details = escaped(details);
            shapes += &format!(
                "<rect x='{left:.1}' width='{width:.1}' height='{HEIGHT}' fill='#eee'><title>{kind}: {details}</title></rect>"
            );
        }

        for step in [0.0, 0.25, 0.5, 0.75, 1.0] {
            let across = step * WIDTH;
            let up = y(step * top);
            let value = step * top;
            let minutes = step * end / 60.0;
            shapes += &format!(
                "<path d='M0 {up}H{WIDTH}' stroke='#ccc'/><text x='-6' y='{up}' dy='4' text-anchor='end'>{value}</text>\
                 <text x='{across}' y='{HEIGHT}' dy='18' text-anchor='middle'>{minutes:.1} min</text>"
            );
        }

        for (series, colour) in series.into_iter().zip(COLOURS) {
            let points: Vec<_> = series
                .samples
                .iter()
                .map(|(at, it)| format!("{:.1},{:.1}", x(*at), y(*it)))
                .collect();
            let points = points.join(" ");

            let dashes = if series.slack.is_some() {
                "none"
            } else {
                "4 2"
            };
            shapes += &format!(
                "<polyline points='{points}' fill='none' stroke='{colour}' stroke-dasharray='{dashes}'/>"
            );
            legend += &format!(" <span style='color: {colour}'>■</span> {}", series.subject);
        }

        let view = format!("-60 -10 {} {}", WIDTH + 100.0, HEIGHT + 35.0);
        format!(
            "<h2>{measure}</h2>{legend}<svg viewBox='{view}' role=img aria-label='{measure}'>{shapes}</svg>\n"
        )
    }
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}
