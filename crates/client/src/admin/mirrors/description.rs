//! One description of the mirrors from the responses of all brokers.
//!
//! Only the leader of a partition knows its progress, and only the coordinator knows about offsets and metadata. What a
//! silent broker would have said is `None`, and so is every sum that would contain it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use dohle_protocol::messages::DescribeMirrorsResponse;
use dohle_protocol::messages::describe_mirrors_response::{
    DescribedMirror, DescribedPartition, DescribedTopic,
};
use dohle_protocol::mirrors::CONTACT_AGE_MAX;

use super::{MirrorFailureCause, MirrorSettings, MirrorSeverity, MirrorState};
use crate::admin::own_apis::time_in;
use crate::admin::{UnansweredBrokers, counted};

/// What the brokers say about mirrors. It is empty in a cluster without any.
#[derive(Clone, Debug, Default)]
pub struct Mirrors {
    /// The mirrors, by name.
    pub by_name: BTreeMap<String, MirrorDescription>,
    /// The stopped topics whose mirror was deleted.
    pub former_topics: BTreeMap<String, MirroredTopic>,
    /// The topics that an operator has made read-only, for a cut-over to another cluster.
    pub read_only_topics: BTreeSet<String>,
    /// The brokers whose knowledge is missing.
    pub unanswered: UnansweredBrokers,
}

/// A mirror.
#[derive(Clone, Debug, Default)]
pub struct MirrorDescription {
    /// The mirror's name.
    pub name: String,
    /// The state of the mirror. `None` for a state of a later release.
    pub state: Option<MirrorState>,
    /// The id of the mirror's source.
    pub source_cluster_id: String,
    /// The broker that copies metadata and offsets.
    pub coordinator: Option<i32>,
    /// Whether the coordinator has answered. If not, the ages, the groups and the remarks are unknown.
    pub has_coordinator_answered: bool,
    /// For how long the coordinator has been copying this mirror.
    pub coordinating_time: Option<Duration>,
    /// Why the coordinator's last request to the source has failed.
    pub source_problem: Option<String>,
    /// The settings of the mirror. Empty without DescribeConfigs on the cluster.
    pub settings: MirrorSettings,
    /// How long ago the copied offsets were read. `None` also if this coordinator has not copied any yet.
    pub offsets_age: Option<Duration>,
    /// How long ago the copied topics, settings, ACLs and quotas were read. `None` also if none were copied yet.
    pub metadata_age: Option<Duration>,
    /// The number of groups whose offsets are copied.
    pub copied_groups: Option<i32>,
    /// What the coordinator leaves out, or cannot do.
    pub remarks: Vec<MirrorRemark>,
    /// The topics that were stopped and then deleted here, and are not copied again.
    pub moved_topics: BTreeSet<String>,
    /// The mirror's topics in all states, as far as the client may describe them.
    pub topics: BTreeMap<String, MirroredTopic>,
}

/// Something that a broker has noticed about a mirror or its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorRemark {
    /// How much the remark matters. The severity of a later release counts as an error.
    pub severity: MirrorSeverity,
    /// The topic that the remark is about.
    pub topic: Option<String>,
    /// The group that the remark is about.
    pub group: Option<String>,
    /// The remark in whole sentences, which may contain text from the source.
    pub message: String,
}

/// A topic that is or was mirrored.
#[derive(Clone, Debug, Default)]
pub struct MirroredTopic {
    /// The newest state that a broker knows. `None` for a state of a later release.
    pub state: Option<MirrorState>,
    /// Whether all brokers that have answered know that state.
    pub is_settled: bool,
    /// When the topic was created, paused or resumed, or began to stop, in milliseconds since 1970.
    pub changed_at_ms: i64,
    /// The cluster of the topic's records.
    pub source_cluster_id: String,
    /// Whether the first copy has reached the end of the source.
    pub has_caught_up: bool,
    /// Whether the topic's own retention applies instead of the log start offsets of the source.
    pub has_own_retention: bool,
    /// For a stopped topic, the number of offsets that the source has beyond the copied ones.
    pub uncopied_records: Option<i64>,
    /// All the topic's partitions by index, including those whose leader has not answered.
    pub partitions: BTreeMap<i32, MirroredPartition>,
}

