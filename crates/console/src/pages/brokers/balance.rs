//! The plan that would even out the brokers or drain one, and the progress of the moves that are under way.

use std::collections::{BTreeMap, BTreeSet};

use dohle_balancer::{BrokerState, DEFAULT_TOLERANCE_PERCENT, Goal, Load};
use dohle_client::PartitionName;
use dohle_client::admin::balance::{
    AutomaticRun, BalancePlan, DEFAULT_MOVES_MAX, DEFAULT_THROTTLE, Journal, PlannedMove,
    RunningMove,
};
use maud::{Markup, html};

use super::broker_link;
use crate::http::{PageError, Request};
use crate::ui::{self, Column, Listing, Table, Tone};

/// The moves that are under way, whether a command, the controller or a user has started them, and those that the
/// controller plans.
pub(super) async fn progress(request: &Request) -> Result<Markup, PageError> {
    // The moves are worth showing to a viewer who may not read the journal or the controller's plan.
    let journal = request.admin().read_journal().await.ok().flatten();
    let automatic = request.admin().describe_automatic_run().await;
    let (automatic, problem) =
        automatic.map_or_else(|error| (None, Some(error)), |run| (run, None));
    let watched = journal
        .iter()
        .flat_map(|it| it.running.keys().cloned())
        .collect();
    let running = request.admin().describe_moves(&watched).await?.moves;
    let copied_now = watched
        .iter()
        .filter_map(|name| running.get(name))
        .map(|it| it.copied_bytes)
        .sum();

    // The moves that have started, and then those that have not.
    let waiting = automatic
        .iter()
        .flat_map(|run| &run.next)
        .filter(|it| !running.contains_key(&it.partition));
    let waiting: Vec<_> = waiting.map(|it| (&it.partition, not_started(it))).collect();
    let moves = running
        .iter()
        .map(|(name, it)| (name, it, true))
        .chain(waiting.iter().map(|(name, it)| (*name, it, false)));

    let listing = Listing::new(&request.current_url(), "partition");
    let moves: Vec<_> = moves
        .filter(|((topic, _), ..)| listing.matches(topic))
        .collect();
    let rows = listing.visible(&moves).iter().map(|&(name, it, has_started)| {
        let (topic, index) = name;
        let starter = match &automatic {
            Some(run) if !has_started || run.running.contains(name) => "The controller",
            _ if watched.contains(name) => "The command",
            _ if problem.is_some() => "Not known",
            _ => "A user",
        };

        [
            ui::link(request.url(&["topics", topic]), topic),
            html! { (index) },
            ui::list(&it.from),
            html! {
                (ui::list(&it.to))
                @for id in &it.changing_disks { (ui::remark(html! { "to another disk of broker " (id) })) }
            },
            html! { (starter) },
            ui::bytes(it.total_bytes),
            match has_started {
                true => ui::meter(
                    &format!("Copied part of {topic}-{index}"),
                    it.copied_bytes,
                    it.total_bytes.max(1),
                    Tone::Info,
                ),
                false => ui::muted("Waiting"),
            },
        ]
    });

    let columns = [
        Column::text("Topic"),
        Column::short("Partition"),
        Column::short("From brokers"),
        Column::short("To brokers"),
        Column::text("Planned by"),
        Column::number("To copy"),
        Column::number("Copied"),
    ];

    let next_step = html! { a href=(request.path().with("view", "balance")) { "Show what is left to balance" } };
    let table = Table::new("Moves", columns)
        .rows(rows)
        .listing(&listing, moves.len())
        .searchable();

    Ok(html! {
        @if let Some(journal) = &journal { (run(request, journal, copied_now, running.is_empty())) }
        @if let Some(run) = &automatic { (automatic_run(run, &running)) }
        @if let Some(error) = &problem { (ui::notice(Tone::Neutral, "The plans of commands and of the controller are not known", error.message())) }
        (table.empty("No replica is moving", next_step))
    })
}

