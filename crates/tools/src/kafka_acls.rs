//! `kafka-acls`: shows, adds and removes ACLs.

mod names;

use std::collections::BTreeSet;
use std::io::{BufRead, Write};
use std::process::ExitCode;

use dohle_client::admin::{
    AccessControlEntry, AclFilter, Acls, PatternType, ResourcePattern, all, operation_name,
    resource_type_name, supported_operations,
};
use dohle_client::{Admin, Cluster};
use dohle_security::{Operation, Permission, ResourceType};

use crate::options::{
    BOOTSTRAP_CONTROLLER, BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, Takes,
};
use crate::tool::{Ended, Failure, Output, block_on, command_config, warn};
use names::{pattern_type, principal};

const PURPOSE: &str = "This tool helps to manage acls on kafka.";

pub(crate) const OPTIONS: [Spec; 23] = [
    BOOTSTRAP_SERVER,
    BOOTSTRAP_CONTROLLER,
    COMMAND_CONFIG,
    (
        "list",
        Takes::Nothing,
        "Show the ACLs of these resources, or all",
    ),
    ("add", Takes::Nothing, "Add ACLs"),
    ("remove", Takes::Nothing, "Remove ACLs"),
    ("topic", Takes::Value("NAME"), "A topic, or * for all"),
    ("group", Takes::Value("NAME"), "A group, or * for all"),
    (
        "transactional-id",
        Takes::Value("ID"),
        "A transactional id, or * for all",
    ),
    ("cluster", Takes::Nothing, "The cluster itself"),
    (
        "delegation-token",
        Takes::Value("ID"),
        "A delegation token, or * for all",
    ),
    (
        "user-principal",
        Takes::Value("PRINCIPAL"),
        "A user, as the owner of delegation tokens",
    ),
    (
        "resource-pattern-type",
        Takes::Value("TYPE"),
        "LITERAL or PREFIXED; to show and remove also ANY and MATCH",
    ),
    (
        "operation",
        Takes::Value("NAME"),
        "What is allowed or denied, such as Read; everything if missing",
    ),
    (
        "allow-principal",
        Takes::Value("TYPE:NAME"),
        "Who is allowed, such as User:alice; User:* is everyone",
    ),
    (
        "deny-principal",
        Takes::Value("TYPE:NAME"),
        "Who is denied, whatever else is allowed",
    ),
    (
        "allow-host",
        Takes::Value("ADDRESS"),
        "From where it is allowed; from everywhere if missing",
    ),
    (
        "deny-host",
        Takes::Value("ADDRESS"),
        "From where it is denied; from everywhere if missing",
    ),
    (
        "principal",
        Takes::MaybeValue("TYPE:NAME"),
        "Show the ACLs of this principal only",
    ),
    (
        "producer",
        Takes::Nothing,
        "What a producer needs: Write, Describe and Create for a topic",
    ),
    (
        "idempotent",
        Takes::Nothing,
        "Also IdempotentWrite, which brokers before Kafka 3.0 require",
    ),
    (
        "consumer",
        Takes::Nothing,
        "What a consumer needs: Read and Describe for a topic, Read for a group",
    ),
    (
        "force",
        Takes::Nothing,
        "Do not ask before ACLs are removed",
    ),
];

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let options = Options::parse(PURPOSE, &OPTIONS, arguments)?;
    check(&options)?;

    let run = async {
        if options.has("add") {
            add(&options, output.out).await
        } else if options.has("remove") {
            remove(&options, output.out).await
        } else {
            list(&options, output.out).await
        }
    };

    match block_on(run) {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(failure @ (Failure::Usage(_) | Failure::Output(_))) => Err(failure),
        Err(failure) => {
            writeln!(output.out, "Error while executing ACL command: {failure}")?;
            Ok(ExitCode::FAILURE)
        }
    }
}

