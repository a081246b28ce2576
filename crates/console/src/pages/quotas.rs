//! The quotas of users, client ids and addresses, and their changes.

use std::collections::BTreeMap;
use std::net::IpAddr;

use dohle_client::Admin;
use dohle_client::admin::{Execution, QuotaEntity, QuotaEntityType, QuotaMatch, only};
use maud::{Markup, html};

use super::changes::{self, Change, text_field};
use crate::http::{PageError, PageResult, Parameters, Request, Route, Url};
use crate::ui::{self, Column, Emphasis, Field, Listing, Page, Section, Table};

/// Each type of entity with its option of `kafka-configs`, which is also its field in forms, and its noun.
const ENTITY_TYPES: [(QuotaEntityType, &str, &str); 3] = [
    (QuotaEntityType::User, "user", "user"),
    (QuotaEntityType::ClientId, "client", "client id"),
    (QuotaEntityType::Ip, "ip", "address"),
];
/// Each quota with its label and its unit. The last one is the only one for addresses.
const QUOTAS: [(&str, &str, &str); 5] = [
    (
        "producer_byte_rate",
        "Produce",
        "Bytes per second and broker",
    ),
    (
        "consumer_byte_rate",
        "Consume",
        "Bytes per second and broker",
    ),
    (
        "request_percentage",
        "Request time",
        "Percent of one thread",
    ),
    (
        "controller_mutation_rate",
        "Partition changes",
        "Created or deleted per second",
    ),
    (
        CONNECTION_RATE,
        "Connections",
        "New ones per second; only for addresses",
    ),
];
const CONNECTION_RATE: &str = "connection_creation_rate";
/// The field which says that the form shows the quotas of an existing entity, so that an empty value removes one.
const EDIT: &str = "edit";

/// The values of quotas, by name.
type Quotas = BTreeMap<String, f64>;

pub(crate) fn routes() -> Vec<Route> {
    let mut routes = vec![Route::get("/quotas", list)];
    routes.extend(changes::routes::<NewQuotas>("/quotas/set"));
    routes
}

async fn list(request: Request) -> PageResult {
    let listing = Listing::new(&request.current_url(), "entity");
    let described = request.admin().describe_client_quotas(&[]).await;
    let described = described
        .map_err(|error| PageError::from(error).needing("DescribeConfigs on the cluster"))?
        .into_iter();
    let mut entities: Vec<_> = described
        .map(|(entity, quotas)| (entity, Quotas::from_iter(quotas)))
        .collect();
    entities.retain(|(entity, _)| listing.matches(&entity_text(entity)));

    let key = listing.sort_key();
    let value = |quotas: &Quotas| quotas.get(key).copied().unwrap_or(0.0);
    listing.sort(&mut entities, |left, right| {
        value(&left.1)
            .total_cmp(&value(&right.1))
            .then_with(|| left.0.cmp(&right.0))
    });

    let [produce, consume, requests, mutations, connections] =
        QUOTAS.map(|(name, label, _)| Column::number(label).sortable(name));
    let actions = Column::actions().shown_if(!request.is_read_only());
    let columns = [
        Column::text("Applies to").sortable("entity"),
        produce,
        consume,
        requests,
        mutations,
        connections,
        actions,
    ];

    let rows = listing.visible(&entities).iter().map(|(entity, quotas)| {
        let [produce, consume, requests, mutations, connections] = QUOTAS
            .map(|(name, ..)| ui::or_absent(quotas.get(name).map(|value| limit(name, *value))));
        let edit = ui::button(
            Emphasis::Plain,
            "Change",
            edit_url(&request, entity, quotas),
        );

        [
            entity_markup(entity),
            produce,
            consume,
            requests,
            mutations,
            connections,
            edit,
        ]
    });

    let table = Table::new("Quotas", columns)
        .rows(rows)
        .listing(&listing, entities.len())
        .searchable();
    let table = table.complete_if(!request.lacks_controller()).empty(
        "No quotas",
        "Any client may take a whole broker. A quota for the default user limits each user separately.",
    );
    let mut page = Page::new(Section::Quotas, "Quotas", html! { (table) });

    if request.is_dohle().await {
        page = page.action(ui::button(
            Emphasis::Plain,
            "Throttled clients",
            request.url(&["clients"]).with("view", "throttled"),
        ));
    }

    Ok(page
        .action(changes::button(
            &request,
            Emphasis::Primary,
            "Set quotas",
            &request.url(&["quotas", "set"]),
        ))
        .into())
}

