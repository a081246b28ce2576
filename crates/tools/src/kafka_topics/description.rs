//! The settings and the partitions of topics.

use std::collections::BTreeMap;
use std::io::Write;

use dohle_client::admin::{
    ConfigResourceType, ConfigSource, DescribeConfigsOptions, PartitionInfo, PartitionReassignment,
    Reassignments, TopicDescription, all,
};
use dohle_client::{Admin, ClientError};
use dohle_model::Uuid;
use dohle_protocol::ErrorCode;

use super::REPORTS;
use crate::options::Options;
use crate::tool::Failure;
use crate::{java, topics};

pub(super) async fn describe(
    options: &Options,
    admin: &Admin,
    topics: BTreeMap<String, TopicDescription>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let resources: Vec<_> = topics
        .keys()
        .map(|name| ConfigResourceType::Topic.named(name))
        .collect();
    let configs = all(admin
        .describe_configs(&resources, &DescribeConfigsOptions::default())
        .await)?;

    let alive = admin.list_node_ids().await?;
    let partitions = topics::replicas(topics.clone()).into_keys().collect();
    let reassignments = match admin.list_partition_reassignments(Some(&partitions)).await {
        Err(ClientError::Unsupported(_)) => Reassignments::new(),
        Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
            Reassignments::new()
        }
        listed => listed?,
    };

    let reports_partitions = REPORTS.iter().any(|report| options.has(report));
    // Both are ordered by name.
    for ((name, TopicDescription { id, partitions, .. }), configs) in
        topics.into_iter().zip(configs.into_values())
    {
        let configs = java::hash_order(configs, |config| &config.name);
        let set: Vec<_> = configs
            .iter()
            .filter(|config| config.source != ConfigSource::Default)
            .collect();
        let moving = |index| reassignments.get(&(name.clone(), index));

        if !reports_partitions
            && (!options.has("topics-with-overrides") || !set.is_empty())
            && let Some(first) = partitions.first()
        {
            let replicas = first.replication_factor(moving(first.index));
            let settings = set
                .iter()
                .map(|it| format!("{}={}", it.name, it.value.as_deref().unwrap_or("null")));
            write!(out, "Topic: {name}")?;

            if id != Uuid::ZERO {
                write!(out, "\tTopicId: {id}")?;
            }

            write!(
                out,
                "\tPartitionCount: {}\tReplicationFactor: {replicas}",
                partitions.len()
            )?;
            writeln!(out, "\tConfigs: {}", java::joined(settings, ","))?;
        }

        if options.has("topics-with-overrides") {
            continue;
        }

        let min_isr = configs
            .iter()
            .find(|config| config.name == "min.insync.replicas");
        let min_isr: usize = min_isr
            .and_then(|config| config.value.as_ref()?.parse().ok())
            .unwrap_or(1);
        for partition in &partitions {
            let moving = moving(partition.index);
            let isr = partition.isr.len();
            let is_shown = !reports_partitions
                || options.has("under-replicated-partitions")
                    && partition.replication_factor(moving) > isr
                || options.has("unavailable-partitions")
                    && partition.leader.is_none_or(|id| !alive.contains(&id))
                || options.has("under-min-isr-partitions")
                    && (partition.leader.is_none() || isr < min_isr)
                || options.has("at-min-isr-partitions") && isr == min_isr;

            if is_shown {
                write_partition(&name, partition, moving, out)?;
            }
        }
    }

    Ok(())
}

fn write_partition(
    topic: &str,
    partition: &PartitionInfo,
    moving: Option<&PartitionReassignment>,
    out: &mut dyn Write,
) -> std::io::Result<()> {
    let ids = |ids: &[i32]| java::joined(ids, ",");
    let leader = partition
        .leader
        .map_or_else(|| "none".to_owned(), |id| id.to_string());
    write!(
        out,
        "\tTopic: {topic}\tPartition: {}\tLeader: {leader}",
        partition.index
    )?;

    write!(
        out,
        "\tReplicas: {}\tIsr: {}",
        ids(&partition.replicas),
        ids(&partition.isr)
    )?;

    if let Some(moving) = moving {
        write!(out, "\tAdding Replicas: {}", ids(&moving.adding_replicas))?;
        write!(
            out,
            "\tRemoving Replicas: {}",
            ids(&moving.removing_replicas)
        )?;
    }

    match &partition.eligible {
        Some((eligible, last_known)) => writeln!(
            out,
            "\tElr: {}\tLastKnownElr: {}",
            ids(eligible),
            ids(last_known)
        ),
        None => writeln!(out, "\tElr: N/A\tLastKnownElr: N/A"),
    }
}
