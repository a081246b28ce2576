//! Reads the topic into the state.

use std::convert::Infallible;
use std::time::Duration;

use dohle_client::{
    ClientError, FetchPosition, FetchedBatch, IsolationLevel, TopicReader, TransactionOutcome,
};
use dohle_model::Uuid;
use dohle_protocol::ErrorCode;
use dohle_protocol::record_batch::{BatchHeader, crc_is_right, records};
use dohle_seams::live::LiveClock;
use dohle_seams::{Backoff, WallClock as _};
use tokio::time::timeout;

use super::transaction::{CLUSTER_HEADER, HEADER};
use super::{Contents, PATIENCE, Progress, Topic, only};
use crate::continuity::Writer;
use crate::error::ApiError;
use crate::records::{Key, Record};
use crate::state::{Origin, State};

/// How long a fetch waits for records, and how often the follower looks for a topic that does not exist.
const IDLE_WAIT: Duration = Duration::from_secs(5);
/// After a longer time without a fetch, the whole topic is read again. Brokers keep tombstones for a day by default.
const FETCH_GAP_MS_MAX: i64 = 60_000;
const FETCH_BYTES: usize = 1024 * 1024;
/// The number of latest commits among which a writer looks for its own transaction.
const COMMITS_KEPT: usize = 10_000;

/// A place in the topic.
#[derive(Clone, Copy, Debug)]
struct Cursor {
    offset: i64,
    /// The batch before it. If the topic no longer has that one, it has lost records or is another topic.
    last: Option<BatchHeader>,
    /// When the last fetch has returned, by the wall clock, which goes on while a machine is suspended.
    read_at_ms: i64,
}

impl Cursor {
    /// Whether compaction may have removed tombstones that lay after the cursor.
    fn is_stale(&self) -> bool {
        LiveClock.now_ms() - self.read_at_ms > FETCH_GAP_MS_MAX
    }
}