/// A partition of a [`MirroredTopic`].
#[derive(Clone, Debug, Default)]
pub struct MirroredPartition {
    /// The leader epoch. `None` if no leader has answered. Only a failure can be known then.
    pub leader_epoch: Option<i32>,
    /// Whether the topic is mirrored, and neither paused nor stopped.
    pub is_mirroring: bool,
    /// The offset at which the committed copied records end.
    pub mirrored_end: Option<i64>,
    /// The high watermark of the source at the last contact.
    pub source_end: Option<i64>,
    /// How far the partition is behind the source in time.
    pub lag_time: Option<Duration>,
    /// How long ago the source last confirmed the partition's records.
    pub contact_age: Option<Duration>,
    /// Whether a copied transaction lacks its marker.
    pub has_open_transaction: bool,
    /// The number of transactions that this leader has aborted at the stop.
    pub aborted_transactions: i32,
    /// Why the partition needs an operator.
    pub failure: Option<PartitionFailure>,
    /// Why the partition does not advance although it has not failed. The leader keeps trying.
    pub problem: Option<String>,
    /// The number of gaps that this leader has copied, although the topic is not compacted.
    pub gap_count: i64,
    /// The offsets of the first of these gaps.
    pub first_gap: Range<i64>,
}

/// Why a mirror partition has failed.
#[derive(Clone, Debug)]
pub struct PartitionFailure {
    /// The cause of the failure. `None` for a cause of a later release.
    pub cause: Option<MirrorFailureCause>,
    /// Where the log ends after a recovery.
    pub recovery_offset: Option<i64>,
    /// Whether a recovery keeps all records, and only skips offsets.
    pub keeps_records: bool,
    /// What has happened.
    pub message: String,
}

/// How far some partitions are behind their source. Each value is `None` unless it is known for all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MirrorLag {
    /// The sum of the offsets that are missing. It is only known while the partitions copy.
    pub records: Option<i64>,
    /// The longest lag.
    pub time: Option<Duration>,
    /// The longest time since a contact.
    pub contact_age: Option<Duration>,
}

impl Mirrors {
    /// Combines the responses of different brokers.
    #[must_use]
    pub fn merge(responses: impl IntoIterator<Item = DescribeMirrorsResponse>) -> Self {
        let mut merged = Self::default();
        let mut views = BTreeMap::<_, Vec<_>>::new();
        let mut brokers = 0;
        for response in responses {
            brokers += 1;
            merged.read_only_topics.extend(response.read_only_topics);

            for mirror in response.mirrors {
                if mirror.is_coordinator || !merged.by_name.contains_key(&mirror.name) {
                    merged
                        .by_name
                        .insert(mirror.name.clone(), MirrorDescription::new(mirror));
                }
            }

            for topic in response.topics {
                views.entry(topic.name.clone()).or_default().push(topic);
            }
        }

        for (name, views) in views {
            let newest = views
                .iter()
                .max_by_key(|it| (it.changed_at_ms, it.state, it.partition_count));
            let Some(newest) = newest else { continue };
            let topic = MirroredTopic::merge(newest, &views, brokers);

            if let Some(mirror) = merged.by_name.get_mut(&newest.mirror_name) {
                mirror.remarks.extend(topic.remark_on_gaps(&name));
                mirror.topics.insert(name, topic);
            } else {
                merged.former_topics.insert(name, topic);
            }
        }

        merged
    }

    /// Finds a topic, and its mirror unless that was deleted.
    #[must_use]
    pub fn topic(&self, name: &str) -> Option<(Option<&MirrorDescription>, &MirroredTopic)> {
        let found = self
            .by_name
            .values()
            .find_map(|mirror| Some((Some(mirror), mirror.topics.get(name)?)));
        found.or_else(|| Some((None, self.former_topics.get(name)?)))
    }
}

