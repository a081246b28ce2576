//! Prints a plan.

use std::io::{self, Write};

use dohle_balancer::{BrokerState, Goal, Load};
use dohle_client::Admin;
use dohle_client::admin::balance::{BalancePlan, PlannedMove};
use dohle_client::admin::{counted, rounded_time};
use dohle_model::BrokerId;
use dohle_model::readable::{size, table};
use serde_json::{Value, json};

use super::listed;
use super::options::Common;

/// How many moves are listed without `--all`.
const LISTED_MAX: usize = 20;

pub(super) fn show_plan(plan: &BalancePlan, options: &Common) -> io::Result<()> {
    let mut text = table(&brokers(plan));

    if !plan.moves.is_empty() {
        let shown = if options.all {
            plan.moves.len()
        } else {
            plan.moves.len().min(LISTED_MAX)
        };

        let mut rows = vec![
            ["PARTITION", "FROM", "TO", "COPIES"]
                .map(str::to_owned)
                .to_vec(),
        ];
        rows.extend(plan.moves[..shown].iter().map(row));
        text += &format!("\n{}", table(&rows));

        if shown < plan.moves.len() {
            text += &format!(
                "... and {} more, which --all lists.\n",
                plan.moves.len() - shown
            );
        }
    }

    text.push('\n');
    plan.remarks
        .iter()
        .for_each(|remark| text += &format!("{remark}\n"));

    if !plan.moves.is_empty() {
        let copies: u64 = plan.moves.iter().map(PlannedMove::copies).sum();
        text += &format!(
            "The plan changes {} and copies {} with {}. That takes about {} at {}/s, {} at a time.\n",
            counted(plan.moves.len(), "partition"),
            counted(copies, "replica"),
            size(plan.copied_bytes()),
            rounded_time(
                plan.duration(options.throttle, options.max_moves)
                    .max(std::time::Duration::from_secs(2))
            ),
            size(options.throttle),
            counted(options.max_moves, "partition"),
        );
    }

    io::stdout().write_all(text.as_bytes())
}

/// Ends a dry run.
pub(super) async fn show_next_step(
    admin: &Admin,
    plan: &BalancePlan,
    goal: Goal,
) -> io::Result<()> {
    // A plan needs fewer permissions than the journal does.
    let journal = admin.read_journal().await.ok().flatten();
    let elections = plan.survey.needing_preferred_election.len();

    if let Some(journal) = journal {
        let command = journal.command();
        let line = format!(
            "`{command}` runs, or has not cleaned up. --yes takes it over, and `dohle rebalance --cancel` ends it."
        );
        return writeln!(io::stdout(), "{line}");
    }

    let line = match goal {
        _ if !plan.moves.is_empty() => {
            "Nothing was changed. Add --yes to carry the plan out.".to_owned()
        }
        Goal::Drain => "The plan moves nothing. --yes cordons the brokers.".to_owned(),
        Goal::Balance { .. } if elections > 0 => {
            format!(
                "No replica has to move. --yes returns {} to the preferred leader.",
                counted(elections, "partition")
            )
        }
        Goal::Balance { .. } if plan.remarks.is_empty() => "The cluster is balanced.".to_owned(),
        Goal::Balance { .. } => "The rest of the cluster is balanced.".to_owned(),
    };

    writeln!(io::stdout(), "{line}")
}

fn brokers(plan: &BalancePlan) -> Vec<Vec<String>> {
    let has_traffic = plan
        .loads
        .values()
        .any(|[load, _]| load.bytes_in + load.bytes_out > 0);

    let mut rows = vec![
        [
            "BROKER", "RACK", "STATE", "REPLICAS", "LEADERS", "SIZE", "IN/S", "OUT/S",
        ]
        .map(str::to_owned)
        .to_vec(),
    ];

    for (id, loads) in &plan.loads {
        let broker = plan
            .survey
            .cluster
            .brokers
            .iter()
            .find(|broker| broker.id == *id);

        let state = state_of(plan, *id);
        let change = |of: fn(&Load) -> String| match loads.each_ref().map(of) {
            [before, after] if before == after => before,
            [before, after] => format!("{before} -> {after}"),
        };
        rows.push(vec![
            id.to_string(),
            broker
                .and_then(|broker| broker.rack.clone())
                .unwrap_or_else(|| "-".to_owned()),
            state.to_owned(),
            change(|load| load.replicas.to_string()),
            change(|load| load.leaders.to_string()),
            change(|load| size(load.size_bytes)),
            change(|load| size(load.bytes_in)),
            change(|load| size(load.bytes_out)),
        ]);
    }

    rows.iter_mut()
        .for_each(|row| row.truncate(if has_traffic { 8 } else { 6 }));
    rows
}

fn state_of(plan: &BalancePlan, id: BrokerId) -> &'static str {
    match plan
        .survey
        .cluster
        .brokers
        .iter()
        .find(|broker| broker.id == id)
        .map(|broker| broker.state)
    {
        Some(BrokerState::Open) => "up",
        Some(BrokerState::Cordoned) => "cordoned",
        Some(BrokerState::Draining) if plan.survey.paths.contains_key(&id.0) => "to drain",
        Some(BrokerState::Draining) if plan.survey.unregistered.contains(&id.0) => "not registered",
        Some(BrokerState::Draining) => "to drain, not running",
        Some(BrokerState::Down) | None => "down",
    }
}

/// The output of `--json`. Scripts read it, so fields keep their names.
pub(super) fn as_json(plan: &BalancePlan) -> Value {
    let load = |it: &Load| json!({ "replicas": it.replicas, "leaders": it.leaders, "size_bytes": it.size_bytes });
    let brokers = plan.loads.iter().map(|(id, [before, after])| {
        json!({ "id": id.0, "state": state_of(plan, *id), "before": load(before), "after": load(after) })
    });

    let moves = plan.moves.iter().map(|it| {
        let paths = it
            .changed_paths
            .iter()
            .map(|(broker, path)| json!({ "broker": broker, "path": path }));

        json!({
            "topic": it.partition.0,
            "partition": it.partition.1,
            "from": it.from,
            "to": it.to,
            "changed_log_directories": Value::from_iter(paths),
            "copied_bytes": it.copied_bytes(),
        })
    });

    json!({
        "brokers": Value::from_iter(brokers),
        "moves": Value::from_iter(moves),
        "copied_bytes": plan.copied_bytes(),
        "preferred_elections": plan.survey.needing_preferred_election.len(),
        "remarks": plan.remarks,
    })
}

fn row(planned: &PlannedMove) -> Vec<String> {
    let mut copies = if planned.copies() == 0 {
        "nothing".to_owned()
    } else {
        size(planned.copied_bytes())
    };
    planned
        .changed_paths
        .iter()
        .for_each(|(id, path)| copies += &format!(", to {path} on broker {id}"));

    let (topic, index) = &planned.partition;
    vec![
        format!("{topic}-{index}"),
        listed(&planned.from, ","),
        listed(&planned.to, ","),
        copies,
    ]
}
