//! The APIs that can fail with an error: their errors, how their requests are split, and where their responses have
//! the error.

mod groups;
mod offsets;
mod records;
mod transactions;

use dohle_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, ConsumerGroupHeartbeatRequest,
    EndTxnRequest, FetchRequest, FindCoordinatorRequest, HeartbeatRequest, InitProducerIdRequest,
    JoinGroupRequest, LeaveGroupRequest, ListOffsetsRequest, OffsetCommitRequest,
    OffsetFetchRequest, ProduceRequest, ShareAcknowledgeRequest, ShareFetchRequest,
    ShareGroupHeartbeatRequest, StreamsGroupHeartbeatRequest, SyncGroupRequest,
    TxnOffsetCommitRequest,
};
use dohle_protocol::{ApiKey, ErrorCode, Request};

use crate::gaps::Gaps;
use crate::selector::Selector;

/// The errors of every API that a coordinator serves.
const OF_COORDINATOR: &[ErrorCode] = &[
    ErrorCode::CoordinatorLoadInProgress,
    ErrorCode::CoordinatorNotAvailable,
    ErrorCode::NotCoordinator,
];

/// The errors of every API that the leader of a partition serves.
const OF_LEADER: &[ErrorCode] = &[
    ErrorCode::KafkaStorageError,
    ErrorCode::NotLeaderOrFollower,
    ErrorCode::TopicAuthorizationFailed,
    ErrorCode::UnknownTopicOrPartition,
];

/// What the rules for an API can say.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Abilities {
    /// The errors that the API shares with others, and its own.
    errors: [&'static [ErrorCode]; 2],
    pub(crate) has_topics: bool,
    pub(crate) has_groups: bool,
}

impl Abilities {
    /// The errors with which Kafka can answer.
    pub(crate) fn errors(self) -> impl Iterator<Item = ErrorCode> {
        const OF_ALL: [ErrorCode; 2] = [ErrorCode::UnknownServerError, ErrorCode::InvalidRequest];
        self.errors.into_iter().flatten().copied().chain(OF_ALL)
    }
}

/// A request that the proxy can answer with an error.
pub(crate) trait Failable: Request {
    const ABILITIES: Abilities;

    /// Divides the request into what a rule means and the rest.
    fn split(self, selector: &Selector<'_>) -> Split<Self>;

    /// The response of a broker that refuses the whole request.
    fn refusal(&self, error: ErrorCode, version: i16) -> Self::Response;

    /// Adds the results of one part of a request to those of another. Only an API whose `split` can return two parts
    /// needs this.
    fn merge(_response: &mut Self::Response, _other: Self::Response) {}

    /// Changes what would keep rules from working. Returns whether it has changed anything.
    fn adapt(&mut self) -> bool {
        false
    }

    /// Notes that the broker does not get this request.
    fn open_gaps(&self, _gaps: &mut Gaps) {}

    /// Divides the request into what would overtake a refused request and the rest.
    fn split_at_gaps(self, _gaps: &mut Gaps) -> Split<Self> {
        Split::whole(false, self)
    }

    fn expects_response(&self) -> bool {
        true
    }
}

/// The two parts of a request. At least one exists.
pub(crate) struct Split<Q> {
    pub(crate) selected: Option<Q>,
    pub(crate) rest: Option<Q>,
}

impl<Q: Clone> Split<Q> {
    /// For a request that succeeds or fails as a whole.
    fn whole(is_selected: bool, request: Q) -> Self {
        match is_selected {
            true => Self {
                selected: Some(request),
                rest: None,
            },
            false => Self {
                selected: None,
                rest: Some(request),
            },
        }
    }

    /// For a request with a list of items that have results of their own.
    fn by_items<T>(
        mut request: Q,
        items: fn(&mut Q) -> &mut Vec<T>,
        is_selected: impl Fn(&T) -> bool,
    ) -> Self {
        let all = items(&mut request);
        let selected_count = all.iter().filter(|item| is_selected(item)).count();
        if selected_count == 0 || selected_count == all.len() {
            return Self::whole(selected_count > 0, request);
        }

        let mut selected = request.clone();
        items(&mut selected).retain(&is_selected);
        items(&mut request).retain(|item| !is_selected(item));

        Self {
            selected: Some(selected),
            rest: Some(request),
        }
    }
}

/// Something that is done with the type of a request, when only its key is known.
pub(crate) trait Visitor {
    type Output;

    fn visit<Q: Failable>(self) -> Self::Output;
}

/// Calls the visitor with the request of an API. `None` if the API cannot fail with an error.
pub(crate) fn visit<V: Visitor>(api: ApiKey, visitor: V) -> Option<V::Output> {
    Some(match api {
        ApiKey::AddOffsetsToTxn => visitor.visit::<AddOffsetsToTxnRequest>(),
        ApiKey::AddPartitionsToTxn => visitor.visit::<AddPartitionsToTxnRequest>(),
        ApiKey::ConsumerGroupHeartbeat => visitor.visit::<ConsumerGroupHeartbeatRequest>(),
        ApiKey::EndTxn => visitor.visit::<EndTxnRequest>(),
        ApiKey::Fetch => visitor.visit::<FetchRequest>(),
        ApiKey::FindCoordinator => visitor.visit::<FindCoordinatorRequest>(),
        ApiKey::Heartbeat => visitor.visit::<HeartbeatRequest>(),
        ApiKey::InitProducerId => visitor.visit::<InitProducerIdRequest>(),
        ApiKey::JoinGroup => visitor.visit::<JoinGroupRequest>(),
        ApiKey::LeaveGroup => visitor.visit::<LeaveGroupRequest>(),
        ApiKey::ListOffsets => visitor.visit::<ListOffsetsRequest>(),
        ApiKey::OffsetCommit => visitor.visit::<OffsetCommitRequest>(),
        ApiKey::OffsetFetch => visitor.visit::<OffsetFetchRequest>(),
        ApiKey::Produce => visitor.visit::<ProduceRequest>(),
        ApiKey::ShareAcknowledge => visitor.visit::<ShareAcknowledgeRequest>(),
        ApiKey::ShareFetch => visitor.visit::<ShareFetchRequest>(),
        ApiKey::ShareGroupHeartbeat => visitor.visit::<ShareGroupHeartbeatRequest>(),
        ApiKey::StreamsGroupHeartbeat => visitor.visit::<StreamsGroupHeartbeatRequest>(),
        ApiKey::SyncGroup => visitor.visit::<SyncGroupRequest>(),
        ApiKey::TxnOffsetCommit => visitor.visit::<TxnOffsetCommitRequest>(),
        _ => return None,
    })
}

/// What the rules for an API can say. `None` if they can only delay or lose any of its responses.
pub(crate) fn abilities(api: ApiKey) -> Option<Abilities> {
    struct AbilitiesVisitor;

    impl Visitor for AbilitiesVisitor {
        type Output = Abilities;

        fn visit<Q: Failable>(self) -> Abilities {
            Q::ABILITIES
        }
    }

    visit(api, AbilitiesVisitor)
}