fn edit_url(request: &Request, entity: &QuotaEntity, quotas: &Quotas) -> Url {
    let url = request.url(&["quotas", "set"]).with(EDIT, "");
    let url = parts(entity).fold(url, |url, (option, _, name)| match name {
        Some(name) => url.with(option, name),
        None => url.with(&defaults_option(option), "true"),
    });

    quotas
        .iter()
        .fold(url, |url, (name, value)| url.with(name, value))
}

/// The option, the noun and the name of each part of an entity. A default has no name.
fn parts(entity: &QuotaEntity) -> impl Iterator<Item = (&'static str, &'static str, Option<&str>)> {
    ENTITY_TYPES
        .into_iter()
        .filter_map(|(kind, option, noun)| Some((option, noun, entity.get(&kind)?.as_deref())))
}

fn defaults_option(option: &str) -> String {
    format!("{option}-defaults")
}

/// An entity within a sentence, such as "the user alice with the default client id".
fn entity_text(entity: &QuotaEntity) -> String {
    let part = |(_, noun, name): (_, _, Option<&str>)| {
        name.map_or_else(
            || format!("the default {noun}"),
            |name| format!("the {noun} {name}"),
        )
    };

    parts(entity).map(part).collect::<Vec<_>>().join(" with ")
}

fn entity_markup(entity: &QuotaEntity) -> Markup {
    ui::list(parts(entity).map(|(_, noun, name)| match name {
        Some(name) => html! { (ui::muted(noun)) " " (ui::name(name)) },
        None => html! { em { "default " (noun) } },
    }))
}

fn limit(name: &str, value: f64) -> Markup {
    match name {
        "producer_byte_rate" | "consumer_byte_rate" => ui::byte_rate(value),
        "request_percentage" => html! { (value) "%" },
        _ => html! { (value) "/s" },
    }
}

/// Reads whose quotas these are. The names of an existing entity are taken exactly as they are.
fn read_entity(values: &Parameters) -> Result<QuotaEntity, PageError> {
    let mut entity = QuotaEntity::new();
    for (kind, option, noun) in ENTITY_TYPES {
        let name = if values.has(EDIT) {
            values.get(option)
        } else {
            values.text(option)
        };

        match (name, values.has(&defaults_option(option))) {
            (Some(_), true) => {
                return Err(PageError::invalid(format!(
                    "Either name the {noun} or choose the default, but not both."
                )));
            }
            (None, false) => {}
            (name, _) => {
                entity.insert(kind, name.map(str::to_owned));
            }
        }
    }

    match entity.get(&QuotaEntityType::Ip) {
        None if entity.is_empty() => Err(PageError::invalid(
            "Name a user, a client id or an address, or choose a default.",
        )),
        Some(_) if entity.len() > 1 => Err(PageError::invalid(
            "An address cannot be combined with a user or a client id.",
        )),
        _ => Ok(entity),
    }
}

/// The quotas that differ from the `present` ones. `None` removes a quota.
fn read_changes(
    values: &Parameters,
    entity: &QuotaEntity,
    present: &Quotas,
) -> Result<Vec<(String, Option<f64>)>, PageError> {
    let mut changes = Vec::new();
    for (name, label, _) in QUOTAS {
        let positive = |text: &str| {
            let value = text
                .parse::<f64>()
                .ok()
                .filter(|value| value.is_finite() && *value > 0.0);

            value.ok_or_else(|| {
                PageError::invalid(format!(
                    "\"{text}\" in the field \"{label}\" is not a positive number without a unit."
                ))
            })
        };

        let value = values.text(name).map(positive).transpose()?;
        if value.is_some() && (name == CONNECTION_RATE) != entity.contains_key(&QuotaEntityType::Ip)
        {
            return Err(PageError::invalid(
                "Connections are limited for addresses, and everything else for users and client ids.",
            ));
        }

        if (value.is_some() || values.has(EDIT)) && value != present.get(name).copied() {
            changes.push((name.to_owned(), value));
        }
    }

    if changes.is_empty() {
        return Err(PageError::invalid(
            "Enter a quota that differs from the present ones.",
        ));
    }

    Ok(changes)
}

