//! Shows how far a migration from Apache Kafka is: which node runs which program, and the next step in each direction.

use std::collections::BTreeSet;
use std::fmt::Write;

use dohle_client::admin::{
    ClusterHealth, ClusterPrograms, ControllerProgram, ControllerState, Finding, HiddenPart,
    Program, counted,
};

use super::steps::{Action, Member, Migration, State, Step, Verdict};
use super::text::{printable, table};

/// A voter that lacks more entries has not caught up. One that follows lacks a few now and then.
const ENTRIES_BEHIND_MAX: i64 = 100;

const CHECK: &str = "dohle check-join --config server.properties";
const SPLIT: &str = "dohle storage split --config server.properties --metadata-dir FOLDER";
const MERGE: &str = "dohle storage merge --config server.properties";
const START_DOHLE: &str = "dohle server --config server.properties";
const START_KAFKA: &str = "kafka-server-start.sh server.properties";
const START_BROKER: &str = "dohle server --config server-broker.properties";

/// The state of a migration. `None` unless a node runs Apache Kafka or can return to it.
pub(super) fn observe(health: &ClusterHealth, programs: &ClusterPrograms) -> Option<Migration> {
    let reported = programs.controllers.as_deref().unwrap_or_default();
    let has_kafka = programs
        .brokers
        .values()
        .any(|program| *program == Program::Kafka);

    // The registration of a controller of Kafka outlasts its removal from the quorum.
    let has_finalized = reported.iter().any(|it| !it.is_kafka && !it.can_go_back);
    let is_kafka =
        |it: &ControllerProgram| it.is_kafka && (it.unreachable.is_none() || !has_finalized);
    if !has_kafka && !reported.iter().any(|it| it.can_go_back || is_kafka(it)) {
        return None;
    }

    // Kafka 3.9 does not list the brokers that are down.
    let replicas = health
        .partitions
        .iter()
        .flat_map(|partition| &partition.replicas);
    let ids: BTreeSet<i32> = health
        .brokers
        .iter()
        .map(|broker| &broker.node.id)
        .chain(replicas)
        .copied()
        .collect();

    let is_up = |id: i32| {
        health
            .brokers
            .iter()
            .any(|broker| broker.node.id == id && broker.state.is_ok())
    };

    let brokers = ids.into_iter().map(|id| Member {
        id,
        program: programs.brokers.get(&id).copied(),
        state: if is_up(id) { State::Up } else { State::Down },
    });
    let voters = voters(health, programs, has_kafka);

    let is_hazard = |it: &Finding| {
        matches!(
            it,
            Finding::NoLeader(_)
                | Finding::UnderMinIsr(_)
                | Finding::UnderReplicated(_)
                | Finding::DirectoryFailed { .. }
                | Finding::BrokerTooOld(_)
                | Finding::TransactionsStuck(_)
                | Finding::TransactionsUnknown { .. }
        )
    };

    let mut hazards: Vec<String> = health
        .findings()
        .into_iter()
        .filter(is_hazard)
        .map(|it| it.to_string())
        .collect();

    if health.hidden.contains(&HiddenPart::Controllers) {
        hazards.push(
            "this user cannot see the controllers, which needs Describe on the cluster".to_owned(),
        );
    } else if voters.is_empty() {
        hazards.push("no controller is active".to_owned());
    }

    Some(Migration {
        brokers: brokers.collect(),
        voters,
        combined: programs.combined.iter().copied().collect(),
        finalized: reported
            .iter()
            .filter(|it| !it.is_kafka && !it.can_go_back)
            .map(|it| it.controller_id)
            .collect(),
        hazards,
        damaged: health
            .damage
            .records
            .iter()
            .map(|records| records.broker)
            .collect(),
    })
}

