//! The log of a partition replica: opening, rolling, flushing, truncating and closing. Appending and retention are in
//! separate files.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use dohle_config::TopicConfig;
use dohle_model::{LeaderEpoch, Offset, PartitionIndex, ProducerEpoch, ProducerId, TopicPartition};
use dohle_protocol::record_batch::BatchHeader;
use dohle_protocol::transactions::TransactionCheck;
use dohle_seams::OpenMode;

use crate::append_times::AppendTimes;
use crate::directory::partition_metadata;
use crate::error::LogError;
use crate::flush::{FlushResult, FlushWork, files_of_sealed, lost};
use crate::folder::{COMPACTED_SUFFIXES, Folder};
use crate::gaps::is_beyond_index;
use crate::leader_epochs::LeaderEpochs;
use crate::log_reader::LogReader;
use crate::open_options::OpenOptions;
use crate::producers;
use crate::producers::account::ProducerAccount;
use crate::producers::state::{ProducerState, ProducerStates};
use crate::producers::transaction_verification::{REFUSED, VerificationStates};
use crate::recovery::loading::{LoadedLog, load};
use crate::remote::{NewestRemote, read_start, write_start};
use crate::segment::transaction_index::AbortedTransaction;
use crate::segment::{RollLimits, Segment};
use crate::set_aside::folders::SetAsideWriter;

pub(crate) fn index_bytes(config: &TopicConfig) -> usize {
    usize::try_from(config.segment_index_bytes).unwrap_or(0)
}

pub(crate) fn index_interval_bytes(config: &TopicConfig) -> usize {
    usize::try_from(config.index_interval_bytes).unwrap_or(0)
}

pub(crate) fn segment_bytes(config: &TopicConfig) -> u64 {
    u64::try_from(config.segment_bytes).unwrap_or(0)
}

pub(crate) fn reserve_bytes(config: &TopicConfig) -> Option<u64> {
    config.preallocate.then(|| segment_bytes(config))
}

pub(crate) const NO_SNAPSHOT: Offset = Offset(-1);

/// The log of a partition replica. Methods with `&mut self` are for the owner; readers share a [`LogReader`].
#[derive(Debug)]
pub struct PartitionLog {
    pub(crate) folder: Arc<Folder>,
    pub(crate) topic_partition: TopicPartition,
    pub(crate) config: Arc<TopicConfig>,
    pub(crate) producer_id_expiration_ms: i64,
    pub(crate) reader: Arc<LogReader>,
    /// The state of the producers. Boxed because a partition must stay small.
    pub(crate) producers: Box<ProducerStates>,
    pub(crate) verifications: VerificationStates,
    /// The log's part of the budget for producers. `None` if the memory of the node has no limit.
    pub(crate) account: Option<Box<ProducerAccount>>,
    /// Whether there are records that no flush and no tail for the journal has included.
    pub(crate) has_unflushed_records: bool,
    pub(crate) append_times: Box<AppendTimes>,
    /// Whether files were created, renamed or removed since the last sync of the folder.
    pub(crate) names_changed: bool,
    /// The offset of the newest producer snapshot if it is known to be valid, otherwise [`NO_SNAPSHOT`].
    pub(crate) snapshot_offset: Offset,
    rolled: bool,
    /// The number of chunks for which a [`Writeback`](crate::Writeback) is due.
    pub(crate) finished_chunks: u8,
    /// Whether `damage-checkpoint` has what the reader knows.
    pub(crate) is_damage_saved: bool,
    /// Whether a flush has succeeded since the log was opened.
    pub(crate) has_flushed: bool,
    /// Counts truncations, so that a flush that has started before one does not count for later records. Wraps around.
    pub(crate) truncations: u16,
    /// A checksum of the topic id.
    jitter_salt: u32,
}

