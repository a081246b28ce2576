//! What a journey leaves behind: the replicas on disk, and the logs of the nodes.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

/// Warnings of Kafka that only a faulty peer causes.
const HARMFUL: [&str; 7] = [
    "InvalidRequestException",
    "SchemaException",
    "Unexpected api key",
    "CorruptRecordException",
    "AuthorizationException",
    "event failed with",
    "fatal fault",
];

/// Errors that come from stopping and starting nodes, whichever program they run.
const USUAL: [&str; 8] = [
    // An active controller is stopped.
    "because the event queue is now closed",
    // A forwarded request reaches a controller that has not loaded its ACLs yet.
    "AuthorizerNotReadyException",
    // A broker becomes the leader between two requests of a producer, which then repeats both. If a broker had really lost a
    // producer's sequence, librdkafka would raise a fatal error, and that fails the journey.
    "OutOfOrderSequenceException",
    // The machine is busy.
    "controller event queue overloaded",
    // These two come from the last controller of Kafka, which has lost its majority as it would if the others were down.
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
    let entries = log.iter().enumerate().filter(|(_, line)| is_entry(line)).map(|(at, line)| {
        format!("{line} {}", log.get(at + 1).filter(|next| !is_entry(next)).map_or("", String::as_str))
    });
    entries
        .filter(|entry| (entry.contains("] ERROR ") || has_any(entry, &HARMFUL)) && !has_any(entry, &USUAL))
        .collect()
}

/// The lines of a log of Dohle that ask an operator to act.
pub(super) fn errors_of_dohle(log: &[String]) -> Vec<String> {
    log.iter().filter(|line| line.contains(" ERROR ") || line.contains("panicked")).cloned().collect()
}

/// Checks that all replicas of each partition have the same bytes, those of internal topics too. Returns the number of partitions.
pub(super) fn compare_replicas(log_directories: &[PathBuf]) -> Result<usize> {
    let mut partitions = BTreeMap::<_, Vec<PathBuf>>::new();
    for directory in log_directories {
        for folder in sorted_entries(directory)?.into_iter().filter(|path| path.is_dir()) {
            partitions.entry(folder.file_name().context("no name")?.to_owned()).or_default().push(folder);
        }
    }
    partitions.retain(|name, _| name != "__cluster_metadata-0");
    for (name, replicas) in &partitions {
        ensure!(replicas.len() > 1, "{name:?} has only the replica {replicas:?}");
        let first = content(&replicas[0])?;
        for other in &replicas[1..] {
            let bytes = content(other)?;
            let at = first.iter().zip(&bytes).position(|(one, other)| one != other);
            let sizes = (first.len(), bytes.len());
            ensure!(bytes == first, "{:?} and {other:?} have {sizes:?} bytes, and differ at {at:?}", replicas[0]);
        }
    }
    Ok(partitions.len())
}

fn content(replica: &Path) -> Result<Vec<u8>> {
    let segments = sorted_entries(replica)?.into_iter().filter(|path| path.extension().is_some_and(|it| it == "log"));
    Ok(segments.map(fs::read).collect::<Result<Vec<_>, _>>()?.concat())
}

fn sorted_entries(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    paths.sort();
    Ok(paths)
}
