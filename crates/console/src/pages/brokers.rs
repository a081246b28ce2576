//! The brokers and controllers. `broker` shows a single one, `replicas` says why replicas are out of sync, and
//! `balance` shows where they should move and how far they have come.

mod balance;
mod broker;
mod replicas;

use dohle_client::admin::{
    BrokerCondition, ClusterHealth, HiddenPart, LogDirDescription, QuorumInfo,
};
use dohle_client::{Admin, ClientError};
use maud::{Markup, html};

use crate::http::{PageError, PageResult, Request, Route};
use crate::ui::{self, Column, Page, Section, Table, Tone};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/brokers", list),
        Route::get("/brokers/{broker}", broker::show),
    ]
}

async fn list(request: Request) -> PageResult {
    let view = request.query().text("view");
    let body = match view {
        None => {
            let liveness = match request.liveness() {
                Some(liveness) => liveness,
                None => &*request.viewer().liveness().await?,
            };

            nodes(
                &request,
                &request.admin().describe_health_briefly(liveness).await?,
            )
        }
        Some("replicas") => replicas::out_of_sync(&request).await?,
        Some("balance") => balance::plan(&request).await?,
        Some("moves") => balance::progress(&request).await?,
        Some(other) => {
            return Err(PageError::not_found(format!(
                "Brokers have no view called “{other}”."
            )));
        }
    };

    // A plan reads the size of every replica, which is too much to repeat unasked.
    let body = if view == Some("balance") {
        body
    } else {
        ui::refreshing("brokers", body)
    };
    let page = Page::new(Section::Brokers, "Brokers", body)
        .tab("Nodes", request.path(), view.is_none())
        .tab(
            "Replicas out of sync",
            request.path().with("view", "replicas"),
            view == Some("replicas"),
        )
        .tab(
            "Balance",
            request.path().with("view", "balance"),
            view == Some("balance"),
        )
        .tab(
            "Moves",
            request.path().with("view", "moves"),
            view == Some("moves"),
        );

    Ok(page.into())
}

fn nodes(request: &Request, cluster: &ClusterHealth) -> Markup {
    html! {
        (brokers(request, cluster))
        (ui::panel("Log directories", log_directories(request, cluster)))
        (super::tiering::buckets(request, &cluster.remote_storage))
        (ui::panel("Controllers", match &cluster.quorum {
            Some(Ok(quorum)) => controllers(quorum),
            Some(Err(error)) => ui::empty("No controller is active", error.message()),
            None => ui::empty("The controllers are not visible to you", NEEDS_DESCRIBE),
        }))
    }
}

const NEEDS_DESCRIBE: &str = "They need the permission Describe on the cluster.";

fn brokers(request: &Request, cluster: &ClusterHealth) -> Markup {
    let counts = cluster.replica_counts();
    let liveness = cluster.liveness();
    let rows = cluster.brokers.iter().map(|broker| {
        let node = &broker.node;
        let counts = counts.get(&broker.node.id).copied().unwrap_or_default();
        let is_known = liveness.confirms(&[node.id]);
        let replicas = request
            .path()
            .with("view", "replicas")
            .with("broker", node.id);

        [
            broker_link(request, node.id),
            ui::literal(format_args!("{}:{}", node.host, node.port)),
            ui::or_absent(node.rack.as_deref().map(ui::name)),
            html! {
                (condition_badge(liveness.condition(node.id)))
                @if let Err(reason) = &broker.state { (ui::remark(reason.to_string())) }
            },
            ui::or_unknown(is_known.then(|| ui::number(counts.leaders))),
            ui::number(counts.replicas),
            match counts.out_of_sync {
                _ if !is_known => ui::unknown(),
                0 => ui::muted("0"),
                count => {
                    html! { a href=(replicas) { (ui::toned(Tone::Warning, ui::number(count))) } }
                }
            },
            ui::or_absent(
                broker
                    .state
                    .as_ref()
                    .ok()
                    .map(|it| ui::at_least(it.groups.values().sum(), it.failure.is_none())),
            ),
        ]
    });

    let columns = [
        Column::short("Broker"),
        Column::short("Address").minor(),
        Column::short("Rack").shown_if(
            cluster
                .brokers
                .iter()
                .any(|broker| broker.node.rack.is_some()),
        ),
        Column::text("State"),
        Column::number("Leaders"),
        Column::number("Replicas").minor(),
        Column::number("Out of sync"),
        Column::number("Groups").minor(),
    ];

    html! { (Table::new("Brokers", columns).rows(rows)) }
}

