//! The replicas that this broker hosts, and where they are. Hosting changes them. Compaction, moves and repairs look
//! them up here, and so need not know each other.

pub(crate) mod by_directory;
mod checkpoints;
pub(crate) mod hosted_topics;
pub(crate) mod log_ends;
pub(crate) mod moving;
pub(crate) mod start_error;

use std::sync::Arc;

use arc_swap::ArcSwap;
use dohle_metadata::Image;
use dohle_model::{BrokerId, TopicId};
use dohle_seams::Environment;

use crate::directories::hosted_directory::HostedDirectory;
use crate::partition::Partition;
use crate::partition::shared_state::SharedState;
use crate::peers::Peers;
use crate::replicas::hosted_topics::{HostedTopic, HostedTopics};
use crate::replicas::log_ends::LogEnds;
use crate::replicas::moving::RunningMoves;
use crate::traffic::Traffic;

/// The replicas of this broker, and the metadata that they follow. Readers see snapshots, which are replaced as a
/// whole.
pub(crate) struct HostedReplicas {
    node_id: BrokerId,
    shared: Arc<SharedState>,
    peers: Arc<dyn Peers>,
    /// This and `newest_image` change only under the lock of the hosting's state.
    topics: ArcSwap<HostedTopics>,
    newest_image: ArcSwap<Image>,
    moving: RunningMoves,
    traffic: Traffic,
    log_ends: LogEnds,
}

impl HostedReplicas {
    pub(crate) fn new(
        node_id: BrokerId,
        shared: Arc<SharedState>,
        peers: Arc<dyn Peers>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node_id,
            shared,
            peers,
            topics: ArcSwap::default(),
            newest_image: ArcSwap::default(),
            moving: RunningMoves::default(),
            traffic: Traffic::default(),
            log_ends: LogEnds::default(),
        })
    }

    pub(crate) fn node_id(&self) -> BrokerId {
        self.node_id
    }

    pub(crate) fn shared(&self) -> &Arc<SharedState> {
        &self.shared
    }

    pub(crate) fn environment(&self) -> &Arc<Environment> {
        &self.shared.environment
    }

    pub(crate) fn directories(&self) -> &[Arc<HostedDirectory>] {
        &self.shared.directories
    }

    pub(crate) fn peers(&self) -> &Arc<dyn Peers> {
        &self.peers
    }

    pub(crate) fn topics(&self) -> &ArcSwap<HostedTopics> {
        &self.topics
    }

    pub(crate) fn moving(&self) -> &RunningMoves {
        &self.moving
    }

    pub(crate) fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    pub(crate) fn log_ends(&self) -> &LogEnds {
        &self.log_ends
    }

    /// The metadata that the partitions follow. Clients may not see it yet.
    pub(crate) fn newest_image(&self) -> Arc<Image> {
        self.newest_image.load_full()
    }

    /// Replaces [`Self::newest_image`], and returns the former one.
    pub(crate) fn replace_image(&self, image: &Arc<Image>) -> Arc<Image> {
        self.newest_image.swap(Arc::clone(image))
    }

    pub(crate) fn topic(&self, name: &str) -> Option<Arc<HostedTopic>> {
        self.topics.load().by_name(name).cloned()
    }

    pub(crate) fn topic_by_id(&self, id: TopicId) -> Option<Arc<HostedTopic>> {
        self.topics.load().by_id(id).cloned()
    }

    /// All hosted partitions, ordered by topic name and index.
    pub(crate) fn partitions(&self) -> Vec<Arc<Partition>> {
        let hosted = self.topics.load();
        let mut topics: Vec<_> = hosted.iter().collect();
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        topics
            .into_iter()
            .flat_map(|topic| topic.partitions().cloned())
            .collect()
    }

    pub(crate) fn partitions_in(&self, directory: &Arc<HostedDirectory>) -> Vec<Arc<Partition>> {
        let mut partitions = self.partitions();
        partitions.retain(|partition| Arc::ptr_eq(partition.directory(), directory));
        partitions
    }

    /// See [`Clocks::compare`](crate::clocks::Clocks::compare).
    pub(crate) async fn compare_clocks(&self) {
        let clocks = &self.shared.clocks;
        clocks
            .compare(self.node_id, &*self.peers, || self.newest_image())
            .await;
    }
}
