//! Takes the entries of a selection out of a batch, within limits on memory and time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use dohle_client::{ClientError, FetchedBatch, TransactionOutcome};
use dohle_protocol::ErrorCode;
use dohle_protocol::record_batch::{BatchError, Record, crc_is_right, records_within};
use dohle_protocol::transactions::TransactionMarker;
use dohle_record_formats::{Decoded, Format, Part, Payload};
use tokio::sync::SemaphorePermit;
use tokio::time::Instant;

use super::budget::ReadingBudget;
use super::entry::{Content, Entry, StoredRecord, memory_of, payload_of};
use super::filter::{Filter, FilterScope};
use super::selection::{Direction, Selection, Visibility};
use crate::registry::{Decoder, Fetched, RegistryClient};

/// The limit on the decoded text of a key, a value or a header that is searched.
const SEARCHED_TEXT_BYTES_MAX: usize = 16_000_000;
/// Other jobs get their turn after this many bytes of work.
const TURN_BYTES: usize = 64 << 10;
/// The most notes that are kept. Further notes would bury the records.
const NOTES_MAX: usize = 8;
const WAITED_REMARK: &str = "The reading has waited for others, because this node unpacks one large batch at a time (memory.limit.bytes).";

/// What a viewer must know besides the entries, because it makes them incomplete.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Findings {
    /// The partitions that cannot be read, each with the reason.
    pub(super) failures: BTreeMap<i32, String>,
    /// The notes, as whole sentences.
    pub(crate) notes: BTreeSet<String>,
    /// Whether a quota has held back a response. That delays records, but loses none.
    pub(crate) is_throttled: bool,
    /// Whether a fetch has ended before the broker had the records from tiered storage.
    pub(super) has_awaited_download: bool,
    /// Whether a large batch had to wait for the memory of another one.
    has_waited: bool,
}

impl Findings {
    pub(super) fn fail(&mut self, partition: i32, error: &ClientError) {
        let reason = match error.code() {
            Some(ErrorCode::LeaderNotAvailable) => "There is no leader.".to_owned(),
            Some(ErrorCode::ReplicaNotAvailable) => {
                "The broker cannot get these records from tiered storage now.".to_owned()
            }
            Some(ErrorCode::CorruptMessage) => {
                "Records are damaged or missing. The broker's log says which.".to_owned()
            }
            _ => format!("{}.", error.message().trim_end_matches('.')),
        };

        self.failures.insert(partition, reason);
    }

    pub(super) fn note(&mut self, sentence: impl Into<String>) {
        self.notes.insert(sentence.into());
    }

    /// The notes, and what slows the reading down.
    pub(crate) fn remarks(&self) -> Vec<String> {
        let throttle = self
            .is_throttled
            .then(|| "A broker throttles the reading, because it exceeds a quota.".to_owned());
        let download = self
            .has_awaited_download
            .then(|| "Reading has waited for tiered storage.".to_owned());

        let waiting = self.has_waited.then(|| WAITED_REMARK.to_owned());
        throttle
            .into_iter()
            .chain(download)
            .chain(waiting)
            .chain(self.notes.iter().cloned())
            .collect()
    }

    /// For each reason, a sentence that names the partitions that cannot be read.
    pub(crate) fn failures(&self) -> Vec<String> {
        const NAMED_MAX: usize = 20;

        let mut by_reason = BTreeMap::<&str, Vec<String>>::new();
        for (partition, reason) in &self.failures {
            by_reason
                .entry(reason)
                .or_default()
                .push(partition.to_string());
        }

        let sentences = by_reason.into_iter().map(|(reason, partitions)| {
            let named = match partitions.len() {
                1 => format!("Partition {}", partitions[0]),
                ..=NAMED_MAX => format!("Partitions {}", partitions.join(", ")),
                count => format!(
                    "Partitions {} and {} more",
                    partitions[..NAMED_MAX].join(", "),
                    count - NAMED_MAX
                ),
            };

            format!("{named} cannot be read: {reason}")
        });

        sentences.collect()
    }
}

/// The part of a batch that is wanted.
#[derive(Clone, Debug)]
pub(super) struct Wanted {
    pub(super) partition: i32,
    pub(super) offsets: Range<i64>,
    pub(super) direction: Direction,
    /// The number of entries after which the rest of the batch is left.
    pub(super) count_max: usize,
    /// The rest of the batch is also left after the first record that is examined later than this.
    pub(super) deadline: Instant,
}

