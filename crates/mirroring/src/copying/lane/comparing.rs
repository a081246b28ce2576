//! Asks the source where its logs start and where their epochs end, before a lane fetches from them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dohle_log::{Waiting, is_for_skipped_offsets};
use dohle_metadata::Image;
use dohle_metadata::config_resource_type::TOPIC;
use dohle_metadata::mirrors::{CLEANUP_POLICY, RETENTION_LIMITS};
use dohle_model::{LeaderEpoch, Offset, PartitionIndex, TopicId};
use dohle_protocol::messages::describe_configs_request::DescribeConfigsResource;
use dohle_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use dohle_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use dohle_protocol::messages::{
    DescribeConfigsRequest, ListOffsetsRequest, OffsetForLeaderEpochRequest,
};
use dohle_protocol::mirrors::MirrorFailureCause;
use dohle_protocol::record_batch::BatchHeader;
use dohle_replication::{Partition, PartitionError, PartitionKey};
use dohle_seams::OffloadExt;
use tokio::time::Instant;

use super::{CopyError, Cursor, Lane, LanePartition};
use crate::copying::checks::{Failure, LogEnd, OFFSET_MAX, SourceLog, compare_epochs};
use crate::copying::response::Expectation;
use crate::copying::{LedPartition, Shared};
use crate::metadata_sync::keeps_more;
use crate::source::{SourceConnection, SourceError};

const CONSUMER: i32 = -1;
const EARLIEST: i64 = -2;
/// A leader in an earlier epoch than that of the last record may only be outdated. These attempts take ten seconds.
const OUTDATED_LEADER_ATTEMPTS: u32 = 8;

/// The header of the local batch that ends at `end`, if there is one. Blocks.
fn batch_before(partition: &Partition, end: Offset) -> Result<Option<BatchHeader>, PartitionError> {
    let reader = partition.reader();
    let last = end.plus(-1);
    if last < reader.local_log_start_offset() {
        return Ok(None);
    }

    let bytes = reader
        .read(last, 0, end, true, Waiting::ForDisk)
        .and_then(|slice| {
            let bytes = slice.file.read_region(
                slice.position,
                slice.size_bytes.min(BatchHeader::SIZE_BYTES),
            );
            bytes.map_err(|error| reader.slice_error(last, error))
        });
    let bytes = bytes.map_err(|error| partition.read_error(error))?;

    Ok(BatchHeader::decode(&bytes).ok())
}

/// Reads the end of a partition's log. Blocks.
fn log_end(led: &LedPartition, image: &Image) -> Result<LogEnd, CopyError> {
    if led.partition.mirror_epoch() != Some(led.leader_epoch) {
        return Err(CopyError::Transient("The leader is not ready.".to_owned()));
    }

    let reader = led.partition.reader();
    let offset = led.partition.reader().log_end_offset();
    let unreadable = |error| CopyError::Transient(format!("The log cannot be read: {error}."));
    let batch = batch_before(&led.partition, offset).map_err(unreadable)?;
    let topic = image.mirrors().topic(led.partition.topic_id());

    Ok(LogEnd {
        offset,
        epoch: reader
            .leader_epoch_at(offset.plus(-1))
            .or_else(|| reader.latest_epoch()),
        batch,
        truncation_limit: led.partition.truncation_limit(),
        own_start: topic
            .filter(|topic| topic.has_own_retention)
            .map(|_| reader.log_start_offset()),
    })
}