fn not_started(planned: &PlannedMove) -> RunningMove {
    let from = planned.from.clone();
    let to = planned.to.clone();
    RunningMove {
        from,
        to,
        total_bytes: planned.copied_bytes(),
        ..RunningMove::default()
    }
}

/// How far the controller has come with its plan.
fn automatic_run(run: &AutomaticRun, running: &BTreeMap<PartitionName, RunningMove>) -> Markup {
    let reason = match run.reason.as_str() {
        "new-broker" => "New broker",
        "absent-broker" => "Absent broker",
        "imbalance" => "Imbalance",
        other => other,
    };

    let started = run
        .running
        .iter()
        .filter_map(|name| running.get(name))
        .map(|it| it.total_bytes - it.copied_bytes);
    let left: u64 = started
        .chain(run.next.iter().map(PlannedMove::copied_bytes))
        .sum();

    let done = run.total.saturating_sub(run.waiting + run.running.len());
    let unlisted = run.waiting.saturating_sub(run.next.len());
    html! {
        (ui::figures(html! {
            (ui::figure("Automatic balancing", reason, "is why the controller moves replicas"))
            @if run.total > 0 {
                (ui::figure("Moves done", ui::number(done), html! { "of " (ui::count(run.total, "move")) }))
            }
            (ui::figure("Left to copy", ui::bytes(left), html! {
                "in the moves below" @if unlisted > 0 { ", which " (ui::number(unlisted)) " more follow" }
            }))
        }))
        @if run.total == 0 {
            (ui::notice(Tone::Neutral, "The controller pauses", "It plans the rest once the brokers and the reassignments have settled."))
        }
    }
}

/// How far the run of a command has come. `copied_now` is the size of its unfinished copies.
fn run(request: &Request, journal: &Journal, copied_now: u64, is_still: bool) -> Markup {
    let total = journal.bytes.total;
    let copied = (journal.bytes.done + copied_now).min(journal.bytes.total);
    html! {
        (ui::figures(html! {
            (ui::figure("Command", journal.command(), html! { "started " (ui::ago(journal.began_ms, request.now_ms())) }))
            (ui::figure("Moves done", ui::number(journal.moves.done), html! { "of " (ui::count(journal.moves.total, "move")) }))
            (ui::figure("Copied", ui::bytes(copied), html! { "of " (ui::bytes(total)) }))
            (ui::figure("Throttle", ui::or_absent(journal.throttles.last().map(|it| ui::byte_rate(*it as f64))), "for each broker"))
        }))
        @if is_still {
            (ui::notice(Tone::Neutral, "The command moves nothing at this moment", ui::prose(
                "If it was killed, the same command resumes it, and `dohle rebalance --cancel` restores the throttles."
            )))
        }
    }
}

/// The plan of `dohle rebalance`, or of `dohle drain` for the broker in the query.
pub(super) async fn plan(request: &Request) -> Result<Markup, PageError> {
    let drained: Option<i32> = request.query().number("drain")?;
    let survey = request
        .admin()
        .survey(&BTreeSet::from_iter(drained))
        .await?;

    let goal = if drained.is_some() {
        Goal::Drain
    } else {
        Goal::Balance {
            tolerance_percent: DEFAULT_TOLERANCE_PERCENT,
        }
    };

    // A large cluster takes seconds, which must not hold up other pages.
    let plan = request
        .search_runtime()?
        .spawn(async move { BalancePlan::new(survey, goal) })
        .await;
    let plan = plan.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));

    let mut command = request.command(if drained.is_some() {
        "drain"
    } else {
        "rebalance"
    });
    command.extend(
        drained
            .map(|id| id.to_string())
            .into_iter()
            .chain(["--yes".to_owned()]),
    );

    Ok(html! {
        @if let Some(id) = drained {
            p { "This is the plan that drains broker " (id) ". " a href=(request.path().with("view", "balance")) { "Show the plan for all brokers" } }
        }
        @for refusal in &plan.refusals { (ui::notice(Tone::Bad, "The plan cannot be carried out", refusal)) }
        @for remark in &plan.remarks { (ui::notice(Tone::Warning, ui::prose(remark), "")) }
        @if plan.refusals.is_empty() && !plan.moves.is_empty() {
            (cost(&plan))
            (ui::command_line("Carry it out in a terminal", &ui::shell_words(command)))
        }
        (ui::panel("Brokers before and after", loads(request, &plan)))
        @if plan.refusals.is_empty() { (ui::panel("Planned moves", moves(request, &plan))) }
    })
}

