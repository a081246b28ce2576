//! DescribeConfigs (API key 32): the settings of topics, of this broker and its loggers, of groups and of client
//! metrics subscriptions, with their sources (KIP-133, KIP-226, KIP-412, KIP-569, KIP-714, KIP-848).

use std::collections::BTreeSet;

use bytes::Bytes;
use dohle_config::{
    ConfigSource, ConfigSynonym, ConfigType, DescribedConfig, ServerConfig, describe_broker,
    describe_broker_default, describe_client_metrics, describe_group, describe_topic,
};
use dohle_metadata::Image;
use dohle_metadata::config_resource_type::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};
use dohle_metadata::dohle_state::BALANCE_RUN_BROKER_ID;
use dohle_model::{BrokerId, TopicName};
use dohle_network::{Outcome, Response};
use dohle_protocol::messages::describe_configs_request::DescribeConfigsResource;
use dohle_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use dohle_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use dohle_protocol::{ApiKey, ErrorCode};
use dohle_security::Operation;

use super::{Answer, INVALID_REQUEST, NotHandled, RequestContext};
use crate::authorization::access::{Access, message};
use crate::authorization::api::{Api, Authorization};
use crate::process::loggers::Loggers;
use crate::request::response::response_writer;

const FIRST_FLEXIBLE_VERSION: i16 = 4;

impl Api for DescribeConfigsRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<DescribeConfigsResponse> {
        let error_of = |resource: &DescribeConfigsResource| match resource.resource_type {
            TOPIC if !access.topic(Operation::DescribeConfigs, &resource.resource_name) => {
                Some(ErrorCode::TopicAuthorizationFailed)
            }
            GROUP if !access.group(Operation::DescribeConfigs, &resource.resource_name) => {
                Some(ErrorCode::GroupAuthorizationFailed)
            }
            TOPIC | GROUP => None,
            _ => (!access.cluster(Operation::DescribeConfigs))
                .then_some(ErrorCode::ClusterAuthorizationFailed),
        };

        let mut refused = Vec::new();
        self.resources.retain(|resource| {
            let Some(error) = error_of(resource) else {
                return true;
            };

            refused.push(DescribeConfigsResult {
                error_code: error.code(),
                error_message: message(error),
                resource_type: resource.resource_type,
                resource_name: resource.resource_name.clone(),
                ..Default::default()
            });
            false
        });

        Authorization::partial(move |response: &mut DescribeConfigsResponse| {
            response.results.extend(refused)
        })
    }
}

/// The reason why a resource is not described.
type DescribeConfigError = (ErrorCode, String);

/// The settings that a node can describe.
pub(crate) struct ConfigSources<'a> {
    pub(crate) node_id: BrokerId,
    /// The settings in effect on the node.
    pub(crate) config: &'a ServerConfig,
    pub(crate) image: &'a Image,
    pub(crate) loggers: &'a dyn Loggers,
}

/// Responds with the settings in effect on this broker. Each result is encoded before the next is made, because the
/// settings of all topics take three times as much memory as their encoding.
pub(crate) fn handle(context: &RequestContext<'_>, body: &Bytes) -> Result<Outcome, NotHandled> {
    const KEY: ApiKey = ApiKey::DescribeConfigs;

    let mut request: DescribeConfigsRequest = super::decode(context, body)?;

    let mut refused = DescribeConfigsResponse::default();
    match context.authorize(&mut request) {
        Authorization::Allowed => {}
        Authorization::Partial(complete) => complete(&mut refused),
        Authorization::Denied(response) => {
            return Ok(super::finish(context, KEY, Answer::Now(response)));
        }
    }

    let delay = context.meter.throttle(&mut refused);

    let broker = context.broker;
    let version = context.header.api_version;
    let config = &broker.effective.load();
    let loggers = &*broker.loggers;
    let node = ConfigSources {
        node_id: broker.node_id,
        config,
        image: &context.image,
        loggers,
    };

    let is_flexible = version >= FIRST_FLEXIBLE_VERSION;
    let mut writer = response_writer(KEY, version, context.header.correlation_id);
    writer.int32(refused.throttle_time_ms);
    writer.array_length(request.resources.len() + refused.results.len(), is_flexible);

    for result in results(&node, request).chain(refused.results) {
        broker.request_errors.count(KEY, result.error_code);
        result.encode(&mut writer, version);
    }

    if is_flexible {
        // The response has no tagged fields.
        writer.unsigned_varint(0);
    }

    Ok(Outcome::Now(
        Response::from_writer(writer).with_throttle(delay),
    ))
}

