//! The list of ACLs, and their changes.

use std::collections::BTreeSet;
use std::net::IpAddr;

use dohle_client::Admin;
use dohle_client::admin::{
    AccessControlEntry, AclFilter, PatternType, ResourcePattern, all, only, operation_name,
    supported_operations,
};
use dohle_protocol::ErrorCode;
use dohle_security::{CLUSTER_NAME, Operation, Permission, ResourceType, is_network};
use maud::{Markup, html};

use super::changes::{self, Change, text_field};
use crate::http::{PageError, PageResult, Parameters, Request, Route, Url};
use crate::ui::{self, Column, Emphasis, Field, Listing, Page, Section, Table, Tone};

/// Each type of resource with its option of `kafka-acls`, which forms use as its value, and its label.
const RESOURCE_TYPES: [(ResourceType, &str, &str); 6] = [
    (ResourceType::Topic, "topic", "Topic"),
    (ResourceType::Group, "group", "Group"),
    (
        ResourceType::TransactionalId,
        "transactional-id",
        "Transactional id",
    ),
    (ResourceType::Cluster, "cluster", "Cluster"),
    (
        ResourceType::DelegationToken,
        "delegation-token",
        "Delegation token",
    ),
    (ResourceType::User, "user-principal", "User"),
];
const PATTERN_TYPES: [(PatternType, &str, &str); 2] = [
    (PatternType::Literal, "literal", "Exactly this name"),
    (
        PatternType::Prefixed,
        "prefixed",
        "Names that begin with it",
    ),
];
const PERMISSIONS: [(Permission, &str, &str); 2] = [
    (Permission::Allow, "allow", "Allow"),
    (Permission::Deny, "deny", "Deny"),
];

pub(crate) fn routes() -> Vec<Route> {
    let mut routes = vec![Route::get("/acls", list)];
    routes.extend(changes::routes::<Addition>("/acls/add"));
    routes.extend(changes::routes::<Removal>("/acls/remove"));
    routes
}

async fn list(request: Request) -> PageResult {
    let acls = match request.admin().describe_acls(&[]).await {
        Err(error) if error.code() == Some(ErrorCode::SecurityDisabled) => {
            let advice = html! { "Every client may do everything. To use ACLs, set " code { "authorizer.class.name" } " on all nodes." };
            return Ok(Page::new(
                Section::Acls,
                "ACLs",
                ui::empty("The cluster has no authorizer", advice),
            )
            .into());
        }
        acls => acls.map_err(|error| PageError::from(error).needing("Describe on the cluster"))?,
    };

    let listing = Listing::new(&request.current_url(), "principal");
    let mut pairs: Vec<_> = acls
        .iter()
        .flat_map(|(pattern, entries)| entries.iter().map(move |entry| (pattern, entry)))
        .collect();
    pairs.retain(|(pattern, entry)| {
        [&pattern.name, &entry.principal, &entry.host]
            .into_iter()
            .any(|text| listing.matches(text))
    });

    listing.sort(&mut pairs, |left, right| match listing.sort_key() {
        "resource" => left.0.cmp(right.0),
        _ => left.1.principal.cmp(&right.1.principal),
    });

    let columns = [
        Column::text("Principal").sortable("principal"),
        Column::short("Permission"),
        Column::short("Operation"),
        Column::text("Resource").sortable("resource"),
        Column::text("From"),
        Column::actions().shown_if(!request.is_read_only()),
    ];

    let rows = listing.visible(&pairs).iter().map(|(pattern, entry)| {
        [
            ui::name(&entry.principal),
            ui::or_absent(entry.permission.map(permission_badge)),
            ui::or_absent(entry.operation.map(operation_name)),
            resource(pattern),
            host(&entry.host),
            html! { @if let Some(url) = removal_url(&request, pattern, entry) { (ui::button(Emphasis::Plain, "Remove", url)) } },
        ]
    });

    let table = Table::new("ACLs", columns)
        .rows(rows)
        .listing(&listing, pairs.len())
        .searchable();
    let table = table.complete_if(!request.lacks_controller());
    let table = table.empty("No ACLs yet", "Unless allow.everyone.if.no.acl.found is set, only super users may do anything. Add an ACL for each application.");

    let add = changes::button(
        &request,
        Emphasis::Primary,
        "Add ACLs",
        &request.url(&["acls", "add"]),
    );

    Ok(Page::new(Section::Acls, "ACLs", html! { (table) })
        .action(add)
        .into())
}

