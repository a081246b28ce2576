//! Prints the progress of a run now and then.

use std::time::Duration;

use dohle_client::admin::balance::Journal;
use dohle_client::admin::{counted, rounded_time};
use dohle_model::readable::size;
use tokio::time::Instant;

use super::say;

/// How often the progress is printed.
const REPORT_EVERY: Duration = Duration::from_secs(5);
/// The time without a copied byte after which the progress names the usual causes.
const STALLED_AFTER: Duration = Duration::from_secs(30);

pub(super) struct ProgressPrinter {
    /// When the bytes were first observed, and how many they were.
    first: Option<(Instant, u64)>,
    reported_at: Instant,
    /// When the finished moves or the sizes of the copies last changed, and what they are.
    advanced: (Instant, (u64, u64)),
}

impl ProgressPrinter {
    pub(super) fn new() -> Self {
        Self {
            first: None,
            reported_at: Instant::now(),
            advanced: (Instant::now(), (0, 0)),
        }
    }

    /// Notes the progress. `copied` counts towards the bytes of the plan. `arriving` is the size of the unfinished
    /// copies, which may outgrow it. `awaited` lists the brokers that moves wait for.
    pub(super) fn observe(&mut self, journal: &Journal, copied: u64, arriving: u64, awaited: &str) {
        self.first.get_or_insert((Instant::now(), copied));

        if self.advanced.1 != (journal.moves.done, arriving) {
            self.advanced = (Instant::now(), (journal.moves.done, arriving));
        }

        if self.reported_at.elapsed() >= REPORT_EVERY {
            self.report(journal, copied, awaited);
        }
    }

    pub(super) fn report(&mut self, journal: &Journal, copied: u64, awaited: &str) {
        self.reported_at = Instant::now();

        let moves = journal.moves;
        let total = journal.bytes.total;
        let mut line = format!(
            "{} of {} done, {} of {} copied",
            moves.done,
            counted(moves.total, "move"),
            size(copied),
            size(total)
        );

        let waiting = journal.running.keys().next();
        match (waiting, self.first) {
            _ if !awaited.is_empty() => {
                line += &format!(". Waiting for brokers that are down: {awaited}")
            }
            (Some((topic, index)), _) if self.advanced.0.elapsed() >= STALLED_AFTER => {
                let time = rounded_time(self.advanced.0.elapsed());
                line += &format!(
                    ". {topic}-{index} has not advanced for {time}: --throttle may be too low for its batches or its producers"
                );
            }
            (Some((topic, index)), _) if copied >= total => {
                line += &format!(
                    ". {topic}-{index} is catching up with its producers, which count towards --throttle"
                );
            }
            (Some(_), Some((at, first))) if copied > first => {
                let seconds =
                    at.elapsed().as_secs_f64() * (total - copied) as f64 / (copied - first) as f64;
                let left = Duration::try_from_secs_f64(seconds.max(2.0)).unwrap_or(Duration::MAX);
                line += &format!(", about {} left", rounded_time(left));
            }
            _ => {}
        }

        say(format!("{line}."));
    }
}
