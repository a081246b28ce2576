//! Checks that work goes on, within times that follow from the settings. The model checks the other half, which is that
//! nothing disappears.
//!
//! [`check`] ends each run, because it lets all records expire. [`watch_expiry`] also accompanies the restarts, moves
//! and changes of settings in a routine scenario.

mod compaction;
mod expiry;
mod files;
mod status;

use std::collections::BTreeMap;
use std::time::Duration;

use dohle_protocol::compression::Compression;
use dohle_protocol::messages::DescribeConfigsRequest;
use dohle_protocol::messages::describe_configs_request::DescribeConfigsResource;
use dohle_protocol::messages::metadata_response::MetadataResponseTopic;
use dohle_protocol::record_batch::BatchBuilder;
use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::join;
use tokio::time::{sleep, timeout};

pub(crate) use self::expiry::watch_expiry;
use crate::billing::{JOBS, wait_for_new_job};
use crate::client::Client;
use crate::finding::{RETRY, Role};
use crate::queue;
use crate::site::{Answer, HAS_STALLS, Site, succeeded, until};
use crate::stage::Stage;

/// The housekeeping takes seconds instead of minutes. Clients and scenarios override these properties.
pub(crate) const PROPERTIES: &str = "log.initial.task.delay.ms=0\nlog.retention.check.interval.ms=3000\n\
    log.segment.delete.delay.ms=1000\nlog.cleaner.backoff.ms=1500\n";

/// What each bound allows for the turns of the machines, and for the work of their threads.
const SLACK: Duration = Duration::from_millis(300);
/// The round trips that it allows for a change of the metadata, a fetch, and a new secured connection.
const SLACK_ROUND_TRIPS: u32 = 8;
/// The interval between two looks at the disks.
const LOOK_INTERVAL: Duration = Duration::from_millis(200);
/// After this time, a broker gives up an operation that the bucket does not answer.
const BUCKET_DEADLINE: Duration = Duration::from_secs(30);
const TOPIC_RESOURCE: i8 = 2;

/// The records of this topic are a month old, so they have also expired by a clock that is slow.
const OLD_TOPIC: &str = "last-month";
const MONTH_MS: i64 = 30 * 24 * 3_600_000;
/// The hashes of these names follow each other, so each partition of `__consumer_offsets` has one of the groups.
const GROUPS: [&str; 3] = ["progress-0", "progress-1", "progress-2"];
/// A new queue needs a topic for its state, a member, an assignment, its first state, a job and an acknowledgement.
const QUEUE_REQUESTS: u32 = 6;

/// A cluster whose work is checked.
#[derive(Clone, Copy)]
struct Progress<'a> {
    stage: &'a Stage<'a>,
    site: &'a Site<'a>,
}

/// The settings of a topic that decide when its records go.
#[derive(Clone, Debug, PartialEq, Eq)]
struct TopicSettings {
    is_compacted: bool,
    is_tiered: bool,
    /// `None` is no limit.
    retention_ms: Option<i64>,
    /// `None` is no limit.
    retention_bytes: Option<i64>,
    file_delete_delay: Duration,
}

/// Checks the cluster in which the clients have last worked. The faults and the clients must have ended, and the models
/// are of no use afterwards.
pub(crate) async fn check(stage: &Stage<'_>) {
    let progress = Progress {
        stage,
        site: stage.home(),
    };
    progress.check_status().await;

    if let Some(site) = stage.standby() {
        Progress { stage, site }.check_status().await;
    }

    progress.create_topics().await;

    let topics = progress.topics().await;
    let writes = topics.iter().map(|topic| progress.check_writes(topic));
    let commits = GROUPS.map(|group| progress.check_commit(group));
    join!(
        join_all(writes),
        join_all(commits),
        progress.check_queue().boxed_local()
    );

    progress.set_wrong_clock();
    progress.lift_cleaner_limit().await;
    join_all(topics.iter().map(|topic| progress.check_cleanup(topic))).await;

    progress.check_status().await;
}

/// For how long an operation of the bucket may still hang after the fault that has made it stall.
fn stall_max() -> Duration {
    if HAS_STALLS.get() {
        BUCKET_DEADLINE
    } else {
        Duration::ZERO
    }
}

fn name_of(topic: &MetadataResponseTopic) -> &str {
    topic.name.as_deref().unwrap()
}

