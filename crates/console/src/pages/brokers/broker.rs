//! One broker: its traffic, its log directories with their replicas, and its settings.

use std::collections::BTreeSet;

use dohle_client::admin::{
    BrokerCondition, ConfigEntry, ConfigResourceType, ConfigSource, DescribeConfigsOptions,
    LogDirDescription, Rates, TRAFFIC_STEP, only,
};
use dohle_client::{ClientError, Node};
use futures_util::future::join;
use maud::{Markup, html};

use super::{NEEDS_DESCRIBE, condition_badge, disk_use};
use crate::http::{PageError, PageResult, Request};
use crate::ui::{self, Chart, Column, Listing, Page, Section, Series, Table, Tone, Unit};

pub(super) async fn show(request: Request) -> PageResult {
    let node = find(&request).await?;
    let view = request.query().text("view");

    let condition = match request.liveness() {
        _ if node.is_fenced => BrokerCondition::Down,
        Some(liveness)
            if liveness
                .brokers
                .iter()
                .any(|(it, _)| it.id == node.id && !it.is_fenced) =>
        {
            liveness.condition(node.id)
        }
        _ => BrokerCondition::Up,
    };

    let body = match view {
        None | Some("settings") if node.is_fenced => ui::refreshing(
            "broker",
            html! {
                (ui::notice(Tone::Bad, "The controller receives no heartbeats from this broker", html! {
                    "Read its log, and start it again. "
                    a href=(request.url(&["brokers"]).with("view", "replicas").with("broker", node.id)) { "Show its replicas" }
                }))
            },
        ),
        None | Some("settings") if condition != BrokerCondition::Up => ui::refreshing(
            "broker",
            ui::empty(
                "Unknown",
                "Only the broker itself knows its traffic, its data and its settings.",
            ),
        ),
        None => {
            let (rates, directories) =
                join(rates(&request, node.id), directories(&request, node.id)).await;
            ui::refreshing("broker", data(&request, &rates, directories?.as_deref()))
        }
        Some("settings") => ui::refreshing("broker", settings(&request, node.id).await?),
        Some(other) => {
            return Err(PageError::not_found(format!(
                "A broker has no view called “{other}”."
            )));
        }
    };

    let page = Page::new(Section::Brokers, format!("Broker {}", node.id), body)
        .parent("Brokers", request.url(&["brokers"]))
        .badge(condition_badge(condition))
        .badge(ui::muted(ui::literal(format_args!(
            "{}:{}",
            node.host, node.port
        ))))
        .tab("Traffic and data", request.path(), view.is_none())
        .tab(
            "Settings",
            request.path().with("view", "settings"),
            view.is_some(),
        );

    Ok(page.into())
}

async fn find(request: &Request) -> Result<Node, PageError> {
    let described = match request.admin().describe_cluster_with_fenced_brokers().await {
        Err(ClientError::TooOld { .. }) => request.admin().describe_cluster().await?,
        described => described?,
    };
    let name = request.name("broker");
    let node = described
        .nodes
        .into_iter()
        .find(|node| node.id.to_string() == name);

    node.ok_or_else(|| {
        PageError::not_found(format!("The cluster has no broker with the id “{name}”."))
    })
}

/// The broker's rates in the last hour, the newest first.
async fn rates(request: &Request, id: i32) -> Result<Vec<Rates>, ClientError> {
    let mut history = request.admin().describe_traffic_history().await?;
    match history
        .unanswered
        .into_iter()
        .find(|(broker, _)| *broker == id)
    {
        Some((_, error)) => Err(error),
        None => Ok(history.by_broker.remove(&id).unwrap_or_default()),
    }
}

/// The charts of a broker. There are none if the broker or the viewer's permissions do not offer them.
fn charts(request: &Request, history: &Result<Vec<Rates>, ClientError>) -> Markup {
    let rates = match history {
        Ok(rates) => rates,
        Err(error)
            if error.is_authorization_failure() || matches!(error, ClientError::Unsupported(_)) =>
        {
            return html! {};
        }
        Err(error) => {
            return ui::notice(Tone::Warning, "The traffic is not known", error.message());
        }
    };

    let now_ms = request.now_ms();
    let step_ms = i64::try_from(TRAFFIC_STEP.as_millis()).unwrap_or(0);
    let series = |label: &str, value: fn(&Rates) -> f64| {
        let mut points: Vec<_> = (0..)
            .zip(rates)
            .map(|(steps, rates)| (now_ms - steps * step_ms, value(rates)))
            .collect();
        points.reverse();

        Series {
            label: label.to_owned(),
            points,
        }
    };

    let bytes = vec![
        series("Produced", |rates| rates.bytes_in),
        series("Consumed", |rates| rates.bytes_out),
    ];
    let records = vec![series("Produced", |rates| rates.records_in)];

    ui::columns(html! {
        (Chart { title: "Traffic", remark: "", unit: Unit::BytesPerSecond, series: bytes, now_ms })
        (Chart { title: "Records", remark: "", unit: Unit::PerSecond, series: records, now_ms })
    })
}

/// The log directories of a broker. Returns `None` if the viewer may not see them.
async fn directories(
    request: &Request,
    id: i32,
) -> Result<Option<Vec<LogDirDescription>>, ClientError> {
    match only(
        request
            .admin()
            .describe_log_dirs(&BTreeSet::from([id]))
            .await,
    ) {
        Err(error) if error.is_authorization_failure() => Ok(None),
        described => described.map(Some),
    }
}

