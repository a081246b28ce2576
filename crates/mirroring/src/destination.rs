//! The way from a mirror to the cluster in which it runs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use dohle_model::{BrokerId, TopicId};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::sync_mirror_request::CopiedGroup;
use dohle_protocol::messages::sync_mirror_response::{OwnOffset, RefusedGroup};
use dohle_protocol::messages::{
    SyncMirrorRequest, SyncMirrorResponse, UpdateMirrorRequest, UpdateMirrorResponse,
};
use futures_util::future::BoxFuture;

/// Returns whether the topic with a name takes copied offsets at this moment.
pub type CopyFence = Box<dyn Fn(&str) -> bool + Send + Sync>;

/// Why a request to this cluster has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DestinationError {
    /// The node has answered with an error, and has changed nothing.
    #[error("{message}")]
    Refused {
        /// The node's error code.
        code: ErrorCode,
        /// The node's explanation, or the name of the error.
        message: String,
    },
    /// There is no answer, or one that leaves the outcome open. The change may have been made.
    #[error("{0}")]
    Unconfirmed(String),
    /// The broker has been fenced meanwhile.
    #[error("it is fenced")]
    Fenced,
}

impl DestinationError {
    /// Checks the error code of a response.
    ///
    /// # Errors
    /// Unless the code is `NONE`.
    pub fn check(code: i16, message: Option<&str>) -> Result<(), Self> {
        let code = ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError);
        let message = message.map_or_else(|| code.to_string(), str::to_owned);

        match code {
            ErrorCode::None => Ok(()),
            // A controller that loses its leadership may have appended the records before.
            ErrorCode::RequestTimedOut
            | ErrorCode::NotController
            | ErrorCode::UnknownServerError => Err(Self::Unconfirmed(message)),
            _ => Err(Self::Refused { code, message }),
        }
    }
}

/// The controller, the other brokers and the group coordinator of this cluster. Every call has a timeout.
pub trait Destination: Debug + Send + Sync {
    /// Sends a request to the controller, with the id and the epoch of this broker. Returns once the change is
    /// published here.
    ///
    /// # Errors
    /// If the controller refuses the whole request, or does not confirm it.
    fn update(
        &self,
        request: UpdateMirrorRequest,
    ) -> BoxFuture<'_, Result<UpdateMirrorResponse, DestinationError>>;

    /// Sends a request to another broker.
    ///
    /// # Errors
    /// If that does not answer, or is fenced meanwhile.
    fn sync(
        &self,
        broker: BrokerId,
        request: SyncMirrorRequest,
    ) -> BoxFuture<'_, Result<SyncMirrorResponse, DestinationError>>;

    /// The coordinator of a group, if it has one. Starts to create `__consumer_offsets` if that is missing.
    fn group_coordinator(&self, group_id: &str) -> Option<BrokerId>;

    /// Commits the offsets of groups that this broker coordinates. Returns the groups for which that has failed.
    fn copy_offsets(
        &self,
        groups: Vec<CopiedGroup>,
        fence: CopyFence,
    ) -> BoxFuture<'_, Vec<RefusedGroup>>;

    /// Where the groups of this broker have committed offsets in these topics, since a time in milliseconds for each.
    fn own_offsets(
        &self,
        topics: BTreeMap<TopicId, i64>,
    ) -> BoxFuture<'_, Result<Vec<OwnOffset>, ErrorCode>>;

    /// Lets this broker remove expired offsets of topics for which all that the source has were just copied.
    fn expire_offsets(&self, topics: BTreeSet<TopicId>) -> BoxFuture<'_, ()>;
}