/// What was taken out of a batch.
#[derive(Debug, Default)]
pub(super) struct Selected {
    /// The entries, in the direction of reading.
    pub(super) entries: Vec<Entry>,
    /// The bound between the examined offsets and the others, if the batch was not examined to its end.
    pub(super) stopped_at: Option<i64>,
    /// How much was decompressed. With limited memory, a batch is taken in parts, and only the examined records count.
    pub(super) size_bytes: usize,
}

/// Applies a selection to batches, and decodes records in its formats.
pub(crate) struct Selector {
    pub(crate) selection: Selection,
    pub(crate) findings: Findings,
    decoder: Decoder,
    pub(super) budget: Arc<ReadingBudget>,
    /// The work since other jobs last had their turn.
    turn_bytes: usize,
}

impl Selector {
    pub(crate) fn new(selection: Selection, registry: Option<RegistryClient>) -> Self {
        Self {
            selection,
            findings: Findings::default(),
            decoder: Decoder::new(registry),
            budget: Arc::default(),
            turn_bytes: 0,
        }
    }

    /// Shares the memory with the other jobs of a console.
    pub(crate) fn within(self, budget: &Arc<ReadingBudget>) -> Self {
        Self {
            budget: Arc::clone(budget),
            ..self
        }
    }

    /// See [`ReadingBudget::fetch_bytes`].
    pub(super) fn fetch_bytes(&self) -> usize {
        self.budget.fetch_bytes()
    }

    /// Decodes a part of a record. Returns `None` if it is null.
    pub(crate) async fn decode(
        &mut self,
        stored: &StoredRecord,
        part: Part,
        text_bytes_max: usize,
    ) -> Option<Decoded> {
        let payload = stored.payload(&self.selection.topic, part);
        self.decoder
            .decode(payload, format_of(&self.selection, part), text_bytes_max)
            .await
    }

    /// The schema with which [`decode`](Self::decode) has just read a part.
    pub(crate) fn schema_of(&self, stored: &StoredRecord, part: Part) -> Option<&Fetched> {
        self.decoder.schema_of(
            stored.payload(&self.selection.topic, part),
            format_of(&self.selection, part),
        )
    }

    /// How long the selector has waited for schemas.
    pub(super) fn registry_time(&self) -> Duration {
        self.decoder.waiting_time()
    }

    pub(super) async fn select(&mut self, batch: &FetchedBatch, wanted: Wanted) -> Selected {
        let Wanted {
            partition,
            offsets,
            direction,
            count_max,
            deadline,
        } = wanted;

        let header = batch.header;
        let visibility = self.selection.visibility;

        let whole = |content| {
            let offsets =
                header.base_offset.max(offsets.start)..(header.last_offset() + 1).min(offsets.end);
            Entry {
                partition,
                offsets,
                timestamp_ms: header.max_timestamp,
                content,
            }
        };

        let mut selected = Selected::default();
        self.take_turns(batch.bytes.len()).await;

        let is_hidden = if header.is_control() {
            visibility != Visibility::Markers || self.selection.filter.is_some()
        } else {
            visibility == Visibility::Committed
                && batch.outcome == Some(TransactionOutcome::Aborted)
        };

        if is_hidden {
            return selected;
        }

        let budget = Arc::clone(&self.budget);
        let (_permit, records) = unpack(batch, &budget, &mut self.findings).await;
        let mut records = match records {
            Ok(records) => records,
            Err((reason, size_bytes)) => {
                self.take_turns(size_bytes).await;
                return Selected {
                    entries: vec![whole(Content::Unreadable(reason))],
                    stopped_at: None,
                    size_bytes,
                };
            }
        };

        selected.size_bytes = records.iter().map(memory_of).sum();

        if header.is_control() {
            let marker = TransactionMarker::decode(&batch.bytes);
            let marker = marker.map(|it| Content::Marker {
                is_commit: it.is_commit,
                producer_id: header.producer_id,
            });
            selected.entries.extend(
                marker
                    .or(header.is_producer_reset().then_some(Content::ProducerReset))
                    .map(whole),
            );
            return selected;
        }

        records.retain(|record| offsets.contains(&record.offset));

        if direction == Direction::NewestFirst {
            records.reverse();
        }

        let mut records = records.into_iter().peekable();
        let mut held_bytes = 0;
        let mut examined_bytes = 0;
        while let Some(record) = records.next() {
            let bound = direction.back(&(record.offset..record.offset + 1));
            examined_bytes += memory_of(&record);
            self.take_turns(memory_of(&record)).await;

            if let Some(reason) = too_large(&record, &budget) {
                let offsets = record.offset..record.offset + 1;
                let content = Content::Unreadable(reason);
                selected.entries.push(Entry {
                    partition,
                    offsets,
                    timestamp_ms: record.timestamp,
                    content,
                });
            } else if self.matches(&record).await {
                held_bytes += size_of::<Entry>() + memory_of(&record);
                selected
                    .entries
                    .push(Entry::of(partition, record, header, batch.outcome));
            }

            // Even a small record takes long if it needs a schema from a slow registry.
            let must_stop = selected.entries.len() >= count_max
                || held_bytes >= budget.fetch_bytes()
                || Instant::now() >= deadline;
            if must_stop && records.peek().is_some() {
                selected.stopped_at = Some(bound);
                break;
            }
        }

        if budget.limited.is_some() {
            selected.size_bytes = examined_bytes;
        }

        selected
    }

