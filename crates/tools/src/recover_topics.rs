//! `dohle recover topics`: lists the partitions that the metadata of a rebuilt quorum lacks, and makes topics of them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::process::ExitCode;

use clap::Args;
use dohle_client::Admin;
use dohle_client::admin::{Execution, NewTopic, StrayTopic, counted, named};
use serde_json::{Value, json};

use crate::own_commands::{ClusterOptions, finish, print_json};
use crate::table::Table;
use crate::tool::{Ended, Failure, block_on, warn};

/// The most empty partitions that are named. The name of a folder may have any index.
const EMPTY_NAMED_MAX: usize = 10_000;

/// The options of `dohle recover topics`.
#[derive(Debug, Args)]
pub struct StrayTopicOptions {
    #[command(flatten)]
    cluster: ClusterOptions,

    /// Make a topic of the partitions with this name or topic id. Start all brokers first
    #[arg(long, value_name = "TOPIC")]
    restore: Option<String>,

    /// Give the topic another name
    #[arg(long = "as", value_name = "NAME", requires = "restore")]
    name: Option<String>,

    /// A setting of the topic, whose former ones are lost; may be repeated [default: no limit of retention]
    #[arg(long, value_name = "NAME=VALUE", requires = "restore", value_parser = setting)]
    config: Vec<(String, String)>,

    /// Restore the topic although brokers are down that may have further partitions of it
    #[arg(long, requires = "restore")]
    ignore_absent: bool,

    /// Only show what --restore would do
    #[arg(long, requires = "restore")]
    dry_run: bool,

    /// Print the list as JSON
    #[arg(long, conflicts_with = "restore")]
    json: bool,
}

fn setting(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.trim().to_owned(), value.trim().to_owned()))
}

/// Runs `dohle recover topics`, and returns its exit status.
#[must_use]
pub fn stray_topics(options: &StrayTopicOptions) -> ExitCode {
    finish(
        block_on(run(options, &mut std::io::stdout())),
        "Describe on the cluster, and Alter for --restore",
    )
}

async fn run(options: &StrayTopicOptions, out: &mut dyn Write) -> Ended {
    let admin = options.cluster.connect("dohle-recover").await?;
    let strays = admin.describe_stray_topics().await?;
    let nodes = admin.describe_cluster_with_fenced_brokers().await?.nodes;
    let absent: Vec<i32> = nodes
        .iter()
        .filter(|node| node.is_fenced)
        .map(|node| node.id)
        .collect();

    if !absent.is_empty() {
        warn(&format!(
            "The stray partitions of brokers that are down are unknown: {}",
            named("broker", &absent)
        ));
    }

    let Some(wanted) = &options.restore else {
        if options.json {
            let topics = Value::from_iter(strays.iter().map(as_json));
            print_json(&json!({ "topics": topics, "absent_brokers": absent }), out)?;
        } else {
            list(&strays, out)?;
        }

        return Ok(ExitCode::SUCCESS);
    };

    let matching: Vec<_> = strays
        .iter()
        .filter(|it| it.name == *wanted || it.id.to_string() == *wanted)
        .collect();
    let stray = match matching[..] {
        [stray] => stray,
        [] => {
            return Err(Failure::text(format!(
                "No running broker has stray partitions of {wanted}."
            )));
        }
        _ => {
            return Err(Failure::text(format!(
                "Several topics had the name {wanted}. Name one of them by its id."
            )));
        }
    };

    if may_lack_partitions(stray, absent.len()) && !options.ignore_absent {
        return Err(Failure::text(format!(
            "The brokers that are down may have further partitions of {wanted}, which the topic would lack. Start \
             them. If they are gone for good, add --ignore-absent."
        )));
    }

    let last = stray.partitions.keys().next_back().copied().unwrap_or(0);
    let empty: Vec<i32> = (0..last)
        .filter(|index| !stray.partitions.contains_key(index))
        .take(EMPTY_NAMED_MAX)
        .collect();
    if !empty.is_empty() {
        warn(&format!(
            "A partition that no running broker has becomes empty: {}",
            named("partition", &empty)
        ));
    }

    let name = options.name.as_ref().unwrap_or(&stray.name);
    let mut configs = first_settings(name);
    configs.extend(options.config.iter().cloned());

    let settings: Vec<_> = configs
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();

    if options.dry_run {
        validate(&admin, name, &configs).await?;

        let partitions = counted(stray.partitions.len(), "stray partition");
        writeln!(
            out,
            "The topic {name} would be made of {partitions}, with {}.",
            settings.join(", ")
        )?;
        writeln!(out, "Nothing was changed.")?;
        return Ok(ExitCode::SUCCESS);
    }

    admin.restore_topic(stray, name, &configs).await?;
    writeln!(
        out,
        "Restored the topic {name} with {}.",
        settings.join(", ")
    )?;

    Ok(ExitCode::SUCCESS)
}