/// The address that removes an ACL. `None` if the ACL has a value that this release does not know.
fn removal_url(
    request: &Request,
    pattern: &ResourcePattern,
    entry: &AccessControlEntry,
) -> Option<Url> {
    let fields = [
        ("principal", entry.principal.as_str()),
        ("permission", word(&PERMISSIONS, entry.permission?)?),
        ("operation", &operation_name(entry.operation?)),
        ("resource", word(&RESOURCE_TYPES, pattern.resource_type)?),
        ("name", &pattern.name),
        ("pattern", word(&PATTERN_TYPES, pattern.pattern_type)?),
        ("host", &entry.host),
    ];

    Some(
        fields
            .into_iter()
            .fold(request.url(&["acls", "remove"]), |url, (name, value)| {
                url.with(name, value)
            }),
    )
}

fn permission_badge(permission: Permission) -> Markup {
    match permission {
        Permission::Allow => ui::badge(Tone::Good, "Allow"),
        Permission::Deny => ui::badge(Tone::Bad, "Deny"),
    }
}

fn resource(pattern: &ResourcePattern) -> Markup {
    let label = RESOURCE_TYPES
        .iter()
        .find(|it| it.0 == pattern.resource_type)
        .map_or("", |it| it.2);
    html! {
        (ui::muted(label)) " " (ui::name(&pattern.name))
        @if pattern.pattern_type == PatternType::Prefixed { " " (ui::badge(Tone::Neutral, "Prefix")) }
        @else if pattern.name == "*" { " " (ui::badge(Tone::Neutral, "All")) }
    }
}

fn host(host: &str) -> Markup {
    if host == "*" {
        ui::muted("Anywhere")
    } else {
        ui::literal(host)
    }
}

