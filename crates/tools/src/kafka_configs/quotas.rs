//! Quotas of users, client ids and addresses.

use std::io::Write;

use dohle_client::Admin;
use dohle_client::admin::{Execution, QuotaEntity, QuotaEntityType, QuotaMatch, only};

use super::Changes;
use super::credentials;
use super::entities::{Entities, EntityType};
use crate::java;
use crate::tool::Failure;

const QUOTAS: [&str; 4] = [
    "consumer_byte_rate",
    "controller_mutation_rate",
    "producer_byte_rate",
    "request_percentage",
];
const ADDRESS_QUOTA: &str = "connection_creation_rate";

fn quota_type(kind: EntityType) -> QuotaEntityType {
    match kind {
        EntityType::Users => QuotaEntityType::User,
        EntityType::Clients => QuotaEntityType::ClientId,
        _ => QuotaEntityType::Ip,
    }
}

/// Refuses settings that the entity cannot have.
fn check(entities: &Entities, changes: &Changes) -> Result<(), Failure> {
    let names: Vec<&str> = changes
        .set
        .keys()
        .chain(&changes.deleted)
        .map(String::as_str)
        .collect();

    let unexpected = |is_known: &dyn Fn(&str) -> bool| -> Vec<&str> {
        names
            .iter()
            .copied()
            .filter(|name| !is_known(name))
            .collect()
    };

    let refuse = |what: &str, kind: &str, unexpected: Vec<&str>| {
        let is_added = kind == "ips"
            || changes
                .set
                .keys()
                .any(|name| unexpected.contains(&name.as_str()));
        let done = if is_added { "added" } else { "deleted" };

        let shown =
            java::hash_order(unexpected, |name| name).join(if kind == "ips" { ", " } else { "," });
        Err(Failure::text(format!(
            "Only {what} can be {done} for '{kind}' using --bootstrap-server. Unexpected config names: {shown}"
        )))
    };

    if entities.types[0] == EntityType::Ips {
        let unexpected = unexpected(&|name| name == ADDRESS_QUOTA);
        return if unexpected.is_empty() {
            Ok(())
        } else {
            refuse("connection quota configs", "ips", unexpected)
        };
    }

    if entities.types.contains(&EntityType::Clients) {
        let unexpected = unexpected(&|name| QUOTAS.contains(&name));
        return if unexpected.is_empty() {
            Ok(())
        } else {
            refuse("quota configs", "clients", unexpected)
        };
    }

    let unexpected =
        unexpected(&|name| QUOTAS.contains(&name) || credentials::hash_of(name).is_some());
    if !unexpected.is_empty() {
        return refuse("quota and SCRAM credential configs", "users", unexpected);
    }

    if !names
        .iter()
        .any(|name| credentials::hash_of(name).is_some())
    {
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
    admin: &Admin,
) -> Result<Vec<(QuotaEntity, Vec<(String, f64)>)>, Failure> {
    if entities.names.len() > entities.types.len() {
        return Err(Failure::text(
            "More entity names specified than entity types",
        ));
    }

    let filter = entities.types.iter().enumerate().map(|(at, kind)| {
        let names = match entities.names.get(at) {
            None => QuotaMatch::Any,
            Some(name) if name.is_empty() => QuotaMatch::Default,
            Some(name) => QuotaMatch::Exact(name.clone()),
        };
        (quota_type(*kind), names)
    });

    Ok(admin
        .describe_client_quotas(&filter.collect::<Vec<_>>())
        .await?)
}

pub(super) async fn alter(
    entities: &Entities,
    changes: &Changes,
    admin: &Admin,
) -> Result<(), Failure> {
    check(entities, changes)?;

    if changes
        .set
        .keys()
        .chain(&changes.deleted)
        .any(|name| credentials::hash_of(name).is_some())
    {
        return credentials::alter(&entities.names[0], changes, admin).await;
    }

    let before = quotas(entities, admin).await?;
    let is_set = |name: &&String| {
        before
            .iter()
            .flat_map(|(_, values)| values)
            .any(|(key, _)| key == *name)
    };

    let unset: Vec<&str> = changes
        .deleted
        .iter()
        .filter(|name| !is_set(name))
        .map(String::as_str)
        .collect();

    if !unset.is_empty() {
        return Err(Failure::text(format!(
            "Invalid config(s): {}",
            unset.join(",")
        )));
    }

    let mut values = Vec::new();
    for (key, value) in &changes.set {
        let Some(number) = dohle_config::parse_double(value) else {
            return Err(Failure::text(format!(
                "Cannot parse quota configuration value for {key}: {value}"
            )));
        };

        values.push((key.clone(), Some(number)));
    }

    values.extend(changes.deleted.iter().map(|key| (key.clone(), None)));

    let names = entities
        .names
        .iter()
        .map(|name| Some(name.clone()).filter(|name| !name.is_empty()));
    let entity = entities
        .types
        .iter()
        .copied()
        .map(quota_type)
        .zip(names)
        .collect();

    Ok(only(
        admin
            .alter_client_quotas(&[(entity, values)].into(), Execution::Apply)
            .await,
    )?)
}

pub(super) async fn describe(
    entities: &Entities,
    admin: &Admin,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    for (entity, values) in quotas(entities, admin).await? {
        let whose = entity.into_iter().map(|(kind, name)| {
            let label = if kind == QuotaEntityType::User {
                "user-principal"
            } else {
                kind.name()
            };

            name.map_or_else(
                || format!("the default {label}"),
                |name| format!("{label} '{name}'"),
            )
        });

        let values = java::tight_hash_order(values, |(key, _)| key);
        let values = values
            .iter()
            .map(|(key, value)| format!("{key}={}", java::double(*value)));
        writeln!(
            out,
            "Quota configs for {} are {}",
            java::joined(whose, ", "),
            java::joined(values, ", ")
        )?;
    }

    let are_users = entities.types == [EntityType::Users];
    if are_users && !entities.names.iter().any(String::is_empty) {
        credentials::describe(&entities.names, admin, out).await?;
    }

    Ok(())
}