impl PartitionLog {
    /// Opens a log, and creates its folder if needed. If the log was not closed cleanly, the batches from the recovery
    /// point on are verified. The log is truncated at the first invalid batch, and later segments are removed.
    ///
    /// # Errors
    /// If the disk fails or the folder belongs to another topic.
    pub fn open(options: OpenOptions) -> Result<Self, LogError> {
        let disk = &options.disk;
        let directory = &options.directory;
        let storage = |source| LogError::Storage {
            path: directory.clone(),
            source,
        };

        let fresh = disk.facts(directory).map_err(storage)?.is_none();
        if fresh {
            disk.create_directories(directory).map_err(storage)?;
        }

        partition_metadata::check_or_write(&**disk, directory, options.topic_id)?;

        if fresh && let Some(parent) = directory.parent() {
            disk.sync_directory(parent).map_err(storage)?;
        }

        let folder = Arc::new(Folder {
            disk: Arc::clone(disk),
            path: directory.clone(),
            open_files: Arc::clone(&options.open_files),
        });

        let open_account = |budget| Box::new(ProducerAccount::new(budget, options.now_ms));
        let mut account = options.producer_budget.clone().map(open_account);
        let loaded = load(&folder, &options, account.as_deref_mut()).map_err(storage)?;
        let LoadedLog {
            segments,
            epochs,
            stored_last_epoch,
            log_start_offset,
            log_end_offset,
            ..
        } = loaded;

        let reader = LogReader::new(
            segments,
            epochs,
            log_start_offset,
            log_end_offset,
            options.cleaned_end,
        );

        let recovery_point = options.recovery_point.min(log_end_offset);
        reader.durability.on_synced(recovery_point);

        let mut log = Self {
            folder,
            reader: Arc::new(LogReader {
                stored_last_epoch,
                ..reader
            }),
            producers: Box::new(loaded.producers),
            verifications: VerificationStates::default(),
            account,
            has_unflushed_records: false,
            append_times: Box::new(AppendTimes::new(options.now_ms)),
            names_changed: loaded.names_changed,
            snapshot_offset: if loaded.is_intact {
                log_end_offset
            } else {
                NO_SNAPSHOT
            },
            rolled: false,
            finished_chunks: 0,
            has_flushed: false,
            is_damage_saved: !loaded.has_new_damage,
            truncations: 0,
            jitter_salt: crc32c::crc32c(&options.topic_id.0.0),
            topic_partition: options.topic_partition,
            config: options.config,
            producer_id_expiration_ms: options.producer_id_expiration_ms,
        };

        let remote = &log.reader.remote;
        remote
            .has_start_file
            .store(loaded.has_start_file, Ordering::Release);
        remote
            .is_half_restored
            .store(loaded.is_half_restored, Ordering::Release);

        let is_empty = !loaded.has_start_file && log_start_offset == log_end_offset;
        let may_be_noted = options.clean_shutdown && log.config.remote_log_storage_system_enable;
        let is_unconfirmed = is_empty && !(may_be_noted && log.was_handed_over());
        remote
            .is_unconfirmed
            .store(is_unconfirmed, Ordering::Release);

        if loaded.has_start_file {
            *remote.newest.lock() = NewestRemote::read(&log.folder)
                .map_err(storage)?
                .map(Box::new);
        }

        if let Some(current) = options.leader_epoch {
            log.list_last_epoch(current);
        }

        log.look_for_first_snapshot();
        log.publish_transactions(&log.active(), &[]);

        log.reader.set_damage(loaded.damage);
        log.change_damage(|_| ()).map_err(storage)?;

        if loaded.has_stale_segments && log.is_damage_saved && !fresh {
            log.forget_synced_segments().map_err(storage)?;
            log.note_synced_segments();
        }

        Ok(log)
    }

    /// Records transactions that were aborted by markers in `segment`, and shows readers where the first open one
    /// begins. The order matters: readers must learn of an aborted transaction before they may read its records.
    pub(crate) fn publish_transactions(&self, segment: &Segment, aborted: &[AbortedTransaction]) {
        if !aborted.is_empty() {
            segment.add_aborted(aborted);
        }

        let first_open = self.producers.first_open_transaction();
        self.reader.first_open_transaction.store(
            first_open.map_or(i64::MAX, |start| start.0),
            Ordering::Release,
        );
    }

