//! DescribeDamage (API key 10028, ours): tells the console and `dohle status` which records the replicas of this broker
//! lack, how its checks and syncs are doing, and what it has set aside.

use std::collections::BTreeSet;
use std::sync::Arc;

use dohle_metadata::founding::Founding;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_damage_response::{DamageEntry, OfflineReplica};
use dohle_protocol::messages::{DescribeDamageRequest, DescribeDamageResponse};
use dohle_replication::{DamageReport, Prospect};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::request::response::{count_field, milliseconds_field};

/// The most entries in each list of a response. The response counts the other ranges of records.
const ENTRIES_MAX: usize = 1000;

/// As in DescribeLogDirs, Describe on the cluster shows the replicas of all topics.
impl Api for DescribeDamageRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<DescribeDamageResponse> {
        let refuse = || failure(ErrorCode::ClusterAuthorizationFailed);
        Authorization::all_or_nothing(access.cluster(Operation::Describe), refuse)
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeDamageRequest,
) -> Answer<DescribeDamageResponse> {
    let replicas = &context.broker.replicas;
    let is_wanted = |topic: &str| {
        request
            .topic_name
            .as_ref()
            .is_none_or(|wanted| wanted == topic)
    };

    // Counted first, so that no check ends unnoticed after its findings were read.
    let checked = replicas.partitions_being_checked();
    let pending_checks = checked
        .iter()
        .filter(|it| is_wanted(it.topic_partition().topic.as_str()))
        .count();

    let mut damage = replicas.damage();
    damage.retain(|report| is_wanted(report.topic_partition.topic.as_str()));

    let ages = replicas
        .directories()
        .iter()
        .map(|directory| replicas.last_check_age(directory));
    let oldest_age = ages
        .collect::<Option<Vec<_>>>()
        .and_then(|ages| ages.into_iter().max());

    let count = |number: usize| i32::try_from(number).unwrap_or(i32::MAX);
    let offline = replicas
        .offline_replicas(&context.image)
        .into_iter()
        .filter(|it| is_wanted(it.topic.as_str()));
    let offline = offline.map(|it| OfflineReplica {
        topic_name: it.topic.to_string(),
        partition_index: it.partition.0,
    });

    let fsync_enable = context.broker.effective.load().topic_defaults.fsync_enable;
    let directories = replicas.directories().iter();
    let slow = directories.filter(|it| fsync_enable && it.is_too_slow());

    let mut response = DescribeDamageResponse {
        error_code: ErrorCode::None.code(),
        omitted_entries: count(damage.len().saturating_sub(ENTRIES_MAX)),
        damage: damage.into_iter().take(ENTRIES_MAX).map(entry).collect(),
        pending_checks: count(pending_checks),
        last_check_age_ms: oldest_age.map_or(-1, milliseconds_field),
        repaired_segments: i64::try_from(replicas.repaired_segments()).unwrap_or(i64::MAX),
        offline_replicas: offline.take(ENTRIES_MAX).collect(),
        set_aside_bytes: count_field(
            replicas
                .directories()
                .iter()
                .map(|it| it.set_aside_sizes().last_copy_bytes())
                .sum(),
        ),
        fsync_enable: fsync_enable.into(),
        slow_log_dirs: slow.map(|it| it.path().display().to_string()).collect(),
        ..DescribeDamageResponse::default()
    };

    let rebuild = match request.topic_name {
        None => context.image.founding().and_then(Founding::rebuild),
        Some(_) => None,
    };

    let replicas = Arc::clone(replicas);
    Answer::Later(Box::pin(async move {
        if replicas.clock_lead().or(replicas.clock_lag()).is_some() {
            // All clocks may have jumped together, as when a laptop wakes up.
            replicas.compare_clocks().await;
            response.clock_lead_ms = replicas.clock_lead().map_or(-1, milliseconds_field);
            response.clock_lag_ms = replicas.clock_lag().map_or(-1, milliseconds_field);
        }

        if let Some(rebuild) = rebuild {
            let strays = replicas.stray_partitions(rebuild).await;
            let names: BTreeSet<_> = strays
                .iter()
                .map(|stray| stray.partition.topic.to_string())
                .collect();
            response
                .stray_topic_names
                .extend(names.into_iter().take(ENTRIES_MAX));
        }

        response
    }))
}

fn entry(
    DamageReport {
        topic_partition,
        offsets,
        prospect,
    }: DamageReport,
) -> DamageEntry {
    let entry = DamageEntry {
        topic_name: topic_partition.topic.as_str().to_owned(),
        partition_index: topic_partition.partition.0,
        start_offset: offsets.start.0,
        end_offset: offsets.end.0,
        ..DamageEntry::default()
    };

    match prospect {
        Prospect::Repair { obstacle } => DamageEntry { obstacle, ..entry },
        Prospect::Lost { absent } => DamageEntry {
            is_lost: true,
            absent_broker_ids: absent.iter().map(|id| id.0).collect(),
            ..entry
        },
        Prospect::Reused => DamageEntry {
            is_lost: true,
            is_reused: true,
            ..entry
        },
    }
}

fn failure(error: ErrorCode) -> DescribeDamageResponse {
    DescribeDamageResponse {
        error_code: error.code(),
        ..DescribeDamageResponse::default()
    }
}