/// Joins what the active controller and what a broker of Dohle say of the voters. Either may be missing.
fn voters(
    health: &ClusterHealth,
    programs: &ClusterPrograms,
    has_kafka_broker: bool,
) -> Vec<Member> {
    let reported = programs.controllers.as_deref().unwrap_or_default();
    let quorum: Vec<ControllerState> = health
        .quorum
        .iter()
        .flatten()
        .flat_map(|it| it.controllers())
        .collect();

    let report = |id: i32| reported.iter().find(|it| it.controller_id == id);
    let program = |id| {
        report(id).map(|it| {
            if it.is_kafka {
                Program::Kafka
            } else {
                Program::Dohle
            }
        })
    };

    // A broker of Kafka runs under Kafka's controllers only.
    let leading = quorum
        .iter()
        .find(|it| it.is_active)
        .and_then(|it| program(it.id));
    let leading = leading.or(has_kafka_broker.then_some(Program::Kafka));

    let ids: BTreeSet<i32> = quorum
        .iter()
        .map(|it| it.id)
        .chain(reported.iter().map(|it| it.controller_id))
        .collect();

    let member = |id: i32| {
        let seen = quorum.iter().find(|it| it.id == id);
        let follows = seen.is_some_and(|it| !it.is_silent());
        let state = match (report(id).map(|it| it.unreachable.is_none()), seen) {
            (Some(false), _) => State::Down,
            (_, Some(seen)) if seen.is_active => State::Active,
            (Some(true), Some(_))
                if leading.is_some_and(|leading| program(id) != Some(leading)) =>
            {
                State::Waits
            }
            (_, Some(seen)) if follows && seen.entries_behind <= ENTRIES_BEHIND_MAX => State::Up,
            (None, _) if !follows => State::Down,
            (_, Some(_)) => State::Behind,
            (_, None) => State::Up,
        };

        Member {
            id,
            program: program(id).or(if follows { leading } else { None }),
            state,
        }
    };

    ids.into_iter().map(member).collect()
}

/// The voters that are silent only because their program lacks the majority.
pub(super) fn waiting(migration: &Migration) -> Vec<i32> {
    migration
        .voters
        .iter()
        .filter(|voter| voter.state == State::Waits)
        .map(|voter| voter.id)
        .collect()
}

/// Returns the section of the report, and whether the next step may be taken.
pub(super) fn section(migration: &Migration, health: &ClusterHealth) -> (String, bool) {
    let mut rows = vec![["NODE", "BROKER", "CONTROLLER"].map(str::to_owned).to_vec()];
    let ids: BTreeSet<i32> = migration
        .brokers
        .iter()
        .chain(&migration.voters)
        .map(|member| member.id)
        .collect();

    rows.extend(ids.into_iter().map(|id| {
        vec![
            id.to_string(),
            cell(migration.broker(id)),
            cell(migration.voter(id)),
        ]
    }));

    let mut text = format!("\nmigration\n{}", table(&rows));

    // Only an active controller reports the voters. The registrations include observers, and controllers that were
    // removed.
    let knows_voters = matches!(health.quorum, Some(Ok(_)));
    if !knows_voters && !migration.voters.is_empty() {
        text.push_str(
            "without an active controller, this may include controllers that are not voters\n",
        );
    }

    let forward = migration.forward();
    for (heading, step) in [("next step", &forward), ("way back", &migration.back())] {
        if let Some(step) = step {
            text.push_str(&format!(
                "\n{heading}: {}",
                described(migration, health, step)
            ));
        }
    }

    if let Some(id) = migration.finalized.first() {
        let condition = if knows_voters {
            ""
        } else {
            " (unless it has been removed from the quorum)"
        };
        let _ = writeln!(
            text,
            "\nway back: closed, because controller {id} was finalized or added later{condition}"
        );
    }

    // As elsewhere in the report, a missing permission is no failure.
    let is_hidden = health.hidden.contains(&HiddenPart::Controllers);
    (
        text,
        is_hidden || forward.is_none_or(|step| step.verdict == Verdict::Safe),
    )
}

/// The first reason why the next step may not be taken yet.
pub(super) fn obstacle(migration: &Migration) -> Option<String> {
    let step = migration.forward()?;
    match step.verdict {
        Verdict::Safe => None,
        Verdict::UnderWay => Some(format!("node {} is down", step.node)),
        Verdict::NotSafe(reasons) => reasons.into_iter().next(),
    }
}

fn cell(member: Option<&Member>) -> String {
    let Some(member) = member else {
        return "-".to_owned();
    };

    let program = match member.program {
        Some(Program::Kafka) => "Kafka",
        Some(Program::Dohle) => "Dohle",
        None => "unknown",
    };

    match member.state {
        State::Up | State::Active => program.to_owned(),
        State::Waits => format!("{program}, waits"),
        State::Behind => format!("{program}, behind"),
        State::Down => format!("{program}, down"),
    }
}