    pub(crate) fn index_interval_bytes(&self) -> usize {
        index_interval_bytes(&self.config)
    }

    pub(crate) fn index_bytes(&self) -> usize {
        index_bytes(&self.config)
    }

    pub(crate) fn reserve_bytes(&self) -> Option<u64> {
        reserve_bytes(&self.config)
    }

    /// Notes that the log is empty at `start`: nothing before it is there any more, and nothing after it yet.
    pub(crate) fn forget_content(&mut self, start: Offset) {
        self.reader.durability.on_replaced(start);
        self.reader.cleaned_end.store(start.0, Ordering::Release);
        self.truncations = self.truncations.wrapping_add(1);
        self.has_unflushed_records = false;
        self.snapshot_offset = NO_SNAPSHOT;
        self.names_changed = false;
    }

    pub(crate) fn roll_limits(&self, segment: &Segment) -> RollLimits {
        let segment_ms = if self.config.cleanup_policy.compact {
            // Only the records of sealed segments are compacted.
            self.config
                .segment_ms
                .min(self.config.max_compaction_lag_ms)
        } else {
            self.config.segment_ms
        };

        let jitter_max = self.config.segment_jitter_ms.min(segment_ms);
        let partition = self.topic_partition.partition;
        let jitter = jitter_ms(
            self.jitter_salt,
            partition,
            segment.base_offset(),
            jitter_max,
        );

        RollLimits {
            segment_bytes: segment_bytes(&self.config),
            segment_ms: segment_ms - jitter,
            index_bytes: index_bytes(&self.config),
        }
    }

    pub(crate) fn active(&self) -> Arc<Segment> {
        Arc::clone(
            self.reader
                .segments
                .load()
                .last()
                .expect("a log has a segment at least"),
        )
    }

    /// Returns the side shared with readers.
    #[must_use]
    pub fn reader(&self) -> Arc<LogReader> {
        Arc::clone(&self.reader)
    }

    /// Returns the offset below which the files of the segments are synced. Whoever waits for records to be safe asks
    /// for [`LogReader::durable_end`] instead.
    #[must_use]
    pub fn recovery_point(&self) -> Offset {
        self.reader.durability.recovery_point()
    }

    /// Returns the state of all idempotent producers, ordered by id.
    #[must_use]
    pub fn producers(&self) -> Vec<ProducerState> {
        self.producers.list()
    }

    /// Returns the epoch of a producer's last batch or marker, or `None` if the log has no state for it.
    #[must_use]
    pub fn producer_epoch(&self, producer_id: ProducerId) -> Option<ProducerEpoch> {
        self.producers.epoch_of(producer_id)
    }

    /// Begins to ask the transaction coordinator whether the producer of a batch may begin a transaction here. Returns
    /// the condition for the batch once the coordinator has agreed, or `None` if it continues a transaction of this
    /// leader epoch, so that the coordinator need not be asked. `has_own_epoch` says whether each transaction of the
    /// producer has a new epoch. If the node has no room for the producer, the condition is one under which the batch
    /// is refused, and sent again.
    pub fn begin_verification(
        &mut self,
        header: &BatchHeader,
        has_own_epoch: bool,
        now_ms: i64,
    ) -> Option<TransactionCheck> {
        if let Some(last_offset) = self.producers.last_offset_in_transaction(header) {
            // In a power cut, the coordinator may have lost that the partition belongs to the transaction. It would
            // confirm a commit without writing a marker here. A new leader epoch hints at that, and so does a
            // transaction that seems to begin again.
            let is_inherited =
                self.reader.leader_epoch_at(last_offset) != self.reader.latest_epoch();
            let begins_again = has_own_epoch && header.base_sequence <= 0;
            return (is_inherited || begins_again).then_some(TransactionCheck::IsOpenAndAdded);
        }

        let is_admitted = self.admit_producer(header, now_ms).is_ok();
        let number = if is_admitted {
            self.verifications.begin(header, has_own_epoch, now_ms)
        } else {
            REFUSED
        };
        self.count_producers();

        Some(TransactionCheck::Verified(number))
    }

