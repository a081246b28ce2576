//! The replicas that are out of sync, each with its cause and its distance.

use std::collections::BTreeMap;

use dohle_client::admin::{OutOfSyncCause, OutOfSyncReplica, OutOfSyncReplicas};
use dohle_client::{Admin, ClientError};
use maud::{Markup, html};

use super::{broker_link, unanswered};
use crate::http::{PageError, Request};
use crate::ui::{self, Column, Listing, Table, Tone};

/// The number of different problems that get a notice with advice.
const ADVICE_MAX: usize = 5;

pub(super) async fn out_of_sync(request: &Request) -> Result<Markup, PageError> {
    let broker: Option<i32> = request.query().number("broker")?;
    let (found, is_explained) = match request.admin().describe_out_of_sync_replicas(None).await {
        Err(ClientError::Unsupported(_)) => (from_metadata(request.admin()).await?, false),
        found => (found?, true),
    };

    let listing = Listing::new(&request.current_url(), "partition");
    let is_wanted = |it: &&OutOfSyncReplica| {
        broker.is_none_or(|id| id == it.broker) && listing.matches(&it.partition.0)
    };
    let mut replicas: Vec<_> = found.replicas.iter().filter(is_wanted).collect();
    listing.sort(&mut replicas, |left, right| match listing.sort_key() {
        "broker" => left.broker.cmp(&right.broker),
        "behind" => left.records_behind.cmp(&right.records_behind),
        "time" => left.since_caught_up.cmp(&right.since_caught_up),
        _ => left.partition.cmp(&right.partition),
    });

    let rows = listing.visible(&replicas).iter().map(|replica| {
        let (topic, index) = &replica.partition;
        [
            ui::link(request.url(&["topics", topic]), topic),
            html! { (index) },
            broker_link(request, replica.broker),
            ui::or_absent(replica.leader),
            html! { (replica.reason()) @if replica.is_being_added { " " (ui::badge(Tone::Info, "Being added")) } },
            ui::or_absent(replica.records_behind.map(ui::number)),
            ui::or_absent(replica.since_caught_up.map(|time| html! { (ui::duration(time)) " ago" })),
        ]
    });

    let columns = [
        Column::text("Topic").sortable("partition"),
        Column::short("Partition"),
        Column::short("Replica on").sortable("broker"),
        Column::short("Leader").minor(),
        Column::text("Why"),
        Column::number("Records behind")
            .sortable("behind")
            .minor()
            .shown_if(is_explained),
        Column::number("Last caught up")
            .sortable("time")
            .minor()
            .shown_if(is_explained),
    ];

    let mut table = Table::new("Replicas", columns)
        .rows(rows)
        .listing(&listing, replicas.len())
        .searchable();

    if let Some(id) = broker {
        let all = request.current_url().without("broker").without("page");
        table = table.tools(
            html! { span { "On broker " (id) ". " a href=(all) { "Show those of all brokers" } } },
        );
    }

    let is_complete = found.unanswered.is_empty() && !request.is_in_doubt();
    Ok(html! {
        (unanswered(&found.unanswered))
        (advice(&replicas))
        @if found.omitted > 0 {
            (ui::notice(Tone::Neutral, "The list is not complete", html! {
                "The brokers have left out " (ui::count(found.omitted, "replica")) ". The page of a topic explains all of its own."
            }))
        }
        (table.empty("No replica is out of sync", "A replica that falls behind its leader appears here.").complete_if(is_complete))
    })
}

/// One notice for the replicas of a broker that have the same cause, the most frequent first.
fn advice(replicas: &[&OutOfSyncReplica]) -> Markup {
    let mut problems = BTreeMap::new();
    for replica in replicas
        .iter()
        .filter(|replica| replica.cause != OutOfSyncCause::Unknown)
    {
        problems
            .entry((replica.broker, replica.cause))
            .or_insert((0_usize, replica))
            .0 += 1;
    }

    let mut problems: Vec<_> = problems.into_values().collect();
    problems.sort_by_key(|(count, _)| std::cmp::Reverse(*count));

    html! {
        @for (count, example) in problems.iter().take(ADVICE_MAX) {
            @let tone = if example.is_being_added { Tone::Info } else { Tone::Warning };
            @let headline = html! { (ui::count(count, "replica")) " on broker " (example.broker) ": " (example.reason()) };
            (ui::notice(tone, headline, example.advice()))
        }
    }
}

/// What the metadata of any cluster says: which replicas are out of sync, and whether their brokers are alive.
async fn from_metadata(admin: &Admin) -> Result<OutOfSyncReplicas, ClientError> {
    let alive = admin.list_node_ids().await?;
    let mut found = OutOfSyncReplicas::default();
    for (topic, description) in admin.list_topics().await? {
        for partition in &description.partitions {
            let missing = partition
                .replicas
                .iter()
                .filter(|id| !partition.isr.contains(id));
            found
                .replicas
                .extend(missing.map(|&broker| OutOfSyncReplica {
                    partition: (topic.clone(), partition.index),
                    broker,
                    leader: partition.leader,
                    is_being_added: false,
                    cause: match partition.leader {
                        _ if !alive.contains(&broker) => OutOfSyncCause::BrokerDown,
                        None => OutOfSyncCause::NoLeader,
                        Some(_) => OutOfSyncCause::Unknown,
                    },
                    detail: None,
                    records_behind: None,
                    since_caught_up: None,
                    since_fetch: None,
                }));
        }
    }

    Ok(found)
}
