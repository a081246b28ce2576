//! The pages of transactions: those that are open, all transactional ids, and one id with the partitions that it holds
//! up.

use std::collections::{BTreeMap, BTreeSet};

use dohle_client::admin::{
    HeldPartition, OpenTransaction, TransactionDescription, TransactionFilter, only,
};
use dohle_client::{Admin, ClientError};
use dohle_protocol::ErrorCode;
use maud::{Markup, html};

use super::brokers::{unanswered, without_coordinator, without_retries};
use super::changes::{self, Change};
use crate::http::{PageError, PageResult, Parameters, Request, Route, Url};
use crate::ui::{self, Column, Emphasis, Listing, Page, Section, Table, Tone};

/// The topic whose leaders are the coordinators of transactions.
const STATE_TOPIC: &str = "__transaction_state";
/// The list has the oldest open transactions, up to this number.
const LISTED_MAX: usize = 1000;
/// The number of groups or topics that a cell names. It counts the rest.
const NAMED_MAX: usize = 3;

type HeldPartitions = Result<BTreeMap<String, Vec<HeldPartition>>, ClientError>;

pub(crate) fn routes() -> Vec<Route> {
    let mut routes = vec![
        Route::get("/transactions", list),
        Route::get("/transactions/{id}", show),
    ];
    routes.extend(changes::routes::<Abort>("/transactions/{id}/abort"));
    routes
}

async fn list(request: Request) -> PageResult {
    let leaderless_count = request
        .admin()
        .count_leaderless_partitions(STATE_TOPIC)
        .await;
    let (body, is_open) = match request.query().text("view") {
        None => (
            open_transactions(&request, leaderless_count == 0).await?,
            true,
        ),
        Some("all") => (transactional_ids(&request).await?, false),
        Some(_) => {
            return Err(PageError::invalid(
                "The view of the transactions must be \"all\", or be left out.",
            ));
        }
    };

    let note = super::visibility::note(&request, "transactional ids and topics").await;
    let body = html! { (without_coordinator("transactional ids", STATE_TOPIC, leaderless_count)) (body) (note) };
    let page = Page::new(
        Section::Transactions,
        "Transactions",
        ui::refreshing("transactions", body),
    )
    .tab("Open", request.path(), is_open)
    .tab(
        "All transactional ids",
        request.path().with("view", "all"),
        !is_open,
    );

    Ok(page.into())
}

async fn open_transactions(request: &Request, has_coordinators: bool) -> Result<Markup, PageError> {
    let mut open = request
        .admin()
        .describe_open_transactions(None, LISTED_MAX)
        .await?;
    let listed_count = open.transactions.len();
    let listing = Listing::new(&request.current_url(), "-open");
    open.transactions.retain(|it| {
        listing.matches(&it.id)
            || it
                .client
                .as_ref()
                .is_some_and(|client| listing.matches(&client.to_string()))
            || it
                .description
                .partitions
                .iter()
                .any(|(topic, _)| listing.matches(topic))
    });

    listing.sort(&mut open.transactions, |left, right| {
        match listing.sort_key() {
            "id" => left.id.cmp(&right.id),
            _ => left.open_for.cmp(&right.open_for),
        }
    });

    let visible = listing.visible(&open.transactions);
    let held = without_retries(request.admin())
        .describe_held_partitions(visible)
        .await;

    let columns = [
        Column::text("Transactional id").sortable("id"),
        Column::short("State"),
        Column::number("Open for").sortable("open"),
        Column::text("Client").shown_if(request.is_dohle().await),
        Column::text("Topics"),
        Column::number("Held back"),
        Column::text("Waiting groups"),
    ];

    let rows = visible.iter().map(|transaction| {
        let partitions = partitions_of(&held, &transaction.id);
        [
            ui::link(request.url(&["transactions", &transaction.id]), &transaction.id),
            state_badge(&transaction.description.state),
            ui::duration(transaction.open_for),
            ui::or_absent(transaction.client.as_ref().map(|client| {
                html! { (ui::name(&client.client_id)) (ui::remark(html! { (ui::name(&client.principal)) " at " (client.address) })) }
            })),
            links(request, "topics", transaction.description.partitions.iter().map(|(topic, _)| topic), NAMED_MAX),
            ui::or_absent(partitions.and_then(held_count).map(ui::number)),
            links(request, "groups", partitions.into_iter().flatten().flat_map(|it| &it.waiting_groups), NAMED_MAX),
        ]
    });

    let table = Table::new("Open transactions", columns)
        .rows(rows)
        .listing(&listing, open.transactions.len())
        .searchable();
    let table = table.empty(
        "No transaction is open",
        "One appears here from its first record until its producer commits or aborts it.",
    );

    Ok(html! {
        (unanswered(&open.unanswered))
        @if open.count > listed_count {
            (ui::notice(Tone::Info, format!("{} are open", ui::count(open.count, "transaction")), "The list has only the oldest ones."))
        }
        (held_gaps(&held))
        (table.complete_if(has_coordinators && open.unanswered.is_empty()))
    })
}