    /// Applies a new topic configuration.
    pub fn update_config(&mut self, config: Arc<TopicConfig>) {
        self.config = config;
    }

    /// Records that a leader epoch starts at `start_offset`. Earlier and already known epochs are ignored.
    pub fn assign_leader_epoch(&mut self, epoch: LeaderEpoch, start_offset: Offset) {
        let assigned = self
            .reader
            .change_epochs(|epochs| epochs.assign(epoch, start_offset));
        if let Err(error) = assigned {
            // The next flush writes them or fails.
            tracing::warn!(topic_partition = %self.topic_partition, %error, "cannot write the leader epochs");
        }
    }

    /// Starts a new segment, completes the indexes of the old one, and writes a producer snapshot.
    ///
    /// # Errors
    /// Returns the disk's error. The old segment then remains active.
    pub fn roll(&mut self, now_ms: i64) -> io::Result<()> {
        self.roll_to(self.reader.log_end_offset(), now_ms)
    }

    /// Like [`Self::roll`], but the new segment begins at `end`, which may be beyond the end of the log.
    pub(crate) fn roll_to(&mut self, end: Offset, now_ms: i64) -> io::Result<()> {
        let active = self.active();
        if active.base_offset() == end {
            return Ok(());
        }

        self.sync_before_distant_segment(end)?;
        self.names_changed = true;

        let sealed = active
            .seal()
            .and_then(|()| self.write_snapshot(end))
            .and_then(|()| {
                let config = &self.config;
                Segment::create(
                    &self.folder,
                    end,
                    index_bytes(config),
                    reserve_bytes(config),
                    now_ms,
                )
            });

        let fresh = match sealed {
            Ok(fresh) => fresh,
            Err(error) => {
                // The unfinished new segment does no harm. The old one becomes active again.
                if let Err(error) = self.folder.remove_segment(end) {
                    tracing::warn!(topic_partition = %self.topic_partition, %error, "cannot remove an unused segment");
                }

                self.snapshot_offset = NO_SNAPSHOT;
                if active.unseal(index_bytes(&self.config))?.is_none() {
                    let message =
                        format!("a segment cannot be read back after a failed roll: {error}");
                    return Err(io::Error::new(io::ErrorKind::InvalidData, message));
                }

                return Err(error);
            }
        };

        // A segment extends to the base offset of the next one, where its snapshot is.
        active.set_next_offset(end);

        let mut segments = Vec::clone(&self.reader.segments.load());
        segments.push(Arc::new(fresh));
        self.reader.segments.store(Arc::new(segments));
        self.reader.log_end_offset.store(end.0, Ordering::Release);
        self.rolled = true;

        Ok(())
    }

    /// Syncs the earlier segments if the next one begins far away. Recovery accepts a gap between segments that are as
    /// far apart as an index reaches. So no power failure may leave one.
    fn sync_before_distant_segment(&self, base_offset: Offset) -> io::Result<()> {
        let segments = self.reader.segments.load();
        let mut unsynced = segments
            .iter()
            .filter(|segment| !segment.is_durable())
            .peekable();
        if unsynced
            .peek()
            .is_some_and(|oldest| is_beyond_index(oldest.base_offset(), base_offset))
        {
            unsynced.try_for_each(|segment| segment.file()?.sync().map_err(lost))?;
            self.folder.sync()?;
        }

        Ok(())
    }

    /// Writes the producer snapshot at the end of the log, unless it is there already.
    fn write_snapshot(&mut self, offset: Offset) -> io::Result<()> {
        if self.snapshot_offset == offset {
            return Ok(());
        }

        self.snapshot_offset = NO_SNAPSHOT;
        producers::snapshot::write(&self.folder, offset, &self.producers)?;
        self.names_changed = true;
        self.snapshot_offset = offset;

        Ok(())
    }

    /// Returns whether the log was rolled since the last call, and should therefore be flushed in the background.
    pub fn take_rolled(&mut self) -> bool {
        std::mem::take(&mut self.rolled)
    }

