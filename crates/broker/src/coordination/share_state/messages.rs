//! The five requests to share coordinators and their responses. All have the same outline: a group, its topics, their
//! partitions.

use dohle_model::{PartitionIndex, TopicId};
use dohle_protocol::messages::{
    DeleteShareGroupStateRequest, DeleteShareGroupStateResponse, InitializeShareGroupStateRequest,
    InitializeShareGroupStateResponse, ReadShareGroupStateRequest, ReadShareGroupStateResponse,
    ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse,
    WriteShareGroupStateRequest, WriteShareGroupStateResponse, delete_share_group_state_request,
    delete_share_group_state_response, initialize_share_group_state_request,
    initialize_share_group_state_response, read_share_group_state_request,
    read_share_group_state_response, read_share_group_state_summary_request,
    read_share_group_state_summary_response, write_share_group_state_request,
    write_share_group_state_response,
};
use dohle_protocol::{ErrorCode, Request};
use dohle_share_coordinator::ShareStateError;

/// A value for each partition, in the order of a message.
pub(crate) type ByTopic<T> = Vec<(TopicId, Vec<(PartitionIndex, T)>)>;

/// The result of each partition of the request `Q`.
pub(crate) type Results<Q> = ByTopic<Result<<Q as StateRequest>::PartitionResult, ShareStateError>>;

/// A request to a share coordinator. These functions take care of the partitions' indexes and errors.
pub(crate) trait StateRequest: Request {
    /// A partition of the request.
    type PartitionData: Send;
    /// A partition of the response.
    type PartitionResult: Send;

    fn from_parts(group_id: String, topics: ByTopic<Self::PartitionData>) -> Self;
    /// Takes the group id and the topics out of the request.
    fn take_parts(&mut self) -> (String, ByTopic<Self::PartitionData>);
    fn response(results: Results<Self>) -> Self::Response;
    fn results(response: Self::Response) -> Results<Self>;
}

macro_rules! state_requests {
    ($($request:ident, $asked:ident::$topic:ident => $response:ident, $answered:ident::$result:ident;)*) => {$(
        impl StateRequest for $request {
            type PartitionData = $asked::PartitionData;
            type PartitionResult = $answered::PartitionResult;

            fn from_parts(group_id: String, topics: ByTopic<Self::PartitionData>) -> Self {
                let partition = |(index, mut data): (PartitionIndex, Self::PartitionData)| {
                    data.partition = index.0;
                    data
                };
                let topics = topics.into_iter().map(|(id, partitions)| $asked::$topic {
                    topic_id: id.0,
                    partitions: partitions.into_iter().map(partition).collect(),
                });
                Self { group_id, topics: topics.collect() }
            }

            fn take_parts(&mut self) -> (String, ByTopic<Self::PartitionData>) {
                let topics = self.topics.drain(..).map(|topic| {
                    let partitions = topic.partitions.into_iter().map(|data| (PartitionIndex(data.partition), data));
                    (TopicId(topic.topic_id), partitions.collect())
                });
                (std::mem::take(&mut self.group_id), topics.collect())
            }

            fn response(results: Results<Self>) -> $response {
                let partition = |(index, result): (PartitionIndex, Result<Self::PartitionResult, ShareStateError>)| {
                    let (mut result, error) = match result {
                        Ok(result) => (result, None),
                        Err(error) => (Self::PartitionResult::default(), Some(error)),
                    };
                    result.partition = index.0;
                    if let Some(error) = error {
                        result.error_code = error.code.code();
                        result.error_message = Some(error.message.into_owned());
                    }
                    result
                };
                let results = results.into_iter().map(|(id, partitions)| $answered::$result {
                    topic_id: id.0,
                    partitions: partitions.into_iter().map(partition).collect(),
                });
                $response { results: results.collect() }
            }

            fn results(response: $response) -> Results<Self> {
                let partition = |result: Self::PartitionResult| {
                    let index = PartitionIndex(result.partition);
                    match ErrorCode::from_code(result.error_code).unwrap_or(ErrorCode::UnknownServerError) {
                        ErrorCode::None => (index, Ok(result)),
                        code => (index, Err(ShareStateError { code, message: result.error_message.unwrap_or_default().into() })),
                    }
                };
                let topics = response.results.into_iter();
                topics.map(|topic| (TopicId(topic.topic_id), topic.partitions.into_iter().map(partition).collect())).collect()
            }
        }
    )*};
}

state_requests! {
    InitializeShareGroupStateRequest, initialize_share_group_state_request::InitializeStateData
        => InitializeShareGroupStateResponse, initialize_share_group_state_response::InitializeStateResult;
    ReadShareGroupStateRequest, read_share_group_state_request::ReadStateData
        => ReadShareGroupStateResponse, read_share_group_state_response::ReadStateResult;
    WriteShareGroupStateRequest, write_share_group_state_request::WriteStateData
        => WriteShareGroupStateResponse, write_share_group_state_response::WriteStateResult;
    DeleteShareGroupStateRequest, delete_share_group_state_request::DeleteStateData
        => DeleteShareGroupStateResponse, delete_share_group_state_response::DeleteStateResult;
    ReadShareGroupStateSummaryRequest, read_share_group_state_summary_request::ReadStateSummaryData
        => ReadShareGroupStateSummaryResponse, read_share_group_state_summary_response::ReadStateSummaryResult;
}
