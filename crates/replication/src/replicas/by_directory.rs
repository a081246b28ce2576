//! Runs work in several log directories at the same time, so that none of them waits for the disk of another.

use std::sync::Arc;
use std::time::Duration;

use dohle_seams::{Offload, OffloadExt};
use futures_util::future::join_all;

use crate::directories::directory_pools::DirectoryPools;
use crate::directories::hosted_directory::HostedDirectory;
use crate::partition::Partition;
use crate::replicas::HostedReplicas;

impl HostedReplicas {
    /// Asks all log directories that are online the same question, at the same time. Returns the answers in the order
    /// of the directories, `None` for those that take longer than `patience`.
    pub(crate) async fn ask_directories<T: Send + 'static>(
        self: &Arc<Self>,
        patience: Option<Duration>,
        question: impl Fn(&Self, &Arc<HostedDirectory>) -> T + Clone + Send + 'static,
    ) -> Vec<(Arc<HostedDirectory>, Option<T>)> {
        let online = self
            .directories()
            .iter()
            .filter(|directory| directory.failure().is_none());

        let asked = online.map(|directory| {
            let replicas = Arc::clone(self);
            let at = Arc::clone(directory);
            let question = question.clone();
            let question = move || question(&replicas, &at);

            async move {
                let answer = match patience {
                    Some(patience) => directory.pools().ask(patience, question).await,
                    None => Some(directory.pools().reads.run(question).await),
                };
                (Arc::clone(directory), answer)
            }
        });

        join_all(asked).await
    }
}

/// Items with their places among all that were passed in.
type NumberedItems<A> = Vec<(usize, A)>;

/// Runs blocking work on each item, in a pool of the log directory that holds its partition: the directories work at
/// the same time, and none of their threads waits for another disk. Returns the results in the order of the items.
/// Items without a partition are worked on at once.
pub async fn run_by_directory<A: Send + 'static, T: Send + 'static>(
    items: Vec<A>,
    partition_of: impl Fn(&A) -> Option<&Arc<Partition>>,
    pool_of: impl Fn(&DirectoryPools) -> &Arc<dyn Offload>,
    work: impl Fn(A) -> T + Clone + Send + 'static,
) -> Vec<T> {
    let mut done: Vec<Option<T>> = Vec::with_capacity(items.len());
    let mut groups: Vec<(Arc<HostedDirectory>, NumberedItems<A>)> = Vec::new();
    for (number, item) in items.into_iter().enumerate() {
        let Some(partition) = partition_of(&item) else {
            done.push(Some(work(item)));
            continue;
        };
        let directory = Arc::clone(partition.directory());

        done.push(None);
        let group = groups
            .iter_mut()
            .find(|(known, _)| Arc::ptr_eq(known, &directory));
        match group {
            Some((_, items)) => items.push((number, item)),
            None => groups.push((directory, vec![(number, item)])),
        }
    }

    let running = groups.into_iter().map(|(directory, items)| {
        let pool = Arc::clone(pool_of(directory.pools()));
        let work = work.clone();
        let work_on_all = move || -> Vec<(usize, T)> {
            items
                .into_iter()
                .map(|(number, item)| (number, work(item)))
                .collect()
        };

        async move { pool.run(work_on_all).await }
    });

    for (number, result) in join_all(running).await.into_iter().flatten() {
        done[number] = Some(result);
    }

    done.into_iter()
        .map(|result| result.expect("every item was worked on"))
        .collect()
}

/// Does the same as [`run_by_directory`] for the partitions of several topics.
pub async fn run_for_topics<N, A: Send + 'static, T: Send + 'static>(
    topics: Vec<(N, Vec<A>)>,
    partition_of: impl Fn(&A) -> Option<&Arc<Partition>>,
    pool_of: impl Fn(&DirectoryPools) -> &Arc<dyn Offload>,
    work: impl Fn(A) -> T + Clone + Send + 'static,
) -> Vec<(N, Vec<T>)> {
    let mut items = Vec::new();
    let mut names = Vec::with_capacity(topics.len());
    for (name, partitions) in topics {
        names.push((name, partitions.len()));
        items.extend(partitions);
    }

    let mut results = run_by_directory(items, partition_of, pool_of, work)
        .await
        .into_iter();

    names
        .into_iter()
        .map(|(name, count)| (name, results.by_ref().take(count).collect()))
        .collect()
}
