//! Assigns producer ids from blocks allocated by the controller (KIP-730). Ids are never reused.

use dohle_model::{BrokerId, ProducerId};
use dohle_quorum::{ControllerHandle, QuorumError};
use tokio::sync::Mutex;

/// The current block: ids from `next` (inclusive) to `end` (exclusive).
#[derive(Debug, Default)]
struct Block {
    next: i64,
    end: i64,
}

/// Generates the broker's producer ids.
#[derive(Debug)]
pub(crate) struct ProducerIds {
    controller: ControllerHandle,
    broker: BrokerId,
    block: Mutex<Block>,
}

impl ProducerIds {
    pub(crate) fn new(controller: ControllerHandle, broker: BrokerId) -> Self {
        Self {
            controller,
            broker,
            block: Mutex::default(),
        }
    }

    /// Returns the next id. Waits for a new block if the current one is used up.
    ///
    /// # Errors
    /// If the controller cannot allocate a block.
    pub(crate) async fn next(&self) -> Result<ProducerId, QuorumError> {
        let mut block = self.block.lock().await;
        if block.next >= block.end {
            let (first, count) = self.controller.allocate_producer_ids(self.broker).await?;
            *block = Block {
                next: first.0,
                end: first.0 + i64::from(count),
            };
        }

        let id = ProducerId(block.next);
        block.next += 1;
        Ok(id)
    }
}
