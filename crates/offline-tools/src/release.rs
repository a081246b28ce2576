//! `dohle storage release`: hands the log directories of a single node, or of one adopted voter, over to Apache Kafka.

use std::io::Write;
use std::sync::Arc;

use anyhow::ensure;
use dohle_config::{Listener, ServerConfig};
use dohle_metadata::ConfigResource;
use dohle_quorum::{Endpoint, Endpoints, Release, ReleaseTarget, ReleasedLog, ReleasedMetadata};
use dohle_seams::Disk;

use crate::adopt::{LockedDirectories, OpenStore};
use crate::options::{KafkaVersion, ReleaseOptions};
use crate::{leftovers, share_state};

/// Releases the log directories of a node, or only prints what would happen.
///
/// # Errors
/// If they cannot be released, and then nothing has been changed. After an error of the disk, the command can be
/// repeated.
pub(crate) fn release(
    disk: &Arc<dyn Disk>,
    config: &ServerConfig,
    options: &ReleaseOptions,
    open_store: OpenStore<'_>,
    out: &mut dyn Write,
) -> anyhow::Result<()> {
    let directories = LockedDirectories::open(disk, config)?;

    // A broker in a running cluster has replicas, and tombstones in one of them would make them diverge. Only a single
    // node gets past this.
    if !config.roles.broker {
        return release_voter(disk, config, options, open_store, out);
    }

    ensure!(
        !config.controller_listeners.is_empty() && !config.controller_addresses.is_empty(),
        "Apache Kafka could not start with these settings: add a controller listener to listeners, and its address to \
         controller.quorum.bootstrap.servers"
    );
    ensure!(
        !config.remote_log().system_enable,
        "Apache Kafka cannot use Dohle's remote storage: turn it off for all topics, and then remove \
         remote.log.storage.system.enable"
    );

    let target = ReleaseTarget {
        is_at_least_4_4: options
            .kafka_version
            .map(|version| version == KafkaVersion::V4_4),
        has_dynamic_quorum: config.static_voters.is_empty(),
        endpoints: controller_endpoints(config),
    };

    let release = Release::plan(
        disk,
        &config.metadata_log_dir,
        directories.replica,
        &target,
        open_store,
    )?;

    match release.found() {
        None => writeln!(
            out,
            "An earlier release was interrupted. Its last steps will be repeated."
        )?,
        Some(found) => {
            directories.check_shutdown("Dohle")?;
            if !found.is_at_least_4_4 {
                share_state::check_no_letters_wait(disk, config, &directories.locked)?;
            }

            describe(found, out)?;
        }
    }

    if options.handover.dry_run {
        writeln!(out, "Nothing was changed.")?;
        return Ok(());
    }

    out.flush()?;

    if release.found().is_some() {
        for directory in &directories.locked {
            leftovers::remove(disk, config, directory, out)?;
        }
    }

    release.carry_out()?;
    writeln!(
        out,
        "Released. Apache Kafka can start with the same configuration as before."
    )?;

    Ok(())
}

fn release_voter(
    disk: &Arc<dyn Disk>,
    config: &ServerConfig,
    options: &ReleaseOptions,
    open_store: OpenStore<'_>,
    out: &mut dyn Write,
) -> anyhow::Result<()> {
    ensure!(
        options.kafka_version.is_none(),
        "--kafka-version is only for a single node. A voter returns to the release from which it was adopted, or to a later one"
    );

    let release = Release::plan_voter(disk, &config.metadata_log_dir, config, open_store)?;
    match release.found() {
        None => writeln!(
            out,
            "An earlier release was interrupted. Its last steps will be repeated."
        )?,
        Some(found) => describe_voter(found, out)?,
    }

    if options.handover.dry_run {
        writeln!(out, "Nothing was changed.")?;
        return Ok(());
    }

    out.flush()?;
    release.carry_out()?;
    writeln!(
        out,
        "Released. Apache Kafka can start with the same configuration as before."
    )?;

    Ok(())
}

fn describe_voter(found: &ReleasedMetadata, out: &mut dyn Write) -> std::io::Result<()> {
    let ReleasedMetadata {
        end_offset,
        epoch,
        topics,
        partitions,
        log,
        ..
    } = found;

    writeln!(
        out,
        "Found metadata up to offset {end_offset} (topics: {topics}, partitions: {partitions})."
    )?;
    writeln!(
        out,
        "This voter will continue there with Apache Kafka, in epoch {epoch}:"
    )?;

    let (files, dropped) = match log {
        ReleasedLog::Restored { dropped } => ("the files that it had before the adoption", dropped),
        ReleasedLog::Checkpoint { dropped } => {
            ("a checkpoint with the committed metadata", dropped)
        }
    };

    writeln!(out, "  It gets {files}.")?;

    if *dropped > 0 {
        writeln!(
            out,
            "  The last entries of its log ({dropped}) are dropped, because Apache Kafka's voters have gone on without it."
        )?;
    }

    writeln!(
        out,
        "  Apache Kafka's voters elect a leader once they are the majority."
    )
}

