//! The subcommands of `dohle status`. They print the same explanations as the console.

use std::collections::BTreeSet;
use std::time::Duration;

use dohle_client::admin::{
    ClusterClients, GroupLags, HangingTransactions, HeldPartition, HiddenPart, Lag, LagDetail,
    REBALANCES_WITHIN, Rebalance, RecentRebalances, counted, only, rounded_time,
};
use dohle_client::{Admin, ClientError};
use dohle_model::readable::size;
use dohle_seams::WallClock;
use dohle_seams::live::LiveClock;

use super::hanging::AbortCommands;
use super::json;
use super::output::{Output, Report};
use super::text::amount;

/// How long the active controller may take to answer.
const PATIENCE: Duration = Duration::from_secs(3);
/// The number of open transactions that are shown.
const TRANSACTIONS_MAX: usize = 100;
/// A transaction includes a partition of this topic if it commits offsets.
const CONSUMER_OFFSETS: &str = "__consumer_offsets";
const TRANSACTION_STATE: &str = "__transaction_state";

pub(super) async fn rebalances(admin: &Admin, group: Option<&str>) -> Result<Report, ClientError> {
    let mut output = Output::default();

    let (recent, leaderless) = match group {
        Some(id) => {
            let rebalances = only(admin.describe_rebalances(&[id.to_owned()]).await)?;
            (
                RecentRebalances {
                    groups: [(id.to_owned(), rebalances)].into(),
                    ..RecentRebalances::default()
                },
                0,
            )
        }
        None => {
            let recent = admin.list_recent_rebalances(REBALANCES_WITHIN).await?;
            (
                recent,
                admin.count_leaderless_partitions(CONSUMER_OFFSETS).await,
            )
        }
    };

    for (id, rebalances) in &recent.groups {
        add_rebalances(&mut output, id, rebalances);
    }

    output.note_findings(recent.findings());
    output.without_coordinator("groups", CONSUMER_OFFSETS, leaderless);

    if recent.is_truncated {
        output.paragraph();
        output.line("more groups have rebalanced earlier; name one to see its rebalances");
    } else if recent.groups.is_empty() && recent.failures.is_empty() && leaderless == 0 {
        output.line("no group has rebalanced in the last hour");
    }

    let mut json = json::rebalances(&recent.groups);
    json["is_truncated"] = recent.is_truncated.into();
    Ok(output.finish(json, recent.failures))
}

fn add_rebalances(output: &mut Output, group: &str, rebalances: &[Rebalance]) {
    output.paragraph();
    output.line(format_args!("group {group}"));

    if rebalances.is_empty() {
        output.line("  no rebalance since its coordinator has loaded it");
    }

    let now_ms = LiveClock.now_ms();
    for rebalance in rebalances {
        let age = Duration::from_millis(
            u64::try_from(now_ms.saturating_sub(rebalance.started_at_ms)).unwrap_or(0),
        );
        let took = rebalance
            .duration
            .map(|time| format!(", took {}", rounded_time(time)))
            .unwrap_or_default();
        output.line(format_args!(
            "  epoch {}, {} ago{took}",
            rebalance.epoch,
            rounded_time(age)
        ));

        for cause in &rebalance.causes {
            output.line(format_args!("    {cause}"));
            if let Some(advice) = cause.advice() {
                output.line(format_args!("      {advice}"));
            }
        }

        if rebalance.omitted_cause_count > 0 {
            output.line(format_args!(
                "    and {}",
                counted(rebalance.omitted_cause_count, "more cause")
            ));
        }
    }
}

