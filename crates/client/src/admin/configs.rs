//! The settings of topics, brokers, loggers, groups and subscriptions to client metrics.

use std::collections::{BTreeMap, BTreeSet};

use dohle_protocol::Request;
use dohle_protocol::messages::describe_configs_request::DescribeConfigsResource;
use dohle_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use dohle_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use dohle_protocol::messages::{
    DescribeConfigsRequest, DescribeConfigsResponse, IncrementalAlterConfigsRequest,
    ListConfigResourcesRequest,
};
use futures_util::future::join_all;

use super::{Admin, Execution, Results};
use crate::cluster::{Cluster, Endpoint, Route};
use crate::errors::ClientError;
use crate::scatter::{map_of, results_for};

/// The number of groups in one DescribeConfigs request. A broker with the lowest memory limit describes about three
/// times as many.
const DESCRIBED_GROUPS_MAX: usize = 200;

const SET: i8 = 0;
const DELETE: i8 = 1;

/// A resource as responses name it: the code of its type, and its name.
type ResourceKey = (i8, String);

/// A kind of resource with settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConfigResourceType {
    /// A topic.
    Topic = 2,
    /// A broker, whose name is its id. The empty name stands for the defaults of all brokers.
    Broker = 4,
    /// The log levels of a broker.
    BrokerLogger = 8,
    /// A subscription to client metrics.
    ClientMetrics = 16,
    /// A group.
    Group = 32,
}

impl ConfigResourceType {
    /// The resource of this type with a name.
    #[must_use]
    pub fn named(self, name: impl ToString) -> ConfigResource {
        ConfigResource {
            kind: self,
            name: name.to_string(),
        }
    }
}

/// A resource with settings.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConfigResource {
    /// The type of the resource.
    pub kind: ConfigResourceType,
    /// The name of the resource.
    pub name: String,
}

impl ConfigResource {
    /// The source of the values that were set for exactly this resource.
    #[must_use]
    pub fn own_source(&self) -> ConfigSource {
        match self.kind {
            ConfigResourceType::Topic => ConfigSource::DynamicTopic,
            ConfigResourceType::Broker if self.name.is_empty() => {
                ConfigSource::DynamicDefaultBroker
            }
            ConfigResourceType::Broker => ConfigSource::DynamicBroker,
            ConfigResourceType::BrokerLogger => ConfigSource::DynamicBrokerLogger,
            ConfigResourceType::ClientMetrics => ConfigSource::DynamicClientMetrics,
            ConfigResourceType::Group => ConfigSource::DynamicGroup,
        }
    }

    /// The node to ask about the resource. Only a broker itself knows its settings, and can check new ones.
    fn route(&self, endpoint: Endpoint) -> Route {
        match (self.kind, self.name.parse(), endpoint) {
            (
                ConfigResourceType::Broker | ConfigResourceType::BrokerLogger,
                Ok(id),
                Endpoint::Broker,
            ) => Route::Node(id),
            _ => Route::Any,
        }
    }
}

/// Where the value of a setting comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigSource {
    /// A source that this release does not know.
    Unknown,
    /// The value was set for the topic.
    DynamicTopic,
    /// The value was set for the broker.
    DynamicBroker,
    /// The value was set for all brokers.
    DynamicDefaultBroker,
    /// The broker was started with the value.
    StaticBroker,
    /// The value is the default.
    Default,
    /// The value is the level of a logger.
    DynamicBrokerLogger,
    /// The value was set for the subscription.
    DynamicClientMetrics,
    /// The value was set for the group.
    DynamicGroup,
}

