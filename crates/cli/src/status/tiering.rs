//! The text about tiered storage: a section of the report, and `dohle status tiering`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use dohle_client::admin::{
    ClusterHealth, RemoteStorage, TieredAmounts, TieredLog, counted, only, rounded_time,
};
use dohle_client::{Admin, ClientError};
use dohle_model::readable::size;

use super::json;
use super::output::{Output, Report};
use super::text::amount;

/// The number of tiered topics in the report.
const TOPICS_MAX: usize = 10;

/// The section of the report. It is empty without tiered storage.
pub(super) fn section(cluster: &ClusterHealth) -> String {
    let storage = &cluster.remote_storage;
    let mut output = Output::default();
    let locations: BTreeSet<_> = storage
        .buckets
        .values()
        .filter_map(|bucket| bucket.location.as_ref())
        .collect();
    locations
        .iter()
        .for_each(|location| output.line(format_args!("tiered storage in {location}")));
    storage.notes().iter().for_each(|note| output.line(note));

    let mut counts = BTreeMap::<&str, usize>::new();
    for partition in cluster
        .partitions
        .iter()
        .filter(|partition| storage.topics.contains_key(&partition.topic))
    {
        *counts.entry(&partition.topic).or_default() += 1;
    }

    add_topics(&mut output, storage, &counts, TOPICS_MAX);
    output.into_section()
}

/// Runs `dohle status tiering`.
pub(super) async fn explain(admin: &Admin, topic: Option<&str>) -> Result<Report, ClientError> {
    let storage = admin.describe_remote_storage(topic).await?;
    let mut output = Output::default();
    add_buckets(&mut output, &storage);

    let descriptions = match topic {
        Some(name) => [(
            name.to_owned(),
            only(admin.describe_topics(&[name.to_owned()]).await)?,
        )]
        .into(),
        None => admin.list_topics().await?,
    };

    let counts: BTreeMap<_, _> = descriptions
        .iter()
        .map(|(name, it)| (name.as_str(), it.partitions.len()))
        .collect();
    let is_known = add_topics(&mut output, &storage, &counts, usize::MAX);

    if let Some(name) = topic
        && !storage.topics.is_empty()
    {
        add_partitions(&mut output, &storage, name, counts[name]);
    }

    // Only the brokers of a topic report on it.
    let unreported = descriptions
        .iter()
        .filter(|(name, _)| !storage.topics.contains_key(*name));
    let offline = unreported
        .filter(|(_, it)| it.partitions.iter().all(|it| it.leader.is_none()))
        .count();
    if offline > 0 {
        output.paragraph();
        output.line(format_args!(
            "nothing is known of {} without any leader",
            counted(offline, "topic")
        ));
    } else if storage.topics.is_empty() && storage.unanswered.is_empty() {
        output.paragraph();
        output.line(topic.map_or_else(
            || "no topic is tiered".to_owned(),
            |name| format!("{name} is not tiered"),
        ));
    }

    output.findings(storage.findings());
    output.complete_if(is_known && offline == 0);
    Ok(output.finish(json::tiering(&storage, &counts), storage.unanswered))
}

fn add_buckets(output: &mut Output, storage: &RemoteStorage) {
    let rows = storage.buckets.iter().map(|(broker, bucket)| {
        [
            broker.to_string(),
            bucket
                .location
                .clone()
                .unwrap_or_else(|| "not visible".to_owned()),
            if bucket.problem.is_some() {
                "unusable"
            } else {
                "works"
            }
            .to_owned(),
            bucket
                .copy_max_age
                .map_or_else(|| "none".to_owned(), rounded_time),
            match (bucket.backup_age, &bucket.problem, &bucket.backup_problem) {
                (None, None, None) => "-".to_owned(),
                (age, ..) => amount(age.map(rounded_time), false),
            },
        ]
    });

    output.table(
        ["BROKER", "BUCKET", "STATE", "LAG LIMIT", "BACKUP AGE"],
        rows,
    );
    storage.notes().iter().for_each(|note| output.line(note));
}

