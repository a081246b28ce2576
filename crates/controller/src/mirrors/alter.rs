//! AlterMirror: the commands of operators.

use std::collections::BTreeSet;

use dohle_metadata::mirrors::{MirrorImage, MirrorTopic, RETENTION_LIMITS, moved_record};
use dohle_metadata::{Image, TopicImage, features};
use dohle_model::TopicName;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::alter_mirror_request::AlteredTopic;
use dohle_protocol::messages::alter_mirror_response::AlteredTopicResult;
use dohle_protocol::messages::{AlterMirrorRequest, AlterMirrorResponse};
use dohle_protocol::mirrors::{MirrorFailureCause, MirrorOperation, MirrorState};
use dohle_protocol::records::metadata::mirror_record::MirrorEntry;
use dohle_protocol::records::metadata::{MetadataRecord, MirrorRecord};

use super::states::{
    mirror_record, mirror_state_record, set_read_only, topic_record, topic_state_record,
};
use super::{Change, Mirror, copies, failures, find, invalid, topics};
use crate::decision::{ApiError, Context, Decision, quoted_topic};
use crate::producer_ids::jump_record;

/// The maximum length of the source's cluster id. The entry of each topic has a copy of it.
const CLUSTER_ID_BYTES_MAX: usize = 128;

/// Carries out a command. With an error code in the response, nothing has changed. Otherwise each topic that is
/// concerned has its own result.
pub(crate) fn alter_mirror(
    context: &Context<'_>,
    cluster_id: &str,
    request: &AlterMirrorRequest,
    now_ms: i64,
) -> Decision<AlterMirrorResponse> {
    let mut alteration = Alteration {
        context,
        cluster_id,
        request,
        now_ms,
        records: Vec::new(),
        results: Vec::new(),
    };

    if let Err(ApiError { code, message }) = alteration.decide() {
        let response = AlterMirrorResponse {
            error_code: code.code(),
            error_message: message,
            ..Default::default()
        };
        return Decision::unchanged(response);
    }

    let Alteration {
        records, results, ..
    } = alteration;
    if !records.is_empty() {
        let operation = MirrorOperation::from_code(request.operation).map(MirrorOperation::name);
        tracing::info!(
            mirror = quoted_topic(&request.name),
            operation,
            topics = results.len(),
            "altering a mirror"
        );
    }

    Decision {
        records,
        response: AlterMirrorResponse {
            topics: results,
            ..Default::default()
        },
    }
}

struct Alteration<'a> {
    context: &'a Context<'a>,
    cluster_id: &'a str,
    request: &'a AlterMirrorRequest,
    now_ms: i64,
    records: Vec<MetadataRecord>,
    results: Vec<AlteredTopicResult>,
}