impl MirrorDescription {
    fn new(mirror: DescribedMirror) -> Self {
        let findings = mirror.findings.into_iter().map(|it| MirrorRemark {
            topic: it.topic,
            group: it.group,
            ..MirrorRemark::new(it.severity, it.message)
        });

        Self {
            name: mirror.name,
            state: MirrorState::from_code(mirror.state),
            source_cluster_id: mirror.source_cluster_id,
            coordinator: Some(mirror.coordinator_id).filter(|id| *id >= 0),
            has_coordinator_answered: mirror.is_coordinator,
            coordinating_time: time_in(mirror.coordinating_ms),
            source_problem: mirror.source_problem,
            settings: mirror
                .configs
                .into_iter()
                .filter_map(|it| Some((it.name, it.value?)))
                .collect(),
            offsets_age: time_in(mirror.offsets_age_ms),
            metadata_age: time_in(mirror.metadata_age_ms),
            copied_groups: (mirror.offsets_age_ms >= 0).then_some(mirror.copied_groups),
            remarks: findings.collect(),
            moved_topics: mirror.moved_topics.into_iter().collect(),
            topics: BTreeMap::new(),
        }
    }

    /// The mirror's state as a word.
    #[must_use]
    pub fn state_name(&self) -> &'static str {
        self.state.map_or("unknown", MirrorState::name)
    }

    /// The bootstrap addresses of the mirror's source. Needs DescribeConfigs on the cluster.
    #[must_use]
    pub fn source_address(&self) -> Option<&str> {
        self.settings.get("bootstrap.servers").map(String::as_str)
    }

    /// The lag of the topics that are mirrored or paused. `None` if there are none.
    #[must_use]
    pub fn lag(&self) -> Option<MirrorLag> {
        let topics = || self.topics.values().filter(|topic| topic.follows_source());
        topics()
            .next()
            .map(|_| MirrorLag::of(topics().flat_map(|topic| topic.partitions.values())))
    }

    /// All partitions, each with its topic and index.
    pub fn partitions(&self) -> impl Iterator<Item = (&str, i32, &MirroredPartition)> {
        let topics = self.topics.iter();
        topics.flat_map(|(name, topic)| {
            topic
                .partitions
                .iter()
                .map(|(index, it)| (name.as_str(), *index, it))
        })
    }

    /// The failed partitions, each with its topic and index.
    pub fn failures(&self) -> impl Iterator<Item = (&str, i32, &PartitionFailure)> {
        self.partitions()
            .filter_map(|(topic, index, it)| Some((topic, index, it.failure.as_ref()?)))
    }
}

impl MirrorRemark {
    pub(super) fn new(severity: i8, message: String) -> Self {
        let severity = MirrorSeverity::from_code(severity).unwrap_or(MirrorSeverity::Error);
        Self {
            severity,
            topic: None,
            group: None,
            message,
        }
    }
}

impl MirroredTopic {
    fn merge(newest: &DescribedTopic, views: &[DescribedTopic], brokers: usize) -> Self {
        let views = || views.iter().filter(|it| it.topic_id == newest.topic_id);
        let is_mirroring = newest.state == MirrorState::Mirroring.code();
        let mut partitions: BTreeMap<_, _> = (0..newest.partition_count)
            .map(|index| (index, MirroredPartition::default()))
            .collect();
        for row in views().flat_map(|it| &it.partitions) {
            // During an election, two brokers may answer as leaders.
            let known = partitions.entry(row.partition_index).or_default();
            if row.leader_epoch >= known.leader_epoch.unwrap_or(-1) {
                *known = MirroredPartition::new(row, is_mirroring);
            }
        }

        Self {
            state: MirrorState::from_code(newest.state),
            is_settled: views().filter(|it| it.state == newest.state).count() == brokers,
            changed_at_ms: newest.changed_at_ms,
            source_cluster_id: newest.source_cluster_id.clone(),
            has_caught_up: newest.has_caught_up,
            has_own_retention: newest.has_own_retention,
            uncopied_records: views().filter_map(|it| known(it.uncopied_records)).max(),
            partitions,
        }
    }

