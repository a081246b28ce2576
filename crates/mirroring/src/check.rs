//! Finds what stands in the way of a mirror, with the settings and the login that it would have. Changes nothing.
//!
//! An error is a reason not to create the mirror. A step that cannot be completed says so, and never passes in silence.

mod formats;
mod leftovers;
mod logins;
mod report;
mod reversal;
mod rights;
mod settings;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dohle_config::{MirrorConfig, ServerConfig};
use dohle_metadata::{Image, features};
use dohle_network::Connect;
use dohle_protocol::messages::metadata_response::MetadataResponseTopic;
use dohle_protocol::messages::{
    ApiVersionsResponse, CheckMirrorRequest, CheckMirrorResponse, FetchRequest, MetadataResponse,
};
use dohle_protocol::mirrors::MirrorSeverity::{Error, Note, Warning};
use dohle_protocol::{ApiKey, ErrorCode};
use dohle_seams::Environment;
use tokio::time::Instant;

use self::report::{Report, StepError};
use crate::metadata_sync::{SyncTarget, preview_metadata, read_source_mirrors};
use crate::source::{SourceCluster, SourceOptions, SourceSecurity};

const TIMEOUT_MAX: Duration = Duration::from_secs(600);
/// The version of Fetch in Kafka 2.3.
const FETCH_VERSION_MIN: i16 = 11;
/// Some products that speak Kafka's protocol lack these. A mirror would not notice that its source has lost records,
/// or that it compacts them.
const REQUIRED_APIS: [ApiKey; 2] = [ApiKey::OffsetForLeaderEpoch, ApiKey::DescribeConfigs];
/// The number of topics or groups in one request.
const NAMES_PER_REQUEST: usize = 500;
/// The number of brokers that one step asks at a time.
const BROKERS_AT_ONCE: usize = 8;

/// The cluster that would be the destination.
#[derive(Debug)]
pub struct CheckOptions {
    /// The id of this cluster.
    pub cluster_id: String,
    /// The effective configuration of this broker.
    pub config: Arc<ServerConfig>,
    /// The metadata of this cluster.
    pub image: Arc<Image>,
    /// Opens streams to the source.
    pub network: Arc<dyn Connect>,
    /// Encrypts the streams, and logs in.
    pub security: Arc<dyn SourceSecurity>,
    /// Runs the connections.
    pub environment: Environment,
}

/// Handles CheckMirror within the request's timeout. Invalid settings give an error code, and all else findings.
pub async fn check_mirror(request: CheckMirrorRequest, here: CheckOptions) -> CheckMirrorResponse {
    let refusal = |code: ErrorCode, message: &str| CheckMirrorResponse {
        error_code: code.code(),
        error_message: Some(message.to_owned()),
        ..Default::default()
    };

    let CheckMirrorRequest {
        name,
        configs,
        is_reversal,
        timeout_ms,
    } = request;

    let count = configs.len();
    let settings = BTreeMap::from_iter(configs.into_iter().map(|it| (it.name, it.value)));
    if settings.len() < count || timeout_ms <= 0 || name.len() > dohle_model::TopicName::LENGTH_MAX
    {
        return refusal(
            ErrorCode::InvalidRequest,
            "A check needs a short name, a timeout, and each setting only once.",
        );
    }

    let config = match MirrorConfig::parse(&settings) {
        Ok(config) => config,
        Err(error) => return refusal(ErrorCode::InvalidConfig, &error.to_string()),
    };

    let source = SourceCluster::new(SourceOptions {
        cluster_id: here
            .image
            .mirrors()
            .get(&name)
            .map(|mirror| mirror.source_cluster_id.clone()),
        name: name.clone(),
        config,
        network: Arc::clone(&here.network),
        security: Arc::clone(&here.security),
        environment: here.environment.clone(),
        memory_budget: here.config.memory_budget(),
    });

    let timeout = Duration::from_millis(timeout_ms.unsigned_abs().into());
    let report = Report::new(timeout.min(TIMEOUT_MAX));
    let check = Check {
        name,
        is_reversal,
        here,
        source,
        report,
    };

    let response = check.run().await.unwrap_or_default();
    CheckMirrorResponse {
        findings: check.report.into_findings(),
        ..response
    }
}

/// What the first requests have shown.
struct Contact {
    metadata: MetadataResponse,
    versions: ApiVersionsResponse,
    round_trip: Duration,
}

