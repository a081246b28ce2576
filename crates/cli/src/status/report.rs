//! Writes the state of a cluster as text, and names what is wrong.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Write;

use dohle_client::admin::{
    BrokerCondition, ClusterHealth, ControllerState, Finding, LogDirDescription, counted,
    rounded_time,
};
use dohle_model::readable::size;
use dohle_protocol::messages::describe_share_group_health_response::ShareGroupHealth;

use super::text::{amount, coded, printable, table};

/// The number of share groups that are shown.
const SHARE_GROUPS_MAX: usize = 10;
/// The number of notes with one code that are shown.
const NOTES_MAX: usize = 10;

/// Returns the report, and whether all is well. The `waiting` voters are silent as a migration intends.
/// `builds` has the version and the commit of each broker that has reported them.
pub(super) fn report(
    cluster: &ClusterHealth,
    builds: &BTreeMap<i32, String>,
    waiting: &[i32],
) -> (String, bool) {
    let (findings, others): (Vec<_>, Vec<_>) = findings(cluster, waiting)
        .into_iter()
        .partition(|it| it.code().fails_status());
    let mut text = table(&brokers(cluster));

    if let Some(Ok(quorum)) = &cluster.quorum {
        text.push('\n');
        text.push_str(&table(&controllers_table(&quorum.controllers(), waiting)));
    }

    text.push('\n');
    text.push_str(&brokers_by_build(builds));

    let _ = write!(text, "{}", counted(cluster.partitions.len(), "partition"));
    let _ = writeln!(text, " in {}", counted(cluster.topics, "topic"));

    if let unknown @ 1.. = cluster.unknown_partition_count() {
        let _ = writeln!(
            text,
            "the leaders and the in-sync replicas of {} are unknown",
            counted(unknown, "partition")
        );
    }

    if let Some(age) = cluster.damage.last_check_age() {
        let _ = writeln!(
            text,
            "the oldest check of all segments on a broker ended {} ago",
            rounded_time(age)
        );
    }

    if let repaired @ 1.. = cluster.damage.repaired_segments() {
        let _ = writeln!(
            text,
            "the brokers have repaired {} since they started",
            counted(repaired, "segment")
        );
    }

    let mut groups = BTreeMap::<&str, usize>::new();
    for (state, number) in cluster
        .brokers
        .iter()
        .filter_map(|broker| broker.state.as_ref().ok())
        .flat_map(|own| &own.groups)
    {
        *groups.entry(state).or_default() += number;
    }

    let by_state: Vec<_> = groups
        .iter()
        .map(|(state, number)| format!("{number} {state}"))
        .collect();
    let total = match (cluster.has_all_groups(), groups.values().sum::<usize>()) {
        (true, count) => counted(count, "group"),
        (false, 0) => "the groups are unknown".to_owned(),
        (false, count) => format!("at least {}", counted(count, "group")),
    };
    let _ = if by_state.is_empty() {
        writeln!(text, "{total}")
    } else {
        writeln!(text, "{total}: {}", by_state.join(", "))
    };

    text.push_str(&share_groups(cluster));
    text.push_str(&super::tiering::section(cluster));
    text.push_str(&super::mirrors::section(&cluster.mirrors));
    text.push_str(&notes(&others));

    if findings.is_empty() {
        text.push_str(if cluster.hidden.is_empty() {
            "\nno problems\n"
        } else {
            "\nno visible problems\n"
        });
    } else {
        text.push_str(&problems(cluster, &findings));
    }

    if !cluster.hidden.is_empty() {
        text.push_str("\nnot visible to this user\n");
        cluster
            .hidden
            .iter()
            .for_each(|hidden| text.push_str(&format!("- {hidden}\n")));
        text.push_str("- topics and groups, if there are any without the permission Describe\n");
    }

    (text, findings.is_empty())
}

/// All findings, apart from the silence of the `waiting` voters.
pub(super) fn findings(cluster: &ClusterHealth, waiting: &[i32]) -> Vec<Finding> {
    let mut findings = cluster.findings();
    findings.retain(|finding| !matches!(finding, Finding::ControllerSilent(voter) if waiting.contains(&voter.id)));
    findings
}

