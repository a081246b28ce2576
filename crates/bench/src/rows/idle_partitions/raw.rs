//! The parts of the cluster's work, one at a time and without client libraries, so that the short form can guard them.
//!
//! The floor server stands in for the leaders, with a single topic and no consumers.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use bytes::Bytes;
use dohle_protocol::ApiKey;
use dohle_protocol::messages::fetch_request::FetchRequest;
use dohle_protocol::messages::fetch_response::FetchResponse;

use super::{ACKS_ALL, NODES, PARTITIONS_PER_TOPIC, ROW, Topics, VALUE_BYTES, led_by};
use crate::admin::Admin;
use crate::frames::batches::Shape;
use crate::frames::{requests, versions};
use crate::interrupt::{self, pause};
use crate::rows::Case;
use crate::rows::context::Context;
use crate::rows::metrics::lower;
use crate::rows::spec::{Goal, Guard, Sample, Spec, Wanted};
use crate::server::cluster::Cluster;

const RECORD_CPU: &str = "cpu_us_per_record";
const SESSIONLESS_CPU: &str = "sessionless_fetch_cpu_us";
const IDLE_CPU: &str = "idle_cpu_percent";
const NO_SESSION_EPOCH: i32 = -1;

/// The case.
pub(super) struct RawRequests;

impl Case for RawRequests {
    fn spec(&self) -> Spec {
        let metrics = vec![
            lower(
                RECORD_CPU,
                "CPU of all brokers per record that is written and fetched in a session",
                "us",
            ),
            lower(
                SESSIONLESS_CPU,
                "CPU of the leader per fetch of its 2040 partitions without a session",
                "us",
            ),
            lower(IDLE_CPU, "CPU of a node without requests", "% of a core"),
        ];

        let goal = |metric: &'static str, wanted| Goal {
            metric: metric.into(),
            wanted,
        };
        let about = "the cluster of idle-partitions, one request at a time: fetches without a session that wait for \
                     1 ms; then no requests; then records for the busy partitions with acks=all, which fetch sessions \
                     over all partitions read";

        Spec {
            goals: vec![
                goal(SESSIONLESS_CPU, Wanted::TimesKafka(5.0)),
                goal(IDLE_CPU, Wanted::AtMost(1.0)),
            ],
            // Ratios of 15 to 30 are usual. Followers that visit their idle partitions multiply the cost by over ten.
            guard: Some(Guard {
                metric: RECORD_CPU.into(),
                ratio_max: 100.0,
            }),
            seconds: 6.0,
            preparing_seconds: 10.0,
            warming_seconds: 15.0,
            cluster: true,
            tls: true,
            ..Spec::new(ROW, "idle-partitions-raw", about, metrics)
        }
    }

    fn prepare(&self, context: &Context<'_>) -> Result<Sample> {
        if context.cluster.is_some() {
            Topics::of(context).create(context)?;
        }

        Ok(Sample::default())
    }

    fn measure(&self, context: &Context<'_>) -> Result<Sample> {
        let topics = Topics::of(context);
        let batch = Shape::plain(1, VALUE_BYTES).build();
        let all = || context.cpu_of_all();
        let Some(cluster) = context.cluster else {
            return context.with_topic(
                "busy",
                i32::try_from(PARTITIONS_PER_TOPIC)?,
                &[],
                |topic| {
                    let mut floor = Admin::connect(context.target.clone())?;
                    let cpu = cpu_micros_per_call(context.seconds(1.5), all, |record| {
                        let partition = i32::try_from(record % PARTITIONS_PER_TOPIC)?;
                        floor
                            .produce(&requests::produce(
                                topic,
                                [partition],
                                &batch.bytes,
                                ACKS_ALL,
                            ))
                            .map(drop)
                    })?;

                    Ok(Sample::default().with(RECORD_CPU, cpu))
                },
            );
        };

        let mut leaders = (0..NODES)
            .map(|node| Leader::connect(cluster, topics.all(), node))
            .collect::<Result<Vec<_>>>()?;

        let exchange = |_| leaders[0].fetch_without_session();
        let sessionless = cpu_micros_per_call(
            context.seconds(1.0),
            || context.running.cpu().now(),
            exchange,
        )?;

        let before = all()?;
        let length = context.seconds(2.0);
        pause(length)?;

        let idle = all()?.saturating_sub(before).div_duration_f64(length) * 100.0 / NODES as f64;

        let per_record = cpu_micros_per_call(context.seconds(1.5), all, |record| {
            let (_, topic, partition) = topics.destination(record);
            leaders[partition % NODES].write_and_fetch(
                topic,
                i32::try_from(partition)?,
                &batch.bytes,
            )
        })?;

        leaders.into_iter().try_for_each(Leader::close)?;
        Ok(Sample::default()
            .with(RECORD_CPU, per_record)
            .with(SESSIONLESS_CPU, sessionless)
            .with(IDLE_CPU, idle))
    }
}