/// Refuses options that contradict each other, with Kafka's messages.
fn check(options: &Options) -> Result<(), Failure> {
    let refuse = |is_wrong: bool, message: &str| {
        if is_wrong {
            Err(options.usage(message))
        } else {
            Ok(())
        }
    };

    let has = |name| options.has(name);
    let brokers = has("bootstrap-server");
    let controllers = has("bootstrap-controller");
    refuse(
        brokers && controllers,
        "Only one of --bootstrap-server or --bootstrap-controller must be specified",
    )?;

    refuse(
        !brokers && !controllers,
        "One of --bootstrap-server or --bootstrap-controller must be specified",
    )?;

    let actions = ["add", "remove", "list"]
        .into_iter()
        .filter(|name| options.has(name))
        .count();
    refuse(
        actions != 1,
        "Command must include exactly one action: --list, --add, --remove. ",
    )?;

    let of_entries = [
        "producer",
        "consumer",
        "allow-host",
        "allow-principal",
        "deny-host",
        "deny-principal",
    ];

    options.exclude("list", &of_entries)?;

    for role in ["producer", "consumer"] {
        options.exclude(role, &["operation", "deny-principal", "deny-host"])?;
    }

    refuse(
        has("principal") && !has("list"),
        "The --principal option is only available if --list is set",
    )?;
    refuse(
        has("producer") && !has("topic"),
        "With --producer you must specify a --topic",
    )?;

    refuse(
        has("idempotent") && !has("producer"),
        "The --idempotent option is only available if --producer is set",
    )?;

    let has_more = !has("producer") && (has("cluster") || has("transactional-id"));
    refuse(
        has("consumer") && (!has("topic") || !has("group") || has_more),
        "With --consumer you must specify a --topic and a --group and no --cluster or --transactional-id option should be \
         specified.",
    )
}

fn connect(options: &Options) -> Result<Admin, Failure> {
    let mut properties = command_config(options)?;

    if let Some(controllers) = options.value("bootstrap-controller")? {
        properties.set("bootstrap.controllers", controllers);
    } else if let Some(servers) = options.value("bootstrap-server")? {
        properties.set("bootstrap.servers", servers);
    }

    Ok(Admin::new(Cluster::new(&properties, "kafka-acls", warn)?))
}

/// The resources that the options name.
fn patterns(options: &Options) -> Result<BTreeSet<ResourcePattern>, Failure> {
    let pattern_type = match options.value("resource-pattern-type")? {
        None => PatternType::Literal,
        Some(name) => pattern_type(name).ok_or_else(|| {
            options.usage(&format!(
                "Cannot parse argument '{name}' of option resource-pattern-type"
            ))
        })?,
    };

    let mut patterns = BTreeSet::new();
    for (option, resource_type) in [
        ("topic", ResourceType::Topic),
        ("group", ResourceType::Group),
        ("transactional-id", ResourceType::TransactionalId),
        ("delegation-token", ResourceType::DelegationToken),
        ("user-principal", ResourceType::User),
    ] {
        patterns.extend(options.values(option).map(|name| ResourcePattern {
            resource_type,
            name: name.trim().to_owned(),
            pattern_type,
        }));
    }

    if pattern_type == PatternType::Literal && (options.has("cluster") || options.has("idempotent"))
    {
        patterns.insert(ResourcePattern::cluster());
    }

    Ok(patterns)
}

