//! Checks that a Kafka without dead-letter queues can load `__share_group_state`.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, ensure};
use dohle_config::ServerConfig;
use dohle_log::LogDirectory;
use dohle_seams::Disk;
use dohle_share_coordinator::ArchivingRecords;

use crate::internal_logs;

/// Checks that no record is in the state *archiving*, in which it waits for its dead letter. Kafka 4.3 does not know
/// this state, and would never deliver from such a share partition again.
///
/// # Errors
/// If there is such a record, or if a log cannot be read.
pub(crate) fn check_no_letters_wait(
    disk: &Arc<dyn Disk>,
    config: &ServerConfig,
    directories: &[LogDirectory],
) -> anyhow::Result<()> {
    let mut groups = BTreeSet::new();
    for directory in directories {
        for partition in directory
            .partitions()?
            .iter()
            .filter(|it| it.topic.as_str() == "__share_group_state")
        {
            let mut log = internal_logs::open(disk, config, directory, partition)?;
            let mut archiving = ArchivingRecords::default();
            let replayed =
                internal_logs::replay(&log.reader(), |key, value| Ok(archiving.note(key, value)?));
            replayed.with_context(|| format!("cannot read {partition}"))?;

            log.close()
                .with_context(|| format!("cannot close {partition}"))?;
            groups.extend(
                archiving
                    .share_partitions()
                    .map(|key| key.group_id().to_string()),
            );
        }
    }

    ensure!(
        groups.is_empty(),
        "these share groups have dead letters that are not written yet, which Kafka 4.3 cannot load: {}. Start Dohle, and run a \
         consumer of each until its letters are in the dead-letter topic, or reset its offsets. For Kafka 4.4, use --kafka-version 4.4",
        Vec::from_iter(groups).join(", ")
    );

    Ok(())
}