impl Topic {
    /// Keeps the state current.
    pub(crate) async fn follow(&self) -> Infallible {
        let mut cursor = None;
        let mut backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));
        loop {
            let delay = match self.follow_until_error(&mut cursor, &mut backoff).await {
                Ok(()) => IDLE_WAIT,
                Err(error) => {
                    self.report(&error, backoff.has_reached_max());
                    backoff.next_delay()
                }
            };

            let _ = timeout(delay, self.demand.notified()).await;
        }
    }

    /// Logs a failure once, and not at all if it is as short as an election.
    fn report(&self, error: &ClientError, has_lasted: bool) {
        // After a deletion, requests have to wait for the next look, and must not be served from the former state.
        let is_deleted = matches!(
            error.code(),
            Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId)
        );
        if (error.is_transient() || is_deleted) && !has_lasted {
            return;
        }

        let failure = Some(ApiError::from(error.clone()));
        if self.progress.borrow().failure != failure {
            let error = error.message();
            tracing::warn!(
                topic = self.name,
                error,
                "the schema registry cannot read its topic, and serves what it knows"
            );
            self.progress
                .send_modify(|progress| progress.failure = failure);
        }
    }

    /// Follows the topic. Returns without an error only if the topic does not exist.
    async fn follow_until_error(
        &self,
        known: &mut Option<Cursor>,
        backoff: &mut Backoff,
    ) -> Result<(), ClientError> {
        // The client's own retries are meant for a caller who waits, and would be too frequent in a long outage.
        let cluster = self.cluster.without_retries();

        // After a restore or a failover, the same addresses may lead to another cluster.
        let metadata = cluster
            .operation_within("metadata", PATIENCE)
            .metadata(Some(&[]))
            .await?;
        self.cluster_id.replace(metadata.cluster_id);

        let has_guard = self.has_visible_guard().await?;
        let reader = self.open(&cluster).await?;

        // The topic may be back already.
        let topic_id = reader.as_ref().map(TopicReader::topic_id);
        if topic_id != self.progress.borrow().topic_id {
            self.forget_topic(known.take());
        }

        let Some(mut reader) = reader else {
            let before = Troubles::of(&self.state());
            self.contents.borrow_mut().exists = false;
            self.contents.borrow_mut().state.set_guard(has_guard);
            before.report_new(&self.state());
            self.publish(None, 0);
            return Ok(());
        };

        let continued = match *known {
            Some(cursor) if !cursor.is_stale() && is_unchanged(&mut reader, cursor).await? => {
                cursor
            }
            _ => self.load(&mut reader).await?,
        };

        let cursor = known.insert(continued);
        loop {
            self.publish(topic_id, cursor.offset);

            let batches = fetch(&mut reader, cursor.offset, IDLE_WAIT).await?;
            backoff.reset();

            if batches.is_empty() {
                // A former leader may answer so for ever.
                reader.refresh().await?;
            }

            let start = only(reader.start_offsets(&[0]).await)?;
            if cursor.is_stale() || start != self.state().log_start_offset() {
                *cursor = self.load(&mut reader).await?;
                continue;
            }

            cursor.read_at_ms = LiveClock.now_ms();

            let mut contents = self.contents.borrow_mut();
            let before = Troubles::of(&contents.state);
            batches
                .iter()
                .try_for_each(|batch| contents.apply_batch(batch, cursor))?;
            before.report_new(&contents.state);
        }
    }

    /// Begins an empty state, because the topic that was read up to `cursor` is gone.
    fn forget_topic(&self, cursor: Option<Cursor>) {
        if cursor.is_none_or(|cursor| cursor.last.is_none()) {
            return;
        }

        tracing::error!(
            topic = self.name,
            "the topic of the schema registry is gone; only known ids are still served"
        );

        let state = self.state().successor(0);
        let former = self.contents.take().into_former(self.former_states_max);
        self.contents.replace(Contents {
            state,
            former,
            ..Contents::default()
        });
    }

    fn publish(&self, topic_id: Option<Uuid>, position: i64) {
        let before = self.progress.send_replace(Progress {
            position: Some(position),
            topic_id,
            failure: None,
        });
        self.is_unanswered.set(false);

        if before.failure.is_some() {
            tracing::info!(topic = self.name, "the schema registry can read its topic");
        }
    }

    /// Reads the whole topic. The former state serves until then.
    async fn load(&self, reader: &mut TopicReader) -> Result<Cursor, ClientError> {
        let has_guard = self.has_visible_guard().await?;
        let mut cursor = Cursor {
            offset: only(reader.start_offsets(&[0]).await)?,
            last: None,
            read_at_ms: 0,
        };

        let end = only(
            reader
                .end_offsets(&[0], IsolationLevel::ReadCommitted)
                .await,
        )?;

        let mut contents = Contents {
            state: self.state().successor(cursor.offset),
            exists: true,
            ..Contents::default()
        };

        while cursor.offset < end {
            let batches = fetch(reader, cursor.offset, IDLE_WAIT).await?;
            batches
                .iter()
                .try_for_each(|batch| contents.apply_batch(batch, &mut cursor))?;
        }

        let has_lost_start = contents.state.log_start_offset() > self.state().log_start_offset();
        let has_lost_end = end < self.state().end_offset();
        if has_lost_end {
            tracing::error!(
                topic = self.name,
                end,
                "the topic of the schema registry has lost its latest records"
            );
        }

        tracing::info!(
            topic = self.name,
            end,
            "the schema registry has read its topic"
        );

        let before = self.contents.take();
        contents.state.set_guard(has_guard);
        before
            .former
            .iter()
            .chain([&before.state])
            .for_each(|earlier| contents.state.compare_ids(earlier));

        Troubles::of(&before.state).report_new(&contents.state);
        contents.former = if has_lost_start || has_lost_end {
            before.into_former(self.former_states_max)
        } else {
            before.former
        };

        self.contents.replace(contents);
        self.reloads.notify_one();
        Ok(Cursor {
            read_at_ms: LiveClock.now_ms(),
            ..cursor
        })
    }
}

/// What an operator must know about a state.
struct Troubles {
    is_foreign: bool,
    has_forgotten_ids: bool,
    has_skipped_records: bool,
    ambiguous_id_count: usize,
}

impl Troubles {
    fn of(state: &State) -> Self {
        Self {
            is_foreign: state.foreign_offset().is_some(),
            has_forgotten_ids: state.has_forgotten_ids(),
            has_skipped_records: state.skipped_records() > 0,
            ambiguous_id_count: state.ambiguous_ids().len(),
        }
    }