/// The ACLs that the options describe. Without principals, the resources have none.
fn described(options: &Options) -> Result<Acls, Failure> {
    use Operation::{Create, Describe, IdempotentWrite, Read, Write};

    let patterns = patterns(options)?;
    if patterns.is_empty() {
        return Err(options.usage(
            "You must provide at least one resource: --topic <topic> or --cluster or --group <group> or --delegation-token \
             <Delegation Token ID>",
        ));
    }

    let mut acls = Acls::new();
    let mut add = |resource: ResourceType, operations: &[Operation]| -> Result<(), Failure> {
        for pattern in patterns
            .iter()
            .filter(|pattern| pattern.resource_type == resource)
        {
            acls.entry(pattern.clone())
                .or_default()
                .extend(entries_for(options, operations)?);
        }

        Ok(())
    };

    if options.has("producer") {
        add(ResourceType::Topic, &[Write, Describe, Create])?;
        add(ResourceType::TransactionalId, &[Write, Describe])?;
        if options.has("idempotent") {
            add(ResourceType::Cluster, &[IdempotentWrite])?;
        }
    }

    if options.has("consumer") {
        add(ResourceType::Topic, &[Read, Describe])?;
        add(ResourceType::Group, &[Read])?;
    }

    if !options.has("producer") && !options.has("consumer") {
        let named: Vec<&str> = options.values("operation").map(str::trim).collect();
        let named = if named.is_empty() { vec!["All"] } else { named };
        for pattern in &patterns {
            let supported = supported_operations(pattern.resource_type);
            let operation = |name: &&str| {
                names::operation(name).filter(|operation| supported.contains(operation))
            };
            let Some(operations) = named.iter().map(operation).collect::<Option<Vec<_>>>() else {
                let supported = supported
                    .iter()
                    .map(|operation| operation_name(*operation))
                    .collect::<Vec<_>>()
                    .join(", ");
                let resource = resource_type_name(pattern.resource_type);
                return Err(options.usage(&format!(
                    "ResourceType {resource} only supports operations [{supported}]"
                )));
            };

            acls.entry(pattern.clone())
                .or_default()
                .extend(entries_for(options, &operations)?);
        }
    }

    Ok(acls)
}

/// The entries with these operations, for all principals and hosts.
fn entries_for(
    options: &Options,
    operations: &[Operation],
) -> Result<BTreeSet<AccessControlEntry>, Failure> {
    let mut entries = BTreeSet::new();
    for (principals, hosts, permission) in [
        ("allow-principal", "allow-host", Permission::Allow),
        ("deny-principal", "deny-host", Permission::Deny),
    ] {
        let hosts: Vec<&str> = options.values(hosts).map(str::trim).collect();
        let hosts = if hosts.is_empty() { vec!["*"] } else { hosts };
        for name in options.values(principals) {
            let principal = principal(name)?;
            for host in &hosts {
                entries.extend(operations.iter().map(|operation| AccessControlEntry {
                    principal: principal.clone(),
                    host: (*host).to_owned(),
                    operation: Some(*operation),
                    permission: Some(permission),
                }));
            }
        }
    }

    Ok(entries)
}

fn lines(entries: &BTreeSet<AccessControlEntry>) -> String {
    entries
        .iter()
        .map(|entry| format!("\t{entry}"))
        .collect::<Vec<_>>()
        .join("\n")
}

async fn add(options: &Options, out: &mut dyn Write) -> Result<(), Failure> {
    if let Some(name) = options.value("resource-pattern-type")?
        && !matches!(
            pattern_type(name),
            Some(PatternType::Literal | PatternType::Prefixed)
        )
    {
        let name = name.to_uppercase();
        return Err(options.usage(&format!(
            "A '--resource-pattern-type' value of '{name}' is not valid when adding acls."
        )));
    }

    let described = described(options)?;
    if described.values().any(BTreeSet::is_empty) {
        return Err(options.usage(
            "You must specify one of: --allow-principal, --deny-principal when trying to add ACLs.",
        ));
    }

    let admin = connect(options)?;
    let mut existing = admin
        .describe_acls(&Vec::from_iter(described.keys().cloned()))
        .await?;
    let mut added = Acls::new();
    for (pattern, entries) in described {
        let existing = existing.remove(&pattern).unwrap_or_default();
        for entry in entries.intersection(&existing) {
            writeln!(
                out,
                "Acl (pattern={pattern}, entry={entry}) already exists."
            )?;
        }

        let new = &entries - &existing;
        if !new.is_empty() {
            writeln!(
                out,
                "Adding ACLs for resource `{pattern}`: \n {}\n",
                lines(&new)
            )?;
            added.insert(pattern, new);
        }
    }

    if !added.is_empty() {
        all(admin.create_acls(&added).await)?;
    }

    Ok(())
}

