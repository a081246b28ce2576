//! Finds all files in which a disk has records of a partition, also those that no log refers to.

use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use dohle_protocol::record_batch::BatchHeader;
use dohle_seams::Disk;

use super::Progress;
use crate::client::next_batch;

const DATA: &str = "/data";
/// How the unique part in the name of a folder begins that has a diverged tail.
const DIVERGENCE_MARK: &str = "00000000";
/// Where that part has the time.
const TIME_DIGITS: Range<usize> = 8..20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FolderKind {
    /// The folder of a replica.
    Log,
    /// The folder awaits its deletion, or has a copy that is under way.
    Passing,
    /// The replica has given these records up, at this time of its clock.
    SetAside { at_ms: i64 },
    /// The folder may have the last copy: a diverged tail, or any records set aside in the day after a rebuild of the
    /// quorum. These stay for `log.truncated.retention.ms`.
    LastCopy,
}

pub(super) struct Folder {
    pub(super) path: PathBuf,
    pub(super) kind: FolderKind,
    /// The base offsets of the segments in the log, which include an empty active one.
    pub(super) base_offsets: Vec<i64>,
    /// The segments with records, in the order of their offsets.
    pub(super) segments: Vec<Segment>,
}

pub(super) struct Segment {
    pub(super) base_offset: i64,
    /// The offset after its last batch.
    pub(super) end_offset: i64,
    pub(super) newest_ms: i64,
    pub(super) size_bytes: i64,
    /// Whether its file only awaits the end of `file.delete.delay.ms`.
    pub(super) is_deleted: bool,
    pub(super) batches: Vec<Bytes>,
}

impl Folder {
    /// The segments that still belong to the log.
    pub(super) fn live_segments(&self) -> impl Iterator<Item = &Segment> {
        self.segments.iter().filter(|segment| !segment.is_deleted)
    }

    pub(super) fn live_bytes(&self) -> i64 {
        self.live_segments().map(|segment| segment.size_bytes).sum()
    }
}

/// The folder of the replica, if the node has one.
pub(super) fn log_in(folders: &[Folder]) -> Option<&Folder> {
    folders.iter().find(|folder| folder.kind == FolderKind::Log)
}

/// Returns `None` for another file, and for a segment without records.
fn read_segment(disk: &dyn Disk, folder: &Path, name: &str) -> Option<Segment> {
    let (base_offset, suffix) = name.split_once(".log")?;
    let is_deleted = match suffix {
        "" => false,
        ".deleted" => true,
        _ => return None,
    };

    let mut bytes = Bytes::from(disk.read_to_end(&folder.join(name)).unwrap());
    let batches: Vec<_> = std::iter::from_fn(|| next_batch(&mut bytes)).collect();
    let headers: Vec<_> = batches
        .iter()
        .map(|batch| BatchHeader::decode(batch).unwrap())
        .collect();

    Some(Segment {
        base_offset: base_offset.parse().unwrap(),
        // The offsets in a segment that was set aside may be damaged.
        end_offset: headers.last().map(|last| {
            last.base_offset
                .saturating_add(i64::from(last.last_offset_delta) + 1)
        })?,
        newest_ms: headers.iter().map(|header| header.max_timestamp).max()?,
        size_bytes: batches
            .iter()
            .map(Bytes::len)
            .sum::<usize>()
            .try_into()
            .unwrap(),
        is_deleted,
        batches,
    })
}

impl Progress<'_> {
    /// The folders of a partition on the disk of a node, without stray partitions, which await an operator.
    pub(super) fn folders(self, node: u8, topic: &str, index: i32) -> Vec<Folder> {
        let disk = self.site.world().disk(self.site.machine(node)).clone();
        let partition = format!("{topic}-{index}");
        let mut folders = Vec::new();
        for entry in disk.list(Path::new(DATA)).unwrap() {
            let Some(suffix) = entry.name.strip_prefix(&partition) else {
                continue;
            };

            let path = Path::new(DATA).join(&entry.name);
            let files = disk.list(&path).unwrap();

            let is_whole_partition = files.iter().any(|file| file.name == "partition.metadata");
            let kind = match suffix.strip_prefix('.') {
                None if suffix.is_empty() => FolderKind::Log,
                None => continue,
                Some(unique) if !unique.ends_with("-stray") => FolderKind::Passing,
                Some(_) if is_whole_partition => continue,
                Some(unique) if unique.starts_with(DIVERGENCE_MARK) => FolderKind::LastCopy,
                Some(_) if self.stage.has_stale_limits.get() => FolderKind::LastCopy,
                Some(unique) => FolderKind::SetAside {
                    at_ms: i64::from_str_radix(&unique[TIME_DIGITS], 16).unwrap(),
                },
            };

            let base_offsets = files
                .iter()
                .filter_map(|file| file.name.strip_suffix(".log")?.parse().ok())
                .collect();
            let segments = files
                .iter()
                .filter_map(|file| read_segment(&*disk, &path, &file.name))
                .collect();
            folders.push(Folder {
                path,
                kind,
                base_offsets,
                segments,
            });
        }

        folders
    }
}
