//! Topics created on first use: `auto.create.topics.enable`, the coordinators' topics, and the internal topics of
//! streams groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dohle_config::{ConfigSource, ServerConfig};
use dohle_controller::MirrorConfigs;
use dohle_model::TopicName;
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::CreateTopicsRequest;
use dohle_protocol::messages::create_topics_request::CreatableTopic;
use dohle_protocol::messages::create_topics_response::CreatableTopicResult;
use dohle_quorum::ControllerHandle;
use dohle_security::ClientIdentity;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::authorization::access::AuditedAuthorizer;
use crate::metadata::controller_change::if_authorized;
use crate::metadata::internal_topics;

/// Maximum number of topics being created at a time. Clients that exceed it have to ask again, as they do for any topic
/// that does not exist yet.
const IN_FLIGHT_MAX: usize = 10_000;

/// The number of metadata records that the controller writes for one request at most.
const RECORDS_PER_REQUEST_MAX: usize = 10_000;

/// The shortest time between two warnings about topics that exceed a limit of the cluster.
const EXCESS_WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Creates the topics requested by clients, each only once regardless of the number of concurrent requests.
#[derive(Debug)]
pub(crate) struct TopicCreation {
    config: Arc<ServerConfig>,
    controller: ControllerHandle,
    authorizer: Option<Arc<AuditedAuthorizer>>,
    runtime: tokio::runtime::Handle,
    in_flight: InFlightTopics,
    failures: LoggedFailures,
    backoffs: Backoffs,
    mirror_configs: Mutex<MirrorConfigs>,
}

/// The topics that are not requested again for a while, each with the end of that time and the controller's reason.
#[derive(Clone, Debug, Default)]
struct Backoffs(Arc<Mutex<BTreeMap<TopicName, (Instant, String)>>>);

impl Backoffs {
    /// Begins the back-off of topics, given with their reasons.
    fn begin(&self, failures: Vec<(TopicName, String)>, duration: Duration) {
        let mut known = self.0.lock();
        let now = Instant::now();
        known.retain(|_, (end, _)| *end > now);

        let room = IN_FLIGHT_MAX.saturating_sub(known.len());
        known.extend(
            failures
                .into_iter()
                .take(room)
                .map(|(topic, reason)| (topic, (now + duration, reason))),
        );
    }

    /// Why the latest attempt has failed, if the back-off after it lasts.
    fn reason(&self, topic: &str) -> Option<String> {
        self.0
            .lock()
            .get(topic)
            .filter(|(end, _)| *end > Instant::now())
            .map(|(_, reason)| reason.clone())
    }
}

/// The reasons that are in the log already. Clients ask again every 100 ms.
#[derive(Clone, Debug, Default)]
struct LoggedFailures {
    reasons: Arc<Mutex<BTreeMap<TopicName, String>>>,
    excess_logged_at: Arc<Mutex<Option<Instant>>>,
}

impl LoggedFailures {
    /// Whether the reason why a topic cannot be created is not in the log yet.
    fn is_new(&self, topic: &str, reason: &str) -> bool {
        let mut known = self.reasons.lock();
        let is_known = known.get(topic).is_some_and(|known| known == reason);
        if !is_known && known.len() >= IN_FLIGHT_MAX {
            known.clear();
        }

        if !is_known {
            known.insert(topic.into(), reason.to_owned());
        }

        !is_known
    }

    /// Whether it is time for another warning about a topic that exceeds a limit. Any number of names can have that
    /// reason.
    fn is_excess_due(&self, now: Instant) -> bool {
        let mut logged_at = self.excess_logged_at.lock();
        let is_due = logged_at.is_none_or(|at| now >= at + EXCESS_WARNING_INTERVAL);
        if is_due {
            *logged_at = Some(now);
        }
        is_due
    }

    fn forget(&self, topic: &str) {
        self.reasons.lock().remove(topic);
    }
}

/// The topics requested from the controller without a response yet.
#[derive(Clone, Debug, Default)]
struct InFlightTopics(Arc<Mutex<BTreeSet<TopicName>>>);

impl InFlightTopics {
    /// Returns the `topics` that are not being created yet, up to the limit.
    fn begin(&self, topics: Vec<CreatableTopic>) -> Vec<CreatableTopic> {
        let mut in_flight = self.0.lock();
        let mut is_new = |topic: &CreatableTopic| {
            in_flight.len() < IN_FLIGHT_MAX && in_flight.insert(topic.name.as_str().into())
        };
        topics.into_iter().filter(|topic| is_new(topic)).collect()
    }

    fn end(&self, names: &[TopicName]) {
        let mut in_flight = self.0.lock();
        for name in names {
            in_flight.remove(name);
        }
    }
}

