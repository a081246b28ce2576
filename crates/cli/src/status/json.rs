//! The output of `--json`. Scripts read it, so fields keep their names. What is unknown is `null`.

use std::collections::BTreeMap;
use std::time::Duration;

use dohle_client::ClientError;
use dohle_client::admin::{
    BrokerCondition, ClusterClients, ClusterHealth, Finding, GroupLags, HeldPartition, HiddenPart,
    Lag, OpenTransactions, OutOfSyncReplicas, Rebalance, RemoteStorage, Subject, TieredLog,
};
use serde_json::{Value, json};

fn milliseconds(time: impl Into<Option<Duration>>) -> Option<u64> {
    time.into()?.as_millis().try_into().ok()
}

fn list<T>(items: impl IntoIterator<Item = T>, value: impl FnMut(T) -> Value) -> Value {
    items.into_iter().map(value).collect()
}

pub(super) fn finding(finding: &Finding) -> Value {
    let subject = match finding.subject() {
        Subject::Cluster => json!({}),
        Subject::Brokers(ids) => json!({ "brokers": ids }),
        Subject::Controller(id) => json!({ "controller": id }),
        Subject::LogDirectory { broker, path } => {
            json!({ "brokers": [broker], "log_directory": path })
        }
        Subject::Topics(topics) => json!({ "topics": topics }),
        Subject::Partitions(partitions) => json!({
            "partition_count": partitions.count,
            "partitions": list(&partitions.first, |(topic, index)| json!({ "topic": topic, "partition": index })),
        }),
        Subject::Records(records) => json!({
            "records": list(records, |it| json!({
                "topic": it.partition.0,
                "partition": it.partition.1,
                "broker": it.broker,
                "start_offset": it.offsets.start,
                "end_offset": it.offsets.end,
            })),
        }),
        Subject::Transactions(open) => {
            json!({ "transactional_ids": list(open, |it| json!(it.id)) })
        }
        Subject::PartitionTransactions(open) => json!({
            "partitions": list(open, |it| json!({ "topic": it.partition.0, "partition": it.partition.1 })),
        }),
        Subject::Group(id) => json!({ "group": id }),
        Subject::Mirror(name) => json!({ "mirror": name }),
    };

    json!({
        "code": finding.code().name(),
        "severity": finding.severity().name(),
        "message": finding.to_string(),
        "remedy": finding.remedy(),
        "subject": subject,
    })
}

pub(super) fn unanswered((broker, error): &(i32, ClientError)) -> Value {
    json!({ "broker": broker, "error": error.message() })
}

pub(super) fn cluster(
    cluster: &ClusterHealth,
    builds: &BTreeMap<i32, String>,
    findings: &[Finding],
) -> Value {
    let counts = cluster.replica_counts();
    let liveness = cluster.liveness();
    let brokers = list(&cluster.brokers, |broker| {
        let id = broker.node.id;
        let own = broker.state.as_ref().ok();
        let counts = counts.get(&id).copied().unwrap_or_default();

        let directories = own.filter(|own| !own.log_dirs.is_empty()).map(|own| {
            list(&own.log_dirs, |it| {
                let size_bytes = it.error.is_none().then(|| it.replicas.iter().map(|it| it.size_bytes).sum::<i64>());
                let has_failed = it.error.is_some();
                json!({ "path": it.path, "has_failed": has_failed, "size_bytes": size_bytes, "free_bytes": it.usable_bytes })
            })
        });

        json!({
            "id": id,
            "host": broker.node.host,
            "port": broker.node.port,
            "rack": broker.node.rack,
            "state": match liveness.condition(id) {
                BrokerCondition::Up => "up",
                BrokerCondition::Down => "down",
                BrokerCondition::Unknown => "unknown",
            },
            "build": builds.get(&id),
            "leaders": liveness.confirms(&[id]).then_some(counts.leaders),
            "replicas": counts.replicas,
            "log_directories": directories,
        })
    });

    let controllers = cluster.quorum.iter().flatten().next().map(|quorum| {
        list(quorum.controllers(), |it| {
            let entries_behind = (!it.is_silent()).then_some(it.entries_behind);
            json!({ "id": it.id, "is_active": it.is_active, "is_silent": it.is_silent(), "entries_behind": entries_behind })
        })
    });

    let groups = cluster
        .brokers
        .iter()
        .filter_map(|it| it.state.as_ref().ok())
        .flat_map(|own| own.groups.values());

    let share_groups = list(cluster.share_groups.values(), |it| {
        let is_counted = cluster.has_all_deliveries(it);
        let is_measured = it.backlog >= 0 && it.unknown_partition_count == 0;
        json!({
            "group": it.group_id,
            "backlog": is_measured.then_some(it.backlog),
            "oldest_age_ms": (is_measured && !it.lacks_an_age && it.oldest_age_ms >= 0).then_some(it.oldest_age_ms),
            "in_flight": is_counted.then_some(it.in_flight),
            "redeliveries": is_counted.then_some(it.redeliveries),
            "dead_letters": is_counted.then_some(it.dead_letters),
        })
    });

    let mirrors = list(cluster.mirrors.by_name.values(), |it| {
        let (records, time) = it.lag().map_or((None, None), |lag| (lag.records, lag.time));
        json!({ "name": it.name, "state": it.state_name(), "lag_records": records, "lag_ms": milliseconds(time) })
    });

    json!({
        "cluster_id": cluster.id,
        "brokers": brokers,
        "controllers": controllers,
        "topic_count": cluster.topics,
        "partition_count": cluster.partitions.len(),
        "unknown_partition_count": cluster.unknown_partition_count(),
        "group_count": cluster.has_all_groups().then(|| groups.sum::<usize>()),
        "share_groups": (!cluster.hidden.contains(&HiddenPart::ShareGroups)).then_some(share_groups),
        "mirrors": (!cluster.hidden.contains(&HiddenPart::Mirrors)).then_some(mirrors),
        "findings": list(findings, finding),
        "hidden": list(&cluster.hidden, |part| json!(part.to_string())),
    })
}

