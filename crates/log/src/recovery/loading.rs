//! Loads a log from its folder. The [`Survey`] collects the evidence, the tables in [`super::fate`] decide, and the
//! [`LogLoader`] acts.
//!
//! Removals are synced before the log accepts appends: a removed segment or snapshot must not reappear next to a new
//! one.

mod epochs;
mod leftovers;
mod losses;
mod overflow;
mod segments;
mod start;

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
use crate::recovery::survey::Survey;
use crate::remote::RESTORING_FILE;
use crate::segment::Segment;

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
    let (listing, has_tidied) = leftovers::tidy(folder)?;
    let mut loader = LogLoader {
        folder,
        options,
        survey: Survey::of(folder, options, listing, &stored_damage)?,
        needs_folder_sync: has_tidied,
        mended: BTreeSet::new(),
        recovered_epochs: Vec::new(),
        damage: stored_damage.clone(),
    };

    loader.replace_missing_segments()?;
    loader.remove_orphaned_indexes()?;
    sequence_repair::repair_log(&options.topic_partition, folder)?;

    let mut segments = loader.open_segments()?;
    let start = loader.settle_start(&mut segments)?;
    let log_end_offset = segments[segments.len() - 1].next_offset();
    let offsets = start.offset..log_end_offset;

    let mut epochs = loader.read_epochs()?;
    let stored_last_epoch = epochs.at(log_end_offset.plus(-1));
    loader.complete_epochs(&mut epochs, &segments, offsets.clone())?;
    if start.is_new_log && !epochs.is_empty() {
        epochs.clear()?;
    }

    loader.note_lost_end(log_end_offset);
    if !loader.damage.is_empty() {
        loader.confirm_holes(&segments, &epochs, offsets)?;
    }

    let restored = producers::recovery::restore(
        folder,
        &segments,
        log_end_offset,
        options.clean_shutdown,
        account.as_deref_mut(),
    )?;
    loader.needs_folder_sync |= restored.names_changed;
    loader.sync_mended(&segments)?;

    let mut producers = restored.producers;
    producers.expire(options.now_ms, options.producer_id_expiration_ms);
    if let Some(account) = account {
        account.finish_replay(&mut producers);
    }

    if loader.needs_folder_sync {
        folder.sync()?;
    }

    let has_mended = !loader.mended.is_empty();
    let has_new_damage = !loader.damage.has_same_entries(&stored_damage);
    let is_listed = loader
        .survey
        .lists_segments_of(segments[0].base_offset(), log_end_offset);

    Ok(LoadedLog {
        segments,
        epochs,
        stored_last_epoch,
        producers,
        log_start_offset: start.offset,
        log_end_offset,
        is_intact: restored.snapshot == Some(log_end_offset)
            && !restored.names_changed
            && !has_mended,
        // A process that did not close the log may have ended before it synced them.
        names_changed: (start.is_new_log || !options.clean_shutdown) && !loader.needs_folder_sync,
        has_start_file: start.has_file,
        is_half_restored: loader.survey.has_file(RESTORING_FILE),
        damage: loader.damage,
        has_new_damage,
        has_stale_segments: !is_listed || has_new_damage || has_mended,
    })
}

/// Changes the files of a log at a start, and remembers what the later steps need to know about that.
struct LogLoader<'a> {
    folder: &'a Arc<Folder>,
    options: &'a OpenOptions,
    survey: Survey<'a>,
    /// Whether files were removed, renamed or replaced.
    needs_folder_sync: bool,
    /// The segments that had been synced, and whose indexes were rebuilt.
    mended: BTreeSet<Offset>,
    /// The epochs found in the batches that were read.
    recovered_epochs: Vec<(i32, i64)>,
    damage: KnownDamage,
}

impl LogLoader<'_> {
    fn remove_segment(&mut self, base_offset: Offset) -> io::Result<()> {
        self.needs_folder_sync = true;
        self.folder.remove_segment(base_offset)
    }

    /// Syncs the sealed segments that were mended, because the next start trusts them again, also after a power loss.
    fn sync_mended(&mut self, segments: &[Arc<Segment>]) -> io::Result<()> {
        let (_, sealed) = segments.split_last().expect("there is one at least");

        for segment in sealed {
            if self.mended.contains(&segment.base_offset()) {
                for file in &files_of_sealed(self.folder, segment)? {
                    file.sync()?;
                }
                segment.set_durable();
                self.needs_folder_sync = true;
            }
        }

        Ok(())
    }
}
