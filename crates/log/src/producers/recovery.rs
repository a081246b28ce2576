//! Restores the state of a log's producers, and lost indexes of aborted transactions.
//!
//! A compacted log lacks batches and markers, so its batches alone may show a transaction as open that has ended. The
//! state therefore comes from the newest snapshot, and only the batches after it are replayed. Each segment begins with
//! a snapshot, and compaction stays before the last of them. An index is rebuilt from the state at the start of its
//! segment, which is then discarded.

use std::io;
use std::sync::Arc;

use dohle_model::Offset;
use dohle_protocol::record_batch::BatchHeader;
use dohle_protocol::transactions::TransactionMarker;
use dohle_seams::Fault;

use crate::folder::Folder;
use crate::producers::account::ProducerAccount;
use crate::producers::snapshot;
use crate::producers::state::ProducerStates;
use crate::segment::Segment;
use crate::segment::transaction_index::AbortedTransaction;

/// The restored state.
pub(crate) struct RestoredState {
    pub(crate) producers: ProducerStates,
    /// The offset of the snapshot that the state is based on.
    pub(crate) snapshot: Option<Offset>,
    /// Whether files were created or removed.
    pub(crate) names_changed: bool,
}

/// The snapshots in a log's folder.
struct Snapshots<'a> {
    folder: &'a Folder,
    /// The offsets of the snapshots, in ascending order.
    offsets: Vec<Offset>,
    names_changed: bool,
}

impl<'a> Snapshots<'a> {
    fn list(folder: &'a Folder) -> io::Result<Self> {
        Ok(Self {
            folder,
            offsets: folder.offsets_of("snapshot")?,
            names_changed: false,
        })
    }

    /// Removes the snapshots for which `is_kept` is false.
    fn keep(&mut self, is_kept: impl Fn(Offset) -> bool) -> io::Result<()> {
        for &offset in &self.offsets {
            if !is_kept(offset) {
                self.folder
                    .remove_if_there(&self.folder.file(offset, "snapshot"))?;
                self.names_changed = true;
            }
        }

        self.offsets.retain(|offset| is_kept(*offset));
        Ok(())
    }

    /// Returns the newest valid snapshot up to `end`. Removes damaged ones.
    fn newest(&mut self, end: Offset) -> io::Result<Option<(Offset, ProducerStates)>> {
        while let Some(offset) = self.offsets.iter().copied().rfind(|offset| *offset <= end) {
            let path = self.folder.file(offset, "snapshot");
            if let Some(states) = snapshot::decode(&self.folder.disk.read_to_end(&path)?) {
                return Ok(Some((offset, states)));
            }

            tracing::warn!(path = %path.display(), "removed a damaged producer snapshot");
            self.keep(|kept| kept != offset)?;
        }

        Ok(None)
    }

    /// Writes the snapshot at the start of a segment that has none, and makes it durable.
    fn add(&mut self, offset: Offset, producers: &ProducerStates) -> io::Result<()> {
        let written = snapshot::write(self.folder, offset, producers)
            .and_then(|file| file.map_or(Ok(()), |file| file.sync()));
        match written {
            // The log can be used without it, but not be compacted.
            Err(error) if Fault::of(&error) == Fault::Shortage => {
                // A part may have been written. Compaction relies on every snapshot that exists.
                self.folder
                    .remove_if_there(&self.folder.file(offset, "snapshot"))?;
            }
            other => other?,
        }

        self.names_changed = true;
        Ok(())
    }
}