/// The word that stands for a value in forms and commands.
fn word<T: Copy + PartialEq>(
    choices: &[(T, &'static str, &str)],
    value: T,
) -> Option<&'static str> {
    choices
        .iter()
        .find(|choice| choice.0 == value)
        .map(|choice| choice.1)
}

/// The value whose word is in a field.
fn chosen<T: Copy>(
    choices: &[(T, &str, &str)],
    values: &Parameters,
    field: &str,
) -> Result<T, PageError> {
    let word = values.required(field)?;
    let choice = choices
        .iter()
        .find(|choice| choice.1 == word)
        .map(|choice| choice.0);

    choice.ok_or_else(|| {
        PageError::invalid(format!(
            "The field \"{field}\" cannot have the value \"{word}\"."
        ))
    })
}

fn operations() -> impl Iterator<Item = Operation> {
    (0..i8::MAX).filter_map(Operation::from_code)
}

/// ACLs that differ only in their operations, which one call of `kafka-acls` can name.
#[derive(Debug)]
struct AclGroup {
    pattern: ResourcePattern,
    principal: String,
    host: String,
    permission: Permission,
    operations: BTreeSet<Operation>,
}

impl AclGroup {
    /// Reads ACLs, and takes their names exactly as they are.
    fn read(values: &Parameters) -> Result<Self, PageError> {
        let operation = |name: &str| {
            let found = operations().find(|operation| operation_name(*operation) == name);
            found.ok_or_else(|| PageError::invalid(format!("There is no operation \"{name}\".")))
        };
        let operations: BTreeSet<_> = values
            .all("operation")
            .map(operation)
            .collect::<Result<_, _>>()?;
        if operations.is_empty() {
            return Err(PageError::invalid("Choose at least one operation."));
        }

        let text = |name| values.get(name).unwrap_or_default().to_owned();
        Ok(Self {
            pattern: ResourcePattern {
                resource_type: chosen(&RESOURCE_TYPES, values, "resource")?,
                name: text("name"),
                pattern_type: chosen(&PATTERN_TYPES, values, "pattern")?,
            },
            principal: text("principal"),
            host: text("host"),
            permission: chosen(&PERMISSIONS, values, "permission")?,
            operations,
        })
    }

    /// Reads new ACLs as people type them, and refuses those that could never apply.
    fn read_new(values: &Parameters) -> Result<Self, PageError> {
        let mut acls = Self::read(values)?;
        acls.principal = values.required("principal")?.to_owned();
        acls.host = values.text("host").unwrap_or("*").to_owned();

        let is_cluster = acls.pattern.resource_type == ResourceType::Cluster;
        acls.pattern.name = if is_cluster {
            values.text("name").unwrap_or(CLUSTER_NAME)
        } else {
            values.required("name")?
        }
        .to_owned();

        if acls.host != "*" && acls.host.parse::<IpAddr>().is_err() && !is_network(&acls.host) {
            return Err(PageError::invalid(
                "The address must be an IP address. Brokers do not resolve the names of hosts in ACLs.",
            ));
        }

        if acls.pattern.name.contains('*')
            && (acls.pattern.name != "*" || acls.pattern.pattern_type != PatternType::Literal)
            && acls.pattern.resource_type == ResourceType::Topic
        {
            return Err(PageError::invalid(
                "Only the exact name * stands for all topics. For a prefix, leave out the asterisk.",
            ));
        }

        acls.flaw()
            .map_or(Ok(acls), |flaw| Err(PageError::invalid(flaw)))
    }

    /// Why `kafka-acls` would refuse these ACLs, or mistake them for others. Other clients can create such ACLs all the
    /// same.
    fn flaw(&self) -> Option<String> {
        let supported = supported_operations(self.pattern.resource_type);

        if !self
            .principal
            .split_once(':')
            .is_some_and(|(kind, name)| !kind.is_empty() && !name.is_empty())
        {
            Some("A principal has a type and a name, such as User:alice.".to_owned())
        } else if self.pattern.resource_type == ResourceType::Cluster
            && self.pattern != ResourcePattern::cluster()
        {
            Some("The cluster has neither a name nor a prefix. Leave the name empty, and match it exactly.".to_owned())
        } else if !self
            .operations
            .iter()
            .all(|operation| supported.contains(operation))
        {
            let names: Vec<_> = supported.iter().copied().map(operation_name).collect();
            Some(format!(
                "This type of resource has only the operations {}.",
                names.join(", ")
            ))
        } else if [&self.principal, &self.host, &self.pattern.name]
            .into_iter()
            .any(|text| text.trim() != text || text.contains('\0'))
        {
            Some("A name must not contain NUL, nor begin or end with a blank.".to_owned())
        } else {
            None
        }
    }

    fn entries(&self) -> BTreeSet<AccessControlEntry> {
        let entry = |operation: &Operation| AccessControlEntry {
            principal: self.principal.clone(),
            host: self.host.clone(),
            operation: Some(*operation),
            permission: Some(self.permission),
        };

        self.operations.iter().map(entry).collect()
    }

    /// The arguments of `kafka-acls` that name exactly these ACLs, if there are any.
    fn arguments(&self) -> Option<Vec<String>> {
        let permission = word(&PERMISSIONS, self.permission)?;
        if self.flaw().is_some() {
            return None;
        }

        let mut arguments = vec![format!("--{permission}-principal"), self.principal.clone()];

        if self.host != "*" {
            arguments.extend([format!("--{permission}-host"), self.host.clone()]);
        }

        arguments.extend(
            self.operations
                .iter()
                .flat_map(|operation| ["--operation".to_owned(), operation_name(*operation)]),
        );
        arguments.push(format!(
            "--{}",
            word(&RESOURCE_TYPES, self.pattern.resource_type)?
        ));

        if self.pattern.resource_type != ResourceType::Cluster {
            arguments.push(self.pattern.name.clone());
        }

        if self.pattern.pattern_type == PatternType::Prefixed {
            arguments.extend(["--resource-pattern-type", "prefixed"].map(str::to_owned));
        }

        Some(arguments)
    }

    fn command(&self, request: &Request, action: &[&str]) -> Option<String> {
        let arguments = action
            .iter()
            .copied()
            .map(str::to_owned)
            .chain(self.arguments()?);
        Some(changes::tool_command(request, "kafka-acls", arguments))
    }

    fn facts(&self) -> Markup {
        ui::facts(html! {
            (ui::fact("Principal", ui::name(&self.principal)))
            (ui::fact("Permission", permission_badge(self.permission)))
            (ui::fact("Operations", ui::list(self.operations.iter().copied().map(operation_name))))
            (ui::fact("Resource", resource(&self.pattern)))
            (ui::fact("From", host(&self.host)))
        })
    }

    /// How many of these ACLs exist.
    async fn existing_count(&self, admin: &Admin) -> Result<usize, PageError> {
        let mut found = admin
            .describe_acls(std::slice::from_ref(&self.pattern))
            .await?;
        Ok(found
            .remove(&self.pattern)
            .unwrap_or_default()
            .intersection(&self.entries())
            .count())
    }
}

struct Addition(AclGroup);

impl Change for Addition {
    const LABEL: &'static str = "Add ACLs";

    fn page(request: &Request, body: Markup) -> Page {
        Page::new(Section::Acls, Self::LABEL, body).parent("ACLs", Self::origin(request))
    }

    fn origin(request: &Request) -> Url {
        request.url(&["acls"])
    }

    fn fields(_: &Request, values: &Parameters) -> Option<Markup> {
        fn select<T>(
            values: &Parameters,
            name: &str,
            label: &str,
            choices: &[(T, &str, &str)],
        ) -> Field {
            Field::select(
                name,
                label,
                choices.iter().map(|choice| (choice.1, choice.2)),
            )
            .value(values.get(name).unwrap_or_default())
        }

        Some(html! {
            (ui::field_row(html! {
                (select(values, "permission", "Permission", &PERMISSIONS))
                (text_field(values, "principal", "Principal").required().placeholder("User:alice").hint("User:* is everyone."))
                (text_field(values, "host", "From the address").placeholder("Anywhere"))
            }))
            (ui::field_row(html! {
                (select(values, "resource", "Resource", &RESOURCE_TYPES))
                (text_field(values, "name", "Name").hint("* is all of them. The cluster needs no name."))
                (select(values, "pattern", "Match", &PATTERN_TYPES))
            }))
            (ui::field_row(html! {
                @for name in operations().map(operation_name) {
                    (Field::checkbox("operation", &name, values.all("operation").any(|chosen| chosen == name)).value(&name))
                }
            }))
            p { (ui::muted("A producer needs Write on its topics. A consumer needs Read on its topics and on its group. Both include Describe.")) }
        })
    }

    async fn parse(_: &Request, values: &Parameters) -> Result<Self, PageError> {
        AclGroup::read_new(values).map(Self)
    }

    fn consequences(&self) -> Markup {
        html! {
            (self.0.facts())
            @if self.0.permission == Permission::Deny {
                (ui::notice(Tone::Warning, "A denial wins over every ACL that allows", "Only super users are exempt."))
            }
        }
    }

    fn command(&self, request: &Request) -> Option<String> {
        self.0.command(request, &["--add"])
    }

    async fn apply(&self, request: &Request) -> Result<(), PageError> {
        let acls = [(self.0.pattern.clone(), self.0.entries())].into();
        Ok(all(request.admin().create_acls(&acls).await).map(drop)?)
    }

    async fn is_visible(&self, admin: &Admin) -> bool {
        !self
            .0
            .existing_count(admin)
            .await
            .is_ok_and(|count| count < self.0.operations.len())
    }

    fn outcome(&self) -> String {
        format!(
            "Added {} for {}.",
            ui::count(self.0.operations.len(), "ACL"),
            self.0.principal
        )
    }
}

/// Removes one ACL.
struct Removal(AclGroup);

impl Removal {
    fn missing() -> PageError {
        PageError::not_found("This ACL does not exist.")
    }
}

impl Change for Removal {
    const LABEL: &'static str = "Remove ACL";
    const EMPHASIS: Emphasis = Emphasis::Danger;

    fn page(request: &Request, body: Markup) -> Page {
        Page::new(Section::Acls, Self::LABEL, body).parent("ACLs", Self::origin(request))
    }

    fn origin(request: &Request) -> Url {
        request.url(&["acls"])
    }

    async fn parse(_: &Request, values: &Parameters) -> Result<Self, PageError> {
        let acls = AclGroup::read(values)?;
        if acls.operations.len() > 1 {
            return Err(PageError::invalid("An ACL has one operation."));
        }

        Ok(Self(acls))
    }

    async fn validate(&self, admin: &Admin) -> Result<(), PageError> {
        if self.0.existing_count(admin).await? == 0 {
            Err(Self::missing())
        } else {
            Ok(())
        }
    }

    fn consequences(&self) -> Markup {
        html! { (self.0.facts()) p { "The change applies at once, also to clients that are connected." } }
    }

    fn command(&self, request: &Request) -> Option<String> {
        self.0.command(request, &["--remove", "--force"])
    }

    async fn apply(&self, request: &Request) -> Result<(), PageError> {
        let filter = |entry| AclFilter {
            pattern: self.0.pattern.clone(),
            entry: Some(entry),
        };
        let filters: Vec<_> = self.0.entries().into_iter().map(filter).collect();
        if only(request.admin().delete_acls(&filters).await)? == 0 {
            Err(Self::missing())
        } else {
            Ok(())
        }
    }

    async fn is_visible(&self, admin: &Admin) -> bool {
        !self
            .0
            .existing_count(admin)
            .await
            .is_ok_and(|count| count > 0)
    }

    fn outcome(&self) -> String {
        format!("Removed an ACL of {}.", self.0.principal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first value of a field counts, so `query` replaces the others.
    fn values(query: &str) -> Parameters {
        Parameters::parse(
            format!(
                "{query}&principal=User:a&permission=allow&resource=topic&name=t&pattern=literal"
            )
            .as_bytes(),
        )
        .unwrap()
    }

    #[test]
    fn arguments_name_the_same_acls() {
        let line = |query| {
            AclGroup::read_new(&values(query))
                .unwrap()
                .arguments()
                .unwrap()
                .join(" ")
        };

        assert_eq!(
            line("operation=DescribeConfigs&operation=Read&name=+t+&pattern=prefixed"),
            "--allow-principal User:a --operation Read --operation DescribeConfigs --topic t --resource-pattern-type prefixed"
        );
        assert_eq!(
            line("operation=Alter&permission=deny&host=192.0.2.1&resource=cluster&name="),
            "--deny-principal User:a --deny-host 192.0.2.1 --operation Alter --cluster"
        );
    }

    #[test]
    fn acl_that_the_tool_would_take_for_another_has_no_command() {
        assert_eq!(
            AclGroup::read(&values("operation=Read&host=*&name=t+"))
                .unwrap()
                .arguments(),
            None
        );
    }

    #[test]
    fn acls_that_could_never_apply_are_refused() {
        for (query, words) in [
            ("", "at least one operation"),
            ("operation=Fly", "no operation"),
            (
                "operation=Write&resource=group",
                "only the operations All, Read",
            ),
            ("operation=Read&principal=alice", "User:alice"),
            ("operation=Read&host=app.example", "IP address"),
            ("operation=Read&name=orders*", "asterisk"),
            ("operation=Read&name=", "needs a value"),
            ("operation=Alter&resource=cluster", "Leave the name empty"),
        ] {
            let message = AclGroup::read_new(&values(query)).unwrap_err().message;
            assert!(message.contains(words), "{query}: {message}");
        }
    }
}