async fn transactional_ids(request: &Request) -> Result<Markup, PageError> {
    let mut ids = request
        .admin()
        .list_transactions(&TransactionFilter::default())
        .await?;
    let listing = Listing::new(&request.current_url(), "id");
    ids.retain(|it| listing.matches(&it.id));

    listing.sort(&mut ids, |left, right| match listing.sort_key() {
        "state" => (&left.state, &left.id).cmp(&(&right.state, &right.id)),
        _ => left.id.cmp(&right.id),
    });

    let columns = [
        Column::text("Transactional id").sortable("id"),
        Column::short("Latest transaction").sortable("state"),
        Column::number("Producer id"),
        Column::number("Coordinator"),
    ];

    let rows = listing.visible(&ids).iter().map(|it| {
        let id = ui::link(request.url(&["transactions", &it.id]), &it.id);
        [
            id,
            state_badge(&it.state),
            ui::literal(it.producer_id),
            broker_link(request, it.coordinator),
        ]
    });

    let table = Table::new("Transactional ids", columns)
        .rows(rows)
        .listing(&listing, ids.len())
        .searchable();

    Ok(
        html! { (table.empty("No transactional ids", "A producer with the property transactional.id appears here when it starts.")) },
    )
}

async fn show(request: Request) -> PageResult {
    let id = request.name("id");
    let (description, open) = describe(request.admin(), id).await?;
    let body = match &open {
        Some(open) => {
            let held = without_retries(request.admin())
                .describe_held_partitions(std::slice::from_ref(open))
                .await;
            html! { (open_figures(open, &held)) (held_gaps(&held)) (producer(&request, &description, Some(open)).await) (partitions(&request, id, &held)) }
        }
        None => producer(&request, &description, None).await,
    };

    let mut page = Page::new(
        Section::Transactions,
        id,
        ui::refreshing("transaction", body),
    )
    .parent("Transactions", request.url(&["transactions"]))
    .badge(state_badge(&description.state));

    if description.state == "Ongoing" {
        page = page.action(changes::button(
            &request,
            Emphasis::Danger,
            "Abort",
            &request.path().join("abort"),
        ));
    }

    Ok(page.into())
}

/// The latest transaction of an id, and its client if it is open.
async fn describe(
    admin: &Admin,
    id: &str,
) -> Result<(TransactionDescription, Option<OpenTransaction>), PageError> {
    let missing = || PageError::not_found(format!("The transactional id \"{id}\" does not exist."));

    if let Some(open) = admin
        .describe_open_transactions(Some(id), 1)
        .await?
        .transactions
        .pop()
    {
        return Ok((open.description.clone(), Some(open)));
    }

    // Looking for the coordinator of an id would create the internal topic in a cluster that has never had a
    // transaction.
    let listed = without_retries(admin)
        .list_transactions(&TransactionFilter::default())
        .await;
    if listed.is_ok_and(|listed| listed.iter().all(|it| it.id != id))
        && admin.count_leaderless_partitions(STATE_TOPIC).await == 0
    {
        return Err(missing());
    }

    match only(admin.describe_transactions(&[id.to_owned()]).await) {
        Err(error) if error.code() == Some(ErrorCode::TransactionalIdNotFound) => Err(missing()),
        described => Ok((described?, None)),
    }
}

