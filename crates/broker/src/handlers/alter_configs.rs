//! AlterConfigs (API key 33): replaces all settings of a resource (KIP-133).

use dohle_metadata::config_resource_type::{BROKER, CLIENT_METRICS, GROUP, TOPIC};
use dohle_protocol::messages::alter_configs_request::AlterConfigsResource;
use dohle_protocol::messages::alter_configs_response::AlterConfigsResourceResponse;
use dohle_protocol::messages::{AlterConfigsRequest, AlterConfigsResponse};

use super::altered_configs::{self, AlterRequest, ResourceKey, ResourceResult};
use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::metadata::controller_change::{ErrorResponse, Forwarded};
use crate::request::config_requests::{
    AlterConfigError, Step, check_broker_settings, check_entries, check_stores, layer_of,
    unknown_resource_type,
};

impl Api for AlterConfigsRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<AlterConfigsResponse> {
        altered_configs::authorize(self, access)
    }
}

impl Forwarded for AlterConfigsRequest {
    fn error_response(&self) -> ErrorResponse<AlterConfigsResponse> {
        altered_configs::error_response(self)
    }
}

impl AlterRequest for AlterConfigsRequest {
    fn keys(&self) -> Vec<ResourceKey> {
        let key = |it: &AlterConfigsResource| (it.resource_type, it.resource_name.clone());
        self.resources.iter().map(key).collect()
    }

    fn retain(&mut self, mut keeps: impl FnMut(i8, &str) -> bool) {
        self.resources
            .retain(|it| keeps(it.resource_type, &it.resource_name));
    }

    fn add_results(response: &mut AlterConfigsResponse, results: Vec<ResourceResult>) {
        for ((resource_type, resource_name), (error_code, error_message)) in results {
            response.responses.push(AlterConfigsResourceResponse {
                error_code,
                error_message,
                resource_type,
                resource_name,
            });
        }
    }

    fn results(response: AlterConfigsResponse) -> Vec<ResourceResult> {
        let result = |it: AlterConfigsResourceResponse| {
            let key = (it.resource_type, it.resource_name);
            (key, (it.error_code, it.error_message))
        };

        response.responses.into_iter().map(result).collect()
    }
}

/// Responds when the changes are in effect on this broker, or after `request.timeout.ms`.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: AlterConfigsRequest,
) -> Answer<AlterConfigsResponse> {
    let check = |resource| check(context, resource);
    let outcomes = altered_configs::check_each(request.keys(), &request.resources, check).await;

    altered_configs::forward(context, request, outcomes)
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