/// Whether all replicas of a partition could be on brokers that are down.
fn may_lack_partitions(stray: &StrayTopic, absent_count: usize) -> bool {
    stray
        .partitions
        .values()
        .all(|replicas| replicas.len() <= absent_count)
}

/// Has the controller check the name and the settings, as it would for a new topic.
async fn validate(
    admin: &Admin,
    name: &str,
    configs: &BTreeMap<String, String>,
) -> Result<(), Failure> {
    if admin.list_topics().await?.contains_key(name) {
        return Err(Failure::text(format!(
            "The topic {name} exists. Choose another name with --as."
        )));
    }

    let topic = NewTopic {
        name: name.to_owned(),
        partitions: Some(1),
        replication_factor: Some(1),
        assignment: Vec::new(),
        configs: configs.clone().into_iter().collect(),
    };

    match admin
        .create_topics(&[topic], Execution::ValidateOnly)
        .await
        .into_values()
        .find_map(Result::err)
    {
        Some(error) if error.is_authorization_failure() => {
            warn("Without Create on the topic, its settings are not checked.")
        }
        // The rules for topics are checked after the settings, and do not apply to a recovery.
        Some(error) if error.code() == Some(dohle_protocol::ErrorCode::PolicyViolation) => {}
        Some(error) => return Err(error.into()),
        None => {}
    }

    Ok(())
}

/// The settings with which a restored topic begins. The defaults of the cluster could delete the records before they
/// have been looked at.
fn first_settings(topic: &str) -> BTreeMap<String, String> {
    let settings: &[_] = match topic {
        "__consumer_offsets" | "__transaction_state" => &[("cleanup.policy", "compact")],
        "__share_group_state" => &[("cleanup.policy", "delete"), ("retention.ms", "-1")],
        _ => &[
            ("cleanup.policy", "delete"),
            ("retention.bytes", "-1"),
            ("retention.ms", "-1"),
        ],
    };

    settings
        .iter()
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect()
}

fn as_json(
    StrayTopic {
        name,
        id,
        partitions,
    }: &StrayTopic,
) -> Value {
    let replicas = partitions.iter().flat_map(|(index, replicas)| {
        replicas.iter().map(move |(broker, size)| json!({ "partition": index, "broker": broker, "size_bytes": size }))
    });
    json!({ "topic": name, "topic_id": id.to_string(), "replicas": Value::from_iter(replicas) })
}

fn list(strays: &[StrayTopic], out: &mut dyn Write) -> std::io::Result<()> {
    if strays.is_empty() {
        return writeln!(
            out,
            "The running brokers have no partitions that the metadata lacks."
        );
    }

    let mut table = Table::new(["TOPIC", "TOPIC-ID", "PARTITIONS", "BYTES", "BROKERS"]);
    for StrayTopic {
        name,
        id,
        partitions,
    } in strays
    {
        let size_bytes: i64 = partitions
            .values()
            .filter_map(|replicas| replicas.values().max())
            .sum();
        let brokers: BTreeSet<_> = partitions.values().flat_map(BTreeMap::keys).collect();
        let brokers = brokers
            .into_iter()
            .map(i32::to_string)
            .collect::<Vec<_>>()
            .join(",");
        table.add([name, id, &partitions.len(), &size_bytes, &brokers]);
    }

    table.write(out)?;
    writeln!(
        out,
        "To make a topic of them again, add --restore TOPIC, and --as NAME if the topic exists."
    )
}

#[cfg(test)]
mod tests {
    use dohle_model::Uuid;

    use super::*;

    #[test]
    fn partitions_may_be_missing_unless_the_topic_has_more_replicas_than_brokers_are_down() {
        let partitions = [(0, [(1, 10)].into()), (1, [(1, 10), (2, 10)].into())].into();
        let stray = StrayTopic {
            name: "orders".to_owned(),
            id: Uuid::ZERO,
            partitions,
        };
        assert_eq!(
            [0, 1, 2].map(|absent| may_lack_partitions(&stray, absent)),
            [false, false, true]
        );
    }
}
