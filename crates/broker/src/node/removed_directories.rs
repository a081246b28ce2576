//! Detects log directories that were removed from `log.dirs` although they contain partitions.
//!
//! Without this check, such partitions would start empty in another log directory, and the records written there would
//! conflict with the old ones once the directory is configured again.

use std::collections::BTreeSet;

use dohle_log::LogDirectory;
use dohle_metadata::Image;
use dohle_model::{BrokerId, DirectoryId, TopicPartition};

/// The maximum number of partitions in the error message.
const NAMED_MAX: usize = 10;

/// Partitions are missing, and so is a log directory that the node had before.
#[derive(Debug, thiserror::Error)]
#[error(
    "log.dirs no longer contains the log directory with the id {directory}, and no other one holds {partitions}. Add it to \
     log.dirs again; if it is lost, add a new folder in its place and format it with `dohle storage format --ignore-formatted`"
)]
pub struct RemovedDirectory {
    directory: DirectoryId,
    partitions: String,
}

/// Compares the log directories with those of the node's last registration, which `image` still contains. A new log
/// directory counts as the replacement of a missing one. Blocks.
///
/// # Errors
/// If a log directory is missing, and the log of a partition that is placed on this node is, too.
pub(crate) fn check(
    image: &Image,
    node_id: BrokerId,
    directories: &[LogDirectory],
) -> Result<(), RemovedDirectory> {
    let Some(broker) = image.broker(node_id) else {
        return Ok(());
    };

    let before: BTreeSet<_> = broker.log_directories.iter().copied().collect();
    let now: BTreeSet<_> = directories
        .iter()
        .map(|directory| directory.meta().directory_id)
        .collect();
    if !now.is_subset(&before) {
        return Ok(());
    }

    let Some(directory) = before.difference(&now).next().copied() else {
        return Ok(());
    };

    let placed = image
        .partitions()
        .filter(|(.., partition)| partition.replicas.contains(&node_id));
    let placed = placed.map(|(topic, index, _)| TopicPartition {
        topic: topic.name.clone(),
        partition: index,
    });

    // A directory that cannot be read fails when its logs are opened.
    let is_missing = |partition: &TopicPartition| {
        !directories
            .iter()
            .any(|directory| directory.has_partition(partition).unwrap_or(true))
    };
    let mut missing = placed
        .filter(is_missing)
        .map(|partition| partition.to_string());
    let mut partitions: Vec<String> = missing.by_ref().take(NAMED_MAX).collect();
    if partitions.is_empty() {
        return Ok(());
    }

    if missing.next().is_some() {
        partitions.push("...".to_owned());
    }

    Err(RemovedDirectory {
        directory,
        partitions: partitions.join(","),
    })
}