/// The topics of the source that the patterns select, by name.
type Selection<'a> = BTreeMap<&'a str, &'a MetadataResponseTopic>;

struct Check {
    name: String,
    is_reversal: bool,
    here: CheckOptions,
    source: SourceCluster,
    report: Report,
}

impl Check {
    /// The response without its findings. `None` if the source is of no use at all.
    async fn run(&self) -> Option<CheckMirrorResponse> {
        let Self {
            here,
            source,
            report,
            ..
        } = self;

        let contact = report.step(Error, "use the source", self.contact()).await?;

        if !features::has_mirrors(&here.image) {
            report.add(
                Note,
                format!(
                    "This cluster is below dohle.version {}, which mirrors need.",
                    features::MIRRORS_FROM
                ),
            );
        }

        let brokers = here.image.brokers().count();
        let factor = source.config().replication_factor;
        if factor.is_some_and(|factor| usize::from(factor.unsigned_abs()) > brokers) {
            report.add(
                Error,
                format!(
                    "mirror.replication.factor exceeds the number of brokers, which is {brokers}."
                ),
            );
        }

        let named = contact
            .metadata
            .topics
            .iter()
            .filter_map(|topic| Some((topic.name.as_deref()?, topic)));
        let topics: Selection<'_> = named
            .filter(|(name, _)| source.config().includes_topic(name))
            .collect();
        leftovers::check_topics(self, &contact.metadata, &topics);

        let (compared, _, group_count, ..) = tokio::join!(
            biased;
            report.step(Error, "compare the two clusters", self.compare(&contact.metadata, &topics)),
            report.step(Error, "check the rights on topics", rights::check_topics(source, &topics, report)),
            report.step(Error, "check the groups", rights::check_groups(source, report)),
            report.step(Warning, "look for groups that stay behind", leftovers::check_groups(source, &topics, report)),
            report.step(Warning, "check delete.retention.ms", settings::check_topics(source, &topics, report)),
            report.step(Warning, "check the brokers' settings", settings::check_broker(self, &contact)),
            report.step(Warning, "look for old message formats", formats::check(source, &topics, report)),
        );

        let field = |count: usize| i32::try_from(count).unwrap_or(i32::MAX);
        let (reversible_topics, own_grant_count) = compared.unwrap_or_default();
        Some(CheckMirrorResponse {
            source_cluster_id: contact.metadata.cluster_id.clone(),
            source_version: product(&contact.versions),
            round_trip_ms: i32::try_from(contact.round_trip.as_millis()).unwrap_or(i32::MAX),
            topic_count: field(topics.len()),
            partition_count: field(topics.values().map(|topic| topic.partitions.len()).sum()),
            group_count: field(group_count.unwrap_or(0)),
            own_grant_count: field(own_grant_count),
            reversible_topics,
            ..Default::default()
        })
    }

    async fn contact(&self) -> Result<Contact, StepError> {
        let connection = self.source.connection(None).await?;
        if connection.version_of::<FetchRequest>()? < FETCH_VERSION_MIN {
            return Err(format!(
                "it is older than Kafka 2.3, or lacks version {FETCH_VERSION_MIN} of Fetch"
            )
            .into());
        }

        let offers = |key: &&ApiKey| {
            connection
                .versions()
                .api_keys
                .iter()
                .any(|api| api.api_key == key.code())
        };
        if let Some(key) = REQUIRED_APIS.iter().find(|key| !offers(key)) {
            return Err(format!(
                "it lacks the API {key:?}, so only a tool such as MirrorMaker 2 can copy it"
            )
            .into());
        }

        let metadata = self.source.metadata(None).await?;
        if metadata.cluster_id.as_ref() == Some(&self.here.cluster_id) {
            return Err("it has the id of this cluster, and a cluster cannot mirror itself".into());
        }

        // The fastest of several requests has waited least for the broker.
        let mut round_trip = Duration::MAX;
        for _ in 0..3 {
            let sent_at = Instant::now();
            self.source.metadata(Some(&[])).await?;
            round_trip = round_trip.min(sent_at.elapsed());
        }

        Ok(Contact {
            metadata,
            versions: connection.versions().clone(),
            round_trip,
        })
    }

