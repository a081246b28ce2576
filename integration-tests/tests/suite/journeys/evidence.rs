//! What a journey leaves behind: the replicas on disk, and the logs of the nodes.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::harness::replicas;

use super::history::{LASTING_BYTES, OFFSETS, TRANSACTIONS};

/// Warnings of Kafka that only a faulty peer causes.
const HARMFUL: [&str; 8] = [
    "uncleanable",
    "InvalidRequestException",
    "SchemaException",
    "Unexpected api key",
    "CorruptRecordException",
    "AuthorizationException",
    "event failed with",
    "fatal fault",
];

/// Errors that come from stopping and starting nodes, whichever program they run.
const USUAL: [&str; 14] = [
    // An active controller is stopped.
    "because the event queue is now closed",
    // ApiVersions reaches a controller of 3.9 that is shutting down.
    "ControllerServer.featuresPublisher()",
    // The same with 4.4, which then also fails to count the error.
    "ControllerServer.raftManager()",
    "RequestMetrics$ErrorMeter.getOrCreateMeter()",
    // A coordinator writes just as its partition gets another leader.
    "NotLeaderOrFollowerException",
    // Kafka 4.0 logs only the message of that exception.
    "this error indicates that the broker is not the current leader",
    // A coordinator that has just loaded handles an outdated notice from its own log.
    "Execution of HighWatermarkUpdate failed due to New committed offset",
    // A forwarded request reaches a controller that has not loaded its ACLs yet.
    "AuthorizerNotReadyException",
    // A broker becomes the leader between two requests of a producer, which then repeats both. If a broker had really
    // lost a producer's sequence, librdkafka would raise a fatal error, and that fails the journey.
    "OutOfOrderSequenceException",
    // The machine is busy.
    "controller event queue overloaded",
    // These two come from the last controller of Kafka, which has lost its majority as it would if the others were
    // down.
    "Exceptionally slow controller event",
    "Graceful shutdown of RaftClient failed",
    // A request reaches a controller during an election.
    "NotControllerException",
    // A marker of a former coordinator arrives after that of the current one.
    "TransactionCoordinatorFencedException",
];

/// The entries of a log of Kafka that show harm, each with the first line of its exception.
pub(super) fn harm_to_kafka(log: &[String]) -> Vec<String> {
    let has_any = |text: &str, words: &[&str]| words.iter().any(|word| text.contains(word));
    let is_entry = |line: &str| has_any(line, &["] WARN ", "] ERROR "]);
    let entries = log
        .iter()
        .enumerate()
        .filter(|(_, line)| is_entry(line))
        .map(|(at, line)| {
            format!(
                "{line} {}",
                log.get(at + 1)
                    .filter(|next| !is_entry(next))
                    .map_or("", String::as_str)
            )
        });

    entries
        // Kafka builds the indexes of the truncated records that Dohle has set aside.
        .filter(|entry| {
            !(entry.contains("Could not find offset index file") && is_truncation(entry))
        })
        .filter(|entry| {
            (entry.contains("] ERROR ") || has_any(entry, &HARMFUL)) && !has_any(entry, &USUAL)
        })
        .collect()
}

/// Whether a text names a folder with truncated records, or with a replaced log.
fn is_truncation(text: &str) -> bool {
    let has_mark = |name: &str| name.contains(".00000000") || name.contains(".00000002");
    text.split('/')
        .any(|name| has_mark(name) && name.ends_with("-stray"))
}

/// For each replica of a compacted topic, the offset up to which its cleaner can work now: the start of its last
/// segment.
pub(super) fn cleanable_ends(log_directories: &[PathBuf]) -> Result<BTreeMap<PathBuf, i64>> {
    let mut ends = BTreeMap::new();
    for directory in log_directories {
        for replica in sorted_entries(directory)?
            .into_iter()
            .filter(|path| is_compacted(path))
        {
            let end = segments(&replica)?
                .last()
                .and_then(|last| last.file_stem()?.to_str()?.parse().ok());
            ends.insert(replica, end.context("no segment")?);
        }
    }

    ensure!(
        ends.values().any(|end| *end > 0),
        "there is nothing to clean"
    );

    Ok(ends)
}

/// Checks that the cleaners have reached these offsets, which they never do in an uncleanable partition.
pub(super) fn check_cleaned(ends: &BTreeMap<PathBuf, i64>) -> Result<()> {
    for (replica, end) in ends {
        let checkpoint = fs::read_to_string(replica.with_file_name("cleaner-offset-checkpoint"))?;
        let mut entries = checkpoint.lines().filter_map(|line| line.rsplit_once(' '));
        let entry = entries.find(|(partition, _)| replica.ends_with(partition.replace(' ', "-")));
        let cleaned: i64 = entry.map_or(Ok(0), |(_, offset)| offset.parse())?;
        ensure!(
            cleaned >= *end,
            "{replica:?} is cleaned up to {cleaned} instead of {end}"
        );
    }

    Ok(())
}

fn is_compacted(replica: &Path) -> bool {
    let topic = replica
        .file_name()
        .and_then(|name| name.to_str()?.rsplit_once('-'));
    topic.is_some_and(|(topic, _)| [OFFSETS, TRANSACTIONS].contains(&topic))
}

/// Checks that all replicas of each partition have the same bytes, or the same live records if they are compacted.
/// Returns the number of partitions.
pub(super) fn compare_replicas(log_directories: &[PathBuf]) -> Result<usize> {
    let mut partitions = BTreeMap::<_, Vec<PathBuf>>::new();
    for directory in log_directories {
        for folder in sorted_entries(directory)?
            .into_iter()
            .filter(|path| path.is_dir())
        {
            partitions
                .entry(folder.file_name().context("no name")?.to_owned())
                .or_default()
                .push(folder);
        }
    }

    partitions.retain(|name, _| name != "__cluster_metadata-0");

    let mut live_bytes = 0;
    for (name, replicas) in &partitions {
        ensure!(
            replicas.len() > 1,
            "{name:?} has only the replica {replicas:?}"
        );

        if is_compacted(&replicas[0]) {
            live_bytes += replicas::compare_compacted(replicas)?;
        } else if name.to_string_lossy().contains("-repartition-") {
            // Kafka Streams deletes the records that it has repartitioned.
            replicas::compare_ends(replicas)?;
        } else {
            replicas::compare(replicas)?;
        }
    }

    ensure!(
        live_bytes >= LASTING_BYTES,
        "offsets of former groups are lost: {live_bytes} bytes are left"
    );

    Ok(partitions.len())
}

fn segments(replica: &Path) -> Result<Vec<PathBuf>> {
    Ok(sorted_entries(replica)?
        .into_iter()
        .filter(|path| path.extension().is_some_and(|it| it == "log"))
        .collect())
}

fn sorted_entries(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = fs::read_dir(folder)?
        .map(|entry| Ok(entry?.path()))
        .collect::<Result<Vec<_>>>()?;

    // A replica that was killed may have had uncommitted records.
    paths.retain(|path| !is_truncation(&path.to_string_lossy()));
    paths.sort();
    Ok(paths)
}