fn log_directories(request: &Request, cluster: &ClusterHealth) -> Markup {
    let up = cluster
        .brokers
        .iter()
        .filter_map(|broker| Some((broker.node.id, broker.state.as_ref().ok()?)));
    let rows = up
        .flat_map(|(id, state)| state.log_dirs.iter().map(move |directory| (id, directory)))
        .map(|(id, directory)| {
            [
                broker_link(request, id),
                ui::literal(&directory.path),
                ui::or_absent(directory.total_bytes.map(ui::bytes)),
                ui::or_absent(directory.usable_bytes.map(ui::bytes)),
                disk_use(directory),
            ]
        });

    let columns = [
        Column::short("Broker"),
        Column::text("Path"),
        Column::number("Disk").minor(),
        Column::number("Free"),
        Column::number("Used"),
    ];

    let table = Table::new("Log directories", columns)
        .rows(rows)
        .complete_if(cluster.hidden.contains(&HiddenPart::LogDirs));
    html! { (table.empty("No log directory is visible to you", NEEDS_DESCRIBE)) }
}

/// How full the disk of a log directory is, or that it has failed.
fn disk_use(directory: &LogDirDescription) -> Markup {
    if directory.error.is_some() {
        return ui::badge(Tone::Bad, "Failed");
    }

    let tone = if directory.is_almost_full {
        Tone::Bad
    } else {
        Tone::Info
    };

    ui::or_absent(
        directory
            .usable_bytes
            .zip(directory.total_bytes)
            .map(|(free, total)| {
                ui::meter(
                    &format!("Used space of {}", directory.path),
                    total.saturating_sub(free),
                    total,
                    tone,
                )
            }),
    )
}

fn controllers(quorum: &QuorumInfo) -> Markup {
    let rows = quorum.controllers().into_iter().map(|controller| {
        let endpoints = quorum.endpoints.get(&controller.id).into_iter().flatten();
        let is_follower = !controller.is_active;
        [
            html! { "Controller " (controller.id) },
            ui::list(endpoints.map(|it| ui::literal(format_args!("{}:{}", it.host, it.port)))),
            match controller.is_silent() {
                true => ui::badge(Tone::Warning, "Silent"),
                false if is_follower => ui::badge(Tone::Neutral, "Follower"),
                false => html! { (ui::badge(Tone::Info, "Active")) " " (ui::muted(html! { "in epoch " (quorum.leader_epoch) })) },
            },
            ui::or_absent((is_follower && controller.silence.is_some()).then(|| ui::number(controller.entries_behind))),
            ui::or_absent(if is_follower { controller.silence.map(|time| html! { (ui::duration(time)) " ago" }) } else { None }),
        ]
    });

    let columns = [
        Column::short("Controller"),
        Column::text("Address").minor(),
        Column::text("State"),
        Column::number("Entries behind"),
        Column::number("Last heard"),
    ];

    html! { (Table::new("Controllers", columns).rows(rows)) }
}

pub(super) fn condition_badge(condition: BrokerCondition) -> Markup {
    match condition {
        BrokerCondition::Up => ui::badge(Tone::Good, "Up"),
        BrokerCondition::Down => ui::badge(Tone::Bad, "Down"),
        BrokerCondition::Unknown => ui::badge(Tone::Warning, "Unknown"),
    }
}

/// Whether the notice in the frame of the page has said this already.
pub(super) fn is_in_notice(error: &ClientError) -> bool {
    matches!(error, ClientError::Skipped { .. })
}

pub(super) fn broker_link(request: &Request, id: i32) -> Markup {
    ui::link(request.url(&["brokers"]).join(id), &format!("Broker {id}"))
}

/// Says which brokers have not answered, so that a part is not mistaken for the whole.
pub(super) fn unanswered(brokers: &[(i32, ClientError)]) -> Markup {
    let unreported: Vec<_> = brokers
        .iter()
        .filter(|(_, error)| !is_in_notice(error))
        .collect();
    let Some((first, error)) = unreported.first() else {
        return html! {};
    };

    let headline = html! {
        @if unreported.len() == 1 { "Broker " (first) " has not answered, so its part is missing" }
        @else { "Brokers " (ui::list(unreported.iter().map(|(id, _)| id))) " have not answered, so their parts are missing" }
    };
    ui::notice(Tone::Warning, headline, error.message())
}

/// The viewer's client for questions to all brokers. With retries, one that has just died would hold up the answers of
/// the others.
pub(super) fn without_retries(admin: &Admin) -> Admin {
    Admin::new(admin.cluster().without_retries())
}

/// Says that a list lacks the `items` in `count` partitions of an internal topic. No broker lists them, and none
/// reports an error.
pub(super) fn without_coordinator(items: &str, topic: &str, count: usize) -> Markup {
    html! {
        @if count > 0 {
            (ui::notice(Tone::Bad, html! { "Some " (items) " have no coordinator, so they are missing" }, html! {
                "No broker leads " (ui::count(count, "partition")) " of " code { (topic) } ". Start the brokers that are down."
            }))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_says_that_it_lacks_what_has_no_coordinator() {
        let notice =
            |count| without_coordinator("groups", "__consumer_offsets", count).into_string();
        assert!(
            notice(2).contains("Some groups have no coordinator")
                && notice(2).contains("2 partitions")
        );
        assert_eq!(notice(0), "");
    }
}
