//! `kafka-acls`: shows, adds and removes access rules.

pub(crate) mod rules;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, Write};
use std::process::ExitCode;

use dohle_client::{ClientError, Cluster, Route};
use dohle_protocol::messages::create_acls_request::AclCreation;
use dohle_protocol::messages::delete_acls_request::DeleteAclsFilter;
use dohle_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};
use dohle_security::{Operation, Permission, ResourceKind};

use crate::options::{BOOTSTRAP_CONTROLLER, BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec, Takes};
use crate::tool::{Ended, Failure, Output, block_on, command_config, warn};
use rules::{ANY, LITERAL, Pattern, Rule, pattern_kind, principal};

const PURPOSE: &str = "This tool helps to manage acls on kafka.";

pub(crate) const OPTIONS: [Spec; 23] = [
    BOOTSTRAP_SERVER,
    BOOTSTRAP_CONTROLLER,
    COMMAND_CONFIG,
    ("list", Takes::Nothing, "Show the rules of these resources, or all"),
    ("add", Takes::Nothing, "Add rules"),
    ("remove", Takes::Nothing, "Remove rules"),
    ("topic", Takes::Value("NAME"), "A topic, or * for all"),
    ("group", Takes::Value("NAME"), "A group, or * for all"),
    ("transactional-id", Takes::Value("ID"), "A transactional id, or * for all"),
    ("cluster", Takes::Nothing, "The cluster itself"),
    ("delegation-token", Takes::Value("ID"), "A delegation token, or * for all"),
    ("user-principal", Takes::Value("PRINCIPAL"), "A user, as the owner of delegation tokens"),
    ("resource-pattern-type", Takes::Value("TYPE"), "LITERAL or PREFIXED; to show and remove also ANY and MATCH"),
    ("operation", Takes::Value("NAME"), "What is allowed or denied, such as Read; everything if missing"),
    ("allow-principal", Takes::Value("TYPE:NAME"), "Who is allowed, such as User:alice; User:* is everyone"),
    ("deny-principal", Takes::Value("TYPE:NAME"), "Who is denied, whatever else is allowed"),
    ("allow-host", Takes::Value("ADDRESS"), "From where it is allowed; from everywhere if missing"),
    ("deny-host", Takes::Value("ADDRESS"), "From where it is denied; from everywhere if missing"),
    ("principal", Takes::MaybeValue("TYPE:NAME"), "Show the rules of this principal only"),
    ("producer", Takes::Nothing, "What a producer needs: Write, Describe and Create for a topic"),
    ("idempotent", Takes::Nothing, "Also IdempotentWrite, which brokers before Kafka 3.0 require"),
    ("consumer", Takes::Nothing, "What a consumer needs: Read and Describe for a topic, Read for a group"),
    ("force", Takes::Nothing, "Do not ask before rules are removed"),
];

/// The rules for each resource.
type Rules = BTreeMap<Pattern, BTreeSet<Rule>>;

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
    let refuse = |is_wrong: bool, message: &str| if is_wrong { Err(options.usage(message)) } else { Ok(()) };
    let has = |name| options.has(name);
    let (brokers, controllers) = (has("bootstrap-server"), has("bootstrap-controller"));
    refuse(brokers && controllers, "Only one of --bootstrap-server or --bootstrap-controller must be specified")?;
    refuse(!brokers && !controllers, "One of --bootstrap-server or --bootstrap-controller must be specified")?;
    let actions = ["add", "remove", "list"].into_iter().filter(|name| options.has(name)).count();
    refuse(actions != 1, "Command must include exactly one action: --list, --add, --remove. ")?;
    let of_rules = ["producer", "consumer", "allow-host", "allow-principal", "deny-host", "deny-principal"];
    options.exclude("list", &of_rules)?;
    for role in ["producer", "consumer"] {
        options.exclude(role, &["operation", "deny-principal", "deny-host"])?;
    }
    refuse(has("principal") && !has("list"), "The --principal option is only available if --list is set")?;
    refuse(has("producer") && !has("topic"), "With --producer you must specify a --topic")?;
    refuse(has("idempotent") && !has("producer"), "The --idempotent option is only available if --producer is set")?;
    let has_more = !has("producer") && (has("cluster") || has("transactional-id"));
    refuse(
        has("consumer") && (!has("topic") || !has("group") || has_more),
        "With --consumer you must specify a --topic and a --group and no --cluster or --transactional-id option should be \
         specified.",
    )
}

