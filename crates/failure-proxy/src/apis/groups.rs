//! The membership of groups.

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::find_coordinator_response::Coordinator;
use dohle_protocol::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, FindCoordinatorRequest,
    FindCoordinatorResponse, HeartbeatRequest, HeartbeatResponse, JoinGroupRequest,
    JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
    SyncGroupRequest, SyncGroupResponse,
};

use super::{Abilities, Failable, OF_COORDINATOR, Split};
use crate::selector::Selector;

/// The `key_type` of FindCoordinator for groups.
const GROUP_KEY: i8 = 0;

impl Failable for FindCoordinatorRequest {
    const ABILITIES: Abilities = Abilities {
        errors: [
            &[],
            &[
                ErrorCode::CoordinatorNotAvailable,
                ErrorCode::GroupAuthorizationFailed,
                ErrorCode::TransactionalIdAuthorizationFailed,
            ],
        ],
        has_topics: false,
        has_groups: true,
    };

    fn split(self, selector: &Selector<'_>) -> Split<Self> {
        // A transactional id may be the same text as the id of a group.
        if self.key_type != GROUP_KEY {
            return Split::whole(selector.scope.group.is_none(), self);
        }

        // Before version 4, a request has one key.
        if self.coordinator_keys.is_empty() {
            return Split::whole(selector.has_group(&self.key), self);
        }

        Split::by_items(
            self,
            |request| &mut request.coordinator_keys,
            |key| selector.has_group(key),
        )
    }

    fn refusal(&self, error: ErrorCode, _: i16) -> FindCoordinatorResponse {
        let coordinators = self.coordinator_keys.iter().map(|key| Coordinator {
            key: key.clone(),
            node_id: -1,
            port: -1,
            error_code: error.code(),
            ..Default::default()
        });

        FindCoordinatorResponse {
            error_code: error.code(),
            node_id: -1,
            port: -1,
            coordinators: coordinators.collect(),
            ..Default::default()
        }
    }

    fn merge(response: &mut FindCoordinatorResponse, other: FindCoordinatorResponse) {
        response.coordinators.extend(other.coordinators);
    }
}

impl Failable for JoinGroupRequest {
    const ABILITIES: Abilities = Abilities {
        errors: [
            OF_COORDINATOR,
            &[
                ErrorCode::FencedInstanceId,
                ErrorCode::GroupAuthorizationFailed,
                ErrorCode::GroupMaxSizeReached,
                ErrorCode::InconsistentGroupProtocol,
                ErrorCode::InvalidGroupId,
                ErrorCode::InvalidSessionTimeout,
                ErrorCode::RebalanceInProgress,
                ErrorCode::UnknownMemberId,
            ],
        ],
        has_topics: false,
        has_groups: true,
    };

    fn split(self, selector: &Selector<'_>) -> Split<Self> {
        Split::whole(selector.has_group(&self.group_id), self)
    }

    fn refusal(&self, error: ErrorCode, _: i16) -> JoinGroupResponse {
        JoinGroupResponse {
            error_code: error.code(),
            member_id: self.member_id.clone(),
            ..Default::default()
        }
    }
}

impl Failable for SyncGroupRequest {
    const ABILITIES: Abilities = Abilities {
        errors: [
            OF_COORDINATOR,
            &[
                ErrorCode::FencedInstanceId,
                ErrorCode::GroupAuthorizationFailed,
                ErrorCode::IllegalGeneration,
                ErrorCode::InconsistentGroupProtocol,
                ErrorCode::InvalidGroupId,
                ErrorCode::RebalanceInProgress,
                ErrorCode::UnknownMemberId,
            ],
        ],
        has_topics: false,
        has_groups: true,
    };

    fn split(self, selector: &Selector<'_>) -> Split<Self> {
        Split::whole(selector.has_group(&self.group_id), self)
    }

    fn refusal(&self, error: ErrorCode, _: i16) -> SyncGroupResponse {
        SyncGroupResponse {
            error_code: error.code(),
            ..Default::default()
        }
    }
}

impl Failable for HeartbeatRequest {
    const ABILITIES: Abilities = Abilities {
        errors: [
            // A coordinator that is loading lets a heartbeat succeed.
            &[
                ErrorCode::CoordinatorNotAvailable,
                ErrorCode::NotCoordinator,
            ],
            &[
                ErrorCode::FencedInstanceId,
                ErrorCode::GroupAuthorizationFailed,
                ErrorCode::IllegalGeneration,
                ErrorCode::InvalidGroupId,
                ErrorCode::RebalanceInProgress,
                ErrorCode::UnknownMemberId,
            ],
        ],
        has_topics: false,
        has_groups: true,
    };