fn described(migration: &Migration, health: &ClusterHealth, step: &Step) -> String {
    let (title, stopped, commands) = instructions(migration, step);
    let mut text = format!("{title}\n");
    let node = step.node;

    match &step.verdict {
        Verdict::Safe => {
            text.push_str("  safe\n");
            pauses(migration, health, step)
                .iter()
                .for_each(|pause| text.push_str(&format!("  {pause}\n")));
        }
        Verdict::UnderWay => text.push_str(&format!(
            "  under way: node {node} is down; stop no other until it is back\n"
        )),
        Verdict::NotSafe(reasons) => reasons
            .iter()
            .for_each(|it| text.push_str(&format!("  not safe: {}\n", printable(it)))),
    }

    if matches!(
        step.action,
        Action::ReplaceBroker | Action::SplitAndReplaceBroker | Action::AdoptNode
    ) {
        let _ = writeln!(text, "  check node {node} first: {CHECK}");
    }

    let _ = writeln!(
        text,
        "  stop {stopped} on node {node} with SIGTERM, then run there:"
    );
    commands
        .iter()
        .for_each(|command| text.push_str(&format!("    {command}\n")));

    text
}

/// What clients notice of a safe step. Waiting would not change it.
fn pauses(migration: &Migration, health: &ClusterHealth, step: &Step) -> Vec<String> {
    let mut pauses = Vec::new();
    let serves = |voter: &&Member| matches!(voter.state, State::Up | State::Active);
    let others = migration
        .voters
        .iter()
        .filter(serves)
        .filter(|voter| voter.id != step.node)
        .count();

    if migration.voter(step.node).is_some() && others * 2 <= migration.voters.len() {
        pauses.push("metadata cannot change until this controller runs again".to_owned());
    }

    let stops_broker = migration.stops_broker(step.action, step.node);
    let hosted = health
        .partitions
        .iter()
        .filter(|it| stops_broker && it.replicas.contains(&step.node));
    let (alone, shared): (Vec<_>, Vec<_>) = hosted.partition(|it| it.replicas.len() == 1);
    let needing = shared
        .iter()
        .filter(|it| it.replicas.len() <= it.min_isr)
        .count();

    if !alone.is_empty() {
        pauses.push(format!(
            "offline meanwhile: {} without another replica",
            counted(alone.len(), "partition")
        ));
    }

    if needing > 0 {
        pauses.push(format!(
            "too few other replicas for acks=all meanwhile in {}",
            counted(needing, "partition")
        ));
    }

    pauses
}

/// The title of a step, the processes to stop, and the commands.
fn instructions(
    migration: &Migration,
    &Step { action, node, .. }: &Step,
) -> (String, &'static str, Vec<String>) {
    let file = match (migration.combined.contains(&node), migration.broker(node)) {
        (true, _) => "server.properties",
        (false, Some(_)) => "server-controller.properties",
        (false, None) => "controller.properties",
    };
    let storage = |command: &str| format!("dohle storage {command} --config {file}");
    let start_dohle = format!("dohle server --config {file}");
    let start_kafka = format!("kafka-server-start.sh {file}");
    let (title, stopped, commands): (String, _, &[&str]) = match action {
        Action::ReplaceBroker => (
            format!("replace broker {node} by Dohle"),
            "Kafka",
            &[START_DOHLE],
        ),
        Action::SplitAndReplaceBroker => (
            format!("split node {node}, and replace its broker by Dohle"),
            "Kafka",
            &[SPLIT, &start_kafka, START_BROKER],
        ),
        Action::AdoptNode => (
            format!("convert node {node} to Dohle"),
            "Kafka",
            &[
                "dohle storage adopt --config server.properties",
                START_DOHLE,
            ],
        ),
        Action::AdoptController => (
            format!("convert controller {node} to Dohle"),
            "Kafka's controller",
            &[&storage("adopt"), &start_dohle],
        ),
        Action::Merge => (
            format!("merge node {node} (optional)"),
            "both processes",
            &[MERGE, START_DOHLE],
        ),
        Action::Finalize => (
            format!("finalize controller {node}, which ends the way back"),
            "the controller",
            &[&storage("adopt --finalize"), &start_dohle],
        ),
        Action::Split => (
            format!("split node {node}"),
            "Dohle",
            &[
                SPLIT,
                "dohle server --config server-controller.properties",
                START_BROKER,
            ],
        ),
        Action::ReleaseController => (
            format!("return controller {node} to Kafka"),
            "Dohle's controller",
            &[&storage("release"), &start_kafka],
        ),
        Action::ReturnBroker => (
            format!("return broker {node} to Kafka"),
            "Dohle",
            &[START_KAFKA],
        ),
        Action::MergeAndReturnBroker => (
            format!("merge node {node}, and return it to Kafka"),
            "both processes",
            &[MERGE, START_KAFKA],
        ),
    };

    (
        title,
        stopped,
        commands
            .iter()
            .map(|command| (*command).to_owned())
            .collect(),
    )
}