fn connect(options: &Options) -> Result<Cluster, Failure> {
    let mut properties = command_config(options)?;
    if let Some(controllers) = options.value("bootstrap-controller")? {
        properties.set("bootstrap.controllers", controllers);
    } else if let Some(servers) = options.value("bootstrap-server")? {
        properties.set("bootstrap.servers", servers);
    }
    Ok(Cluster::new(&properties, "kafka-acls", warn)?)
}

/// The resources that the options name.
fn patterns(options: &Options) -> Result<BTreeSet<Pattern>, Failure> {
    let kind = match options.value("resource-pattern-type")? {
        None => LITERAL,
        Some(name) => pattern_kind(name)
            .ok_or_else(|| options.usage(&format!("Cannot parse argument '{name}' of option resource-pattern-type")))?,
    };
    let mut patterns = BTreeSet::new();
    for (option, resource) in [
        ("topic", ResourceKind::Topic),
        ("group", ResourceKind::Group),
        ("transactional-id", ResourceKind::TransactionalId),
        ("delegation-token", ResourceKind::DelegationToken),
        ("user-principal", ResourceKind::User),
    ] {
        patterns.extend(options.values(option).map(|name| Pattern { resource, name: name.trim().to_owned(), kind }));
    }
    if kind == LITERAL && (options.has("cluster") || options.has("idempotent")) {
        patterns.insert(Pattern::cluster());
    }
    Ok(patterns)
}

/// The rules that the options describe. Without principals, the resources have none.
fn described(options: &Options) -> Result<Rules, Failure> {
    use Operation::{Create, Describe, IdempotentWrite, Read, Write};
    let patterns = patterns(options)?;
    if patterns.is_empty() {
        return Err(options.usage(
            "You must provide at least one resource: --topic <topic> or --cluster or --group <group> or --delegation-token \
             <Delegation Token ID>",
        ));
    }
    let mut rules = Rules::new();
    let mut add = |resource: ResourceKind, operations: &[Operation]| -> Result<(), Failure> {
        for pattern in patterns.iter().filter(|pattern| pattern.resource == resource) {
            rules.entry(pattern.clone()).or_default().extend(rules_for(options, operations)?);
        }
        Ok(())
    };
    if options.has("producer") {
        add(ResourceKind::Topic, &[Write, Describe, Create])?;
        add(ResourceKind::TransactionalId, &[Write, Describe])?;
        if options.has("idempotent") {
            add(ResourceKind::Cluster, &[IdempotentWrite])?;
        }
    }
    if options.has("consumer") {
        add(ResourceKind::Topic, &[Read, Describe])?;
        add(ResourceKind::Group, &[Read])?;
    }
    if !options.has("producer") && !options.has("consumer") {
        let named: Vec<&str> = options.values("operation").map(str::trim).collect();
        let named = if named.is_empty() { vec!["All"] } else { named };
        for pattern in &patterns {
            let supported = rules::operations(pattern.resource);
            let operation = |name: &&str| rules::operation(name).filter(|operation| supported.contains(operation));
            let Some(operations) = named.iter().map(operation).collect::<Option<Vec<_>>>() else {
                let supported =
                    supported.iter().map(|operation| rules::operation_name(*operation)).collect::<Vec<_>>().join(", ");
                let resource = rules::java_name(pattern.resource);
                return Err(options.usage(&format!("ResourceType {resource} only supports operations [{supported}]")));
            };
            rules.entry(pattern.clone()).or_default().extend(rules_for(options, &operations)?);
        }
    }
    Ok(rules)
}

