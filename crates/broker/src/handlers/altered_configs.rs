//! What AlterConfigs and IncrementalAlterConfigs have in common: each resource is authorized, checked by this broker,
//! and then decided by the controller.

use std::collections::BTreeMap;
use std::sync::Arc;

use dohle_protocol::ErrorCode;

use super::{Answer, RequestContext};
use crate::authorization::access::{Access, message};
use crate::authorization::api::Authorization;
use crate::metadata::controller_change::{ErrorResponse, Forwarded, error_fields};
use crate::request::config_requests::{AlterConfigError, Step, authorization_error, invalid};

/// The type and the name of a resource.
pub(super) type ResourceKey = (i8, String);

/// A resource with its error code and message.
pub(super) type ResourceResult = (ResourceKey, (i16, Option<String>));

/// A request that changes the settings of resources.
pub(super) trait AlterRequest: Forwarded<Response: Default> {
    /// The resources, in their order.
    fn keys(&self) -> Vec<ResourceKey>;

    /// Asks once for each resource, in their order, whether it stays in the request.
    fn retain(&mut self, keeps: impl FnMut(i8, &str) -> bool);

    /// Adds results to a response.
    fn add_results(response: &mut Self::Response, results: Vec<ResourceResult>);

    /// The results in a response.
    fn results(response: Self::Response) -> Vec<ResourceResult>;

    /// The message for a resource of this type that the client may not change.
    fn denial(_resource_type: i8, error: ErrorCode) -> Option<String> {
        message(error)
    }
}

/// Takes the resources that the client may not change out of the request.
pub(super) fn authorize<Q: AlterRequest>(
    request: &mut Q,
    access: &Access,
) -> Authorization<Q::Response> {
    let mut refused = Vec::new();
    request.retain(|resource_type, name| {
        let Some(error) = authorization_error(access, resource_type, name) else {
            return true;
        };

        let result = (error.code(), Q::denial(resource_type, error));
        refused.push(((resource_type, name.to_owned()), result));
        false
    });

    Authorization::partial(move |response| Q::add_results(response, refused))
}

/// The response for the case that the controller does not answer.
pub(super) fn error_response<Q: AlterRequest>(request: &Q) -> ErrorResponse<Q::Response> {
    let keys = request.keys();

    Box::new(move |error| {
        let results = keys.into_iter().map(|key| (key, error_fields(error)));
        response::<Q>(results.collect())
    })
}

/// Checks the resources of a request in order. Every occurrence of a repeated resource is rejected.
pub(super) async fn check_each<'r, R, F: Future<Output = Result<Step, AlterConfigError>>>(
    keys: Vec<ResourceKey>,
    resources: &'r [R],
    mut check: impl FnMut(&'r R) -> F,
) -> Vec<Result<Step, AlterConfigError>> {
    let mut times = BTreeMap::<&ResourceKey, usize>::new();
    for key in &keys {
        *times.entry(key).or_default() += 1;
    }

    let mut outcomes = Vec::with_capacity(resources.len());
    for (key, resource) in keys.iter().zip(resources) {
        outcomes.push(match times[key] {
            1 => check(resource).await,
            _ => Err(invalid("Each resource must appear at most once.")),
        });
    }

    outcomes
}

/// Has the controller decide the resources that [`check_each`] has left to it. Responds when the changes are in effect
/// on this broker, or after `request.timeout.ms`.
pub(super) fn forward<Q: AlterRequest>(
    context: &RequestContext<'_>,
    mut request: Q,
    outcomes: Vec<Result<Step, AlterConfigError>>,
) -> Answer<Q::Response> {
    let keys = request.keys();
    if !outcomes.contains(&Ok(Step::Forward)) {
        return Answer::Now(response::<Q>(merge(keys, outcomes, Vec::new())));
    }

    let mut steps = outcomes.iter();
    request.retain(|_, _| steps.next() == Some(&Ok(Step::Forward)));

    let broker = Arc::clone(context.broker);
    let client = context.client();
    Answer::Later(Box::pin(async move {
        let unanswered = request.error_response();
        let decided = broker.forwarder.after_change(request, client).await;
        let decided = decided.unwrap_or_else(|error| unanswered(&error));

        response::<Q>(merge(keys, outcomes, Q::results(decided)))
    }))
}

/// Returns one result for each resource, from this broker or from the controller.
fn merge(
    keys: Vec<ResourceKey>,
    outcomes: Vec<Result<Step, AlterConfigError>>,
    decided: Vec<ResourceResult>,
) -> Vec<ResourceResult> {
    let mut decided = BTreeMap::from_iter(decided);
    let result = |(key, outcome): (ResourceKey, Result<Step, AlterConfigError>)| {
        let result = match outcome {
            Ok(Step::Done) => (ErrorCode::None.code(), None),
            Err((error, message)) => (error.code(), message),
            Ok(Step::Forward) => {
                let unanswered = (ErrorCode::UnknownServerError.code(), None);
                decided.remove(&key).unwrap_or(unanswered)
            }
        };

        (key, result)
    };

    keys.into_iter().zip(outcomes).map(result).collect()
}

fn response<Q: AlterRequest>(results: Vec<ResourceResult>) -> Q::Response {
    let mut response = Q::Response::default();
    Q::add_results(&mut response, results);
    response
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn repeated_resource_is_rejected_every_time() {
        let resources = [(2, "a"), (4, "a"), (2, "a"), (2, "b")];
        let keys = resources.map(|(kind, name)| (kind, name.to_owned()));
        let outcomes = check_each(keys.into(), &resources, |_| async { Ok(Step::Forward) });

        let twice = Err(invalid("Each resource must appear at most once."));
        assert_eq!(
            outcomes.now_or_never().unwrap(),
            [twice.clone(), Ok(Step::Forward), twice, Ok(Step::Forward)]
        );
    }
}