pub(super) async fn lag(admin: &Admin, group: Option<&str>) -> Result<Report, ClientError> {
    let mut output = Output::default();

    let (lags, leaderless) = match group {
        Some(id) => {
            let lag = only(
                admin
                    .describe_group_lag(&[id.to_owned()], LagDetail::Partitions)
                    .await,
            )?;

            (
                GroupLags {
                    groups: [(id.to_owned(), lag)].into(),
                    ..GroupLags::default()
                },
                0,
            )
        }
        None => {
            let lags = Admin::new(admin.cluster().without_retries())
                .list_group_lag(None, LagDetail::Topics)
                .await?;
            (
                lags,
                admin.count_leaderless_partitions(CONSUMER_OFFSETS).await,
            )
        }
    };

    let mut rows = Vec::new();
    for (id, lag) in &lags.groups {
        let mut add = |place: String, it: Lag| {
            let is_partial = it.unknown_partition_count > 0;
            let sign = if lag.is_age_estimated { "about " } else { "" };
            let age = it.age.map(|age| {
                if age.is_zero() {
                    "0 s".to_owned()
                } else {
                    format!("{sign}{}", rounded_time(age))
                }
            });

            let records = it.records.filter(|records| *records > 0 || !is_partial);
            rows.push([
                id.clone(),
                place,
                amount(records, is_partial),
                amount(age, is_partial || it.lacks_an_age),
            ]);
        };

        for (name, topic) in &lag.topics {
            match group {
                Some(_) => topic
                    .partitions
                    .iter()
                    .for_each(|(index, it)| add(format!("{name}-{index}"), it.lag)),
                None => add(name.clone(), topic.lag),
            }
        }
    }

    let has_rows = !rows.is_empty();

    output.table(
        [
            "GROUP",
            if group.is_some() {
                "PARTITION"
            } else {
                "TOPIC"
            },
            "LAG",
            "BEHIND",
        ],
        rows.into_iter(),
    );

    let mut is_complete = leaderless == 0;
    output.findings(lags.findings());

    for (id, lag) in &lags.groups {
        if lag.is_lag_omitted {
            output.paragraph();
            output.line(format_args!(
                "{id}: not measured, because the request concerns too many partitions"
            ));
        }

        is_complete &= !lag.is_lag_omitted && lag.total().unanswered_partition_count() == 0;
    }

    output.without_coordinator("groups", CONSUMER_OFFSETS, leaderless);

    if !has_rows && is_complete && lags.failures.is_empty() {
        output.line(group.map_or_else(
            || "no group reads a topic".to_owned(),
            |id| format!("{id} reads no topic"),
        ));
    }

    output.complete_if(is_complete);
    Ok(output.finish(json::lags(&lags), lags.failures))
}

pub(super) async fn transactions(
    admin: &Admin,
    id: Option<&str>,
    aborts: &AbortCommands,
) -> Result<Report, ClientError> {
    let open = admin
        .describe_open_transactions(id, TRANSACTIONS_MAX)
        .await?;
    let held = admin.describe_held_partitions(&open.transactions).await;
    let mut output = Output::default();
    for transaction in &open.transactions {
        let description = &transaction.description;
        let timeout = Duration::from_millis(description.timeout_ms.unsigned_abs().into());
        let open_for = rounded_time(transaction.open_for);
        let timeout = rounded_time(timeout);
        output.paragraph();
        output.line(format_args!("transaction {}", transaction.id));

        output.line(format_args!(
            "  {} for {open_for}, with a timeout of {timeout}",
            description.state
        ));

        match &transaction.client {
            Some(client) => output.line(format_args!("  held open by {client}")),
            None => output.line(format_args!(
                "  held open by producer {}, whose client is not known",
                description.producer_id
            )),
        }

        for partition in held
            .iter()
            .filter_map(|held| held.get(&transaction.id))
            .flatten()
        {
            output.line(format_args!("  {}", held_partition(partition)));
        }
    }

    let leaderless = if id.is_none() {
        admin.count_leaderless_partitions(TRANSACTION_STATE).await
    } else {
        0
    };
    output.without_coordinator("transactions", TRANSACTION_STATE, leaderless);

    // A hanging transaction has no known id, and only all coordinators together can tell that it hangs.
    let has_all = id.is_none() && open.unanswered.is_empty() && leaderless == 0;
    let hanging = if has_all {
        Some(search_hanging(admin).await?)
    } else {
        None
    };
    let is_any_hanging = hanging.as_ref().is_some_and(|it| !it.found.is_empty());

    if open.count > open.transactions.len() {
        output.paragraph();
        output.line(format_args!(
            "and {}",
            counted(open.count - open.transactions.len(), "newer transaction")
        ));
    } else if open.transactions.is_empty()
        && open.unanswered.is_empty()
        && leaderless == 0
        && !is_any_hanging
    {
        output.line(id.map_or_else(
            || "no transaction is open".to_owned(),
            |id| format!("{id} has no open transaction"),
        ));
    }

    if id.is_none()
        && admin
            .list_mirrors()
            .await
            .is_ok_and(|it| it.by_name.values().any(|it| it.lag().is_some()))
    {
        output.paragraph();
        output.line(
            "transactions in mirror topics are not listed: their coordinators are at the source",
        );
    }

    if let Err(error) = &held {
        output.paragraph();
        output.line(format_args!(
            "the waiting groups are not known: {}",
            error.message()
        ));
    }

    output.note_findings(open.findings());
    output.complete_if(
        held.as_ref()
            .is_ok_and(|held| !held.values().flatten().any(is_unanswered)),
    );

    if let Some(hanging) = &hanging {
        add_hanging(&mut output, hanging, aborts);
    }

    let mut json = json::transactions(&open, held.as_ref().ok());
    json["hanging_transactions"] = aborts.json(hanging.as_ref());
    Ok(output.finish(json, open.unanswered))
}