/// The findings that do not fail the command, by their code.
fn notes(findings: &[Finding]) -> String {
    let mut by_code = BTreeMap::<_, Vec<_>>::new();
    findings
        .iter()
        .for_each(|finding| by_code.entry(finding.code()).or_default().push(finding));

    let mut text = String::new();
    for findings in by_code.values() {
        let shown = &findings[..findings.len().min(NOTES_MAX)];
        for same_remedy in shown.chunk_by(|a, b| a.remedy() == b.remedy()) {
            for finding in same_remedy {
                let _ = writeln!(text, "{}: {}", finding.severity().name(), coded(finding));
            }

            let _ = writeln!(text, "  {}", same_remedy[0].remedy());
        }

        if findings.len() > NOTES_MAX {
            let _ = writeln!(
                text,
                "and {}",
                counted(findings.len() - NOTES_MAX, "more such note")
            );
        }
    }

    if text.is_empty() {
        text
    } else {
        format!("\n{text}")
    }
}

fn brokers(cluster: &ClusterHealth) -> Vec<Vec<String>> {
    let mut rows = vec![
        ["BROKER", "ADDRESS", "STATE", "LEADS", "REPLICAS", "DATA"]
            .map(str::to_owned)
            .to_vec(),
    ];

    let counts = cluster.replica_counts();
    let liveness = cluster.liveness();
    for broker in &cluster.brokers {
        let counts = counts.get(&broker.node.id).copied().unwrap_or_default();

        let (state, data) = match &broker.state {
            Ok(own) => (
                "up",
                own.log_dirs
                    .iter()
                    .map(directory)
                    .collect::<Vec<_>>()
                    .join("; "),
            ),
            Err(_) if liveness.condition(broker.node.id) == BrokerCondition::Down => {
                ("down", String::new())
            }
            Err(_) => ("unknown", String::new()),
        };

        let row = [
            broker.node.id.to_string(),
            format!("{}:{}", broker.node.host, broker.node.port),
            state.to_owned(),
            amount(
                liveness
                    .confirms(&[broker.node.id])
                    .then_some(counts.leaders),
                false,
            ),
            counts.replicas.to_string(),
            data,
        ];

        rows.push(row.to_vec());
    }

    rows
}

fn brokers_by_build(builds: &BTreeMap<i32, String>) -> String {
    let mut brokers = BTreeMap::<&str, Vec<String>>::new();
    for (id, build) in builds {
        brokers.entry(build).or_default().push(id.to_string());
    }

    let mut text = String::new();
    for (build, ids) in brokers {
        let noun = if ids.len() == 1 { "broker" } else { "brokers" };
        let _ = writeln!(
            text,
            "Dohle {} on {noun} {}",
            printable(build),
            ids.join(", ")
        );
    }

    text
}

fn directory(directory: &LogDirDescription) -> String {
    let path = &directory.path;

    let used = size(
        directory
            .replicas
            .iter()
            .map(|replica| replica.size_bytes)
            .sum::<i64>(),
    );

    match (&directory.error, directory.usable_bytes) {
        (Some(_), _) => format!("{path} has failed"),
        (None, Some(free_bytes)) => format!("{used} in {path}, {} free", size(free_bytes)),
        (None, None) => format!("{used} in {path}"),
    }
}

fn controllers_table(controllers: &[ControllerState], waiting: &[i32]) -> Vec<Vec<String>> {
    let mut rows = vec![
        ["CONTROLLER", "STATE", "BEHIND"]
            .map(str::to_owned)
            .to_vec(),
    ];

    for controller in controllers {
        let (state, behind) = match controller.entries_behind {
            _ if controller.is_active => ("active", String::new()),
            _ if waiting.contains(&controller.id) => ("waits", String::new()),
            _ if controller.is_silent() => ("silent", String::new()),
            1 => ("follows", "1 entry".to_owned()),
            entries => ("follows", format!("{entries} entries")),
        };

        rows.push(vec![controller.id.to_string(), state.to_owned(), behind]);
    }

    rows
}

