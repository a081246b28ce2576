//! AlterConfigs and IncrementalAlterConfigs (KIP-133, KIP-339): configuration of topics, brokers, groups and
//! client metrics subscriptions.
//!
//! The configuration of a broker has already been validated by that broker, because only it knows its file. Here
//! the changes are only merged.

use std::collections::{BTreeMap, BTreeSet};

use dohle_config::{
    ClientMetricsError, ConfigOperation, change_list, is_topic_rule, list_property,
    validate_client_metrics, validate_group_configs, validate_topic_config, validate_topic_configs,
};
use dohle_metadata::ConfigResource;
use dohle_metadata::config_resource_type::{BROKER, TOPIC};
use dohle_model::TopicName;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::alter_configs_response::AlterConfigsResourceResponse as LegacyResult;
use dohle_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use dohle_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use dohle_protocol::records::metadata::{ClearElrRecord, ConfigRecord, MetadataRecord};

use crate::decision::{
    ApiError, Context, Decision, MIN_INSYNC_REPLICAS, RECORDS_MAX, Requester, TOO_MANY_RECORDS,
};
use crate::own_settings::{check_enforcement, scope_of};
use crate::topic_gate::{self, Origin};
use crate::{MirrorConfigs, readable_records, tiering};

/// The maximum length of a value in UTF-16 code units, as in Kafka.
const VALUE_LENGTH_MAX: usize = i16::MAX as usize;

const CORDONED_DIRECTORIES: &str = "cordoned.log.dirs";

/// The new value of a property, or `None` if it is removed.
pub(crate) type NewValue = (String, Option<String>);

/// A resource as named in the request, with its result.
type Outcome = (i8, String, Result<(), ApiError>);

/// Changes individual properties. Each resource has its own result.
pub(crate) fn incremental_alter_configs(
    context: &Context<'_>,
    request: &IncrementalAlterConfigsRequest,
    requester: &Requester,
) -> Decision<IncrementalAlterConfigsResponse> {
    let mut changes = Changes::default();
    let mut mirrors = MirrorConfigs::default();
    for resource in &request.resources {
        let mut operations = Vec::with_capacity(resource.configs.len());
        for config in &resource.configs {
            let Some(operation) = ConfigOperation::from_code(config.config_operation) else {
                // In Kafka this error fails the whole request.
                let names = request
                    .resources
                    .iter()
                    .map(|it| (it.resource_type, it.resource_name.clone()));
                let error = ApiError::without_message(ErrorCode::UnknownServerError);
                return Decision::unchanged(incremental(refuse_all(names, &error)));
            };

            operations.push((config.name.as_str(), operation, config.value.as_deref()));
        }

        changes.add(
            resource.resource_type,
            &resource.resource_name,
            |resource| {
                let current = context.image.overrides(resource);
                let changed = apply(resource, &current, &operations)?;
                check(
                    context,
                    resource,
                    current,
                    &changed,
                    requester,
                    Origin::of(requester),
                )?;
                mirrors.check_change(context, resource, &changed)?;
                Ok(changed)
            },
        );
    }

    let Decision { records, response } = changes.decide(context, request.validate_only);
    Decision {
        records,
        response: incremental(response),
    }
}

/// Replaces the whole configuration of each resource. Each resource has its own result.
pub(crate) fn alter_configs(
    context: &Context<'_>,
    request: &AlterConfigsRequest,
    requester: &Requester,
) -> Decision<AlterConfigsResponse> {
    let mut changes = Changes::default();
    let mut mirrors = MirrorConfigs::default();
    for resource in &request.resources {
        let wanted = || {
            resource
                .configs
                .iter()
                .map(|config| (config.name.clone(), config.value.clone()))
        };

        changes.add(
            resource.resource_type,
            &resource.resource_name,
            |resource| {
                let current = context.image.overrides(resource);
                let names: BTreeSet<String> = wanted().map(|(name, _)| name).collect();
                let set = wanted().filter(|(name, value)| {
                    is_recorded(resource, current.get(name), value.as_ref())
                });
                let gone = current
                    .keys()
                    .filter(|name| !names.contains(*name))
                    .map(|name| (name.clone(), None));

                let changed: Vec<NewValue> = set.chain(gone).collect();
                check(
                    context,
                    resource,
                    current.clone(),
                    &changed,
                    requester,
                    Origin::of(requester),
                )?;
                mirrors.check_change(context, resource, &changed)?;

                Ok(changed)
            },
        );
    }

    let Decision { records, response } = changes.decide(context, request.validate_only);

    let result = |(resource_type, resource_name, outcome): Outcome| {
        let (error_code, error_message) = ApiError::parts(outcome.err());
        LegacyResult {
            error_code,
            error_message,
            resource_type,
            resource_name,
        }
    };

    let responses = response.into_iter().map(result).collect();
    Decision {
        records,
        response: AlterConfigsResponse {
            responses,
            ..Default::default()
        },
    }
}

