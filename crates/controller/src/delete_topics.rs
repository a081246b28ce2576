//! DeleteTopics, by name or by id (KIP-516).

use std::collections::{BTreeMap, BTreeSet};

use dohle_metadata::TopicImage;
use dohle_model::{TopicId, Uuid};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::delete_topics_request::DeleteTopicState;
use dohle_protocol::messages::delete_topics_response::DeletableTopicResult;
use dohle_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse};
use dohle_protocol::records::metadata::{MetadataRecord, RemoveTopicRecord};

use crate::decision::{ApiError, Context, Decision, RECORDS_MAX, TOO_MANY_RECORDS};
use crate::mutation_quota::MutationQuota;
use crate::tiering;
use crate::topic_gate::{self, Origin};

/// Deletes all topics of a request that can be deleted. Each topic has its own result. Supports the format of version 6
/// as well as the names of earlier versions, and answers both with names and ids.
pub(crate) fn delete_topics(
    context: &Context<'_>,
    request: &DeleteTopicsRequest,
    quota: &mut MutationQuota<'_>,
    now_ms: i64,
) -> Decision<DeleteTopicsResponse> {
    let by_name = |name: &String| DeleteTopicState {
        name: Some(name.clone()),
        topic_id: Uuid::ZERO,
    };
    let wanted: Vec<DeleteTopicState> = request
        .topics
        .iter()
        .cloned()
        .chain(request.topic_names.iter().map(by_name))
        .collect();

    let refuse_all = |error: ErrorCode, message: Option<&str>| {
        let refuse = |state: &DeleteTopicState| DeletableTopicResult {
            name: state.name.clone(),
            topic_id: state.topic_id,
            error_code: error.code(),
            error_message: message.map(str::to_owned),
        };

        let responses = wanted.iter().map(refuse).collect();
        Decision::unchanged(DeleteTopicsResponse {
            responses,
            ..Default::default()
        })
    };

    if !context.config.delete_topic_enable {
        return refuse_all(ErrorCode::TopicDeletionDisabled, None);
    }

    let asked_for = RequestCounts::new(&wanted);
    let mut records: Vec<MetadataRecord> = Vec::new();
    let mut responses = Vec::with_capacity(wanted.len());
    let mut answered = BTreeSet::new();
    for state in &wanted {
        let is_named = state.name.is_some() || !state.topic_id.is_zero();
        if is_named && !answered.insert((state.name.as_deref(), state.topic_id)) {
            continue;
        }

        match find(context, &asked_for, state) {
            Ok(Some((name, id))) => {
                let topic = context.image.topic_by_id(id);
                let admitted = topic.map_or(Ok(()), |topic| admit(context, topic, quota));
                if admitted.is_ok() {
                    records.push(RemoveTopicRecord { topic_id: id.0 }.into());
                }

                let (error_code, error_message) = ApiError::parts(admitted.err());
                responses.push(DeletableTopicResult {
                    name: Some(name),
                    topic_id: id.0,
                    error_code,
                    error_message,
                });
            }
            Ok(None) => {}
            Err((topic_id, error)) => responses.push(DeletableTopicResult {
                name: state.name.clone(),
                topic_id,
                error_code: error.code.code(),
                error_message: error.message,
            }),
        }
    }

    if records.len() > RECORDS_MAX {
        return refuse_all(ErrorCode::PolicyViolation, Some(TOO_MANY_RECORDS));
    }

    let deleted = || {
        responses
            .iter()
            .filter(|topic| topic.error_code == ErrorCode::None.code())
    };
    records.extend(tiering::deletion_records(
        context.image,
        deleted().map(|topic| TopicId(topic.topic_id)),
        now_ms,
    ));

    for topic in deleted() {
        records.extend(crate::mirrors::deletion_record(
            context.image,
            TopicId(topic.topic_id),
        ));
        tracing::info!(topic = topic.name, topic_id = %topic.topic_id, "deleting a topic");
    }

    Decision {
        records,
        response: DeleteTopicsResponse {
            responses,
            throttle_time_ms: quota.throttle_time_ms(),
        },
    }
}

/// Counts a deletion against the quota of the client, unless that or a rule refuses it.
fn admit(
    context: &Context<'_>,
    topic: &TopicImage,
    quota: &mut MutationQuota<'_>,
) -> Result<(), ApiError> {
    let overrides = context.image.topic_overrides(&topic.name);
    let before = topic_gate::state_of(topic, &overrides);
    topic_gate::check(
        context.config,
        Origin::Client,
        &topic.name,
        Some(&before),
        None,
    )?;

    quota.take(before.partitions)
}

/// How many entries of a request specify only a given name, or only a given id.
struct RequestCounts<'a> {
    names: BTreeMap<&'a str, usize>,
    ids: BTreeMap<Uuid, usize>,
}

impl<'a> RequestCounts<'a> {
    fn new(wanted: &'a [DeleteTopicState]) -> Self {
        let mut asked_for = Self {
            names: BTreeMap::new(),
            ids: BTreeMap::new(),
        };
        for state in wanted {
            match &state.name {
                Some(name) if state.topic_id.is_zero() => {
                    *asked_for.names.entry(name).or_default() += 1
                }
                None if !state.topic_id.is_zero() => {
                    *asked_for.ids.entry(state.topic_id).or_default() += 1
                }
                _ => {}
            }
        }

        asked_for
    }

    fn by_name(&self, name: &str) -> usize {
        self.names.get(name).copied().unwrap_or(0)
    }

    fn by_id(&self, id: Uuid) -> usize {
        self.ids.get(&id).copied().unwrap_or(0)
    }
}

/// Finds the topic that an entry of the request refers to. Returns `None` if another entry answers for it. Errors
/// include the id for the response.
fn find(
    context: &Context<'_>,
    asked_for: &RequestCounts<'_>,
    state: &DeleteTopicState,
) -> Result<Option<(String, TopicId)>, (Uuid, ApiError)> {
    let refuse = |id: Uuid, code: ErrorCode, message: &str| Err((id, ApiError::new(code, message)));
    let invalid = |message: &str| refuse(state.topic_id, ErrorCode::InvalidRequest, message);

    match (&state.name, state.topic_id) {
        (Some(_), id) if !id.is_zero() => {
            invalid("You may not specify both topic name and topic id.")
        }
        (None, Uuid::ZERO) => invalid("Neither topic name nor id were specified."),
        (None, id) if asked_for.by_id(id) > 1 => invalid("Duplicate topic id."),
        (None, id) => match context.image.topic_by_id(TopicId(id)) {
            None => refuse(
                id,
                ErrorCode::UnknownTopicId,
                "This server does not host this topic ID.",
            ),
            // The entry with the name reports the error.
            Some(topic) if asked_for.by_name(&topic.name) == 1 => Ok(None),
            Some(topic) => Ok(Some((topic.name.as_str().to_owned(), topic.id))),
        },
        (Some(name), _) if asked_for.by_name(name) > 1 => invalid("Duplicate topic name."),
        (Some(name), _) => match context.image.topic(name) {
            None => refuse(
                Uuid::ZERO,
                ErrorCode::UnknownTopicOrPartition,
                "This server does not host this topic-partition.",
            ),
            Some(topic) if asked_for.by_id(topic.id.0) > 0 => refuse(
                topic.id.0,
                ErrorCode::InvalidRequest,
                "The provided topic name maps to an ID that was already supplied.",
            ),
            Some(topic) => Ok(Some((name.clone(), topic.id))),
        },
    }
}