    /// Logs the troubles of a later state that are new.
    fn report_new(&self, state: &State) {
        if !self.is_foreign
            && let Some(offset) = state.foreign_offset()
        {
            tracing::warn!(
                offset,
                "the schema registry is read-only until POST /dohle/take-over: another one has written"
            );
        }

        if !self.has_skipped_records
            && let Some(first_offset) = state.first_skipped_offset()
        {
            let count = state.skipped_records();
            tracing::warn!(
                count,
                first_offset,
                "the schema registry skips records that are unreadable, or at a wrong offset"
            );
        }

        if state.has_forgotten_ids() && !self.has_forgotten_ids {
            tracing::error!(
                "the topic of the schema registry was deleted or has lost records; new ids wait for PUT /dohle/next-id"
            );
        }

        let count = state.ambiguous_ids().len();
        if count > self.ambiguous_id_count {
            tracing::error!(
                count,
                "ids of the schema registry have been given to several schemas; GET /dohle/status names them"
            );
        }
    }
}

async fn fetch(
    reader: &mut TopicReader,
    offset: i64,
    wait: Duration,
) -> Result<Vec<FetchedBatch>, ClientError> {
    let isolation_level = IsolationLevel::ReadCommitted;
    let position = FetchPosition {
        partition: 0,
        offset,
        size_bytes_max: FETCH_BYTES,
        isolation_level,
    };

    Ok(only(reader.fetch(&[position], wait).await?)?.batches)
}

/// Whether the topic still has the last batch that was read. Compaction may cause a false alarm, which is harmless.
async fn is_unchanged(reader: &mut TopicReader, cursor: Cursor) -> Result<bool, ClientError> {
    let Some(last) = cursor.last else {
        return Ok(false);
    };

    match fetch(reader, last.base_offset, IDLE_WAIT).await {
        Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => Ok(false),
        fetched => Ok(fetched?.first().is_some_and(|batch| batch.header == last)),
    }
}

impl Contents {
    /// The former states after a further loss.
    fn into_former(mut self, count_max: usize) -> Vec<State> {
        if self.state.contexts().next().is_some() {
            self.former.truncate(count_max - 1);
            self.former.insert(0, self.state);
        }

        self.former
    }

    /// Applies the records of a batch from the cursor on, and moves the cursor past them.
    fn apply_batch(
        &mut self,
        batch: &FetchedBatch,
        cursor: &mut Cursor,
    ) -> Result<(), ClientError> {
        let header = batch.header;
        // A schema that is skipped could lose its id to another one.
        let intact = match records(&batch.bytes) {
            Ok(intact) if crc_is_right(&batch.bytes) => intact,
            _ => {
                let text = format!("The batch at offset {} is damaged.", header.base_offset);
                return Err(ClientError::refused(
                    ErrorCode::InvalidRecord.code(),
                    Some(&text),
                ));
            }
        };

        for record in intact
            .into_iter()
            .filter(|record| !header.is_control() && record.offset >= cursor.offset)
        {
            // A program that copies topics keeps the header, but not the transaction.
            let origin = match batch.outcome {
                Some(TransactionOutcome::Aborted) => Origin::Aborted,
                Some(_) if record.headers.iter().any(|(name, _)| name == HEADER) => Origin::Own,
                _ => Origin::Foreign,
            };

            let cluster_id = record
                .headers
                .iter()
                .find(|(name, _)| name == CLUSTER_HEADER);
            let cluster_id = cluster_id.and_then(|(_, id)| str::from_utf8(id.as_ref()?).ok());
            let writer = Writer {
                cluster_id: cluster_id.map(str::to_owned),
                leader_epoch: header.partition_leader_epoch,
            };

            let offset = record.offset;
            let record = Record {
                key: record.key.unwrap_or_default(),
                value: record.value,
            };
            self.state.apply(offset, &record, origin);

            if origin != Origin::Aborted {
                self.state.note_writer(&record, writer);
            }

            if !self.former.is_empty()
                && let Some((Key::Schema(subject, number), _)) = Key::decode(&record.key)
            {
                self.former
                    .iter()
                    .for_each(|former| self.state.compare_version(former, &subject, number));
            }
        }

        if batch.outcome == Some(TransactionOutcome::Committed) {
            self.commits.truncate(COMMITS_KEPT - 1);
            self.commits
                .push_front((header.producer_id, header.producer_epoch));
        }

        *cursor = Cursor {
            offset: cursor.offset.max(header.last_offset() + 1),
            last: Some(header),
            ..*cursor
        };

        Ok(())
    }
}
