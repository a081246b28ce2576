//! The codes of the field `Cause` in responses to DescribeClients.

use std::fmt;

/// The rule that a produced batch has broken. The discriminant is the code on the wire. It is displayed as a clause
/// about the batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
pub enum RefusalCause {
    /// The batch is corrupt or malformed, or has broken a rule of a later release.
    Invalid = 0,
    /// The batch exceeds `max.message.bytes`.
    Size = 1,
    /// The batch exceeds `segment.bytes`.
    SegmentSize = 2,
    /// A record exceeds `max.decompressed.message.bytes`.
    RecordSize = 3,
    /// The records of the batch together take too many bytes after their decompression.
    Expansion = 4,
    /// A record for a compacted topic has no key.
    MissingKey = 5,
    /// A timestamp is too far from the broker's time.
    Timestamp = 6,
}

impl RefusalCause {
    /// The code on the wire.
    #[must_use]
    pub const fn code(self) -> i8 {
        self as i8
    }

    /// The cause with this code, or [`Self::Invalid`].
    #[must_use]
    pub fn from_code(code: i8) -> Self {
        let known = [
            Self::Size,
            Self::SegmentSize,
            Self::RecordSize,
            Self::Expansion,
            Self::MissingKey,
            Self::Timestamp,
        ];

        known
            .into_iter()
            .find(|cause| cause.code() == code)
            .unwrap_or(Self::Invalid)
    }

    /// What cures the refusal, in whole sentences.
    #[must_use]
    pub fn remedy(self) -> &'static str {
        match self {
            Self::Invalid => {
                "Check the client's version, and anything between it and the broker. The log has the details."
            }
            Self::Size => {
                "Raise the topic's max.message.bytes, or send smaller records and batches."
            }
            Self::SegmentSize => {
                "Raise the topic's segment.bytes, or send smaller records and batches."
            }
            Self::RecordSize => "Raise max.decompressed.message.bytes, or send smaller records.",
            Self::Expansion => "Lower the producer's batch.size, or send smaller records.",
            Self::MissingKey => {
                "Give each record a key, or set the topic's cleanup.policy to delete."
            }
            Self::Timestamp => {
                "Check the producer's clock, and that it counts milliseconds. Otherwise raise the topic's \
                 message.timestamp.after.max.ms or message.timestamp.before.max.ms."
            }
        }
    }
}

impl fmt::Display for RefusalCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Invalid => "the batch is not valid",
            Self::Size => "the batch is larger than max.message.bytes",
            Self::SegmentSize => "the batch is larger than segment.bytes",
            Self::RecordSize => "a record is larger than max.decompressed.message.bytes",
            Self::Expansion => "the batch is too large after its decompression",
            Self::MissingKey => "the topic is compacted, and a record has no key",
            Self::Timestamp => "a timestamp is too far from the broker's time",
        })
    }
}