/// The records for a change by a mirror, with the checks of a request. It must leave `min.insync.replicas` alone.
pub(crate) fn checked_records(
    context: &Context<'_>,
    resource: &ConfigResource,
    mut values: Vec<NewValue>,
) -> Result<Vec<MetadataRecord>, ApiError> {
    let current = context.image.overrides(resource);
    values.retain(|(name, value)| current.get(name) != value.as_ref());
    check(
        context,
        resource,
        current,
        &values,
        &Requester::Node,
        Origin::Mirror,
    )?;

    let (resource_type, resource_name) = resource.type_and_name();
    let record = |(name, value)| {
        ConfigRecord {
            resource_type,
            resource_name: resource_name.clone(),
            name,
            value,
        }
        .into()
    };

    Ok(values.into_iter().map(record).collect())
}

fn incremental(outcomes: Vec<Outcome>) -> IncrementalAlterConfigsResponse {
    let result = |(resource_type, resource_name, outcome): Outcome| {
        let (error_code, error_message) = ApiError::parts(outcome.err());
        AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type,
            resource_name,
        }
    };

    IncrementalAlterConfigsResponse {
        responses: outcomes.into_iter().map(result).collect(),
        ..Default::default()
    }
}

fn refuse_all(names: impl Iterator<Item = (i8, String)>, error: &ApiError) -> Vec<Outcome> {
    names
        .map(|(resource_type, name)| (resource_type, name, Err(error.clone())))
        .collect()
}

/// The results for the resources of one request, in request order.
#[derive(Default)]
struct Changes {
    records: Vec<MetadataRecord>,
    outcomes: Vec<Outcome>,
    /// The index of each resource in `outcomes`.
    seen: BTreeMap<ConfigResource, usize>,
    twice: BTreeSet<ConfigResource>,
    records_of: BTreeMap<ConfigResource, Vec<NewValue>>,
}

impl Changes {
    fn add(
        &mut self,
        resource_type: i8,
        name: &str,
        decide: impl FnOnce(&ConfigResource) -> Result<Vec<NewValue>, ApiError>,
    ) {
        let outcome = read_resource(resource_type, name).and_then(|resource| {
            if self.seen.contains_key(&resource) {
                self.twice.insert(resource);
                return Err(duplicate());
            }

            self.seen.insert(resource.clone(), self.outcomes.len());
            let changed = decide(&resource)?;
            self.records_of.insert(resource, changed);
            Ok(())
        });

        self.outcomes
            .push((resource_type, name.to_owned(), outcome));
    }

    /// Finishes the request and returns its records and results.
    fn decide(mut self, context: &Context<'_>, validate_only: bool) -> Decision<Vec<Outcome>> {
        for resource in &self.twice {
            self.records_of.remove(resource);
            self.outcomes[self.seen[resource]].2 = Err(duplicate());
        }

        if self.records_of.values().map(Vec::len).sum::<usize>() > RECORDS_MAX {
            let names = self
                .outcomes
                .into_iter()
                .map(|(resource_type, name, _)| (resource_type, name));
            let error = ApiError::new(ErrorCode::PolicyViolation, TOO_MANY_RECORDS);
            return Decision::unchanged(refuse_all(names, &error));
        }

        if validate_only {
            self.records_of.clear();
        }

        // In request order, like the outcomes.
        let mut changed: Vec<_> = std::mem::take(&mut self.records_of).into_iter().collect();
        changed.sort_by_key(|(resource, _)| self.seen[resource]);

        for (resource, changed) in changed {
            let (resource_type, resource_name) = resource.type_and_name();
            let names: Vec<&str> = changed.iter().map(|(name, _)| name.as_str()).collect();
            tracing::info!(
                resource_type,
                resource_name,
                ?names,
                "changing configuration"
            );

            let records = changed.into_iter().map(|(name, value)| {
                MetadataRecord::from(ConfigRecord {
                    resource_type,
                    resource_name: resource_name.clone(),
                    name,
                    value,
                })
            });
            self.records.extend(records);
        }

        if context.keeps_eligible_replicas() {
            self.clear_eligible_replicas();
        }

        Decision {
            records: self.records,
            response: self.outcomes,
        }
    }

