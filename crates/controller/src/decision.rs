//! The input and the result of decisions.

use dohle_config::ServerConfig;
use dohle_metadata::features::{self, ELIGIBLE_LEADER_REPLICAS};
use dohle_metadata::{Image, TopicImage};
use dohle_model::{PartitionIndex, TopicName};
use dohle_protocol::ErrorCode;
use dohle_protocol::records::metadata::MetadataRecord;
use dohle_seams::Randomness;
use dohle_security::ClientIdentity;

/// The maximum number of records for a single user request, as in Kafka.
pub(crate) const RECORDS_MAX: usize = 10_000;

/// Kafka's error message for requests that exceed [`RECORDS_MAX`].
pub(crate) const TOO_MANY_RECORDS: &str = "Unable to perform excessively large batch operation.";

/// The name of an unknown topic in the message for each of its partitions. One that is too long for a topic is cut,
/// because it would multiply the size of the request.
pub(crate) fn quoted_topic(name: &str) -> &str {
    &name[..name.floor_char_boundary(TopicName::LENGTH_MAX + 1)]
}

/// The property that determines when records are committed, and therefore which replicas have all of them.
pub(crate) const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

/// On whose behalf a request is made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Requester {
    /// This process, which also runs the controller, for itself. An earlier incarnation of its broker ended with an
    /// earlier process, so there is no session to wait for.
    ThisProcess,
    /// Another node of the cluster. It asks for itself, or belongs to a release that does not name the clients whose
    /// requests it forwards.
    Node,
    /// A client.
    Client {
        /// The client, never the broker that forwards its request.
        client: ClientIdentity,
        /// Whether a broker forwards the request, and has checked it. Otherwise, the client has connected to the
        /// controller itself, such as a tool with `--bootstrap-controller`.
        is_forwarded: bool,
    },
}

impl Requester {
    /// Whether no broker has checked the request.
    pub(crate) fn is_unchecked(&self) -> bool {
        matches!(
            self,
            Self::Client {
                is_forwarded: false,
                ..
            }
        )
    }
}

/// The input of a decision.
pub(crate) struct Context<'a> {
    /// The metadata, including the effects of all earlier decisions, committed or not.
    pub(crate) image: &'a Image,
    /// The node's own configuration, including dynamic overrides from the image. Provides the
    /// defaults for topics, among others.
    pub(crate) config: &'a ServerConfig,
    /// The randomness for generating ids and placing replicas.
    pub(crate) randomness: &'a dyn Randomness,
    /// The ids of the controllers with a vote.
    pub(crate) voters: &'a [i32],
}

impl Context<'_> {
    /// Whether replicas remain eligible for leadership after they have left the ISR (KIP-966).
    pub(crate) fn keeps_eligible_replicas(&self) -> bool {
        self.image.feature_level(ELIGIBLE_LEADER_REPLICAS).is_some()
    }

    /// Whether log directories can be cordoned (KIP-1066).
    pub(crate) fn can_cordon_directories(&self) -> bool {
        features::can_cordon_directories(self.image)
    }

    /// The number of in-sync replicas below which a topic's partitions commit nothing. As in Kafka, it is at most the
    /// number of replicas of partition 0. `None` if no replicas remain eligible.
    pub(crate) fn min_isr(&self, topic: &TopicImage) -> Option<usize> {
        if !self.keeps_eligible_replicas() {
            return None;
        }

        let own = self
            .image
            .topic_override(&topic.name, MIN_INSYNC_REPLICAS)
            .and_then(|value| value.trim().parse().ok());
        let configured: i32 = own.unwrap_or(self.config.topic_defaults.min_insync_replicas);

        let replicas = topic
            .partition(PartitionIndex(0))
            .map_or(1, |partition| partition.replicas.len());
        Some(usize::try_from(configured).unwrap_or(1).min(replicas))
    }

    /// Whether a replica outside the ISR may become leader of a topic's partition if no other is left.
    pub(crate) fn allows_unclean_election(&self, topic: &TopicName) -> bool {
        let own = self
            .image
            .topic_override(topic, "unclean.leader.election.enable");
        match own {
            Some(value) => value.trim().eq_ignore_ascii_case("true"),
            None => self.config.topic_defaults.unclean_leader_election_enable,
        }
    }
}

/// The records to commit, and the response to send once they are committed.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Decision<R> {
    /// The records, which are committed together and in this order. Empty if nothing changes.
    pub(crate) records: Vec<MetadataRecord>,
    /// The response.
    pub(crate) response: R,
}

impl<R> Decision<R> {
    /// A response without any changes.
    pub(crate) fn unchanged(response: R) -> Self {
        Self {
            records: Vec::new(),
            response,
        }
    }
}

/// An error as Kafka's tools display it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ApiError {
    pub(crate) code: ErrorCode,
    /// The message. `None` if Kafka lets the client derive it from the code.
    pub(crate) message: Option<String>,
}

impl ApiError {
    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: Some(message.into()),
        }
    }

    pub(crate) fn without_message(code: ErrorCode) -> Self {
        Self {
            code,
            message: None,
        }
    }

    /// The code and message as they appear in a response. `None` means success.
    pub(crate) fn parts(error: Option<Self>) -> (i16, Option<String>) {
        match error {
            Some(error) => (error.code.code(), error.message),
            None => (ErrorCode::None.code(), None),
        }
    }
}