/// Shows the share groups that need attention most.
fn share_groups(cluster: &ClusterHealth) -> String {
    let mut groups: Vec<_> = cluster.share_groups.values().collect();

    // Without a backlog from any broker, a group either does not exist, or its coordinator has not answered.
    let has_all = cluster.silent_on_share_groups.is_empty() && cluster.has_all_groups();
    let is_partial = |group: &ShareGroupHealth| {
        group.unknown_partition_count > 0 || (group.backlog < 0 && !has_all)
    };
    groups.sort_by_key(|group| {
        (
            group.blocking_records.is_empty(),
            Reverse(group.backlog.max(0)),
            !is_partial(group),
        )
    });

    let headings = [
        "SHARE GROUP",
        "BACKLOG",
        "OLDEST",
        "IN FLIGHT",
        "REDELIVERED",
        "DEAD LETTERS",
    ];

    let mut rows = vec![headings.map(str::to_owned).to_vec()];
    let mut notes = String::new();

    for group in groups.iter().take(SHARE_GROUPS_MAX) {
        let given_up = match group.dead_letters_given_up {
            0 => String::new(),
            number => format!(", {number} given up"),
        };

        let (backlog, oldest) = match (group.backlog, is_partial(group)) {
            (..0, false) => ("-".to_owned(), "-".to_owned()),
            (0, false) => ("0".to_owned(), "-".to_owned()),
            (backlog, is_partial) => {
                let oldest =
                    (group.oldest_age_ms > 0).then(|| format!("{} s", group.oldest_age_ms / 1000));
                (
                    amount((backlog > 0).then_some(backlog), is_partial),
                    amount(oldest, is_partial || group.lacks_an_age),
                )
            }
        };

        let count = |count: i64| amount(Some(count), !cluster.has_all_deliveries(group));
        rows.push(vec![
            group.group_id.clone(),
            backlog,
            oldest,
            count(group.in_flight),
            count(group.redeliveries),
            count(group.dead_letters) + &given_up,
        ]);
    }

    if groups.len() > SHARE_GROUPS_MAX {
        let _ = writeln!(
            notes,
            "and {}",
            counted(groups.len() - SHARE_GROUPS_MAX, "more share group")
        );
    }

    if let partial @ 1.. = groups.iter().filter(|group| is_partial(group)).count() {
        let groups = counted(partial, "share group");
        let _ = writeln!(
            notes,
            "the backlog of {groups} is unknown in some partitions; `dohle status lag` says why"
        );
    }

    let text = if groups.is_empty() {
        notes
    } else {
        table(&rows) + &notes
    };

    if text.is_empty() {
        text
    } else {
        format!("\n{text}")
    }
}

/// Lists the causes, each with its remedy and its consequences.
fn problems(cluster: &ClusterHealth, findings: &[Finding]) -> String {
    let mut text = "\nproblems\n".to_owned();
    for problem in cluster.problems(findings.to_vec()) {
        for cause in &problem.causes {
            let _ = writeln!(text, "- {}", coded(cause));
        }

        let _ = writeln!(text, "  {}", problem.causes[0].remedy());

        for consequence in &problem.consequences {
            let _ = writeln!(text, "  as a result, {}", coded(consequence));
        }
    }

    if findings.iter().any(|it| {
        matches!(
            it,
            Finding::NoLeader(_) | Finding::UnderMinIsr(_) | Finding::UnderReplicated(_)
        )
    }) {
        text.push_str("\n`dohle status replicas` says why replicas are out of sync\n");
    }

    text
}