    /// Replicas are eligible with respect to an earlier `min.insync.replicas` only, so each change of it clears them.
    fn clear_eligible_replicas(&mut self) {
        let topic_of = |record: &MetadataRecord| match record {
            MetadataRecord::Config(config) if config.name == MIN_INSYNC_REPLICAS => {
                if config.resource_type == TOPIC {
                    Some(config.resource_name.clone())
                } else {
                    Some(String::new())
                }
            }
            _ => None,
        };

        let cleared: Vec<String> = self.records.iter().filter_map(topic_of).collect();
        self.records.extend(
            cleared
                .into_iter()
                .map(|topic_name| ClearElrRecord { topic_name }.into()),
        );
    }
}

/// Checks a change of `min.insync.replicas`. All brokers must have the same default, because it determines which
/// replicas are eligible for leadership.
fn check_min_isr(resource: &ConfigResource, value: Option<&str>) -> Result<(), ApiError> {
    let refuse = |message: String| Err(ApiError::new(ErrorCode::InvalidConfig, message));

    match (resource, value) {
        (ConfigResource::Broker(Some(_)), _) => refuse(format!(
            "Broker-level {MIN_INSYNC_REPLICAS} cannot be altered while ELR is enabled."
        )),
        (ConfigResource::Broker(None), None) => refuse(format!(
            "Cluster-level {MIN_INSYNC_REPLICAS} cannot be removed while ELR is enabled."
        )),
        _ => Ok(()),
    }
}

/// Checks a change of the cordoned directories that a client sends to the controller itself. Only the broker knows its
/// directories, so new ones must be named to a broker.
fn check_cordoned(before: Option<&String>, after: &str) -> Result<(), ApiError> {
    let directories = |list: &str| {
        list.split(',')
            .map(|entry| entry.trim().to_owned())
            .collect::<BTreeSet<_>>()
    };

    let before = before.map(|list| directories(list)).unwrap_or_default();
    if after.trim().is_empty() || directories(after).is_subset(&before) {
        return Ok(());
    }

    let message = format!(
        "When updating {CORDONED_DIRECTORIES} via controllers,  the new value must be a subset of the current \
         configuration value."
    );
    Err(ApiError::new(ErrorCode::InvalidConfig, message))
}

fn duplicate() -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, "Duplicate resource.")
}

fn read_resource(resource_type: i8, name: &str) -> Result<ConfigResource, ApiError> {
    ConfigResource::from_type_and_name(resource_type, name).ok_or_else(|| {
        match (resource_type, name.parse::<i32>()) {
            (BROKER, Ok(_)) => {
                ApiError::new(ErrorCode::InvalidRequest, "Invalid negative broker ID.")
            }
            (BROKER, Err(_)) => ApiError::new(
                ErrorCode::InvalidRequest,
                "Unable to parse broker name as a base 10 number.",
            ),
            _ => ApiError::new(
                ErrorCode::UnsupportedVersion,
                format!("Unknown resource type {resource_type}."),
            ),
        }
    })
}

/// Whether a change is recorded. As in Kafka, broker configuration is recorded even if it is unchanged: this makes
/// brokers reload the files that it refers to. So is a value of a group, which is then no longer the copy of a mirror.
fn is_recorded(resource: &ConfigResource, before: Option<&String>, after: Option<&String>) -> bool {
    match resource {
        ConfigResource::Broker(_) => true,
        ConfigResource::Group(_) => before.is_some() || after.is_some(),
        _ => before != after,
    }
}

/// Applies the operations one by one, each to the currently stored value.
fn apply(
    resource: &ConfigResource,
    current: &BTreeMap<String, String>,
    operations: &[(&str, ConfigOperation, Option<&str>)],
) -> Result<Vec<NewValue>, ApiError> {
    let mut changed = Vec::new();
    for (name, operation, value) in operations.iter().copied() {
        let before = current.get(name);
        let after = match operation {
            ConfigOperation::Set => value.map(str::to_owned),
            ConfigOperation::Delete => None,
            ConfigOperation::Append | ConfigOperation::Subtract => {
                let property = list_property(scope_of(resource), name).ok_or_else(|| {
                    let operation = operation.name();
                    let message =
                        format!("Can't {operation} to key {name} because its type is not LIST.");
                    ApiError::new(ErrorCode::InvalidConfig, message)
                })?;

                Some(change_list(
                    property,
                    before.map(String::as_str),
                    operation,
                    value.unwrap_or_default(),
                ))
            }
        };

        if is_recorded(resource, before, after.as_ref()) {
            changed.push((name.to_owned(), after));
        }
    }

    Ok(changed)
}

