//! A compacted topic under load. Each replica compacts its log by itself, so their files differ, but not the latest
//! record of each key.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result};
use dohle_integration_tests::interrupt::wait_for;
use dohle_integration_tests::observer::Observer;
use rdkafka::ClientConfig;
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};

use crate::cluster::{BROKERS, Cluster};
use crate::load::Target;

const TOPIC: &str = "compacted";
const KEYS: u64 = 300;
const VALUE_BYTES: usize = 1000;
/// A segment is full after about four seconds.
const SEGMENT_BYTES: &str = "1048576";
const BETWEEN_RECORDS: Duration = Duration::from_millis(4);
const POLL: Duration = Duration::from_millis(50);
/// How long followers may take to copy the last records.
const COPIED_WITHIN: Duration = Duration::from_secs(30);

/// The offset and the number of the latest record of each key.
type Latest = BTreeMap<u64, (i64, u64)>;

#[derive(Default)]
struct Told {
    to_rest: AtomicBool,
    to_end: AtomicBool,
    /// Whether all records are acknowledged since the producer was told to rest.
    is_resting: AtomicBool,
    sent: AtomicU64,
}

/// The producer. It ends when this is dropped.
pub(crate) struct Compacted {
    told: Arc<Told>,
    thread: Option<JoinHandle<()>>,
}

impl Compacted {
    /// Creates the topic and starts the producer.
    ///
    /// # Errors
    /// The topic cannot be created, or the library refuses the producer's settings.
    pub(crate) fn start(target: &Target) -> Result<Self> {
        let configs = [
            ("cleanup.policy", "compact"),
            ("segment.bytes", SEGMENT_BYTES),
            ("min.cleanable.dirty.ratio", "0.01"),
        ];
        let replicas = i32::try_from(BROKERS.len())?;
        Observer::new(&target.bootstrap)?.create_replicated_topic(TOPIC, 1, replicas, &configs)?;

        let mut settings = ClientConfig::new();
        settings
            .set("bootstrap.servers", &target.bootstrap)
            .set("enable.idempotence", "true");

        let producer: ThreadedProducer<DefaultProducerContext> =
            settings.create().context("producer")?;
        let told = Arc::<Told>::default();
        let thread = {
            let told = Arc::clone(&told);
            std::thread::spawn(move || produce(&producer, &told))
        };

        Ok(Self {
            told,
            thread: Some(thread),
        })
    }

    /// Stops the producer, and waits until the replicas agree on the latest record of each key. Returns the difference
    /// if they do not. Lets the producer continue.
    ///
    /// # Errors
    /// The records are not acknowledged within `limit`.
    pub(crate) fn difference(&self, cluster: &Cluster, limit: Duration) -> Result<Option<String>> {
        self.told.to_rest.store(true, Ordering::SeqCst);
        wait_for("the acknowledgement of compacted records", limit, || {
            Ok(self.told.is_resting.load(Ordering::SeqCst).then_some(()))
        })?;

        let sent = self.told.sent.load(Ordering::SeqCst);
        let mut problem = None;
        let equal = wait_for("equal latest records", COPIED_WITHIN, || {
            let folders = BROKERS
                .iter()
                .map(|broker| cluster.data(*broker).join(format!("{TOPIC}-0")));

            // A replica that is being compacted is read again.
            problem = match folders
                .map(|folder| latest(&folder))
                .collect::<Result<Vec<Latest>>>()
            {
                Ok(replicas) => difference(&replicas, sent),
                Err(error) => Some(format!("{error:#}")),
            };

            Ok(problem.is_none().then_some(()))
        });

        self.told.is_resting.store(false, Ordering::SeqCst);
        self.told.to_rest.store(false, Ordering::SeqCst);
        Ok(equal.err().and(problem))
    }
}

