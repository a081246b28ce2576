//! The way from a mirror to the cluster in which it runs.

use std::collections::BTreeSet;
use std::fmt::Debug;

use dohle_model::{BrokerId, TopicId};
use dohle_protocol::messages::sync_mirror_request::CopiedGroup;
use dohle_protocol::messages::sync_mirror_response::RefusedGroup;
use dohle_protocol::messages::{SyncMirrorRequest, SyncMirrorResponse, UpdateMirrorRequest, UpdateMirrorResponse};
use futures_util::future::BoxFuture;

/// Tells whether the topic with a name takes copied offsets at this moment.
pub type CopyFence = Box<dyn Fn(&str) -> bool + Send + Sync>;

/// The controller, the other brokers and the group coordinator of this cluster. Every call has a timeout.
pub trait Destination: Debug + Send + Sync {
    /// Sends a request to the controller, with the id and the epoch of this broker. Returns once the change is
    /// published here.
    ///
    /// # Errors
    /// If the controller refuses the whole request, or does not answer. In that case it may have made the change.
    fn update(&self, request: UpdateMirrorRequest) -> BoxFuture<'_, Result<UpdateMirrorResponse, String>>;

    /// Sends a request to another broker.
    ///
    /// # Errors
    /// If that does not answer, or is fenced meanwhile.
    fn sync(&self, broker: BrokerId, request: SyncMirrorRequest) -> BoxFuture<'_, Result<SyncMirrorResponse, String>>;

    /// The coordinator of a group, if it has one. Starts to create `__consumer_offsets` if that is missing.
    fn group_coordinator(&self, group_id: &str) -> Option<BrokerId>;

    /// Commits the offsets of groups that this broker coordinates. Returns the groups for which that has failed.
    fn copy_offsets(&self, groups: Vec<CopiedGroup>, fence: CopyFence) -> BoxFuture<'_, Vec<RefusedGroup>>;

    /// Lets this broker remove expired offsets of topics for which all that the source has were just copied.
    fn expire_offsets(&self, topics: BTreeSet<TopicId>) -> BoxFuture<'_, ()>;
}