#[cfg(test)]
mod tests {
    use dohle_client::ClientError;
    use dohle_client::admin::{DamagedRecords, ReplicaState};

    use super::*;
    use crate::status::report::tests::healthy;
    use crate::status::steps::tests::cluster;

    fn controller(controller_id: i32, is_kafka: bool, can_go_back: bool) -> ControllerProgram {
        ControllerProgram {
            controller_id,
            is_kafka,
            can_go_back,
            unreachable: None,
        }
    }

    fn programs(brokers: Program, controllers: Option<Vec<ControllerProgram>>) -> ClusterPrograms {
        ClusterPrograms {
            brokers: (1..=3).map(|id| (id, brokers)).collect(),
            controllers,
            ..Default::default()
        }
    }

    /// Controller 1 is active, 2 is silent, and 3 follows.
    fn with_silent_voter() -> ClusterHealth {
        let mut health = healthy();
        let voters = &mut health.quorum.as_mut().unwrap().as_mut().unwrap().voters;
        let follower = ReplicaState {
            replica_id: 3,
            ..voters[0].clone()
        };
        voters.extend([
            ReplicaState {
                replica_id: 2,
                last_fetch_timestamp: 0,
                ..Default::default()
            },
            follower,
        ]);

        health
    }

    #[test]
    fn cluster_without_a_way_back_has_no_section() {
        for controllers in [None, Some(vec![controller(1, false, false)])] {
            assert!(observe(&healthy(), &programs(Program::Dohle, controllers)).is_none());
        }
    }

    #[test]
    fn voters_that_follow_are_kafkas_while_a_broker_is() {
        let migration = observe(&with_silent_voter(), &programs(Program::Kafka, None)).unwrap();
        assert_eq!(migration.voters, cluster("1K", "1K* 2?- 3K").voters);
    }

    #[test]
    fn broker_that_kafka_3_9_does_not_list_is_down() {
        let mut health = healthy();
        health.partitions[0].replicas.push(7);

        let (text, may_go_on) = section(
            &observe(&health, &programs(Program::Kafka, None)).unwrap(),
            &health,
        );
        assert!(
            !may_go_on && text.contains("replace broker 7 by Dohle\n  under way"),
            "{text}"
        );
    }

    #[test]
    fn no_step_is_safe_beside_a_broker_before_the_previous_release() {
        let mut health = healthy();
        health.brokers[1].state.as_mut().unwrap().is_too_old = true;

        let migration = observe(&health, &programs(Program::Kafka, None)).unwrap();
        let reason = obstacle(&migration).unwrap();
        assert!(
            reason.contains("broker 2 runs a release of Dohle before"),
            "{reason}"
        );
    }

    #[test]
    fn partitions_that_go_offline_are_counted() {
        let mut health = healthy();
        health.partitions[0].replicas = vec![2];

        let (text, _) = section(
            &observe(&health, &programs(Program::Kafka, None)).unwrap(),
            &health,
        );
        assert!(
            text.contains("offline meanwhile: 1 partition without another replica"),
            "{text}"
        );
    }