impl Drop for Compacted {
    fn drop(&mut self) {
        self.told.to_end.store(true, Ordering::SeqCst);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Sends numbered records, whose key is the remainder of their number.
fn produce(producer: &ThreadedProducer<DefaultProducerContext>, told: &Told) {
    let filling = "x".repeat(VALUE_BYTES);
    while !told.to_end.load(Ordering::SeqCst) {
        if told.to_rest.load(Ordering::SeqCst) {
            // Fails while records are unanswered.
            let is_done = producer.flush(POLL).is_ok();
            told.is_resting.store(
                is_done && told.to_rest.load(Ordering::SeqCst),
                Ordering::SeqCst,
            );
            std::thread::sleep(POLL);
            continue;
        }

        let number = told.sent.load(Ordering::SeqCst);
        let key = (number % KEYS).to_string();
        let value = format!("{number} {filling}");

        // The queue is full while the partition has no leader.
        if producer
            .send(BaseRecord::to(TOPIC).partition(0).key(&key).payload(&value))
            .is_ok()
        {
            told.sent.store(number + 1, Ordering::SeqCst);
        }

        std::thread::sleep(BETWEEN_RECORDS);
    }
}

/// Compares the replicas with what was sent, and with each other.
fn difference(replicas: &[Latest], sent: u64) -> Option<String> {
    for (index, replica) in replicas.iter().enumerate() {
        for key in 0..KEYS.min(sent) {
            let last = key + (sent - 1 - key) / KEYS * KEYS;
            let found = replica.get(&key);
            if found.map(|(_, number)| *number) != Some(last) || found != replicas[0].get(&key) {
                return Some(format!(
                    "compacted replica {index}: the latest record of key {key} is {found:?}, not number {last} at {:?}",
                    replicas[0].get(&key)
                ));
            }
        }
    }

    None
}

/// Reads all segments of a replica.
fn latest(folder: &Path) -> Result<Latest> {
    let mut segments: Vec<_> = std::fs::read_dir(folder)
        .and_then(|entries| {
            entries
                .map(|entry| entry.map(|entry| entry.path()))
                .collect::<Result<_, _>>()
        })
        .with_context(|| format!("list {}", folder.display()))?;

    segments.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
    segments.sort();

    let mut latest = Latest::new();
    for segment in segments {
        let bytes =
            std::fs::read(&segment).with_context(|| format!("read {}", segment.display()))?;
        read_batches(&bytes, &mut latest)
            .with_context(|| format!("a record in {}", segment.display()))?;
    }

    Ok(latest)
}

/// Adds the records of uncompressed batches. Space that is reserved after the last batch is zero.
fn read_batches(mut bytes: &[u8], latest: &mut Latest) -> Option<()> {
    const LENGTH_ENDS: usize = 12;
    const HEADER_BYTES: usize = 61;
    const COUNT_STARTS: usize = 57;

    while let Some(length) = int(bytes, 8).filter(|length| *length > 0) {
        let (batch, next) = bytes.split_at_checked(LENGTH_ENDS + usize::try_from(length).ok()?)?;
        let base_offset = i64::from_be_bytes(batch.first_chunk()?.to_owned());
        let mut records = batch.get(HEADER_BYTES..)?;
        for _ in 0..int(batch, COUNT_STARTS)? {
            let (mut record, rest) = {
                let length = varint(&mut records)?;
                records.split_at_checked(usize::try_from(length).ok()?)?
            };
            records = rest;
            record = record.get(1..)?;
            varint(&mut record)?;

            let offset = base_offset + varint(&mut record)?;
            let key = number(text(&mut record)?)?;
            latest.insert(key, (offset, number(text(&mut record)?)?));
        }

        bytes = next;
    }

    Some(())
}

fn int(bytes: &[u8], at: usize) -> Option<i32> {
    Some(i32::from_be_bytes(
        bytes.get(at..)?.first_chunk()?.to_owned(),
    ))
}

/// Takes a zigzag-encoded number from the front of `bytes`.
fn varint(bytes: &mut &[u8]) -> Option<i64> {
    let mut value = 0_u64;
    let mut shift = 0;
    loop {
        let (first, rest) = bytes.split_first()?;
        *bytes = rest;
        value |= u64::from(first & 0x7f).checked_shl(shift)?;

        if first & 0x80 == 0 {
            return Some((value >> 1).cast_signed() ^ -(value & 1).cast_signed());
        }

        shift += 7;
    }
}

/// Takes a key or a value from the front of `bytes`.
fn text<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(varint(bytes)?).ok()?;
    let (text, rest) = bytes.split_at_checked(length)?;
    *bytes = rest;
    Some(text)
}

/// The number at the start of a key or value.
fn number(text: &[u8]) -> Option<u64> {
    std::str::from_utf8(text)
        .ok()?
        .split(' ')
        .next()?
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_are_compared_with_the_last_records_sent() {
        let sent = KEYS + 2;
        let replica: Latest = (0..KEYS)
            .map(|key| if key < 2 { KEYS + key } else { key })
            .map(|n| (n % KEYS, (7, n)))
            .collect();
        assert_eq!(difference(&[replica.clone(), replica.clone()], sent), None);

        let mut other = replica.clone();
        other.insert(1, (7, 1));
        assert!(
            difference(&[replica.clone(), other], sent)
                .unwrap()
                .contains("key 1 is")
        );

        let mut moved = replica.clone();
        moved.insert(5, (8, 5));
        assert!(difference(&[replica, moved], sent).is_some());
    }

    #[test]
    fn batches_end_where_reserved_space_begins() {
        let mut latest = Latest::new();
        assert_eq!(read_batches(&[0; 100], &mut latest), Some(()));
        assert_eq!(read_batches(&[1; 100], &mut latest), None);
        assert!(latest.is_empty());
        assert_eq!(varint(&mut [0x80_u8, 0x01].as_slice()), Some(64));
        assert_eq!(varint(&mut [3_u8].as_slice()), Some(-2));
    }
}
