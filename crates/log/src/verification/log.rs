//! One log: its batches in order, and what the other files say about them.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::record_batch::BatchHeader;
use dohle_protocol::stored_batch::{check_records, is_old_message, old_message_size};
use dohle_protocol::transactions::TransactionMarker;
use dohle_seams::{Disk, DiskFile, OpenMode};

use super::directory::unreadable;
use super::indexes::Indexes;
use super::transactions::Transactions;
use super::{CheckContext, CheckedAmount, Finding, StoredLog};
use crate::directory::partition_metadata;
use crate::folder::{base_offset_of, is_damaged_tail};
use crate::gaps::{follows_gap, is_beyond_index};
use crate::judge::{BatchDamage, ExpectedEpochs};
use crate::leader_epochs::LeaderEpochs;
use crate::producers;
use crate::segment::batch_walk::{BatchWalk, LOOKUP_BYTES, SWEEP_BYTES};
use crate::segment::{Found, RELATIVE_MAX, SegmentScan};

/// How many findings of one segment are listed.
const FINDINGS_MAX: usize = 100;
/// How often a segment is read again because a running node has changed it meanwhile.
const ATTEMPTS_MAX: usize = 3;
/// The progress is reported after this many bytes.
const PROGRESS_BYTES: u64 = 1024 * 1024;

/// Checks the log, and calls `progress` with the number of bytes read since the last call.
pub(super) fn verify(
    log: &StoredLog,
    report: &mut dyn FnMut(Finding),
    progress: &mut dyn FnMut(u64),
) -> CheckedAmount {
    let check = LogCheck {
        disk: &log.disk,
        folder: &log.folder,
        context: log.context,
    };

    match check.run(report, progress) {
        Ok(verified) => verified,
        // Deleted meanwhile.
        Err(error) if error.kind() == io::ErrorKind::NotFound && log.context.is_running => {
            CheckedAmount::default()
        }
        Err(error) => {
            report(unreadable(&log.folder, &error));
            CheckedAmount::default()
        }
    }
}

struct LogCheck<'a> {
    disk: &'a Arc<dyn Disk>,
    folder: &'a Path,
    context: CheckContext,
}

/// What is known from the segments read so far.
#[derive(Clone)]
struct ScanState {
    verified: CheckedAmount,
    next_offset: Offset,
    last_batch: Option<BatchHeader>,
    transactions: Transactions,
    /// Whether there is a gap between two offsets that no damage explains. Compaction leaves such gaps.
    has_gaps: bool,
    /// The first segment that ends before the next one begins, and the missing offsets.
    gap_between: Option<(PathBuf, Range<Offset>)>,
    /// Whether a batch has an epoch that contradicts the checkpoint.
    has_wrong_epoch: bool,
}

/// The findings of a segment that is being read.
struct SegmentReport<'a> {
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    size: u64,
    /// All offsets that the segment may contain.
    offsets: Range<Offset>,
    is_last: bool,
    state: &'a mut ScanState,
    findings: Vec<Finding>,
}