/// The controller listeners. Apache Kafka replaces them by the advertised ones as soon as it leads.
fn controller_endpoints(config: &ServerConfig) -> Endpoints {
    let endpoint = |listener: &Listener| Endpoint {
        listener: listener.name.clone(),
        host: listener
            .host
            .clone()
            .unwrap_or_else(|| "localhost".to_owned()),
        port: listener.port,
    };

    Endpoints(config.controller_listeners.iter().map(endpoint).collect())
}

fn describe(found: &ReleasedMetadata, out: &mut dyn Write) -> anyhow::Result<()> {
    writeln!(
        out,
        "Found metadata up to offset {} in epoch {} (topics: {}, partitions: {}).",
        found.end_offset, found.epoch, found.topics, found.partitions
    )?;

    if found.is_at_least_4_4 {
        writeln!(
            out,
            "Apache Kafka 4.4 or later will continue there (for Kafka 4.3, use --kafka-version 4.3):"
        )?;
    } else {
        writeln!(out, "Apache Kafka will continue there:")?;
    }

    writeln!(
        out,
        "  Records, committed offsets and settings stay as they are, in their folders."
    )?;
    writeln!(
        out,
        "  Records of groups that other groups have replaced get their tombstones."
    )?;

    for (name, present, new) in &found.changed_levels {
        if new > present {
            writeln!(out, "  {name} changes from {present} back to {new}.")?;
        } else {
            writeln!(
                out,
                "  {name} changes from {present} to {new}, the highest level that Kafka 4.3 supports."
            )?;
        }
    }

    if !found.removed_settings.is_empty() {
        writeln!(
            out,
            "  Kafka 4.3 does not know these settings. They are removed, unless you use --kafka-version 4.4:"
        )?;
    }

    list_settings(&found.removed_settings, out)?;

    if found.has_dohle_state {
        writeln!(
            out,
            "  dohle.version is turned off, and Dohle's own metadata record is removed."
        )?;
    }

    if !found.own_settings.is_empty() {
        writeln!(out, "  Only Dohle has these settings. They are removed:")?;
    }

    list_settings(&found.own_settings, out)
}

fn list_settings(
    settings: &[(ConfigResource, String, String)],
    out: &mut dyn Write,
) -> anyhow::Result<()> {
    for (resource, name, value) in settings {
        let owner = match resource {
            ConfigResource::Topic(topic) => format!("the topic {topic}"),
            ConfigResource::Group(group) => format!("the group {group}"),
            ConfigResource::Broker(Some(id)) => format!("broker {id}"),
            ConfigResource::Broker(None) => "all brokers".to_owned(),
            ConfigResource::ClientMetrics(subscription) => {
                format!("the subscription {subscription}")
            }
        };

        writeln!(out, "    {name}={value} of {owner}")?;
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use dohle_seams::simulated::SimulatedDisk;

    use super::*;
    use crate::fixtures::{CLUSTER, all_files, config, run_format};
    use crate::options::HandoverOptions;

    #[test]
    fn release_that_cannot_be_meant_is_refused() {
        let quorum = "controller.quorum.bootstrap.servers=localhost:9093\n";
        for (settings, kafka_version, words) in [
            (
                "process.roles=broker\nlisteners=PLAINTEXT://:9092",
                None,
                "a broker needs no conversion",
            ),
            (
                "process.roles=controller\nlisteners=CONTROLLER://:9093",
                Some(KafkaVersion::V4_4),
                "only for a single node",
            ),
            (
                "process.roles=controller\nlisteners=CONTROLLER://:9093",
                None,
                "nothing to release",
            ),
        ] {
            let disk = SimulatedDisk::new(1);
            let config = config(&format!("{quorum}{settings}\n"));
            run_format(
                &disk,
                &config,
                &format!("-t {CLUSTER} --no-initial-controllers"),
            )
            .unwrap();

            let before = all_files(&disk, "/".as_ref());

            let options = ReleaseOptions {
                handover: HandoverOptions {
                    config: "s".into(),
                    dry_run: false,
                },
                kafka_version,
            };

            let open_store = |_: &std::path::Path| Err(std::io::Error::other("not reached"));
            let released = release(
                &(disk.clone() as Arc<dyn Disk>),
                &config,
                &options,
                &open_store,
                &mut Vec::new(),
            );

            let refusal = released.unwrap_err().to_string();
            assert!(refusal.contains(words), "{refusal}");
            assert_eq!(all_files(&disk, "/".as_ref()), before);
        }
    }
}