impl Alteration<'_> {
    fn decide(&mut self) -> Result<(), ApiError> {
        let image = self.context.image;
        let request = self.request;
        let mirror = || find(image, &request.name);
        let named = request.topics.as_deref().unwrap_or_default();

        match check_request(image, request)? {
            MirrorOperation::Create => self.create()?,
            MirrorOperation::Alter => self.alter(mirror()?)?,
            MirrorOperation::Pause => self.change_state(mirror()?, MirrorState::Paused)?,
            MirrorOperation::Resume => self.change_state(mirror()?, MirrorState::Mirroring)?,
            MirrorOperation::ForceStop => self.change_state(mirror()?, MirrorState::Stopping)?,
            MirrorOperation::Recover => self.recover(mirror()?),
            MirrorOperation::Delete => self.records = delete(image, mirror()?)?,
            MirrorOperation::Reverse => self.reverse(named)?,
            MirrorOperation::MakeReadOnly => {
                self.for_each(named, |topic, _| set_read_only(image, topic, true))
            }
            MirrorOperation::MakeWritable => {
                self.for_each(named, |topic, _| set_read_only(image, topic, false))
            }
        }

        Ok(())
    }

    fn for_each(
        &mut self,
        asked: &[AlteredTopic],
        decide: impl Fn(&TopicImage, &AlteredTopic) -> Change,
    ) {
        for asked in asked {
            let change = match self.context.image.topic(&asked.name) {
                Some(topic) => decide(topic, asked),
                None => Err(ApiError::new(
                    ErrorCode::UnknownTopicOrPartition,
                    "The topic does not exist.",
                )),
            };

            let error = match change {
                Ok(records) => {
                    self.records.extend(records);
                    None
                }
                Err(error) => Some(error),
            };
            let (error_code, error_message) = ApiError::parts(error);
            self.results.push(AlteredTopicResult {
                name: asked.name.clone(),
                error_code,
                error_message,
            });
        }
    }

    /// The topics that the request names, or else those that follow the source and pass the filter.
    fn selected(
        &self,
        mirror: &MirrorImage,
        is_concerned: impl Fn(&TopicImage) -> bool,
    ) -> Vec<AlteredTopic> {
        self.request.topics.clone().unwrap_or_else(|| {
            let topics =
                following(self.context.image, mirror).filter(|(topic, _)| is_concerned(topic));
            topics
                .map(|(topic, _)| AlteredTopic {
                    name: topic.name.to_string(),
                    ..Default::default()
                })
                .collect()
        })
    }

    /// A mirror with the name and the source of the request, and without settings.
    fn new_mirror(&self) -> Result<MirrorImage, ApiError> {
        let name = self.request.name.clone();
        let source_cluster_id = self.request.source_cluster_id.clone();

        if TopicName::from(name.as_str()).validate().is_err() {
            return Err(invalid(
                "The name of a mirror has 1 to 249 ASCII letters, digits, '.', '_' and '-'.",
            ));
        }

        if !(1..=CLUSTER_ID_BYTES_MAX).contains(&source_cluster_id.len()) {
            return Err(invalid(format!(
                "The cluster id of the source must have 1 to {CLUSTER_ID_BYTES_MAX} bytes."
            )));
        }

        if source_cluster_id == self.cluster_id {
            return Err(invalid(
                "The source has the id of this cluster, and a cluster cannot mirror itself.",
            ));
        }

        Ok(MirrorImage {
            name,
            state: MirrorState::Mirroring,
            source_cluster_id,
            configs: Default::default(),
        })
    }

    /// Applies the settings of the request.
    fn configured(&self, mut mirror: MirrorImage) -> Result<Mirror, ApiError> {
        let source = &self.request.source_cluster_id;
        if !source.is_empty() && *source != mirror.source_cluster_id {
            let message = format!(
                "The mirror {} copies another cluster, {}.",
                mirror.name, mirror.source_cluster_id
            );
            return Err(ApiError::new(ErrorCode::InconsistentClusterId, message));
        }

        for config in &self.request.configs {
            match &config.value {
                Some(value) => mirror.configs.insert(config.name.clone(), value.clone()),
                None => mirror.configs.remove(&config.name),
            };
        }

        Mirror::parse(mirror)
    }

    fn create(&mut self) -> Result<(), ApiError> {
        let mirror = self.configured(self.new_mirror()?)?.stored;
        match self.context.image.mirrors().get(&mirror.name) {
            Some(present) if *present == mirror => {}
            Some(present) => {
                let message = format!(
                    "The mirror {} already exists, and is {}.",
                    present.name,
                    present.state.name()
                );
                return Err(ApiError::new(ErrorCode::DuplicateResource, message));
            }
            None => {
                self.records.push(mirror_record(&mirror));
                self.records.extend(jump_record(self.context));
            }
        }

        Ok(())
    }

    fn alter(&mut self, mirror: &MirrorImage) -> Result<(), ApiError> {
        let image = self.context.image;
        let altered = self.configured(mirror.clone())?;

        if !self.request.may_truncate {
            check_retention_stays(image, &altered)?;
        }

        self.records = replace(image, &altered)?;
        Ok(())
    }

    fn reverse(&mut self, named: &[AlteredTopic]) -> Result<(), ApiError> {
        let image = self.context.image;
        let may_truncate = self.request.may_truncate;
        let now_ms = self.now_ms;

        let present = image.mirrors().get(&self.request.name).cloned();
        let mut mirror = self.configured(present.unwrap_or(self.new_mirror()?))?;
        check_not_paused(&mirror.stored)?;
        check_retention_stays(image, &mirror)?;

        let was_stopped = mirror.stored.state == MirrorState::Stopped;
        mirror.stored.state = MirrorState::Mirroring;
        self.for_each(named, |topic, asked| {
            topics::reverse(image, &mirror, topic, asked, may_truncate, now_ms)
        });

        if !self.records.is_empty() {
            // This cluster is a copy again, which must also get the topics that it has deleted during the failover.
            if was_stopped {
                let name = &mirror.stored.name;
                let moved = image.mirrors().moved_topics(name);
                self.records
                    .extend(moved.map(|topic| moved_record(name, topic, false).into()));
            }

            self.records.extend(jump_record(self.context));
        }

        if self.results.iter().any(|result| result.error_code == 0) {
            self.records.splice(..0, replace(image, &mirror)?);
        }

        Ok(())
    }

    fn change_state(&mut self, mirror: &MirrorImage, state: MirrorState) -> Result<(), ApiError> {
        let image = self.context.image;
        let now_ms = self.now_ms;

        if state.follows_source() && !mirror.state.follows_source() {
            return Err(invalid(format!(
                "The mirror {} is stopped, which cannot be undone.",
                mirror.name
            )));
        }

        if self.request.topics.is_none() {
            let state = if state.follows_source() {
                state
            } else {
                MirrorState::Stopped
            };
            self.records.extend(mirror_state_record(mirror, state));
        } else if state == MirrorState::Mirroring {
            check_not_paused(mirror)?;
        }

        self.for_each(&self.selected(mirror, |_| true), |topic, _| {
            let mirrored = entry_of(image, mirror, topic)?;
            if state.follows_source() && !mirrored.state.follows_source() {
                return Err(invalid(format!(
                    "The topic is {}, which cannot be undone.",
                    mirrored.state.name()
                )));
            }

            let mut records = failures::retry(image, topic.id, |_| state == MirrorState::Mirroring);
            records.extend(topic_state_record(topic.id, mirrored, state, now_ms));
            Ok(records)
        });

        Ok(())
    }

    fn recover(&mut self, mirror: &MirrorImage) {
        let image = self.context.image;
        let now_ms = self.now_ms;
        let selected = self.selected(mirror, |topic| {
            failures::failed(image, topic.id).next().is_some()
        });

        self.for_each(&selected, |topic, asked| {
            entry_of(image, mirror, topic)?;
            failures::recover(image, topic, asked, now_ms)
        });
    }
}

