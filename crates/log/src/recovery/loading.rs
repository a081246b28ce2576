//! Loads a log from its folder: completes or reverts unfinished work of an earlier run, opens trusted segments and
//! recovers the others.
//!
//! Removals are synced before the log accepts appends: a removed segment or snapshot must not reappear next to a new
//! one.

mod epochs;
mod leftovers;
mod losses;
mod overflow;
mod segments;

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use dohle_model::{LeaderEpoch, Offset};

use crate::damage::KnownDamage;
use crate::flush::files_of_sealed;
use crate::folder::Folder;
use crate::leader_epochs::LeaderEpochs;
use crate::open_options::OpenOptions;
use crate::producers;
use crate::producers::account::ProducerAccount;
use crate::producers::sequence_repair;
use crate::producers::state::ProducerStates;
use crate::recovery::segment_checkpoint::{self, SyncedSegment};
use crate::remote::{START_FILE, read_start, rebuild_start};
use crate::segment::Segment;
use crate::set_aside::damaged_tails;

/// A loaded log, ready for appends.
#[derive(Debug)]
pub(crate) struct LoadedLog {
    /// The segments in ascending order. The last one is active.
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) epochs: LeaderEpochs,
    /// The epoch that the file of the epochs had for the last record.
    pub(crate) stored_last_epoch: Option<LeaderEpoch>,
    pub(crate) producers: ProducerStates,
    pub(crate) log_start_offset: Offset,
    pub(crate) log_end_offset: Offset,
    /// Whether the files are those of a clean close, with a producer snapshot at the log end offset. Repaired ones are
    /// not durable.
    pub(crate) is_intact: bool,
    /// Whether the folder has unsynced changes to names.
    pub(crate) names_changed: bool,
    /// Whether the log may begin before its first segment.
    pub(crate) has_start_file: bool,
    pub(crate) is_half_restored: bool,
    pub(crate) damage: KnownDamage,
    /// Whether the damage differs from that in its file.
    pub(crate) has_new_damage: bool,
    /// Whether `segment-checkpoint` has to be written again.
    pub(crate) has_stale_segments: bool,
}

/// Loads the log in `folder`. The cost depends on the amount of data written since the recovery point. After a clean
/// shutdown, almost nothing is read.
pub(crate) fn load(
    folder: &Arc<Folder>,
    options: &OpenOptions,
    mut account: Option<&mut ProducerAccount>,
) -> io::Result<LoadedLog> {
    let stored_damage = KnownDamage::read(folder)?;
    let holes_end = stored_damage.holes().map(|hole| hole.offsets.end).max();
    let mut loading = LogLoader {
        folder,
        options,
        removed: false,
        repaired: BTreeSet::new(),
        recovered_epochs: Vec::new(),
        with_aborted: BTreeSet::new(),
        has_start_file: false,
        is_half_restored: false,
        synced: if options.has_current_segments {
            segment_checkpoint::read(folder)?
        } else {
            Vec::new()
        },
        emptied: Vec::new(),
        known_holes_end: holes_end.unwrap_or(Offset(0)),
        damage: stored_damage.clone(),
    };

    loading.tidy()?;
    sequence_repair::repair_log(&options.topic_partition, folder)?;

    let mut segments = loading.open_segments()?;
    let mut created = false;

    let start = loading.stored_start(&segments)?;
    let last_end = segments.last().map(|last| last.next_offset());
    if last_end.is_none_or(|end| end < start) {
        // The log is empty, or ends before the first readable offset. Start at that offset.
        for segment in segments.drain(..) {
            // These records count as deleted, but the checkpoint may be what is damaged.
            if let Some(tail) = damaged_tails::rename_segment(folder, segment.base_offset())? {
                tail.report(&options.topic_partition);
            }
            loading.remove_segment(segment.base_offset())?;
        }

        if std::mem::take(&mut loading.has_start_file) {
            loading.remove_named(START_FILE)?;
        }

        let reserve = options.reserve_bytes();
        let fresh = Segment::create(
            folder,
            start,
            options.index_bytes(),
            reserve,
            options.now_ms,
        )?;

        segments.push(Arc::new(fresh));
        created = true;
    }

    let log_start_offset = if loading.has_start_file {
        start
    } else {
        segments[0].base_offset().max(start)
    };
    let log_end_offset = segments[segments.len() - 1].next_offset();

    let mut epochs = loading.read_epochs()?;
    let stored_last_epoch = epochs.at(log_end_offset.plus(-1));
    loading.complete_epochs(&mut epochs, &segments, log_start_offset..log_end_offset)?;
    if created && !epochs.is_empty() {
        epochs.clear()?;
    }

    loading.note_lost_end(log_end_offset);

    if !loading.damage.is_empty() {
        loading.confirm_holes(&segments, &epochs, log_start_offset..log_end_offset)?;
    }

    let restored = producers::recovery::restore(
        folder,
        &segments,
        log_end_offset,
        options.clean_shutdown,
        account.as_deref_mut(),
    )?;

    // The next start trusts these again, also after a power loss.
    let (_, sealed) = segments.split_last().expect("there is one at least");
    for segment in sealed {
        if loading.repaired.contains(&segment.base_offset()) {
            for file in &files_of_sealed(folder, segment)? {
                file.sync()?;
            }
            segment.set_durable();
            loading.removed = true;
        }
    }

    let mut producers = restored.producers;
    producers.expire(options.now_ms, options.producer_id_expiration_ms);

    if let Some(account) = account {
        account.finish_replay(&mut producers);
    }

    loading.removed |= restored.names_changed;
    if loading.removed {
        folder.sync()?;
    }

    let has_new_damage = !loading.damage.has_same_entries(&stored_damage);
    let lists_first = loading
        .synced
        .first()
        .is_some_and(|first| first.base_offset == segments[0].base_offset());
    let lists_beyond_end = loading
        .synced
        .last()
        .is_some_and(|last| last.next_offset > log_end_offset);

    Ok(LoadedLog {
        has_stale_segments: !lists_first
            || lists_beyond_end
            || has_new_damage
            || !loading.repaired.is_empty(),
        has_new_damage,
        damage: loading.damage,
        segments,
        epochs,
        stored_last_epoch,
        producers,
        log_start_offset,
        log_end_offset,
        is_intact: restored.snapshot == Some(log_end_offset)
            && !restored.names_changed
            && loading.repaired.is_empty(),
        // A process that did not close the log may have ended before it synced them.
        names_changed: (created || !options.clean_shutdown) && !loading.removed,
        has_start_file: loading.has_start_file,
        is_half_restored: loading.is_half_restored,
    })
}

