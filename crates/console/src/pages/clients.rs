//! The connected clients, and why some are throttled, denied or refused.

use std::time::Duration;

use dohle_client::ClientError;
use dohle_client::admin::{
    ClusterClients, ConnectedClient, Denial, FailedLogin, Refusal, Throttle,
};
use maud::{Markup, html};

use super::brokers::unanswered;
use crate::http::{PageError, PageResult, Request, Route};
use crate::ui::{self, Column, Listing, Page, Section, Table, Tone};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/clients", show)]
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum View {
    Connected,
    Throttled,
    Denied,
    FailedLogins,
    Refused,
}

/// Each view with the value of its parameter `view`, and its tab.
const VIEWS: [(View, Option<&str>, &str); 5] = [
    (View::Connected, None, "Connected"),
    (View::Throttled, Some("throttled"), "Throttled"),
    (View::Denied, Some("denied"), "Denied"),
    (View::FailedLogins, Some("logins"), "Failed logins"),
    (View::Refused, Some("refused"), "Refused records"),
];

async fn show(request: Request) -> PageResult {
    let chosen = request.query().text("view");
    let Some((view, ..)) = VIEWS.into_iter().find(|(_, value, _)| *value == chosen) else {
        return Err(PageError::not_found(format!(
            "Clients have no view called “{}”.",
            chosen.unwrap_or_default()
        )));
    };

    let cluster = match request.admin().describe_clients().await {
        Ok(cluster) => cluster,
        Err(ClientError::Unsupported(_)) => {
            let body = ui::empty(
                "These brokers do not list their clients",
                "The members of groups show some of them.",
            );
            return Ok(Page::new(Section::Clients, "Clients", body).into());
        }
        Err(error) if error.is_authorization_failure() => {
            let message =
                "The list of clients needs the permission Describe on the cluster.".to_owned();
            return Err(PageError {
                message,
                ..error.into()
            });
        }
        Err(error) => return Err(error.into()),
    };

    let is_complete = cluster.unanswered.is_empty();
    let table = match view {
        View::Connected => connected(&request, &cluster),
        View::Throttled => throttled(&request, &cluster.throttles, is_complete),
        View::Denied => denied(&request, &cluster.denials, is_complete),
        View::FailedLogins => failed_logins(&request, &cluster.failed_logins, is_complete),
        View::Refused => refused(&request, &cluster.refusals, is_complete),
    };

    let body = ui::refreshing(
        "clients",
        html! { (unanswered(&cluster.unanswered)) (ui::figures(figures(&cluster))) (table) },
    );
    let page = VIEWS.into_iter().fold(
        Page::new(Section::Clients, "Clients", body),
        |page, (own, value, label)| {
            page.tab(
                label,
                value
                    .into_iter()
                    .fold(request.path(), |url, value| url.with("view", value)),
                own == view,
            )
        },
    );

    Ok(page.into())
}

fn figures(cluster: &ClusterClients) -> Markup {
    let count = |count: usize| ui::at_least(count, cluster.unanswered.is_empty());
    let connections: u64 = cluster
        .clients
        .iter()
        .map(|client| client.connections)
        .sum();

    let throttled = cluster
        .clients
        .iter()
        .filter(|client| !client.throttled_by.is_empty())
        .count();

    let denials: u64 = cluster.denials.iter().map(|denial| denial.count).sum();
    let logins: u64 = cluster.failed_logins.iter().map(|login| login.count).sum();
    html! {
        (ui::figure("Clients", count(cluster.clients.len()), ui::count(connections, "connection")))
        (ui::figure("Throttled", count(throttled), "in the last minute"))
        (ui::figure("Denials", count(denials.try_into().unwrap_or(usize::MAX)), "recently"))
        (ui::figure("Failed logins", count(logins.try_into().unwrap_or(usize::MAX)), "recently"))
    }
}

