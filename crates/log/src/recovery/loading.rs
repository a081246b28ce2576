//! Loads a log from its folder: completes or reverts unfinished work of an earlier run, opens trusted segments and
//! recovers the others.
//!
//! Removals are synced before the log accepts appends: a removed segment or snapshot must not reappear next to a new
//! one.

mod losses;

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::record_batch::{BatchHeader, crc_is_right};
use dohle_protocol::record_filter::without_records;
use dohle_seams::OpenMode;

use crate::damage::KnownDamage;
use crate::damage::check::report_corrupt;
use crate::flush::files_of_sealed;
use crate::folder::{
    CLEANED_SUFFIX, COMPACTED_SUFFIXES, DELETED_SUFFIX, Folder, SWAP_SUFFIX, base_offset_of,
};
use crate::gaps::{GapAfterSegment, is_beyond_index};
use crate::leader_epochs::LeaderEpochs;
use crate::open_options::OpenOptions;
use crate::producers;
use crate::producers::account::ProducerAccount;
use crate::producers::sequence_repair;
use crate::producers::state::ProducerStates;
use crate::recovery::segment_checkpoint::{self, SyncedSegment};
use crate::remote::{RESTORING_FILE, START_FILE, read_start, rebuild_start};
use crate::replacement::RESYNC_FOLDER;
use crate::segment::batch_walk::{BatchWalk, LOOKUP_BYTES, SWEEP_BYTES};
use crate::segment::index::SegmentIndex;
use crate::segment::{RELATIVE_MAX, RecoveryResult, Segment};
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
    /// Completes or reverts unfinished work of an earlier run.
    fn tidy(&mut self) -> io::Result<()> {
        let entries = self.folder.disk.list(&self.folder.path)?;
        self.has_start_file = entries.iter().any(|entry| entry.name == START_FILE);
        self.is_half_restored = entries.iter().any(|entry| entry.name == RESTORING_FILE);
        self.with_aborted = entries
            .iter()
            .filter_map(|entry| base_offset_of(&entry.name, "txnindex"))
            .collect();

        let mut swaps = Vec::new();
        let mut with_log = Vec::new();
        for entry in &entries {
            if entry.name == sequence_repair::REPAIRED_FILE {
                continue;
            }

            if entry.name.ends_with(DELETED_SUFFIX) || entry.name.ends_with(CLEANED_SUFFIX) {
                self.remove_named(&entry.name)?;
            } else if entry.is_directory && entry.name == RESYNC_FOLDER {
                self.folder
                    .disk
                    .remove_directory_all(&self.folder.path.join(RESYNC_FOLDER))?;
            } else if let Some(name) = entry.name.strip_suffix(SWAP_SUFFIX) {
                swaps.push(name);
            } else if let Some(base) = base_offset_of(&entry.name, "log") {
                with_log.push(base);
            }
        }

        if !swaps.is_empty() {
            self.finish_swap(&swaps)?;
            with_log = self.folder.offsets_of("log")?;
            self.with_aborted = self.folder.offsets_of("txnindex")?.into_iter().collect();
        }

        self.replace_missing_segments(&entries, &mut with_log)?;

        // Indexes without a segment are removed only now, because they are evidence of a missing one.
        for entry in &entries {
            let index = ["index", "timeindex", "txnindex"]
                .iter()
                .find_map(|suffix| base_offset_of(&entry.name, suffix));
            if index.is_some_and(|base| !with_log.contains(&base)) {
                self.remove_named(&entry.name)?;
            }
        }

        Ok(())
    }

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

    /// Replaces the original segments with the compacted ones.
    fn finish_swap(&mut self, names: &[&str]) -> io::Result<()> {
        let mut replaced: Option<(Offset, Offset)> = None;
        for name in names {
            let Some(base) = base_offset_of(name, "log") else {
                continue;
            };

            let path = self.folder.path.join(format!("{name}{SWAP_SUFFIX}"));
            let file = self.folder.disk.open(&path, OpenMode::Read)?;
            let size = file.size_bytes()?;
            let mut walk = BatchWalk::new(file, 0, size, SWEEP_BYTES);
            let mut end = base;
            while let Some(header) = walk.header()? {
                end = Offset(header.last_offset() + 1);
                walk.advance(&header);
            }

            let (start, before) = replaced.unwrap_or((base, end));
            replaced = Some((start.min(base), before.max(end)));
        }

        if let Some((start, end)) = replaced {
            for base in self.folder.offsets_of("log")? {
                if start <= base && base < end {
                    for suffix in COMPACTED_SUFFIXES {
                        self.folder
                            .remove_if_there(&self.folder.file(base, suffix))?;
                    }
                }
            }
        }

        for name in names {
            let from = self.folder.path.join(format!("{name}{SWAP_SUFFIX}"));
            self.folder
                .disk
                .rename(&from, &self.folder.path.join(name))?;
        }

        self.removed = true;
        Ok(())
    }

    fn remove_named(&mut self, name: &str) -> io::Result<()> {
        self.removed = true;
        self.folder.remove_if_there(&self.folder.path.join(name))
    }

    fn remove_segment(&mut self, base_offset: Offset) -> io::Result<()> {
        self.removed = true;
        self.folder.remove_segment(base_offset)
    }

    /// Opens or recovers all segments, and prepares the last one for appends. There may be none.
    fn open_segments(&mut self) -> io::Result<Vec<Arc<Segment>>> {
        let bases = self.folder.offsets_of("log")?;
        // Reserve space for the first segment of a new log, but no more: there may be very many logs.
        let mut segments: Vec<Arc<Segment>> = Vec::with_capacity(bases.len().max(1));
        let mut cut = false;
        for (at, base) in bases.iter().copied().enumerate() {
            let next_base = bases.get(at + 1).copied();

            let overlaps = |before: &Arc<Segment>| base < before.next_offset();
            if cut || segments.last().is_some_and(overlaps) {
                tracing::warn!(
                    topic_partition = %self.options.topic_partition,
                    segment = base.0,
                    "removed a segment that does not continue the previous one"
                );

                if let Some(tail) = damaged_tails::rename_segment(self.folder, base)? {
                    tail.report(&self.options.topic_partition);
                }

                self.remove_segment(base)?;
                continue;
            }

            // A flush includes the indexes of sealed segments, but not those of the active one. If the recovery point
            // is inside the next segment, and not just at its base, the flush took place after this segment was sealed.
            let trusted = self.options.clean_shutdown
                || next_base.is_some_and(|next| next < self.recovery_point());
            let opened = if trusted {
                self.open_trusted(base, next_base)?
            } else {
                None
            };

            if let Some(segment) = opened
                && !self.contradicts_checkpoint(&segment, next_base.is_none())
            {
                segments.push(Arc::new(segment));
                continue;
            }

            let base = self.rename_if_overflowed(base, next_base)?;
            if let Some(before) = segments.last() {
                before.set_next_offset(base);
            }

            let indexed_end = if next_base.is_some() {
                self.indexed_end(base)?
            } else {
                None
            };

            let (segment, recovered) = self.recover(base, next_base, trusted)?;
            let RecoveryResult {
                cut_bytes,
                has_gaps,
                ..
            } = recovered;

            let end = segment.next_offset();
            // Damage to data that was once durable does not affect later segments.
            let next_after_gap =
                next_base.filter(|next| !trusted && end.max(self.durable_end()) < *next);
            cut = next_after_gap.is_some_and(|next_base_offset| {
                let gap = GapAfterSegment {
                    base_offset: base,
                    end,
                    next_base_offset,
                    indexed_end,
                    has_gaps,
                };

                cut_bytes > 0 || !gap.is_legitimate(self.options.cleaned_end)
            });

            if !cut && let Some(next_base) = next_base {
                let is_shorter = self
                    .synced(base)
                    .is_some_and(|synced| segment.size_bytes() < synced.size_bytes);
                if is_shorter || cut_bytes > 0 || self.emptied.contains(&base) {
                    self.note_shortened(&segment, end, next_base);
                }

                segment.set_next_offset(next_base);
                segment.seal()?;
            }

            segments.push(Arc::new(segment));
        }

        if bases.len() > segments.len()
            && !cut
            && let Some(last) = segments.pop()
        {
            // The active segment was removed. This one replaces it.
            let index_bytes = self.options.index_bytes();
            segments.push(match last.unseal(index_bytes)? {
                Some(()) => last,
                None => Arc::new(self.recover(last.base_offset(), None, true)?.0),
            });
        }

        Ok(segments)
    }

    /// Reads [`GapAfterSegment::indexed_end`], before a recovery replaces the index.
    fn indexed_end(&self, base: Offset) -> io::Result<Option<Offset>> {
        let index = SegmentIndex::open_sealed(self.folder, base, u64::MAX)?;
        Ok(index
            .and_then(|index| index.last_time())
            .map(|(_, relative)| base.plus(i64::from(relative) + 1)))
    }

    /// Names a segment after its only batch if the index cannot reach that batch, and returns the segment's base
    /// offset. Followers of earlier releases have written such segments when a gap followed a segment that was full
    /// or old.
    fn rename_if_overflowed(
        &mut self,
        base: Offset,
        next_base: Option<Offset>,
    ) -> io::Result<Offset> {
        let path = self.folder.file(base, "log");
        let file = self.folder.disk.open(&path, OpenMode::Read)?;
        let size = file.size_bytes()?;
        let mut walk = BatchWalk::new(file, 0, size, LOOKUP_BYTES);
        let Some(header) = walk.header()? else {
            return Ok(base);
        };

        let first = Offset(header.base_offset);
        let last = Offset(header.last_offset());

        // The checksum does not cover the offset, which may be damaged instead. It is, if no earlier release has used
        // the log since the last start.
        let may_be_last =
            self.options.config.cleanup_policy.compact && !self.options.has_current_segments;
        let is_plausible = next_base.map_or(may_be_last, |next| last < next);
        let is_alone = size <= (header.size_bytes() + BatchHeader::SIZE_BYTES) as u64;
        let is_overflowed = first > base && last.0 - base.0 > RELATIVE_MAX && is_alone;
        if !(is_overflowed && is_plausible && walk.batch(&header)?.is_some_and(crc_is_right)) {
            return Ok(base);
        }

        // Under its new name, a short gap after the segment would look like a loss. So it ends as compaction would
        // leave it.
        if let Some(next) =
            next_base.filter(|next| last.plus(1) < *next && !is_beyond_index(first, *next))
        {
            let empty = BatchHeader {
                base_offset: next.0 - 1,
                last_offset_delta: 0,
                attributes: 0,
                producer_id: -1,
                producer_epoch: -1,
                base_sequence: -1,
                ..header
            };

            let file = self.folder.disk.open(&path, OpenMode::ReadWrite)?;
            file.write_vectored_at(
                &[io::IoSlice::new(&without_records(&empty))],
                header.size_bytes() as u64,
            )?;
            file.sync()?;
        }

        self.folder
            .disk
            .rename(&path, &self.folder.file(first, "log"))?;

        let snapshot = self.folder.file(base, "snapshot");
        if self.folder.disk.facts(&snapshot)?.is_some() {
            self.folder
                .disk
                .rename(&snapshot, &self.folder.file(first, "snapshot"))?;
        }

        self.remove_segment(base)?;

        let topic_partition = &self.options.topic_partition;
        tracing::info!(%topic_partition, from = base.0, to = first.0, "renamed a segment whose offsets overflow its index");
        Ok(first)
    }

    fn open_trusted(&self, base: Offset, next_base: Option<Offset>) -> io::Result<Option<Segment>> {
        if self.emptied.contains(&base) {
            return Ok(None);
        }

        let has_aborted = self.with_aborted.contains(&base);
        let opened = Segment::open_sealed(
            self.folder,
            base,
            next_base,
            has_aborted,
            self.options.now_ms,
        )?;

        let Some(segment) = opened else {
            return Ok(None);
        };

        if next_base.is_some() {
            segment.set_durable();
            return Ok(Some(segment));
        }

        // No check compares the indexes of the active segment. A clean shutdown has made the largest timestamp the last
        // entry, and one that damage has raised would keep the segment for ever.
        let last_entry = segment.max_timestamp();
        let is_usable = segment.unseal(self.options.index_bytes())?.is_some()
            && segment.max_timestamp() == last_entry
            && segment.matches_time_entry(last_entry)?;
        Ok(is_usable.then_some(segment))
    }

    /// Returns the unsealed segment, and what was found in it.
    fn recover(
        &mut self,
        base: Offset,
        next_base: Option<Offset>,
        trusted: bool,
    ) -> io::Result<(Segment, RecoveryResult)> {
        if trusted {
            self.repaired.insert(base);
        }

        let trusted_below = if trusted {
            Offset(i64::MAX)
        } else {
            self.durable_end()
        };

        let size_bytes = self
            .folder
            .disk
            .facts(&self.folder.file(base, "log"))?
            .map(|facts| facts.size_bytes);
        let unchanged = self
            .synced(base)
            .filter(|synced| Some(synced.size_bytes) == size_bytes);
        let end = next_base
            .or(unchanged.map(|synced| synced.next_offset))
            .unwrap_or(Offset(i64::MAX));

        let (segment, recovered) = Segment::recover(
            self.folder,
            base..end,
            trusted_below,
            self.options.index_bytes(),
            self.options.index_interval_bytes(),
            self.options.now_ms,
        )?;

        for place in &recovered.damaged {
            report_corrupt(&self.options.topic_partition, &segment, place);
            self.damage.add_unreadable(place.offsets.clone());
        }

        if let Some(tail) = &recovered.set_aside {
            tail.report(&self.options.topic_partition);
        }

        if recovered.cut_bytes > 0 {
            tracing::warn!(
                topic_partition = %self.options.topic_partition,
                segment = base.0,
                next_offset = segment.next_offset().0,
                cut_bytes = recovered.cut_bytes,
                "truncated a segment after its last valid batch"
            );
        }

        self.recovered_epochs.extend(&recovered.epochs);
        Ok((segment, recovered))
    }

    /// The recovered epochs, without those that are above the next one or the partition's. No checksum covers the epoch
    /// of a batch. With one that damage has raised, this log would be mistaken for the best, and list no further epoch.
    fn credible_epochs(&self) -> impl Iterator<Item = (i32, i64)> {
        let current = self.options.leader_epoch.map_or(i32::MAX, |epoch| epoch.0);
        let found = &self.recovered_epochs;
        let bounds = found
            .iter()
            .skip(1)
            .map(move |(next, _)| current.min(*next))
            .chain([current]);

        found
            .iter()
            .zip(bounds)
            .filter(|((epoch, _), bound)| epoch <= bound)
            .map(|(entry, _)| *entry)
    }

    fn read_epochs(&self) -> io::Result<LeaderEpochs> {
        let disk = Arc::clone(&self.folder.disk);
        match LeaderEpochs::open(Arc::clone(&disk), &self.folder.path) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                tracing::warn!(%error, "cannot read the leader epochs; taking them from the batches");
                Ok(LeaderEpochs::empty(disk, &self.folder.path))
            }
            other => other,
        }
    }

    /// Makes the epochs of the file those of a log with these segments and offsets.
    fn complete_epochs(
        &self,
        epochs: &mut LeaderEpochs,
        segments: &[Arc<Segment>],
        Range { start, end }: Range<Offset>,
    ) -> io::Result<()> {
        let mut found = Vec::new();

        if epochs.is_empty() {
            let mut latest = -1;
            for segment in segments {
                segment.for_each_batch(segment.base_offset(), |header, _| {
                    if header.partition_leader_epoch > latest {
                        latest = header.partition_leader_epoch;
                        found.push((latest, header.base_offset));
                    }
                })?;
            }
        } else {
            // Remove the epochs of missing batches, so that they do not conflict with those of existing ones.
            epochs.truncate_to(end)?;
            found.extend(self.credible_epochs());
        }

        for (epoch, offset) in found {
            epochs.assign(LeaderEpoch(epoch), Offset(offset))?;
        }

        epochs.truncate_to(end)?;
        epochs.trim_to(start)
    }
}
