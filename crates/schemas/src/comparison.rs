//! What the comparisons of all formats have in common.

use crate::limits::{DEPTH_MAX, STEPS_MAX};

/// A reason why a reader's schema cannot read all that a writer's schema allows.
///
/// Either of them may be the newer one, so the sentences say "the reader" and "the writer".
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Incompatibility {
    /// The kind, such as `READER_FIELD_MISSING_DEFAULT_VALUE`. Scripts look for these words in Confluent's messages.
    pub kind: &'static str,
    /// The field or the type, by its names, such as `Order.customer.email`.
    pub path: String,
    /// A sentence that says what is wrong.
    pub problem: String,
    /// A sentence that says how to mend it.
    pub remedy: String,
}

impl Incompatibility {
    /// The kind of a change that Confluent accepts, although a reader then gets other values than were written.
    pub const VALUE_CHANGED: &str = "VALUE_CHANGED";
}

/// A comparison has reached a limit, and has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "comparing the schemas takes more than {STEPS_MAX} steps beyond one for each byte, or more than {DEPTH_MAX} levels"
)]
pub struct TooComplex;

/// The steps that the comparisons of one request have left.
#[derive(Debug)]
pub struct Effort {
    steps_left: u64,
}

impl Default for Effort {
    fn default() -> Self {
        Self {
            steps_left: STEPS_MAX,
        }
    }
}

impl Effort {
    /// Allows a further step for each byte of a schema that is compared, so that a long history of large schemas fits.
    pub fn allow_for(&mut self, size_bytes: usize) {
        self.steps_left = self.steps_left.saturating_add(size_bytes as u64);
    }

    /// Counts a step at a depth of recursion.
    pub(crate) fn step(&mut self, depth: usize) -> Result<(), TooComplex> {
        if depth > DEPTH_MAX {
            return Err(TooComplex);
        }

        self.steps_left = self.steps_left.checked_sub(1).ok_or(TooComplex)?;
        Ok(())
    }
}
