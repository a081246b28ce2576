//! Finds the tails of the partitions that wait for the bucket before they lead.
//!
//! Any object may have some. After a restore, all partitions of a broker wait at once, so one pass over the objects
//! serves as many of them as fit into the memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use dohle_model::Offset;
use dohle_replication::PartitionKey;
use futures_util::{FutureExt, StreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::{OBJECT_BYTES, Tail};
use crate::error::TieringError;
use crate::services::Services;

/// The number of objects that are downloaded at a time.
const DOWNLOADS_MAX: usize = 16;

#[derive(Debug)]
struct Request {
    /// Tails that end before this offset are of no use.
    from: Offset,
    found: Vec<Tail>,
    reply: oneshot::Sender<Result<Vec<Tail>, TieringError>>,
}

/// The partitions that wait for the next pass.
#[derive(Debug, Default)]
pub(crate) struct TailRequests {
    waiting: Mutex<BTreeMap<PartitionKey, Request>>,
    has_more: Notify,
}

impl TailRequests {
    /// Returns the tails of a partition that have records from `from` on.
    pub(crate) async fn gather(
        &self,
        partition: PartitionKey,
        from: Offset,
    ) -> Result<Vec<Tail>, TieringError> {
        let (reply, answer) = oneshot::channel();
        self.waiting.lock().insert(
            partition,
            Request {
                from,
                found: Vec::new(),
                reply,
            },
        );
        self.has_more.notify_one();
        answer.await.unwrap_or(Err(TieringError::NotReady))
    }

    fn postpone(&self, partition: PartitionKey, request: Request) {
        self.waiting.lock().entry(partition).or_insert(Request {
            found: Vec::new(),
            ..request
        });
        self.has_more.notify_one();
    }
}

/// Answers the requests. Never returns.
pub(crate) async fn keep_gathering(services: Arc<Services>) {
    loop {
        services.tail_requests.has_more.notified().await;

        let mut requests = std::mem::take(&mut *services.tail_requests.waiting.lock());
        requests.retain(|_, request| !request.reply.is_closed());
        if requests.is_empty() {
            continue;
        }

        let result = pass(&services, &mut requests).await;
        for Request { found, reply, .. } in requests.into_values() {
            // The partition may have stopped waiting.
            let _ = reply.send(result.clone().map(|()| found));
        }
    }
}

async fn pass(
    services: &Services,
    requests: &mut BTreeMap<PartitionKey, Request>,
) -> Result<(), TieringError> {
    let store = services.store.get().ok_or(TieringError::NotReady)?;

    // Partitions that do not lead yet upload nothing.
    let size_bytes_max = services.upload_memory.size_bytes as u64;

    let download = |key: String| {
        async move {
            let _memory = services.downloads.memory.take(OBJECT_BYTES).await;
            store.tails(&key).await
        }
        .boxed()
    };

    let downloads: Vec<_> = store.tail_keys().await?.into_iter().map(download).collect();
    let mut downloads = stream::iter(downloads).buffer_unordered(DOWNLOADS_MAX);
    let mut size_bytes = 0;
    while let Some(downloaded) = downloads.next().await {
        let tails = match downloaded {
            Err(error) if error.is_damage() => {
                tracing::error!(%error, "some partitions may continue without their newest records");
                continue;
            }
            other => other?,
        };

        let image = services.image.load_full();
        for tail in tails
            .into_iter()
            .filter_map(|tail| tail.without_given_up(&image))
        {
            let Some(request) = requests
                .get_mut(&tail.partition)
                .filter(|it| tail.offsets.end > it.from)
            else {
                continue;
            };

            size_bytes += tail.size_bytes;

            // A slice would keep the whole object in memory.
            request.found.push(Tail {
                batches: Bytes::copy_from_slice(&tail.batches),
                ..tail
            });
        }

        // Partitions whose tails no longer fit into the memory wait for the next pass.
        while size_bytes > size_bytes_max
            && requests.len() > 1
            && let Some((partition, request)) = requests.pop_last()
        {
            size_bytes -= request
                .found
                .iter()
                .map(|tail| tail.size_bytes)
                .sum::<u64>();
            services.tail_requests.postpone(partition, request);
        }
    }

    Ok(())
}