async fn quotas_of(admin: &Admin, entity: &QuotaEntity) -> Result<Quotas, PageError> {
    let filter: Vec<_> = entity
        .iter()
        .map(|(kind, name)| {
            (
                *kind,
                name.clone().map_or(QuotaMatch::Default, QuotaMatch::Exact),
            )
        })
        .collect();

    Ok(admin
        .describe_client_quotas(&filter)
        .await?
        .into_iter()
        .flat_map(|(_, quotas)| quotas)
        .collect())
}

/// Sets and removes quotas of one entity.
struct NewQuotas {
    entity: QuotaEntity,
    present: Quotas,
    changes: Vec<(String, Option<f64>)>,
}

impl NewQuotas {
    async fn execute(&self, admin: &Admin, execution: Execution) -> Result<(), PageError> {
        Ok(only(
            admin
                .alter_client_quotas(
                    &[(self.entity.clone(), self.changes.clone())].into(),
                    execution,
                )
                .await,
        )?)
    }

    /// The arguments of `kafka-configs`. `None` for an empty name, which the tool mistakes for the default.
    fn arguments(&self) -> Option<Vec<String>> {
        let mut arguments = vec!["--alter".to_owned()];
        for (option, _, name) in parts(&self.entity) {
            match name {
                Some("") => return None,
                Some(name) => arguments.extend([format!("--{option}"), name.to_owned()]),
                None => arguments.push(format!("--{}", defaults_option(option))),
            }
        }

        let set = self
            .changes
            .iter()
            .filter_map(|(name, value)| Some(format!("{name}={}", (*value)?)));
        let removed = self
            .changes
            .iter()
            .filter(|(_, value)| value.is_none())
            .map(|(name, _)| name.clone());

        for (option, list) in [
            ("--add-config", set.collect::<Vec<_>>()),
            ("--delete-config", removed.collect()),
        ] {
            if !list.is_empty() {
                arguments.extend([option.to_owned(), list.join(",")]);
            }
        }

        Some(arguments)
    }
}

impl Change for NewQuotas {
    const LABEL: &'static str = "Set quotas";

    fn page(request: &Request, body: Markup) -> Page {
        Page::new(Section::Quotas, Self::LABEL, body).parent("Quotas", Self::origin(request))
    }

    fn origin(request: &Request) -> Url {
        request.url(&["quotas"])
    }

    fn fields(_: &Request, values: &Parameters) -> Option<Markup> {
        let edited = if values.has(EDIT) {
            read_entity(values).ok()
        } else {
            None
        };
        let applies = |name: &str| {
            edited
                .as_ref()
                .is_none_or(|it| (name == CONNECTION_RATE) == it.contains_key(&QuotaEntityType::Ip))
        };

        Some(html! {
            @if let Some(entity) = &edited {
                (ui::facts(ui::fact("Applies to", entity_markup(entity))))
                (ui::hidden(EDIT, ""))
                @for (option, _, name) in parts(entity) {
                    @if let Some(name) = name { (ui::hidden(option, name)) } @else { (ui::hidden(&defaults_option(option), "true")) }
                }
                p { "Empty a field to remove its quota." }
            } @else {
                p { "Name a user, a client id, both, or an address. A default gives each one without quotas of its own a separate limit." }
                @for ((_, option, noun), label) in ENTITY_TYPES.into_iter().zip(["User", "Client id", "Address"]) {
                    @let defaults = defaults_option(option);
                    (ui::field_row(html! {
                        (text_field(values, option, label))
                        (Field::checkbox(&defaults, &format!("The default {noun}"), values.has(&defaults)))
                    }))
                }
            }
            (ui::field_row(html! {
                @for (name, label, unit) in QUOTAS { @if applies(name) { (text_field(values, name, label).hint(unit)) } }
            }))
        })
    }

