//! The acknowledgements of a request for one partition, and the reasons to refuse them.

use std::ops::Range;

use dohle_model::Offset;
use dohle_protocol::ErrorCode;

/// What a member says about a record that it has acquired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum AcknowledgeType {
    /// The offset has no record for the application.
    Gap = 0,
    /// The record was processed.
    Accept = 1,
    /// The record should be delivered again.
    Release = 2,
    /// The record cannot be processed.
    Reject = 3,
    /// The member needs more time (KIP-1222).
    Renew = 4,
}

impl AcknowledgeType {
    fn from_code(code: i8) -> Option<Self> {
        [
            Self::Gap,
            Self::Accept,
            Self::Release,
            Self::Reject,
            Self::Renew,
        ]
        .get(usize::try_from(code).ok()?)
        .copied()
    }
}

/// Consecutive acknowledgements as a request has them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcknowledgementBatch {
    /// The first offset.
    pub first_offset: Offset,
    /// The last offset, inclusive.
    pub last_offset: Offset,
    /// The code of an [`AcknowledgeType`] for all offsets, or one for each.
    pub types: Vec<i8>,
}

impl AcknowledgementBatch {
    /// The ranges of offsets with the same type.
    pub(crate) fn runs(&self) -> impl Iterator<Item = (Range<i64>, AcknowledgeType)> {
        let mut next = self.first_offset.0;
        self.types.chunk_by(|a, b| a == b).filter_map(move |run| {
            let start = next;
            let end = if self.types.len() == 1 {
                self.last_offset.0
            } else {
                start + (run.len() as i64 - 1)
            };
            next = end.saturating_add(1);

            Some((start..next, AcknowledgeType::from_code(run[0])?))
        })
    }
}

/// The acknowledgements break the rules of the protocol, which is `INVALID_REQUEST`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MalformedAcknowledgements;

/// Well-formed batches in ascending order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledgements(Vec<AcknowledgementBatch>);

impl Acknowledgements {
    /// Checks the form of `batches`. `announces_renewal` is the request's `IsRenewAck`.
    ///
    /// # Errors
    /// If batches are out of order, have the wrong number of types or an unknown one, or renew without the
    /// announcement.
    pub fn new(
        batches: Vec<AcknowledgementBatch>,
        announces_renewal: bool,
    ) -> Result<Self, MalformedAcknowledgements> {
        let highest = if announces_renewal {
            AcknowledgeType::Renew
        } else {
            AcknowledgeType::Reject
        } as i8;

        let mut previous = Offset(-1);
        for AcknowledgementBatch {
            first_offset,
            last_offset,
            types,
        } in &batches
        {
            let is_in_order = previous <= *first_offset && first_offset <= last_offset;
            let has_each =
                last_offset.0.checked_sub(first_offset.0) == Some(types.len() as i64 - 1);
            if !is_in_order
                || !(types.len() == 1 || has_each)
                || types.iter().any(|code| !(0..=highest).contains(code))
            {
                return Err(MalformedAcknowledgements);
            }

            previous = *last_offset;
        }

        Ok(Self(batches))
    }

    /// Whether there are no batches.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The number of offsets with each type, by the type's code.
    #[must_use]
    pub fn counts(&self) -> [u64; 5] {
        let mut counts = [0_u64; 5];
        for (offsets, kind) in self.0.iter().flat_map(AcknowledgementBatch::runs) {
            counts[kind as usize] =
                counts[kind as usize].saturating_add(offsets.end.abs_diff(offsets.start));
        }
        counts
    }

    pub(crate) fn batches(&self) -> &[AcknowledgementBatch] {
        &self.0
    }
}

/// Why the acknowledgements for a partition were refused, all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeError {
    /// No records are in flight.
    NothingInFlight,
    /// A batch starts after the records in flight.
    FirstOffsetNotInFlight,
    /// A batch ends after the records in flight.
    LastOffsetNotInFlight,
    /// No member holds the lock of an in-flight batch, for example because it has expired.
    BatchNotAcquired,
    /// No member holds the lock of a part of an in-flight batch.
    OffsetNotAcquired,
    /// Another member holds the lock of an in-flight batch.
    BatchOfOtherMember,
    /// Another member holds the lock of a part of an in-flight batch.
    OffsetOfOtherMember,
    /// `share.renew.acknowledge.enable` is false.
    RenewalDisabled,
}

impl AcknowledgeError {
    /// The error code returned to the client.
    #[must_use]
    pub fn error_code(self) -> ErrorCode {
        match self {
            Self::FirstOffsetNotInFlight | Self::LastOffsetNotInFlight => ErrorCode::InvalidRequest,
            _ => ErrorCode::InvalidRecordState,
        }
    }

    /// The message that Kafka's clients receive.
    #[must_use]
    pub fn message(self) -> &'static str {
        match self {
            Self::NothingInFlight => {
                "Batch record not found. The request batch offsets are not found in the cache."
            }
            Self::FirstOffsetNotInFlight => {
                "Batch record not found. The first offset in request is past acquired records."
            }
            Self::LastOffsetNotInFlight => {
                "Batch record not found. The last offset in request is past acquired records."
            }
            Self::BatchNotAcquired => {
                "The batch cannot be acknowledged. The batch is not in the acquired state."
            }
            Self::OffsetNotAcquired => {
                "The offset cannot be acknowledged. The offset is not acquired."
            }
            Self::BatchOfOtherMember => "Member is not the owner of batch record",
            Self::OffsetOfOtherMember => "Member is not the owner of offset",
            Self::RenewalDisabled => "Renewing acquisition locks is not enabled for the group.",
        }
    }
}