impl Progress<'_> {
    /// A property in milliseconds, which all nodes of the cluster have in common.
    fn time(self, property: &str) -> Duration {
        let config = self.site.world().config(self.site.machine(1));
        Duration::from_millis(config.value(property).as_i64().unwrap().unsigned_abs())
    }

    fn slack(self) -> Duration {
        SLACK + SLACK_ROUND_TRIPS * self.stage.scenario.round_trip
    }

    /// How long a write may take. An election of the preferred leader may come in between, after which a follower
    /// pauses, and a fetch waits.
    fn request_max(self) -> Duration {
        self.time("replica.fetch.backoff.ms")
            + self.time("replica.fetch.wait.max.ms")
            + self.slack()
    }

    /// How long records may take into the bucket. One round seals their segment, the next uploads it, and in a third
    /// one the replicas learn of that. The first may follow the pause after a failure.
    fn upload_max(self) -> Duration {
        if self.site.objects.is_none() {
            return Duration::ZERO;
        }

        let rounds = 3 * self.time("remote.log.manager.task.interval.ms");
        stall_max() + self.time("remote.log.manager.task.retry.backoff.max.ms") + rounds
    }

    async fn topics(self) -> Vec<MetadataResponseTopic> {
        let describe = async || {
            self.site
                .ask_any(async |client| client.metadata().await)
                .await
        };

        let is_complete = |topics: &[MetadataResponseTopic]| {
            [OLD_TOPIC, JOBS]
                .iter()
                .all(|name| topics.iter().any(|topic| name_of(topic) == *name))
        };

        until(async || match describe().await {
            Ok(metadata) if is_complete(&metadata.topics) => Ok(metadata.topics),
            other => Err(other.map(drop)),
        })
        .await
    }

    /// The settings of a topic as one node knows them.
    async fn settings_at(self, node: u8, topic: &str) -> Answer<TopicSettings> {
        let resource = DescribeConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: topic.to_owned(),
            configuration_keys: None,
        };
        let request = DescribeConfigsRequest {
            resources: vec![resource],
            ..DescribeConfigsRequest::default()
        };
        let result = self.site.call(node, 4, &request).await?.results.remove(0);
        succeeded(result.error_code)?;

        let values: BTreeMap<_, _> = result
            .configs
            .into_iter()
            .filter_map(|it| Some((it.name, it.value?)))
            .collect();
        let number = |name: &str| values[name].parse::<i64>().unwrap();
        let limit = |name: &str| Some(number(name)).filter(|limit| *limit >= 0);

        Ok(TopicSettings {
            is_compacted: values["cleanup.policy"] == "compact",
            is_tiered: values["remote.storage.enable"] == "true",
            retention_ms: limit("retention.ms"),
            retention_bytes: limit("retention.bytes"),
            file_delete_delay: Duration::from_millis(number("file.delete.delay.ms").unsigned_abs()),
        })
    }

    async fn settings(self, topic: &str) -> TopicSettings {
        until(async || self.settings_at(self.site.any_node(), topic).await).await
    }

    /// Each node leads a partition of the old topic.
    async fn create_topics(self) {
        let settings = [
            ("retention.ms", "-1"),
            ("message.timestamp.type", "CreateTime"),
        ];
        let partitions = self.site.layout.nodes.into();
        join!(
            self.site.create_topic(OLD_TOPIC, partitions, &settings),
            self.site.create_topic(JOBS, 1, &[])
        );
    }

    /// Repeats a request until it succeeds, which must take no longer than [`Self::request_max`].
    async fn insist(self, purpose: &str, request: impl AsyncFn() -> Answer<()>) {
        let mut last_error = None;
        let attempts = async {
            while let Err(error) = request().await {
                last_error = Some(error);
                sleep(RETRY).await;
            }
        };

        let limit = self.request_max();
        let result = timeout(limit, attempts.boxed_local()).await;
        assert!(
            result.is_ok(),
            "{purpose} has not succeeded within {limit:?}, and the last error is {last_error:?}"
        );
    }

    /// Writes a record, always with the same key.
    async fn write(self, topic: &str, index: i32) {
        let age_ms = if topic == OLD_TOPIC { MONTH_MS } else { 0 };
        let send = async || {
            let mut batch = BatchBuilder::new(Compression::None);
            batch.record(
                self.site.now_ms() - age_ms,
                Some(b"progress"),
                Some(b"value"),
                &[],
            );

            let produce =
                async |client: &mut Client| client.produce_batch(topic, index, batch.build()).await;
            self.site
                .ask(Role::Leader(topic, index), produce)
                .await
                .map(drop)
        };

        self.insist(&format!("a write to {topic}-{index}"), send)
            .await;
    }

    /// Checks that each partition of a topic takes a record. Only coordinators write to the internal ones.
    async fn check_writes(self, topic: &MetadataResponseTopic) {
        if !topic.is_internal {
            join_all(
                topic
                    .partitions
                    .iter()
                    .map(|it| self.write(name_of(topic), it.partition_index)),
            )
            .await;
        }
    }

    async fn check_commit(self, group: &str) {
        // The first request for a coordinator may have to create its topic.
        let find = async || {
            self.site
                .ask_any(async |client| client.find_coordinator(group).await)
                .await
        };
        until(async || find().await.map_err(|error| error.code())?).await;

        let commit = async || self.site.commit(group, (OLD_TOPIC, 0), 1).await;
        self.insist(&format!("a commit of the group {group}"), commit)
            .await;
    }

    /// Checks that the group of the queue, with all that has happened to it, gets a new job and can accept it.
    async fn check_queue(self) {
        let limit =
            QUEUE_REQUESTS * self.request_max() + self.time("group.share.assignment.interval.ms");
        let result = timeout(limit, wait_for_new_job(self.site, queue::GROUP)).await;
        assert!(
            result.is_ok(),
            "the queue has accepted no new job within {limit:?}"
        );
    }

    /// Without two other brokers, the right clocks would be no majority.
    fn set_wrong_clock(self) {
        if self.site.layout.nodes < 3 {
            return;
        }
        let Some(clock) = self.stage.scenario.wrong_clock else {
            return;
        };

        self.site
            .world()
            .set_clock_error(self.site.machine(clock.node), clock.error_ms);
        self.site.count("clocks that stay wrong", 1);
    }

    /// Checks that a topic loses what its policy lets go.
    async fn check_cleanup(self, topic: &MetadataResponseTopic) {
        if self.settings(name_of(topic)).await.is_compacted {
            self.check_compaction(topic).boxed_local().await;
        } else if !topic.is_internal {
            self.check_expiry(topic).boxed_local().await;
        }
    }
}
