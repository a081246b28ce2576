//! Connects mirrors to the controller, to the other brokers, and to the group coordinator.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use dohle_group_coordinator::{GroupCoordinator, TopicFilter};
use dohle_metadata::features::has_share_groups;
use dohle_mirroring::{CopyFence, Destination, DestinationError};
use dohle_model::{BrokerId, PartitionIndex, TopicId};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::sync_mirror_request::CopiedGroup;
use dohle_protocol::messages::sync_mirror_response::{OwnOffset, RefusedGroup};
use dohle_protocol::messages::{
    SyncMirrorRequest, SyncMirrorResponse, UpdateMirrorRequest, UpdateMirrorResponse,
};
use dohle_replication::ReplicaManager;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, timeout};

use crate::coordination::share_groups::ShareGroupStates;
use crate::coordination::share_state::ShareStatePersister;
use crate::metadata::internal_topics::CONSUMER_OFFSETS;
use crate::metadata::published::PublishedMetadata;
use crate::metadata::topic_creation::TopicCreation;
use crate::outbound::peers::BrokerConnections;

/// How long a broker may take to commit offsets or to publish a change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a broker may take to report its progress.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(3);

/// This cluster, as its mirrors see it.
#[derive(Debug)]
pub(crate) struct MirrorDestination {
    pub(crate) peers: Arc<BrokerConnections>,
    pub(crate) published: PublishedMetadata,
    pub(crate) replicas: Arc<ReplicaManager>,
    pub(crate) groups: GroupCoordinator,
    pub(crate) share_state: ShareStatePersister,
    pub(crate) share_group_states: ShareGroupStates,
    pub(crate) topic_creation: Arc<TopicCreation>,
}

impl Destination for MirrorDestination {
    fn update(
        &self,
        request: UpdateMirrorRequest,
    ) -> BoxFuture<'_, Result<UpdateMirrorResponse, DestinationError>> {
        let BrokerConnections {
            node_id,
            broker_epoch,
            controller,
            ..
        } = &*self.peers;

        let request = UpdateMirrorRequest {
            broker_id: node_id.0,
            broker_epoch: broker_epoch.0,
            ..request
        };

        Box::pin(async move {
            let unconfirmed =
                |error: &dyn Display| DestinationError::Unconfirmed(error.to_string());
            let response = controller
                .ask(request)
                .await
                .map_err(|error| unconfirmed(&error))?;
            DestinationError::check(response.error_code, response.error_message.as_deref())?;

            let offset = controller
                .committed_offset()
                .await
                .map_err(|error| unconfirmed(&error))?;
            match timeout(CHANGE_TIMEOUT, self.published.wait_for(offset)).await {
                Ok(()) => Ok(response),
                Err(_) => Err(unconfirmed(
                    &"the change has not reached this broker in time",
                )),
            }
        })
    }

    fn sync(
        &self,
        broker: BrokerId,
        request: SyncMirrorRequest,
    ) -> BoxFuture<'_, Result<SyncMirrorResponse, DestinationError>> {
        let deadline = Instant::now()
            + if request.groups.is_empty() {
                PROGRESS_TIMEOUT
            } else {
                CHANGE_TIMEOUT
            };

        Box::pin(async move {
            tokio::select! {
                biased;
                () = self.published.wait_for_fencing(broker) => Err(DestinationError::Fenced),
                response = self.peers.sync_mirror(broker, &request, deadline) => {
                    response.map_err(|error| DestinationError::Unconfirmed(error.0))
                }
            }
        })
    }

    fn group_coordinator(&self, group_id: &str) -> Option<BrokerId> {
        let image = self.published.image.load();
        let Some(topic) = image.topic(CONSUMER_OFFSETS) else {
            self.topic_creation
                .create_in_background(&[CONSUMER_OFFSETS.into()], None);
            return None;
        };

        topic
            .partition(PartitionIndex(self.groups.partition_for(group_id)))?
            .leader
    }

    fn copy_offsets(
        &self,
        mut groups: Vec<CopiedGroup>,
        fence: CopyFence,
    ) -> BoxFuture<'_, Vec<RefusedGroup>> {
        let stores_shares =
            has_share_groups(&self.published.image.load()) && self.share_state.stores_state();
        let unsupported = groups.extract_if(.., |group| group.is_share_group && !stores_shares);
        let reason = ErrorCode::UnsupportedVersion.code();
        let mut refused: Vec<_> = unsupported
            .map(|group| RefusedGroup {
                group_id: group.group_id,
                reason,
            })
            .collect();

        let mirrored = TopicFilter::new(fence);
        Box::pin(async move {
            refused.extend(
                self.groups
                    .copy_offsets(groups, &mirrored, &self.share_group_states)
                    .await,
            );

            refused
        })
    }

    fn own_offsets(
        &self,
        topics: BTreeMap<TopicId, i64>,
    ) -> BoxFuture<'_, Result<Vec<OwnOffset>, ErrorCode>> {
        Box::pin(self.groups.own_offsets(topics, &self.share_group_states))
    }

    fn expire_offsets(&self, topics: BTreeSet<TopicId>) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(now_ms) = self.replicas.expiry_time_ms() {
                self.groups.expire_copied_offsets(topics, now_ms).await;
            }
        })
    }
}
