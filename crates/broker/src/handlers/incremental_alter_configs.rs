//! IncrementalAlterConfigs (API key 44): changes individual settings (KIP-339) and the levels of loggers (KIP-412).

use dohle_metadata::config_resource_type::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::incremental_alter_configs_request::AlterConfigsResource;
use dohle_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
use dohle_protocol::messages::{IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse};

use super::altered_configs::{self, AlterRequest, ResourceKey, ResourceResult};
use super::{Answer, RequestContext};
use crate::authorization::access::{Access, message};
use crate::authorization::api::{Api, Authorization};
use crate::metadata::controller_change::{ErrorResponse, Forwarded};
use crate::request::config_requests::{
    AlterConfigError, Step, change_loggers, check_broker_changes, check_entries, check_stores,
    layer_of, unknown_resource_type,
};

const DELETE: i8 = 1;

impl Api for IncrementalAlterConfigsRequest {
    fn authorize(
        &mut self,
        access: &Access,
        _: i16,
    ) -> Authorization<IncrementalAlterConfigsResponse> {
        altered_configs::authorize(self, access)
    }
}

impl Forwarded for IncrementalAlterConfigsRequest {
    fn error_response(&self) -> ErrorResponse<IncrementalAlterConfigsResponse> {
        altered_configs::error_response(self)
    }
}

impl AlterRequest for IncrementalAlterConfigsRequest {
    fn keys(&self) -> Vec<ResourceKey> {
        let key = |it: &AlterConfigsResource| (it.resource_type, it.resource_name.clone());
        self.resources.iter().map(key).collect()
    }

    fn retain(&mut self, mut keeps: impl FnMut(i8, &str) -> bool) {
        self.resources
            .retain(|it| keeps(it.resource_type, &it.resource_name));
    }

    fn add_results(response: &mut IncrementalAlterConfigsResponse, results: Vec<ResourceResult>) {
        for ((resource_type, resource_name), (error_code, error_message)) in results {
            response.responses.push(AlterConfigsResourceResponse {
                error_code,
                error_message,
                resource_type,
                resource_name,
            });
        }
    }

    fn results(response: IncrementalAlterConfigsResponse) -> Vec<ResourceResult> {
        let result = |it: AlterConfigsResourceResponse| {
            let key = (it.resource_type, it.resource_name);
            (key, (it.error_code, it.error_message))
        };

        response.responses.into_iter().map(result).collect()
    }

    /// Kafka's brokers decide about loggers themselves, and send no message.
    fn denial(resource_type: i8, error: ErrorCode) -> Option<String> {
        message(error).filter(|_| resource_type != BROKER_LOGGER)
    }
}

/// Responds when the changes are in effect on this broker, or after `request.timeout.ms`.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: IncrementalAlterConfigsRequest,
) -> Answer<IncrementalAlterConfigsResponse> {
    let check = |resource| check(context, resource, request.validate_only);
    let outcomes = altered_configs::check_each(request.keys(), &request.resources, check).await;

    altered_configs::forward(context, request, outcomes)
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
