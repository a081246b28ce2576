//! UpdateMirror: what leaders and the mirror coordinator have found at the source. Each item is decided on top of the
//! earlier ones, and all are committed in one entry.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;
use std::time::Duration;

use dohle_metadata::mirrors::{MirrorImage, MirrorTopic};
use dohle_metadata::{Image, MirrorCopy};
use dohle_model::{BrokerId, PartitionIndex, TopicId};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::update_mirror_request::{ChangedCopy, CopiedConfig, CopiedTopic};
use dohle_protocol::messages::update_mirror_response::Refusal;
use dohle_protocol::messages::{UpdateMirrorRequest, UpdateMirrorResponse};
use dohle_protocol::mirrors::{MirrorSeverity, MirrorState};

use super::copies::{self, AclIds};
use super::states::{mirror_state_record, raising_record, topic_record, topic_state_record};
use super::topics::severity_of_uncopied;
use super::{Change, Mirror, failures, find, invalid, topics};
use crate::Controller;
use crate::decision::{ApiError, RECORDS_MAX, TOO_MANY_RECORDS, quoted_topic};
use crate::registration::check_epoch;

/// Applies a broker's report. With an error code in the response, nothing has changed. Otherwise the response names the
/// items that were left out.
pub(crate) fn update_mirror(
    controller: &mut Controller,
    request: &UpdateMirrorRequest,
    now: Duration,
    now_ms: i64,
) -> UpdateMirrorResponse {
    let refusals = admit(controller.image(), request).and_then(|mirror| {
        controller.try_change(now, |context, _| {
            change_states(context.image, &mirror.stored, request, now_ms)
        })?;

        let mirror = Mirror {
            stored: find(controller.image(), &request.name)?.clone(),
            ..mirror
        };

        let update = Update {
            controller,
            mirror,
            now,
            now_ms,
            refusals: Vec::new(),
        };
        Ok(update.apply(request))
    });

    match refusals {
        Ok(refusals) => UpdateMirrorResponse {
            refusals,
            ..Default::default()
        },
        Err(ApiError { code, message }) => UpdateMirrorResponse {
            error_code: code.code(),
            error_message: message,
            ..Default::default()
        },
    }
}

fn admit(image: &Image, request: &UpdateMirrorRequest) -> Result<Mirror, ApiError> {
    let sender = BrokerId(request.broker_id);
    check_epoch(image, sender, request.broker_epoch).map_err(|code| {
        ApiError::new(
            code,
            format!("Broker {sender} is not registered with this epoch."),
        )
    })?;

    let UpdateMirrorRequest {
        catching_up,
        caught_up,
        stopping,
        stops_mirror,
        stopped,
        topics,
        copies,
        ..
    } = request;

    let item_count = catching_up.len()
        + caught_up.len()
        + stopping.len()
        + stopped.len()
        + topics.len()
        + copies.len();
    if (item_count > 0 || *stops_mirror) && image.mirror_coordinator() != Some(sender) {
        return Err(ApiError::new(
            ErrorCode::NotCoordinator,
            format!("Broker {sender} is not the mirror coordinator."),
        ));
    }

    if copies.len() > RECORDS_MAX {
        return Err(ApiError::new(ErrorCode::PolicyViolation, TOO_MANY_RECORDS));
    }

    Mirror::parse(find(image, &request.name)?.clone())
}

/// Changes the states of the mirror and its topics. A cut-over stops all of its topics or none. Reports about topics
/// that have moved on meanwhile have no effect.
fn change_states(
    image: &Image,
    mirror: &MirrorImage,
    request: &UpdateMirrorRequest,
    now_ms: i64,
) -> Change {
    let own = |id: TopicId| {
        image
            .mirrors()
            .topic(id)
            .filter(|topic| topic.mirror_name == mirror.name)
    };

    let refuse = |id: TopicId, reason: &str| {
        let name = image
            .topic_by_id(id)
            .map_or_else(|| id.to_string(), |topic| topic.name.to_string());
        Err(invalid(format!("The topic {name} {reason}.")))
    };

    let mut records = Vec::new();
    for report in &request.catching_up {
        let id = TopicId(report.topic_id);
        let Some(topic) = own(id).filter(|it| it.state.follows_source() && !it.has_caught_up)
        else {
            continue;
        };

        let reported = report
            .caught_up_partitions
            .iter()
            .copied()
            .map(PartitionIndex);
        let exists = |index: &PartitionIndex| {
            let local = image.topic_by_id(id);
            local.is_some_and(|it| it.partition(*index).is_some())
        };

        let mut changed = topic.clone();
        changed.caught_up_partitions.extend(reported.filter(exists));
        if changed != *topic {
            records.push(topic_record(id, &changed));
        }
    }

    for report in &request.caught_up {
        let id = TopicId(report.topic_id);
        let Some(topic) = own(id).filter(|topic| topic.state.follows_source()) else {
            continue;
        };

        let complete_at_ms = report.complete_at_ms.min(now_ms).max(topic.complete_at_ms);
        let changed = MirrorTopic {
            complete_at_ms,
            has_caught_up: true,
            caught_up_partitions: BTreeSet::new(),
            may_truncate: false,
            ..topic.clone()
        };
        if changed != *topic {
            records.push(topic_record(id, &changed));
        }
    }

    let stopping: BTreeSet<TopicId> = request.stopping.iter().copied().map(TopicId).collect();
    for id in stopping.iter().copied() {
        match own(id) {
            None => return refuse(id, "does not belong to the mirror"),
            Some(topic) if topic.state == MirrorState::Paused => return refuse(id, "is paused"),
            Some(_) if failures::failed(image, id).next().is_some() => {
                return refuse(id, "has a failed partition");
            }
            Some(topic) => {
                records.extend(topic_state_record(id, topic, MirrorState::Stopping, now_ms))
            }
        }
    }

    if request.stops_mirror {
        let mut topics = image.mirrors().topics_of(&mirror.name);
        if let Some((id, _)) =
            topics.find(|(id, topic)| topic.state.follows_source() && !stopping.contains(id))
        {
            return refuse(id, "has joined the mirror meanwhile");
        }

        records.extend(mirror_state_record(mirror, MirrorState::Stopped));
    }

    for report in &request.stopped {
        let id = TopicId(report.topic_id);
        let mirrored_end_sum = report.mirrored_end_sum;
        let Some(topic) = own(id).filter(|topic| topic.state == MirrorState::Stopping) else {
            continue;
        };

        let stopped = MirrorTopic {
            state: MirrorState::Stopped,
            mirrored_end_sum,
            ..topic.clone()
        };
        records.push(raising_record(id, &stopped));
    }

    Ok(records)
}

