//! Settings of topics, brokers, loggers, groups and client metrics.

use std::collections::BTreeSet;
use std::io::Write;

use dohle_client::{ClientError, Cluster, Route};
use dohle_model::TopicName;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_configs_request::DescribeConfigsResource;
use dohle_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use dohle_protocol::messages::{DescribeConfigsRequest, ListConfigResourcesRequest};

use super::entities::EntityType;
use super::{Changes, route_of};
use crate::groups;
use crate::tool::Failure;
use crate::{settings, topics};

/// The names of sources, by their number on the wire.
const SOURCES: [&str; 9] = [
    "UNKNOWN",
    "DYNAMIC_TOPIC_CONFIG",
    "DYNAMIC_BROKER_CONFIG",
    "DYNAMIC_DEFAULT_BROKER_CONFIG",
    "STATIC_BROKER_CONFIG",
    "DEFAULT_CONFIG",
    "DYNAMIC_BROKER_LOGGER_CONFIG",
    "DYNAMIC_CLIENT_METRICS_CONFIG",
    "DYNAMIC_GROUP_CONFIG",
];

fn source(number: i8) -> &'static str {
    usize::try_from(number).ok().and_then(|at| SOURCES.get(at)).copied().unwrap_or(SOURCES[0])
}

/// The number of a type of resource on the wire.
fn resource_type(kind: EntityType) -> i8 {
    match kind {
        EntityType::Topics => topics::TOPIC,
        EntityType::Brokers => 4,
        EntityType::BrokerLoggers => 8,
        EntityType::ClientMetrics => 16,
        EntityType::Groups => 32,
        EntityType::Clients | EntityType::Users | EntityType::Ips => unreachable!("they have quotas"),
    }
}

pub(super) async fn alter(
    kind: EntityType,
    name: &str,
    changes: &Changes,
    cluster: &mut Cluster,
) -> Result<(), Failure> {
    if kind == EntityType::BrokerLoggers {
        let known: BTreeSet<String> =
            settings(kind, name, true, cluster).await?.into_iter().map(|setting| setting.name).collect();
        let unknown: Vec<&str> = changes
            .deleted
            .iter()
            .chain(changes.set.keys())
            .filter(|name| !known.contains(*name))
            .map(String::as_str)
            .collect();
        if !unknown.is_empty() {
            return Err(Failure::text(format!("Invalid broker logger(s): {}", unknown.join(","))));
        }
    }
    let deleted = changes.deleted.iter().map(|name| (name.as_str(), None));
    let set = changes.set.iter().map(|(name, value)| (name.as_str(), Some(value.as_str())));
    let change = settings::change(resource_type(kind), name, deleted.chain(set));
    Ok(settings::alter(cluster, route_of(kind, name, cluster), vec![change]).await?)
}

async fn settings(
    kind: EntityType,
    name: &str,
    all: bool,
    cluster: &mut Cluster,
) -> Result<Vec<DescribeConfigsResourceResult>, Failure> {
    let request = DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: resource_type(kind),
            resource_name: name.to_owned(),
            configuration_keys: None,
        }],
        include_synonyms: true,
        include_documentation: false,
    };
    cluster.begin("describeConfigs");
    let route = route_of(kind, name, cluster);
    let described = cluster.call(route, &request).await?;
    let mut settings = Vec::new();
    for result in described.results {
        ClientError::check(result.error_code, result.error_message.as_deref())?;
        settings.extend(result.configs);
    }
    let dynamic = match kind {
        EntityType::Topics => Some(1),
        EntityType::Brokers if name.is_empty() => Some(3),
        EntityType::Brokers => Some(2),
        EntityType::ClientMetrics => Some(7),
        EntityType::Groups => Some(8),
        _ => None,
    };
    settings.retain(|setting| all || dynamic.is_none_or(|source| setting.config_source == source));
    settings.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(settings)
}

