//! Shows the progress of a run and the estimated time left on standard error.

use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

/// The progress of a run.
#[derive(Debug)]
pub(crate) struct Progress {
    began: Instant,
    /// Estimated duration of all steps, and of the completed ones, in seconds.
    estimated: f64,
    done: f64,
    in_place: bool,
}

impl Progress {
    /// Starts a run with an estimated duration in seconds.
    pub(crate) fn new(estimated: f64) -> Self {
        Self {
            began: Instant::now(),
            estimated,
            done: 0.0,
            in_place: std::io::stderr().is_terminal(),
        }
    }

    /// Shows the next step.
    pub(crate) fn show(&self, step: &str) {
        let line = format!(
            "[{:3.0} %, {} left] {step}",
            self.share() * 100.0,
            shown(self.left())
        );

        // Progress messages are optional, so errors are ignored.
        let _ = if self.in_place {
            write!(std::io::stderr(), "\r\x1b[K{line}")
        } else {
            writeln!(std::io::stderr(), "{line}")
        };
    }

    /// Marks a step as done, given its estimated duration in seconds.
    pub(crate) fn advance(&mut self, estimated: f64) {
        self.done += estimated;
    }

    /// Adds a step that was not planned to the estimate, given its estimated duration in seconds.
    pub(crate) fn add(&mut self, estimated: f64) {
        self.estimated += estimated;
    }

    /// The expected duration of the planned steps that are left.
    pub(crate) fn left(&self) -> Duration {
        left(self.began.elapsed(), self.done, self.estimated)
    }

    /// Prints a permanent message.
    pub(crate) fn note(&self, text: &str) {
        let clear = if self.in_place { "\r\x1b[K" } else { "" };
        let _ = writeln!(std::io::stderr(), "{clear}{text}");
    }

    /// The time since the start of the run.
    pub(crate) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Clears the progress line.
    pub(crate) fn finish(&self) {
        if self.in_place {
            let _ = write!(std::io::stderr(), "\r\x1b[K");
        }
    }

    fn share(&self) -> f64 {
        if self.estimated > 0.0 {
            (self.done / self.estimated).min(1.0)
        } else {
            0.0
        }
    }
}

/// The remaining time: what is left of the estimate, corrected by its accuracy so far.
fn left(elapsed: Duration, done: f64, estimated: f64) -> Duration {
    /// Weight of the initial estimate in seconds, which keeps the first steps from skewing the result.
    const TRUST: f64 = 30.0;
    let pace = (elapsed.as_secs_f64() + TRUST) / (done + TRUST);
    Duration::from_secs_f64(((estimated - done) * pace).max(0.0))
}

fn shown(left: Duration) -> String {
    match left.as_secs() {
        seconds @ 0..100 => format!("{seconds} s"),
        seconds => format!("{} min", seconds.div_ceil(60)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn estimate_adapts_to_the_duration_of_completed_steps() {
        let seconds = Duration::from_secs;
        assert_eq!(left(seconds(0), 0.0, 600.0), seconds(600));
        assert_eq!(
            left(seconds(330), 150.0, 600.0),
            seconds(900),
            "the steps take twice as long as estimated"
        );
        assert_eq!(left(seconds(100), 600.0, 600.0), seconds(0));
        assert_eq!(
            (shown(seconds(99)), shown(seconds(121))),
            ("99 s".to_owned(), "3 min".to_owned())
        );
    }
}