    /// Counts work, and lets other jobs run after enough of it. Only then can this job be cancelled.
    pub(super) async fn take_turns(&mut self, work_bytes: usize) {
        self.turn_bytes += work_bytes;
        if self.turn_bytes >= TURN_BYTES {
            self.turn_bytes = 0;
            tokio::task::yield_now().await;
        }
    }

    async fn matches(&mut self, record: &Record) -> bool {
        let Self {
            selection,
            findings,
            decoder,
            ..
        } = self;

        let Some(filter) = &selection.filter else {
            return true;
        };

        let includes = |scope| filter.scope == FilterScope::All || filter.scope == scope;
        let headers = if includes(FilterScope::Headers) {
            &record.headers[..]
        } else {
            &[]
        };

        if headers.iter().any(|(name, _)| filter.matches(name, false)) {
            return true;
        }

        let key = includes(FilterScope::Key).then_some(Part::Key);
        let value = includes(FilterScope::Value).then_some(Part::Value);
        for part in key
            .into_iter()
            .chain(value)
            .chain((0..headers.len()).map(Part::Header))
        {
            let payload = payload_of(record, &selection.topic, part);
            let decoded = decoder
                .decode(payload, format_of(selection, part), SEARCHED_TEXT_BYTES_MAX)
                .await;
            if decoded.is_some_and(|decoded| part_matches(filter, payload, &decoded, findings)) {
                return true;
            }
        }

        false
    }
}

fn format_of(selection: &Selection, part: Part) -> Option<Format> {
    match part {
        Part::Key => selection.key_format,
        Part::Value => selection.value_format,
        Part::Header(_) => None,
    }
}

/// Searches the decoded text, and the text within binary data. Notes if a match may have been missed.
fn part_matches(
    filter: &Filter,
    payload: Payload<'_>,
    decoded: &Decoded,
    findings: &mut Findings,
) -> bool {
    let is_binary = decoded.format == Format::Hex || decoded.problem.is_some();
    let bytes = if is_binary { payload.bytes() } else { None };
    let bytes = bytes.map(|bytes| &bytes[..bytes.len().min(SEARCHED_TEXT_BYTES_MAX)]);
    if filter.matches(&decoded.text, decoded.is_json)
        || bytes.is_some_and(|bytes| filter.matches(&String::from_utf8_lossy(bytes), false))
    {
        return true;
    }

    if let Some(problem) = &decoded.problem
        && findings.notes.len() < NOTES_MAX
    {
        findings.note(format!(
            "Some records were searched without being decoded. {problem}"
        ));
    }

    if decoded.is_truncated {
        let megabytes = SEARCHED_TEXT_BYTES_MAX / 1_000_000;
        findings.note(format!(
            "Of some records, only the first {megabytes} MB of text were searched."
        ));
    }

    false
}