    /// Whether a sealed segment awaits a flush, as those do that a start has recovered.
    #[must_use]
    pub fn has_unsynced_segments(&self) -> bool {
        self.reader
            .segments
            .load()
            .iter()
            .rev()
            .skip(1)
            .any(|segment| !segment.is_durable())
    }

    /// Whether the topic's settings can require a flush at all.
    #[must_use]
    pub fn may_need_flushes(&self) -> bool {
        self.config.flush_messages < i64::MAX || self.config.flush_ms < i64::MAX
    }

    /// Whether `flush.messages` or `flush.ms` requires a flush now.
    #[must_use]
    pub fn needs_flush(&self, now_ms: i64) -> bool {
        // Records that are on their way to the disk count, too.
        let at_risk = self.reader.log_end_offset().0 - self.reader.durable_end().0;
        let age_ms = now_ms.saturating_sub(self.append_times.unflushed_since_ms);

        self.has_unflushed_records
            && (at_risk >= self.config.flush_messages || age_ms >= self.config.flush_ms)
    }

    /// Whether `log.fsync.enable` applies, and the log has records that are not durable.
    #[must_use]
    pub fn needs_fsync(&self) -> bool {
        self.config.fsync_enable && self.reader.durable_end() < self.reader.log_end_offset()
    }

    /// Returns the work that makes all records in the log durable. Only one may be in progress at a time.
    pub fn flush_work(&mut self) -> FlushWork {
        let end_offset = self.reader.log_end_offset();
        let segments = self.reader.segments.load();
        let (active, sealed) = segments.split_last().expect("a log has a segment at least");
        let sealed: Vec<_> = sealed
            .iter()
            .filter(|segment| !segment.is_durable())
            .cloned()
            .collect();

        let mut epochs_replaced = false;
        let files = (|| {
            let mut files = vec![active.file()?];
            for segment in &sealed {
                files.extend(files_of_sealed(&self.folder, segment)?);
            }

            let is_synced = self.reader.epochs.read().is_synced();
            if !is_synced
                && let Some(path) = self.reader.change_epochs(LeaderEpochs::file_to_sync)?
            {
                epochs_replaced = true;
                files.push(self.folder.disk.open(&path, OpenMode::Read)?);
            }

            Ok(files)
        })();

        self.has_unflushed_records = false;

        let names_changed = std::mem::take(&mut self.names_changed) || epochs_replaced;
        if names_changed {
            // The journal can no longer see that they are not synced.
            active.durable_bytes.require_flush();
        }

        FlushWork {
            files,
            folder: names_changed.then(|| Arc::clone(&self.folder)),
            flushed: FlushResult {
                end_offset,
                sealed,
                active: Arc::clone(active),
                active_bytes: active.size_bytes(),
                truncations: self.truncations,
            },
        }
    }

    /// Advances the durable end and the recovery point after a flush. Returns false if the flush does not count,
    /// because the log was truncated meanwhile.
    pub fn on_flushed(&mut self, flushed: FlushResult) -> bool {
        if flushed.truncations != self.truncations {
            // The offsets may belong to other records by now, which the flush did not cover.
            self.has_unflushed_records = true;
            return false;
        }

        self.reader.durability.on_synced(flushed.end_offset);
        flushed
            .active
            .durable_bytes
            .on_flushed(flushed.active_bytes);
        self.has_flushed = true;

        for segment in &flushed.sealed {
            segment.set_durable();
        }
        if !flushed.sealed.is_empty() {
            self.note_synced_segments();
        }

        true
    }

    /// Prepares another attempt after a flush that did not run to its end.
    pub fn on_flush_failed(&mut self) {
        self.has_unflushed_records = true;
        self.names_changed = true;
        self.reader.epochs.write().on_sync_failed();
    }

    /// Closes the log cleanly: completes the indexes, writes a producer snapshot at the end, and syncs everything.
    /// Cheap if nothing was written. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error. The next start must then recover the log.
    pub fn close(&mut self) -> io::Result<()> {
        self.close_reporting(|| ())
    }

