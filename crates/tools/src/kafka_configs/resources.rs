//! Settings of topics, brokers, loggers, groups and client metrics.

use std::collections::BTreeSet;
use std::io::Write;

use dohle_client::admin::{ConfigResourceType, DescribeConfigsOptions, Execution, only};
use dohle_client::{Admin, ClientError};
use dohle_model::TopicName;
use dohle_protocol::ErrorCode;

use super::Changes;
use super::entities::EntityType;
use crate::java;
use crate::tool::Failure;

fn resource_type(kind: EntityType) -> ConfigResourceType {
    match kind {
        EntityType::Topics => ConfigResourceType::Topic,
        EntityType::Brokers => ConfigResourceType::Broker,
        EntityType::BrokerLoggers => ConfigResourceType::BrokerLogger,
        EntityType::ClientMetrics => ConfigResourceType::ClientMetrics,
        EntityType::Groups => ConfigResourceType::Group,
        EntityType::Clients | EntityType::Users | EntityType::Ips => {
            unreachable!("they have quotas")
        }
    }
}

pub(super) async fn alter(
    kind: EntityType,
    name: &str,
    changes: &Changes,
    admin: &Admin,
) -> Result<(), Failure> {
    let resource = resource_type(kind).named(name);
    let deleted = changes.deleted.iter().map(|name| (name.clone(), None));
    let changes: Vec<_> = deleted
        .chain(
            changes
                .set
                .iter()
                .map(|(name, it)| (name.clone(), Some(it.clone()))),
        )
        .collect();

    if kind == EntityType::BrokerLoggers {
        let known = admin
            .describe_configs(
                std::slice::from_ref(&resource),
                &DescribeConfigsOptions::default(),
            )
            .await;

        let known: BTreeSet<String> = only(known)?
            .into_iter()
            .map(|setting| setting.name)
            .collect();

        // Dohle does not list the modules that have not logged yet, so it judges such names itself.
        let is_module = |name: &str| name.contains("::") || name.starts_with("dohle_");
        let is_unknown = |name: &&String| !known.contains(*name) && !is_module(name);
        let unknown: Vec<_> = changes
            .iter()
            .map(|(name, _)| name)
            .filter(is_unknown)
            .collect();

        if !unknown.is_empty() {
            return Err(Failure::text(format!(
                "Invalid broker logger(s): {}",
                java::joined(unknown, ",")
            )));
        }
    }

    Ok(only(
        admin
            .incremental_alter_configs(&[(resource, changes)].into(), Execution::Apply)
            .await,
    )?)
}

/// The groups that have settings. `None` if the broker is too old or does not permit the question.
async fn groups_with_settings(admin: &Admin) -> Result<Option<Vec<String>>, ClientError> {
    match admin.list_config_resources(ConfigResourceType::Group).await {
        Err(ClientError::Unsupported(_) | ClientError::TooOld { .. }) => Ok(None),
        Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => Ok(None),
        listed => listed.map(Some),
    }
}

/// Whether an entity is known neither to exist nor to have settings.
async fn is_missing(kind: EntityType, name: &str, admin: &Admin) -> Result<bool, Failure> {
    if names(kind, admin).await?.iter().any(|known| known == name) {
        return Ok(false);
    }
    // A group without members may have settings.
    Ok(kind != EntityType::Groups || groups_with_settings(admin).await?.is_some())
}

/// The names of all entities of a type. The defaults of all brokers have an empty one.
async fn names(kind: EntityType, admin: &Admin) -> Result<Vec<String>, Failure> {
    Ok(match kind {
        EntityType::Topics => admin.list_topics().await?.into_keys().collect(),
        EntityType::Brokers | EntityType::BrokerLoggers => {
            let ids = admin
                .list_node_ids()
                .await?
                .into_iter()
                .map(|id| id.to_string());
            ids.chain([String::new()]).collect()
        }
        EntityType::Groups => {
            let mut names: BTreeSet<String> = admin
                .list_groups(&[], &[])
                .await?
                .into_iter()
                .map(|group| group.group_id)
                .collect();

            names.extend(groups_with_settings(admin).await?.unwrap_or_default());
            names.into_iter().collect()
        }
        _ => BTreeSet::from_iter(admin.list_config_resources(resource_type(kind)).await?)
            .into_iter()
            .collect(),
    })
}

pub(super) async fn describe(
    kind: EntityType,
    name: Option<&str>,
    all: bool,
    admin: &Admin,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let entities = match name {
        Some(name) => {
            if kind == EntityType::Topics && !all {
                TopicName::from(name)
                    .validate()
                    .map_err(|error| Failure::text(error.to_string()))?;
            }

            if !all && is_missing(kind, name, admin).await? {
                writeln!(
                    out,
                    "The {} '{name}' doesn't exist and doesn't have dynamic config.",
                    kind.singular()
                )?;
                return Ok(());
            }

            vec![name.to_owned()]
        }
        None => names(kind, admin).await?,
    };

    let resources: Vec<_> = entities
        .iter()
        .map(|name| resource_type(kind).named(name))
        .collect();
    let described = admin
        .describe_configs(
            &resources,
            &DescribeConfigsOptions {
                names: None,
                include_synonyms: true,
            },
        )
        .await;

    for resource in resources {
        if resource.name.is_empty() {
            writeln!(
                out,
                "Default configs for {} in the cluster are:",
                kind.name()
            )?;
        } else {
            let which = if all { "All" } else { "Dynamic" };
            writeln!(
                out,
                "{which} configs for {} {} are:",
                kind.singular(),
                resource.name
            )?;
        }

        let mut settings = described[&resource].clone()?;
        settings.retain(|it| {
            all || kind == EntityType::BrokerLoggers || it.source == resource.own_source()
        });
        settings.sort_by(|a, b| a.name.cmp(&b.name));

        for setting in settings {
            let text = |value: &Option<String>| value.as_deref().unwrap_or("null").to_owned();
            let synonyms = setting
                .synonyms
                .iter()
                .map(|it| format!("{}:{}={}", it.source.name(), it.name, text(&it.value)));
            let synonyms = java::joined(synonyms, ", ");
            let name = &setting.name;
            let value = text(&setting.value);
            writeln!(
                out,
                "  {name}={value} sensitive={} synonyms={{{synonyms}}}",
                setting.is_sensitive
            )?;
        }
    }

    Ok(())
}