/// Refuses a request that lacks what its operation needs, or has fields that would be ignored.
fn check_request(image: &Image, request: &AlterMirrorRequest) -> Result<MirrorOperation, ApiError> {
    use MirrorOperation::{Alter, Create, Delete, MakeReadOnly, MakeWritable, Recover, Reverse};

    let operation = MirrorOperation::from_code(request.operation)
        .ok_or_else(|| invalid(format!("The operation {} is unknown.", request.operation)))?;
    if matches!(operation, Create | Reverse | MakeReadOnly) && !features::has_mirrors(image) {
        let message = "Mirrors and read-only topics need dohle.version 2. Once all nodes run a release of Dohle that \
                       supports it, run `kafka-features upgrade --feature dohle.version=2`.";
        return Err(ApiError::new(ErrorCode::UnsupportedVersion, message));
    }

    let named = request.topics.as_deref().unwrap_or_default();
    let mut seen = BTreeSet::new();
    let lacks_offsets = |topic: &AlteredTopic| {
        ![0, topic.partitions.as_ref().map_or(0, Vec::len)].contains(&topic.recovery_offsets.len())
    };

    let fault = match operation {
        Create | Alter | Delete if request.topics.is_some() => "takes no list of topics",
        Reverse | MakeReadOnly | MakeWritable if named.is_empty() => "needs topics",
        _ if !request.configs.is_empty() && !matches!(operation, Create | Alter | Reverse) => {
            "takes no settings"
        }
        _ if operation != Recover && named.iter().any(|topic| topic.partitions.is_some()) => {
            "takes no partitions"
        }
        _ if named.iter().any(lacks_offsets) => {
            "takes a recovery offset for each partition, or none"
        }
        _ if !named.iter().all(|topic| seen.insert(&topic.name)) => "takes each topic only once",
        _ => return Ok(operation),
    };

    Err(invalid(format!(
        "The operation {} {fault}.",
        operation.name()
    )))
}

/// Refuses a paused mirror. No topic follows such a mirror, because its ACLs would not.
fn check_not_paused(mirror: &MirrorImage) -> Result<(), ApiError> {
    if mirror.state == MirrorState::Paused {
        return Err(invalid(format!(
            "The whole mirror {} is paused. Resume it without naming topics.",
            mirror.name
        )));
    }

    Ok(())
}

