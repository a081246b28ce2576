//! Requests about groups and transactional ids, each sent to its coordinator.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::FindCoordinatorRequest;
use dohle_protocol::messages::find_coordinator_response::Coordinator;
use futures_util::TryFutureExt;

use crate::cluster::{Cluster, CoordinatorKind, Node, Route};
use crate::errors::ClientError;
use crate::scatter::{Results, results_for, scatter};

/// The first version of FindCoordinator with several keys.
const BATCHES_FROM: i16 = 4;

/// Calls `ask` for each coordinator with its keys, all at once, and follows coordinators that change or load until the
/// operation's time is over. Every key has a result.
pub(crate) async fn ask_coordinators<T, Asked>(
    cluster: &Cluster,
    kind: CoordinatorKind,
    keys: &[String],
    ask: impl Fn(i32, Vec<String>) -> Asked,
) -> Results<String, T>
where
    Asked: Future<Output = Result<Results<String, T>, ClientError>>,
{
    let ask = |node, keys| {
        ask(node, keys).inspect_err(|error| {
            if let ClientError::Disconnected(text) = error {
                cluster.warn_once(text.clone());
            }
        })
    };

    let keys = keys.iter().cloned().collect();
    let results = scatter(
        cluster,
        &keys,
        |open| find_coordinators(cluster, kind, open),
        ClientError::is_transient,
        ask,
    )
    .await;

    results_for(keys, results)
}

/// The id of the coordinator of each key. Does not wait for those that have none.
pub(crate) async fn find_coordinators(
    cluster: &Cluster,
    kind: CoordinatorKind,
    keys: Vec<String>,
) -> Result<Results<String, i32>, ClientError> {
    let has_batches = cluster
        .wait_for_version::<FindCoordinatorRequest>(Route::Any)
        .await?
        >= BATCHES_FROM;
    let mut results = Results::new();
    for keys in keys.chunks(if has_batches { usize::MAX } else { 1 }) {
        let request = FindCoordinatorRequest {
            key: keys[0].clone(),
            key_type: kind as i8,
            coordinator_keys: keys.to_vec(),
        };
        let mut found = cluster.call(Route::Any, &request).await?;
        if found.coordinators.is_empty() {
            found.coordinators.push(Coordinator {
                key: request.key,
                node_id: found.node_id,
                host: found.host,
                port: found.port,
                error_code: found.error_code,
                error_message: found.error_message,
            });
        }

        for it in found.coordinators {
            let is_denied = it.error_code == ErrorCode::GroupAuthorizationFailed.code();
            let denial = is_denied.then(|| format!("Not authorized to access group: {}", it.key));
            let checked = ClientError::check(it.error_code, denial.or(it.error_message).as_deref());
            if checked.is_ok() {
                let rack = cluster.known_node(it.node_id).and_then(|node| node.rack);
                cluster.remember(Node::new(it.node_id, it.host, it.port, rack));
            }

            results.insert(it.key, checked.map(|()| it.node_id));
        }
    }

    Ok(results)
}