struct LogLoader<'a> {
    folder: &'a Arc<Folder>,
    options: &'a OpenOptions,
    /// Whether files were removed, renamed or replaced, so that the folder must be synced.
    removed: bool,
    /// The segments below the recovery point whose indexes were rebuilt.
    repaired: BTreeSet<Offset>,
    /// The epochs found in batches after the recovery point.
    recovered_epochs: Vec<(i32, i64)>,
    /// The segments with an index of aborted transactions.
    with_aborted: BTreeSet<Offset>,
    has_start_file: bool,
    is_half_restored: bool,
    /// The content of `segment-checkpoint`, if it counts.
    synced: Vec<SyncedSegment>,
    /// The empty segments that stand for missing ones.
    emptied: Vec<Offset>,
    /// The end of the last hole that an earlier run has found.
    known_holes_end: Offset,
    damage: KnownDamage,
}

impl LogLoader<'_> {
    /// The log start offset according to the checkpoint and, in a tiered log, the folder.
    fn stored_start(&mut self, segments: &[Arc<Segment>]) -> io::Result<Offset> {
        if self.options.config.remote_storage_enable
            && let Some(first) = segments.first()
        {
            self.has_start_file =
                self.has_start_file || rebuild_start(self.folder, first.base_offset())?;
        }

        let checkpoint = self.options.log_start_offset;
        if self.options.clean_shutdown
            && let Some(log_end_offset) = segments.last().map(|last| last.next_offset())
            && log_end_offset == self.options.recovery_point
            && log_end_offset < checkpoint
        {
            // No record has been lost, so the log has never reached that offset.
            tracing::warn!(
                topic_partition = %self.options.topic_partition,
                %checkpoint,
                %log_end_offset,
                "ignored a damaged log start offset; records that were deleted on request may be readable again"
            );

            return if self.has_start_file {
                read_start(self.folder)
            } else {
                Ok(Offset(0))
            };
        }

        if !self.has_start_file {
            return Ok(checkpoint);
        }

        // A checkpoint beyond the end may be damaged, and would make a leader delete all remote records.
        let is_credible = segments
            .last()
            .is_some_and(|last| checkpoint <= last.next_offset());
        Ok(read_start(self.folder)?.max(if is_credible { checkpoint } else { Offset(0) }))
    }

    fn remove_named(&mut self, name: &str) -> io::Result<()> {
        self.removed = true;
        self.folder.remove_if_there(&self.folder.path.join(name))
    }

    fn remove_segment(&mut self, base_offset: Offset) -> io::Result<()> {
        self.removed = true;
        self.folder.remove_segment(base_offset)
    }
}
