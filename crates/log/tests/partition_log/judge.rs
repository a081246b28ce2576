//! Everything that reads batches blames the same one for a flipped bit, and none passes over it.

use std::io::IoSlice;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use dohle_log::{
    CompactionError, DamageKind, LogCopy, OpenOptions, PartitionLog, Verdict, judge_batches,
};
use dohle_model::{LeaderEpoch, Offset};
use dohle_protocol::record_batch::BatchHeader;
use dohle_seams::simulated::SimulatedDisk;
use dohle_seams::{Disk, OpenMode};

use crate::compaction::{BUFFER_BYTES, compact, compacted};
use crate::repair::check;
use crate::support::*;
use crate::verification::verify;

/// A segment has twelve batches of three records.
const SEGMENT_BATCHES: usize = 12;
const BATCH_COUNT: u32 = 30;
const END: Offset = Offset(90);
/// The offsets of the second segment, in which the damage is.
const SEGMENT: Range<Offset> = Offset(36)..Offset(72);
/// The bits of a header with its leader epoch. Only a log's own list of epochs can contradict them.
const EPOCH_BITS: Range<usize> = 12 * 8..16 * 8;

/// A closed log of which one bit is flipped.
struct Case {
    disk: Arc<SimulatedDisk>,
    file: PathBuf,
    /// The offsets of the damaged batch.
    offsets: Range<Offset>,
    /// The position of the damaged batch in its file.
    position: usize,
    bit: usize,
}

/// Each bit in the headers of the first, a middle and the last batch of a segment.
fn cases() -> impl Iterator<Item = Case> {
    let intact = disk(1);
    let mut log = open(&intact);
    fill(&mut log, BATCH_COUNT);
    log.close().unwrap();

    let file = path(&format!("{:020}.log", SEGMENT.start.0));
    let bytes = intact.read_to_end(&file).unwrap();

    let case = move |(batch, bit): (usize, usize)| {
        let position = batch * (bytes.len() / SEGMENT_BATCHES);
        let at = position + bit / 8;
        let flipped = [bytes[at] ^ (1 << (bit % 8))];

        let disk = intact.snapshot();
        disk.open(&file, OpenMode::ReadWrite)
            .unwrap()
            .write_vectored_at(&[IoSlice::new(&flipped)], at as u64)
            .unwrap();

        let first = SEGMENT.start.plus(3 * batch as i64);
        Case {
            disk,
            file: file.clone(),
            offsets: first..first.plus(3),
            position,
            bit,
        }
    };

    let bits = |batch| (0..BatchHeader::SIZE_BYTES * 8).map(move |bit| (batch, bit));
    [0, 5, SEGMENT_BATCHES - 1]
        .into_iter()
        .flat_map(bits)
        .map(case)
}

fn cases_outside_the_epoch() -> impl Iterator<Item = Case> {
    cases().filter(|case| !EPOCH_BITS.contains(&case.bit))
}

impl Case {
    fn name(&self) -> String {
        format!("bit {} of the batch at {}", self.bit, self.offsets.start)
    }

    fn bytes(&self) -> Bytes {
        self.disk.read_to_end(&self.file).unwrap().into()
    }

    fn assert_is_blamed(&self, log: &PartitionLog) {
        let damage: Vec<_> = log
            .reader()
            .damage()
            .into_iter()
            .map(|damage| (damage.kind, damage.offsets))
            .collect();

        let expected = (DamageKind::Unreadable, self.offsets.clone());
        assert_eq!(damage, [expected], "{}", self.name());
    }
}

#[test]
fn check_blames_the_flipped_batch() {
    for case in cases() {
        let mut log = reopen_cleanly(&case.disk, END);
        check(&mut log);
        case.assert_is_blamed(&log);
    }
}

#[test]
fn recovery_blames_the_flipped_batch() {
    for case in cases_outside_the_epoch() {
        // A start reads a sealed segment only to rebuild its index.
        case.disk
            .remove_file(&case.file.with_extension("index"))
            .unwrap();
        case.assert_is_blamed(&reopen_cleanly(&case.disk, END));
    }
}