/// The names of resources of a type that have settings.
async fn with_settings(kind: EntityType, cluster: &mut Cluster) -> Result<BTreeSet<String>, ClientError> {
    cluster.begin("listConfigResources");
    // Version 0 ignores the type, and lists subscriptions to metrics.
    if kind != EntityType::ClientMetrics {
        cluster.require::<ListConfigResourcesRequest>(Route::Any, 1, "a list of this type").await?;
    }
    let request = ListConfigResourcesRequest { resource_types: vec![resource_type(kind)] };
    let listed = cluster.call(Route::Any, &request).await?;
    ClientError::check(listed.error_code, None)?;
    Ok(listed.config_resources.into_iter().map(|resource| resource.resource_name).collect())
}

/// The groups that have settings. `None` if the broker is too old or does not permit the question.
async fn groups_with_settings(cluster: &mut Cluster) -> Result<Option<BTreeSet<String>>, ClientError> {
    match with_settings(EntityType::Groups, cluster).await {
        Err(ClientError::Unsupported(_) | ClientError::TooOld { .. }) => Ok(None),
        Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => Ok(None),
        listed => listed.map(Some),
    }
}

/// Whether an entity is known neither to exist nor to have settings.
async fn is_missing(kind: EntityType, name: &str, cluster: &mut Cluster) -> Result<bool, Failure> {
    if names(kind, cluster).await?.iter().any(|known| known == name) {
        return Ok(false);
    }
    // A group without members may have settings.
    Ok(kind != EntityType::Groups || groups_with_settings(cluster).await?.is_some())
}

/// The names of all entities of a type. The defaults of all brokers have an empty one.
async fn names(kind: EntityType, cluster: &mut Cluster) -> Result<Vec<String>, Failure> {
    Ok(match kind {
        EntityType::Topics => topics::names(cluster, None, false).await?,
        EntityType::Brokers | EntityType::BrokerLoggers => {
            cluster.begin("listNodes");
            let ids = cluster.nodes().await?.into_iter().map(|node| node.id.to_string());
            ids.chain([String::new()]).collect()
        }
        EntityType::Groups => {
            let mut names: BTreeSet<String> =
                groups::list(cluster, &[], &[]).await?.into_iter().map(|group| group.group_id).collect();
            names.extend(groups_with_settings(cluster).await?.unwrap_or_default());
            names.into_iter().collect()
        }
        _ => with_settings(kind, cluster).await?.into_iter().collect(),
    })
}

pub(super) async fn describe(
    kind: EntityType,
    name: Option<&str>,
    all: bool,
    cluster: &mut Cluster,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let entities = match name {
        Some(name) => {
            if kind == EntityType::Topics && !all {
                TopicName::from(name).validate().map_err(|error| Failure::text(error.to_string()))?;
            }
            if !all && is_missing(kind, name, cluster).await? {
                writeln!(out, "The {} '{name}' doesn't exist and doesn't have dynamic config.", kind.singular())?;
                return Ok(());
            }
            vec![name.to_owned()]
        }
        None => names(kind, cluster).await?,
    };
    for entity in entities {
        if entity.is_empty() {
            writeln!(out, "Default configs for {} in the cluster are:", kind.name())?;
        } else {
            let which = if all { "All" } else { "Dynamic" };
            writeln!(out, "{which} configs for {} {entity} are:", kind.singular())?;
        }
        for setting in settings(kind, &entity, all, cluster).await? {
            let text = |value: &Option<String>| value.as_deref().unwrap_or("null").to_owned();
            let synonyms =
                setting.synonyms.iter().map(|it| format!("{}:{}={}", source(it.source), it.name, text(&it.value)));
            let synonyms = synonyms.collect::<Vec<_>>().join(", ");
            let (name, value) = (&setting.name, text(&setting.value));
            writeln!(out, "  {name}={value} sensitive={} synonyms={{{synonyms}}}", setting.is_sensitive)?;
        }
    }
    Ok(())
}