/// The items of a request that are accepted or refused one by one.
struct Update<'a> {
    controller: &'a mut Controller,
    mirror: Mirror,
    now: Duration,
    now_ms: i64,
    refusals: Vec<Refusal>,
}

impl Update<'_> {
    fn apply(mut self, request: &UpdateMirrorRequest) -> Vec<Refusal> {
        for report in &request.failures {
            let sender = BrokerId(request.broker_id);
            let change = failures::store(
                self.controller.image(),
                &self.mirror,
                sender,
                report,
                self.now_ms,
            );

            if let Err(error) = self.controller.try_change(self.now, |_, _| change) {
                self.refusals.push(refusal(
                    MirrorSeverity::Note,
                    "A failure is not stored",
                    error,
                ));
            }
        }

        self.change_copies(&request.copies);

        let batch_size_max = self.controller.batch_size() + RECORDS_MAX;
        for topic in &request.topics {
            let has_room = self.controller.batch_size() < batch_size_max;
            let outcome = if has_room {
                self.change_topic(topic)
            } else {
                Err(invalid(TOO_MANY_RECORDS))
            };

            if let Err(error) = outcome {
                let name = quoted_topic(&topic.name);
                let refusal = refusal(
                    MirrorSeverity::Error,
                    &format!("The topic {name} cannot follow the source"),
                    error,
                );
                self.refusals.push(Refusal {
                    topic: Some(name.to_owned()),
                    ..refusal
                });
            }
        }

        self.refusals
    }

    fn change_copies(&mut self, changes: &[ChangedCopy]) {
        let values: BTreeMap<&str, Option<&str>> = changes
            .iter()
            .map(|it| (&*it.key, it.value.as_deref()))
            .collect();

        let acl_ids = AclIds::new();
        for (key, value) in values {
            let copy = if key.len() <= MirrorCopy::KEY_LENGTH_MAX {
                MirrorCopy::from_key(key)
            } else {
                None
            };
            let Some(copy) = copy else {
                let error = invalid("Its names are too long or invalid.");
                self.refusals.push(refusal(
                    MirrorSeverity::Warning,
                    "An ACL, quota or setting is not copied",
                    error,
                ));
                continue;
            };

            let outcome = self.controller.try_change(self.now, |context, headroom| {
                copies::change(context, headroom, &self.mirror, &copy, value, &acl_ids)
            });
            if let Err(error) = outcome {
                let refusal = refusal(
                    MirrorSeverity::Warning,
                    &format!("The {copy} does not follow the source"),
                    error,
                );
                self.refusals.push(Refusal {
                    group: copy.group().map(str::to_owned),
                    ..refusal
                });
            }
        }
    }

    fn change_topic(&mut self, topic: &CopiedTopic) -> Result<(), ApiError> {
        self.controller.try_change(self.now, |context, headroom| {
            topics::follow(context, headroom, &self.mirror, topic, self.now_ms)
        })?;

        // Some settings are only valid together, but one that is refused must not hold up the others.
        if self.configure(&topic.name, &topic.configs).is_err() {
            for config in &topic.configs {
                if let Err(error) = self.configure(&topic.name, slice::from_ref(config)) {
                    let subject = format!(
                        "The setting {} of the topic {} is not copied",
                        config.name, topic.name
                    );
                    let refusal = refusal(severity_of_uncopied(&config.name), &subject, error);
                    self.refusals.push(Refusal {
                        topic: Some(topic.name.clone()),
                        ..refusal
                    });
                }
            }
        }

        self.controller.try_change(self.now, |context, headroom| {
            topics::grow(context, headroom, topic)
        })
    }

    fn configure(&mut self, topic: &str, configs: &[CopiedConfig]) -> Result<(), ApiError> {
        self.controller.try_change(self.now, |context, _| {
            topics::configure(context, &self.mirror, topic, configs)
        })
    }
}

fn refusal(severity: MirrorSeverity, subject: &str, error: ApiError) -> Refusal {
    let message = format!(
        "{subject}: {}",
        error.message.as_deref().unwrap_or(error.code.name())
    );

    Refusal {
        severity: severity.code(),
        topic: None,
        group: None,
        message,
    }
}
