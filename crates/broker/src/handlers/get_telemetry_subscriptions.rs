//! GetTelemetrySubscriptions (API key 71): tells a client which of its metrics to push, and how often (KIP-714).

use dohle_protocol::messages::{
    GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse,
};

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for GetTelemetrySubscriptionsRequest {
    fn authorize(
        &mut self,
        _: &Access,
        _: i16,
    ) -> Authorization<GetTelemetrySubscriptionsResponse> {
        Authorization::Allowed
    }
}

/// Responds with the union of the subscriptions that match the client.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: GetTelemetrySubscriptionsRequest,
) -> Answer<GetTelemetrySubscriptionsResponse> {
    let RequestContext {
        broker,
        connection,
        header,
        meter,
        ..
    } = context;

    let response = broker.telemetry.serve(
        connection,
        header,
        meter.clone(),
        move |telemetry, client| telemetry.subscription(client, request.client_instance_id),
    );

    Answer::Now(
        response
            .await
            .unwrap_or_else(|error| GetTelemetrySubscriptionsResponse {
                error_code: error.code(),
                ..Default::default()
            }),
    )
}