    /// Tries a round of copying the metadata. Returns the topics that can be reversed, and the number of grants that
    /// only this cluster has.
    async fn compare(
        &self,
        metadata: &MetadataResponse,
        topics: &Selection<'_>,
    ) -> Result<(Vec<reversal::ReversibleTopic>, usize), StepError> {
        let Self {
            name,
            here,
            source,
            report,
            ..
        } = self;

        let target = || SyncTarget {
            name,
            cluster_id: &here.cluster_id,
            config: &here.config,
            image: &here.image,
        };

        let mut others = metadata.clone();
        let mut reversible = Vec::new();

        if self.is_reversal {
            let mirrors = read_source_mirrors(source)
                .await?
                .ok_or("only a mirror of Dohle can be reversed")?;
            report::require_success(mirrors.error_code)?;

            let judged = reversal::judge(&target(), &mirrors.topics, topics);
            // The names of reversed topics are taken here, as they have to be.
            others.topics.retain(|topic| {
                topic
                    .name
                    .as_deref()
                    .is_none_or(|name| !judged.contains_key(name))
            });

            for (topic, verdict) in judged {
                match verdict {
                    Ok(topic) => reversible.push(topic),
                    Err(reason) => report.add(
                        Error,
                        format!("The topic {topic} cannot be reversed. {reason}"),
                    ),
                }
            }
        }

        reversal::describe_partitions(source, topics, &mut reversible).await?;
        reversal::compare_retention(self, &mut reversible).await?;

        let reversed = reversible.iter().map(|topic| topic.name.clone()).collect();
        let mut preview = preview_metadata(source, target(), &others, reversed).await?;

        let mirrors = here.image.mirrors();
        if self.is_reversal
            && mirrors
                .get(name)
                .is_some_and(|mirror| !mirror.state.follows_source())
        {
            // The reversal of a stopped mirror forgets which topics were deleted here.
            let deleted: Vec<_> = mirrors
                .moved_topics(name)
                .filter(|topic| topics.contains_key(*topic))
                .collect();
            preview.findings.retain(|it| {
                it.topic
                    .as_deref()
                    .is_none_or(|topic| !deleted.contains(&topic))
            });

            let subject = "These topics were deleted here after their stop, and are copied again";
            report.add_list(
                Note,
                subject,
                &deleted,
                "To do without them, set topics.exclude.",
            );
        }

        let is_new = !self.is_reversal && here.image.mirrors().get(name).is_none();
        if is_new && preview.topics.is_empty() && !topics.is_empty() {
            report.add(Error, "None of the selected topics can be mirrored.");
        }

        for finding in preview.findings {
            report.add(finding.severity, finding.message);
        }

        report
            .step(
                Warning,
                "check the users",
                logins::check(self, preview.principals),
            )
            .await;

        Ok((reversible, preview.own_grant_count))
    }
}

fn is_dohle(versions: &ApiVersionsResponse) -> bool {
    versions
        .api_keys
        .iter()
        .any(|api| ApiKey::from_code(api.api_key).is_some_and(|key| key.is_own()))
}

/// Names the source's product and release. Brokers do not report their release, but each brought a version of an API.
fn product(versions: &ApiVersionsResponse) -> String {
    const RELEASES: [(ApiKey, i16, &str); 12] = [
        (ApiKey::ApiVersions, 5, "4.4 or later"),
        (ApiKey::ListOffsets, 11, "4.2 or 4.3"),
        (ApiKey::Fetch, 18, "4.1"),
        (ApiKey::Metadata, 13, "4.0"),
        (ApiKey::Fetch, 17, "3.9"),
        (ApiKey::Fetch, 16, "3.7 or 3.8"),
        (ApiKey::Fetch, 15, "3.5 or 3.6"),
        (ApiKey::Fetch, 13, "3.1 to 3.4"),
        (ApiKey::ListOffsets, 7, "3.0"),
        (ApiKey::Metadata, 10, "2.8"),
        (ApiKey::Fetch, 12, "2.7"),
        (ApiKey::Metadata, 9, "2.4 to 2.6"),
    ];

    let has = |key: ApiKey, min| {
        versions
            .api_keys
            .iter()
            .any(|it| it.api_key == key.code() && it.max_version >= min)
    };

    let release = RELEASES
        .into_iter()
        .find(|(key, min, _)| has(*key, *min))
        .map_or("2.3", |(.., release)| release);

    if is_dohle(versions) {
        "Dohle".to_owned()
    } else {
        format!("Kafka {release}")
    }
}