/// Restores the state of the producers at `end`, which is the end of the last of `segments`. Removes the snapshots that
/// neither begin a segment nor hold the state. The batches also name the producers that have expired early, so
/// `account` limits how many of them are kept.
pub(crate) fn restore(
    folder: &Folder,
    segments: &[Arc<Segment>],
    end: Offset,
    clean_shutdown: bool,
    mut account: Option<&mut ProducerAccount>,
) -> io::Result<RestoredState> {
    let first = segments[0].base_offset();
    let mut snapshots = Snapshots::list(folder)?;

    // If there are none after a clean shutdown, Kafka assumes that no state is needed.
    let is_needed = !clean_shutdown
        || !snapshots.offsets.is_empty()
        || segments.iter().any(|segment| segment.lacks_transactions());

    // The batches after an earlier snapshot are incomplete, and those before a later one no longer exist.
    snapshots.keep(|offset| (first..=end).contains(&offset))?;
    let newest = snapshots.newest(end)?;
    let snapshot = newest.as_ref().map(|(offset, _)| *offset);

    let begins_segment = |offset: Offset| {
        segments
            .binary_search_by_key(&offset, |segment| segment.base_offset())
            .is_ok()
    };
    snapshots.keep(|offset| Some(offset) == snapshot || begins_segment(offset))?;

    if let Some(offset) = snapshot {
        rebuild_indexes(&mut snapshots, segments, offset, account.as_deref_mut())?;
    }

    let (from, mut producers) = newest.unwrap_or((first, ProducerStates::default()));
    if is_needed {
        for segment in segments {
            if segment.base_offset() > from {
                snapshots.add(segment.base_offset(), &producers)?;
            }
            replay(&mut producers, segment, from, account.as_deref_mut())?;
        }
    }

    Ok(RestoredState {
        producers,
        snapshot,
        names_changed: snapshots.names_changed,
    })
}

/// Returns the state at the base of the last of `segments`, which begin with the first of the log. Changes no file.
pub(crate) fn before_last(segments: &[Arc<Segment>]) -> io::Result<ProducerStates> {
    let mut from = segments.len();
    let mut found = None;
    while from > 0 && found.is_none() {
        from -= 1;
        found = match segments[from].read_snapshot() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            bytes => snapshot::decode(&bytes?),
        };
    }

    let mut producers = found.unwrap_or_default();
    for segment in &segments[from..segments.len() - 1] {
        replay(&mut producers, segment, segment.base_offset(), None)?;
    }

    Ok(producers)
}

/// Like [`before_last`], for an offset within the last of `segments`.
pub(crate) fn at(segments: &[Arc<Segment>], offset: Offset) -> io::Result<ProducerStates> {
    let mut producers = before_last(segments)?;
    let last = &segments[segments.len() - 1];
    if offset <= last.base_offset() {
        // The segment may be unreadable.
        return Ok(producers);
    }

    last.for_each_batch(last.base_offset(), |header, marker| {
        if header.base_offset < offset.0 {
            apply(&mut producers, header, marker);
        }
    })?;

    Ok(producers)
}

/// Rebuilds the missing indexes of the segments that begin before `end`.
fn rebuild_indexes(
    snapshots: &mut Snapshots<'_>,
    segments: &[Arc<Segment>],
    end: Offset,
    mut account: Option<&mut ProducerAccount>,
) -> io::Result<()> {
    let mut from = segments[0].base_offset();
    let mut producers = ProducerStates::default();
    let earlier = segments
        .iter()
        .take_while(|segment| segment.base_offset() < end);
    for (at, segment) in earlier.enumerate() {
        if !segment.lacks_transactions() {
            continue;
        }

        if let Some((offset, states)) = snapshots.newest(segment.base_offset())?
            && offset >= from
        {
            from = offset;
            producers = states;
        }

        for segment in &segments[..=at] {
            replay(&mut producers, segment, from, account.as_deref_mut())?;
        }

        from = segment.next_offset();
    }

    Ok(())
}

/// Updates the state with the batches of a segment from `from` on, and rebuilds its index of aborted transactions if
/// that is missing.
fn replay(
    producers: &mut ProducerStates,
    segment: &Segment,
    from: Offset,
    mut account: Option<&mut ProducerAccount>,
) -> io::Result<()> {
    if segment.next_offset() <= from {
        return Ok(());
    }

    let mut aborted = Vec::new();
    segment.for_each_batch(from, |header, marker| {
        aborted.extend(apply(producers, header, marker));

        if let Some(account) = &mut account
            && header.has_producer_id()
        {
            account.limit_replay(producers);
        }
    })?;

    if segment.lacks_transactions() {
        segment.add_aborted(&aborted);
    }

    Ok(())
}

/// Updates the state with a batch, and returns the transaction that it aborts.
pub(crate) fn apply(
    producers: &mut ProducerStates,
    header: &BatchHeader,
    marker: Option<TransactionMarker>,
) -> Option<AbortedTransaction> {
    if header.has_producer_id() {
        return producers.update(header, marker).aborted;
    }

    if header.is_producer_reset() {
        *producers = ProducerStates::default();
    }

    None
}
