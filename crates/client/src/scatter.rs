//! Divides the items of an operation among the nodes that are responsible for them, so that each node gets one request.

use std::collections::{BTreeMap, BTreeSet};

use dohle_protocol::ErrorCode;
use futures_util::future::join_all;

use crate::cluster::Cluster;
use crate::errors::ClientError;
use crate::leaders::unanswered;

/// The result for each item of an operation.
pub type Results<K, T> = BTreeMap<K, Result<T, ClientError>>;

/// Gives each of the `keys` its result from a response, or the error of the whole request. One that the response omits
/// has failed.
pub(crate) fn results_for<K: Ord, T>(
    keys: impl IntoIterator<Item = K>,
    answered: Result<Results<K, T>, ClientError>,
) -> Results<K, T> {
    let (answered, error) = match answered {
        Ok(answered) => (answered, unanswered()),
        Err(error) => (Results::new(), error),
    };
    let mut results = map_of(keys.into_iter().map(|key| (key, Err(error.clone()))));
    for (key, answer) in answered {
        if let Some(result) = results.get_mut(&key) {
            *result = answer;
        }
    }

    results
}

/// Like `collect`, for generic functions. That would compile a sorting algorithm for each of their callers.
pub(crate) fn map_of<K: Ord, V>(entries: impl IntoIterator<Item = (K, V)>) -> BTreeMap<K, V> {
    let mut map = BTreeMap::new();
    map.extend(entries);
    map
}

/// Asks the node of each key, all nodes at once. `locate` names the nodes, and is called again for the keys with
/// transient errors until the operation's time is over. `awaits_node` says whether that includes an error of `locate`.
///
/// # Errors
/// If `locate` fails as a whole before any key has a result.
pub(crate) async fn scatter<K, T, Located, Asked>(
    cluster: &Cluster,
    keys: &BTreeSet<K>,
    locate: impl Fn(Vec<K>) -> Located,
    awaits_node: fn(&ClientError) -> bool,
    ask: impl Fn(i32, Vec<K>) -> Asked,
) -> Result<Results<K, T>, ClientError>
where
    K: Clone + Ord,
    Located: Future<Output = Result<Results<K, i32>, ClientError>>,
    Asked: Future<Output = Result<Results<K, T>, ClientError>>,
{
    let mut results = Results::new();
    let mut open: Vec<K> = keys.iter().cloned().collect();
    while !open.is_empty() {
        let located = match locate(open.clone()).await {
            Err(error) if results.is_empty() => return Err(error),
            located => results_for(open, located),
        };
        let mut by_node = BTreeMap::<i32, Vec<K>>::new();
        let mut retried = BTreeMap::new();
        for (key, node) in located {
            match node {
                Ok(node) => by_node.entry(node).or_default().push(key),
                Err(error) if awaits_node(&error) => {
                    retried.insert(key, error);
                }
                Err(error) => {
                    results.insert(key, Err(error));
                }
            }
        }

        let ask = &ask;
        let calls = by_node.into_iter().map(|(node, keys)| async move {
            let answered = ask(node, keys.clone()).await;
            results_for(keys, answered)
        });
        for (key, result) in join_all(calls).await.into_iter().flatten() {
            match result {
                Err(error)
                    if error.is_transient() && error.code() != Some(ErrorCode::CorruptMessage) =>
                {
                    retried.insert(key, error);
                }
                result => {
                    results.insert(key, result);
                }
            }
        }

        if let Some(error) = retried.values().next()
            && let Err(late) = cluster.wait_after(error).await
        {
            results.extend(retried.into_keys().map(|key| (key, Err(late.clone()))));
            break;
        }

        open = retried.into_keys().collect();
    }

    Ok(results)
}