/// Adds the topics, beginning with those that need attention. `counts` has their numbers of partitions. Returns whether
/// all is known.
fn add_topics(
    output: &mut Output,
    storage: &RemoteStorage,
    counts: &BTreeMap<&str, usize>,
    rows_max: usize,
) -> bool {
    let topics = storage
        .topics
        .iter()
        .filter_map(|(name, log)| Some((name, log, *counts.get(name.as_str())?)));
    let mut topics: Vec<_> = topics
        .map(|(name, log, count)| (name, log, log.amounts(count)))
        .collect();
    topics.sort_by_key(|(_, log, it)| {
        (
            log.problems.is_empty(),
            log.overdue_partitions == 0,
            it.remote_bytes.map(Reverse),
        )
    });

    let rows = topics.iter().take(rows_max).map(|(name, log, amounts)| {
        let [local, remote, pending, lag] = cells(log, *amounts);
        [(*name).clone(), local, remote, pending, lag]
    });
    output.table(
        [
            "TIERED TOPIC",
            "LOCAL",
            "REMOTE",
            "NOT UPLOADED",
            "UPLOAD LAG",
        ],
        rows,
    );

    if topics.len() > rows_max {
        let more = counted(topics.len() - rows_max, "more tiered topic");
        output.line(format_args!("and {more}; `dohle status tiering` shows all"));
    }

    let is_known = topics
        .iter()
        .all(|(.., amounts)| amounts.remote_bytes.is_some());

    if storage.is_truncated {
        output.line(
            "some values are missing, because they did not fit into the response of a broker",
        );
    } else if !is_known {
        output.line("a value is unknown while a leader is missing, or has not read the bucket yet");
    }

    is_known && !storage.is_truncated
}

fn add_partitions(output: &mut Output, storage: &RemoteStorage, topic: &str, count: usize) {
    let rows = (0..).take(count).map(|index| {
        let log = storage.partitions.get(&index).cloned().unwrap_or_default();
        let [local, remote, pending, lag] = cells(&log, log.amounts(1));
        let [start, local_start, next] = [
            log.start_offset,
            log.local_start_offset,
            log.uploaded_end_offset,
        ]
        .map(|offset| amount(offset, false));

        [
            format!("{topic}-{index}"),
            start,
            local_start,
            next,
            local,
            remote,
            pending,
            lag,
        ]
    });

    let headings = [
        "PARTITION",
        "START",
        "LOCAL START",
        "NEXT UPLOAD",
        "LOCAL",
        "REMOTE",
        "NOT UPLOADED",
        "UPLOAD LAG",
    ];

    output.table(headings, rows);

    for (index, log) in &storage.partitions {
        for (broker, problem) in &log.problems {
            output.line(format_args!(
                "{topic}-{index} on broker {broker}: {problem}"
            ));
        }
    }
}

fn cells(log: &TieredLog, amounts: TieredAmounts) -> [String; 4] {
    let bytes = |size_bytes: Option<i64>| amount(size_bytes.map(size), false);
    let age = amounts.pending_age.map(rounded_time);
    let lag = amount(age, false)
        + if log.overdue_partitions > 0 {
            ", overdue"
        } else {
            ""
        };

    [
        bytes(amounts.local_bytes),
        bytes(amounts.remote_bytes),
        bytes(amounts.pending_bytes),
        lag,
    ]
}

#[cfg(test)]
mod tests {
    use dohle_protocol::messages::DescribeRemoteStorageResponse as Response;
    use dohle_protocol::messages::describe_remote_storage_response::RemoteEntry;

    use super::*;
    use crate::status::report::report;
    use crate::status::report::tests::healthy;

    fn followed() -> RemoteEntry {
        RemoteEntry {
            topic_name: "orders".to_owned(),
            ..Default::default()
        }
    }

    fn led() -> RemoteEntry {
        let local_bytes = 20_000_000;
        let remote_bytes = 53_000_000_000;
        let pending_bytes = 1_200_000;
        RemoteEntry {
            partition_count: 1,
            local_bytes,
            remote_bytes,
            pending_bytes,
            pending_age_ms: 5000,
            ..followed()
        }
    }

    fn with(entry: RemoteEntry) -> Response {
        Response {
            has_bucket: true,
            bucket: Some("s3://b".to_owned()),
            entries: vec![entry],
            ..Default::default()
        }
    }