    /// Like [`Self::close`], and calls `on_synced` after each sync.
    ///
    /// # Errors
    /// The errors of [`Self::close`].
    pub fn close_reporting(&mut self, on_synced: impl Fn()) -> io::Result<()> {
        let end = self.reader.log_end_offset();
        let segments = self.reader.segments.load();
        let (_, sealed) = segments.split_last().expect("a log has a segment at least");
        let untouched = self.recovery_point() == end
            && self.snapshot_offset == end
            && !self.names_changed
            && sealed.iter().all(|segment| segment.is_durable());

        for segment in segments.iter().filter(|it| it.has_grown_unverified()) {
            if let Err(error) = segment.verify_time() {
                tracing::warn!(path = %segment.path("log").display(), %error, "cannot verify the time index of a segment");
            }
        }

        let active = self.active();
        active.seal()?;
        self.save_damage()?;

        // The checkpoint leaves out a start that is not above the first segment.
        let start = self.reader.log_start_offset();
        if self.reader.was_tiered() && read_start(&self.folder)? < start {
            write_start(&self.folder, start)?;
        }

        // If the files of a log without records are lost, they are created again. Thousands of such logs need no syncs.
        if untouched || end == Offset(0) {
            return Ok(());
        }

        self.write_snapshot(end)?;

        let mut work = self.flush_work();
        if let Ok(files) = &mut work.files {
            files.extend(files_of_sealed(&self.folder, &active)?);
        }

        let flushed = work.run_reporting(on_synced)?;
        self.on_flushed(flushed);
        self.note_synced_segments();
        self.remove_old_snapshots(end)
    }

    /// Removes all snapshots except the newest one and those at the base offset of a segment.
    fn remove_old_snapshots(&self, end: Offset) -> io::Result<()> {
        let segments = self.reader.segments.load();
        for offset in self.folder.offsets_of("snapshot")? {
            let is_base = |segment: &Arc<Segment>| segment.base_offset() == offset;
            if offset != end && !segments.iter().any(is_base) {
                self.folder
                    .remove_if_there(&self.folder.file(offset, "snapshot"))?;
            }
        }

        Ok(())
    }

    /// Closes the file that is kept open for appends. Another append would open it again.
    pub fn release_file(&self) {
        drop(self.active().release_file());
    }

    /// Sets `producer.id.expiration.ms`.
    pub fn set_producer_id_expiration(&mut self, milliseconds: i64) {
        self.producer_id_expiration_ms = milliseconds;
    }

    /// Removes the state of producers that have been idle for too long.
    pub fn expire_producers(&mut self, now_ms: i64) {
        self.producers
            .expire(now_ms, self.producer_id_expiration_ms);
        self.verifications
            .expire(now_ms, self.producer_id_expiration_ms);
        self.count_producers();
    }