fn open_figures(open: &OpenTransaction, held: &HeldPartitions) -> Markup {
    let partitions = partitions_of(held, &open.id);
    let waiting = partitions.filter(|all| all.iter().all(|it| it.first_offset.is_ok()));
    let waiting = waiting.map(|all| {
        all.iter()
            .flat_map(|it| &it.waiting_groups)
            .collect::<BTreeSet<_>>()
            .len()
    });

    ui::figures(html! {
        (ui::figure("Open for", ui::duration(open.open_for), html! { "the timeout is " (ui::duration_ms(open.description.timeout_ms.into())) }))
        (ui::figure("Partitions", ui::number(open.description.partitions.len()), ""))
        (ui::figure("Held back", ui::or_absent(partitions.and_then(held_count).map(ui::number)), "records, for read_committed"))
        (ui::figure("Waiting groups", ui::or_absent(waiting.map(ui::number)), "have read up to its first record"))
    })
}

async fn producer(
    request: &Request,
    description: &TransactionDescription,
    open: Option<&OpenTransaction>,
) -> Markup {
    let knows_clients = request.is_dohle().await;
    let facts = html! {
        @if let Some(client) = open.and_then(|open| open.client.as_ref()) {
            (ui::fact("Client id", ui::link(request.url(&["clients"]).with("q", &client.client_id), &client.client_id)))
            (ui::fact("Address", ui::literal(&client.address)))
            (ui::fact("Principal", ui::name(&client.principal)))
        } @else if open.is_some() && knows_clients {
            (ui::fact("Client", ui::muted("Not known: the coordinator has started or moved since the producer last contacted it.")))
        }
        (ui::fact("Producer id", ui::literal(description.producer_id)))
        (ui::fact("Producer epoch", ui::literal(description.producer_epoch)))
        (ui::fact("Transaction began", ui::or_absent(description.start_time_ms.map(ui::time))))
        (ui::fact("Timeout", ui::duration_ms(description.timeout_ms.into())))
        (ui::fact("Coordinator", broker_link(request, description.coordinator)))
    };

    ui::panel("Producer", ui::facts(facts))
}

fn partitions(request: &Request, id: &str, held: &HeldPartitions) -> Markup {
    let Some(partitions) = partitions_of(held, id) else {
        return html! {};
    };

    let listing = Listing::new(&request.current_url(), "");

    let columns = [
        Column::text("Topic"),
        Column::short("Partition"),
        Column::number("First offset"),
        Column::number("End offset"),
        Column::number("Held back"),
        Column::text("Waiting groups"),
    ];

    let rows = listing.visible(partitions).iter().map(|it| {
        let (topic, index) = &it.partition;
        [
            ui::link(request.url(&["topics", topic]), topic),
            html! { (index) },
            ui::or_absent(
                it.first_offset
                    .as_ref()
                    .ok()
                    .copied()
                    .flatten()
                    .map(ui::literal),
            ),
            ui::or_absent(it.end_offset.map(ui::literal)),
            ui::or_absent(it.held_count().map(ui::number)),
            links(request, "groups", &it.waiting_groups, ui::PAGE_ROWS),
        ]
    });

    let table = Table::new("Partitions", columns)
        .rows(rows)
        .listing(&listing, partitions.len());
    ui::panel(
        "Partitions",
        table.empty(
            "No partitions",
            "You see only those of topics that you may describe.",
        ),
    )
}

fn partitions_of<'a>(held: &'a HeldPartitions, id: &str) -> Option<&'a [HeldPartition]> {
    held.as_ref().ok()?.get(id).map(Vec::as_slice)
}

/// The sum over the partitions for which it is known.
fn held_count(partitions: &[HeldPartition]) -> Option<i64> {
    partitions
        .iter()
        .filter_map(HeldPartition::held_count)
        .reduce(i64::saturating_add)
}