    fn split(self, selector: &Selector<'_>) -> Split<Self> {
        Split::whole(selector.has_group(&self.group_id), self)
    }

    fn refusal(&self, error: ErrorCode, _: i16) -> HeartbeatResponse {
        HeartbeatResponse {
            error_code: error.code(),
            ..Default::default()
        }
    }
}

impl Failable for LeaveGroupRequest {
    const ABILITIES: Abilities = Abilities {
        errors: [
            OF_COORDINATOR,
            &[
                ErrorCode::FencedInstanceId,
                ErrorCode::GroupAuthorizationFailed,
                ErrorCode::InvalidGroupId,
                ErrorCode::UnknownMemberId,
            ],
        ],
        has_topics: false,
        has_groups: true,
    };

    fn split(self, selector: &Selector<'_>) -> Split<Self> {
        Split::whole(selector.has_group(&self.group_id), self)
    }

    fn refusal(&self, error: ErrorCode, _: i16) -> LeaveGroupResponse {
        LeaveGroupResponse {
            error_code: error.code(),
            ..Default::default()
        }
    }
}

impl Failable for ConsumerGroupHeartbeatRequest {
    const ABILITIES: Abilities = Abilities {
        errors: [
            OF_COORDINATOR,
            &[
                ErrorCode::FencedInstanceId,
                ErrorCode::FencedMemberEpoch,
                ErrorCode::GroupAuthorizationFailed,
                ErrorCode::GroupIdNotFound,
                ErrorCode::GroupMaxSizeReached,
                ErrorCode::InvalidRegularExpression,
                ErrorCode::TopicAuthorizationFailed,
                ErrorCode::UnknownMemberId,
                ErrorCode::UnreleasedInstanceId,
                ErrorCode::UnsupportedAssignor,
                ErrorCode::UnsupportedVersion,
            ],
        ],
        has_topics: false,
        has_groups: true,
    };

    fn split(self, selector: &Selector<'_>) -> Split<Self> {
        Split::whole(selector.has_group(&self.group_id), self)
    }

    fn refusal(&self, error: ErrorCode, _: i16) -> ConsumerGroupHeartbeatResponse {
        ConsumerGroupHeartbeatResponse {
            error_code: error.code(),
            ..Default::default()
        }
    }
}

impl Failable for ShareGroupHeartbeatRequest {
    const ABILITIES: Abilities = Abilities {
        errors: [
            OF_COORDINATOR,
            &[
                ErrorCode::FencedMemberEpoch,
                ErrorCode::GroupAuthorizationFailed,
                ErrorCode::GroupIdNotFound,
                ErrorCode::GroupMaxSizeReached,
                ErrorCode::TopicAuthorizationFailed,
                ErrorCode::UnknownMemberId,
                ErrorCode::UnsupportedVersion,
            ],
        ],
        has_topics: false,
        has_groups: true,
    };

    fn split(self, selector: &Selector<'_>) -> Split<Self> {
        Split::whole(selector.has_group(&self.group_id), self)
    }

    fn refusal(&self, error: ErrorCode, _: i16) -> ShareGroupHeartbeatResponse {
        ShareGroupHeartbeatResponse {
            error_code: error.code(),
            ..Default::default()
        }
    }
}

impl Failable for StreamsGroupHeartbeatRequest {
    const ABILITIES: Abilities = Abilities {
        errors: [
            OF_COORDINATOR,
            &[
                ErrorCode::ClusterAuthorizationFailed,
                ErrorCode::FencedMemberEpoch,
                ErrorCode::GroupAuthorizationFailed,
                ErrorCode::GroupIdNotFound,
                ErrorCode::GroupMaxSizeReached,
                ErrorCode::StreamsInvalidTopology,
                ErrorCode::StreamsInvalidTopologyEpoch,
                ErrorCode::StreamsTopologyFenced,
                ErrorCode::TopicAuthorizationFailed,
                ErrorCode::UnknownMemberId,
                ErrorCode::UnreleasedInstanceId,
                ErrorCode::UnsupportedVersion,
            ],
        ],
        has_topics: false,
        has_groups: true,
    };

    fn split(self, selector: &Selector<'_>) -> Split<Self> {
        Split::whole(selector.has_group(&self.group_id), self)
    }

    fn refusal(&self, error: ErrorCode, _: i16) -> StreamsGroupHeartbeatResponse {
        StreamsGroupHeartbeatResponse {
            error_code: error.code(),
            ..Default::default()
        }
    }
}
