//! Passes committed metadata to the components of the broker in a fixed order. First come the node's own settings, and
//! the replica manager, which shows the image to requests once new partitions can be served. Then follow the
//! share partitions, the coordinators and the mirrors. Last, requests that wait for their own change are notified.

use std::sync::Arc;

use arc_swap::ArcSwap;
use dohle_metadata::{Delta, Image};
use dohle_mirroring::MirrorManager;
use dohle_model::{BrokerId, TopicId};
use dohle_quorum::DeltaSubscription;
use dohle_replication::{CompactionSettings, ReplicaManager};
use dohle_tiering::RemoteLogManager;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::accounting::telemetry::Telemetry;
use crate::coordination::cluster_view::change_for_groups;
use crate::coordination::coordinators::{Coordinators, deleted_topics};
use crate::node::connection_settings::FollowedLimits;
use crate::node::dynamic_settings::{DynamicSettings, warn_of_no_effect};
use crate::node::lifecycle::Lifecycle;
use crate::node::log_reports::LogReports;
use crate::node::replica_directories::ReplicaDirectories;
use crate::sharing::SharePartitionManager;

/// The only task that updates the broker's view of its cluster.
pub(crate) struct MetadataPublisher {
    pub(crate) node_id: BrokerId,
    pub(crate) subscription: DeltaSubscription,
    pub(crate) settings: DynamicSettings,
    pub(crate) limits: Arc<FollowedLimits>,
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) remote_logs: Option<Arc<RemoteLogManager>>,
    pub(crate) image: Arc<ArcSwap<Image>>,
    pub(crate) share_partitions: SharePartitionManager,
    pub(crate) mirrors: Arc<MirrorManager>,
    pub(crate) coordinators: Coordinators,
    pub(crate) telemetry: Telemetry,
    /// The offset of the published image.
    pub(crate) published: watch::Sender<i64>,
    /// Reports this offset to the controller.
    pub(crate) lifecycle: Arc<Lifecycle>,
    /// Reports the log directories of new replicas.
    pub(crate) replica_directories: Arc<ReplicaDirectories>,
    /// Reports the logs of partitions without a leader.
    pub(crate) log_reports: Arc<LogReports>,
    /// Runs background work.
    pub(crate) runtime: Handle,
}

impl MetadataPublisher {
    /// Publishes changes until the subscription ends.
    pub(crate) async fn run(mut self) {
        loop {
            tokio::select! {
                delta = self.subscription.next() => {
                    let Some(delta) = delta else { return };
                    self.publish(&delta).await;
                }
                // Their logs could only be opened after the image was shown.
                topics = self.replicas.late_topics() => {
                    self.coordinators.follow_late(self.node_id, &self.image.load(), &topics);
                    self.mirrors.follow(None);
                    if let Some(remote_logs) = &self.remote_logs {
                        remote_logs.follow(&self.image.load(), topics.into_iter());
                    }
                }
            }
        }
    }

    async fn publish(&mut self, delta: &Delta) {
        let has_other_settings = self.settings.follow_change(delta).await;
        warn_of_no_effect(delta);
        self.telemetry.follow(delta);

        if has_other_settings {
            let settings = self.settings.effective().load_full();
            self.replicas
                .set_producer_id_expiration(i64::from(settings.producer_id_expiration_ms));
            self.replicas.set_fetcher_lanes(settings.replica_fetchers());

            self.replicas.set_throttled_rates(&settings);
            self.replicas.set_followers_skip_uploaded(&settings);
            self.replicas
                .set_compaction(CompactionSettings::of(&settings));
            self.replicas.topic_defaults_changed();
            self.limits.follow().await;
        }

        let show = || self.image.store(Arc::clone(&delta.to));
        self.replicas.apply(delta, show).await;

        if has_other_settings || delta.touched.features().next().is_some() {
            self.lifecycle
                .directories_cordoned(self.replicas.cordoned_directories());
        }

        self.replica_directories.check(delta.touched.topics());

        if delta.touched.brokers().next().is_some() {
            // A replica that has lost the end of its log waits for the other brokers.
            self.replica_directories
                .check(self.replicas.hosted_topics());
        }

        let lacks_leader = |id: &TopicId| {
            let topic = delta.to.topic_by_id(*id);
            topic.is_some_and(|topic| {
                delta
                    .touched
                    .partitions_of(topic)
                    .any(|(_, it)| it.leader.is_none())
            })
        };

        self.log_reports
            .check(delta.touched.topics().filter(lacks_leader));

        // A broker without a bucket withdraws the replicas of a tiered topic.
        let configured = || {
            delta
                .touched
                .topic_configs()
                .filter_map(|name| Some(delta.to.topic(&name)?.id))
        };

        self.replica_directories.check(configured());

        if let Some(remote_logs) = &self.remote_logs {
            remote_logs.follow(&delta.to, delta.touched.topics().chain(configured()));
        }

        self.share_partitions.metadata_applied(delta);
        self.coordinators.follow_leadership(self.node_id, delta);

        if let Some(change) = change_for_groups(delta) {
            self.runtime
                .spawn(self.coordinators.groups.on_metadata_changed(change));
        }

        self.mirrors.follow(Some(delta));

        if let Some(moving) = self.coordinators.follow_truncations(delta) {
            self.runtime.spawn(moving);
        }

        self.published.send_replace(delta.to.metadata_offset());
        self.lifecycle
            .metadata_published(delta.to.metadata_offset());

        let deleted = deleted_topics(delta);
        if !deleted.is_empty() {
            // Runs in the background because it waits for commits, which must not delay the next change.
            let groups = self.coordinators.groups.clone();
            let shares = self.coordinators.shares.clone();
            self.runtime.spawn(async move {
                tokio::join!(
                    groups.on_topics_deleted(&deleted),
                    shares.on_topics_deleted()
                )
            });
        }
    }
}