/// The rules with these operations, for all principals and hosts.
fn rules_for(options: &Options, operations: &[Operation]) -> Result<BTreeSet<Rule>, Failure> {
    let mut rules = BTreeSet::new();
    for (principals, hosts, permission) in
        [("allow-principal", "allow-host", Permission::Allow), ("deny-principal", "deny-host", Permission::Deny)]
    {
        let hosts: Vec<&str> = options.values(hosts).map(str::trim).collect();
        let hosts = if hosts.is_empty() { vec!["*"] } else { hosts };
        for name in options.values(principals) {
            let principal = principal(name).map_err(Failure::Text)?;
            for host in &hosts {
                rules.extend(operations.iter().map(|operation| Rule {
                    principal: principal.clone(),
                    host: (*host).to_owned(),
                    operation: operation.code(),
                    permission: permission.code(),
                }));
            }
        }
    }
    Ok(rules)
}

/// Asks for the rules of a resource, or of all resources.
async fn find(cluster: &mut Cluster, pattern: Option<&Pattern>) -> Result<Rules, Failure> {
    cluster.begin("describeAcls");
    let request = DescribeAclsRequest {
        resource_type_filter: pattern.map_or(ANY, |pattern| pattern.resource.code()),
        resource_name_filter: pattern.map(|pattern| pattern.name.clone()),
        pattern_type_filter: pattern.map_or(ANY, |pattern| pattern.kind),
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    };
    let found = cluster.call(Route::Any, &request).await?;
    ClientError::check(found.error_code, found.error_message.as_deref())?;
    let mut rules = Rules::new();
    for resource in found.resources {
        // Kinds of a later release.
        let Some(kind) = ResourceKind::from_code(resource.resource_type) else { continue };
        let pattern = Pattern { resource: kind, name: resource.resource_name, kind: resource.pattern_type };
        rules.entry(pattern).or_default().extend(resource.acls.into_iter().map(|rule| Rule {
            principal: rule.principal,
            host: rule.host,
            operation: rule.operation,
            permission: rule.permission_type,
        }));
    }
    Ok(rules)
}

fn lines(rules: &BTreeSet<Rule>) -> String {
    rules.iter().map(|rule| format!("\t{rule}")).collect::<Vec<_>>().join("\n")
}

async fn add(options: &Options, out: &mut dyn Write) -> Result<(), Failure> {
    if let Some(name) = options.value("resource-pattern-type")?
        && !matches!(pattern_kind(name), Some(LITERAL | rules::PREFIXED))
    {
        let name = name.to_uppercase();
        return Err(
            options.usage(&format!("A '--resource-pattern-type' value of '{name}' is not valid when adding acls."))
        );
    }
    let described = described(options)?;
    if described.values().any(BTreeSet::is_empty) {
        return Err(
            options.usage("You must specify one of: --allow-principal, --deny-principal when trying to add ACLs.")
        );
    }
    let mut cluster = connect(options)?;
    for (pattern, rules) in described {
        let existing = find(&mut cluster, Some(&pattern)).await?.remove(&pattern).unwrap_or_default();
        for rule in rules.intersection(&existing) {
            writeln!(out, "Acl (pattern={pattern}, entry={rule}) already exists.")?;
        }
        let new: BTreeSet<Rule> = rules.difference(&existing).cloned().collect();
        if new.is_empty() {
            continue;
        }
        writeln!(out, "Adding ACLs for resource `{pattern}`: \n {}\n", lines(&new))?;
        cluster.begin("createAcls");
        let creation = |rule: Rule| AclCreation {
            resource_type: pattern.resource.code(),
            resource_name: pattern.name.clone(),
            resource_pattern_type: pattern.kind,
            principal: rule.principal,
            host: rule.host,
            operation: rule.operation,
            permission_type: rule.permission,
        };
        let request = CreateAclsRequest { creations: new.into_iter().map(creation).collect() };
        for result in cluster.call(Route::Any, &request).await?.results {
            ClientError::check(result.error_code, result.error_message.as_deref())?;
        }
    }
    Ok(())
}

