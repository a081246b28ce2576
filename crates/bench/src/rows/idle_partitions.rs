//! Row 32: a cluster with TLS, three replicas, and thousands of partitions of which few are busy at any moment.
//! Its cases share the topics, because Kafka takes minutes to create them.

mod applications;
mod raw;

use anyhow::Result;

use super::Case;
use super::context::Context;
use crate::admin::Admin;
use crate::frames::batches::Shape;
use crate::frames::requests;
use crate::server::cluster::Cluster;

const ROW: u32 = 32;
/// The number of applications. With fewer and larger ones, the Java consumers alone would keep a core busy.
const APPLICATIONS: usize = 10;
const TOPICS_PER_APPLICATION: u64 = 6;
const PARTITIONS_PER_TOPIC: usize = 100;
/// The number of partitions that get records in turn.
const BUSY: usize = 100;
/// After this many records, each application replaces one of its busy partitions.
const REPLACED_AFTER: usize = 100;
/// This prime spreads the busy partitions over the topics and the leaders.
const STRIDE: usize = 61;
const VALUE_BYTES: usize = 1024;
const ACKS_ALL: i16 = -1;
const NODES: usize = Cluster::SPREAD.len();

/// The cases.
pub(super) fn cases() -> Vec<Box<dyn Case>> {
    vec![
        Box::new(applications::RealClients::default()),
        Box::new(raw::RawRequests),
    ]
}

/// The names of the topics of each application. The leader of a partition is its index modulo [`NODES`].
struct Topics([Vec<String>; APPLICATIONS]);

impl Topics {
    fn new(per_application: u64) -> Self {
        Self(std::array::from_fn(|application| {
            (0..per_application)
                .map(|topic| format!("application-{application}-topic-{topic}"))
                .collect()
        }))
    }

    fn of(context: &Context<'_>) -> Self {
        Self::new(context.count(TOPICS_PER_APPLICATION, 1))
    }

    fn all(&self) -> impl Iterator<Item = &str> {
        self.0.iter().flatten().map(String::as_str)
    }

    /// The application, the topic and the partition of the record with this number.
    fn destination(&self, record: usize) -> (usize, &str, usize) {
        let application = record % APPLICATIONS;
        let topics = &self.0[application];
        let busy = BUSY / APPLICATIONS;
        let oldest = record / REPLACED_AFTER;

        // The application's busy partitions have the numbers from `oldest` on. Each keeps its place in the turn.
        let number = oldest + (record / APPLICATIONS - oldest) % busy;
        let index = number * STRIDE % (topics.len() * PARTITIONS_PER_TOPIC);
        (
            application,
            &topics[index / PARTITIONS_PER_TOPIC],
            index % PARTITIONS_PER_TOPIC,
        )
    }

    /// Creates the topics unless they exist, with a record in each partition.
    fn create(&self, context: &Context<'_>) -> Result<()> {
        let cluster = context.cluster()?;
        if cluster.controller().admin()?.isr_size(&self.0[0][0])? > 0 {
            return Ok(());
        }

        let replicas: Vec<_> = Cluster::SPREAD
            .into_iter()
            .cycle()
            .take(PARTITIONS_PER_TOPIC)
            .collect();

        if context.launcher.wants_warming() {
            raw::warm(context, &replicas)?;
        }

        self.all()
            .try_for_each(|topic| cluster.create_topic(topic, &replicas))?;

        let batch = Shape::plain(1, VALUE_BYTES).build();
        for (node, [leader, ..]) in Cluster::SPREAD.into_iter().enumerate() {
            let mut leader = Admin::connect(cluster.address(leader))?;
            for topic in self.all() {
                leader.produce(&requests::produce(topic, led_by(node), &batch.bytes, 1))?;
            }

            // Waits for the followers.
            leader.produce(&requests::produce(
                &self.0[0][0],
                led_by(node),
                &batch.bytes,
                ACKS_ALL,
            ))?;
        }

        Ok(())
    }
}

/// The partitions of a topic that a node leads, counting the nodes from 0.
fn led_by(node: usize) -> impl Iterator<Item = i32> {
    (0..).take(PARTITIONS_PER_TOPIC).skip(node).step_by(NODES)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::ops::Range;

    use super::*;

    #[test]
    fn a_hundred_partitions_are_busy_and_all_have_their_turn() {
        let topics = Topics::new(TOPICS_PER_APPLICATION);
        let used = |records: Range<usize>| {
            records
                .map(|record| topics.destination(record))
                .collect::<BTreeSet<_>>()
        };
        let first = used(400..500);
        let second = used(500..600);
        assert_eq!((first.len(), second.len()), (100, 100));
        assert_eq!(second.difference(&first).count(), 10);
        assert_eq!(
            first
                .iter()
                .map(|(.., partition)| partition % NODES)
                .collect::<BTreeSet<_>>()
                .len(),
            NODES
        );
        assert_eq!(used(0..60_000).len(), 6000);
    }
}