impl LogCheck<'_> {
    fn run(
        &self,
        report: &mut dyn FnMut(Finding),
        progress: &mut dyn FnMut(u64),
    ) -> io::Result<CheckedAmount> {
        let entries = self.disk.list(self.folder)?;
        let offsets_of = |suffix: &str| -> Vec<Offset> {
            entries
                .iter()
                .filter_map(|entry| base_offset_of(&entry.name, suffix))
                .collect()
        };

        self.check_metadata(report);

        let epochs = self.epochs(report)?;
        let bases = offsets_of("log");
        for base in offsets_of("index") {
            if !bases.contains(&base) && !self.context.is_running {
                let path = self.folder.join(format!("{:020}.log", base.0));
                report(Finding::new(
                    path,
                    "the file is missing, but its index is there",
                    "its records cannot be read",
                ));
            }
        }

        for snapshot in offsets_of("snapshot") {
            self.check_snapshot(snapshot, report);
        }

        let start = bases.first().copied().unwrap_or_default();
        let mut state = ScanState {
            verified: CheckedAmount {
                partitions: 1,
                kept_files: entries
                    .iter()
                    .filter(|entry| is_damaged_tail(&entry.name))
                    .count() as u64,
                ..CheckedAmount::default()
            },
            next_offset: start,
            last_batch: None,
            transactions: Transactions::new(&**self.disk, self.folder, start),
            has_gaps: false,
            gap_between: None,
            has_wrong_epoch: false,
        };

        for (at, base) in bases.iter().copied().enumerate() {
            let next_base = bases.get(at + 1).copied();
            self.check_segment(base, next_base, &epochs, &mut state, report, progress);
        }

        state.transactions.finish(state.has_gaps, report);

        if !state.has_gaps
            && let Some((path, missing)) = &state.gap_between
            && missing.start >= self.context.cleaned_end
        {
            let problem = format!(
                "the segment ends before the next one begins at offset {}",
                missing.end
            );
            report(Finding::new(path, problem, cannot_be_read(missing)).starting_at(missing.start));
        }

        if !self.context.is_running && !bases.is_empty() {
            self.check_end(state.next_offset, report);
        }

        Ok(state.verified)
    }

    fn check_metadata(&self, report: &mut dyn FnMut(Finding)) {
        let path = self.folder.join(partition_metadata::FILE_NAME);

        match partition_metadata::read(&**self.disk, self.folder) {
            Ok(Some(_)) => {}
            Ok(None) => report(Finding::new(
                path,
                "the file is missing",
                "the next start writes it again",
            )),
            Err(_) => {
                let consequence = "the partition cannot be opened. Restore the file, or delete it if the folder belongs to the \
                                   current topic with this name";
                report(Finding::new(path, "it contains no topic id", consequence));
            }
        }
    }

    fn epochs(&self, report: &mut dyn FnMut(Finding)) -> io::Result<Vec<(LeaderEpoch, Offset)>> {
        match LeaderEpochs::open(Arc::clone(self.disk), self.folder) {
            Ok(epochs) => Ok(epochs.entries().to_vec()),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                let path = self.folder.join("leader-epoch-checkpoint");
                let text = error.to_string();
                let problem = text
                    .strip_prefix(&format!("{}: ", path.display()))
                    .unwrap_or(&text);
                report(Finding::new(
                    &path,
                    problem,
                    "the next start takes the leader epochs from the batches",
                ));

                Ok(Vec::new())
            }
            Err(error) => Err(error),
        }
    }

    fn check_snapshot(&self, offset: Offset, report: &mut dyn FnMut(Finding)) {
        let path = self.folder.join(format!("{:020}.snapshot", offset.0));
        match self.disk.read_to_end(&path) {
            Ok(bytes) if producers::snapshot::decode(&bytes).is_some() => {}
            // A running node writes snapshots in place, and deletes them.
            _ if self.context.is_running => {}
            Ok(_) => {
                let consequence =
                    "the next start rebuilds the state of the producers from the batches";
                report(Finding::new(
                    path,
                    "the producer snapshot is damaged",
                    consequence,
                ));
            }
            Err(error) => report(unreadable(&path, &error)),
        }
    }

    /// Compares the end of the log with the checkpoints of the log directory.
    fn check_end(&self, end: Offset, report: &mut dyn FnMut(Finding)) {
        let CheckContext {
            recovery_point,
            high_watermark,
            log_start_offset,
            ..
        } = self.context;

        let durable = recovery_point.max(high_watermark);

        if log_start_offset > end {
            let problem = format!(
                "the log ends at offset {end}, but its first readable offset is {log_start_offset}"
            );
            let consequence = "the next start removes its records. Remove the partition from log-start-offset-checkpoint if they are \
                               still needed";
            report(Finding::new(self.folder, problem, consequence));
        } else if durable > end {
            let what = if recovery_point > end {
                "synced to the disk"
            } else {
                "committed"
            };
            let problem =
                format!("the log ends at offset {end}, but records up to {durable} were {what}");
            let consequence = "they are missing. A follower copies them from its leader";
            report(Finding::new(self.folder, problem, consequence));
        }
    }

    /// Checks a segment. If a running node has changed it meanwhile, what was found may be wrong, and it is read again.
    fn check_segment(
        &self,
        base: Offset,
        next_base: Option<Offset>,
        epochs: &[(LeaderEpoch, Offset)],
        state: &mut ScanState,
        report: &mut dyn FnMut(Finding),
        progress: &mut dyn FnMut(u64),
    ) {
        let path = self.folder.join(format!("{:020}.log", base.0));
        let before = self.context.is_running.then(|| state.clone());
        for attempt in 1..=ATTEMPTS_MAX {
            let facts = || {
                ["log", "index", "timeindex"]
                    .map(|suffix| self.disk.facts(&path.with_extension(suffix)).ok())
            };
            let facts_before = before.is_some().then(facts);
            let checked = self.read_segment(&path, base, next_base, epochs, state, progress);
            let Some(before) = &before else {
                match checked {
                    Ok(findings) => findings.into_iter().for_each(&mut *report),
                    Err(error) => report(unreadable(&path, &error)),
                }
                return;
            };

            let is_unchanged = facts_before == Some(facts());

            match checked {
                Ok(findings) if findings.is_empty() => return,
                // Deleted meanwhile.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    *state = ScanState {
                        next_offset: next_base.unwrap_or(base),
                        has_gaps: true,
                        ..before.clone()
                    };
                    return;
                }
                Ok(findings) if is_unchanged => {
                    findings.into_iter().for_each(&mut *report);
                    return;
                }
                Err(error) if is_unchanged || attempt == ATTEMPTS_MAX => {
                    report(unreadable(&path, &error));
                    return;
                }
                // The active segment changes all the time. Its batches do not.
                Ok(findings) if attempt == ATTEMPTS_MAX => {
                    findings
                        .into_iter()
                        .filter(|finding| finding.path == path)
                        .for_each(&mut *report);
                    return;
                }
                _ => *state = before.clone(),
            }
        }
    }

    fn read_segment(
        &self,
        path: &Path,
        base: Offset,
        next_base: Option<Offset>,
        epochs: &[(LeaderEpoch, Offset)],
        state: &mut ScanState,
        progress: &mut dyn FnMut(u64),
    ) -> io::Result<Vec<Finding>> {
        // Opened first: a running node may add batches and their entries at any time.
        let may_have_space = next_base.is_none() && !self.context.is_clean;
        let mut indexes = Indexes::open(&**self.disk, path, base, may_have_space)?;
        let file = self.disk.open(path, OpenMode::Read)?;
        let size = file.size_bytes()?;
        let end = Offset(base.0.saturating_add(RELATIVE_MAX + 1))
            .min(next_base.unwrap_or(Offset(i64::MAX)));

        let mut reading = SegmentReport {
            path: path.to_owned(),
            file: Arc::clone(&file),
            size,
            offsets: base..end,
            is_last: next_base.is_none(),
            state,
            findings: Vec::new(),
        };

        if base < reading.state.next_offset {
            let previous = reading.state.next_offset;
            let problem = format!(
                "the segment begins before the end of the previous one, which is at offset {previous}"
            );
            reading.report(
                Finding::new(path, problem, "it may be removed at the next start")
                    .starting_at(base),
            );
        }

        reading.state.next_offset = base;
        reading.state.verified.segments += 1;
        reading.state.verified.bytes += size;

        let after = next_base.and_then(|next_base| self.first_header(next_base));
        let mut expected = ExpectedEpochs::new(epochs.to_vec(), reading.state.last_batch, after);
        if self.context.is_running || !self.context.is_clean {
            expected = expected.possibly_outdated();
        }

        let known_end = next_base.unwrap_or_else(|| self.known_log_end(base));
        let mut scan = SegmentScan::new(file, 0..size, base..known_end).with_epochs(expected);

        let mut epochs = EpochCheck::new(epochs, self.context);
        let mut reported = 0;
        loop {
            if scan.position() - reported >= PROGRESS_BYTES {
                progress(scan.position() - reported);
                reported = scan.position();
            }

            let header = match scan.current() {
                Ok(Found::End) => break,
                Ok(Found::Intact(header)) => header,
                Ok(Found::Damaged(damage, header)) => {
                    indexes.ignore();
                    if reading.skip_damage(&mut scan, damage, header, &self.context)? {
                        continue;
                    }
                    break;
                }
                Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                    indexes.ignore();
                    let next = reading.skip_old_messages(scan.position())?;
                    scan.skip_to(next, reading.state.next_offset);
                    continue;
                }
                Err(error) => return Err(error),
            };

            let position = scan.position();
            let batch = scan.bytes(&header)?;
            reading.check_batch(position, &header, batch);

            let marker = if header.is_control() {
                TransactionMarker::decode(batch)
            } else {
                None
            };
            reading.state.transactions.note(&header, marker);
            indexes.note(position, &header)?;

            if !reading.state.has_wrong_epoch
                && let Some(finding) = epochs.check(&header, self.folder)
            {
                reading.state.has_wrong_epoch = true;
                reading.report(finding);
            }

            scan.advance(&header);
        }

        progress(size.saturating_sub(reported));

        let is_sealed = next_base.is_some() || self.context.is_clean;
        reading.findings.extend(indexes.finish(is_sealed)?);
        reading.note_end(next_base);

        let findings = reading.findings;
        let mut findings = limited(findings, path);
        state
            .transactions
            .leave_segment(&**self.disk, path, &mut |finding| findings.push(finding))?;

        Ok(findings)
    }

    /// The header with which the segment at `base` begins. `None` if it cannot be read, which its own check reports.
    fn first_header(&self, base: Offset) -> Option<BatchHeader> {
        let path = self.folder.join(format!("{:020}.log", base.0));
        let file = self.disk.open(&path, OpenMode::Read).ok()?;
        let size = file.size_bytes().ok()?;
        BatchWalk::new(file, 0, size, LOOKUP_BYTES).header().ok()?
    }

    /// Where the last segment, which begins at `base`, ends according to a clean shutdown. Otherwise the largest
    /// offset.
    fn known_log_end(&self, base: Offset) -> Offset {
        let context = &self.context;
        if context.is_clean && !context.is_running && context.recovery_point > base {
            context.recovery_point
        } else {
            Offset(i64::MAX)
        }
    }
}

