//! Replays the log of a partition into a coordinator.

use std::collections::BTreeSet;

use dohle_protocol::record_batch::{BatchError, BatchHeader, records};

use crate::{
    Coordinator, LedPartition, LogAccessError, PartitionLogs, RecordPosition, ReplayError,
};

/// The reason why a shard could not be loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error(transparent)]
    Log(#[from] LogAccessError),
    #[error("the batch at or after offset {offset} is malformed: {source}")]
    Batch { offset: i64, source: BatchError },
    #[error("the record at offset {offset} is malformed: {source}")]
    Record { offset: i64, source: ReplayError },
    #[error("the log returned no complete batch at offset {0}")]
    NoProgress(i64),
}

/// Replays the whole log and returns its end offset.
pub(crate) async fn load<C: Coordinator>(
    coordinator: &mut C,
    logs: &dyn PartitionLogs,
    led: LedPartition,
    buffer_bytes: usize,
) -> Result<i64, LoadError> {
    let bounds = logs.bounds(led)?;
    let mut position = bounds.log_start_offset;
    let mut unknown_types = BTreeSet::new();
    while position < bounds.log_end_offset {
        let mut bytes = logs.read(led, position, buffer_bytes).await?;
        if bytes.is_empty() {
            // Compaction may have emptied the last segments of the log.
            break;
        }

        let before = position;
        // The read may end within a batch. The next one starts with it.
        while let Some(header) =
            BatchHeader::decode_complete(&bytes).map_err(|source| LoadError::Batch {
                offset: position,
                source,
            })?
        {
            let malformed = |source| LoadError::Batch {
                offset: position,
                source,
            };
            let batch = bytes.split_to(header.size_bytes());
            let transactional_producer_id = header.is_transactional().then_some(header.producer_id);
            for record in records(&batch).map_err(malformed)? {
                // The batch containing the start offset may begin before it.
                if record.offset < position {
                    continue;
                }

                if header.is_control() {
                    // An end marker: the version, then 0 for abort or 1 for commit.
                    if let Some([_, _, 0, kind @ (0 | 1), ..]) = record.key.as_deref() {
                        coordinator.end_transaction(header.producer_id, *kind == 1);
                    }
                    continue;
                }

                let Some(key) = &record.key else { continue };
                let record_position = RecordPosition {
                    offset: record.offset,
                    transactional_producer_id,
                };
                match coordinator.replay(record_position, key, record.value.as_ref()) {
                    Ok(()) => {}
                    Err(ReplayError::UnknownType(kind)) => {
                        if unknown_types.insert(kind) {
                            tracing::warn!(
                                partition = led.partition,
                                record_type = kind,
                                "ignoring records of unknown type"
                            );
                        }
                    }
                    Err(source) => {
                        return Err(LoadError::Record {
                            offset: record.offset,
                            source,
                        });
                    }
                }
            }

            position = position.max(header.last_offset() + 1);
        }

        if position == before {
            return Err(LoadError::NoProgress(position));
        }

        tokio::task::yield_now().await;
    }

    Ok(position.max(bounds.log_end_offset))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use dohle_protocol::Writer;
    use dohle_protocol::record_batch::BatchBuilder;
    use futures_util::FutureExt as _;

    use super::*;
    use crate::memory_logs::MemoryLogs;
    use crate::{Effects, Input, Now};

    const LED: LedPartition = LedPartition {
        partition: 0,
        leader_epoch: 1,
    };

    /// Remembers the offsets of the records that were replayed.
    #[derive(Default)]
    struct Replayed(Vec<i64>);

    impl Coordinator for Replayed {
        type Request = ();
        type Record = ();
        type Timer = ();
        type Completion = ();

        fn encode(_: &(), _: &mut Writer, _: &mut Writer) -> bool {
            false
        }

        fn replay(
            &mut self,
            position: RecordPosition,
            _: &Bytes,
            _: Option<&Bytes>,
        ) -> Result<(), ReplayError> {
            self.0.push(position.offset);
            Ok(())
        }

        fn end_transaction(&mut self, _: i64, _: bool) {}

        fn needs_settled_state(&self, _: &Input<Self>) -> bool {
            false
        }

        fn decide(&mut self, _: Input<Self>, _: Now, _: &mut Effects<Self>) {}

        fn apply(&mut self, (): (), _: RecordPosition) {}

        fn memory_bytes(&self) -> usize {
            0
        }
    }

    #[test]
    fn reads_that_end_anywhere_in_a_batch_are_continued() {
        let logs = MemoryLogs::default();
        let mut size_bytes = 0;
        for records in 1..6 {
            let mut batch = BatchBuilder::default();
            (0..records).for_each(|_| batch.record(1, Some(b"k"), Some(&[7; 20]), &[]));
            let batch = batch.build();
            size_bytes += batch.len();
            logs.append_now(0, &batch);
        }

        for buffer_bytes in 0..=size_bytes {
            let mut coordinator = Replayed::default();
            // Nothing in it waits but for the scheduler.
            let mut loading = Box::pin(load(&mut coordinator, &logs, LED, buffer_bytes));
            let end = std::iter::repeat_with(|| (&mut loading).now_or_never())
                .flatten()
                .next()
                .expect("it ends");
            drop(loading);

            assert_eq!(
                end.expect("the log is complete"),
                15,
                "{buffer_bytes} bytes at a time"
            );
            assert_eq!(
                coordinator.0,
                (0..15).collect::<Vec<_>>(),
                "{buffer_bytes} bytes at a time"
            );
        }
    }
}
