//! The clients of a topic that loses its old records, by retention or DeleteRecords, and that may be tiered. They have
//! transactions, read from any replica and search by time, and compare each response with the model.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use dohle_protocol::ErrorCode;
use dohle_protocol::compression::Compression;
use dohle_protocol::messages::fetch_response::PartitionData;
use dohle_protocol::record_batch::BatchBuilder;
use futures_util::future::join_all;
use tokio::join;

use crate::finding::{Role, error};
use crate::model::{Origin, Policy, Reason};
use crate::site::records::{Content, Log};
use crate::site::{Answer, Partition, Site, until, wait_for};
use crate::transactional::{Producer, Versions};

pub(crate) const ARCHIVE: &str = "archive";
pub(crate) const PARTITIONS: [Partition; 2] = [(ARCHIVE, 0), (ARCHIVE, 1)];
/// The model has to know the size and the time of each record.
pub(crate) const SETTINGS: [(&str, &str); 2] = [
    ("compression.type", "producer"),
    ("message.timestamp.type", "CreateTime"),
];
/// Retention and unclean elections take seconds instead of minutes.
pub(crate) const PROPERTIES: &str = "log.initial.task.delay.ms=0\nlog.retention.check.interval.ms=1500\nunclean.election.wait.ms=1000\n";

#[derive(Clone, Debug)]
struct Batch {
    sequence: i32,
    values: Vec<String>,
    timestamp: i64,
}

/// The partition has forgotten the producer, together with its records.
#[derive(Debug)]
pub(crate) struct Forgotten;

/// An idempotent producer, perhaps with transactions. It repeats each request until it succeeds.
pub(crate) struct Writer<'a> {
    site: &'a Site<'a>,
    id: i64,
    transactional: Option<Producer>,
    /// The last acknowledged batch of each partition, with its offset.
    last: BTreeMap<Partition, (Batch, i64)>,
    /// The records of the open transaction.
    open: Vec<(Partition, i64)>,
    /// Whether it has sent a batch since the last transaction ended, perhaps without an acknowledgement.
    has_sent: bool,
}

impl<'a> Writer<'a> {
    pub(crate) async fn new(site: &'a Site<'a>, is_transactional: bool) -> Self {
        let mut writer = Self {
            site,
            id: -1,
            transactional: None,
            last: BTreeMap::new(),
            open: Vec::new(),
            has_sent: false,
        };

        if is_transactional {
            // With a single name, a request that is delivered late would replace the producer.
            let producer = until(async || {
                let name = format!("writer-{}", site.serial());
                let begin =
                    async |client: &mut _| Producer::begin(client, &name, Versions::NEWEST).await;
                site.ask(Role::TransactionCoordinator(&name), begin).await
            });

            writer.transactional = Some(producer.await);
        } else {
            writer.id = site.producer_id().await;
        }

        writer
    }

    /// Writes a batch of `count` values.
    pub(crate) async fn write(
        &mut self,
        partition: Partition,
        count: usize,
    ) -> Result<(), Forgotten> {
        let values: Vec<_> = (0..count)
            .map(|_| format!("value{}", self.site.serial()))
            .collect();
        self.site.model(partition, |model| {
            values.iter().for_each(|value| model.note_sent(value))
        });

        let last = self.last.get(&partition).map(|(last, _)| last);
        let sequence = last.map_or(0, |last| {
            last.sequence + i32::try_from(last.values.len()).unwrap()
        });

        self.send(
            partition,
            Batch {
                sequence,
                values,
                timestamp: self.site.now_ms(),
            },
        )
        .await
    }

    /// Sends the last batch again, as if its response had been lost.
    pub(crate) async fn repeat(&mut self, partition: Partition) -> Result<(), Forgotten> {
        let Some((batch, _)) = self.last.get(&partition).cloned() else {
            return Ok(());
        };
        self.site.count("batches sent twice", 1);
        self.send(partition, batch).await
    }

    async fn send_once(&mut self, (topic, index): Partition, batch: &Batch) -> Answer<i64> {
        let Self {
            site,
            id,
            transactional,
            ..
        } = self;

        site.ask(Role::Leader(topic, index), async |client| {
            if let Some(producer) = transactional {
                // It adds this time before each batch.
                producer.timestamp_ms = batch.timestamp - 50;
                return producer.produce(client, topic, index, &batch.values).await;
            }

            let mut builder = BatchBuilder::new(Compression::None).producer(*id, 0, batch.sequence);
            for value in &batch.values {
                builder.record(batch.timestamp, None, Some(value.as_bytes()), &[]);
            }

            client.produce_batch(topic, index, builder.build()).await
        })
        .await
    }

