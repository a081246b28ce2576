//! One rule, and the reasons to refuse it.

use std::num::NonZeroU32;
use std::time::Duration;

use dohle_protocol::{ApiKey, ErrorCode};

use crate::apis::{self, Abilities};
use crate::rules::RuleId;

/// The APIs that no application sends, so that a rule for them would never fire.
const BETWEEN_NODES: [ApiKey; 17] = [
    ApiKey::AllocateProducerIds,
    ApiKey::AlterPartition,
    ApiKey::AssignReplicasToDirs,
    ApiKey::BeginQuorumEpoch,
    ApiKey::BrokerHeartbeat,
    ApiKey::BrokerRegistration,
    ApiKey::ControllerRegistration,
    ApiKey::DeleteShareGroupState,
    ApiKey::EndQuorumEpoch,
    ApiKey::Envelope,
    ApiKey::FetchSnapshot,
    ApiKey::InitializeShareGroupState,
    ApiKey::ReadShareGroupState,
    ApiKey::ReadShareGroupStateSummary,
    ApiKey::UpdateRaftVoter,
    ApiKey::Vote,
    ApiKey::WriteShareGroupState,
];

/// What a rule does to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The request is not carried out, and gets this error.
    Error(ErrorCode),
    /// The request is carried out at once, and its response is held back for this time.
    Delay(Duration),
    /// The request is carried out, and its connection is closed instead of a response.
    LostResponse,
}

/// The requests of its API that a rule is for. The default is all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    /// Only requests that name this topic. An error leaves their other topics alone.
    pub topic: Option<String>,
    /// Only requests that name this group.
    pub group: Option<String>,
    /// Only the next requests, up to this number.
    pub times: Option<NonZeroU32>,
}

/// A rule whose parts fit together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    pub(crate) api: ApiKey,
    pub(crate) effect: Effect,
    pub(crate) scope: Scope,
}

/// Why a rule is refused, or cannot be found.
#[derive(Debug, thiserror::Error)]
pub enum RuleError {
    /// Kafka has no API of this name.
    #[error("{0:?} is no API of Kafka, such as Produce, Fetch, OffsetCommit or EndTxn")]
    UnknownApi(String),
    /// Kafka has no error of this name.
    #[error("{0:?} is no error of Kafka, such as NOT_ENOUGH_REPLICAS or REBALANCE_IN_PROGRESS")]
    UnknownError(String),
    /// No application sends this API.
    #[error("only nodes send {}, and rules apply to the requests of applications", .0.name())]
    BetweenNodes(ApiKey),
    /// The proxy cannot write errors into the responses of this API.
    #[error("{} can be delayed or lose its response, but errors exist only for {}", .0.name(), apis_with(|_| true))]
    WithoutErrors(ApiKey),
    /// Kafka does not answer this API with this error.
    #[error("Kafka does not answer {} with {error}; its errors are {}", .api.name(), errors_of(*.api))]
    ForeignError {
        /// The API of the rule.
        api: ApiKey,
        /// The error that it does not have.
        error: ErrorCode,
    },
    /// The rule names a topic, but cannot select requests of this API by one.
    #[error("a rule for {} cannot name a topic; that works for {}", .0.name(), apis_with(|it| it.has_topics))]
    WithoutTopics(ApiKey),
    /// The rule names a group, but cannot select requests of this API by one.
    #[error("a rule for {} cannot name a group; that works for {}", .0.name(), apis_with(|it| it.has_groups))]
    WithoutGroups(ApiKey),
    /// No rule has this id.
    #[error("there is no rule {0}: it was never added, or a reset has removed it")]
    UnknownRule(RuleId),
}

impl Rule {
    /// Makes a rule.
    ///
    /// # Errors
    /// If the rule could never fire, or would give an answer that Kafka does not give.
    pub fn new(api: ApiKey, effect: Effect, scope: Scope) -> Result<Self, RuleError> {
        if api.is_own() || BETWEEN_NODES.contains(&api) {
            return Err(RuleError::BetweenNodes(api));
        }

        let abilities = apis::abilities(api);

        if let Effect::Error(error) = effect {
            let abilities = abilities.ok_or(RuleError::WithoutErrors(api))?;
            if !abilities.errors().any(|own| own == error) {
                return Err(RuleError::ForeignError { api, error });
            }
        }

        if scope.topic.is_some() && !abilities.is_some_and(|it| it.has_topics) {
            return Err(RuleError::WithoutTopics(api));
        }

        if scope.group.is_some() && !abilities.is_some_and(|it| it.has_groups) {
            return Err(RuleError::WithoutGroups(api));
        }

        Ok(Self { api, effect, scope })
    }
}

/// The API with a name such as `OffsetCommit` or `OFFSET_COMMIT`.
///
/// # Errors
/// If Kafka has none.
pub fn api_named(name: &str) -> Result<ApiKey, RuleError> {
    kafkas_apis()
        .find(|api| is_same_name(api.name(), name))
        .ok_or_else(|| RuleError::UnknownApi(name.to_owned()))
}

/// The error with a name such as `NOT_ENOUGH_REPLICAS` or `NotEnoughReplicas`.
///
/// # Errors
/// If Kafka has none.
pub fn error_named(name: &str) -> Result<ErrorCode, RuleError> {
    (-1..=i16::MAX)
        .filter_map(ErrorCode::from_code)
        .find(|error| is_same_name(error.name(), name))
        .ok_or_else(|| RuleError::UnknownError(name.to_owned()))
}

/// Clients spell Kafka's names in the manner of their languages.
fn is_same_name(one: &str, other: &str) -> bool {
    let one = one.replace('_', "");
    let other = other.replace('_', "");
    one.eq_ignore_ascii_case(&other)
}

fn kafkas_apis() -> impl Iterator<Item = ApiKey> {
    (0..=i16::MAX)
        .filter_map(ApiKey::from_code)
        .filter(|api| !api.is_own())
}

fn apis_with(condition: fn(Abilities) -> bool) -> String {
    let names: Vec<_> = kafkas_apis()
        .filter(|api| apis::abilities(*api).is_some_and(condition))
        .map(ApiKey::name)
        .collect();

    names.join(", ")
}

fn errors_of(api: ApiKey) -> String {
    let errors = apis::abilities(api).into_iter().flat_map(Abilities::errors);

    let mut names: Vec<_> = errors.map(ErrorCode::name).collect();
    names.sort_unstable();
    names.join(", ")
}
