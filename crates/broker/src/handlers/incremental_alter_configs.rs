//! IncrementalAlterConfigs (API key 44): changes individual settings (KIP-339) and the levels of loggers (KIP-412).

use std::sync::Arc;

use dohle_metadata::config_resource_type::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};
use dohle_protocol::messages::incremental_alter_configs_request::AlterConfigsResource;
use dohle_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use dohle_protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};

use super::{Answer, RequestContext};
use crate::authorization::access::{Access, message};
use crate::authorization::api::{Api, Authorization};
use crate::metadata::controller_change::{ErrorResponse, Forwarded, error_fields};
use crate::request::config_requests::{
    AlterConfigError, ControllerResults, Step, authorization_error, change_loggers,
    check_broker_changes, check_entries, check_stores, layer_of, preprocess, results,
    unknown_resource_type,
};

impl Api for IncrementalAlterConfigsRequest {
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<IncrementalAlterConfigsResponse> {
        let mut refused = Vec::new();
        self.resources.retain(|resource| {
            let error =
                authorization_error(access, resource.resource_type, &resource.resource_name);
            let Some(error) = error else {
                return true;
            };

            // As in Kafka, whose brokers decide about loggers themselves.
            let error_message = if resource.resource_type == BROKER_LOGGER {
                None
            } else {
                message(error)
            };
            refused.push(AlterConfigsResourceResponse {
                error_code: error.code(),
                error_message,
                resource_type: resource.resource_type,
                resource_name: resource.resource_name.clone(),
            });
            false
        });

        Authorization::partial(move |response: &mut IncrementalAlterConfigsResponse| {
            response.responses.extend(refused)
        })
    }
}

impl Forwarded for IncrementalAlterConfigsRequest {
    fn error_response(&self) -> ErrorResponse<IncrementalAlterConfigsResponse> {
        let resources: Vec<_> = self
            .resources
            .iter()
            .map(|it| (it.resource_type, it.resource_name.clone()))
            .collect();

        Box::new(move |error| {
            let (error_code, error_message) = error_fields(error);
            let result = |(resource_type, resource_name)| AlterConfigsResourceResponse {
                error_code,
                error_message: error_message.clone(),
                resource_type,
                resource_name,
            };

            let responses = resources.into_iter().map(result).collect();
            IncrementalAlterConfigsResponse {
                responses,
                ..Default::default()
            }
        })
    }
}

const DELETE: i8 = 1;

/// Responds when the changes are in effect on this broker, or after `request.timeout.ms`.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: IncrementalAlterConfigsRequest,
) -> Answer<IncrementalAlterConfigsResponse> {
    let IncrementalAlterConfigsRequest {
        resources,
        validate_only,
    } = request;
    let key = |it: &AlterConfigsResource| (it.resource_type, it.resource_name.clone());

    let outcomes = preprocess(
        &resources,
        |it| (it.resource_type, &it.resource_name),
        |resource| check(context, resource, validate_only),
    )
    .await;

    let keys: Vec<_> = resources.iter().map(key).collect();
    let left = resources
        .into_iter()
        .zip(&outcomes)
        .filter(|(_, outcome)| **outcome == Ok(Step::Forward));
    let left: Vec<_> = left.map(|(resource, _)| resource).collect();
    if left.is_empty() {
        return Answer::Now(answer(keys, outcomes, &ControllerResults::new()));
    }

    let broker = Arc::clone(context.broker);
    let client = context.client();
    Answer::Later(Box::pin(async move {
        let left_keys: Vec<_> = left.iter().map(key).collect();
        let change = IncrementalAlterConfigsRequest {
            resources: left,
            validate_only,
        };

        let decided: ControllerResults = match broker.forwarder.after_change(change, client).await {
            Ok(response) => response
                .responses
                .into_iter()
                .map(|it| {
                    (
                        (it.resource_type, it.resource_name),
                        (it.error_code, it.error_message),
                    )
                })
                .collect(),
            Err(error) => left_keys
                .into_iter()
                .map(|key| (key, error_fields(&error)))
                .collect(),
        };

        answer(keys, outcomes, &decided)
    }))
}

/// Validates a resource on this broker. The levels of loggers are changed here, and the rest is left to the controller.
async fn check(
    context: &RequestContext<'_>,
    resource: &AlterConfigsResource,
    validate_only: bool,
) -> Result<Step, AlterConfigError> {
    let changes = &resource.configs;
    let has_no_value = changes
        .iter()
        .filter(|it| it.config_operation != DELETE && it.value.is_none());
    check_entries(
        changes.iter().map(|it| it.name.as_str()),
        has_no_value.map(|it| it.name.as_str()),
    )?;

    let broker = context.broker;
    let name = resource.resource_name.as_str();

    match resource.resource_type {
        BROKER_LOGGER => {
            change_loggers(
                &*broker.loggers,
                broker.node_id,
                name,
                changes,
                validate_only,
            )?;

            Ok(Step::Done)
        }
        BROKER => {
            let layer = layer_of(broker.node_id, name)?;
            let changed =
                check_broker_changes(&broker.effective.load(), &context.image, layer, changes)?;
            check_stores(broker, layer, changed).await?;
            Ok(Step::Forward)
        }
        TOPIC | CLIENT_METRICS | GROUP => Ok(Step::Forward),
        other => Err(unknown_resource_type(other)),
    }
}

/// Returns one result per resource, from the controller or from this broker.
fn answer(
    keys: Vec<(i8, String)>,
    outcomes: Vec<Result<Step, AlterConfigError>>,
    decided: &ControllerResults,
) -> IncrementalAlterConfigsResponse {
    let responses = results(keys, outcomes, decided).map(|(resource, error)| {
        let (resource_type, resource_name) = resource;
        let (error_code, error_message) = error;
        AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type,
            resource_name,
        }
    });

    IncrementalAlterConfigsResponse {
        responses: responses.collect(),
        ..Default::default()
    }
}
