//! PushTelemetry (API key 72): accepts the metrics of a client for the collector (KIP-714).

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{PushTelemetryRequest, PushTelemetryResponse};

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};

impl Api for PushTelemetryRequest {
    fn authorize(&mut self, _: &Access, _: i16) -> Authorization<PushTelemetryResponse> {
        Authorization::Allowed
    }
}

/// Responds once the metrics are queued. This happens in the first stage, because a client that closes may not wait for
/// the response to its last push.
pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: PushTelemetryRequest,
) -> Answer<PushTelemetryResponse> {
    let RequestContext {
        broker,
        connection,
        header,
        meter,
        ..
    } = context;

    let pushed = broker.telemetry.serve(
        connection,
        header,
        meter.clone(),
        move |telemetry, client| telemetry.push(client, &request),
    );

    let error_code = pushed.await.err().unwrap_or(ErrorCode::None).code();
    Answer::Now(PushTelemetryResponse {
        error_code,
        ..Default::default()
    })
}
