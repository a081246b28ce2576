//! Decides what is wrong with mirrors, and asks for what the console and `dohle status` need to know about them.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use dohle_protocol::messages::{DescribeMirrorsRequest, DescribeMirrorsResponse};
use dohle_protocol::mirrors::CONTACT_AGE_MAX;

use super::mirrors::{
    MirrorDescription, MirrorSeverity, MirrorState, MirroredPartition, MirroredTopic, Mirrors,
};
use super::phrases::named;
use super::{Admin, Finding, FindingCode, counted, rounded_time};
use crate::cluster::Route;
use crate::errors::ClientError;

/// How far records and offsets may be behind. The alert rules have the same limit.
const LAG_MAX: Duration = Duration::from_mins(5);
/// How old the copied topics, settings, ACLs and quotas may be.
const METADATA_AGE_MAX: Duration = Duration::from_mins(15);
/// How long a stop may take before it counts as hanging.
const STOP_MAX_MS: i64 = 60_000;

/// A problem of a mirror. It is displayed as one line without a full stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorFinding {
    /// The name of the mirror.
    pub mirror: String,
    /// What is wrong with the mirror.
    pub trouble: MirrorTrouble,
}

/// What can be wrong with a mirror. Partitions are named like `orders-0`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MirrorTrouble {
    /// The mirror coordinator cannot use the source, for this reason.
    SourceUnusable(String),
    /// These partitions have failed for the same cause.
    Failed {
        /// The partitions' names, each with what has happened to it.
        partitions: Vec<(String, String)>,
        /// The name of the cause.
        cause: &'static str,
        /// What an operator can do.
        remedy: &'static str,
    },
    /// These partitions copy nothing although their leaders keep trying, each for its reason.
    Stalled(Vec<(String, String)>),
    /// These topics have caught up once, and are now behind by up to this time.
    Behind(Vec<String>, Duration),
    /// The copied offsets have at least this age.
    OffsetsOld(Duration),
    /// The copied topics, settings, ACLs and quotas have at least this age.
    MetadataOld(Duration),
    /// The mirror coordinator has this number of errors, of which this is the first.
    Incomplete(usize, String),
    /// These topics have been stopping for too long.
    StopHangs(Vec<String>),
    /// The source has this number of offsets beyond the end of each of these stopped topics.
    Uncopied(Vec<(String, i64)>),
    /// The mirror coordinator has this number of warnings.
    Warnings(usize),
    /// The mirror coordinator has not answered.
    CoordinatorSilent,
    /// No leader has answered for these partitions.
    LeadersSilent(Vec<String>),
}

impl MirrorFinding {
    pub(super) fn code(&self) -> FindingCode {
        match self.trouble {
            MirrorTrouble::SourceUnusable(_) => FindingCode::MirrorSourceUnusable,
            MirrorTrouble::Failed { .. } => FindingCode::MirrorFailed,
            MirrorTrouble::Stalled(_) => FindingCode::MirrorStalled,
            MirrorTrouble::Behind(..) => FindingCode::MirrorBehind,
            MirrorTrouble::OffsetsOld(_) => FindingCode::MirrorOffsetsOld,
            MirrorTrouble::MetadataOld(_) => FindingCode::MirrorMetadataOld,
            MirrorTrouble::Incomplete(..) => FindingCode::MirrorIncomplete,
            MirrorTrouble::StopHangs(_) => FindingCode::MirrorStopHangs,
            MirrorTrouble::Uncopied(..) => FindingCode::MirrorRecordsUncopied,
            MirrorTrouble::Warnings(_) => FindingCode::MirrorWarnings,
            MirrorTrouble::CoordinatorSilent => FindingCode::MirrorCoordinatorSilent,
            MirrorTrouble::LeadersSilent(_) => FindingCode::MirrorLeaderSilent,
        }
    }

    /// What the finding's line leaves out: the reasons of all partitions, and the counts of all topics.
    #[must_use]
    pub fn details(&self) -> Vec<String> {
        match &self.trouble {
            MirrorTrouble::Failed {
                partitions, cause, ..
            } => partitions
                .iter()
                .map(|(name, reason)| format!("{name} has failed ({cause}). {reason}"))
                .collect(),
            MirrorTrouble::Stalled(partitions) => {
                let mut by_reason = BTreeMap::<_, Vec<_>>::new();
                partitions
                    .iter()
                    .for_each(|(name, reason)| by_reason.entry(reason).or_default().push(name));

                let lines = by_reason
                    .iter()
                    .map(|(reason, names)| format!("{}: {reason}", named("partition", names)));

                if by_reason.len() > 1 {
                    lines.collect()
                } else {
                    Vec::new()
                }
            }
            MirrorTrouble::Uncopied(topics) => {
                let line = |(name, count): &(String, i64)| {
                    format!(
                        "{name} is stopped, and lacks {} of the source.",
                        counted(*count, "record")
                    )
                };

                topics.iter().map(line).collect()
            }
            _ => Vec::new(),
        }
    }