/// Validates the resulting configuration of a resource, and then checks whether the resource
/// exists. This is Kafka's order.
fn check(
    context: &Context<'_>,
    resource: &ConfigResource,
    current: BTreeMap<String, String>,
    changed: &[NewValue],
    requester: &Requester,
    origin: Origin,
) -> Result<(), ApiError> {
    let mut all = current.clone();

    // Kafka 3.9 has stored settings that later releases refuse. They have no effect, and must not block other changes.
    if matches!(resource, ConfigResource::Topic(_)) {
        all.retain(|name, value| validate_topic_config(name, Some(value)).is_ok());
    }

    for (name, value) in changed {
        if name == MIN_INSYNC_REPLICAS && context.keeps_eligible_replicas() {
            check_min_isr(resource, value.as_deref())?;
        }

        if name == CORDONED_DIRECTORIES && value.is_some() && !context.can_cordon_directories() {
            return Err(ApiError::new(
                ErrorCode::InvalidConfig,
                format!(
                    "{CORDONED_DIRECTORIES} cannot be set before metadata.version is 4.3-IV0 or higher."
                ),
            ));
        }

        if name == CORDONED_DIRECTORIES
            && requester.is_unchecked()
            && let Some(value) = value
        {
            check_cordoned(all.get(name), value)?;
        }

        if let Some(value) = value {
            readable_records::check_setting(context, scope_of(resource), name, value)?;
            if matches!(resource, ConfigResource::Group(_)) {
                crate::controller_registration::check_group_settings(context)?;
            }
        }

        match value {
            Some(value) if value.encode_utf16().count() > VALUE_LENGTH_MAX => {
                let message = format!(
                    "The configuration value cannot be added because it exceeds the maximum value size of \
                     {VALUE_LENGTH_MAX} bytes."
                );
                return Err(ApiError::new(ErrorCode::InvalidConfig, message));
            }
            Some(value) => {
                all.insert(name.clone(), value.clone());
            }
            None => {
                all.remove(name);
            }
        }
    }

    let invalid = |message: String| ApiError::new(ErrorCode::InvalidConfig, message);
    let sets_topic_rule = changed
        .iter()
        .any(|(name, value)| is_topic_rule(name) && value.is_some());

    match resource {
        ConfigResource::Topic(name) => {
            check_topic_name(name)?;

            let set = all
                .iter()
                .map(|(name, value)| (name.clone(), Some(value.clone())))
                .collect();
            validate_topic_configs(&context.config.topic_defaults, &set)
                .map_err(|error| invalid(error.to_string()))?;
            tiering::check_topic(context, name, &all)?;

            let Some(topic) = context.image.topic(name) else {
                let message = format!("The topic '{name}' does not exist.");
                return Err(ApiError::new(ErrorCode::UnknownTopicOrPartition, message));
            };

            let before = topic_gate::state_of(topic, &current);
            let after = topic_gate::state_of(topic, &all);
            topic_gate::check(context.config, origin, name, Some(&before), Some(&after))
        }
        // A client may have asked the controller itself, and its file may have other rules than the broker's.
        ConfigResource::Broker(None) => {
            if sets_topic_rule {
                check_enforcement(context.image, context.voters)
                    .map_err(|error| invalid(error.to_string()))?;
            }

            context
                .config
                .check_dynamic_topic_rules(&all)
                .map_err(|error| invalid(error.to_string()))
        }
        ConfigResource::Broker(Some(_)) if sets_topic_rule => Err(invalid(
            "Rules for topics can be set only at default cluster level, without a broker id."
                .to_owned(),
        )),
        ConfigResource::Broker(Some(id)) => {
            let is_controller =
                *id == context.config.node_id || context.image.controller(id.0).is_some();
            if is_controller || context.image.broker(*id).is_some() {
                return Ok(());
            }

            Err(ApiError::new(
                ErrorCode::BrokerIdNotRegistered,
                format!("No node with id {id} found."),
            ))
        }
        ConfigResource::ClientMetrics(name) => {
            validate_client_metrics(name, &all).map_err(|refusal| match refusal {
                ClientMetricsError::Request(message) => {
                    ApiError::new(ErrorCode::InvalidRequest, message)
                }
                ClientMetricsError::Config(message) => invalid(message),
            })
        }
        ConfigResource::Group(name) if name.is_empty() => Err(ApiError::new(
            ErrorCode::InvalidRequest,
            "Default group resources are not allowed.",
        )),
        ConfigResource::Group(_) => {
            validate_group_configs(context.config, &all).map_err(|error| invalid(error.to_string()))
        }
    }
}

fn check_topic_name(name: &TopicName) -> Result<(), ApiError> {
    if name.as_str().is_empty() {
        return Err(ApiError::new(
            ErrorCode::InvalidRequest,
            "Default topic resources are not allowed.",
        ));
    }

    name.validate()
        .map_err(|error| ApiError::new(ErrorCode::InvalidTopicException, error.to_string()))
}
