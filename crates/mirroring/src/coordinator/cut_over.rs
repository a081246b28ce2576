//! One attempt at a planned cut-over. Only its last step changes the mirror.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dohle_config::NamePatterns;
use dohle_model::TopicId;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::describe_mirrors_response::DescribedFinding;
use dohle_protocol::messages::{
    CutOverMirrorRequest, CutOverMirrorResponse, MetadataRequest, UpdateMirrorRequest,
};
use dohle_protocol::mirrors::{AHEAD_OF_SOURCE, MirrorSeverity, MirrorState};
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::deletions::deletion;
use super::ends::{EndKind, SourceEnds};
use super::groups::SourceGroups;
use super::obstacles::Selection;
use super::offsets::{explain, is_at_work_here};
use super::own_offsets::{OwnOffsets, OwnPartitions};
use super::progress::Progress;
use super::status::group_warning;
use super::{Coordinator, POLL_INTERVAL};
use crate::local_mirror::find_topic;
use crate::metadata_sync::SyncError;
use crate::{DestinationError, SourceError};

const OBSTACLES_MAX: usize = 20;
/// How long the partitions may take to reach the ends of the source, and to confirm them.
const RECORDS_PATIENCE: Duration = Duration::from_secs(5);
/// How long an attempt waits for offsets that none of its topics has.
const OTHER_OFFSETS_PATIENCE: Duration = Duration::from_secs(3);
/// The part of the timeout that is kept for the controller, unless that is more than a tenth.
const CONTROLLER_TIME: Duration = Duration::from_secs(1);

/// Why an attempt has ended.
struct Obstacles(Vec<String>);

impl From<SourceError> for Obstacles {
    fn from(error: SourceError) -> Self {
        Self(vec![format!(
            "The source cannot be asked ({error}). If it is lost, fail over with --force."
        )])
    }
}

impl From<SyncError> for Obstacles {
    fn from(error: SyncError) -> Self {
        match error {
            SyncError::Source(error) => error.into(),
            error => Self(vec![error.as_finding()]),
        }
    }
}

fn require_none(obstacles: Vec<String>) -> Result<(), Obstacles> {
    if obstacles.is_empty() {
        Ok(())
    } else {
        Err(Obstacles(obstacles))
    }
}

pub(crate) fn refusal(code: ErrorCode, message: String) -> CutOverMirrorResponse {
    CutOverMirrorResponse {
        error_code: code.code(),
        error_message: Some(message),
        ..Default::default()
    }
}