/// Refuses settings with which a topic would take a limit of retention from the source, and so lose older records.
fn check_retention_stays(image: &Image, altered: &Mirror) -> Result<(), ApiError> {
    // Settings that this release cannot use must stay repairable.
    let present = image.mirrors().get(&altered.stored.name).cloned();
    let Some(Ok(present)) = present.map(Mirror::parse) else {
        return Ok(());
    };

    let is_new = |name: &&str| {
        altered.config.copies_topic_config(name) && !present.config.copies_topic_config(name)
    };
    for name in RETENTION_LIMITS.into_iter().filter(is_new) {
        if let Some((topic, _)) =
            following(image, &present.stored).find(|(_, entry)| !entry.keeps_setting(name))
        {
            let message = format!(
                "The topic {} would take {name} from the source, and could lose its older records. Keep that in \
                 mirror.topic.properties.exclude, or remove it with `dohle mirror alter --yes`.",
                topic.name
            );
            return Err(ApiError::new(ErrorCode::InvalidConfig, message));
        }
    }

    Ok(())
}

fn entry_of<'a>(
    image: &'a Image,
    mirror: &MirrorImage,
    topic: &TopicImage,
) -> Result<&'a MirrorTopic, ApiError> {
    let entry = image
        .mirrors()
        .topic(topic.id)
        .filter(|entry| entry.mirror_name == mirror.name);

    entry.ok_or_else(|| {
        invalid(format!(
            "The topic does not belong to the mirror {}.",
            mirror.name
        ))
    })
}

/// The topics of a mirror whose stop has not begun, ordered by name.
fn following<'a>(
    image: &'a Image,
    mirror: &'a MirrorImage,
) -> impl Iterator<Item = (&'a TopicImage, &'a MirrorTopic)> {
    let topics = image
        .topics()
        .filter_map(|topic| Some((&**topic, image.mirrors().topic(topic.id)?)));
    topics.filter(|(_, entry)| entry.mirror_name == mirror.name && entry.state.follows_source())
}

/// Stores a mirror with other settings, and what follows from them for its topics.
fn replace(image: &Image, Mirror { stored, config }: &Mirror) -> Change {
    if image.mirrors().get(&stored.name) == Some(stored) {
        return Ok(Vec::new());
    }

    let mut records = vec![mirror_record(stored)];

    // Including such a name again is the way to get a new copy of its topic.
    let left_out = image
        .mirrors()
        .moved_topics(&stored.name)
        .filter(|topic| !config.includes_topic(topic));
    records.extend(left_out.map(|topic| moved_record(&stored.name, topic, false).into()));

    for (topic, entry) in following(image, stored) {
        // Leaving the mirror cannot be undone, so a slip in a pattern must not cause it.
        if !config.includes_topic(&topic.name) {
            let message = format!(
                "The patterns leave out the topic {}, which the mirror copies. Include it, or end its copy first with \
                 `dohle mirror stop --force --topics`.",
                topic.name
            );
            return Err(ApiError::new(ErrorCode::InvalidConfig, message));
        }

        let has_own_retention =
            config.has_own_retention() || (entry.is_reversed && entry.has_own_retention);
        if entry.has_own_retention != has_own_retention {
            let changed = MirrorTopic {
                has_own_retention,
                ..entry.clone()
            };
            records.push(topic_record(topic.id, &changed));
        }

        // Diverged partitions recover when their leaders report them again.
        if config.unclean_leader_election_enable && entry.state == MirrorState::Mirroring {
            records.extend(failures::retry(image, topic.id, |cause| {
                cause == MirrorFailureCause::Diverged
            }));
        }
    }

    Ok(records)
}

fn delete(image: &Image, mirror: &MirrorImage) -> Change {
    let name = mirror.name.clone();
    let count = image
        .mirrors()
        .topics_of(&name)
        .filter(|(_, topic)| topic.state != MirrorState::Stopped)
        .count();
    if count > 0 {
        return Err(invalid(format!(
            "The mirror {name} has topics that are not stopped ({count}). Run `dohle mirror stop` first."
        )));
    }

    let mut records = copies::hand_over(image, mirror)?;
    let deletion = MirrorRecord {
        mirrors: vec![MirrorEntry {
            name,
            ..Default::default()
        }],
        ..Default::default()
    };
    records.push(deletion.into());

    Ok(records)
}