#[cfg(test)]
pub(super) mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use dohle_client::admin::mirrors::Mirrors;
    use dohle_client::admin::{
        BrokerDown, BrokerHealth, BrokerRequirement, BrokerState, ClusterDamage, HiddenPart,
        PartitionHealth, QuorumInfo, RemoteStorage, ReplicaInfo, ReplicaState,
    };
    use dohle_client::{ClientError, Node};
    use dohle_protocol::ErrorCode;
    use dohle_protocol::messages::describe_share_group_health_response::BlockingRecord;

    use super::*;

    /// The time at which the quorum is described.
    const NOW_MS: i64 = 100_000;

    fn partition(index: i32, leader: Option<i32>, isr: &[i32]) -> PartitionHealth {
        let topic = "orders".to_owned();
        PartitionHealth {
            topic,
            index,
            leader,
            replicas: vec![1, 2, 3],
            isr: isr.to_vec(),
            min_isr: 2,
        }
    }

    fn broker(id: i32, state: BrokerState) -> BrokerHealth {
        let node = Node {
            id,
            host: format!("node{id}"),
            port: 9092,
            rack: None,
            is_fenced: false,
        };

        BrokerHealth {
            node,
            state: Ok(state),
        }
    }

    fn voter(replica_id: i32, last_fetch_timestamp: i64) -> ReplicaState {
        ReplicaState {
            replica_id,
            last_fetch_timestamp,
            ..Default::default()
        }
    }

    fn log_dir(path: &str, usable_bytes: u64) -> LogDirDescription {
        let total_bytes = Some(100_000_000_000);
        let is_almost_full = usable_bytes < 2 << 30;
        let usable_bytes = Some(usable_bytes);
        let replicas = vec![ReplicaInfo {
            size_bytes: 1_234_567,
            ..Default::default()
        }];

        LogDirDescription {
            path: path.to_owned(),
            total_bytes,
            usable_bytes,
            is_almost_full,
            replicas,
            ..Default::default()
        }
    }

    pub(in crate::status) fn healthy() -> ClusterHealth {
        let groups = BTreeMap::from([("Stable".to_owned(), 2)]);
        let state = BrokerState {
            log_dirs: vec![log_dir("/data", 53_000_000_000)],
            groups,
            ..Default::default()
        };
        let property = "transaction.state.log.replication.factor";

        ClusterHealth {
            id: "c".to_owned(),
            examined_at_ms: NOW_MS,
            brokers: vec![
                broker(1, state),
                broker(2, BrokerState::default()),
                broker(3, BrokerState::default()),
            ],
            quorum: Some(Ok(QuorumInfo {
                leader_id: 1,
                voters: vec![voter(1, NOW_MS)],
                ..Default::default()
            })),
            topics: 1,
            partitions: vec![partition(0, Some(1), &[1, 2, 3])],
            topic_rules: Vec::new(),
            security: Vec::new(),
            share_groups: BTreeMap::new(),
            silent_on_share_groups: Vec::new(),
            waiting_streams_groups: BTreeMap::new(),
            stuck_transactions: Vec::new(),
            silent_on_transactions: Vec::new(),
            hanging_transactions: None,
            remote_storage: RemoteStorage::default(),
            mirrors: Mirrors::default(),
            damage: ClusterDamage::default(),
            requirements: [BrokerRequirement {
                consequence: "transactions cannot begin",
                property,
                brokers: 3,
            }]
            .into(),
            applications: Vec::new(),
            hidden: BTreeSet::new(),
        }
    }

    #[test]
    fn healthy_cluster_fits_on_a_screen() {
        let expected = "\
BROKER  ADDRESS     STATE  LEADS  REPLICAS  DATA
1       node1:9092  up     1      1         1.2 MB in /data, 53 GB free
2       node2:9092  up     0      1
3       node3:9092  up     0      1

CONTROLLER  STATE   BEHIND
1           active

Dohle 0.1.0 (commit aaaaaaaa) on brokers 1, 3
Dohle 0.1.0 (commit bbbbbbbb) on broker 2
1 partition in 1 topic
2 groups: 2 Stable

no problems
";

        let builds = [(1, "a"), (2, "b"), (3, "a")]
            .map(|(id, digit)| (id, format!("0.1.0 (commit {})", digit.repeat(8))));
        assert_eq!(
            report(&healthy(), &builds.into(), &[]),
            (expected.to_owned(), true)
        );
    }

    #[test]
    fn broker_before_the_previous_release_is_a_problem() {
        let mut cluster = healthy();
        cluster.brokers[1].state.as_mut().unwrap().is_too_old = true;

        let (text, is_healthy) = report(&cluster, &BTreeMap::new(), &[]);
        let expected = "broker 2 runs a release of Dohle before 0.4.0 [broker-too-old]";
        assert!(text.contains(expected) && !is_healthy, "{text}");
    }

    #[test]
    fn every_problem_is_named_once() {
        let mut cluster = healthy();
        cluster.brokers[1].state = Err(BrokerDown::Fenced);

        let error = Some(ClientError::refused(
            ErrorCode::KafkaStorageError.code(),
            None,
        ));
        let failed = LogDirDescription {
            path: "/disk2".to_owned(),
            error,
            ..Default::default()
        };
        cluster.brokers[2].state = Ok(BrokerState {
            log_dirs: vec![failed, log_dir("/disk3", 0)],
            ..Default::default()
        });

        let quorum = cluster.quorum.as_mut().unwrap().as_mut().unwrap();
        quorum
            .voters
            .extend([voter(3, NOW_MS - 61_000), voter(4, -1)]);
        cluster.partitions = vec![
            partition(0, Some(1), &[1]),
            partition(1, None, &[2]),
            partition(2, Some(1), &[1, 3]),
        ];

        let (text, is_healthy) = report(&cluster, &BTreeMap::new(), &[]);
        assert!(!is_healthy);

        let problems: Vec<_> = text
            .lines()
            .filter_map(|line| {
                line.strip_prefix("- ")
                    .or(line.strip_prefix("  as a result"))
            })
            .collect();

        assert_eq!(
            problems,
            [
                "broker 2 is down: the controller receives no heartbeats from it [broker-down]",
                ", no leader for 1 partition: orders-1 [no-leader]",
                ", replicas out of sync in 1 partition: orders-2 [under-replicated]",
                "broker 3: log directory /disk2 has failed [log-directory-failed]",
                "broker 3: the disk of /disk3 is almost full; producers are refused [disk-almost-full]",
                "controller 3 has been silent for 61 s [controller-silent]",
                "controller 4 has been silent since the active controller was elected [controller-silent]",
                "too few in-sync replicas for acks=all in 1 partition: orders-0 [under-min-isr]",
            ]
        );
    }

    #[test]
    fn only_brokers_that_are_not_registered_are_too_few() {
        let mut cluster = healthy();
        cluster.brokers.pop();

        let (text, is_healthy) = report(&cluster, &BTreeMap::new(), &[]);
        assert!(
            !is_healthy && text.contains("is 3, and the cluster has 2 brokers [too-few-brokers]"),
            "{text}"
        );
    }

    #[test]
    fn cordon_that_leaves_too_few_brokers_is_a_problem_that_waiting_does_not_cure() {
        let mut cluster = healthy();
        cluster.brokers[0].state.as_mut().unwrap().log_dirs[0].is_cordoned = true;

        let (text, is_healthy) = report(&cluster, &BTreeMap::new(), &[]);
        assert!(
            !is_healthy && text.contains("is 3, and a cordon keeps replicas off broker 1 ["),
            "{text}"
        );
        assert!(cluster.findings().iter().all(|it| !it.code().is_awaited()));
    }

    #[test]
    fn controllers_without_a_vote_are_named_if_their_votes_would_protect_the_quorum() {
        let shown = |combined: usize| {
            let mut cluster = healthy();
            cluster.brokers[..combined]
                .iter_mut()
                .for_each(|it| it.state.as_mut().unwrap().is_combined = true);

            let quorum = cluster.quorum.as_mut().unwrap().as_mut().unwrap();
            quorum.voters[0].replica_directory_id = dohle_model::Uuid([1; 16]);
            quorum.observers = vec![
                voter(2, NOW_MS),
                voter(3, NOW_MS),
                voter(9, NOW_MS - 60_000),
            ];

            report(&cluster, &BTreeMap::new(), &[])
        };

        let (text, is_healthy) = shown(3);
        assert!(
            is_healthy && text.contains("it has 1 voter, and lacks the vote of controllers 2, 3 ["),
            "{text}"
        );
        assert!(
            [1, 2]
                .into_iter()
                .all(|combined| !shown(combined).0.contains("vote"))
        );
    }

    fn silence() -> Result<BrokerState, BrokerDown> {
        Err(BrokerDown::Failed(ClientError::Disconnected(
            "no answer".to_owned(),
        )))
    }

    #[test]
    fn brokers_that_only_this_client_cannot_reach_are_unknown_and_not_down() {
        let mut cluster = healthy();
        cluster.brokers[1].state = silence();
        cluster.brokers[2].state = silence();

        let (text, is_healthy) = report(&cluster, &BTreeMap::new(), &[]);
        let problems: Vec<_> = text.lines().filter(|line| line.starts_with("- ")).collect();
        assert_eq!(
            problems,
            [
                "- the state of brokers 2, 3, which do not answer, is unknown: no answer [broker-unreachable]"
            ]
        );
        assert!(
            !is_healthy && !text.contains("down") && text.contains("at least 2 groups"),
            "{text}"
        );
    }

    #[test]
    fn metadata_without_a_controller_is_not_believed() {
        let mut cluster = ClusterHealth {
            quorum: Some(Err(ClientError::TimedOut("late".to_owned()))),
            ..healthy()
        };
        cluster.brokers[1].state = silence();

        let (text, is_healthy) = report(&cluster, &BTreeMap::new(), &[]);
        assert!(
            !is_healthy && text.contains("in-sync replicas of 1 partition are unknown"),
            "{text}"
        );
        assert!(
            text.contains("\nproblems\n- no active controller"),
            "{text}"
        );
        assert!(
            text.contains("- broker 2 is down: no answer [broker-down]\n  Start a majority"),
            "{text}"
        );
        assert!(
            text.contains("as a result, producers with acks=all wait"),
            "{text}"
        );
        assert_eq!(cluster.problems(cluster.findings()).len(), 1, "{text}");
    }

    #[test]
    fn share_group_that_was_not_measured_comes_before_idle_ones() {
        let group = |index: i32| {
            let (backlog, unknown_partition_count) = if index == 30 { (-1, 100) } else { (0, 0) };
            let group_id = format!("g{index}");
            (
                group_id.clone(),
                ShareGroupHealth {
                    group_id,
                    backlog,
                    unknown_partition_count,
                    ..Default::default()
                },
            )
        };

        let cluster = ClusterHealth {
            share_groups: (10..=30).map(group).collect(),
            ..healthy()
        };
        let (text, _) = report(&cluster, &BTreeMap::new(), &[]);
        assert!(
            text.contains("DEAD LETTERS\ng30          unknown  unknown"),
            "{text}"
        );
    }

    /// Brokers 1 to 3 are in rack a, and 4 to 6 in rack b. `min.insync.replicas` is 2.
    pub(in crate::status) fn two_sites(assignment: &[&[i32]]) -> ClusterHealth {
        let mut brokers: Vec<_> = (1..=6)
            .map(|id| broker(id, BrokerState::default()))
            .collect();
        brokers
            .iter_mut()
            .for_each(|it| it.node.rack = Some(if it.node.id <= 3 { "a" } else { "b" }.to_owned()));

        let placed = |(ids, index): (&&[i32], i32)| PartitionHealth {
            replicas: ids.to_vec(),
            ..partition(index, Some(ids[0]), ids)
        };

        ClusterHealth {
            brokers,
            partitions: assignment.iter().zip(0..).map(placed).collect(),
            ..healthy()
        }
    }

    #[test]
    fn partition_that_needs_one_rack_is_named_with_a_remedy_if_moves_can_help() {
        let (text, is_healthy) = report(
            &two_sites(&[&[1, 2, 4, 5], &[1, 2, 3, 4]]),
            &BTreeMap::new(),
            &[],
        );
        assert!(
            is_healthy
                && text.contains("one rack would stop 1 partition: orders-1 [racks-badly-used]\n  `dohle rebalance`"),
            "{text}"
        );

        let (text, is_healthy) = report(
            &two_sites(&[&[1, 2, 4, 5], &[1, 2, 4]]),
            &BTreeMap::new(),
            &[],
        );
        assert!(
            is_healthy
                && text.contains(
                    "survive the loss of one rack in 1 partition: orders-1 [racks-too-few]\n"
                ),
            "{text}"
        );
    }

    #[test]
    fn internal_topic_with_one_replica_is_named_among_three_brokers_without_a_failure() {
        let alone = |topic: &str| PartitionHealth {
            topic: topic.to_owned(),
            replicas: vec![1],
            min_isr: 1,
            ..partition(0, Some(1), &[1])
        };

        let mut cluster = ClusterHealth {
            partitions: vec![alone("__consumer_offsets"), alone("orders")],
            ..healthy()
        };
        let (text, is_healthy) = report(&cluster, &BTreeMap::new(), &[]);
        assert!(
            is_healthy
                && text.contains(
                    "internal topics with only one replica: __consumer_offsets [internal"
                ),
            "{text}"
        );

        cluster.brokers.truncate(1);
        assert!(
            !report(&cluster, &BTreeMap::new(), &[])
                .0
                .contains("internal topics")
        );
    }

    #[test]
    fn brokers_that_do_not_sync_are_noted_unless_all_are_meant_to() {
        use dohle_client::admin::Syncs::{Always, NotYet, TurnedOff};

        let shown = |syncs: [_; 3]| {
            let mut cluster = healthy();
            for (broker, syncs) in cluster.brokers.iter_mut().zip(syncs) {
                broker.state.as_mut().unwrap().syncs = Some(syncs);
            }

            report(&cluster, &BTreeMap::new(), &[])
        };

        for other in [NotYet, TurnedOff] {
            let (text, is_healthy) = shown([Always, other, Always]);
            let note = "note: acknowledged records are not synced by broker 2 [broker-unsynced]";
            assert!(is_healthy && text.contains(note), "{text}");
        }

        assert!(shown([NotYet; 3]).0.contains("[broker-unsynced]"));
        for all in [Always, TurnedOff] {
            assert!(!shown([all; 3]).0.contains("[broker-unsynced]"));
        }
    }

    #[test]
    fn share_groups_with_a_blocking_record_come_first() {
        let group = |id: &str, backlog| ShareGroupHealth {
            group_id: id.to_owned(),
            backlog,
            ..Default::default()
        };
        let blocked = ShareGroupHealth {
            oldest_age_ms: 61_500,
            in_flight: 1,
            redeliveries: 3,
            dead_letters: 4,
            dead_letters_given_up: 2,
            blocking_records: vec![BlockingRecord {
                topic_name: "jobs".to_owned(),
                partition_index: 0,
                offset: 17,
                cause: 0,
            }],
            ..group("workers", 5)
        };

        let groups = [group("new", -1), group("mail", 900), blocked];
        let share_groups = groups.map(|group| (group.group_id.clone(), group)).into();
        let (text, is_healthy) = report(
            &ClusterHealth {
                share_groups,
                silent_on_share_groups: vec![3],
                ..healthy()
            },
            &BTreeMap::new(),
            &[],
        );

        let expected = "
SHARE GROUP  BACKLOG  OLDEST   IN FLIGHT  REDELIVERED  DEAD LETTERS
workers      5        61 s     >=1        >=3          >=4, 2 given up
mail         900      unknown  >=0        >=0          >=0
new          unknown  unknown  >=0        >=0          >=0
the backlog of 1 share group is unknown in some partitions; `dohle status lag` says why

note: workers: the record at offset 17 blocks jobs-0 [share-group-blocked]
  If this lasts, find the member that holds the record. The group goes on once it is accepted or rejected.
note: broker 3 does not report on share groups [share-groups-unknown]
  Apache Kafka never does. If it runs Dohle and this lasts, read its log.

no problems
";

        assert!(is_healthy && text.ends_with(expected), "{text}");
    }

    #[test]
    fn wrong_dead_letter_topic_is_named_and_does_not_fail_the_command() {
        let group_id = "workers".to_owned();
        let dead_letter_topic_problem = "the topic dlq.x does not exist".to_owned();
        let group = ShareGroupHealth {
            group_id: group_id.clone(),
            dead_letter_topic_problem,
            ..Default::default()
        };
        let cluster = ClusterHealth {
            share_groups: [(group_id, group)].into(),
            ..healthy()
        };
        let (text, is_healthy) = report(&cluster, &BTreeMap::new(), &[]);

        let expected =
            "is wrong: the topic dlq.x does not exist [dead-letter-topic-wrong]\n  Correct this";
        assert!(is_healthy && text.contains(expected), "{text}");
    }

    #[test]
    fn missing_permission_is_no_problem() {
        let mut cluster = healthy();
        cluster.quorum = None;
        cluster.hidden = BTreeSet::from([HiddenPart::LogDirs, HiddenPart::Controllers]);

        let (text, is_healthy) = report(&cluster, &BTreeMap::new(), &[]);
        assert!(is_healthy && !text.contains("CONTROLLER"), "{text}");

        let expected = "
no visible problems

not visible to this user
- log directories: needs Describe on the cluster
- controllers: needs Describe on the cluster
- topics and groups, if there are any without the permission Describe
";

        assert!(text.ends_with(expected), "{text}");
    }

    #[test]
    fn controller_one_entry_behind_follows() {
        let behind = |entries_behind| ControllerState {
            id: 2,
            is_active: false,
            entries_behind,
            silence: Some(Duration::from_millis(1900)),
        };

        let rows = controllers_table(&[behind(1), behind(2)], &[]);
        assert_eq!(rows[1][1..], ["follows", "1 entry"]);
        assert_eq!(rows[2][1..], ["follows", "2 entries"]);
    }
}