    async fn send(&mut self, partition: Partition, batch: Batch) -> Result<(), Forgotten> {
        let site = self.site;
        let last_offset = self.last.get(&partition).map(|(_, offset)| *offset);

        // A leader compares the retry of a transactional batch with the stored one, which may be deleted by then.
        let own_offset_min = self
            .transactional
            .as_ref()
            .map(|_| site.model(partition, |model| model.known_end()));
        let needed = last_offset.or(own_offset_min);
        let may_be_forgotten =
            || needed.is_some_and(|needed| needed < site.model(partition, |it| it.start_max()));
        self.has_sent = true;

        let sent = until(async || match self.send_once(partition, &batch).await {
            Ok(offset) => Ok(Ok(offset)),
            Err(ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId)
                if may_be_forgotten() =>
            {
                Ok(Err(Forgotten))
            }
            // A replaced leader may refuse for any reason. Of the right one, it is a violation if that lasts.
            Err(code) => Err((partition, code)),
        });

        let offset = sent.await?;
        let transaction = self
            .transactional
            .as_ref()
            .map(|producer| (producer.id, producer.epoch));
        tracing::debug!(?partition, offset, ?batch, ?transaction, "acknowledged");

        let origin = Origin {
            timestamp: Some(batch.timestamp),
            transaction,
        };
        let contents = batch.values.iter().map(|value| Content::keyless(value));
        site.model(partition, |model| {
            model.note_acknowledged(offset, contents, origin)
        });

        if transaction.is_some() {
            self.open.extend(
                (offset..)
                    .take(batch.values.len())
                    .map(|offset| (partition, offset)),
            );
        }

        self.last.insert(partition, (batch, offset));
        Ok(())
    }

    /// Ends the transaction, if there is one.
    pub(crate) async fn end(&mut self, commits: bool) {
        if !self.has_sent {
            return;
        }
        let Some(producer) = self.transactional.as_mut() else {
            return;
        };

        for (partition, offset) in self.open.drain(..) {
            self.site
                .model(partition, |model| model.note_outcome(offset, commits));
        }

        until(async || self.site.end_transaction(producer, commits).await).await;
        self.last.clear();
        self.has_sent = false;
    }
}

fn any_partition(site: &Site<'_>) -> Partition {
    site.pick(&[PARTITIONS[0], PARTITIONS[0], PARTITIONS[1]])
}

/// An offset that may have been deleted a short time ago.
fn old_offset(site: &Site<'_>, partition: Partition) -> i64 {
    let (start_max, end) = site.model(partition, |model| (model.start_max(), model.known_end()));
    let first = (start_max.min(end) - 3).max(0);
    first + site.below(end.abs_diff(first) + 1).cast_signed()
}

/// Produces and reads until `is_over`. Afterwards no transaction is open, and the models know all records.
pub(crate) async fn work(site: &Site<'_>, is_over: &Cell<bool>) {
    let writers =
        [false, true, true].map(|is_transactional| keep_writing(site, is_transactional, is_over));
    join!(join_all(writers), keep_reading(site, is_over));

    for partition in PARTITIONS {
        let end = site.check_log(partition).await.end;
        site.read_committed(partition, end).await;
        site.check_log(partition).await;
    }
}

async fn keep_writing(site: &Site<'_>, is_transactional: bool, is_over: &Cell<bool>) {
    let mut writer = Writer::new(site, is_transactional).await;
    while !is_over.get() {
        let partition = any_partition(site);
        let written = match !is_transactional && site.one_in(8) {
            true => writer.repeat(partition).await,
            false => writer.write(partition, site.pick(&[1, 1, 1, 2])).await,
        };
        if written.is_err() {
            writer.end(false).await;
            writer = Writer::new(site, is_transactional).await;
        }

        site.pause(400).await;

        if site.one_in(2) {
            writer.end(site.one_in(2)).await;
        }
    }

    writer.end(true).await;
}