impl Lane {
    /// The topics among these that have just been reversed, and would still remove what the source keeps. The
    /// coordinator is about to change that, but records that arrived before could be removed for good.
    async fn topics_with_former_limits(
        &self,
        connection: &SourceConnection,
        keys: &[PartitionKey],
    ) -> Result<BTreeSet<TopicId>, SourceError> {
        let image = self.shared.image.load_full();
        let is_new = |id| {
            image
                .mirrors()
                .topic(id)
                .is_some_and(|it| it.is_reversed && !it.has_caught_up)
        };

        let partitions = keys
            .iter()
            .filter(|key| is_new(key.0))
            .map(|key| &self.partitions[key].route.led.partition);
        let partitions: BTreeMap<_, _> = partitions
            .map(|it| (it.topic_partition().topic.to_string(), it))
            .collect();
        if partitions.is_empty() {
            return Ok(BTreeSet::new());
        }

        let copied = RETENTION_LIMITS
            .into_iter()
            .filter(|name| self.source.config().copies_topic_config(name));
        let names: Vec<_> = copied.chain([CLEANUP_POLICY]).map(str::to_owned).collect();
        let resources = partitions.keys().map(|topic| DescribeConfigsResource {
            resource_type: TOPIC,
            resource_name: topic.clone(),
            configuration_keys: Some(names.clone()),
        });
        let request = DescribeConfigsRequest {
            resources: resources.collect(),
            ..Default::default()
        };

        let results = connection.request(&request).await?.results;
        let differing = results.iter().filter_map(|result| {
            let partition = partitions.get(&result.resource_name)?;
            let mut values = result
                .configs
                .iter()
                .filter_map(|it| Some((&it.name, it.value.as_ref()?)));

            values
                .any(|(name, value)| keeps_more(name, value, &partition.config()))
                .then(|| partition.topic_id())
        });

        Ok(differing.collect())
    }

    /// Compares the logs of these partitions, which are in order. That takes one round trip, or two after a reversal.
    pub(super) async fn compare(
        &mut self,
        connection: &SourceConnection,
        keys: &[PartitionKey],
    ) -> Result<(), SourceError> {
        let unsettled = self.topics_with_former_limits(connection, keys).await?;
        let led: Vec<_> = keys
            .iter()
            .map(|key| Arc::clone(&self.partitions[key].route.led))
            .collect();

        let image = self.shared.image.load_full();
        let pool = Arc::clone(&led[0].partition.directory().pools().reads);
        let ends: Vec<_> = pool
            .run(move || {
                led.iter()
                    .map(|led| (led.partition.key(), log_end(led, &image)))
                    .collect()
            })
            .await;

        let (for_starts, for_epochs) = self.comparing_requests(&ends);
        // In this order, no epoch has been forgotten beyond the start that is returned.
        let (epochs, starts) = tokio::try_join!(
            connection.request(&for_epochs),
            connection.request(&for_starts)
        )?;

        let key_of = |name: &str, index| Some((*self.by_name.get(name)?, PartitionIndex(index)));
        let mut start_of = BTreeMap::new();
        let mut epoch_of = BTreeMap::new();
        for topic in starts.topics {
            start_of.extend(
                topic
                    .partitions
                    .into_iter()
                    .map(|it| (key_of(&topic.name, it.partition_index), it)),
            );
        }

        for topic in epochs.topics {
            epoch_of.extend(
                topic
                    .partitions
                    .into_iter()
                    .map(|it| (key_of(&topic.topic, it.partition), it)),
            );
        }

        let now = Instant::now();
        for (key, own) in ends {
            let Some(partition) = self.partitions.get_mut(&key) else {
                continue;
            };

            let step = match (own, start_of.get(&Some(key)), epoch_of.get(&Some(key))) {
                (Err(error), ..) => Err(error),
                _ if unsettled.contains(&key.0) => Err(CopyError::Transient(
                    "The topic has yet to get the longer retention or the cleanup.policy of the source.".to_owned(),
                )),
                (_, Some(start), _) if start.error_code != 0 => Err(CopyError::Refused(start.error_code)),
                (_, _, Some(epoch)) if epoch.error_code != 0 => Err(CopyError::Refused(epoch.error_code)),
                (Ok(own), Some(start), Some(epoch)) if (0..OFFSET_MAX).contains(&start.offset) => {
                    let epoch_end =
                        (epoch.end_offset >= 0).then_some((LeaderEpoch(epoch.leader_epoch), Offset(epoch.end_offset)));
                    let source =
                        SourceLog { leader_epoch: partition.source_epoch, start: Offset(start.offset), epoch_end };
                    partition.begin(&self.shared, own, source).await
                }
                _ => Err(CopyError::Transient("The source does not report the offsets of the partition.".to_owned())),
            };

            self.settle(key, step, now);
        }

        Ok(())
    }