    pub(super) fn remedy(&self) -> &'static str {
        match self.trouble {
            MirrorTrouble::SourceUnusable(_) => {
                "Check the source, the network and the login. If the source is lost, `dohle mirror stop --force` fails over."
            }
            MirrorTrouble::Failed { remedy, .. } => remedy,
            MirrorTrouble::Stalled(..) => {
                "The leaders keep trying. Remove the cause, at the source or here. If a batch is damaged and the source \
                 runs Dohle, `dohle recover check` repairs it there."
            }
            MirrorTrouble::Behind(..) => {
                "A failover would lose these records. Check the bandwidth, the quotas at the source, and \
                 mirror.replication.throttled.rate."
            }
            MirrorTrouble::OffsetsOld(_) => {
                "After a failover, groups would repeat their work since then. Offsets wait for the records, and for \
                 transactions that are open at the source."
            }
            MirrorTrouble::MetadataOld(_)
            | MirrorTrouble::Incomplete(..)
            | MirrorTrouble::Warnings(_) => "`dohle mirror describe` lists all that is left out.",
            MirrorTrouble::StopHangs(_) => {
                "Producers are refused until each partition has a leader and enough in-sync replicas, and all brokers \
                 that are not fenced answer."
            }
            MirrorTrouble::Uncopied(..) => {
                "Move the producers that still write to the source, and save these records. `dohle mirror delete` ends \
                 the comparison."
            }
            MirrorTrouble::CoordinatorSilent | MirrorTrouble::LeadersSilent(_) => {
                "This is usual just after a start or an election. If it lasts, `dohle status` names the broker."
            }
        }
    }

    /// Whether the finding ends with another finding.
    pub(super) fn results_from(&self, cause: &Self) -> bool {
        use MirrorTrouble::{Behind, Incomplete, MetadataOld, OffsetsOld, SourceUnusable, Stalled};

        self.mirror == cause.mirror
            && matches!(
                (&cause.trouble, &self.trouble),
                (
                    SourceUnusable(_),
                    Stalled(..) | Behind(..) | OffsetsOld(_) | MetadataOld(_) | Incomplete(..)
                ) | (Stalled(..) | Behind(..), OffsetsOld(_))
            )
    }
}

impl fmt::Display for MirrorFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match &self.trouble {
            MirrorTrouble::SourceUnusable(reason) => format!("cannot use its source: {reason}"),
            // The alternate form precedes the details, which have the reasons.
            MirrorTrouble::Failed { partitions, .. } if f.alternate() => {
                format!("has failed in {}", counted(partitions.len(), "partition"))
            }
            MirrorTrouble::Failed { partitions, .. } => {
                format!("has failed in {}", with_first_reason(partitions))
            }
            MirrorTrouble::Stalled(partitions) => {
                format!("copies nothing in {}", with_first_reason(partitions))
            }
            MirrorTrouble::Warnings(count) => format!("has {}", counted(*count, "warning")),
            MirrorTrouble::CoordinatorSilent => {
                "has a coordinator that has not answered, so its source and its offsets are unknown"
                    .to_owned()
            }
            MirrorTrouble::LeadersSilent(names) => {
                format!(
                    "has no leader that answers in {}",
                    named("partition", names)
                )
            }
            MirrorTrouble::Behind(names, lag) => {
                format!(
                    "is {} behind in {}",
                    rounded_time(*lag),
                    named("topic", names)
                )
            }
            MirrorTrouble::OffsetsOld(age) => {
                format!(
                    "lacks the groups' offsets of at least the last {}",
                    rounded_time(*age)
                )
            }
            MirrorTrouble::MetadataOld(age) => {
                format!(
                    "has not copied new topics, settings and ACLs for at least {}",
                    rounded_time(*age)
                )
            }
            MirrorTrouble::Incomplete(1, error) => format!("has an error: {error}"),
            MirrorTrouble::Incomplete(count, first) => {
                format!("has {count} errors, such as: {first}")
            }
            MirrorTrouble::StopHangs(names) => {
                format!("has not finished the stop of {}", named("topic", names))
            }
            MirrorTrouble::Uncopied(topics) => {
                let names: Vec<_> = topics.iter().map(|(name, _)| name).collect();
                let count = topics
                    .iter()
                    .map(|(_, count)| *count)
                    .fold(0, i64::saturating_add);

                format!(
                    "has stopped {}, but the source has up to {}",
                    named("topic", &names),
                    counted(count, "more record")
                )
            }
        };

        write!(f, "mirror {} {}", self.mirror, text.trim_end_matches('.'))
    }
}

