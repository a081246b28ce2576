//! The tokens by which a cluster recognizes its own writes to the bucket. A copy of its disks knows only old ones.

use dohle_model::Uuid;
use dohle_protocol::records::metadata::{BucketRecord, MetadataRecord};

use crate::features::has_bucket_guards;
use crate::{Image, Replay, ReplayError};

/// The last two tokens. Each is stored here before it is written to the bucket, so the bucket has one of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BucketTokens {
    /// The latest token. `None` until the first one is made.
    pub current: Option<Uuid>,
    /// The token that the bucket had when the current one was made. `None` if it had no token.
    pub previous: Option<Uuid>,
}

impl BucketTokens {
    /// Whether a bucket with this token, or without one, is in a state that this cluster has left it in.
    #[must_use]
    pub fn explain(self, stored: Option<Uuid>) -> bool {
        stored == self.current || stored == self.previous
    }

    /// The record that stores the tokens.
    #[must_use]
    pub fn to_record(self) -> MetadataRecord {
        let token = self.current.unwrap_or(Uuid::ZERO);
        BucketRecord {
            token,
            previous_token: self.previous.unwrap_or(Uuid::ZERO),
        }
        .into()
    }
}

/// Reads a token from a record or a request, where zero stands for none.
#[must_use]
pub fn token_in(field: Uuid) -> Option<Uuid> {
    Some(field).filter(|token| !token.is_zero())
}

impl Image {
    /// The tokens of the bucket.
    #[must_use]
    pub fn bucket_tokens(&self) -> BucketTokens {
        self.bucket_tokens
    }
}

impl Replay {
    pub(crate) fn set_bucket_tokens(&mut self, record: &BucketRecord) -> Result<(), ReplayError> {
        if !has_bucket_guards(&self.to) {
            return Err(ReplayError::DohleVersion);
        }

        self.to.bucket_tokens = BucketTokens {
            current: token_in(record.token),
            previous: token_in(record.previous_token),
        };

        Ok(())
    }
}