/// Returns the whole response.
pub(crate) fn respond(
    node: &ConfigSources<'_>,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    DescribeConfigsResponse {
        results: results(node, request).collect(),
        ..DescribeConfigsResponse::default()
    }
}

/// Returns a separate result for each resource. If any resource type is unknown, all resources are rejected.
fn results(
    node: &ConfigSources<'_>,
    request: DescribeConfigsRequest,
) -> impl Iterator<Item = DescribeConfigsResult> {
    let synonyms = request.include_synonyms;
    let documentation = request.include_documentation;
    let is_known = |it: &DescribeConfigsResource| {
        matches!(
            it.resource_type,
            TOPIC | BROKER | BROKER_LOGGER | CLIENT_METRICS | GROUP
        )
    };
    let all_are_known = request.resources.iter().all(is_known);
    let mut room = node
        .config
        .memory_budget()
        .map(|budget| ResponseRoom::new(budget.described_configs_bytes));

    request.resources.into_iter().map(move |resource| {
        let settings = || describe(node, &resource, synonyms, documentation);
        let described = match (all_are_known, &mut room) {
            (true, Some(room)) => room.describe(node.image, &resource, settings),
            (true, None) => settings(),
            (false, _) => Err(invalid(INVALID_REQUEST.to_owned())),
        };

        let (described, (error, error_message)) = match described {
            Ok(described) => (described, (ErrorCode::None, String::new())),
            Err(error) => (Vec::new(), error),
        };

        DescribeConfigsResult {
            error_code: error.code(),
            error_message: Some(error_message),
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
            configs: described.into_iter().map(entry).collect(),
        }
    })
}

/// What one response may still hold on a node with limited memory. Each topic always fits once, because topics have a
/// budget of their own. Nothing else bounds the rest: a request may repeat a resource, and any name of a group has
/// settings.
struct ResponseRoom {
    left_bytes: usize,
    described_topics: BTreeSet<String>,
}

impl ResponseRoom {
    fn new(left_bytes: usize) -> Self {
        Self {
            left_bytes,
            described_topics: BTreeSet::new(),
        }
    }

    /// Returns the settings of a resource if there is room for them.
    fn describe(
        &mut self,
        image: &Image,
        resource: &DescribeConfigsResource,
        settings: impl FnOnce() -> Result<Vec<DescribedConfig>, DescribeConfigError>,
    ) -> Result<Vec<DescribedConfig>, DescribeConfigError> {
        let name = &resource.resource_name;
        if resource.resource_type == TOPIC
            && (image.topic(name).is_none() || self.described_topics.insert(name.clone()))
        {
            return settings();
        }

        if self.left_bytes == 0 {
            return Err(invalid(
                "Too many resources in one request for memory.limit.bytes".to_owned(),
            ));
        }

        let settings = settings()?;
        self.left_bytes = self
            .left_bytes
            .saturating_sub(settings.iter().map(size_bytes).sum());

        Ok(settings)
    }
}

/// Estimates the memory that a setting takes in a response.
fn size_bytes(setting: &DescribedConfig) -> usize {
    let pair = |name: &str, value: Option<&str>| {
        size_of::<DescribeConfigsResourceResult>() + name.len() + value.map_or(0, str::len)
    };
    let synonyms: usize = setting
        .synonyms
        .iter()
        .map(|it| pair(&it.name, it.value.as_deref()))
        .sum();

    pair(&setting.name, setting.value.as_deref())
        + synonyms
        + setting.documentation.map_or(0, str::len)
}

