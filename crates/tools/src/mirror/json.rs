//! The output of `--json`. Scripts read it, so fields keep their names.

use std::collections::BTreeMap;
use std::time::Duration;

use dohle_client::admin::mirrors::{
    MirrorCheck, MirrorDescription, MirrorLag, MirrorRemark, MirroredPartition, MirroredTopic,
    Mirrors, Observation, VerificationProgress,
};
use dohle_seams::WallClock;
use dohle_seams::live::LiveClock;
use serde_json::{Value, json};

pub(super) fn mirrors(mirrors: &Mirrors) -> Value {
    let unanswered = mirrors
        .unanswered
        .iter()
        .map(|(id, error)| json!({ "broker": id, "error": error.message() }));

    json!({
        "mirrors": Value::from_iter(mirrors.by_name.values().map(mirror)),
        "former_topics": topics(&mirrors.former_topics),
        "read_only_topics": mirrors.read_only_topics,
        "unanswered": Value::from_iter(unanswered),
    })
}

pub(super) fn check(check: &MirrorCheck, raises_version: bool) -> Value {
    let is_known = check.source_cluster_id.is_some();
    json!({
        "source_cluster_id": check.source_cluster_id,
        "source_version": is_known.then_some(&check.source_version),
        "round_trip_ms": milliseconds(check.round_trip),
        "topic_count": is_known.then_some(check.topic_count),
        "partition_count": is_known.then_some(check.partition_count),
        "group_count": is_known.then_some(check.group_count),
        "raises_dohle_version": raises_version,
        "findings": Value::from_iter(check.findings.iter().map(remark)),
    })
}

/// `result` is `equal`, `different` or `incomplete`.
pub(super) fn verification(
    result: &str,
    observations: &[Observation],
    progress: &VerificationProgress,
) -> Value {
    let observations = observations
        .iter()
        .map(|it| json!({ "kind": super::verification::label(it.kind), "subject": it.subject, "message": it.text }));
    json!({
        "result": result,
        "observations": Value::from_iter(observations),
        "compared_offsets": progress.compared_offsets,
        "partitions": progress.partitions,
        "groups": progress.groups,
        "equal_bytes": progress.equal_bytes,
    })
}

fn remark(it: &MirrorRemark) -> Value {
    json!({ "severity": it.severity.name(), "topic": it.topic, "group": it.group, "message": it.message })
}

fn mirror(mirror: &MirrorDescription) -> Value {
    let findings = mirror.remarks.iter().map(remark);
    let codes: Vec<_> = mirror
        .findings(LiveClock.now_ms())
        .iter()
        .map(|it| it.code().name())
        .collect();
    let fields = json!({
        "name": mirror.name,
        "state": mirror.state_name(),
        "source_cluster_id": mirror.source_cluster_id,
        "source_problem": mirror.source_problem,
        "settings": (!mirror.settings.is_empty()).then_some(&mirror.settings),
        "coordinator": mirror.coordinator,
        "copied_groups": mirror.copied_groups,
        "offsets_age_ms": milliseconds(mirror.offsets_age),
        "metadata_age_ms": milliseconds(mirror.metadata_age),
        "failed_partitions": mirror.failures().count(),
        "findings": mirror.has_coordinator_answered.then(|| Value::from_iter(findings)),
        "finding_codes": codes,
        "topics": topics(&mirror.topics),
    });

    with_lag(fields, mirror.lag())
}

fn topics(topics: &BTreeMap<String, MirroredTopic>) -> Value {
    let topics = topics.iter().map(|(name, topic)| {
        let fields = json!({
            "name": name,
            "state": topic.state_name(),
            "changed_at_ms": topic.changed_at_ms,
            "has_caught_up": topic.has_caught_up,
            "uncopied_records": topic.uncopied_records,
            "partitions": Value::from_iter(topic.partitions.iter().map(partition)),
        });

        with_lag(fields, Some(topic.lag()))
    });

    topics.collect()
}

fn partition((index, partition): (&i32, &MirroredPartition)) -> Value {
    let failure = partition.failure.as_ref().map(|it| {
        json!({
            "cause": it.cause_name(),
            "message": it.message,
            "remedy": it.remedy(),
            "recovery_offset": it.recovery_offset,
        })
    });

    let fields = json!({
        "partition": index,
        "mirrored_end": partition.mirrored_end,
        "source_end": partition.source_end,
        "has_open_transaction": partition.leader_epoch.map(|_| partition.has_open_transaction),
        "aborted_transactions": partition.leader_epoch.map(|_| partition.aborted_transactions),
        "problem": partition.problem,
        "failure": failure,
    });

    with_lag(fields, Some(partition.lag()))
}

fn with_lag(mut object: Value, lag: Option<MirrorLag>) -> Value {
    object["lag_records"] = lag.and_then(|lag| lag.records).into();
    object["lag_ms"] = milliseconds(lag.and_then(|lag| lag.time)).into();
    object["contact_age_ms"] = milliseconds(lag.and_then(|lag| lag.contact_age)).into();
    object
}

fn milliseconds(time: Option<Duration>) -> Option<u64> {
    time?.as_millis().try_into().ok()
}