async fn keep_reading(site: &Site<'_>, is_over: &Cell<bool>) {
    while !is_over.get() {
        site.pause(400).await;

        let partition = any_partition(site);
        let offset = old_offset(site, partition);

        if let Ok(placement) = site.placement(partition).await {
            let node = u8::try_from(site.pick(&placement.replica_nodes)).unwrap();
            let _ = read_once(site, node, partition, offset, site.one_in(2)).await;
        }

        if site.one_in(4) {
            search(site, partition, offset).await;
        }
    }
}

/// Deletes records now and then, until it `is_over`.
pub(crate) async fn purge(site: &Site<'_>, is_over: &Cell<bool>) {
    while !is_over.get() {
        site.pause(4000).await;

        let partition = any_partition(site);
        let offset = old_offset(site, partition);
        site.model(partition, |model| {
            model.release(Reason::DeleteRecords, offset)
        });

        let answer = site.delete_records(partition, offset).await;
        tracing::info!(?partition, offset, ?answer, "DeleteRecords");
    }
}

/// Fetches from one replica. Returns the next offset, or an error that is allowed.
async fn read_once(
    site: &Site<'_>,
    node: u8,
    partition: Partition,
    offset: i64,
    only_committed: bool,
) -> Answer<i64> {
    let placement = site.placement(partition).await?;
    let segments = site.segment_offsets(node, partition);

    // A follower creates the empty segment that follows remote records before it serves these.
    let is_follower = placement.leader_id != i32::from(node);
    let may_be_restarting =
        is_follower && segments.len() == 1 && site.stored(node, partition, 0).entries.is_empty();

    let data = site
        .fetch(
            node,
            placement.leader_epoch,
            partition,
            offset,
            only_committed,
        )
        .await?;

    let code = error(data.error_code);
    tracing::debug!(
        node,
        ?partition,
        offset,
        ?code,
        data.log_start_offset,
        data.high_watermark,
        "fetched"
    );

    let start_max = site.model(partition, |model| model.start_max());
    let is_allowed = match code {
        ErrorCode::OffsetOutOfRange => {
            let is_passed = |segments: &[i64]| segments.last().is_some_and(|last| offset < *last);
            offset < start_max
                || may_be_restarting
                || !is_passed(&segments)
                || !is_passed(&site.segment_offsets(node, partition))
        }
        ErrorCode::None
        | ErrorCode::ReplicaNotAvailable
        | ErrorCode::OffsetNotAvailable
        | ErrorCode::NotLeaderOrFollower
        | ErrorCode::UnknownTopicOrPartition
        | ErrorCode::KafkaStorageError
        | ErrorCode::FencedLeaderEpoch
        | ErrorCode::UnknownLeaderEpoch => true,
        _ => false,
    };

    assert!(
        is_allowed,
        "node {node} answers {code:?} for offset {offset} of {partition:?}"
    );

    let start = data.log_start_offset;
    assert!(
        start <= start_max,
        "{partition:?} starts at {start} on node {node}, but {start_max} has to be kept"
    );

    let mut log = Log::starting_at(offset);
    log.append(data.records.clone().unwrap_or_default());
    site.model(partition, |model| {
        model.note(&log);
        model.check_gaps(&format!("at node {node}"), &log);
    });

    let hidden = if only_committed {
        check_outcomes(site, partition, &log, data)
    } else {
        0
    };

    if segments.first().is_some_and(|first| offset < *first) {
        let is_leader = placement.leader_id == i32::from(node);
        site.count(
            if is_leader {
                "remote reads"
            } else {
                "remote reads from followers"
            },
            log.end > offset,
        );

        site.count(
            "remote reads to retry",
            code == ErrorCode::ReplicaNotAvailable,
        );
        site.count("aborted remote records hidden", hidden);
    }

    if code == ErrorCode::None {
        Ok(log.end)
    } else {
        Err(code)
    }
}

/// Checks which records of a response a consumer with `read_committed` drops, and returns their number.
fn check_outcomes(site: &Site<'_>, partition: Partition, log: &Log, data: PartitionData) -> u64 {
    let mut aborted = data.aborted_transactions.unwrap_or_default();
    let mut dropped = BTreeSet::new();
    let mut hidden = 0;
    for (&offset, entry) in log
        .entries
        .iter()
        .filter(|(_, entry)| entry.is_transactional)
    {
        dropped.extend(
            aborted
                .extract_if(.., |it| it.first_offset <= offset)
                .map(|it| it.producer_id),
        );

        match entry.content {
            Content::Data(..) => {
                let is_shown = !dropped.contains(&entry.producer.0);
                site.model(partition, |model| model.check_outcome(offset, is_shown));
                hidden += u64::from(!is_shown);
            }
            Content::Abort => drop(dropped.remove(&entry.producer.0)),
            Content::Commit | Content::Reset => {}
        }
    }

    hidden
}

