//! The metadata that the requests of a broker see. Only `node::publisher` changes it.

use std::sync::Arc;

use arc_swap::ArcSwap;
use dohle_metadata::Image;
use dohle_model::BrokerId;
use tokio::sync::watch;

/// The published image, and a way to wait for later ones. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct PublishedMetadata {
    /// The image, which is replaced once its new partitions can be served.
    pub(crate) image: Arc<ArcSwap<Image>>,
    /// The offset of the image. It changes once the coordinators have followed the image, too.
    pub(crate) offset: watch::Receiver<i64>,
}

impl PublishedMetadata {
    /// Waits until the metadata up to `offset` is visible to requests.
    pub(crate) async fn wait_for(&self, offset: i64) {
        let mut published = self.offset.clone();
        // The sender lives as long as the node, so an error means that the node is shutting down.
        let _ = published.wait_for(|position| *position >= offset).await;
    }

    /// Waits until the controller has fenced another broker, so that a response from it is no longer needed.
    pub(crate) async fn wait_for_fencing(&self, broker: BrokerId) {
        let mut published = self.offset.clone();
        while self
            .image
            .load()
            .broker(broker)
            .is_some_and(|registered| !registered.fenced)
        {
            if published.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }
}