    #[test]
    fn converted_voter_in_the_minority_waits() {
        let health = with_silent_voter();
        let reported = vec![
            controller(1, true, false),
            controller(2, false, true),
            controller(3, true, false),
        ];
        let migration = observe(&health, &programs(Program::Dohle, Some(reported))).unwrap();
        let expected = "
migration
NODE  BROKER  CONTROLLER
1     Dohle   Kafka
2     Dohle   Dohle, waits
3     Dohle   Kafka

next step: convert controller 3 to Dohle
  safe
  metadata cannot change until this controller runs again
  stop Kafka's controller on node 3 with SIGTERM, then run there:
    dohle storage adopt --config server-controller.properties
    dohle server --config server-controller.properties

way back: return controller 2 to Kafka
  safe
  stop Dohle's controller on node 2 with SIGTERM, then run there:
    dohle storage release --config server-controller.properties
    kafka-server-start.sh server-controller.properties
";

        assert_eq!(section(&migration, &health), (expected.to_owned(), true));
        assert_eq!(waiting(&migration), [2]);
    }

    #[test]
    fn voters_are_known_while_the_quorum_pauses() {
        let health = ClusterHealth {
            quorum: Some(Err(ClientError::TimedOut("late".to_owned()))),
            ..healthy()
        };
        let stopped = ControllerProgram {
            unreachable: Some("refused".to_owned()),
            ..controller(3, true, false)
        };
        let reported = vec![
            controller(1, true, false),
            controller(2, false, true),
            stopped,
        ];
        let migration = observe(&health, &programs(Program::Dohle, Some(reported))).unwrap();
        assert_eq!(migration.voters, cluster("1D", "1K 2D 3K-").voters);

        let (text, may_go_on) = section(&migration, &health);
        assert!(
            !may_go_on && text.contains("convert controller 3 to Dohle\n  under way"),
            "{text}"
        );
    }

    #[test]
    fn controller_that_may_have_been_removed_does_not_close_the_way_back_for_certain() {
        let programs = programs(
            Program::Dohle,
            Some(vec![
                controller(1, false, true),
                controller(7, false, false),
            ]),
        );

        let paused = ClusterHealth {
            quorum: Some(Err(ClientError::TimedOut("late".to_owned()))),
            ..healthy()
        };
        for (health, is_doubted) in [(paused, true), (healthy(), false)] {
            let (text, _) = section(&observe(&health, &programs).unwrap(), &health);
            assert!(
                text.contains("way back: closed, because controller 7"),
                "{text}"
            );
            assert_eq!(
                [
                    text.contains("not voters"),
                    text.contains("unless it has been removed")
                ],
                [is_doubted; 2]
            );
        }
    }

    #[test]
    fn no_step_is_safe_while_a_coordinator_may_have_stuck_transactions() {
        let silent_on_transactions = vec![(2, ClientError::TimedOut("late".to_owned()))];
        let health = ClusterHealth {
            silent_on_transactions,
            ..healthy()
        };
        let reason = obstacle(&observe(&health, &programs(Program::Kafka, None)).unwrap()).unwrap();
        assert!(
            reason.starts_with("broker 2 does not report on transactions"),
            "{reason}"
        );
    }

    #[test]
    fn broker_with_a_damaged_replica_does_not_return_to_kafka() {
        let mut health = healthy();
        let programs = programs(Program::Dohle, Some(vec![controller(1, true, false)]));
        let back = |health: &ClusterHealth| observe(health, &programs).unwrap().back().unwrap();
        assert_eq!(back(&health).verdict, Verdict::Safe);

        health.damage.records.push(DamagedRecords {
            partition: ("orders".to_owned(), 0),
            broker: back(&health).node,
            offsets: 40..60,
            is_lost: false,
            is_reused: false,
            absent_brokers: Vec::new(),
            obstacle: None,
        });

        assert!(
            matches!(back(&health).verdict, Verdict::NotSafe(reasons) if reasons[0].contains("lacks records"))
        );
    }

    #[test]
    fn nothing_is_called_safe_without_the_permission_to_see_it() {
        let health = ClusterHealth {
            quorum: None,
            hidden: [HiddenPart::Controllers].into(),
            ..healthy()
        };
        let (text, _) = section(
            &observe(&health, &programs(Program::Kafka, None)).unwrap(),
            &health,
        );
        assert!(
            text.contains("not safe: this user cannot see the controllers"),
            "{text}"
        );
    }
}