async fn search_hanging(admin: &Admin) -> Result<HangingTransactions, ClientError> {
    let mut led = BTreeSet::new();
    for (name, topic) in admin.list_topics().await? {
        led.extend(
            topic
                .partitions
                .iter()
                .filter(|it| it.leader.is_some())
                .map(|it| (name.clone(), it.index)),
        );
    }

    Ok(admin.search_hanging_transactions(&led).await)
}

fn add_hanging(output: &mut Output, hanging: &HangingTransactions, aborts: &AbortCommands) {
    output.findings(Vec::from_iter(hanging.finding()));
    aborts.write(output, &hanging.found, usize::MAX);

    let Some(error) = &hanging.failure else {
        return;
    };

    output.paragraph();

    if error.is_authorization_failure() {
        output.line(format_args!(
            "not visible to this user are {}",
            HiddenPart::HangingTransactions
        ));
    } else {
        output.line(format_args!(
            "the hanging transactions are not all known: {}",
            error.message()
        ));
        output.complete_if(false);
    }
}

/// Whether an answer about a partition is missing. As everywhere in `dohle status`, what the ACLs hide is no failure.
fn is_unanswered(held: &HeldPartition) -> bool {
    held.first_offset
        .as_ref()
        .is_err_and(|error| !error.is_authorization_failure())
}

fn held_partition(held: &HeldPartition) -> String {
    let (topic, index) = &held.partition;
    let first_offset = match &held.first_offset {
        Ok(Some(_)) if topic == CONSUMER_OFFSETS => {
            return format!(
                "{topic}-{index}: holds offsets of a group, for which its consumers wait when they get those partitions"
            );
        }
        Ok(Some(offset)) => offset,
        Ok(None) => return format!("{topic}-{index}: has no record of it"),
        Err(error) if error.is_authorization_failure() => {
            return format!(
                "{topic}-{index}: what it holds back is not visible: needs Read on the topic"
            );
        }
        Err(error) => {
            return format!(
                "{topic}-{index}: what it holds back is not known: {}",
                error.message()
            );
        }
    };

    let count = held.held_count().map_or_else(
        || "the records".to_owned(),
        |count| counted(count, "record"),
    );
    let waiting = match held.waiting_groups.as_slice() {
        // A group may wait without a committed offset, or be hidden from this user.
        [] => "no group is known to wait".to_owned(),
        [group] => format!("group {group} waits"),
        groups => format!("groups {} wait", groups.join(", ")),
    };

    format!("{topic}-{index}: holds back {count} from offset {first_offset} on; {waiting}")
}

pub(super) async fn replicas(admin: &Admin, topic: Option<&str>) -> Result<Report, ClientError> {
    let found = admin.describe_out_of_sync_replicas(topic).await?;
    let no_controller = admin
        .describe_liveness(Some(PATIENCE))
        .await?
        .finding_of_quorum();
    let mut output = Output::default();

    let rows = found.replicas.iter().map(|replica| {
        let (topic, index) = &replica.partition;
        let leader = replica
            .leader
            .map_or_else(|| "-".to_owned(), |id| id.to_string());

        [
            format!("{topic}-{index}"),
            replica.broker.to_string(),
            leader,
            replica.to_string(),
        ]
    });

    output.table(["PARTITION", "BROKER", "LEADER", "WHY"], rows);

    if found.omitted > 0 {
        output.line(format_args!(
            "and {}",
            counted(found.omitted, "more replica")
        ));
    }

    if !found.replicas.is_empty() {
        output.paragraph();
        output.line("what to do");

        let advice: BTreeSet<_> = found
            .replicas
            .iter()
            .map(|replica| (replica.broker, replica.advice()))
            .collect();
        advice
            .iter()
            .for_each(|(broker, advice)| output.line(format_args!("- broker {broker}: {advice}")));
    } else if found.unanswered.is_empty() && no_controller.is_none() {
        output.line("no replica is out of sync");
    }

    if let Some(finding) = &no_controller {
        output.paragraph();
        output.line(format_args!(
            "which replicas are in sync is unknown: {finding}"
        ));
    }

    output.complete_if(no_controller.is_none());
    output.note_findings(Vec::from_iter(no_controller));
    Ok(output.finish(json::replicas(&found), found.unanswered))
}

