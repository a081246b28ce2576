//! AlterConfigs (API key 33): replaces all settings of a resource (KIP-133).

use std::sync::Arc;

use dohle_metadata::config_resource_type::{BROKER, CLIENT_METRICS, GROUP, TOPIC};
use dohle_protocol::messages::alter_configs_request::AlterConfigsResource;
use dohle_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use dohle_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};

use super::{Answer, RequestContext};
use crate::authorization::access::{Access, message};
use crate::authorization::api::{Api, Authorization};
use crate::metadata::controller_change::{ErrorResponse, Forwarded, error_fields};
use crate::request::config_requests::{
    AlterConfigError, ControllerResults, Step, authorization_error, check_broker_settings,
    check_entries, check_stores, layer_of, preprocess, results, unknown_resource_type,
};

impl Api for AlterConfigsRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<AlterConfigsResponse> {
        let mut refused = Vec::new();
        self.resources.retain(|resource| {
            let error =
                authorization_error(access, resource.resource_type, &resource.resource_name);
            let Some(error) = error else {
                return true;
            };

            refused.push(AlterConfigsResourceResponse {
                error_code: error.code(),
                error_message: message(error),
                resource_type: resource.resource_type,
                resource_name: resource.resource_name.clone(),
            });
            false
        });

        Authorization::partial(move |response: &mut AlterConfigsResponse| {
            response.responses.extend(refused)
        })
    }
}

impl Forwarded for AlterConfigsRequest {
    fn error_response(&self) -> ErrorResponse<AlterConfigsResponse> {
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

            AlterConfigsResponse {
                responses: resources.into_iter().map(result).collect(),
                ..Default::default()
            }
        })
    }
}

/// Responds when the changes are in effect on this broker, or after `request.timeout.ms`.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: AlterConfigsRequest,
) -> Answer<AlterConfigsResponse> {
    let AlterConfigsRequest {
        resources,
        validate_only,
    } = request;
    let key = |it: &AlterConfigsResource| (it.resource_type, it.resource_name.clone());

    let outcomes = preprocess(
        &resources,
        |it| (it.resource_type, &it.resource_name),
        |resource| check(context, resource),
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
        let change = AlterConfigsRequest {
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

/// Validates a resource on this broker, before it goes to the controller.
async fn check(
    context: &RequestContext<'_>,
    resource: &AlterConfigsResource,
) -> Result<Step, AlterConfigError> {
    let configs = &resource.configs;
    let has_no_value = configs
        .iter()
        .filter(|it| it.value.is_none())
        .map(|it| it.name.as_str());
    check_entries(configs.iter().map(|it| it.name.as_str()), has_no_value)?;

    match resource.resource_type {
        BROKER => {
            let layer = layer_of(context.broker.node_id, &resource.resource_name)?;
            let settings = configs
                .iter()
                .filter_map(|it| Some((it.name.clone(), it.value.clone()?)))
                .collect();
            let changed = check_broker_settings(
                &context.broker.effective.load(),
                &context.image,
                layer,
                &settings,
            )?;

            check_stores(context.broker, layer, changed).await?;
            Ok(Step::Forward)
        }
        TOPIC | CLIENT_METRICS | GROUP => Ok(Step::Forward),
        // This request cannot change the levels of loggers.
        other => Err(unknown_resource_type(other)),
    }
}

fn answer(
    keys: Vec<(i8, String)>,
    outcomes: Vec<Result<Step, AlterConfigError>>,
    decided: &ControllerResults,
) -> AlterConfigsResponse {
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

    AlterConfigsResponse {
        responses: responses.collect(),
        ..Default::default()
    }
}