/// Says why a record is left out, if it is too large for a node whose memory is limited.
fn too_large(record: &Record, budget: &ReadingBudget) -> Option<String> {
    let limited = budget
        .limited
        .as_ref()
        .filter(|limited| memory_of(record) > limited.record_bytes_max)?;

    Some(format!(
        "The record takes more than {} MB, which is the console's limit in this node (memory.limit.bytes). \
         `dohle console` has a higher one.",
        limited.record_bytes_max / 1_000_000
    ))
}

/// The records of a batch, or why there are none and how much that has cost.
type Unpacked = Result<Vec<Record>, (String, usize)>;

/// Decompresses a batch. With limited memory, a large batch waits for a permit, which must outlast its records.
async fn unpack<'a>(
    batch: &FetchedBatch,
    budget: &'a ReadingBudget,
    findings: &mut Findings,
) -> (Option<SemaphorePermit<'a>>, Unpacked) {
    if !crc_is_right(&batch.bytes) {
        return (
            None,
            Err((
                "The batch is corrupt: its CRC is wrong.".to_owned(),
                batch.bytes.len(),
            )),
        );
    }

    let mut permit = None;

    if let Some(limited) = &budget.limited {
        if let Ok(records) = records_within(&batch.bytes, limited.record_bytes_max) {
            return (None, Ok(records));
        }

        findings.has_waited |= limited.large_batch.available_permits() == 0;
        permit = limited.large_batch.acquire().await.ok();
    }

    let place = if budget.limited.is_some() {
        " in this node (memory.limit.bytes)"
    } else {
        ""
    };
    let records = records_within(&batch.bytes, budget.unpacked_bytes_max).map_err(|error| {
        let reason = match error {
            BatchError::Expands(limit) => format!(
                "The batch takes more than {} MB when unpacked, which is the console's limit{place}. kafka-console-consumer \
                 has a higher one.",
                limit / 1_000_000
            ),
            other => format!("The batch is invalid: {other}."),
        };

        (reason, budget.unpacked_bytes_max)
    });

    (permit, records)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use dohle_protocol::compression::Compression;
    use dohle_protocol::record_batch::{BatchBuilder, BatchHeader};

    use super::super::filter::FilterKind;
    use super::*;

    fn fetched(bytes: Bytes, outcome: Option<TransactionOutcome>) -> FetchedBatch {
        FetchedBatch {
            header: BatchHeader::decode(&bytes).unwrap(),
            bytes,
            outcome,
        }
    }

    /// A tombstone, binary data, and a record with a repeated header.
    fn batch(outcome: Option<TransactionOutcome>) -> FetchedBatch {
        let mut builder = BatchBuilder::new(Compression::Lz4);
        builder.record(0, Some(b"tea"), None, &[]);
        builder.record(0, None, Some(b"\xff\xfe green tea"), &[]);
        builder.record(
            0,
            None,
            Some(b"water"),
            &[("drink", None), ("drink", Some(b"tea"))],
        );

        fetched(builder.build(), outcome)
    }

    async fn select(selection: Selection, batch: &FetchedBatch, count_max: usize) -> Selected {
        let deadline = Instant::now() + Duration::from_secs(600);
        let wanted = Wanted {
            partition: 0,
            offsets: 0..10,
            direction: selection.direction,
            count_max,
            deadline,
        };

        Selector::new(selection, None).select(batch, wanted).await
    }

    fn offsets(selected: &Selected) -> Vec<i64> {
        selected
            .entries
            .iter()
            .map(|entry| entry.offsets.start)
            .collect()
    }

    #[tokio::test]
    async fn search_looks_into_the_chosen_parts() {
        for (scope, expected) in [
            (FilterScope::All, &[2, 1, 0][..]),
            (FilterScope::Key, &[0]),
            (FilterScope::Value, &[1]),
            (FilterScope::Headers, &[2]),
        ] {
            let filter = Filter::parse(FilterKind::Contains, scope, "tea").ok();
            assert_eq!(
                offsets(
                    &select(
                        Selection {
                            filter,
                            ..Selection::default()
                        },
                        &batch(None),
                        9
                    )
                    .await
                ),
                expected
            );
        }
    }

    #[tokio::test]
    async fn visibility_decides_about_aborted_records_and_markers() {
        let aborted = batch(Some(TransactionOutcome::Aborted));

        let marker = fetched(
            TransactionMarker {
                is_commit: false,
                coordinator_epoch: 0,
            }
            .encode(7, 0, 0),
            None,
        );

        for (visibility, records, markers) in [
            (Visibility::Committed, 0, 0),
            (Visibility::Uncommitted, 3, 0),
            (Visibility::Markers, 3, 1),
        ] {
            let selection = Selection {
                visibility,
                ..Selection::default()
            };
            assert_eq!(
                select(selection.clone(), &aborted, 9).await.entries.len(),
                records
            );
            assert_eq!(select(selection, &marker, 9).await.entries.len(), markers);
        }
    }

    #[tokio::test]
    async fn reset_of_mirrors_is_shown_only_with_the_markers() {
        let reset = fetched(dohle_protocol::transactions::encode_producer_reset(0), None);
        assert!(
            select(Selection::default(), &reset, 9)
                .await
                .entries
                .is_empty()
        );

        let shown = select(
            Selection {
                visibility: Visibility::Markers,
                ..Selection::default()
            },
            &reset,
            9,
        )
        .await;

        assert!(matches!(
            shown.entries[..],
            [Entry {
                content: Content::ProducerReset,
                ..
            }]
        ));
    }

    #[tokio::test]
    async fn full_page_leaves_the_rest_of_a_batch() {
        let selected = select(Selection::default(), &batch(None), 2).await;
        assert_eq!(
            (offsets(&selected), selected.stopped_at),
            (vec![2, 1], Some(1))
        );
    }

    #[tokio::test]
    async fn deadline_leaves_the_rest_of_a_small_batch() {
        let direction = Direction::OldestFirst;
        let deadline = Instant::now();
        let wanted = Wanted {
            partition: 0,
            offsets: 0..10,
            direction,
            count_max: 9,
            deadline,
        };

        let selected = Selector::new(Selection::default(), None)
            .select(&batch(None), wanted)
            .await;
        assert_eq!(
            (offsets(&selected), selected.stopped_at),
            (vec![0], Some(1))
        );
    }

    #[tokio::test]
    async fn limited_memory_takes_a_large_batch_in_turn_and_in_parts_and_leaves_out_a_large_record()
    {
        let budget = Arc::new(ReadingBudget::of_bytes(32 << 20, 16 << 20));
        let mut builder = BatchBuilder::new(Compression::Lz4);
        for size_bytes in [3_000_000, 700_000, 700_000, 700_000] {
            builder.record(0, None, Some(&vec![0; size_bytes]), &[]);
        }

        let batch = fetched(builder.build(), None);
        let mut selector = Selector::new(Selection::default(), None).within(&budget);
        let direction = Direction::OldestFirst;
        let deadline = Instant::now() + Duration::from_secs(600);
        let wanted = Wanted {
            partition: 0,
            offsets: 0..10,
            direction,
            count_max: 9,
            deadline,
        };

        let other = budget
            .limited
            .as_ref()
            .unwrap()
            .large_batch
            .try_acquire()
            .unwrap();

        let mut selecting = Box::pin(selector.select(&batch, wanted));
        for _ in 0..100 {
            assert!(futures_util::FutureExt::now_or_never(&mut selecting).is_none());
        }

        drop(other);
        let selected = selecting.await;
        assert_eq!(
            (offsets(&selected), selected.stopped_at),
            (vec![0, 1, 2], Some(3))
        );
        assert!(
            matches!(&selected.entries[0].content, Content::Unreadable(it) if it.contains("more than 2 MB"))
        );
        assert_eq!(selected.size_bytes / 100_000, 44);
        assert_eq!(selector.findings.remarks(), [WAITED_REMARK]);
    }

    #[tokio::test]
    async fn compression_bomb_and_corrupt_batch_are_reported_in_place_of_their_records() {
        let mut builder = BatchBuilder::new(Compression::Zstd);
        builder.record(
            0,
            None,
            Some(&vec![0; ReadingBudget::default().unpacked_bytes_max + 1]),
            &[],
        );

        let mut corrupt = batch(None).bytes.to_vec();
        *corrupt.last_mut().unwrap() ^= 1;

        for (bytes, expected) in [
            (builder.build(), "more than 64 MB"),
            (corrupt.into(), "CRC"),
        ] {
            let entries = select(Selection::default(), &fetched(bytes, None), 9)
                .await
                .entries;
            assert!(
                matches!(&entries[..], [Entry { content: Content::Unreadable(it), .. }] if it.contains(expected))
            );
        }
    }
}