impl ConfigSource {
    /// All sources with their names, in the order of their codes.
    const ALL: [(Self, &'static str); 9] = [
        (Self::Unknown, "UNKNOWN"),
        (Self::DynamicTopic, "DYNAMIC_TOPIC_CONFIG"),
        (Self::DynamicBroker, "DYNAMIC_BROKER_CONFIG"),
        (Self::DynamicDefaultBroker, "DYNAMIC_DEFAULT_BROKER_CONFIG"),
        (Self::StaticBroker, "STATIC_BROKER_CONFIG"),
        (Self::Default, "DEFAULT_CONFIG"),
        (Self::DynamicBrokerLogger, "DYNAMIC_BROKER_LOGGER_CONFIG"),
        (Self::DynamicClientMetrics, "DYNAMIC_CLIENT_METRICS_CONFIG"),
        (Self::DynamicGroup, "DYNAMIC_GROUP_CONFIG"),
    ];

    fn from_code(code: i8) -> Self {
        usize::try_from(code)
            .ok()
            .and_then(|at| Self::ALL.get(at))
            .map_or(Self::Unknown, |(source, _)| *source)
    }

    /// The name in Kafka, such as `DYNAMIC_TOPIC_CONFIG`.
    #[must_use]
    pub fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }
}

/// A setting of a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    /// The name of the setting.
    pub name: String,
    /// The value in effect, unless it is sensitive.
    pub value: Option<String>,
    /// Where the value comes from.
    pub source: ConfigSource,
    /// Whether brokers keep the value secret.
    pub is_sensitive: bool,
    /// Whether a change needs a restart.
    pub is_read_only: bool,
    /// The values from all sources, the one in effect first, if they were asked for.
    pub synonyms: Vec<ConfigSynonym>,
}

/// The value that one source has for a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigSynonym {
    /// The name of the setting in this source.
    pub name: String,
    /// The value, unless it is sensitive.
    pub value: Option<String>,
    /// The source of the value.
    pub source: ConfigSource,
}

/// What [`Admin::describe_configs`] returns.
#[derive(Clone, Debug, Default)]
pub struct DescribeConfigsOptions {
    /// The names of the settings. `None` stands for all.
    pub names: Option<Vec<String>>,
    /// Whether the entries have their synonyms.
    pub include_synonyms: bool,
}

/// The names of settings with their new values. `None` deletes a setting.
pub type ConfigChanges = Vec<(String, Option<String>)>;

impl Admin {
    /// The settings of resources, in the broker's order. Many groups take several requests, one after the other.
    pub async fn describe_configs(
        &self,
        resources: &[ConfigResource],
        options: &DescribeConfigsOptions,
    ) -> Results<ConfigResource, Vec<ConfigEntry>> {
        let request = |resources: &[ConfigResource]| {
            let resources = resources.iter().map(|resource| DescribeConfigsResource {
                resource_type: resource.kind as i8,
                resource_name: resource.name.clone(),
                configuration_keys: options.names.clone(),
            });

            let include_synonyms = options.include_synonyms;
            DescribeConfigsRequest {
                resources: resources.collect(),
                include_synonyms,
                include_documentation: false,
            }
        };

        let read = |described: DescribeConfigsResponse| {
            let results = described.results.into_iter().map(|it| {
                let checked = ClientError::check(it.error_code, it.error_message.as_deref());
                (
                    (it.resource_type, it.resource_name),
                    checked.map(|()| it.configs.into_iter().map(entry).collect()),
                )
            });

            results.collect()
        };

        let is_group = |resource: &ConfigResource| resource.kind == ConfigResourceType::Group;
        let (groups, others): (Vec<_>, Vec<_>) = resources.iter().cloned().partition(is_group);
        let cluster = self.cluster.operation("describeConfigs");
        let mut results = Results::new();
        for part in std::iter::once(&others[..]).chain(groups.chunks(DESCRIBED_GROUPS_MAX)) {
            results.extend(ask_for_resources(&cluster, part.to_vec(), request, read).await);
        }

        results
    }