    fn comparing_requests(
        &self,
        ends: &[(PartitionKey, Result<LogEnd, CopyError>)],
    ) -> (ListOffsetsRequest, OffsetForLeaderEpochRequest) {
        let timeout_ms =
            i32::try_from(self.source.config().request_timeout.as_millis()).unwrap_or(i32::MAX);
        let mut for_starts = ListOffsetsRequest {
            replica_id: CONSUMER,
            timeout_ms,
            ..ListOffsetsRequest::default()
        };
        let mut for_epochs = OffsetForLeaderEpochRequest {
            replica_id: CONSUMER,
            topics: Vec::new(),
        };
        for topic in ends.chunk_by(|((one, _), _), ((other, _), _)| one == other) {
            let questions = topic.iter().map(|(key @ (_, PartitionIndex(index)), own)| {
                let current_leader_epoch = self.partitions[key].source_epoch.0;
                let last = own
                    .as_ref()
                    .ok()
                    .and_then(|own| own.epoch)
                    .map_or(i32::MAX, |epoch| epoch.0);
                let leader_epoch = last.min(current_leader_epoch);

                (
                    ListOffsetsPartition {
                        partition_index: *index,
                        current_leader_epoch,
                        timestamp: EARLIEST,
                    },
                    OffsetForLeaderPartition {
                        partition: *index,
                        current_leader_epoch,
                        leader_epoch,
                    },
                )
            });

            let (starts, epochs) = questions.unzip();
            let ((id, _), _) = &topic[0];
            let (name, _) = self.at_source(id.0);
            for_starts.topics.push(ListOffsetsTopic {
                name: name.clone(),
                partitions: starts,
            });
            for_epochs.topics.push(OffsetForLeaderTopic {
                topic: name,
                partitions: epochs,
            });
        }

        (for_starts, for_epochs)
    }
}

impl LanePartition {
    /// Sets the cursor, if the log can continue with that of the source.
    async fn begin(
        &mut self,
        shared: &Shared,
        own: LogEnd,
        source: SourceLog,
    ) -> Result<(), CopyError> {
        if own.epoch > Some(source.leader_epoch) && self.errors < OUTDATED_LEADER_ATTEMPTS {
            return Err(CopyError::Transient(
                "The leader at the source is older than the last record.".to_owned(),
            ));
        }

        let led = &self.route.led;
        let own_end_of = |epoch| {
            led.partition
                .reader()
                .end_offset_for_epoch(epoch)
                .map(|(_, end)| end)
        };

        if let Err(failure) = compare_epochs(own, source, own_end_of) {
            return Err(CopyError::Failed(led.with_open_transactions(failure).await));
        }

        let is_overtaken = own.offset < source.start;
        let keeps_records = is_overtaken && led.may_pass_gap(shared, own.offset);
        let end = if is_overtaken && !keeps_records {
            led.skip_or_fail(
                shared,
                own.offset,
                Failure::overtaken(own.offset, source.start),
            )
            .await?
        } else {
            own.offset
        };

        // Nothing is fetched onto a full disk, and only deletions make room there.
        if led.partition.directory().is_almost_full() {
            led.follow_start(shared, source.start);
        }

        let expectation = match own.batch {
            _ if keeps_records => Expectation::SourceStart(source.start),
            Some(last) if end > source.start && !is_for_skipped_offsets(&last) => {
                Expectation::LastBatch(last)
            }
            _ => Expectation::NextRecords,
        };
        self.cursor = Some(Cursor {
            end,
            expectation,
            source_offsets: None,
            uncommitted: (end, 0),
        });

        Ok(())
    }
}

impl LedPartition {
    /// Adds to a divergence that its recovery would also take the markers of earlier records.
    async fn with_open_transactions(&self, mut failure: Failure) -> Failure {
        let partition = Arc::clone(&self.partition);
        let cut = failure.recovery_offset;
        if failure.cause != MirrorFailureCause::Diverged || cut == Offset(0) {
            return failure;
        }

        let find = move || {
            let reader = partition.reader();
            if reader.is_remote(cut) {
                None
            } else {
                reader.open_transaction_at(cut).ok()
            }
        };

        match self.partition.directory().pools().reads.run(find).await {
            Some(None) => {}
            Some(Some(first)) => {
                failure.message += &format!(
                    " The source decides again about the transactions from offset {first} on."
                );
            }
            None => {
                failure.message +=
                    " The source decides again about any transaction that is open there."
            }
        }

        failure
    }
}
