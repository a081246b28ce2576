//! The pages of mirrors: their list, and one mirror with its topics. `dohle mirror` makes the changes.

pub(super) mod topic;

use std::cmp::Reverse;

use dohle_client::ClientError;
use dohle_client::admin::mirrors::{
    MirrorDescription, MirrorLag, MirrorSeverity, MirrorState, Mirrors,
};
use maud::{Markup, html};

use super::brokers::{broker_link, unanswered};
use super::findings::notices;
use crate::http::{PageError, PageResult, Request, Route};
use crate::ui::{self, Column, Listing, Page, Section, Table, Tone};

const PERMISSION: &str = "Describe on the cluster";

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::get("/mirrors", list),
        Route::get("/mirrors/{mirror}", show),
    ]
}

/// Asks all brokers about all mirrors. One that lacks the API has none.
pub(super) async fn describe(request: &Request) -> Result<Mirrors, ClientError> {
    let mut mirrors = match request.admin().describe_mirrors(None).await {
        Err(ClientError::Unsupported(_)) => Mirrors::default(),
        answer => answer?,
    };
    mirrors.unanswered.retain(|_| !mirrors.by_name.is_empty());
    request.viewer().note_mirrors(&mirrors);

    Ok(mirrors)
}

async fn list(request: Request) -> PageResult {
    let mirrors = describe(&request)
        .await
        .map_err(|error| PageError::from(error).needing(PERMISSION))?;
    let body = html! {
        (unanswered(&mirrors.unanswered))
        @for mirror in mirrors.by_name.values() { (notices(mirror.findings(request.now_ms()))) }
        (table(&request, &mirrors))
    };
    Ok(Page::new(Section::Mirrors, "Mirrors", ui::refreshing("mirrors", body)).into())
}

/// The panel of the overview. It is empty without mirrors.
pub(super) fn panel(request: &Request, mirrors: &Mirrors) -> Markup {
    html! { @if !mirrors.by_name.is_empty() { (ui::panel("Mirrors", table(request, mirrors))) } }
}

fn table(request: &Request, mirrors: &Mirrors) -> Table<'static, 7> {
    let columns = [
        Column::text("Mirror"),
        Column::short("State"),
        Column::text("Source").minor(),
        Column::number("Topics").minor(),
        Column::number("Lag"),
        Column::number("Behind"),
        Column::number("Offsets age"),
    ];

    let rows = mirrors.by_name.iter().map(|(name, mirror)| {
        let [records, time] = lag_cells(mirror.lag());
        [
            ui::link(request.url(&["mirrors", name]), name),
            state_badge(mirror.state, mirror.is_catching_up()),
            ui::literal(mirror.source_address().unwrap_or(&mirror.source_cluster_id)),
            ui::number(mirror.topics.len()),
            records,
            time,
            offsets_age(mirror),
        ]
    });

    let next_step =
        ui::prose("`dohle mirror create` makes a cluster of Dohle a live copy of another cluster.");
    Table::new("Mirrors", columns)
        .rows(rows)
        .empty("No mirrors", next_step)
}

async fn show(request: Request) -> PageResult {
    let name = request.name("mirror");
    let mirrors = describe(&request)
        .await
        .map_err(|error| PageError::from(error).needing(PERMISSION))?;
    let missing = || PageError::not_found(format!("The mirror \"{name}\" does not exist."));
    let mirror = mirrors.by_name.get(name).ok_or_else(missing)?;
    let [records, time] = lag_cells(mirror.lag());

    let groups =
        html! { @if let Some(count) = mirror.copied_groups { "of " (ui::count(count, "group")) } };
    let body = html! {
        (unanswered(&mirrors.unanswered))
        (notices(mirror.findings(request.now_ms())))
        (ui::figures(html! {
            (ui::figure("Topics", ui::number(mirror.topics.len()), "that you may describe"))
            (ui::figure("Lag", records, "records, counted by offsets"))
            (ui::figure("Behind", time, "in the slowest partition"))
            (ui::figure("Offsets age", offsets_age(mirror), groups))
        }))
        (failures(&request, mirror))
        (remarks(&request, mirror))
        (topics(&request, mirror))
        (details(&request, mirror))
    };

    let page = Page::new(Section::Mirrors, name, ui::refreshing("mirror", body));
    Ok(page
        .parent("Mirrors", request.url(&["mirrors"]))
        .badge(state_badge(mirror.state, mirror.is_catching_up()))
        .into())
}

fn failures(request: &Request, mirror: &MirrorDescription) -> Markup {
    let listing = Listing::prefixed(&request.current_url(), "failed-", "");
    let failures = Vec::from_iter(mirror.failures());
    let rows = listing
        .visible(&failures)
        .iter()
        .map(|(name, index, failure)| {
            [
                ui::link(request.url(&["topics", name]), name),
                html! { (index) },
                topic::failure(failure),
            ]
        });

    let columns = [
        Column::text("Topic"),
        Column::short("Partition"),
        Column::text("Cause and remedy"),
    ];
    let table = Table::new("Failed partitions", columns)
        .rows(rows)
        .listing(&listing, failures.len());
    html! { @if !failures.is_empty() { (ui::panel("Failed partitions", table)) } }
}

