//! `kafka-replica-verification`: reads all replicas of partitions, and reports batches that differ. Runs until it is
//! interrupted.

mod comparison;

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;

use dohle_client::admin::{OffsetSpec, Offsets, Replicas};
use dohle_client::{Admin, ClientError, Connection, PartitionName, Route, by_topic};
use dohle_protocol::ErrorCode;
use dohle_protocol::messages::FetchRequest;
use dohle_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep_until};

use crate::java;
use crate::options::{COMMAND_CONFIG, Options, Spec, Takes};
use crate::signals::interrupted;
use crate::tool::{
    Ended, Failure, Output, block_on, command_config, log_time, prepare, shows_progress, warn,
};
use crate::topics::{self, TopicFilter};
use comparison::{Copies, compare};

const PURPOSE: &str = "Compares the records of all replicas of topics, until it is interrupted.";
/// The replica id with which followers answer a fetch, too.
const DEBUGGING_CONSUMER: i32 = -2;
/// The last version of Fetch with names of topics.
const FETCH_VERSION_MAX: i16 = 12;
/// Bounds the memory for the response of each broker.
const RESPONSE_BYTES_MAX: i32 = 50 << 20;
/// The shortest time of a round in which no partition advances. Brokers answer at once if one replica is ahead.
const IDLE_ROUND: Duration = Duration::from_millis(100);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
pub(crate) const OPTIONS: [Spec; 7] = [
    COMMAND_CONFIG,
    (
        "broker-list",
        Takes::Value("HOST:PORT,..."),
        "Brokers to connect to first",
    ),
    (
        "topics-include",
        Takes::Value("REGEX"),
        "The topics [default: all]",
    ),
    (
        "time",
        Takes::Value("TIME"),
        "Begin at these milliseconds since 1970, at the end (-1) [default] or the start (-2)",
    ),
    (
        "fetch-size",
        Takes::Value("BYTES"),
        "How much to read of a replica at once [default: 1048576]",
    ),
    (
        "max-wait-ms",
        Takes::Value("MS"),
        "How long a broker waits for new records [default: 1000]",
    ),
    (
        "report-interval-ms",
        Takes::Value("MS"),
        "The time between reports of the largest lag [default: 30000]",
    ),
];

pub(crate) fn run(arguments: &[String], output: &mut Output<'_>) -> Ended {
    let options = Options::parse(PURPOSE, &OPTIONS, arguments)?;
    options.require(&["broker-list"])?;

    let interval = Duration::from_millis(options.number("report-interval-ms")?.unwrap_or(30_000));
    block_on(async {
        let verification = Verification::new(&options).await?;
        tokio::select! {
            status = interrupted() => Ok(status),
            ended = verification.run(interval, output) => ended,
        }
    })
}

struct Verification {
    admin: Admin,
    replicas: Replicas,
    /// The offset up to which the replicas of each partition have been compared.
    positions: Offsets,
    /// The highest high watermark that a replica has reported.
    ends: Offsets,
    connections: BTreeMap<i32, Connection>,
    partition_max_bytes: i32,
    max_wait_ms: i32,
    round: usize,
    /// The problems that were reported. Each problem is reported once.
    reported: BTreeSet<String>,
}

impl Verification {
    async fn new(options: &Options) -> Result<Self, Failure> {
        let mut properties = command_config(options)?;
        properties.set("bootstrap.servers", options.text("broker-list")?);

        let admin = Admin::new(prepare(&properties, "kafka-replica-verification")?);
        let filter = options
            .value("topics-include")?
            .map(TopicFilter::new)
            .transpose()?;
        let replicas = topics::replicas(topics::matching(&admin, filter.as_ref(), false).await?);
        if replicas.is_empty() {
            return Err(Failure::text("No topics found. Check --topics-include."));
        }

        let partitions = replicas.keys().cloned().collect();
        let ends = admin
            .list_all_offsets(&partitions, OffsetSpec::Latest)
            .await?;
        let mut positions = ends.clone();
        for (partition, offset) in admin
            .list_offsets(
                &partitions,
                options
                    .number("time")?
                    .map_or(OffsetSpec::Latest, OffsetSpec::from_code),
            )
            .await?
        {
            if let offset @ 0.. = offset? {
                positions.insert(partition, offset);
            }
        }

        Ok(Self {
            admin,
            replicas,
            positions,
            ends,
            connections: BTreeMap::new(),
            partition_max_bytes: options.number("fetch-size")?.unwrap_or(1 << 20),
            max_wait_ms: options.number("max-wait-ms")?.unwrap_or(1000),
            round: 0,
            reported: BTreeSet::new(),
        })
    }

    async fn run(mut self, interval: Duration, output: &mut Output<'_>) -> Ended {
        writeln!(
            output.out,
            "{}: verification process is started",
            log_time()
        )?;

        let mut last_report = Instant::now();
        let mut last_progress = Instant::now();
        let mut compared = 0;
        let mut shown = 0;
        loop {
            output.out.flush()?;

            let began = Instant::now();
            let before = compared;

            for (partition, copies) in self.fetch().await? {
                let comparison = compare(&copies, self.positions[&partition]);
                for finding in &comparison.findings {
                    writeln!(
                        output.out,
                        "{}: partition {}{finding}",
                        log_time(),
                        java::partition(&partition)
                    )?;
                }

                let Some(next) = comparison.next_offset else {
                    return Ok(ExitCode::FAILURE);
                };

                compared += next - self.positions.insert(partition, next).unwrap_or(next);
            }

            let lags = self
                .positions
                .iter()
                .map(|(partition, offset)| (self.ends[partition] - offset, partition, offset));

            if shows_progress() && compared > shown && last_progress.elapsed() >= PROGRESS_INTERVAL
            {
                writeln!(
                    output.err,
                    "{compared} offsets compared, {} to go",
                    lags.clone().map(|it| it.0).sum::<i64>()
                )?;
                last_progress = Instant::now();
                shown = compared;
            }

            if last_report.elapsed() >= interval
                && let Some((lag, (topic, index), offset)) = lags.max()
            {
                let place = format!(
                    "for partition {topic}-{index} at offset {offset} among {} partitions",
                    self.positions.len()
                );
                writeln!(output.out, "{}: max lag is {lag} {place}", log_time())?;
                last_report = Instant::now();
            }

            if compared == before {
                sleep_until(began + IDLE_ROUND).await;
            }
        }
    }