/// Has a JVM compile its code for TLS and for consumers while requests are still cheap, on a single topic with these
/// replicas. At the rate of the cases, that would take a quarter of an hour.
pub(super) fn warm(context: &Context<'_>, replicas: &[[u16; 3]]) -> Result<()> {
    const TOPIC: &str = "warming-consumers";

    let cluster = context.cluster()?;
    let batch = Shape::plain(1, VALUE_BYTES).build();
    cluster.create_topic(TOPIC, replicas)?;

    let mut leaders = (0..NODES)
        .map(|node| Leader::connect(cluster, [TOPIC], node))
        .collect::<Result<Vec<_>>>()?;
    let end = Instant::now() + context.seconds(60.0);
    for partition in (0..replicas.len())
        .cycle()
        .take_while(|_| Instant::now() < end)
    {
        interrupt::check()?;
        let leader = &mut leaders[partition % NODES];
        leader.write_and_fetch(TOPIC, i32::try_from(partition)?, &batch.bytes)?;
        leader.fetch_without_session()?;
    }

    leaders.into_iter().try_for_each(Leader::close)?;
    context.running.admin()?.delete_topic(TOPIC)
}

/// Repeats `call` with rising numbers for the duration of `length`.
fn cpu_micros_per_call(
    length: Duration,
    cpu: impl Fn() -> Result<Duration>,
    mut call: impl FnMut(usize) -> Result<()>,
) -> Result<f64> {
    let end = Instant::now() + length;
    let before = cpu()?;

    let mut calls = 0;
    while calls == 0 || Instant::now() < end {
        interrupt::check()?;
        call(calls)?;
        calls += 1;
    }

    Ok(cpu()?.saturating_sub(before).as_secs_f64() * 1e6 / calls as f64)
}

/// A connection to a node, with a fetch session at the ends of all partitions that the node leads.
struct Leader {
    connection: Admin,
    /// A fetch of all partitions, from where they ended when the session began.
    sessionless: Bytes,
    /// The session's next request.
    next: FetchRequest,
}

impl Leader {
    fn connect<'a>(
        cluster: &Cluster,
        topics: impl IntoIterator<Item = &'a str>,
        node: usize,
    ) -> Result<Self> {
        let mut connection = Admin::connect(cluster.tls_target(Cluster::SPREAD[node][0])?)?;
        let empty = FetchRequest {
            max_wait_ms: 1,
            min_bytes: 1,
            max_bytes: 1 << 20,
            ..Default::default()
        };

        let mut full = FetchRequest {
            session_epoch: 0,
            ..empty.clone()
        };
        let led = led_by(node).collect::<Vec<_>>();
        for topic in topics {
            let ends = connection.await_end_offsets(topic, &led)?;
            full.topics
                .push(requests::fetch_topic(topic, led.iter().copied().zip(ends)));
        }

        let FetchResponse { session_id, .. } = connection.fetch(&full)?;
        ensure!(session_id != 0, "the broker did not create a fetch session");

        // Like librdkafka's, it reads only committed records, and its partitions are not in order.
        full.topics.reverse();

        let request = FetchRequest {
            session_epoch: NO_SESSION_EPOCH,
            isolation_level: 1,
            max_bytes: 4096,
            ..full
        };

        let sessionless = requests::frame(ApiKey::Fetch, versions::FETCH, &request);
        Ok(Self {
            connection,
            sessionless,
            next: FetchRequest {
                session_id,
                session_epoch: 1,
                max_wait_ms: 5000,
                ..empty
            },
        })
    }

    fn fetch_without_session(&mut self) -> Result<()> {
        self.connection.exchange(&self.sessionless).map(drop)
    }

    /// Writes a batch of one record, and fetches it in the session.
    fn write_and_fetch(&mut self, topic: &str, partition: i32, batch: &Bytes) -> Result<()> {
        let offset =
            self.connection
                .produce(&requests::produce(topic, [partition], batch, ACKS_ALL))?;
        let response = self.connection.fetch(&self.next)?;
        let mut found = response
            .responses
            .iter()
            .filter(|it| it.topic == topic)
            .flat_map(|it| &it.partitions);
        let records = found
            .find(|it| it.partition_index == partition)
            .and_then(|it| it.records.as_ref());

        ensure!(
            records.is_some_and(|it| it.starts_with(&offset.to_be_bytes())),
            "{topic}-{partition} lacks {offset}"
        );

        self.next.session_epoch += 1;
        self.next.topics = vec![requests::fetch_topic(topic, [(partition, offset + 1)])];
        Ok(())
    }

    fn close(mut self) -> Result<()> {
        let last = FetchRequest {
            session_epoch: NO_SESSION_EPOCH,
            max_wait_ms: 0,
            ..self.next
        };
        self.connection.fetch(&last).map(drop)
    }
}
