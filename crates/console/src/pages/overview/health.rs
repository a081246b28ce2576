//! The parts of the overview that show the state of nodes and partitions.

use std::collections::{BTreeMap, BTreeSet};

use dohle_client::ClientError;
use dohle_client::admin::{
    BrokerCondition, BrokerHealth, ClusterHealth, ControllerState, Finding, FindingCode,
    LogDirDescription, Problem, Reassignments, Severity, Subject,
};
use maud::{Markup, html};

use super::activity::Activity;
use crate::http::Request;
use crate::pages::brokers::condition_badge;
use crate::pages::findings;
use crate::ui::{self, Column, Table, Tone};

/// The number of moves that are listed.
const MOVES_MAX: usize = 10;
/// The number of notes that are shown.
const NOTES_MAX: usize = 5;

/// What is wrong and what to do, with one notice for each cause, and then the notes. `is_complete` says whether
/// transactions and applications have been examined.
pub(super) fn findings(request: &Request, cluster: &ClusterHealth, is_complete: bool) -> Markup {
    let problems = cluster.problems(cluster.findings());
    let (notes, problems): (Vec<_>, Vec<_>) = problems
        .iter()
        .partition(|it| it.severity() == Severity::Note);

    let notice = |problem: &Problem| {
        let link = problem
            .causes
            .iter()
            .chain(&problem.consequences)
            .find_map(|it| details(request, it));
        findings::notice(problem, link)
    };

    html! {
        @for problem in &problems { (notice(problem)) }
        @if !is_complete { (ui::notice(Tone::Neutral, "Examining transactions and applications…", "")) }
        @else if problems.is_empty() && cluster.hidden.is_empty() { (ui::notice(Tone::Good, "The cluster is healthy", "")) }
        @else if problems.is_empty() {
            (ui::notice(Tone::Neutral, "No problem is visible to you", "The state of what you may not see is unknown."))
        }
        @for note in notes.iter().take(NOTES_MAX) { (notice(note)) }
        @if notes.len() > NOTES_MAX {
            (ui::notice(Tone::Neutral, ui::count(notes.len() - NOTES_MAX, "more note"), ui::prose("`dohle status` shows more.")))
        }
    }
}

/// A link to the page that says more.
fn details(request: &Request, finding: &Finding) -> Option<Markup> {
    let brokers = request.url(&["brokers"]);
    Some(match (finding.code(), finding.subject()) {
        (FindingCode::RacksBadlyUsed, _) => {
            ui::link(brokers.with("view", "balance"), "Show the plan")
        }
        (FindingCode::RacksTooFew | FindingCode::InternalTopicUnreplicated, _) => return None,
        (
            FindingCode::BucketNotSet
            | FindingCode::BucketUnusable
            | FindingCode::BackupsBehind
            | FindingCode::BucketsDiffer,
            _,
        ) => ui::link(brokers, "Show the brokers"),
        (_, Subject::LogDirectory { broker, .. }) => {
            ui::link(brokers.join(broker), "Show the broker")
        }
        (_, Subject::Partitions(_)) => {
            ui::link(brokers.with("view", "replicas"), "Show the replicas")
        }
        (_, Subject::Topics(_)) => ui::link(
            request.url(&["topics"]).with("view", "unhealthy"),
            "Show the topics",
        ),
        (_, Subject::Mirror(name)) => ui::link(request.url(&["mirrors", name]), "Show the mirror"),
        _ => return None,
    })
}

