//! The batches of idempotent producers that an error has kept from the broker.
//!
//! A broker takes any sequence from a producer that is new to a partition. It would thus write a batch that was sent
//! behind a refused one, and answer the retry of the refused one as a duplicate, which loses its records. A broker
//! remembers its own refusals to prevent that, and so must the proxy.

use std::collections::BTreeMap;

use dohle_model::Uuid;
use dohle_protocol::messages::ProduceRequest;
use dohle_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use dohle_protocol::record_batch::BatchHeader;

/// A producer id with its epoch, the name and the id of a topic, and a partition.
type Stream = (i64, i16, String, Uuid, i32);

/// The lowest sequence that was refused and has not come again, for each producer and partition.
#[derive(Debug, Default)]
pub(crate) struct Gaps(BTreeMap<Stream, i32>);

impl Gaps {
    /// Notes the batches of a request that the broker does not get.
    pub(crate) fn open(&mut self, refused: &ProduceRequest) {
        for topic in &refused.topic_data {
            let batches = topic
                .partition_data
                .iter()
                .filter_map(|it| sequence_of(topic, it));
            for (stream, sequence) in batches {
                let lowest = self.0.entry(stream).or_insert(sequence);
                *lowest = sequence.min(*lowest);
            }
        }
    }

    /// Removes the batches behind a gap from a request, and returns them. The others close their gaps.
    pub(crate) fn take_overtaking(
        &mut self,
        request: &mut ProduceRequest,
    ) -> Vec<TopicProduceData> {
        let mut overtaking = Vec::new();
        if self.0.is_empty() {
            return overtaking;
        }

        for topic in &mut request.topic_data {
            let partitions = std::mem::take(&mut topic.partition_data);
            let (passing, held): (Vec<_>, Vec<_>) =
                partitions.into_iter().partition(|it| self.admit(topic, it));

            if !held.is_empty() {
                overtaking.push(TopicProduceData {
                    partition_data: held,
                    ..topic.clone()
                });
            }

            topic.partition_data = passing;
        }

        overtaking
    }

    fn admit(&mut self, topic: &TopicProduceData, partition: &PartitionProduceData) -> bool {
        let Some((stream, sequence)) = sequence_of(topic, partition) else {
            return true;
        };

        let is_next = self.0.get(&stream).is_none_or(|lowest| sequence <= *lowest);
        if is_next {
            self.0.remove(&stream);
        }

        is_next
    }
}

/// `None` unless the batch is that of an idempotent producer.
fn sequence_of(
    topic: &TopicProduceData,
    partition: &PartitionProduceData,
) -> Option<(Stream, i32)> {
    let header = BatchHeader::decode(partition.records.as_ref()?).ok();
    let header = header.filter(BatchHeader::has_producer_id)?;

    let stream = (
        header.producer_id,
        header.producer_epoch,
        topic.name.clone(),
        topic.topic_id,
        partition.index,
    );
    Some((stream, header.base_sequence))
}