fn describe(
    node: &ConfigSources<'_>,
    resource: &DescribeConfigsResource,
    synonyms: bool,
    documentation: bool,
) -> Result<Vec<DescribedConfig>, DescribeConfigError> {
    let ConfigSources {
        node_id: own,
        config,
        image,
        loggers,
    } = *node;

    let name = resource.resource_name.as_str();
    let keys = wanted(resource.configuration_keys.as_deref());

    match resource.resource_type {
        TOPIC => {
            let name = TopicName::from(name);
            name.validate()
                .map_err(|error| (ErrorCode::InvalidTopicException, error.to_string()))?;

            if image.topic(&name).is_none() {
                return Err((ErrorCode::UnknownTopicOrPartition, String::new()));
            }

            Ok(describe_topic(
                config,
                &image.topic_overrides(&name),
                keys,
                synonyms,
                documentation,
            ))
        }
        BROKER if name.is_empty() => Ok(describe_broker_default(
            config,
            keys,
            synonyms,
            documentation,
        )),
        BROKER => {
            // The console reads the run of automatic balancing from any broker.
            let run = (broker_id(name)? == BALANCE_RUN_BROKER_ID.0)
                .then(|| image.balance_run().to_settings());
            if let Some(stored) = run.filter(|settings| !settings.is_empty()) {
                let wanted = stored
                    .into_iter()
                    .filter(|(name, _)| keys.is_none_or(|keys| keys.contains(name)));
                let fixed = |(name, value)| DescribedConfig {
                    read_only: true,
                    ..bare(name, value, ConfigSource::DynamicBroker)
                };
                return Ok(wanted.map(fixed).collect());
            }

            if broker_id(name)? != own.0 {
                return Err(invalid(format!(
                    "Unexpected broker id, expected {own} or empty string, but received {name}"
                )));
            }

            Ok(describe_broker(config, keys, synonyms, documentation))
        }
        BROKER_LOGGER if name.is_empty() => Err(invalid("Broker id must not be empty".to_owned())),
        BROKER_LOGGER => {
            if broker_id(name)? != own.0 {
                return Err(invalid(format!(
                    "Unexpected broker id, expected {own} but received {name}"
                )));
            }

            Ok(describe_loggers(loggers, keys))
        }
        CLIENT_METRICS if name.is_empty() => Err(invalid(
            "Client metrics subscription name must not be empty".to_owned(),
        )),
        CLIENT_METRICS => Ok(describe_client_metrics(
            &image.client_metrics(name),
            keys,
            synonyms,
            documentation,
        )),
        GROUP if name.is_empty() => Err(invalid("Group name must not be empty".to_owned())),
        GROUP => Ok(describe_group(
            config,
            &image.group_overrides(name),
            keys,
            synonyms,
            documentation,
        )),
        _ => Err(invalid(INVALID_REQUEST.to_owned())),
    }
}

fn broker_id(name: &str) -> Result<i32, DescribeConfigError> {
    name.parse()
        .map_err(|_| invalid(format!("Broker id must be an integer, but it is: {name}")))
}

/// Returns the level of each logger. As in Kafka, there are no further details, even if they are requested.
fn describe_loggers(loggers: &dyn Loggers, keys: Option<&[String]>) -> Vec<DescribedConfig> {
    let levels = loggers.levels().into_iter();
    let wanted = levels.filter(|(name, _)| keys.is_none_or(|keys| keys.contains(name)));
    wanted
        .map(|(name, level)| bare(name, level.name().to_owned(), ConfigSource::BrokerLogger))
        .collect()
}

/// A setting that is no property, and so has neither a type nor documentation.
fn bare(name: String, value: String, source: ConfigSource) -> DescribedConfig {
    DescribedConfig {
        name,
        value: Some(value),
        read_only: false,
        is_default: false,
        source,
        is_sensitive: false,
        synonyms: Vec::new(),
        config_type: ConfigType::Unknown,
        documentation: Some(""),
    }
}

/// Returns the requested settings, or `None` for all. An empty list also means all.
fn wanted(keys: Option<&[String]>) -> Option<&[String]> {
    keys.filter(|keys| !keys.is_empty())
}

fn invalid(message: String) -> DescribeConfigError {
    (ErrorCode::InvalidRequest, message)
}

fn entry(described: DescribedConfig) -> DescribeConfigsResourceResult {
    let synonym = |layer: ConfigSynonym| DescribeConfigsSynonym {
        name: layer.name,
        value: layer.value,
        source: layer.source.code(),
    };

    DescribeConfigsResourceResult {
        name: described.name,
        value: described.value,
        read_only: described.read_only,
        config_source: described.source.code(),
        is_sensitive: described.is_sensitive,
        synonyms: described.synonyms.into_iter().map(synonym).collect(),
        config_type: described.config_type.code(),
        documentation: described.documentation.map(str::to_owned),
    }
}