async fn remove(options: &Options, out: &mut dyn Write) -> Result<(), Failure> {
    let described = described(options)?;
    let mut cluster = connect(options)?;
    for (pattern, rules) in described {
        let question = if rules.is_empty() {
            format!("Are you sure you want to delete all ACLs for resource filter `{pattern}`? (y/n)")
        } else {
            format!(
                "Are you sure you want to remove ACLs: \n {}\n from resource filter `{pattern}`? (y/n)",
                lines(&rules)
            )
        };
        if !options.has("force") && !is_confirmed(&question, out)? {
            continue;
        }
        let filter = |rule: Option<Rule>| {
            let (operation, permission_type) =
                rule.as_ref().map_or((ANY, ANY), |rule| (rule.operation, rule.permission));
            let (principal_filter, host_filter) = rule.map(|rule| (rule.principal, rule.host)).unzip();
            DeleteAclsFilter {
                resource_type_filter: pattern.resource.code(),
                resource_name_filter: Some(pattern.name.clone()),
                pattern_type_filter: pattern.kind,
                principal_filter,
                host_filter,
                operation,
                permission_type,
            }
        };
        let filters = if rules.is_empty() {
            vec![filter(None)]
        } else {
            rules.into_iter().map(|rule| filter(Some(rule))).collect()
        };
        cluster.begin("deleteAcls");
        for result in cluster.call(Route::Any, &DeleteAclsRequest { filters }).await?.filter_results {
            ClientError::check(result.error_code, result.error_message.as_deref())?;
        }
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
    let principals: BTreeSet<String> =
        options.values("principal").map(principal).collect::<Result<_, _>>().map_err(Failure::Text)?;
    let mut cluster = connect(options)?;
    let mut found = Rules::new();
    if patterns.is_empty() {
        found = find(&mut cluster, None).await?;
    }
    for pattern in &patterns {
        for (pattern, rules) in find(&mut cluster, Some(pattern)).await? {
            found.entry(pattern).or_default().extend(rules);
        }
    }
    if principals.is_empty() {
        return show(&found, out);
    }
    for principal in principals {
        let mut own = found.clone();
        own.retain(|_, rules| {
            rules.retain(|rule| rule.principal == principal);
            !rules.is_empty()
        });
        writeln!(out, "ACLs for principal `{principal}`")?;
        show(&own, out)?;
    }
    Ok(())
}

fn show(rules: &Rules, out: &mut dyn Write) -> Result<(), Failure> {
    for (pattern, rules) in rules {
        writeln!(out, "Current ACLs for resource `{pattern}`:\n{}\n", lines(rules))?;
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
    fn rules_of_roles_are_kafkas() {
        let line = "--add --allow-principal User:a --producer --topic t --transactional-id x --consumer --group g";
        let rules = described(&options(line)).unwrap();
        let shown: Vec<String> = rules
            .iter()
            .map(|(pattern, rules)| {
                let operations = rules.iter().map(|rule| rule.operation.to_string()).collect::<Vec<_>>();
                format!("{} {}", pattern.name, operations.join(","))
            })
            .collect();
        assert_eq!(shown, ["t 3,4,5,8", "g 3", "x 4,8"]);
    }

    #[test]
    fn unsupported_operations_are_refused() {
        let text = |line: &str| described(&options(line)).unwrap_err().to_string();
        let group = text("--add --allow-principal User:a --group g --operation Write");
        assert!(group.starts_with("ResourceType GROUP only supports operations [All, Read, Describe"), "{group}");
        assert!(text("--add --allow-principal User:a --topic t --operation Fly").starts_with("ResourceType TOPIC"));
        assert_eq!(
            text("--add --allow-principal a --topic t"),
            "expected a string in format principalType:principalName but got a"
        );
    }
}