    fn shown<const N: usize>(responses: [Response; N]) -> (String, bool) {
        let mut cluster = healthy();
        (1..)
            .zip(responses)
            .for_each(|(broker, response)| cluster.remote_storage.add(broker, response));
        report(&cluster, &BTreeMap::new(), &[])
    }

    #[test]
    fn sizes_are_unknown_unless_each_partition_has_one_leader_that_knows_them() {
        let (text, is_healthy) = shown([with(led()), with(followed())]);
        assert!(
            is_healthy && text.contains("orders        20 MB  53 GB   1.2 MB        5 s\n"),
            "{text}"
        );

        let unread = RemoteEntry {
            unknown_partitions: 1,
            ..led()
        };
        for (text, _) in [
            shown([with(followed())]),
            shown([with(led()), with(led())]),
            shown([with(unread)]),
        ] {
            assert!(
                text.contains("  unknown  unknown       unknown\n"),
                "{text}"
            );
        }
    }

    #[test]
    fn broker_without_the_bucket_of_the_others_is_a_problem() {
        let (text, is_healthy) = shown([with(led()), Response::default()]);
        assert!(
            !is_healthy && text.contains("on broker 2, so compacted topics"),
            "{text}"
        );
        assert!(shown([Response::default(), Response::default()]).1);
    }

    #[test]
    fn topic_that_is_left_out_is_named_and_only_its_earlier_backup_is_a_problem() {
        let names = || vec!["orders".to_owned()];
        let follower = || Response {
            selected_topics: names(),
            ..with(followed())
        };
        let leader = || Response {
            left_out_topics: names(),
            entries: Vec::new(),
            ..follower()
        };

        for (text, is_healthy) in [shown([leader(), follower()]), shown([follower(), leader()])] {
            assert!(is_healthy, "{text}");
            assert!(text.contains("in topic orders are not backed up"), "{text}");
            assert!(
                !text.contains("selects") && !text.contains("TIERED TOPIC"),
                "{text}"
            );
        }

        let with_backup = Response {
            left_out_topics_with_backup: names(),
            ..leader()
        };
        let (text, is_healthy) = shown([with_backup, follower()]);
        assert!(!is_healthy, "{text}");
        assert!(text.contains("an earlier backup of topic orders"), "{text}");
        assert!(text.contains("remote.log.delete.on.disable=true"), "{text}");
    }

    #[test]
    fn outage_is_one_problem() {
        let error = || Some("refused".to_owned());
        let late = RemoteEntry {
            overdue_partitions: 1,
            problem: error(),
            ..led()
        };
        let (text, is_healthy) = shown([late, followed()].map(|it| Response {
            problem: error(),
            backup_problem: error(),
            ..with(it)
        }));
        let problems: Vec<_> = text.lines().filter(|line| line.starts_with("- ")).collect();

        assert_eq!(
            problems,
            ["- brokers 1, 2 cannot use the bucket: refused [bucket-unusable]"]
        );
        assert!(
            !is_healthy
                && text.contains("as a result, uploads are overdue in 1 partition of topic orders"),
            "{text}"
        );
    }

    #[test]
    fn every_trouble_fails_the_command_and_a_rehearsal_does_not() {
        let error = || Some("denied".to_owned());
        for (response, expected, is_success) in [
            (
                Response {
                    is_read_only: true,
                    ..with(led())
                },
                "the rehearsal of a restore",
                true,
            ),
            (
                Response {
                    has_bucket: false,
                    ..with(followed())
                },
                "- no bucket is set on broker 1",
                false,
            ),
            (
                Response {
                    backup_problem: error(),
                    ..with(led())
                },
                "- the backups of broker 1 are behind: denied",
                false,
            ),
            (
                with(RemoteEntry {
                    problem: error(),
                    ..led()
                }),
                "- tiered storage fails in topic orders: denied",
                false,
            ),
            (
                with(RemoteEntry {
                    overdue_partitions: 1,
                    ..led()
                }),
                "- uploads are overdue",
                false,
            ),
        ] {
            let (text, is_healthy) = shown([response]);
            assert!(
                is_healthy == is_success && text.contains(expected),
                "{text}"
            );
        }
    }
}