    /// Forgets the last leader epochs if this replica has led in them without appending anything. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn forget_empty_epochs(&mut self) -> io::Result<()> {
        let end = self.reader.log_end_offset();
        self.reader.change_epochs(|epochs| epochs.truncate_to(end))
    }

    /// Removes the batch that contains `offset` and everything after it, for a follower that has diverged from its
    /// leader. Adjusts the leader epochs and the producer state. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error. The log must then be reopened.
    pub fn truncate_to(&mut self, offset: Offset) -> io::Result<()> {
        self.truncate_and_set_aside(offset, None)
    }

    /// Like [`Self::truncate_to`], and sets the removed records aside through `writer`, if there is one.
    ///
    /// # Errors
    /// The errors of [`Self::truncate_to`].
    pub fn truncate_and_set_aside(
        &mut self,
        offset: Offset,
        writer: Option<&mut SetAsideWriter>,
    ) -> io::Result<()> {
        if offset >= self.reader.log_end_offset() {
            // As long as such an epoch is listed, each leader sees a divergence, and this replica would truncate
            // forever.
            return self.forget_empty_epochs();
        }

        self.forget_synced_segments()?;
        self.truncations = self.truncations.wrapping_add(1);

        // Which transactions are open is only known at the end.
        self.reader
            .first_open_transaction
            .store(0, Ordering::Release);

        let mut segments = Vec::clone(&self.reader.segments.load());
        // The first segment is kept, even if it becomes empty: it determines the next offset.
        let kept = segments
            .partition_point(|segment| segment.base_offset() < offset)
            .max(1);
        let gone = segments.split_off(kept);
        let active = Arc::clone(&segments[kept - 1]);

        self.reader.durability.on_truncated(offset);

        if !gone.is_empty() && active.unseal(index_bytes(&self.config))?.is_none() {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "a segment does not match its indexes",
            ));
        }

        let end = active.end_before(offset)?;
        self.reader.durability.on_truncated(end);
        self.reader.cleaned_end.fetch_min(end.0, Ordering::AcqRel);
        self.reader.log_end_offset.store(end.0, Ordering::Release);

        let former_start = self
            .reader
            .log_start_offset
            .fetch_min(end.0, Ordering::AcqRel);
        self.reader.segments.store(Arc::new(segments));

        if end.0 < former_start && self.reader.was_tiered() {
            write_start(&self.folder, end)?;
        }

        // The newest records go first, so that a crash in between leaves a shorter log, not one with a gap.
        if let Some(writer) = writer {
            writer.set_aside(&self.folder, Some((&active, end)), gone.iter().rev())?;
        }

        for segment in gone.iter().rev() {
            // The snapshot at the new end stays: if the log was compacted up to there, its batches do not show the
            // state.
            for suffix in COMPACTED_SUFFIXES {
                self.folder
                    .remove_if_there(&self.folder.file(segment.base_offset(), suffix))?;
            }
        }

        if !gone.is_empty() {
            self.folder.sync()?;
        }
        active.truncate_to(end)?;

        for snapshot in self.folder.offsets_of("snapshot")? {
            if snapshot > end {
                self.folder
                    .remove_if_there(&self.folder.file(snapshot, "snapshot"))?;
            }
        }

        // The removed data must not reappear next to later appends.
        active.file()?.sync()?;

        let epochs = self.reader.change_epochs(|epochs| {
            epochs.truncate_to(end)?;
            epochs.file_to_sync()
        })?;
        if let Some(path) = epochs {
            self.folder.disk.open(&path, OpenMode::Read)?.sync()?;
        }

        self.folder.sync()?;
        self.names_changed = false;

        self.change_damage(|damage| damage.remove_holes(&(end..Offset(i64::MAX))))?;
        self.rebuild_producers(end)?;
        self.note_synced_segments();

        Ok(())
    }

    pub(crate) fn rebuild_producers(&mut self, end: Offset) -> io::Result<()> {
        self.snapshot_offset = NO_SNAPSHOT;

        let account = self.account.as_deref_mut();
        let restored = producers::recovery::restore(
            &self.folder,
            &self.reader.segments.load(),
            end,
            false,
            account,
        )?;
        *self.producers = restored.producers;
        if let Some(account) = &mut self.account {
            account.finish_replay(&mut self.producers);
        }

        self.names_changed |= restored.names_changed;
        self.publish_transactions(&self.active(), &[]);
        Ok(())
    }
}

/// Returns how much earlier than `segment.ms` a segment is rolled, so that partitions do not all roll at once. The
/// value is constant for a segment, and distributed below `max` across segments.
fn jitter_ms(salt: u32, partition: PartitionIndex, base_offset: Offset, max: i64) -> i64 {
    let Some(max) = u64::try_from(max).ok().filter(|max| *max > 0) else {
        return 0;
    };

    let mut seed = salt.to_be_bytes().to_vec();
    seed.extend_from_slice(&partition.0.to_be_bytes());
    seed.extend_from_slice(&base_offset.0.to_be_bytes());

    let hash = u64::from(crc32c::crc32c(&seed)) << 32
        | u64::from(crc32c::crc32c(&[&seed[..], b"low"].concat()));
    i64::try_from(hash % max).expect("less than a 63-bit number")
}