    /// Sets and deletes settings. The changes of one resource succeed or fail together.
    pub async fn incremental_alter_configs(
        &self,
        changes: &BTreeMap<ConfigResource, ConfigChanges>,
        execution: Execution,
    ) -> Results<ConfigResource, ()> {
        let request = |resources: &[ConfigResource]| {
            let resources = resources.iter().map(|resource| {
                let configs =
                    changes[resource]
                        .iter()
                        .cloned()
                        .map(|(name, value)| AlterableConfig {
                            name,
                            config_operation: if value.is_some() { SET } else { DELETE },
                            value,
                        });

                let resource_type = resource.kind as i8;
                let resource_name = resource.name.clone();
                AlterConfigsResource {
                    resource_type,
                    resource_name,
                    configs: configs.collect(),
                }
            });

            let validate_only = execution == Execution::ValidateOnly;
            IncrementalAlterConfigsRequest {
                resources: resources.collect(),
                validate_only,
            }
        };

        let cluster = self.cluster.operation("incrementalAlterConfigs");
        ask_for_resources(
            &cluster,
            changes.keys().cloned().collect(),
            request,
            |altered| {
                let results = altered.responses.into_iter().map(|it| {
                    (
                        (it.resource_type, it.resource_name),
                        ClientError::check(it.error_code, it.error_message.as_deref()),
                    )
                });

                results.collect()
            },
        )
        .await
    }

    /// The names of the resources of a type that have settings, in the broker's order. Before Kafka 4.1, any type but
    /// client metrics fails with [`ClientError::TooOld`].
    pub async fn list_config_resources(
        &self,
        kind: ConfigResourceType,
    ) -> Result<Vec<String>, ClientError> {
        let cluster = self.cluster.operation("listConfigResources");

        // Version 0 ignores the type, and lists subscriptions to metrics.
        if kind != ConfigResourceType::ClientMetrics {
            cluster
                .require::<ListConfigResourcesRequest>(Route::Any, 1, "a list of this type")
                .await?;
        }

        let request = ListConfigResourcesRequest {
            resource_types: vec![kind as i8],
        };
        let listed = cluster
            .ask(Route::Any, &request, |it| {
                ClientError::check(it.error_code, None)
            })
            .await?;

        Ok(listed
            .config_resources
            .into_iter()
            .map(|resource| resource.resource_name)
            .collect())
    }
}

/// Sends each node the `request` for its resources. `read` finds their results in the response.
async fn ask_for_resources<Q: Request, T>(
    cluster: &Cluster,
    resources: Vec<ConfigResource>,
    request: impl Fn(&[ConfigResource]) -> Q,
    read: fn(Q::Response) -> Results<ResourceKey, T>,
) -> Results<ConfigResource, T> {
    let mut by_route: BTreeMap<Route, Vec<ConfigResource>> = BTreeMap::new();
    for resource in BTreeSet::from_iter(resources) {
        by_route
            .entry(resource.route(cluster.endpoint()))
            .or_default()
            .push(resource);
    }

    let request = &request;
    let calls = by_route.into_iter().map(|(route, resources)| async move {
        let answered = cluster
            .call(route, &request(&resources))
            .await
            .map(read)
            .map(|mut results| {
                let take = |it: &ConfigResource| {
                    Some((
                        it.clone(),
                        results.remove(&(it.kind as i8, it.name.clone()))?,
                    ))
                };

                map_of(resources.iter().filter_map(take))
            });

        results_for(resources, answered)
    });

    map_of(join_all(calls).await.into_iter().flatten())
}

fn entry(described: DescribeConfigsResourceResult) -> ConfigEntry {
    let synonyms = described.synonyms.into_iter().map(|it| ConfigSynonym {
        name: it.name,
        value: it.value,
        source: ConfigSource::from_code(it.source),
    });

    ConfigEntry {
        name: described.name,
        value: described.value,
        source: ConfigSource::from_code(described.config_source),
        is_sensitive: described.is_sensitive,
        is_read_only: described.read_only,
        synonyms: synonyms.collect(),
    }
}