    /// Asks all brokers at once. Returns the partitions for which every replica has answered.
    async fn fetch(&mut self) -> Result<BTreeMap<PartitionName, Copies>, Failure> {
        let cluster = self.admin.cluster().operation("fetch");
        let requests = self.requests();
        for broker in requests.keys() {
            if !self.connections.contains_key(broker) {
                match cluster.open(Route::Node(*broker)).await {
                    Ok(connection) => {
                        self.connections.insert(*broker, connection);
                    }
                    Err(error) => self.report(&format!("broker {broker}"), error)?,
                }
            }
        }

        let calls = self
            .connections
            .iter_mut()
            .map(async |(broker, connection)| {
                (
                    *broker,
                    connection
                        .call_at_most(FETCH_VERSION_MAX, &requests[broker])
                        .await,
                )
            });

        let mut all: BTreeMap<PartitionName, Copies> = BTreeMap::new();
        let mut outside = BTreeSet::new();
        for (broker, answer) in join_all(calls).await {
            let topics = match answer
                .and_then(|it| ClientError::check(it.error_code, None).map(|()| it.responses))
            {
                Ok(topics) => topics,
                Err(error) => {
                    self.connections.remove(&broker);
                    self.report(&format!("broker {broker}"), error)?;
                    continue;
                }
            };

            for (topic, data) in topics
                .iter()
                .flat_map(|it| it.partitions.iter().map(|data| (&it.topic, data)))
            {
                let partition = (topic.clone(), data.partition_index);
                let Some(end) = self.ends.get_mut(&partition) else {
                    continue;
                };

                *end = data.high_watermark.max(*end);

                match ClientError::check(data.error_code, None) {
                    Ok(()) => all
                        .entry(partition)
                        .or_default()
                        .push((broker, data.clone())),
                    Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
                        outside.insert(partition);
                    }
                    Err(error) => self.report(
                        &format!("{} on broker {broker}", java::partition(&partition)),
                        error,
                    )?,
                }
            }
        }

        // Either a follower lags, or retention has overtaken the comparison.
        for (partition, start) in self
            .admin
            .list_offsets(&outside, OffsetSpec::Earliest)
            .await?
        {
            let start = match start {
                Err(error) if error.is_missing_leader() => continue,
                start => start?,
            };
            self.positions
                .entry(partition)
                .and_modify(|position| *position = start.max(*position));
        }

        all.retain(|partition, copies| copies.len() == self.replicas[partition].len());
        Ok(all)
    }

    fn report(&mut self, source: &str, error: ClientError) -> Result<(), Failure> {
        let text = format!("cannot read {source}: {error}");

        if !error.is_transient() {
            return Err(Failure::Text(text));
        }

        if self.reported.insert(text.clone()) {
            warn(&text);
        }

        Ok(())
    }

    fn requests(&mut self) -> BTreeMap<i32, FetchRequest> {
        // Each partition is the first in turn, because only that one gets a batch that exceeds the limits.
        self.round = (self.round + 1) % self.replicas.len();

        let mut hosted: BTreeMap<i32, Vec<&PartitionName>> = BTreeMap::new();
        for (partition, brokers) in self
            .replicas
            .iter()
            .cycle()
            .skip(self.round)
            .take(self.replicas.len())
        {
            brokers
                .iter()
                .for_each(|broker| hosted.entry(*broker).or_default().push(partition));
        }

        // A broker without news must not hold up the others.
        let is_behind = self
            .positions
            .iter()
            .any(|(partition, position)| *position < self.ends[partition]);
        let request = |partitions: Vec<&PartitionName>| {
            let mut topics: Vec<_> = by_topic(partitions.iter().copied())
                .map(|(name, indexes)| self.topic(name, indexes))
                .collect();
            topics.sort_by_key(|it| it.topic < partitions[0].0);

            let max_wait_ms = if is_behind { 0 } else { self.max_wait_ms };
            FetchRequest {
                replica_id: DEBUGGING_CONSUMER,
                max_wait_ms,
                min_bytes: 1,
                max_bytes: RESPONSE_BYTES_MAX,
                topics,
                ..Default::default()
            }
        };

        hosted
            .into_iter()
            .map(|(broker, partitions)| (broker, request(partitions)))
            .collect()
    }

    fn topic(&self, topic: String, indexes: Vec<i32>) -> FetchTopic {
        let partitions = indexes.into_iter().map(|partition| FetchPartition {
            partition,
            fetch_offset: self.positions[&(topic.clone(), partition)],
            partition_max_bytes: self.partition_max_bytes,
            ..Default::default()
        });

        FetchTopic {
            partitions: partitions.collect(),
            topic,
            ..Default::default()
        }
    }
}