    fn remark_on_gaps(&self, name: &str) -> Option<MirrorRemark> {
        let (index, first) = self.partitions.iter().find(|(_, it)| it.gap_count > 0)?;
        let count = self
            .partitions
            .values()
            .fold(0, |sum, it| it.gap_count.saturating_add(sum));

        let message = format!(
            "The topic {name} is not compacted, but has {} at the source, the first at the offsets {} to {} of \
             partition {index}. The copy has the same. Unless the topic was once compacted, check the source's replicas.",
            counted(usize::try_from(count).unwrap_or(usize::MAX), "gap"),
            first.first_gap.start,
            first.first_gap.end.saturating_sub(1)
        );

        Some(MirrorRemark {
            severity: MirrorSeverity::Note,
            topic: Some(name.to_owned()),
            group: None,
            message,
        })
    }

    /// The topic's state as a word.
    #[must_use]
    pub fn state_name(&self) -> &'static str {
        self.state.map_or("unknown", MirrorState::name)
    }

    /// Whether the topic is mirrored or paused.
    #[must_use]
    pub fn follows_source(&self) -> bool {
        self.state.is_some_and(MirrorState::follows_source)
    }

    /// The lag of the topic's partitions.
    #[must_use]
    pub fn lag(&self) -> MirrorLag {
        MirrorLag::of(self.partitions.values())
    }
}

impl MirroredPartition {
    fn new(row: &DescribedPartition, is_mirroring: bool) -> Self {
        let failure = (row.failure_cause != 0).then(|| PartitionFailure {
            cause: MirrorFailureCause::from_code(row.failure_cause),
            recovery_offset: known(row.recovery_offset),
            keeps_records: row.keeps_records,
            message: row.problem.clone().unwrap_or_default(),
        });

        Self {
            leader_epoch: Some(row.leader_epoch).filter(|epoch| *epoch >= 0),
            is_mirroring,
            gap_count: row.gap_count,
            first_gap: row.first_gap_start..row.first_gap_end,
            mirrored_end: known(row.mirrored_end),
            source_end: known(row.source_end),
            lag_time: time_in(row.lag_ms),
            contact_age: time_in(row.contact_age_ms),
            has_open_transaction: row.open_transactions > 0,
            aborted_transactions: row.aborted_transactions,
            problem: if failure.is_none() {
                row.problem.clone()
            } else {
                None
            },
            failure,
        }
    }

    /// The offsets that were missing when the partition last copied. After a failure, equal offsets may mean different
    /// records.
    #[must_use]
    pub fn last_known_lag(&self) -> Option<i64> {
        if self.failure.is_some() {
            return None;
        }

        let ends = self.source_end.zip(self.mirrored_end);
        ends.map(|(source, mirrored)| (source - mirrored).max(0))
    }

    /// The partition's lag. The lag in records is unknown unless the partition copies, because only a fetch shows the
    /// end of the source.
    #[must_use]
    pub fn lag(&self) -> MirrorLag {
        let has_contact = self.contact_age.is_some_and(|age| age <= CONTACT_AGE_MAX);
        let records = if self.is_mirroring && has_contact && self.problem.is_none() {
            self.last_known_lag()
        } else {
            None
        };
        MirrorLag {
            records,
            time: if self.is_mirroring {
                self.lag_time
            } else {
                None
            },
            contact_age: self.contact_age,
        }
    }
}

impl PartitionFailure {
    /// The failure's cause as a word.
    #[must_use]
    pub fn cause_name(&self) -> &'static str {
        self.cause.map_or("unknown", MirrorFailureCause::name)
    }

    /// What an operator can do, in whole sentences.
    #[must_use]
    pub fn remedy(&self) -> &'static str {
        self.cause.map_or(
            "`dohle mirror describe` of the brokers' release names the remedy.",
            MirrorFailureCause::remedy,
        )
    }
}