pub(super) fn figures(request: &Request, cluster: &ClusterHealth) -> Markup {
    let up: Vec<_> = cluster
        .brokers
        .iter()
        .filter_map(|broker| broker.state.as_ref().ok())
        .collect();

    let liveness = cluster.liveness();
    let brokers = |condition| {
        cluster
            .brokers
            .iter()
            .filter(|it| liveness.condition(it.node.id) == condition)
            .count()
    };

    let known = cluster
        .partitions
        .iter()
        .filter(|it| liveness.confirms(&it.isr));
    let short = known
        .filter(|it| it.leader.is_none() || it.isr.len() < it.replicas.len())
        .count();

    let groups = |is_counted: fn(&str) -> bool| -> usize {
        up.iter()
            .flat_map(|state| &state.groups)
            .filter(|(state, _)| is_counted(state))
            .map(|(_, count)| count)
            .sum()
    };

    let linked =
        |section: &str, count: Markup| html! { a href=(request.url(&[section])) { (count) } };

    let trouble = |count: usize, problem: &str, unknown: usize, otherwise: &str| {
        let parts = [(count, problem), (unknown, "unknown")]
            .into_iter()
            .filter(|(count, _)| *count > 0);
        let parts = parts.map(|(count, words)| html! { (ui::number(count)) " " (words) });
        html! { @if count + unknown == 0 { (otherwise) } @else { (ui::toned(Tone::Warning, ui::list(parts))) } }
    };

    let down = brokers(BrokerCondition::Down);
    let unreachable = brokers(BrokerCondition::Unknown);

    let unknown = cluster.unknown_partition_count();
    let has_all_groups = cluster.has_all_groups();
    let active = html! {
        @if has_all_groups { (ui::number(groups(|state| !matches!(state, "Empty" | "Dead")))) " with members" }
        @else { "coordinators are missing" }
    };
    html! {
        (ui::figure("Brokers", linked("brokers", ui::number(cluster.brokers.len())), trouble(down, "down", unreachable, "all up")))
        (ui::figure("Topics", linked("topics", ui::number(cluster.topics)), "including internal"))
        (ui::figure("Partitions", ui::number(cluster.partitions.len()), trouble(short, "not in sync", unknown, "all in sync")))
        (ui::figure("Groups", linked("groups", ui::at_least(groups(|_| true), has_all_groups)), active))
    }
}

/// Brokers and controllers, with one row for a node that is both.
pub(super) fn nodes(request: &Request, cluster: &ClusterHealth, activity: &Activity) -> Markup {
    let brokers: BTreeMap<_, _> = cluster
        .brokers
        .iter()
        .map(|broker| (broker.node.id, broker))
        .collect();

    let voters = cluster
        .quorum
        .iter()
        .flatten()
        .flat_map(|quorum| quorum.controllers());
    let controllers: BTreeMap<_, _> = voters
        .map(|controller| (controller.id, controller))
        .collect();

    let counts = cluster.replica_counts();
    let liveness = cluster.liveness();
    let ids: BTreeSet<i32> = brokers.keys().chain(controllers.keys()).copied().collect();
    let rows = ids.into_iter().map(|id| {
        let broker = brokers.get(&id);
        let counts = broker.map(|_| counts.get(&id).copied().unwrap_or_default());
        let rates = activity.rates_of(id);
        let checks = cluster.damage.brokers.get(&id);

        [
            match broker {
                Some(_) => ui::link(request.url(&["brokers"]).join(id), &format!("Broker {id}")),
                None => html! { "Controller " (id) },
            },
            ui::or_absent(
                broker.map(|it| ui::literal(format_args!("{}:{}", it.node.host, it.node.port))),
            ),
            ui::or_absent(broker.map(|_| condition_badge(liveness.condition(id)))),
            ui::or_absent(controllers.get(&id).map(controller_badge)),
            ui::or_absent(counts.map(|it| {
                ui::or_unknown(liveness.confirms(&[id]).then(|| ui::number(it.leaders)))
            })),
            ui::or_absent(counts.map(|it| ui::number(it.replicas))),
            ui::or_absent(rates.map(|it| ui::byte_rate(it.bytes_in))),
            ui::or_absent(rates.map(|it| ui::byte_rate(it.bytes_out))),
            ui::or_absent(broker.and_then(|broker| disks(broker))),
            ui::or_absent(
                checks
                    .and_then(|it| it.last_check_age)
                    .map(|age| html! { (ui::duration(age)) " ago" }),
            ),
            ui::or_absent(checks.map(|it| ui::number(it.repaired_segments))),
        ]
    });

    let has_checks = cluster
        .damage
        .brokers
        .values()
        .any(|checks| checks.last_check_age.is_some());
    let columns = [
        Column::short("Node"),
        Column::short("Address").minor(),
        Column::short("State"),
        Column::short("Controller").shown_if(!controllers.is_empty()),
        Column::number("Leaders").minor(),
        Column::number("Replicas").minor(),
        Column::number("In").minor().shown_if(activity.has_bytes()),
        Column::number("Out").minor().shown_if(activity.has_bytes()),
        Column::number("Disk"),
        Column::number("Segments checked")
            .minor()
            .shown_if(has_checks),
        Column::number("Segments repaired")
            .minor()
            .shown_if(cluster.damage.repaired_segments() > 0),
    ];

    ui::panel_with(
        "Nodes",
        html! { "Cluster id " (ui::literal(&cluster.id)) },
        Table::new("Nodes", columns).rows(rows),
    )
}