pub(super) fn rebalances(groups: &BTreeMap<String, Vec<Rebalance>>) -> Value {
    let rebalance = |it: &Rebalance| {
        let causes = list(&it.causes, |cause| {
            json!({
                "reason": cause.reason.map(|reason| reason.summary()),
                "client_id": cause.member.as_ref().map(|member| &member.client_id),
                "host": cause.member.as_ref().map(|member| &member.host),
                "message": cause.to_string(),
                "remedy": cause.advice(),
            })
        });

        json!({
            "epoch": it.epoch,
            "started_at_ms": it.started_at_ms,
            "duration_ms": milliseconds(it.duration),
            "causes": causes,
            "omitted_cause_count": it.omitted_cause_count,
        })
    };

    json!({ "groups": list(groups, |(id, all)| json!({ "group": id, "rebalances": list(all, rebalance) })) })
}

pub(super) fn lags(lags: &GroupLags) -> Value {
    let with_lag = |mut object: Value, lag: Lag| {
        let is_known = lag.unknown_partition_count == 0;
        let records = if is_known { lag.records } else { None };
        let age = if is_known && !lag.lacks_an_age {
            lag.age
        } else {
            None
        };
        object["lag_records"] = records.into();
        object["lag_ms"] = milliseconds(age).into();
        object
    };

    let groups = list(&lags.groups, |(id, group)| {
        let topics = list(&group.topics, |(name, topic)| {
            let mut object = json!({ "topic": name });

            if !topic.partitions.is_empty() {
                object["partitions"] = list(&topic.partitions, |(index, it)| {
                    with_lag(
                        json!({ "partition": index, "offset": it.offset, "end_offset": it.end_offset }),
                        it.lag,
                    )
                });
            }

            with_lag(object, topic.lag)
        });

        let object = json!({
            "group": id,
            "type": group.group_type,
            "state": group.state,
            "is_age_estimated": group.is_age_estimated,
            "topics": (!group.is_lag_omitted).then_some(topics),
        });

        with_lag(object, group.total())
    });

    json!({ "groups": groups })
}

/// The transactions as JSON. `held` has the partitions of each transaction, if they are known.
pub(super) fn transactions(
    open: &OpenTransactions,
    held: Option<&BTreeMap<String, Vec<HeldPartition>>>,
) -> Value {
    let partition = |it: &HeldPartition| {
        json!({
            "topic": it.partition.0,
            "partition": it.partition.1,
            "first_offset": it.first_offset.as_ref().ok(),
            "held_records": it.held_count(),
            "waiting_groups": it.first_offset.is_ok().then_some(&it.waiting_groups),
        })
    };

    let transactions = list(&open.transactions, |it| {
        let client = it.client.as_ref();
        json!({
            "transactional_id": it.id,
            "state": it.description.state,
            "open_ms": milliseconds(it.open_for),
            "timeout_ms": it.description.timeout_ms,
            "producer_id": it.description.producer_id,
            "client": client.map(|it| json!({ "client_id": it.client_id, "principal": it.principal, "address": it.address })),
            "partitions": held.and_then(|held| held.get(&it.id)).map(|all| list(all, partition)),
        })
    });

    json!({ "transactions": transactions, "omitted": open.count.saturating_sub(open.transactions.len()) })
}