fn remarks(request: &Request, mirror: &MirrorDescription) -> Markup {
    let listing = Listing::prefixed(&request.current_url(), "findings-", "");
    let mut remarks = Vec::from_iter(&mirror.remarks);
    remarks.sort_by_key(|it| Reverse(it.severity));

    let rows = listing.visible(&remarks).iter().map(|it| {
        let tone = match it.severity {
            MirrorSeverity::Note => Tone::Neutral,
            MirrorSeverity::Warning => Tone::Warning,
            MirrorSeverity::Error => Tone::Bad,
        };

        let about = ui::list(it.topic.iter().chain(&it.group).map(|name| ui::name(name)));
        [
            ui::badge(tone, ui::capitalized(it.severity.name())),
            about,
            ui::name(&it.message),
        ]
    });

    let columns = [
        Column::short("Severity"),
        Column::text("Topic or group").minor(),
        Column::text("Finding"),
    ];
    let table = Table::new("Findings", columns)
        .rows(rows)
        .listing(&listing, remarks.len());
    html! { @if !remarks.is_empty() { (ui::panel("Findings", table)) } }
}

fn topics(request: &Request, mirror: &MirrorDescription) -> Markup {
    let listing = Listing::new(&request.current_url(), "name");
    let found = mirror
        .topics
        .iter()
        .filter(|(name, _)| listing.matches(name));
    let mut topics: Vec<_> = found.map(|(name, it)| (name, it, topic::lag(it))).collect();
    listing.sort(&mut topics, |left, right| match listing.sort_key() {
        "lag" => left
            .2
            .map(|it| it.records)
            .cmp(&right.2.map(|it| it.records)),
        "behind" => left.2.map(|it| it.time).cmp(&right.2.map(|it| it.time)),
        _ => left.0.cmp(right.0),
    });

    let columns = [
        Column::text("Topic").sortable("name"),
        Column::short("State"),
        Column::number("Partitions").minor(),
        Column::number("Lag").sortable("lag"),
        Column::number("Behind").sortable("behind"),
        Column::number("Only at the source")
            .shown_if(mirror.topics.values().any(|it| !it.follows_source())),
    ];

    let rows = listing.visible(&topics).iter().map(|(name, it, lag)| {
        let [records, time] = lag_cells(*lag);
        [
            ui::link(request.url(&["topics", name]), name),
            topic::state(it),
            ui::number(it.partitions.len()),
            records,
            time,
            if it.follows_source() {
                ui::absent()
            } else {
                ui::or_unknown(it.uncopied_records.map(ui::number))
            },
        ]
    });

    let table = Table::new("Topics", columns)
        .rows(rows)
        .listing(&listing, topics.len())
        .searchable();

    ui::panel(
        "Topics",
        table.empty(
            "No topics",
            "A topic appears here once it is copied, if you may describe it.",
        ),
    )
}

fn details(request: &Request, mirror: &MirrorDescription) -> Markup {
    let facts = html! {
        (ui::fact("Source cluster id", ui::literal(&mirror.source_cluster_id)))
        (ui::fact("Coordinator", ui::or_unknown(mirror.coordinator.map(|id| broker_link(request, id)))))
        @if mirror.is_active() { (ui::fact("Metadata age", ui::or_unknown(mirror.metadata_age.map(ui::duration)))) }
        @for (name, value) in &mirror.settings { (ui::fact(ui::literal(name), ui::literal(value))) }
        @if mirror.settings.is_empty() { (ui::fact("Settings", ui::muted("They need DescribeConfigs on the cluster."))) }
    };

    ui::panel("Details", ui::facts(facts))
}

fn state_badge(state: Option<MirrorState>, is_catching_up: bool) -> Markup {
    match state {
        Some(MirrorState::Mirroring) => ui::badge(
            Tone::Info,
            if is_catching_up {
                "Catching up"
            } else {
                "Mirroring"
            },
        ),
        Some(MirrorState::Paused) => ui::badge(Tone::Warning, "Paused"),
        Some(MirrorState::Stopping) => ui::badge(Tone::Warning, "Stopping"),
        Some(MirrorState::Stopped) => ui::badge(Tone::Neutral, "Stopped"),
        None => ui::badge(Tone::Warning, "Unknown"),
    }
}

/// The lag in records and in time. What no longer follows a source has none.
fn lag_cells(lag: Option<MirrorLag>) -> [Markup; 2] {
    match lag {
        Some(lag) => [
            ui::or_unknown(lag.records.map(ui::number)),
            ui::or_unknown(lag.time.map(ui::duration)),
        ],
        None => [ui::absent(), ui::absent()],
    }
}

fn offsets_age(mirror: &MirrorDescription) -> Markup {
    if mirror.is_active() {
        ui::or_unknown(mirror.offsets_age.map(ui::duration))
    } else {
        ui::absent()
    }
}