fn with_first_reason(partitions: &[(String, String)]) -> String {
    let names: Vec<_> = partitions.iter().map(|(name, _)| name).collect();
    format!(
        "{}: {}",
        named("partition", &names),
        partitions.first().map_or("", |(_, reason)| reason)
    )
}

impl MirrorDescription {
    /// Whether the mirror is meant to copy anything now.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.state == Some(MirrorState::Mirroring) || self.topics.values().any(is_mirroring)
    }

    /// Whether the first copy of a topic is under way.
    #[must_use]
    pub fn is_catching_up(&self) -> bool {
        self.topics
            .values()
            .any(|topic| is_mirroring(topic) && !topic.has_caught_up)
    }

    /// What is wrong at `now_ms` since 1970, with causes before their consequences. A pause and the first copy are
    /// intended, and so no findings.
    #[must_use]
    pub fn findings(&self, now_ms: i64) -> Vec<Finding> {
        let mut troubles = self.failed();

        if self.is_active() {
            let source = self
                .source_problem
                .clone()
                .map(MirrorTrouble::SourceUnusable);
            troubles.extend(
                [
                    source,
                    self.stalled(),
                    self.behind(),
                    self.old_offsets(),
                    self.old_metadata(),
                    self.errors(),
                ]
                .into_iter()
                .flatten(),
            );
        }

        let hanging = self.topics_with(|topic| {
            let is_late = now_ms.saturating_sub(topic.changed_at_ms) > STOP_MAX_MS;
            (topic.state == Some(MirrorState::Stopping) && is_late).then_some(())
        });
        if !hanging.0.is_empty() {
            troubles.push(MirrorTrouble::StopHangs(hanging.0));
        }

        let (names, counts) =
            self.topics_with(|topic| topic.uncopied_records.filter(|count| *count > 0));
        if !names.is_empty() {
            troubles.push(MirrorTrouble::Uncopied(
                names.into_iter().zip(counts).collect(),
            ));
        }

        troubles.extend(self.notes());

        let finding = |trouble| {
            Finding::Mirror(MirrorFinding {
                mirror: self.name.clone(),
                trouble,
            })
        };

        troubles.into_iter().map(finding).collect()
    }

    fn notes(&self) -> Vec<MirrorTrouble> {
        let mut notes = Vec::new();

        if !self.has_coordinator_answered {
            notes.push(MirrorTrouble::CoordinatorSilent);
        }

        let following = self
            .partitions()
            .filter(|(topic, ..)| self.topics[*topic].follows_source());
        let silent = following.filter(|(.., partition)| partition.leader_epoch.is_none());
        let silent: Vec<_> = silent
            .map(|(topic, index, _)| format!("{topic}-{index}"))
            .collect();
        if !silent.is_empty() {
            notes.push(MirrorTrouble::LeadersSilent(silent));
        }

        if let count @ 1.. = self
            .remarks
            .iter()
            .filter(|it| it.severity == MirrorSeverity::Warning)
            .count()
        {
            notes.push(MirrorTrouble::Warnings(count));
        }

        notes
    }

    fn failed(&self) -> Vec<MirrorTrouble> {
        let mut by_cause = BTreeMap::new();
        for (topic, index, failure) in self.failures() {
            let (_, partitions) = by_cause
                .entry(failure.cause)
                .or_insert((failure, Vec::new()));
            partitions.push((format!("{topic}-{index}"), failure.message.clone()));
        }

        let troubles = by_cause
            .into_values()
            .map(|(first, partitions)| MirrorTrouble::Failed {
                partitions,
                cause: first.cause_name(),
                remedy: first.remedy(),
            });

        troubles.collect()
    }

    fn stalled(&self) -> Option<MirrorTrouble> {
        let copied = self
            .partitions()
            .filter(|(topic, ..)| is_mirroring(&self.topics[*topic]));
        let stalled =
            copied.filter_map(|(topic, index, it)| Some((format!("{topic}-{index}"), it.stall()?)));
        let stalled: Vec<_> = stalled.collect();
        (!stalled.is_empty()).then_some(MirrorTrouble::Stalled(stalled))
    }

    fn behind(&self) -> Option<MirrorTrouble> {
        let (names, lags) = self.topics_with(|topic| {
            let lags = topic
                .partitions
                .values()
                .filter(|it| it.failure.is_none())
                .filter_map(|it| it.lag_time);

            lags.max()
                .filter(|lag| is_mirroring(topic) && topic.has_caught_up && *lag > LAG_MAX)
        });

        Some(MirrorTrouble::Behind(names, lags.into_iter().max()?))
    }

    fn old_offsets(&self) -> Option<MirrorTrouble> {
        // A new coordinator does not know when its predecessor has copied them.
        let has_begun =
            !self.is_catching_up() || self.topics.values().any(|topic| topic.has_caught_up);
        let age = self.offsets_age.or(self.coordinating_time);
        age.filter(|age| has_begun && *age > LAG_MAX)
            .map(MirrorTrouble::OffsetsOld)
    }

    fn old_metadata(&self) -> Option<MirrorTrouble> {
        self.metadata_age
            .or(self.coordinating_time)
            .filter(|age| *age > METADATA_AGE_MAX)
            .map(MirrorTrouble::MetadataOld)
    }

    fn errors(&self) -> Option<MirrorTrouble> {
        let errors = || {
            self.remarks
                .iter()
                .filter(|it| it.severity == MirrorSeverity::Error)
        };

        Some(MirrorTrouble::Incomplete(
            errors().count(),
            errors().next()?.message.clone(),
        ))
    }

    /// The names of the topics that have a value, and these values.
    fn topics_with<T>(&self, value: impl Fn(&MirroredTopic) -> Option<T>) -> (Vec<String>, Vec<T>) {
        self.topics
            .iter()
            .filter_map(|(name, topic)| value(topic).map(|it| (name.clone(), it)))
            .unzip()
    }
}

