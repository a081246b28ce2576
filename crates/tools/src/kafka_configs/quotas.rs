//! Quotas of users, client ids and addresses.

use std::io::Write;

use dohle_client::{ClientError, Cluster, Route};
use dohle_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use dohle_protocol::messages::describe_client_quotas_request::ComponentData;
use dohle_protocol::messages::describe_client_quotas_response;
use dohle_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};

use super::Changes;
use super::credentials;
use super::entities::{Entities, EntityType};
use crate::java;
use crate::tool::Failure;

const QUOTAS: [&str; 4] =
    ["consumer_byte_rate", "controller_mutation_rate", "producer_byte_rate", "request_percentage"];
const ADDRESS_QUOTA: &str = "connection_creation_rate";
/// How a component of a filter matches.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const ANY: i8 = 2;

/// The name of a type on the wire, and in the output.
fn type_names(kind: EntityType) -> (&'static str, &'static str) {
    match kind {
        EntityType::Users => ("user", "user-principal"),
        EntityType::Clients => ("client-id", "client-id"),
        _ => ("ip", "ip"),
    }
}

/// Refuses settings that the entity cannot have.
fn check(entities: &Entities, changes: &Changes) -> Result<(), Failure> {
    let names: Vec<&str> = changes.set.keys().chain(&changes.deleted).map(String::as_str).collect();
    let unexpected = |is_known: &dyn Fn(&str) -> bool| -> Vec<&str> {
        names.iter().copied().filter(|name| !is_known(name)).collect()
    };
    let refuse = |what: &str, kind: &str, unexpected: Vec<&str>| {
        // As Scala writes a set.
        let shown = if kind == "ips" { unexpected.join(",") } else { format!("Set({})", unexpected.join(", ")) };
        let done = if changes.set.keys().any(|name| unexpected.contains(&name.as_str())) { "added" } else { "deleted" };
        Err(Failure::text(format!(
            "Only {what} can be {done} for '{kind}' using --bootstrap-server. Unexpected config names: {shown}"
        )))
    };
    if entities.types[0] == EntityType::Ips {
        let unexpected = unexpected(&|name| name == ADDRESS_QUOTA);
        return if unexpected.is_empty() { Ok(()) } else { refuse("connection quota configs", "ips", unexpected) };
    }
    if entities.types.contains(&EntityType::Clients) {
        let unexpected = unexpected(&|name| QUOTAS.contains(&name));
        return if unexpected.is_empty() { Ok(()) } else { refuse("quota configs", "clients", unexpected) };
    }
    let unexpected = unexpected(&|name| QUOTAS.contains(&name) || credentials::hash_of(name).is_some());
    if !unexpected.is_empty() {
        return refuse("quota and SCRAM credential configs", "users", unexpected);
    }
    if !names.iter().any(|name| credentials::hash_of(name).is_some()) {
        return Ok(());
    }
    if entities.names.iter().any(String::is_empty) {
        return Err(Failure::text(
            "The use of --entity-default or --user-defaults is not allowed with User SCRAM Credentials using \
             --bootstrap-server.",
        ));
    }
    if names.iter().any(|name| QUOTAS.contains(name)) {
        return Err(Failure::text(
            "Cannot alter both quota and SCRAM credential configs simultaneously for 'users' using --bootstrap-server.",
        ));
    }
    Ok(())
}

/// The quotas of the entities that match. With fewer names than types, all names of the rest match.
async fn quotas(
    entities: &Entities,
    cluster: &mut Cluster,
) -> Result<Vec<describe_client_quotas_response::EntryData>, Failure> {
    if entities.names.len() > entities.types.len() {
        return Err(Failure::text("More entity names specified than entity types"));
    }
    let component = |(at, kind): (usize, &EntityType)| {
        let (match_type, match_) = match entities.names.get(at) {
            None => (ANY, None),
            Some(name) if name.is_empty() => (DEFAULT, None),
            Some(name) => (EXACT, Some(name.clone())),
        };
        ComponentData { entity_type: type_names(*kind).0.to_owned(), match_type, r#match: match_ }
    };
    let components = entities.types.iter().enumerate().map(component).collect();
    cluster.begin("describeClientQuotas");
    let described = cluster.call(Route::Any, &DescribeClientQuotasRequest { components, strict: true }).await?;
    ClientError::check(described.error_code, described.error_message.as_deref())?;
    Ok(described.entries.unwrap_or_default())
}

pub(super) async fn alter(entities: &Entities, changes: &Changes, cluster: &mut Cluster) -> Result<(), Failure> {
    check(entities, changes)?;
    if changes.set.keys().chain(&changes.deleted).any(|name| credentials::hash_of(name).is_some()) {
        return credentials::alter(&entities.names[0], changes, cluster).await;
    }
    let before = quotas(entities, cluster).await?;
    let is_set = |name: &&String| before.iter().flat_map(|entry| &entry.values).any(|value| value.key == **name);
    let unset: Vec<&str> = changes.deleted.iter().filter(|name| !is_set(name)).map(String::as_str).collect();
    if !unset.is_empty() {
        return Err(Failure::text(format!("Invalid config(s): {}", unset.join(","))));
    }
    let mut ops = Vec::new();
    for (key, value) in &changes.set {
        let Ok(number) = value.parse() else {
            return Err(Failure::text(format!("Cannot parse quota configuration value for {key}: {value}")));
        };
        ops.push(OpData { key: key.clone(), value: number, remove: false });
    }
    ops.extend(changes.deleted.iter().map(|key| OpData { key: key.clone(), value: 0.0, remove: true }));
    let entity = entities.types.iter().zip(&entities.names).map(|(kind, name)| EntityData {
        entity_type: type_names(*kind).0.to_owned(),
        entity_name: Some(name.clone()).filter(|name| !name.is_empty()),
    });
    cluster.begin("alterClientQuotas");
    let request =
        AlterClientQuotasRequest { entries: vec![EntryData { entity: entity.collect(), ops }], validate_only: false };
    for entry in cluster.call(Route::Any, &request).await?.entries {
        ClientError::check(entry.error_code, entry.error_message.as_deref())?;
    }
    Ok(())
}

pub(super) async fn describe(entities: &Entities, cluster: &mut Cluster, out: &mut dyn Write) -> Result<(), Failure> {
    for entry in quotas(entities, cluster).await? {
        let part = |kind| {
            let (name, label) = type_names(kind);
            let found = entry.entity.iter().find(|part| part.entity_type == name)?;
            Some(match &found.entity_name {
                Some(name) => format!("{label} '{name}'"),
                None => format!("the default {label}"),
            })
        };
        let whose: Vec<_> =
            [EntityType::Users, EntityType::Clients, EntityType::Ips].into_iter().filter_map(part).collect();
        let values = java::tight_hash_order(entry.values, |value| &value.key);
        let values = values.iter().map(|value| format!("{}={}", value.key, java::double(value.value)));
        let values: Vec<_> = values.collect();
        writeln!(out, "Quota configs for {} are {}", whose.join(", "), values.join(", "))?;
    }
    let are_users = entities.types == [EntityType::Users];
    if are_users && !entities.names.iter().any(String::is_empty) {
        credentials::describe(&entities.names, cluster, out).await?;
    }
    Ok(())
}