impl MirrorLag {
    /// The lag of these partitions together.
    #[must_use]
    pub fn of<'a>(partitions: impl IntoIterator<Item = &'a MirroredPartition>) -> Self {
        let none = Self {
            records: Some(0),
            time: Some(Duration::ZERO),
            contact_age: Some(Duration::ZERO),
        };

        partitions
            .into_iter()
            .map(MirroredPartition::lag)
            .fold(none, |sum, lag| Self {
                records: sum
                    .records
                    .zip(lag.records)
                    .map(|(a, b)| a.saturating_add(b)),
                time: sum.time.zip(lag.time).map(|(a, b)| a.max(b)),
                contact_age: sum.contact_age.zip(lag.contact_age).map(|(a, b)| a.max(b)),
            })
    }
}

fn known(number: i64) -> Option<i64> {
    (number >= 0).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(
        state: MirrorState,
        partitions: Vec<DescribedPartition>,
    ) -> DescribeMirrorsResponse {
        let name = "orders".to_owned();
        let mirror_name = "main".to_owned();
        let state = state.code();
        DescribeMirrorsResponse {
            mirrors: vec![DescribedMirror {
                name: mirror_name.clone(),
                ..Default::default()
            }],
            topics: vec![DescribedTopic {
                name,
                mirror_name,
                state,
                partition_count: 2,
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        }
    }

    fn leader(
        partition_index: i32,
        leader_epoch: i32,
        mirrored_end: i64,
    ) -> DescribeMirrorsResponse {
        let row = DescribedPartition {
            partition_index,
            leader_epoch,
            mirrored_end,
            source_end: 10,
            contact_age_ms: 0,
            ..Default::default()
        };

        response(MirrorState::Mirroring, vec![row])
    }

    #[test]
    fn lag_needs_the_newest_leader_of_every_partition() {
        let lag = |responses: Vec<_>| Mirrors::merge(responses).by_name["main"].lag()?.records;
        assert_eq!(lag(vec![leader(0, 5, 7)]), None);
        assert_eq!(
            lag(vec![leader(0, 5, 7), leader(0, 4, 1), leader(1, 4, 9)]),
            Some(4)
        );
    }

    #[test]
    fn lag_that_is_not_current_is_unknown() {
        let changes: [fn(&mut DescribedTopic); 4] = [
            |topic| topic.state = MirrorState::Paused.code(),
            |topic| topic.partitions[0].contact_age_ms = 31_000,
            |topic| topic.partitions[0].contact_age_ms = -1,
            |topic| topic.partitions[0].problem = Some("refused".to_owned()),
        ];

        for change in changes {
            let mut response = leader(0, 5, 10);
            response.topics[0].partition_count = 1;
            let lag = |it| Mirrors::merge([it]).by_name["main"].lag().unwrap().records;
            assert_eq!(lag(response.clone()), Some(0));

            change(&mut response.topics[0]);
            assert_eq!(lag(response), None);
        }
    }

    #[test]
    fn failure_is_known_without_a_leader_and_offsets_only_with_the_coordinator() {
        let failed = response(
            MirrorState::Mirroring,
            vec![DescribedPartition {
                failure_cause: 1,
                ..Default::default()
            }],
        );

        let mirror = &Mirrors::merge([failed.clone()]).by_name["main"];
        assert_eq!(
            (
                mirror.failures().count(),
                mirror.offsets_age,
                mirror.copied_groups
            ),
            (1, None, None)
        );

        let mut coordinator = leader(1, 1, 1);
        coordinator.mirrors[0].is_coordinator = true;
        coordinator.mirrors[0].offsets_age_ms = 2000;

        let mirror = &Mirrors::merge([failed.clone(), coordinator, failed]).by_name["main"];
        assert_eq!(mirror.offsets_age, Some(Duration::from_secs(2)));
    }

    #[test]
    fn state_is_settled_once_all_brokers_know_it() {
        for (other, is_settled) in [(MirrorState::Stopping, false), (MirrorState::Stopped, true)] {
            let merged = Mirrors::merge(
                [MirrorState::Stopped, other].map(|state| response(state, Vec::new())),
            );
            let topic = &merged.by_name["main"].topics["orders"];
            assert_eq!(
                (topic.state, topic.is_settled),
                (Some(MirrorState::Stopped), is_settled)
            );
        }
    }
}