impl TopicCreation {
    pub(crate) fn new(
        config: Arc<ServerConfig>,
        controller: ControllerHandle,
        authorizer: Option<Arc<AuditedAuthorizer>>,
        runtime: tokio::runtime::Handle,
    ) -> Self {
        Self {
            config,
            controller,
            authorizer,
            runtime,
            in_flight: InFlightTopics::default(),
            failures: LoggedFailures::default(),
            backoffs: Backoffs::default(),
            mirror_configs: Mutex::default(),
        }
    }

    /// Starts creating the topics requested by a client, all in one request to the controller. As in Kafka, the numbers
    /// of partitions and replicas are those of this broker's file, or else the controller's defaults. Internal
    /// topics have their own settings. `client` is the one that has asked for them; the internal ones are this
    /// broker's own.
    pub(crate) fn create_in_background(&self, names: &[TopicName], client: Option<ClientIdentity>) {
        let is_set = |name| self.config.origin(name) != ConfigSource::Default;
        let topic = |name: &TopicName| match name.as_str() {
            internal if name.is_internal() => internal_topics::creatable(internal, &self.config),
            name => Some(CreatableTopic {
                name: name.to_owned(),
                num_partitions: if is_set("num.partitions") {
                    self.config.num_partitions
                } else {
                    -1
                },
                replication_factor: if is_set("default.replication.factor") {
                    i16::try_from(self.config.default_replication_factor).unwrap_or(i16::MAX)
                } else {
                    -1
                },
                ..CreatableTopic::default()
            }),
        };

        let topics = self.unmirrored(names).into_iter().filter_map(topic);
        let (internal, others) =
            topics.partition(|it| TopicName::from(it.name.as_str()).is_internal());

        self.create(internal, None, None);
        self.create(others, client, None);
    }

    /// Leaves out the names that a mirror includes. A reader may ask for a topic before the mirror has created it, and
    /// an unrelated topic of that name would keep it from ever being copied.
    fn unmirrored<'a>(&self, names: &'a [TopicName]) -> Vec<&'a TopicName> {
        let mut names: Vec<&TopicName> = names.iter().collect();
        if names.iter().all(|name| name.is_internal()) {
            return names;
        }

        let image = self.controller.image();
        let mut configs = self.mirror_configs.lock();
        for mirror in image
            .mirrors()
            .all()
            .filter(|mirror| mirror.state.follows_source())
        {
            let Some(config) = configs.get(&image, &mirror.name) else {
                continue;
            };

            let is_awaited = |name: &str| {
                config.includes_topic(name) && !image.mirrors().has_moved(&mirror.name, name)
            };
            for topic in names.extract_if(.., |name| !name.is_internal() && is_awaited(name)) {
                if self.failures.is_excess_due(Instant::now()) {
                    tracing::warn!(%topic, mirror = mirror.name, "a topic that a mirror includes is not created on first use");
                }
            }
        }

        names
    }

    /// Starts creating the internal topics of a streams group on behalf of one of its members. A topic that cannot be
    /// created is not requested again for the time of `backoff`. Returns the names of such topics with the reasons.
    pub(crate) fn create_for_streams_group(
        &self,
        topics: Vec<CreatableTopic>,
        client: &ClientIdentity,
        backoff: Duration,
    ) -> Vec<(String, String)> {
        let mut due = Vec::new();
        let mut failed = Vec::new();
        for topic in topics {
            match self.backoffs.reason(&topic.name) {
                Some(reason) => failed.push((topic.name, reason)),
                None => due.push(topic),
            }
        }

        for topics in split_into_requests(due) {
            self.create(topics, Some(client.clone()), Some(backoff));
        }

        failed
    }

    fn create(
        &self,
        topics: Vec<CreatableTopic>,
        client: Option<ClientIdentity>,
        backoff: Option<Duration>,
    ) {
        let topics = self.in_flight.begin(topics);
        if topics.is_empty() {
            return;
        }

        let controller = self.controller.clone();
        let decide = if_authorized(self.authorizer.clone());
        let in_flight = self.in_flight.clone();
        let failures = self.failures.clone();
        let backoffs = self.backoffs.clone();
        self.runtime.spawn(async move {
            let names: Vec<TopicName> = topics
                .iter()
                .map(|topic| topic.name.as_str().into())
                .collect();
            let request = CreateTopicsRequest {
                topics,
                timeout_ms: 30_000,
                ..CreateTopicsRequest::default()
            };
            let answer = match client {
                Some(client) => controller
                    .forward(request, client, decide)
                    .await
                    .map(|decided| decided.response),
                None => controller.ask(request).await,
            };

            let failed: Vec<_> = match answer {
                Ok(response) => {
                    response
                        .topics
                        .iter()
                        .for_each(|result| log_result(result, &failures));
                    response.topics.into_iter().filter_map(failure).collect()
                }
                Err(error) => {
                    tracing::warn!(?names, %error, "cannot create topics on first use");
                    names
                        .iter()
                        .map(|name| (name.clone(), error.to_string()))
                        .collect()
                }
            };

            if let Some(backoff) = backoff {
                backoffs.begin(failed, backoff);
            }

            in_flight.end(&names);
        });
    }
}