/// Reads with `read_committed` from one replica, from `offset` or from the first record that has to be there, to the
/// known end.
pub(crate) async fn read_on(site: &Site<'_>, node: u8, partition: Partition, mut offset: i64) {
    until(async || {
        loop {
            let (start_max, end) =
                site.model(partition, |model| (model.start_max(), model.known_end()));
            offset = offset.max(start_max);

            if offset >= end {
                return Ok(());
            }

            match read_once(site, node, partition, offset, true).await {
                Ok(next) if next > offset => offset = next,
                other => {
                    return Err(format!(
                        "{other:?} from node {node} for {partition:?} at {offset}"
                    ));
                }
            }
        }
    })
    .await;
}

/// Searches for the timestamp of a record. Returns `None` unless the result could be checked.
async fn search(site: &Site<'_>, partition: Partition, offset: i64) -> Option<()> {
    let timestamp = site.model(partition, |model| model.timestamp_at(offset))?;
    // A replaced leader may not have the record.
    let found = site
        .list_offset(partition, timestamp)
        .await
        .ok()
        .filter(|found| *found >= 0)?;
    let (first, found_timestamp) = site.model(partition, |model| {
        (
            model.first_since(model.start_max(), timestamp),
            model.timestamp_at(found),
        )
    });

    let is_right = found <= first? && found_timestamp.is_none_or(|it| it >= timestamp);
    assert!(
        is_right,
        "a search in {partition:?} finds {found} instead of {first:?}"
    );

    site.count("searches by time", 1);
    Some(())
}

/// Checks that each replica serves all records, and that a search finds them. The faults must have ended.
pub(crate) async fn check_reads(site: &Site<'_>) {
    for partition in PARTITIONS {
        for node in site.wait_until_in_sync(partition).await {
            read_on(site, node, partition, 0).await;
        }

        let offset = old_offset(site, partition);
        let is_due = || {
            site.model(partition, |it| {
                it.timestamp_at(offset).is_some() && it.start_max() <= offset
            })
        };
        wait_for(
            async || search(site, partition, offset).await.is_some() || !is_due(),
            |is_done| *is_done,
        )
        .await;
    }
}

/// Waits until the bucket has only what the total retention keeps, or nothing unless the topic `is_tiered`.
pub(crate) async fn wait_for_remote_retention(
    site: &Site<'_>,
    partition: Partition,
    is_tiered: bool,
) {
    until(async || {
        let start = site
            .log_start(partition)
            .await
            .map_err(|code| format!("{code:?}"))?;
        let summary = site.manifest(partition).await.summary();
        let Some(first) = &summary.first else {
            return Ok(());
        };

        let is_kept = match site.model(partition, |model| model.policy) {
            Policy::Unlimited | Policy::Compact { .. } => true,
            Policy::Bytes(max) => {
                summary.size_bytes.cast_signed() - i64::from(first.stored_bytes) < max
            }
            Policy::Ms(max) => first.newest_ms >= site.now_ms() - max,
        };

        let is_done = is_tiered && is_kept && summary.offsets.start.0 == start;
        if is_done {
            Ok(())
        } else {
            Err(format!(
                "{partition:?} starts at {start}, and the bucket has {summary:?}"
            ))
        }
    })
    .await;
}

/// Waits until each disk has at most one sealed segment before those that begin within the leader's active one.
/// A repair seals a segment early.
pub(crate) async fn wait_for_local_retention(site: &Site<'_>, partition: Partition) {
    for node in site.nodes() {
        until(async || {
            let leader = site
                .placement(partition)
                .await
                .ok()
                .and_then(|it| u8::try_from(it.leader_id).ok());
            let active = leader
                .and_then(|leader| site.segment_offsets(leader, partition).pop())
                .unwrap_or(i64::MAX);

            let segments = site.segment_offsets(node, partition);
            if segments.len() <= 2 || segments[1] > active {
                Ok(())
            } else {
                Err((node, segments))
            }
        })
        .await;
    }
}