    async fn parse(request: &Request, values: &Parameters) -> Result<Self, PageError> {
        let entity = read_entity(values)?;
        let present = quotas_of(request.admin(), &entity).await?;

        // Brokers would resolve the name of a host, which a browser must not be able to choose.
        let address = entity.get(&QuotaEntityType::Ip).and_then(Option::as_deref);
        if present.is_empty() && address.is_some_and(|address| address.parse::<IpAddr>().is_err()) {
            return Err(PageError::invalid(
                "The address must be an IP address, such as 192.0.2.1.",
            ));
        }

        Ok(Self {
            changes: read_changes(values, &entity, &present)?,
            entity,
            present,
        })
    }

    async fn validate(&self, admin: &Admin) -> Result<(), PageError> {
        self.execute(admin, Execution::ValidateOnly).await
    }

    /// What the review is about. An empty field would also remove a quota that somebody has set since the review.
    fn subject(&self) -> Option<String> {
        Some(
            self.changes
                .iter()
                .map(|(name, _)| name.as_str())
                .collect::<Vec<_>>()
                .join("."),
        )
    }

    fn consequences(&self) -> Markup {
        let shown = |name: &str, value: Option<f64>| {
            value.map_or_else(|| ui::muted("no quota"), |value| limit(name, value))
        };
        ui::facts(html! {
            (ui::fact("Applies to", entity_markup(&self.entity)))
            @for (name, value) in &self.changes {
                (ui::fact(name, html! { (shown(name, self.present.get(name).copied())) " → " (shown(name, *value)) }))
            }
        })
    }

    fn command(&self, request: &Request) -> Option<String> {
        Some(changes::tool_command(
            request,
            "kafka-configs",
            self.arguments()?,
        ))
    }

    async fn apply(&self, request: &Request) -> Result<(), PageError> {
        self.execute(request.admin(), Execution::Apply).await
    }

    async fn is_visible(&self, admin: &Admin) -> bool {
        !quotas_of(admin, &self.entity)
            .await
            .is_ok_and(|quotas| quotas == self.present)
    }

    fn outcome(&self) -> String {
        format!("Changed the quotas of {}.", entity_text(&self.entity))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The arguments for a form, if the entity may consume 5 bytes per second so far.
    fn arguments(query: &str) -> Result<String, PageError> {
        let values = Parameters::parse(query.as_bytes()).unwrap();
        let entity = read_entity(&values)?;
        let present = Quotas::from([("consumer_byte_rate".to_owned(), 5.0)]);
        let quotas = NewQuotas {
            changes: read_changes(&values, &entity, &present)?,
            entity,
            present,
        };
        Ok(quotas.arguments().unwrap().join(" "))
    }

    #[test]
    fn empty_field_removes_a_quota_only_if_the_form_has_shown_it() {
        let query = "user=a&client-defaults=true&producer_byte_rate=1e6&consumer_byte_rate=";
        let added = "--alter --user a --client-defaults --add-config producer_byte_rate=1000000";
        assert_eq!(arguments(query).unwrap(), added);
        assert_eq!(
            arguments(&format!("{query}&edit=")).unwrap(),
            format!("{added} --delete-config consumer_byte_rate")
        );
    }

    #[test]
    fn contradictions_are_refused() {
        for (query, words) in [
            ("user=&producer_byte_rate=1", "Name a user"),
            ("user=a&user-defaults=true", "not both"),
            ("user=a&ip=192.0.2.1", "cannot be combined"),
            ("user=a&connection_creation_rate=1", "for addresses"),
            ("ip=192.0.2.1&producer_byte_rate=1", "for addresses"),
            ("user=a&producer_byte_rate=1+MB", "without a unit"),
            ("user=a&producer_byte_rate=inf", "positive number"),
            ("user=a&consumer_byte_rate=5", "differs"),
        ] {
            let message = arguments(query).unwrap_err().message;
            assert!(message.contains(words), "{query}: {message}");
        }
    }
}