impl Coordinator {
    pub(crate) async fn cut_over(
        &self,
        request: &CutOverMirrorRequest,
        called_off: impl Future<Output = ()>,
    ) -> CutOverMirrorResponse {
        // A negated timeout asks for a dry run. A coordinator would ignore a field that it does not know, and stop.
        let is_dry_run = request.timeout_ms < 0;
        let timeout = Duration::from_millis(request.timeout_ms.unsigned_abs().into());
        let Ok(quiet_time) = u64::try_from(request.quiet_ms).map(Duration::from_millis) else {
            return refusal(
                ErrorCode::InvalidRequest,
                "The quiet time must not be negative.".to_owned(),
            );
        };

        if request.topics.as_ref().is_some_and(Vec::is_empty) {
            return refusal(
                ErrorCode::InvalidRequest,
                "The list of topics is empty.".to_owned(),
            );
        }

        let [Ok(kept_groups), Ok(copied_groups)] =
            [&request.kept_groups, &request.copied_groups].map(|it| NamePatterns::parse(it))
        else {
            return refusal(
                ErrorCode::InvalidRequest,
                "A pattern for groups is invalid.".to_owned(),
            );
        };

        let deadline = Instant::now() + timeout;
        let image = self.local.broker.image.load_full();
        let mirror = &*request.name;
        let names = request.topics.clone().unwrap_or_else(|| {
            image
                .mirrors()
                .topics_of(mirror)
                .filter_map(|(id, _)| Some(image.topic_by_id(id)?.name.to_string()))
                .collect()
        });

        let mut selection = Selection {
            mirror,
            is_whole_mirror: request.topics.is_none(),
            topics: BTreeMap::new(),
        };

        for name in &names {
            let Some((topic, mirrored)) = find_topic(&image, mirror, name) else {
                return refusal(
                    ErrorCode::UnknownTopicOrPartition,
                    format!("The mirror has no topic {name:.255}."),
                );
            };

            if mirrored.state.follows_source() {
                selection.topics.insert(topic.name.clone(), topic.id);
            }
        }

        let stopping_topics = selection.topics.keys().map(ToString::to_string).collect();
        let success = CutOverMirrorResponse {
            stopping_topics,
            ..Default::default()
        };

        let definition = image.mirrors().get(mirror);
        let stops_mirror = selection.is_whole_mirror;
        if selection.topics.is_empty()
            && (!stops_mirror || definition.is_some_and(|it| it.state == MirrorState::Stopped))
        {
            return success;
        }

        let mut attempt = Attempt {
            coordinator: self,
            selection: &selection,
            is_dry_run,
            kept_groups,
            copied_groups,
            delays: Vec::new(),
            needs_choice: false,
            warnings: Vec::new(),
        };

        let outcome = tokio::select! {
            biased;
            () = called_off => Ok(require_none(vec!["The attempt was interrupted.".to_owned()])),
            outcome = timeout_at(deadline - CONTROLLER_TIME.min(timeout / 10), attempt.run(quiet_time)) => outcome,
        };

        let mut obstacles = match outcome {
            Ok(Err(Obstacles(obstacles))) => obstacles,
            Err(_) if !attempt.delays.is_empty() => attempt.delays,
            Ok(Ok(())) if self.local.broker.image.load().mirrors().get(mirror) != definition => {
                vec!["The mirror has just been altered.".to_owned()]
            }
            Ok(Ok(())) if Instant::now() < deadline => Vec::new(),
            _ => vec!["The time was over before both clusters had answered.".to_owned()],
        };

        if obstacles.len() > OBSTACLES_MAX {
            let omitted = obstacles.split_off(OBSTACLES_MAX - 1).len();
            obstacles.push(format!("There are {omitted} further obstacles."));
        }

        if !obstacles.is_empty() {
            return CutOverMirrorResponse {
                obstacles,
                needs_choice: attempt.needs_choice,
                ..Default::default()
            };
        }

        if is_dry_run {
            return CutOverMirrorResponse {
                warnings: attempt.warnings,
                ..success
            };
        }

        let stopping = selection.topics.values().map(|id| id.0).collect();
        let update = UpdateMirrorRequest {
            name: mirror.to_owned(),
            stopping,
            stops_mirror,
            ..Default::default()
        };

        let reason = match timeout_at(deadline, self.local.broker.destination.update(update)).await
        {
            Ok(Ok(_)) => {
                return CutOverMirrorResponse {
                    warnings: attempt.warnings,
                    ..success
                };
            }
            Ok(Err(DestinationError::Refused { message, .. })) => {
                let obstacles = vec![format!("The controller has refused the stop ({message}).")];
                return CutOverMirrorResponse {
                    obstacles,
                    ..Default::default()
                };
            }
            Ok(Err(error @ (DestinationError::Unconfirmed(_) | DestinationError::Fenced))) => {
                error.to_string()
            }
            Err(_) => "the time was over".to_owned(),
        };

        refusal(
            ErrorCode::RequestTimedOut,
            format!("The controller has not confirmed the stop, which may have begun ({reason})."),
        )
    }
}

struct Attempt<'a> {
    coordinator: &'a Coordinator,
    selection: &'a Selection<'a>,
    /// Whether the attempt copies only what the mirror would copy anyway.
    is_dry_run: bool,
    /// The groups that the operator says have moved first.
    kept_groups: NamePatterns,
    /// The groups that the operator says have only been tried here.
    copied_groups: NamePatterns,
    /// Whether a group is ahead of the source, and is in neither `kept_groups` nor `copied_groups`.
    needs_choice: bool,
    warnings: Vec<String>,
    /// What the attempt waits for. These are the obstacles if the time runs out.
    delays: Vec<String>,
}