/// Splits the topics into requests. The controller refuses a request that is too large as a whole, and a large topology
/// would never get its topics.
fn split_into_requests(topics: Vec<CreatableTopic>) -> Vec<Vec<CreatableTopic>> {
    let mut requests = Vec::<Vec<_>>::new();
    let mut room = 0;
    for topic in topics {
        let record_count =
            1 + topic.configs.len() + usize::try_from(topic.num_partitions).unwrap_or(0);
        match requests.last_mut() {
            Some(request) if record_count <= room => request.push(topic),
            _ => {
                requests.push(vec![topic]);
                room = RECORDS_PER_REQUEST_MAX;
            }
        }

        room = room.saturating_sub(record_count);
    }

    requests
}

/// The name of a topic with the reason why it does not exist, or `None` if it does.
fn failure(result: CreatableTopicResult) -> Option<(TopicName, String)> {
    let error = ErrorCode::from_code(result.error_code).unwrap_or(ErrorCode::UnknownServerError);
    if matches!(error, ErrorCode::None | ErrorCode::TopicAlreadyExists) {
        return None;
    }

    let message = result.error_message.filter(|message| !message.is_empty());
    Some((
        result.name.into(),
        message.unwrap_or_else(|| error.name().to_owned()),
    ))
}

/// Logs the result for a topic.
fn log_result(result: &CreatableTopicResult, failures: &LoggedFailures) {
    let topic = result.name.as_str();
    let message = result.error_message.as_deref().unwrap_or_default();
    let is_news = |error| match error {
        Some(ErrorCode::PolicyViolation) => failures.is_excess_due(Instant::now()),
        _ => failures.is_new(topic, message),
    };

    match ErrorCode::from_code(result.error_code) {
        Some(ErrorCode::None) => {
            failures.forget(topic);
            tracing::info!(topic, "created a topic on first use");
        }
        // Requested again before the new topic was visible on this broker.
        Some(ErrorCode::TopicAlreadyExists) => {}
        error if is_news(error) => {
            tracing::warn!(topic, ?error, message, "cannot create a topic on first use");
        }
        error => tracing::debug!(
            topic,
            ?error,
            message,
            "still cannot create a topic on first use"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topics(numbers: std::ops::Range<usize>) -> Vec<CreatableTopic> {
        numbers
            .map(|number| CreatableTopic {
                name: format!("t{number}"),
                ..CreatableTopic::default()
            })
            .collect()
    }

    #[test]
    fn topic_is_requested_once_until_there_is_a_response() {
        let in_flight = InFlightTopics::default();
        assert_eq!(in_flight.begin(topics(0..3)), topics(0..3));
        assert_eq!(in_flight.begin(topics(1..5)), topics(3..5));

        in_flight.end(&["t1".into(), "t4".into()]);

        let again: Vec<_> = in_flight
            .begin(topics(0..5))
            .into_iter()
            .map(|topic| topic.name)
            .collect();
        assert_eq!(again, ["t1", "t4"]);
    }

    #[test]
    fn requests_stay_within_the_limit_of_the_controller() {
        let sized = |num_partitions| CreatableTopic {
            num_partitions,
            ..CreatableTopic::default()
        };
        let requests = split_into_requests([4999, 4999, 1, 20_000, 1, 1].map(sized).to_vec());
        assert_eq!(
            requests.iter().map(Vec::len).collect::<Vec<_>>(),
            [2, 1, 1, 2]
        );
    }

    #[test]
    fn each_reason_is_logged_once() {
        let failures = LoggedFailures::default();
        let logged = ["few brokers", "few brokers", "no disk", "few brokers"]
            .map(|why| failures.is_new("t", why));
        assert_eq!(logged, [true, false, true, true]);
        assert!(failures.is_new("u", "few brokers"));

        failures.forget("t");
        assert!(failures.is_new("t", "few brokers"));
    }

    #[test]
    fn topics_beyond_a_limit_are_logged_at_intervals() {
        let failures = LoggedFailures::default();
        let start = Instant::now();
        let logged = [0, 9, 10, 19]
            .map(|seconds| failures.is_excess_due(start + Duration::from_secs(seconds)));
        assert_eq!(logged, [true, false, true, false]);
    }

    #[test]
    fn number_of_pending_topics_is_limited() {
        let in_flight = InFlightTopics::default();
        assert_eq!(
            in_flight.begin(topics(0..IN_FLIGHT_MAX + 5)),
            topics(0..IN_FLIGHT_MAX)
        );
        assert_eq!(
            in_flight.begin(topics(IN_FLIGHT_MAX..IN_FLIGHT_MAX + 1)),
            []
        );

        in_flight.end(&["t7".into()]);
        assert_eq!(
            in_flight
                .begin(topics(IN_FLIGHT_MAX..IN_FLIGHT_MAX + 2))
                .len(),
            1
        );
    }
}