fn cost(plan: &BalancePlan) -> Markup {
    let copies: u64 = plan.moves.iter().map(PlannedMove::copies).sum();
    let time = plan.duration(DEFAULT_THROTTLE, DEFAULT_MOVES_MAX);
    ui::figures(html! {
        (ui::figure("Partitions", ui::number(plan.moves.len()), "change their replicas or leaders"))
        (ui::figure("To copy", ui::bytes(plan.copied_bytes()), html! { "in " (ui::count(copies, "replica")) }))
        (ui::figure("Time", ui::duration(time), html! { "at " (ui::byte_rate(DEFAULT_THROTTLE as f64)) }))
    })
}

fn loads(request: &Request, plan: &BalancePlan) -> Markup {
    let brokers = &plan.survey.cluster.brokers;
    let rows = plan.loads.iter().map(|(id, loads)| {
        let broker = brokers.iter().find(|broker| broker.id == *id);
        let change = |of: fn(&Load) -> Markup| {
            let [before, after] = loads.each_ref().map(of);
            html! { (before) @if before.0 != after.0 { " → " (after) } }
        };

        let drain = request.path().with("view", "balance").with("drain", id.0);
        [
            broker_link(request, id.0),
            ui::or_absent(broker.and_then(|broker| broker.rack.as_deref()).map(ui::name)),
            change(|load| ui::number(load.replicas)),
            change(|load| ui::number(load.leaders)),
            change(|load| ui::bytes(load.size_bytes)),
            change(|load| ui::byte_rate(load.bytes_in as f64)),
            change(|load| ui::byte_rate(load.bytes_out as f64)),
            html! { @if broker.is_none_or(|it| it.state != BrokerState::Draining) { a href=(drain) { "Plan to drain " (id.0) } } },
        ]
    });

    let has_traffic = plan
        .loads
        .values()
        .any(|[load, _]| load.bytes_in + load.bytes_out > 0);
    let columns = [
        Column::short("Broker"),
        Column::short("Rack").shown_if(brokers.iter().any(|broker| broker.rack.is_some())),
        Column::number("Replicas"),
        Column::number("Leaders"),
        Column::number("Size"),
        Column::number("In").shown_if(has_traffic),
        Column::number("Out").shown_if(has_traffic),
        Column::actions(),
    ];

    html! { (Table::new("Brokers before and after", columns).rows(rows)) }
}

fn moves(request: &Request, plan: &BalancePlan) -> Markup {
    let listing = Listing::new(&request.current_url(), "partition");
    let moves: Vec<_> = plan
        .moves
        .iter()
        .filter(|it| listing.matches(&it.partition.0))
        .collect();
    let rows = listing.visible(&moves).iter().map(|it| {
        let (topic, index) = &it.partition;
        [
            ui::link(request.url(&["topics", topic]), topic),
            html! { (index) },
            ui::list(&it.from),
            html! {
                (ui::list(&it.to))
                @for (id, path) in &it.changed_paths { (ui::remark(html! { "to " (ui::literal(path)) " on broker " (id) })) }
            },
            if it.copies() == 0 { ui::muted("Only the leader") } else { ui::bytes(it.copied_bytes()) },
        ]
    });

    let columns = [
        Column::text("Topic"),
        Column::short("Partition"),
        Column::short("From brokers"),
        Column::text("To brokers"),
        Column::number("To copy"),
    ];

    let table = Table::new("Planned moves", columns)
        .rows(rows)
        .listing(&listing, moves.len())
        .searchable();
    html! { (table.empty("The plan moves nothing", "A new broker or an uneven load makes moves appear here.")) }
}