#[test]
fn verification_blames_the_flipped_batch() {
    for case in cases() {
        let (verified, findings) = verify(&case.disk, FOLDER);
        let places: Vec<_> = findings
            .iter()
            .map(|finding| (finding.path.as_path(), finding.position, finding.offset))
            .collect();

        let position = Some(case.position as u64);
        let expected = (case.file.as_path(), position, Some(case.offsets.start));
        assert_eq!(places, [expected], "{}: {findings:?}", case.name());
        assert_eq!(verified.batches, u64::from(BATCH_COUNT) - 1);
    }
}

#[test]
fn follower_takes_nothing_from_the_flipped_batch_on() {
    for case in cases_outside_the_epoch() {
        // A fetcher leaves an unconfirmed batch out until the leader has vouched for it.
        let records = case.bytes();
        let unconfirmed = judge_batches(&records, SEGMENT.start..Offset(i64::MAX))
            .find(|batch| batch.verdict == Verdict::Unconfirmed);
        let records = records.slice(..unconfirmed.map_or(records.len(), |batch| batch.position));

        let mut follower = open(&disk(2));
        fill(&mut follower, SEGMENT_BATCHES as u32);
        // Bytes that are no whole batch are left to the next fetch, without an error.
        let _ = follower.append_as_follower(&records, LeaderEpoch(3), NOW);

        let end = follower.reader().log_end_offset();
        assert_eq!(end, case.offsets.start, "{}", case.name());
    }
}

#[test]
fn move_copies_nothing_from_the_flipped_batch_on() {
    for case in cases_outside_the_epoch() {
        let folder = Path::new("/elsewhere/orders-0");
        case.disk.create_directories(folder).unwrap();

        let source = reopen_cleanly(&case.disk, END).copy_source(NOW);
        let mut copy = LogCopy::new(&source, folder.into());

        // The small steps end at each batch, so that its successor is never a part of the same step.
        let mut steps = std::iter::repeat_with(|| copy.advance(&source, 1)).take(100);
        assert!(steps.any(|step| step.is_err()), "{}", case.name());

        let copied = folder.join(case.file.file_name().unwrap());
        let copied = case.disk.read_to_end(&copied).unwrap();
        assert_eq!(copied.len(), case.position, "{}", case.name());
    }
}

#[test]
fn upload_stops_before_the_flipped_batch_wherever_it_begins_and_ends() {
    for case in cases_outside_the_epoch() {
        let reader = reopen_cleanly(&case.disk, END).reader();

        for offsets in [SEGMENT, case.offsets.clone()] {
            let part = reader.segment_part(offsets.clone()).unwrap();
            let mut offset = offsets.start;
            while offset <= case.offsets.start
                && let Ok(chunk) = part.chunk(offset, 700)
            {
                offset = chunk.end_offset;
            }

            assert!(
                offset <= case.offsets.start,
                "{}, in {offsets:?}",
                case.name()
            );
        }
    }
}

#[test]
fn compaction_does_not_replace_a_segment_with_a_flipped_bit() {
    for case in cases_outside_the_epoch() {
        let before = case.bytes();
        let mut log = PartitionLog::open(OpenOptions {
            clean_shutdown: true,
            recovery_point: END,
            ..options(&case.disk, compacted())
        })
        .unwrap();

        let blamed = match compact(&mut log, &case.disk, BUFFER_BYTES, NOW) {
            Err(CompactionError::Damaged { offset, .. }) => Some(offset),
            _ => None,
        };
        assert_eq!(blamed, Some(case.offsets.start), "{}", case.name());
        assert_eq!(case.bytes(), before);
    }
}

#[test]
fn offsets_of_the_flipped_batch_do_not_pass_for_intact_or_for_a_gap() {
    for case in cases_outside_the_epoch() {
        let log = reopen_cleanly(&case.disk, END);
        let verify = |offsets: Range<Offset>| log.reader().verify_offsets(&[offsets]);

        for offset in case.offsets.start.0..case.offsets.end.0 {
            let verified = verify(Offset(offset)..Offset(offset + 1));
            assert!(
                verified.is_err(),
                "offset {offset} passes with {}",
                case.name()
            );
        }

        let others = [Offset(0)..case.offsets.start, case.offsets.end..END];
        let verified = log.reader().verify_offsets(&others);
        assert!(verified.is_ok(), "{verified:?} with {}", case.name());
    }
}