fn data(
    request: &Request,
    rates: &Result<Vec<Rates>, ClientError>,
    directories: Option<&[LogDirDescription]>,
) -> Markup {
    let sum =
        |of: fn(&LogDirDescription) -> u64| directories.map(|all| all.iter().map(of).sum::<u64>());
    let replicas = sum(|it| it.replicas.len() as u64);
    let size = sum(size_bytes);
    html! {
        (ui::figures(html! {
            @if let Some(latest) = rates.iter().flatten().next() {
                (ui::figure("Produced", ui::byte_rate(latest.bytes_in), "in the last ten seconds"))
                (ui::figure("Consumed", ui::byte_rate(latest.bytes_out), "in the last ten seconds"))
            }
            (ui::figure("Replicas", ui::or_absent(replicas.map(ui::number)), ""))
            (ui::figure("Data", ui::or_absent(size.map(ui::bytes)), "in all replicas"))
        }))
        (charts(request, rates))
        @match directories {
            Some(directories) => {
                (ui::panel("Log directories", directories_table(directories)))
                (ui::panel("Replicas", replicas_table(request, directories)))
            }
            None => (ui::empty("The log directories are not visible to you", NEEDS_DESCRIBE)),
        }
    }
}

fn size_bytes(directory: &LogDirDescription) -> u64 {
    directory
        .replicas
        .iter()
        .map(|replica| u64::try_from(replica.size_bytes).unwrap_or(0))
        .sum()
}

fn directories_table(directories: &[LogDirDescription]) -> Markup {
    let rows = directories.iter().map(|directory| {
        [
            ui::literal(&directory.path),
            ui::number(directory.replicas.len()),
            ui::bytes(size_bytes(directory)),
            ui::or_absent(directory.usable_bytes.map(ui::bytes)),
            disk_use(directory),
        ]
    });

    let columns = [
        Column::text("Path"),
        Column::number("Replicas"),
        Column::number("Data"),
        Column::number("Free"),
        Column::number("Used"),
    ];

    html! { (Table::new("Log directories", columns).rows(rows)) }
}

fn replicas_table(request: &Request, directories: &[LogDirDescription]) -> Markup {
    let listing = Listing::new(&request.current_url(), "-size");
    let replicas = directories.iter().flat_map(|directory| {
        directory
            .replicas
            .iter()
            .map(move |it| (it, &directory.path))
    });

    let mut replicas: Vec<_> = replicas
        .filter(|(replica, _)| listing.matches(&replica.partition.0))
        .collect();

    match listing.sort_key() {
        "partition" => listing.sort(&mut replicas, |(left, _), (right, _)| {
            left.partition.cmp(&right.partition)
        }),
        _ => listing.sort(&mut replicas, |(left, _), (right, _)| {
            left.size_bytes.cmp(&right.size_bytes)
        }),
    }

    let rows = listing.visible(&replicas).iter().map(|(replica, path)| {
        let (topic, index) = &replica.partition;
        [
            ui::link(request.url(&["topics", topic]), topic),
            html! {
                (index)
                @if replica.is_future {
                    " " (ui::badge(Tone::Info, "Moving here")) " " (ui::muted(html! { (ui::count(replica.offset_lag, "record")) " to go" }))
                }
            },
            ui::literal(path),
            ui::bytes(replica.size_bytes),
        ]
    });

    let columns = [
        Column::text("Topic").sortable("partition"),
        Column::short("Partition"),
        Column::text("Log directory").shown_if(directories.len() > 1),
        Column::number("Size").sortable("size"),
    ];

    let table = Table::new("Replicas", columns)
        .rows(rows)
        .listing(&listing, replicas.len())
        .searchable();
    html! { (table.empty("This broker has no replicas", "New topics get replicas here, and dohle rebalance moves existing ones.")) }
}

async fn settings(request: &Request, id: i32) -> Result<Markup, PageError> {
    let resources = [ConfigResourceType::Broker.named(id)];
    let entries = only(
        request
            .admin()
            .describe_configs(&resources, &DescribeConfigsOptions::default())
            .await,
    )?;

    let listing = Listing::new(&request.current_url(), "");
    let mut entries: Vec<_> = entries
        .iter()
        .filter(|entry| listing.matches(&entry.name))
        .collect();
    entries.sort_by_key(|entry| (entry.source == ConfigSource::Default, &entry.name));

    let rows = listing.visible(&entries).iter().map(|entry| {
        [
            ui::literal(&entry.name),
            value(entry),
            source(entry.source),
            html! { @if entry.is_read_only { "With a restart" } @else { "At runtime" } },
        ]
    });

    let columns = [
        Column::text("Name"),
        Column::text("Value"),
        Column::short("Set"),
        Column::short("Changes"),
    ];

    Ok(
        html! { (Table::new("Settings", columns).rows(rows).listing(&listing, entries.len()).searchable()) },
    )
}

fn value(entry: &ConfigEntry) -> Markup {
    match entry.value.as_deref() {
        _ if entry.is_sensitive => ui::muted("secret"),
        Some("") => ui::muted("empty"),
        value => ui::or_absent(value.map(ui::literal)),
    }
}

fn source(source: ConfigSource) -> Markup {
    match source {
        ConfigSource::Default => ui::muted("Default"),
        ConfigSource::StaticBroker => ui::badge(Tone::Neutral, "At the start"),
        ConfigSource::DynamicBroker => ui::badge(Tone::Info, "For this broker"),
        ConfigSource::DynamicDefaultBroker => ui::badge(Tone::Info, "For all brokers"),
        _ => ui::absent(),
    }
}