fn controller_badge(controller: &ControllerState) -> Markup {
    if controller.is_active {
        ui::badge(Tone::Info, "Active")
    } else if controller.is_silent() {
        ui::badge(Tone::Warning, "Silent")
    } else {
        ui::badge(Tone::Neutral, "Follower")
    }
}

/// One line for each log directory. `None` if the viewer sees none.
fn disks(broker: &BrokerHealth) -> Option<Markup> {
    let directories = &broker.state.as_ref().ok()?.log_dirs;
    (!directories.is_empty())
        .then(|| html! { @for it in directories { div title=(it.path) { (disk(it)) } } })
}

fn disk(directory: &LogDirDescription) -> Markup {
    if directory.error.is_some() {
        return ui::badge(Tone::Bad, "Failed");
    }

    let Some((free, total)) = directory.usable_bytes.zip(directory.total_bytes) else {
        return ui::absent();
    };

    let used = total.saturating_sub(free);
    let tone = if directory.is_almost_full {
        Tone::Bad
    } else {
        Tone::Info
    };

    ui::inline(html! {
        (ui::muted(html! { (ui::bytes(free)) " free" }))
        (ui::meter(&format!("Used space of {}", directory.path), used, total, tone))
    })
}

/// The reassignments that are under way. Nothing if there are none, or if the viewer may not list them.
pub(super) fn moves(
    request: &Request,
    cluster: &ClusterHealth,
    moves: &Result<Reassignments, ClientError>,
) -> Markup {
    let moves = match moves {
        Ok(moves) if !moves.is_empty() => moves,
        Err(error) if !error.is_authorization_failure() => {
            return ui::notice(
                Tone::Neutral,
                "The moves of replicas are not known",
                error.message(),
            );
        }
        _ => return html! {},
    };

    let rows = moves.iter().take(MOVES_MAX).map(|((topic, index), it)| {
        let partition = cluster
            .partitions
            .iter()
            .find(|partition| partition.index == *index && partition.topic == *topic);
        let copying = it
            .adding_replicas
            .iter()
            .filter(|id| partition.is_none_or(|partition| !partition.isr.contains(id)));

        [
            ui::link(request.url(&["topics", topic]), topic),
            html! { (index) },
            ui::list(
                it.replicas
                    .iter()
                    .filter(|id| !it.adding_replicas.contains(id)),
            ),
            ui::list(
                it.replicas
                    .iter()
                    .filter(|id| !it.removing_replicas.contains(id)),
            ),
            ui::list(copying),
        ]
    });

    let columns = [
        Column::text("Topic"),
        Column::short("Partition"),
        Column::short("From brokers"),
        Column::short("To brokers"),
        Column::short("Still copying"),
    ];

    let total = html! {
        @if moves.len() > MOVES_MAX { "The first " (MOVES_MAX) " of " } (ui::count(moves.len(), "partition")) ". "
        a href=(request.url(&["brokers"]).with("view", "moves")) { "Show their progress" }
    };
    ui::panel_with("Moves", total, Table::new("Moves", columns).rows(rows))
}

pub(super) fn hidden_parts(cluster: &ClusterHealth) -> Markup {
    html! {
        @if !cluster.hidden.is_empty() {
            (ui::panel("Not visible to you", html! {
                ul {
                    @for part in &cluster.hidden { li { (part.to_string()) } }
                    li { "topics and groups, if there are any without the permission Describe" }
                }
            }))
        }
    }
}