pub(super) fn replicas(found: &OutOfSyncReplicas) -> Value {
    let replicas = list(&found.replicas, |it| {
        json!({
            "topic": it.partition.0,
            "partition": it.partition.1,
            "broker": it.broker,
            "leader": it.leader,
            "records_behind": it.records_behind,
            "message": it.to_string(),
            "remedy": it.advice(),
        })
    });

    json!({ "replicas": replicas, "omitted": found.omitted })
}

/// Tiered storage as JSON. `counts` has the number of partitions of each topic.
pub(super) fn tiering(storage: &RemoteStorage, counts: &BTreeMap<&str, usize>) -> Value {
    let with_amounts = |mut object: Value, log: &TieredLog, partition_count: usize| {
        let amounts = log.amounts(partition_count);
        object["local_bytes"] = amounts.local_bytes.into();
        object["remote_bytes"] = amounts.remote_bytes.into();
        object["pending_bytes"] = amounts.pending_bytes.into();
        object["upload_lag_ms"] = milliseconds(amounts.pending_age).into();

        object
    };

    let buckets = list(&storage.buckets, |(broker, it)| {
        let backup_age_ms = milliseconds(it.backup_age);
        json!({ "broker": broker, "location": it.location, "problem": it.problem, "backup_age_ms": backup_age_ms })
    });
    let topics = storage
        .topics
        .iter()
        .filter_map(|(name, log)| Some((name, log, *counts.get(name.as_str())?)));

    let partitions = list(&storage.partitions, |(index, log)| {
        let offsets = json!({
            "partition": index,
            "start_offset": log.start_offset,
            "local_start_offset": log.local_start_offset,
            "uploaded_end_offset": log.uploaded_end_offset,
        });

        with_amounts(offsets, log, 1)
    });

    json!({
        "buckets": buckets,
        "topics": list(topics, |(name, log, count)| with_amounts(json!({ "topic": name }), log, count)),
        "partitions": partitions,
        "selected_for_backup": storage.selected,
        "left_out_of_backup": storage.left_out,
    })
}

pub(super) fn clients(all: &ClusterClients) -> Value {
    let clients = list(&all.clients, |it| {
        json!({
            "client_id": it.client_id,
            "principal": it.principal,
            "address": it.address,
            "software": it.software,
            "connections": it.connections,
            "received_bytes": it.received_bytes,
            "sent_bytes": it.sent_bytes,
            "throttled_by": it.throttled_by,
        })
    });

    let throttles = list(&all.throttles, |it| {
        json!({
            "broker": it.broker,
            "quota": it.key,
            "user": it.user,
            "client_id": it.client_id,
            "address": it.address,
            "limit": it.limit,
            "delay_ms": milliseconds(it.delay),
        })
    });

    let event = |mut object: Value, address: &str, count: u64, age: Duration, reason: String| {
        object["address"] = address.into();
        object["count"] = count.into();
        object["age_ms"] = milliseconds(age).into();
        object["reason"] = reason.into();
        object
    };

    let denials = list(&all.denials, |it| {
        event(
            json!({ "principal": it.principal }),
            &it.address,
            it.count,
            it.age,
            it.to_string(),
        )
    });

    let logins = list(&all.failed_logins, |it| {
        let names = json!({ "client_id": it.client_id, "listener": it.listener });
        event(names, &it.address, it.count, it.age, it.reason.clone())
    });
    let refusals = list(&all.refusals, |it| {
        let names =
            json!({ "topic": it.topic, "client_id": it.client_id, "principal": it.principal });
        event(names, &it.address, it.count, it.age, it.cause.to_string())
    });

    json!({
        "clients": clients,
        "omitted": all.omitted,
        "throttles": throttles,
        "denials": denials,
        "failed_logins": logins,
        "refusals": refusals,
    })
}