impl Attempt<'_> {
    async fn run(&mut self, quiet_time: Duration) -> Result<(), Obstacles> {
        let coordinator = self.coordinator;
        let selection = self.selection;
        require_none(selection.obstacles_in_states(&coordinator.local.broker.image.load()))?;

        let finished = coordinator.read_ends(EndKind::HighWatermark).await?;
        let groups = coordinator.read_groups(true).await?;
        let ends = coordinator.read_ends(EndKind::LogEnd).await?;
        let quiet_since = Instant::now();

        self.await_records(&groups, &ends).await?;
        self.copy_metadata().await?;
        let groups = self.copy_offsets(groups).await?;

        self.delays =
            vec!["The time was over before the source had been quiet for long enough.".to_owned()];
        sleep_until(quiet_since + quiet_time).await;
        self.delays.clear();

        let later = coordinator.read_groups(true).await?;
        let in_groups = selection.obstacles_in_groups(&later);
        let moved = selection.moved_offsets(&groups, &later);
        require_none([in_groups, moved].concat())?;

        let readers = self.readers_of_stopped_topics(&later).await?;
        self.warnings.extend(
            readers
                .into_iter()
                .chain(selection.unfinished_share_groups(&later)),
        );
        self.warnings.truncate(OBSTACLES_MAX);

        self.check_leaders(&ends).await?;
        let later_ends = coordinator.read_ends(EndKind::LogEnd).await?;
        require_none(selection.moved_ends(&ends, &later_ends))?;
        require_none(self.obstacles_in_records(&ends).await)?;

        if self.is_dry_run {
            Ok(())
        } else {
            self.finish_offsets(later, &finished).await
        }
    }

    /// Checks that all brokers of the source agree on the leaders. A broker that is cut off from its controller still
    /// answers as the leader, while its successor takes records.
    async fn check_leaders(&self, ends: &SourceEnds) -> Result<(), Obstacles> {
        let source = &self.coordinator.source;
        let request = &MetadataRequest {
            topics: None,
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let check = |broker| async move {
            let metadata = source.ask(Some(broker), request).await?;
            require_none(self.selection.outdated_ends(ends, &metadata))
        };

        try_join_all(source.brokers().into_iter().map(check))
            .await
            .map(drop)
    }

    async fn obstacles_in_records(&self, ends: &SourceEnds) -> Vec<String> {
        let local = &self.coordinator.local;
        let progress =
            Progress::read(local, local.broker.image.load_full(), &self.selection.ids()).await;
        self.selection.obstacles_in_records(ends, &progress)
    }

    /// Names the obstacles in groups and records together, so that the operator can remove them together.
    async fn await_records(
        &mut self,
        groups: &SourceGroups,
        ends: &SourceEnds,
    ) -> Result<(), Obstacles> {
        let started_at = Instant::now();
        let in_groups = self.selection.obstacles_in_groups(groups);
        loop {
            sleep(POLL_INTERVAL).await;

            let in_records = self.obstacles_in_records(ends).await;
            self.delays = [&in_groups[..], &in_records].concat();

            if in_records.is_empty() {
                return require_none(in_groups);
            }

            let later_ends = self.coordinator.read_ends(EndKind::LogEnd).await?;
            let moved = self.selection.moved_ends(ends, &later_ends);
            if !moved.is_empty() {
                return Err(Obstacles([moved, in_groups].concat()));
            }
            if started_at.elapsed() >= RECORDS_PATIENCE {
                return Err(Obstacles([in_records, in_groups].concat()));
            }
        }
    }

    async fn copy_metadata(&self) -> Result<(), Obstacles> {
        let Selection {
            topics,
            is_whole_mirror,
            ..
        } = self.selection;
        let is_obstacle = |finding: &DescribedFinding| {
            finding.severity == MirrorSeverity::Error.code()
                && (*is_whole_mirror
                    || finding
                        .topic
                        .as_deref()
                        .is_none_or(|name| topics.contains_key(name)))
        };

        let findings = self.coordinator.copy_metadata_once().await?;
        require_none(
            findings
                .into_iter()
                .filter(is_obstacle)
                .map(|finding| finding.message)
                .collect(),
        )
    }

    /// Copies the offsets, except where a group has read further here. Each such group needs a choice.
    async fn copy_offsets(&mut self, groups: SourceGroups) -> Result<SourceGroups, Obstacles> {
        let matches_both =
            |id: &&String| self.copied_groups.matches(id) && self.kept_groups.matches(id);
        if let Some(id) = groups.groups.keys().find(matches_both) {
            self.needs_choice = true;
            return Err(Obstacles(vec![
                group_warning(id, "matches both --keep-offsets and --copy-offsets").message,
            ]));
        }

        let (groups, mut refused) = self.commit_offsets(groups).await?;
        let own = self.offsets_only_here(&groups).await?;
        for id in own.into_keys().filter(|id| groups.groups.contains_key(id)) {
            refused.entry(id).or_insert(AHEAD_OF_SOURCE);
        }

        self.require_settled(refused).map(|()| groups)
    }

    /// Moves drained share groups to the ends that they have `finished`, and gives the groups of `--copy-offsets`
    /// exactly the offsets of the source. That comes last, because no later copy would undo it.
    async fn finish_offsets(
        &mut self,
        mut groups: SourceGroups,
        finished: &SourceEnds,
    ) -> Result<(), Obstacles> {
        if !self.selection.finish_share_groups(&mut groups, finished)
            && self.copied_groups.is_empty()
        {
            return Ok(());
        }

        for (id, group) in &mut groups.groups {
            if !self.copied_groups.matches(id) {
                continue;
            }

            for (name, time_ms) in &mut group.overrides_before_ms {
                if self.selection.topics.contains_key(name) {
                    *time_ms = i64::MAX;
                }
            }
        }

        let (groups, mut refused) = self.commit_offsets(groups).await?;
        let mut own = self.offsets_only_here(&groups).await?;
        own.retain(|id, _| self.copied_groups.matches(id));

        let unknown = own.extract_if(.., |id, _| !groups.groups.contains_key(id));
        let predicate = "matches --copy-offsets, but has no offsets at the source. It keeps those that it has here";
        self.warnings
            .extend(unknown.map(|(id, _)| group_warning(&id, predicate).message));
        self.warnings.truncate(OBSTACLES_MAX);

        let deletions = own
            .into_iter()
            .map(|(id, own)| deletion(id, own.is_share_group, &own.partitions, i64::MAX))
            .collect();
        let _history = self.coordinator.history.lock().await;
        let metadata_offset = self.coordinator.local.broker.image.load().metadata_offset();
        refused.extend(
            self.coordinator
                .send_offsets(deletions, metadata_offset)
                .await,
        );

        self.require_settled(refused)
    }

    /// Commits the offsets if no group reads the selected topics. A group that reads other topics may write to the
    /// selected ones, and move with them. That is not known, so offsets that are held back are no obstacle.
    async fn commit_other_offsets(
        &mut self,
        groups: SourceGroups,
    ) -> Result<SourceGroups, Obstacles> {
        let coordinator = self.coordinator;

        if self.selection.is_whole_mirror || groups.groups.is_empty() {
            return Ok(groups);
        }

        let mut snapshot = coordinator.snapshot_of(groups).await?;
        let mut reason = String::new();
        let reached = coordinator.until_reached(&mut snapshot, |finding| reason = finding.message);
        if let Ok(Some(copy)) = timeout(OTHER_OFFSETS_PATIENCE, reached).await {
            coordinator
                .commit(&mut *coordinator.history.lock().await, &snapshot, copy)
                .await;
        } else {
            let warning = format!(
                "The offsets in the other topics are not up to date. Start an application that reads one of them only \
                 once `dohle mirror describe` shows newer offsets, or it repeats its work. {reason}"
            );
            self.warnings = vec![warning.trim_end().to_owned()];
        }

        Ok(snapshot.groups)
    }

    fn require_settled(
        &mut self,
        mut refused: BTreeMap<String, ErrorCode>,
    ) -> Result<(), Obstacles> {
        refused.retain(|id, code| {
            let is_kept = is_at_work_here(*code) && self.kept_groups.matches(id);
            !(is_kept || (*code == AHEAD_OF_SOURCE && self.copied_groups.matches(id)))
        });
        self.needs_choice = refused.values().any(|code| *code == AHEAD_OF_SOURCE);

        require_none(
            refused
                .iter()
                .map(|(id, code)| explain(id, *code).message)
                .collect(),
        )
    }

    /// Warns of the moving groups that also read a stopped topic, and have not done so here. The source may have
    /// mirrored it back for them, but their offsets in it no longer follow.
    async fn readers_of_stopped_topics(
        &self,
        read: &SourceGroups,
    ) -> Result<Vec<String>, Obstacles> {
        let image = self.coordinator.local.broker.image.load_full();
        let stopped: BTreeSet<_> = image
            .mirrors()
            .stopped_topics_of_source(self.selection.mirror)
            .collect();

        let mut readers = Vec::new();
        let moving = read
            .groups
            .iter()
            .filter(|(_, group)| self.selection.is_used_by(group));
        for (id, group) in moving {
            let topics = group.offsets.keys().filter_map(|name| image.topic(name));
            readers.extend(
                topics
                    .filter(|topic| stopped.contains(&topic.id))
                    .map(|topic| (id, topic)),
            );
        }

        if readers.is_empty() {
            return Ok(Vec::new());
        }

        let own = self.own_offsets(&Vec::from_iter(stopped)).await?;
        readers.retain(|(id, topic)| {
            own.get(*id).is_none_or(|own| {
                own.is_share_group || own.partitions.iter().all(|it| it.0 != topic.id.0)
            })
        });

        let warnings = readers.into_iter().map(|(id, topic)| {
            let predicate = format!(
                "also has offsets in {}, which are no longer copied, because that topic has stopped earlier. If the \
                 group has read on at the source, reset them here before it starts",
                topic.name
            );
            group_warning(id, &predicate).message
        });

        Ok(warnings.collect())
    }

    async fn own_offsets(&self, topics: &[TopicId]) -> Result<OwnOffsets, Obstacles> {
        let own = self.coordinator.own_offsets(topics).await;
        own.map_err(|error| {
            Obstacles(vec![format!(
                "A broker does not report its offsets ({error})."
            )])
        })
    }

    /// The selected partitions in which groups have committed here, and have no offset at the source.
    async fn offsets_only_here(&self, read: &SourceGroups) -> Result<OwnOffsets, Obstacles> {
        let mut own = self.own_offsets(&self.selection.ids()).await?;
        own.retain(|id, OwnPartitions { partitions, .. }| {
            let at_source = read.groups.get(id).map(|group| &group.offsets);
            for (name, offsets) in at_source.into_iter().flatten() {
                let Some(topic) = self.selection.topics.get(name) else {
                    continue;
                };

                for offset in offsets {
                    partitions.remove(&(topic.0, offset.partition));
                }
            }

            !partitions.is_empty()
        });

        Ok(own)
    }

    /// Commits the offsets, and also returns the refusals of the groups that use the selected topics. The offsets wait
    /// for the topics that stay mirrored, too, which may have the output of these groups.
    async fn commit_offsets(
        &mut self,
        groups: SourceGroups,
    ) -> Result<(SourceGroups, BTreeMap<String, ErrorCode>), Obstacles> {
        let coordinator = self.coordinator;
        let selection = self.selection;
        let ids = BTreeSet::from_iter(selection.ids());
        let has_copies = coordinator
            .history
            .lock()
            .await
            .copied
            .topics()
            .any(|id| ids.contains(&id));
        let is_used = groups
            .groups
            .values()
            .any(|group| selection.is_used_by(group));
        if !has_copies && !is_used {
            return Ok((self.commit_other_offsets(groups).await?, BTreeMap::new()));
        }

        let mut snapshot = coordinator.snapshot_of(groups).await?;
        let copy = coordinator
            .until_reached(&mut snapshot, |finding| self.delays = vec![finding.message])
            .await;
        let Some(copy) = copy.filter(|copy| ids.is_subset(&copy.whole_topics)) else {
            return Err(Obstacles(vec![
                "A topic has changed while the offsets were being copied.".to_owned(),
            ]));
        };

        self.delays = vec!["The time was over before the offsets were committed here.".to_owned()];

        let mut refused = coordinator
            .commit(&mut *coordinator.history.lock().await, &snapshot, copy)
            .await;
        refused.retain(|id, _| {
            snapshot
                .groups
                .groups
                .get(id)
                .is_none_or(|group| selection.is_used_by(group))
        });

        Ok((snapshot.groups, refused))
    }
}