pub(super) async fn clients(admin: &Admin) -> Result<Report, ClientError> {
    let described = admin.describe_clients().await?;
    let mut output = Output::default();
    let json = json::clients(&described);
    output.note_findings(described.findings());

    let ClusterClients {
        clients,
        omitted,
        throttles,
        denials,
        failed_logins,
        refusals,
        unanswered,
    } = described;

    let or_dash = |text: &str| {
        if text.is_empty() {
            "-".to_owned()
        } else {
            text.to_owned()
        }
    };

    let ago = |age: Duration| format!("{} ago", rounded_time(age));

    let rows = clients.iter().map(|client| {
        [
            or_dash(&client.client_id),
            client.principal.clone(),
            client.address.clone(),
            or_dash(&client.software),
            client.connections.to_string(),
            size(client.received_bytes),
            size(client.sent_bytes),
            client
                .throttled_by
                .iter()
                .map(String::as_str)
                .collect::<Vec<_>>()
                .join(", "),
        ]
    });

    output.table(
        [
            "CLIENT ID",
            "PRINCIPAL",
            "ADDRESS",
            "SOFTWARE",
            "CONNECTIONS",
            "IN",
            "OUT",
            "THROTTLED BY",
        ],
        rows,
    );

    if omitted > 0 {
        output.line(format_args!(
            "and {} with little traffic",
            counted(omitted, "more client")
        ));
    }

    let rows = throttles.iter().map(|throttle| {
        [
            throttle.clients(),
            throttle.broker.to_string(),
            throttle.to_string(),
        ]
    });

    output.table(["THROTTLED", "BROKER", "WHY"], rows);

    let rows = denials.iter().map(|it| {
        [
            it.principal.clone(),
            it.address.clone(),
            ago(it.age),
            it.count.to_string(),
            it.to_string(),
        ]
    });

    output.table(["DENIED", "ADDRESS", "LAST", "TIMES", "WHY"], rows);

    let rows = failed_logins.iter().map(|it| {
        [
            or_dash(&it.client_id),
            it.address.clone(),
            it.listener.clone(),
            ago(it.age),
            it.count.to_string(),
            it.reason.clone(),
        ]
    });

    output.table(
        [
            "FAILED LOGIN",
            "ADDRESS",
            "LISTENER",
            "LAST",
            "TIMES",
            "WHY",
        ],
        rows,
    );

    let rows = refusals.iter().map(|it| {
        let why = format!("{}. {}", it.cause, it.cause.remedy());
        [
            it.topic.clone(),
            or_dash(&it.client_id),
            it.address.clone(),
            ago(it.age),
            it.count.to_string(),
            why,
        ]
    });

    output.table(
        [
            "REFUSED RECORDS",
            "CLIENT ID",
            "ADDRESS",
            "LAST",
            "BATCHES",
            "WHY",
        ],
        rows,
    );

    if throttles.is_empty()
        && denials.is_empty()
        && failed_logins.is_empty()
        && unanswered.is_empty()
    {
        output.paragraph();
        output.line("no client is throttled, and none was denied or has failed to log in within the last hour");
    }

    Ok(output.finish(json, unanswered))
}

#[cfg(test)]
mod tests {
    use dohle_protocol::ErrorCode;

    use super::*;

    #[test]
    fn held_partition_claims_no_more_than_is_known() {
        let cases = [
            (
                "orders",
                Ok(Some(4)),
                "holds back 3 records from offset 4 on; no group is known to wait",
                false,
            ),
            (
                CONSUMER_OFFSETS,
                Ok(Some(4)),
                "its consumers wait when they get those partitions",
                false,
            ),
            (
                "orders",
                Err(ErrorCode::TopicAuthorizationFailed),
                "needs Read on the topic",
                false,
            ),
            (
                "orders",
                Err(ErrorCode::LeaderNotAvailable),
                "is not known: LEADER_NOT_AVAILABLE",
                true,
            ),
        ];

        for (topic, first_offset, ending, is_failure) in cases {
            let held = HeldPartition {
                partition: (topic.to_owned(), 0),
                first_offset: first_offset
                    .map_err(|error| ClientError::refused(error.code(), None)),
                end_offset: Some(7),
                waiting_groups: Vec::new(),
            };

            let text = held_partition(&held);
            assert!(text.ends_with(ending), "{text}");
            assert_eq!(is_unanswered(&held), is_failure, "{text}");
        }
    }
}
