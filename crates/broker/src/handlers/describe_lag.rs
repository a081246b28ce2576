//! DescribeLag (API key 10002, ours): tells the coordinators on other brokers how far consumer groups are behind.

use std::sync::Arc;

use dohle_protocol::messages::{DescribeLagRequest, DescribeLagResponse};
use dohle_security::Operation;

use super::{Answer, RequestContext};
use crate::authorization::access::Access;
use crate::authorization::api::{Api, Authorization};
use crate::coordination::lag;

impl Api for DescribeLagRequest {
    fn authorize(&mut self, access: &Access, _: i16) -> Authorization<DescribeLagResponse> {
        Authorization::all_or_nothing(
            access.cluster(Operation::ClusterAction),
            DescribeLagResponse::default,
        )
    }
}

pub(crate) async fn handle(
    context: &RequestContext<'_>,
    request: DescribeLagRequest,
) -> Answer<DescribeLagResponse> {
    let replicas = Arc::clone(&context.broker.replicas);
    Answer::Later(Box::pin(
        async move { lag::describe(&replicas, &request).await },
    ))
}