async fn remove(options: &Options, out: &mut dyn Write) -> Result<(), Failure> {
    let described = described(options)?;
    let admin = connect(options)?;

    let mut filters = Vec::new();
    for (pattern, entries) in described {
        let question = if entries.is_empty() {
            format!(
                "Are you sure you want to delete all ACLs for resource filter `{pattern}`? (y/n)"
            )
        } else {
            format!(
                "Are you sure you want to remove ACLs: \n {}\n from resource filter `{pattern}`? (y/n)",
                lines(&entries)
            )
        };

        if !options.has("force") && !is_confirmed(&question, out)? {
            continue;
        }

        if entries.is_empty() {
            filters.push(AclFilter {
                pattern: pattern.clone(),
                entry: None,
            });
        }

        filters.extend(entries.into_iter().map(|entry| AclFilter {
            pattern: pattern.clone(),
            entry: Some(entry),
        }));
    }

    if !filters.is_empty() {
        all(admin.delete_acls(&filters).await)?;
    }

    Ok(())
}

fn is_confirmed(question: &str, out: &mut dyn Write) -> Result<bool, Failure> {
    writeln!(out, "{question}")?;
    out.flush()?;
    let mut answer = String::new();
    std::io::stdin().lock().read_line(&mut answer)?;
    Ok(answer.trim_end().eq_ignore_ascii_case("y"))
}

async fn list(options: &Options, out: &mut dyn Write) -> Result<(), Failure> {
    let patterns = patterns(options)?;
    let principals: BTreeSet<String> = options
        .values("principal")
        .map(principal)
        .collect::<Result<_, _>>()?;
    let found = connect(options)?
        .describe_acls(&Vec::from_iter(patterns))
        .await?;

    if principals.is_empty() {
        return show(&found, out);
    }

    for principal in principals {
        let mut own = found.clone();
        own.retain(|_, entries| {
            entries.retain(|entry| entry.principal == principal);
            !entries.is_empty()
        });
        writeln!(out, "ACLs for principal `{principal}`")?;
        show(&own, out)?;
    }

    Ok(())
}

fn show(acls: &Acls, out: &mut dyn Write) -> Result<(), Failure> {
    for (pattern, entries) in acls {
        writeln!(
            out,
            "Current ACLs for resource `{pattern}`:\n{}\n",
            lines(entries)
        )?;
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(line: &str) -> Options {
        let arguments: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        Options::parse(PURPOSE, &OPTIONS, &arguments).unwrap()
    }

    #[test]
    fn acls_of_roles_are_kafkas() {
        let line = "--add --allow-principal User:a --producer --topic t --transactional-id x --consumer --group g";
        let acls = described(&options(line)).unwrap();
        let shown: Vec<String> = acls
            .iter()
            .map(|(pattern, entries)| {
                let operations = entries
                    .iter()
                    .map(|entry| entry.operation.unwrap().code().to_string())
                    .collect::<Vec<_>>();
                format!("{} {}", pattern.name, operations.join(","))
            })
            .collect();

        assert_eq!(shown, ["t 3,4,5,8", "g 3", "x 4,8"]);
    }

    #[test]
    fn unsupported_operations_are_refused() {
        let text = |line: &str| described(&options(line)).unwrap_err().to_string();
        let group = text("--add --allow-principal User:a --group g --operation Write");
        assert!(
            group.starts_with("ResourceType GROUP only supports operations [All, Read, Describe"),
            "{group}"
        );
        assert!(
            text("--add --allow-principal User:a --topic t --operation Fly")
                .starts_with("ResourceType TOPIC")
        );
        assert_eq!(
            text("--add --allow-principal a --topic t"),
            "expected a string in format principalType:principalName but got a"
        );
    }
}