/// Shortens a long list of findings.
fn limited(mut findings: Vec<Finding>, path: &Path) -> Vec<Finding> {
    if findings.len() > FINDINGS_MAX {
        let more = findings.len() - FINDINGS_MAX;
        findings.truncate(FINDINGS_MAX);
        findings.push(Finding::new(
            path,
            format!("there are {more} more problems"),
            "they are not listed",
        ));
    }

    findings
}

fn cannot_be_read(offsets: &Range<Offset>) -> String {
    let last = offsets.end.0 - 1;
    if last <= offsets.start.0 {
        format!("the record at offset {} cannot be read", offsets.start)
    } else {
        format!(
            "the records from offset {} to {last} cannot be read",
            offsets.start
        )
    }
}

impl SegmentReport<'_> {
    fn report(&mut self, finding: Finding) {
        self.findings.push(finding);
    }

    /// Checks the records of an intact batch.
    fn check_batch(&mut self, position: u64, header: &BatchHeader, batch: &[u8]) {
        let offsets = Offset(header.base_offset)..Offset(header.last_offset() + 1);

        if let Err(error) = check_records(batch) {
            let finding = Finding::new(&self.path, error.to_string(), cannot_be_read(&offsets));
            self.report(finding.at(position).starting_at(offsets.start));
        }

        self.state.has_gaps |= follows_gap(header, self.state.next_offset);
        self.state.next_offset = offsets.end;
        self.state.last_batch = Some(*header);
        self.state.verified.batches += 1;
        self.state.verified.records += u64::try_from(header.record_count).unwrap_or(0);
    }

    /// Reports the damage at the position of `scan`, and moves that to the next valid batch. Returns whether there is
    /// one. `header` is that of the damaged batch, if it has one.
    fn skip_damage(
        &mut self,
        scan: &mut SegmentScan,
        damage: BatchDamage,
        header: Option<BatchHeader>,
        context: &CheckContext,
    ) -> io::Result<bool> {
        let position = scan.position();
        let expected = scan.next_offset();
        let skipped = scan.skip_to_next_batch()?;

        if skipped.is_none() && self.is_last && context.is_running {
            // The node is writing here.
            return Ok(false);
        }

        self.state.transactions.forget();

        let end = skipped.as_ref().map_or(self.size, |it| it.bytes.end);
        let is_one_batch =
            header.is_some_and(|header| position + header.size_bytes() as u64 == end);
        let problem = if is_one_batch {
            damage.to_string()
        } else if skipped.is_none() && is_zero(&*self.file, position..end)? {
            format!("the last {} bytes are zeros", end - position)
        } else if skipped.is_none() && end - position < BatchHeader::SIZE_BYTES as u64 {
            "the last batch is incomplete".to_owned()
        } else {
            format!("{} bytes contain no valid batch", end - position)
        };

        // A start does not judge leader epochs.
        let is_seen_at_start = damage != BatchDamage::LeaderEpoch;
        let is_unsynced =
            !context.is_clean && !context.is_running && expected >= context.recovery_point;
        let lost_end = match (&skipped, header) {
            (Some(skipped), _) => skipped.offsets.end,
            (None, Some(header)) if !is_seen_at_start => Offset(header.last_offset() + 1),
            (None, _) => self.offsets.end,
        };

        let consequence = if is_seen_at_start && skipped.is_none() && self.is_last {
            "the next start removes them from the log".to_owned()
        } else if is_seen_at_start && skipped.is_some() && is_unsynced {
            "the next start ends the log here, and sets the rest aside in a file that ends in .damaged".to_owned()
        } else if lost_end <= expected {
            "no record is affected".to_owned()
        } else {
            cannot_be_read(&(expected..lost_end))
        };

        self.report(
            Finding::new(&self.path, problem, consequence)
                .at(position)
                .starting_at(expected),
        );

        // This gap is not one of compaction.
        if skipped.is_some() || !self.is_last || !is_seen_at_start {
            self.state.next_offset = lost_end;
        }

        Ok(skipped.is_some())
    }

    /// Reports the messages of formats 0 and 1 that begin at `position`, and returns the position after them.
    fn skip_old_messages(&mut self, position: u64) -> io::Result<u64> {
        let first = self.state.next_offset;
        let mut at = position;
        let mut count = 0_u64;
        while let Some(size) =
            old_message_size(&self.file.read_region(at, BatchHeader::SIZE_BYTES)?)
        {
            let message = self.file.read_region(at, size)?;
            if !is_old_message(&message) {
                break;
            }

            let offset = i64::from_be_bytes(*message.first_chunk().expect("checked"));
            self.state.next_offset = Offset(offset)
                .max(self.offsets.start)
                .min(self.offsets.end.plus(-1))
                .plus(1);
            at += size as u64;
            count += 1;
        }

        let problem = format!("{count} messages have format 0 or 1, which is not supported");
        let consequence = "the partition cannot be read. Copy the topic with an Apache Kafka that still knows the format";
        self.report(
            Finding::new(&self.path, problem, consequence)
                .at(position)
                .starting_at(first),
        );
        self.state.transactions.forget();

        Ok(at)
    }

    /// Notes offsets that are missing before the next segment.
    fn note_end(&mut self, next_base: Option<Offset>) {
        let end = self.state.next_offset;
        if let Some(next_base) = next_base.filter(|next| *next > end) {
            self.state.has_gaps |= is_beyond_index(self.offsets.start, next_base);
            self.state
                .gap_between
                .get_or_insert_with(|| (self.path.clone(), end..next_base));
            self.state.transactions.forget();
        }
    }
}