fn is_mirroring(topic: &MirroredTopic) -> bool {
    topic.state == Some(MirrorState::Mirroring)
}

impl MirroredPartition {
    /// Why the partition copies nothing although it has not failed. This means nothing after a pause or a stop.
    #[must_use]
    pub fn stall(&self) -> Option<String> {
        let silence = self
            .contact_age
            .filter(|age| self.failure.is_none() && *age > CONTACT_AGE_MAX);
        self.problem.clone().or_else(|| {
            Some(format!(
                "The last fetch from the source was {} ago.",
                rounded_time(silence?)
            ))
        })
    }
}

impl Mirrors {
    /// Whether a topic takes its records from a source, or has not finished its stop.
    #[must_use]
    pub fn is_copy(&self, topic: &str) -> bool {
        self.topic(topic)
            .is_some_and(|(_, topic)| topic.state != Some(MirrorState::Stopped))
    }

    /// Whether producers cannot write to a topic.
    #[must_use]
    pub fn is_read_only(&self, topic: &str) -> bool {
        self.is_copy(topic) || self.read_only_topics.contains(topic)
    }
}

impl Admin {
    /// The mirrors and the states of their topics without any lag, from one broker. Apache Kafka has none.
    /// Needs Describe on the cluster.
    pub async fn list_mirrors(&self) -> Result<Mirrors, ClientError> {
        let request = DescribeMirrorsRequest {
            names: None,
            include_partitions: false,
        };

        Ok(Mirrors::merge([self
            .ask_about_mirrors(Route::Any, &request)
            .await?]))
    }

    /// What one broker knows, which is nothing if it lacks the API.
    pub(super) async fn mirrors_of(
        &self,
        broker: i32,
    ) -> Result<DescribeMirrorsResponse, ClientError> {
        let request = DescribeMirrorsRequest {
            names: None,
            include_partitions: true,
        };
        self.ask_about_mirrors(Route::Node(broker), &request).await
    }

    async fn ask_about_mirrors(
        &self,
        route: Route,
        request: &DescribeMirrorsRequest,
    ) -> Result<DescribeMirrorsResponse, ClientError> {
        let cluster = self.cluster.operation("describeMirrors");
        match cluster
            .ask(route, request, |it| ClientError::check(it.error_code, None))
            .await
        {
            Err(ClientError::Unsupported(_)) => Ok(DescribeMirrorsResponse::default()),
            answer => answer,
        }
    }
}