fn connected(request: &Request, cluster: &ClusterClients) -> Markup {
    let listing = Listing::new(&request.current_url(), "");
    let matches = |it: &&ConnectedClient| {
        [
            &it.client_id,
            &it.principal,
            &it.address,
            &it.software,
            &it.listener,
        ]
        .iter()
        .any(|text| listing.matches(text))
    };

    let mut clients: Vec<_> = cluster.clients.iter().filter(matches).collect();
    listing.sort(&mut clients, |left, right| match listing.sort_key() {
        "id" => left.client_id.cmp(&right.client_id),
        "principal" => (&left.principal, &left.address).cmp(&(&right.principal, &right.address)),
        "connections" => left.connections.cmp(&right.connections),
        "in" => left.received_bytes.cmp(&right.received_bytes),
        "out" => left.sent_bytes.cmp(&right.sent_bytes),
        "age" => left.connected_for.cmp(&right.connected_for),
        "idle" => left.idle_for.cmp(&right.idle_for),
        // The throttled clients stay first, followed by those with the most traffic.
        _ => std::cmp::Ordering::Equal,
    });

    let rows = listing.visible(&clients).iter().map(|client| {
        [
            html! { (client_id(&client.client_id)) (marks(request, client, &cluster.denials)) (ui::remark(&client.software)) },
            html! { (ui::name(&client.principal)) (ui::remark(&client.address)) },
            html! { (client.listener) },
            ui::list(&client.brokers),
            ui::number(client.connections),
            ui::bytes(client.received_bytes),
            ui::bytes(client.sent_bytes),
            seconds(client.connected_for),
            seconds(client.idle_for),
        ]
    });

    let columns = [
        Column::text("Client id").sortable("id"),
        Column::text("Principal").sortable("principal"),
        Column::short("Listener"),
        Column::short("Brokers"),
        Column::number("Connections").sortable("connections"),
        Column::number("In").sortable("in"),
        Column::number("Out").sortable("out"),
        Column::number("Connected").sortable("age"),
        Column::number("Idle").sortable("idle"),
    ];

    html! {
        @if cluster.omitted > 0 {
            (ui::notice(Tone::Neutral, "The list is not complete", html! {
                "The brokers have left out " (ui::count(cluster.omitted, "client")) " with little traffic."
            }))
        }
        (Table::new("Clients", columns).rows(rows).listing(&listing, clients.len()).searchable())
    }
}

/// Links to the reasons why a client is throttled or denied. Denials are known by principal and address, not by client
/// id.
fn marks(request: &Request, client: &ConnectedClient, denials: &[Denial]) -> Markup {
    let is_denied = denials
        .iter()
        .any(|it| it.principal == client.principal && it.address == client.address);
    html! {
        @for key in &client.throttled_by {
            " " a href=(request.path().with("view", "throttled").with("q", key)) title=(key) { (ui::badge(Tone::Warning, "Throttled")) }
        }
        @if is_denied {
            " " a href=(request.path().with("view", "denied").with("q", &client.principal)) { (ui::badge(Tone::Neutral, "Denials")) }
        }
    }
}

fn throttled(request: &Request, throttles: &[Throttle], is_complete: bool) -> Markup {
    let listing = Listing::new(&request.current_url(), "");
    let throttles: Vec<_> = throttles
        .iter()
        .filter(|it| listing.matches(&it.clients()) || listing.matches(&it.key))
        .collect();
    let rows = listing.visible(&throttles).iter().map(|it| {
        [
            ui::name(&it.clients()),
            html! { (it.broker) },
            html! { (it.to_string()) },
            recent_use(it),
        ]
    });

    let columns = [
        Column::text("Clients"),
        Column::short("Broker"),
        Column::text("Why"),
        Column::number("Recent use"),
    ];

    let table = Table::new("Quotas", columns)
        .rows(rows)
        .listing(&listing, throttles.len())
        .searchable();
    let table = table.tools(ui::link(request.url(&["quotas"]), "Show all quotas"));
    html! { (table.complete_if(is_complete).empty("No client is throttled", "A quota appears here for up to a minute after it has delayed a request.")) }
}

fn recent_use(throttle: &Throttle) -> Markup {
    match throttle.key.as_str() {
        "producer_byte_rate" | "consumer_byte_rate" => ui::byte_rate(throttle.rate),
        "request_percentage" => html! { (format!("{:.1}% of a thread", throttle.rate)) },
        _ => ui::rate(throttle.rate),
    }
}