fn is_zero(file: &dyn DiskFile, bytes: Range<u64>) -> io::Result<bool> {
    let mut buffer = vec![0; SWEEP_BYTES];
    let mut at = bytes.start;
    while at < bytes.end {
        let wanted = SWEEP_BYTES.min(usize::try_from(bytes.end - at).unwrap_or(usize::MAX));
        let read = file.read_at(&mut buffer[..wanted], at)?;
        if read == 0 {
            break;
        }
        if buffer[..read].iter().any(|byte| *byte != 0) {
            return Ok(false);
        }

        at += read as u64;
    }

    Ok(true)
}

/// Compares the epochs of the batches with the checkpoint.
struct EpochCheck<'a> {
    entries: &'a [(LeaderEpoch, Offset)],
    context: CheckContext,
}

impl<'a> EpochCheck<'a> {
    fn new(entries: &'a [(LeaderEpoch, Offset)], context: CheckContext) -> Self {
        Self { entries, context }
    }

    fn check(&mut self, header: &BatchHeader, folder: &Path) -> Option<Finding> {
        let epoch = LeaderEpoch(header.partition_leader_epoch);
        let offset = Offset(header.base_offset);
        while let Some((_, start)) = self.entries.get(1)
            && *start <= offset
        {
            self.entries = &self.entries[1..];
        }

        let expected = self
            .entries
            .first()
            .filter(|(_, start)| *start <= offset)
            .map(|(epoch, _)| *epoch);

        if epoch.0 < 0 || expected == Some(epoch) {
            return None;
        }

        let CheckContext {
            is_running,
            is_clean,
            recovery_point,
            log_start_offset,
            ..
        } = self.context;

        let latest = self.entries.last().map(|(epoch, _)| *epoch);
        // The checkpoint may lack the epochs of the newest batches. The next start adds them.
        let is_new = latest.is_none_or(|latest| latest < epoch)
            && (is_running || (!is_clean && offset >= recovery_point));

        // Epochs begin at the first readable offset, which may be in the middle of a batch.
        let is_deleted = expected.is_none()
            && (offset < log_start_offset || latest.is_some_and(|latest| latest >= epoch));
        if is_new || is_deleted {
            return None;
        }

        let path = folder.join("leader-epoch-checkpoint");
        let finding = if expected.is_none() && latest.is_none() {
            let problem = format!("the file lacks leader epoch {epoch}");
            let consequence = "the next start takes the leader epochs from the batches";
            Finding::new(path, problem, consequence)
        } else {
            let expected = expected.map_or_else(|| "none".to_owned(), |epoch| epoch.to_string());
            let problem =
                format!("the batch has leader epoch {epoch}, but the file says {expected}");
            let consequence = "replicas may truncate their logs at the wrong offset. Delete the file while the node is shut down: \
                the next start takes the leader epochs from the batches";
            Finding::new(path, problem, consequence)
        };

        Some(finding.starting_at(offset))
    }
}