/// Says why the records that are held back and the groups that wait are not all known.
fn held_gaps(held: &HeldPartitions) -> Markup {
    let error = match held {
        Ok(held) => held
            .values()
            .flatten()
            .find_map(|it| it.first_offset.as_ref().err()),
        Err(error) => Some(error),
    };

    html! {
        @if let Some(error) = error {
            @if error.is_authorization_failure() {
                (ui::notice(Tone::Info, "Waiting groups may be missing", "Finding them needs the permission to read the transaction's topics."))
            } @else {
                (ui::notice(Tone::Warning, "Waiting groups may be missing", error.message()))
            }
        }
    }
}

/// Links to the first `named_max` different names in a section, and the number of the others.
fn links<'a>(
    request: &Request,
    section: &str,
    names: impl IntoIterator<Item = &'a String>,
    named_max: usize,
) -> Markup {
    let names: BTreeSet<&String> = names.into_iter().collect();
    html! {
        (ui::list(names.iter().take(named_max).map(|name| ui::link(request.url(&[section, name]), name))))
        @if names.len() > named_max { " " (ui::muted(format!("and {} more", names.len() - named_max))) }
    }
}

fn broker_link(request: &Request, id: i32) -> Markup {
    html! { a href=(request.url(&["brokers"]).join(id)) { "Broker " (id) } }
}

fn state_badge(state: &str) -> Markup {
    let tone = match state {
        "Ongoing" | "PrepareCommit" => Tone::Info,
        "PrepareAbort" | "PrepareEpochFence" => Tone::Warning,
        "CompleteCommit" => Tone::Good,
        _ => Tone::Neutral,
    };

    ui::badge(tone, state)
}

/// Aborts the open transaction of an id, and fences its producer.
struct Abort(OpenTransaction);

impl Change for Abort {
    const LABEL: &'static str = "Abort transaction";
    const EMPHASIS: Emphasis = Emphasis::Danger;

    fn page(request: &Request, body: Markup) -> Page {
        let page = Page::new(Section::Transactions, Self::LABEL, body)
            .parent("Transactions", request.url(&["transactions"]));
        page.parent(request.name("id"), Self::origin(request))
    }

    fn origin(request: &Request) -> Url {
        request.url(&["transactions", request.name("id")])
    }

    async fn parse(request: &Request, _: &Parameters) -> Result<Self, PageError> {
        let (description, open) = describe(request.admin(), request.name("id")).await?;
        let ongoing = open.filter(|open| open.description.state == "Ongoing");
        let state = description.state;
        ongoing.map(Self).ok_or_else(|| {
            PageError::invalid(format!(
                "No transaction can be aborted: the state of the id is {state}."
            ))
        })
    }

    /// Identifies the transaction. The producer may have ended this transaction and begun another.
    fn subject(&self) -> Option<String> {
        let it = &self.0.description;
        Some(format!(
            "{}.{}.{}",
            it.producer_id,
            it.producer_epoch,
            it.start_time_ms.unwrap_or(0)
        ))
    }

    fn consequences(&self) -> Markup {
        html! {
            p {
                "This aborts the transaction of " strong { (ui::name(&self.0.id)) } ", which has been open for " (ui::duration(self.0.open_for))
                ". Consumers with " code { "read_committed" } " skip its records and continue."
            }
            p {
                "It also fences the producer"
                @if let Some(client) = &self.0.client { ", " (ui::name(&client.to_string())) }
                ". Its application has to create a new producer before it can write again."
            }
        }
    }

    fn command(&self, request: &Request) -> Option<String> {
        // After an equals sign, the id may begin with a hyphen.
        let id = format!("--transactionalId={}", self.0.id);
        Some(changes::tool_command(
            request,
            "kafka-transactions",
            ["forceTerminateTransaction", &id],
        ))
    }

    async fn apply(&self, request: &Request) -> Result<(), PageError> {
        Ok(request
            .admin()
            .force_terminate_transaction(&self.0.id)
            .await?)
    }

    /// The coordinator that has made the change also describes it.
    async fn is_visible(&self, _: &Admin) -> bool {
        true
    }

    fn outcome(&self) -> String {
        format!(
            "Aborted the transaction of {}, and fenced its producer.",
            self.0.id
        )
    }
}
