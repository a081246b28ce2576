//! Finds out which segments of a partition have all their objects.

use std::collections::{BTreeMap, BTreeSet};

use super::upload::CHUNK_BYTES;
use crate::error::TieringError;
use crate::manifest::{RemoteSegment, SegmentId};
use crate::status::RemoteSummary;
use crate::store::{RemotePartition, SegmentObjects};

/// Of a partition with more objects, only the folders are listed. Its uploads wait meanwhile, and stores list about
/// 5,000 names a second.
const LISTED_OBJECTS_MAX: u64 = 250_000;
/// The number of names that stores list for one request.
const PAGE_NAMES: u64 = 1000;

/// What a partition's folder has.
pub(super) struct Listing {
    pub(super) stored: BTreeSet<SegmentId>,
    /// The objects of each segment. `None` if they are too many to list.
    objects: Option<BTreeMap<SegmentId, SegmentObjects>>,
}

/// Estimates the number of objects in a partition's folder.
fn object_count(summary: &RemoteSummary) -> u64 {
    3 * summary.segment_count as u64 + summary.size_bytes / CHUNK_BYTES as u64
}

impl Listing {
    /// Lists the whole folder.
    pub(super) async fn of(
        remote: &RemotePartition,
        summary: &RemoteSummary,
    ) -> Result<Self, TieringError> {
        if object_count(summary) > LISTED_OBJECTS_MAX {
            return Ok(Self {
                stored: remote.stored_segments().await?.into_iter().collect(),
                objects: None,
            });
        }

        Ok(Self::of_objects(remote.segment_objects().await?))
    }

    /// Lists these segments one by one, or the whole folder if that takes fewer requests.
    pub(super) async fn with(
        segments: &[RemoteSegment],
        remote: &RemotePartition,
        summary: &RemoteSummary,
    ) -> Result<Self, TieringError> {
        if segments.len() as u64 > object_count(summary).div_ceil(PAGE_NAMES) {
            return Self::of(remote, summary).await;
        }

        let mut objects = BTreeMap::new();
        for segment in segments {
            objects.insert(segment.id, remote.objects_of(segment.id).await?);
        }

        Ok(Self::of_objects(objects))
    }

    fn of_objects(objects: BTreeMap<SegmentId, SegmentObjects>) -> Self {
        Self {
            stored: objects.keys().copied().collect(),
            objects: Some(objects),
        }
    }

    pub(super) fn is_complete(&self, segment: &RemoteSegment) -> bool {
        match &self.objects {
            Some(objects) => objects
                .get(&segment.id)
                .is_some_and(|found| found.are_complete(segment)),
            None => self.stored.contains(&segment.id),
        }
    }
}
