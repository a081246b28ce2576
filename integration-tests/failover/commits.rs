//! Watches the committed offsets of the groups, which must never go back.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, Result};
use dohle_integration_tests::interrupt::wait_for;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};

use crate::journal::Library;
use crate::load::Target;

/// How long a query may take. It is repeated later.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// The time between two queries.
const BETWEEN: Duration = Duration::from_millis(200);

/// The findings so far.
#[derive(Debug, Default)]
struct Seen {
    /// The latest committed offset by group and partition.
    offsets: BTreeMap<(String, i32), i64>,
    /// The number of answers by group.
    answers: BTreeMap<String, usize>,
    falls: Vec<String>,
}

impl Seen {
    /// Compares an answer with the previous one. A missing offset counts as zero.
    fn note(&mut self, group: &str, answer: impl IntoIterator<Item = (i32, i64)>) {
        for (partition, offset) in answer {
            let before = self
                .offsets
                .insert((group.to_owned(), partition), offset)
                .unwrap_or(0);
            if offset < before {
                self.falls.push(format!(
                    "{group}: the committed offset of partition {partition}: {before} -> {offset}"
                ));
            }
        }

        *self.answers.entry(group.to_owned()).or_default() += 1;
    }
}

/// Queries the offsets in the background until it is dropped.
pub(crate) struct Commits {
    seen: Arc<Mutex<Seen>>,
    groups: Vec<String>,
    to_end: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Commits {
    /// Starts to watch the groups of these libraries.
    ///
    /// # Errors
    /// A client refuses its configuration.
    pub(crate) fn watch(target: &Target, libraries: &[Library]) -> Result<Self> {
        let seen = Arc::<Mutex<Seen>>::default();
        let to_end = Arc::new(AtomicBool::new(false));
        let groups: Vec<String> = libraries
            .iter()
            .map(|library| target.group(*library))
            .collect();

        let mut threads = Vec::new();
        for group in groups.clone() {
            let mut settings = ClientConfig::new();
            settings
                .set("bootstrap.servers", &target.bootstrap)
                .set("group.id", &group);
            settings.set("reconnect.backoff.max.ms", "200");

            let client: BaseConsumer = settings.create().context("client")?;
            let mut list = TopicPartitionList::new();
            for partition in 0..i32::try_from(target.partitions)? {
                list.add_partition(&target.topic, partition);
            }

            let seen = Arc::clone(&seen);
            let to_end = Arc::clone(&to_end);
            threads.push(std::thread::spawn(move || {
                while !to_end.load(Ordering::Relaxed) {
                    if let Some(answer) = committed(&client, &list) {
                        seen.lock()
                            .unwrap_or_else(PoisonError::into_inner)
                            .note(&group, answer);
                    }

                    std::thread::sleep(BETWEEN);
                }
            }));
        }

        Ok(Self {
            seen,
            groups,
            to_end,
            threads,
        })
    }

    /// Waits until the offsets of all groups were queried again, and returns where they have gone back since the last
    /// call.
    ///
    /// # Errors
    /// A group's offsets are not available within `limit`.
    pub(crate) fn falls(&self, limit: Duration) -> Result<Vec<String>> {
        let lock = || self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let before = lock().answers.clone();
        wait_for("the committed offsets of all groups", limit, || {
            let seen = lock();
            // The answer to a query that is already under way may be older than this call.
            let is_new = |group: &String| {
                seen.answers.get(group) >= Some(&(before.get(group).unwrap_or(&0) + 2))
            };
            Ok(self.groups.iter().all(is_new).then_some(()))
        })?;

        Ok(std::mem::take(&mut lock().falls))
    }
}

impl Drop for Commits {
    fn drop(&mut self) {
        self.to_end.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

/// The committed offset of each partition, zero if there is none. `None` if there is no complete answer.
fn committed(client: &BaseConsumer, list: &TopicPartitionList) -> Option<Vec<(i32, i64)>> {
    let answer = client.committed_offsets(list.clone(), ANSWER_MAX).ok()?;
    let offsets = answer.elements().into_iter().map(|entry| {
        entry.error().ok()?;

        let offset = if let Offset::Offset(offset) = entry.offset() {
            offset
        } else {
            0
        };
        Some((entry.partition(), offset))
    });

    offsets.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offset_that_went_back_or_disappeared_is_reported() {
        let mut seen = Seen::default();
        seen.note("readers", [(0, 0), (1, 5)]);
        seen.note("readers", [(0, 3), (1, 5)]);
        assert!(seen.falls.is_empty(), "{:?}", seen.falls);
        seen.note("readers", [(0, 0), (1, 4)]);
        assert_eq!(seen.falls.len(), 2);
    }
}
