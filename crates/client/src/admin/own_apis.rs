//! Sends Dohle's own requests to all brokers.
//!
//! Apache Kafka and earlier releases of Dohle lack these APIs. Their brokers get no request, and count as unanswered
//! with [`ClientError::Unsupported`].

use std::time::Duration;

use dohle_protocol::Request;
use futures_util::future::join_all;

use super::Admin;
use crate::cluster::Route;
use crate::errors::ClientError;

/// The brokers that are alive and have not answered, each with the error, ordered by id.
pub type UnansweredBrokers = Vec<(i32, ClientError)>;

impl Admin {
    /// Asks each broker once, and returns the responses by broker. Fails if the brokers cannot be listed, if one of
    /// them denies the request, or if none answers it.
    pub(super) async fn ask_all_brokers<Q: Request>(
        &self,
        operation: &'static str,
        request: &Q,
        error_code: fn(&Q::Response) -> i16,
    ) -> Result<(Vec<(i32, Q::Response)>, UnansweredBrokers), ClientError> {
        let brokers = self.list_node_ids().await?;
        let cluster = &self.cluster.without_retries().operation(operation);

        let calls = brokers
            .into_iter()
            .map(|id| async move { (id, cluster.call(Route::Node(id), request).await) });
        let mut responses = Vec::new();
        let mut unanswered = Vec::new();
        for (id, response) in join_all(calls).await {
            match response.and_then(|response| {
                ClientError::check(error_code(&response), None).map(|()| response)
            }) {
                Ok(response) => responses.push((id, response)),
                Err(error) if error.is_authorization_failure() => return Err(error),
                Err(error) => unanswered.push((id, error)),
            }
        }

        match unanswered.first() {
            Some((_, error)) if responses.is_empty() => Err(error.clone()),
            _ => Ok((responses, unanswered)),
        }
    }
}

/// The time in a field of a response. A negative one stands for none.
pub(super) fn time_in(milliseconds: i64) -> Option<Duration> {
    u64::try_from(milliseconds).ok().map(Duration::from_millis)
}
