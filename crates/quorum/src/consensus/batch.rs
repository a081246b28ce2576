//! The payload of a metadata log entry: a batch of records.

use std::fmt;

use dohle_protocol::records::metadata::MetadataRecord;

/// Records decided by a controller. They are applied all together or not at all.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Batch {
    /// The term in which the controller made the decision. An entry with a different term ignores the batch: the
    /// controller had lost leadership in the meantime, and its decision may be based on a different image.
    pub(crate) decided_in: u64,
    /// The wall clock of that controller, in milliseconds since 1970.
    pub(crate) decided_at_ms: i64,
    /// The records, in order.
    pub(crate) records: Vec<MetadataRecord>,
}

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} records decided in term {}",
            self.records.len(),
            self.decided_in
        )
    }
}

/// What happened to an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ApplyResult {
    /// The entry's records were replayed.
    Replayed,
    /// The entry was ignored, because its controller had lost leadership.
    Ignored,
}
