//! Reading records that are no longer in memory.

use std::fs::{self, File};
use std::path::Path;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::{Broker, BrokerOptions};
use dohle_integration_tests::nodes::temporary_folder;
use dohle_integration_tests::observer::Observer;
use libtest_mimic::{Completion, Trial};
use rustix::fs::{Advice, fadvise};

use crate::stage::{same, trial_with_brokers};

const TOPIC: &str = "cold";

pub(crate) fn trials() -> Vec<Trial> {
    vec![trial_with_brokers(
        "cold_reads::evicted_records_are_read_from_disk",
        || {
            if !eviction_shows()? {
                return Ok(Completion::ignored_with(
                    "SKIPPED, missing: a temporary folder on a disk whose reads are counted",
                ));
            }

            evicted_records_are_read_from_disk().map(|()| Completion::Completed)
        },
    )]
}

/// Reads several segments, none of which is in the page cache.
fn evicted_records_are_read_from_disk() -> Result<()> {
    let broker = Broker::start(BrokerOptions::with(&["log.segment.bytes=2000000"]))?;
    let observer = Observer::new(&broker.bootstrap())?;
    observer.create_topic(TOPIC, 1, &[])?;

    let sent = observer.send_numbered(TOPIC, 0, &"value ".repeat(100), 10_000)?;
    let process = broker.process()?.id().to_string();
    let before = bytes_from_disk(&process)?;
    evict(&broker.data().join(format!("{TOPIC}-0")))?;
    same(
        "records",
        &sent,
        &Observer::new(&broker.bootstrap())?.records(TOPIC)?,
    )?;

    // The kernel may keep a page that is in use.
    let read = bytes_from_disk(&process)? - before;
    let stored = sent.iter().map(|record| record.value.len()).sum::<usize>();
    ensure!(
        read >= stored / 10 * 9,
        "only {read} of {stored} bytes came from the disk"
    );

    Ok(())
}

/// Whether the temporary folder lets files be evicted, and the kernel counts reading them again. A folder in memory
/// does not.
fn eviction_shows() -> Result<bool> {
    let Ok(before) = bytes_from_disk("thread-self") else {
        return Ok(false);
    };

    let folder = temporary_folder()?;
    let file = folder.path().join("probe");
    let content = vec![1; 1 << 20];
    fs::write(&file, &content)?;
    evict(folder.path())?;
    fs::read(&file)?;

    Ok(bytes_from_disk("thread-self")? - before >= content.len() / 2)
}

/// How much the kernel has read from disks for a process, given by its folder in `/proc`.
fn bytes_from_disk(process: &str) -> Result<usize> {
    let counters = fs::read_to_string(format!("/proc/{process}/io"))?;
    Ok(counters
        .lines()
        .find_map(|line| line.strip_prefix("read_bytes: "))
        .context("no read_bytes")?
        .parse()?)
}

/// Drops the files in a folder from the page cache.
fn evict(folder: &Path) -> Result<()> {
    for entry in fs::read_dir(folder).with_context(|| format!("read {}", folder.display()))? {
        let file = File::open(entry?.path())?;
        // Dirty pages would stay in the cache.
        file.sync_all()?;
        fadvise(&file, 0, None, Advice::DontNeed)?;
    }

    Ok(())
}
