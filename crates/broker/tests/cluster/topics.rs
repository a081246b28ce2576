//! Topics that an operator creates and deletes, again and again under the same names.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dohle_network::simulated::SimulatedNetwork;
use dohle_protocol::ApiKey;
use dohle_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse};
use dohle_seams::RandomnessExt;
use tokio::time::{sleep, timeout};

use crate::finding::{Finder, REQUEST_TIMEOUT};

/// How the names begin.
pub(crate) const PREFIX: &str = "passing-";
const NAMES: u64 = 3;
const PAUSE_MAX_MS: u64 = 1500;

/// Creates and deletes topics until `is_over`. Each request may fail.
pub(crate) async fn come_and_go(
    seed: u64,
    nodes: u8,
    network: Arc<SimulatedNetwork>,
    is_over: Arc<AtomicBool>,
) {
    let finder = Finder::new(seed ^ 0x70b1c, nodes, &network);
    while !is_over.load(Ordering::Relaxed) {
        let name = format!("{PREFIX}{}", finder.randomness.below(NAMES));
        let is_new = finder.randomness.below(2) == 0;
        let change = async {
            let mut client = finder.any().await?;

            if is_new {
                client.try_to_create_topic(&name, 2, 3, &[]).await?;
                let value = [format!("a value of {name}")];
                // The metadata of this node may lack the topic, or name another leader.
                let _ = client.produce(&name, 0, &value).await?;
            } else {
                let request = DeleteTopicsRequest {
                    topic_names: vec![name.clone()],
                    timeout_ms: 1000,
                    ..DeleteTopicsRequest::default()
                };
                let _: DeleteTopicsResponse =
                    client.call(ApiKey::DeleteTopics, 5, &request).await?;
            }

            Ok::<_, std::io::Error>(())
        };

        let _ = timeout(REQUEST_TIMEOUT, change).await;
        sleep(Duration::from_millis(finder.randomness.below(PAUSE_MAX_MS))).await;
    }
}