fn denied(request: &Request, denials: &[Denial], is_complete: bool) -> Markup {
    let listing = Listing::new(&request.current_url(), "last");
    let matches = |it: &&Denial| {
        [&it.principal, &it.address, &it.to_string()]
            .iter()
            .any(|text| listing.matches(text))
    };
    let mut denials: Vec<_> = denials.iter().filter(matches).collect();
    listing.sort(&mut denials, |left, right| match listing.sort_key() {
        "principal" => left.principal.cmp(&right.principal),
        "times" => left.count.cmp(&right.count),
        _ => left.age.cmp(&right.age),
    });

    let rows = listing.visible(&denials).iter().map(|denial| {
        [
            ui::name(&denial.principal),
            ui::literal(&denial.address),
            html! { (ui::name(&denial.action())) (ui::remark(html! { "in " (denial.api) })) },
            ui::name(&denial.reason()),
            ui::number(denial.count),
            html! { (seconds(denial.age)) " ago" },
        ]
    });

    let columns = [
        Column::text("Principal").sortable("principal"),
        Column::short("Address"),
        Column::text("Operation"),
        Column::text("Why"),
        Column::number("Times").sortable("times"),
        Column::short("Last").sortable("last"),
    ];

    let table = Table::new("Denials", columns)
        .rows(rows)
        .listing(&listing, denials.len())
        .searchable();
    let table = table.tools(ui::link(request.url(&["acls"]), "Show the ACLs"));
    html! { (table.complete_if(is_complete).empty("Nothing was denied in the last hour", "An operation that the ACLs deny appears here with the reason.")) }
}

fn failed_logins(request: &Request, logins: &[FailedLogin], is_complete: bool) -> Markup {
    let listing = Listing::new(&request.current_url(), "last");
    let matches = |it: &&FailedLogin| {
        [&it.client_id, &it.address, &it.listener, &it.reason]
            .iter()
            .any(|text| listing.matches(text))
    };
    let mut logins: Vec<_> = logins.iter().filter(matches).collect();
    listing.sort(&mut logins, |left, right| match listing.sort_key() {
        "times" => left.count.cmp(&right.count),
        _ => left.age.cmp(&right.age),
    });

    let rows = listing.visible(&logins).iter().map(|login| {
        [
            client_id(&login.client_id),
            html! { (ui::literal(&login.address)) (ui::remark(&login.listener)) },
            ui::name(&login.reason),
            ui::number(login.count),
            html! { (seconds(login.age)) " ago" },
        ]
    });

    let columns = [
        Column::text("Client id"),
        Column::short("Address"),
        Column::text("Why"),
        Column::number("Times").sortable("times"),
        Column::short("Last").sortable("last"),
    ];

    let table = Table::new("Failed logins", columns)
        .rows(rows)
        .listing(&listing, logins.len())
        .searchable();
    html! { (table.complete_if(is_complete).empty("No login has failed in the last hour", "Failed TLS handshakes and SASL logins appear here with the reason.")) }
}

fn refused(request: &Request, refusals: &[Refusal], is_complete: bool) -> Markup {
    let listing = Listing::new(&request.current_url(), "");
    let matches = |it: &&Refusal| {
        [&it.topic, &it.client_id, &it.principal, &it.address]
            .iter()
            .any(|text| listing.matches(text))
    };
    let refusals: Vec<_> = refusals.iter().filter(matches).collect();
    let rows = listing.visible(&refusals).iter().map(|it| {
        [
            ui::link(request.url(&["topics", &it.topic]), &it.topic),
            html! { (client_id(&it.client_id)) (ui::remark(html! { (ui::name(&it.principal)) " at " (it.address) })) },
            html! { (ui::capitalized(it.cause)) (ui::remark(it.cause.remedy())) },
            ui::number(it.count),
            html! { (seconds(it.age)) " ago" },
        ]
    });

    let columns = [
        Column::text("Topic"),
        Column::text("Client id"),
        Column::text("Why"),
        Column::number("Batches"),
        Column::short("Last"),
    ];

    let table = Table::new("Refused records", columns)
        .rows(rows)
        .listing(&listing, refusals.len())
        .searchable();
    html! { (table.complete_if(is_complete).empty("No record was refused in the last hour", "A batch that is too large or not valid appears here with the reason.")) }
}

fn client_id(id: &str) -> Markup {
    if id.is_empty() {
        ui::muted("none")
    } else {
        ui::name(id)
    }
}

/// A time in whole seconds. Milliseconds would only flicker at each refresh.
fn seconds(time: Duration) -> Markup {
    if time.as_secs() == 0 {
        html! { "< 1 s" }
    } else {
        ui::duration(Duration::from_secs(time.as_secs()))
    }
}
