//! The codes of the field `Cause` in responses to DescribeShareGroupHealth.

/// Why a share partition delivers no further record. The discriminant is the code on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
pub enum BlockingCause {
    /// The oldest record of the share partition is unfinished. Earlier releases know no other cause.
    Record = 0,
    /// Records wait for their dead letters to be written.
    DeadLetters = 1,
    /// Too many records wait for the end of their retry delays.
    Pauses = 2,
}

impl BlockingCause {
    /// The code on the wire.
    #[must_use]
    pub const fn code(self) -> i8 {
        self as i8
    }

    /// The cause with this code. One of a later release counts as [`Self::Record`].
    #[must_use]
    pub fn from_code(code: i8) -> Self {
        [Self::DeadLetters, Self::Pauses]
            .into_iter()
            .find(|cause| cause.code() == code)
            .unwrap_or(Self::Record)
    }

    /// What cures this cause, in whole sentences.
    #[must_use]
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Record => {
                "If this lasts, find the member that holds the record. The group goes on once it is accepted or rejected."
            }
            Self::DeadLetters => {
                "Bring the replicas of the dead-letter topic back, or change the group's errors.deadletterqueue.topic.name."
            }
            Self::Pauses => {
                "Cure what makes the jobs fail. A lower share.retry.backoff.ms ends the running delays sooner."
            }
        }
    }
}
