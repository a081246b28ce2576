//! An application that moves from one cluster to the next with its mirror. It writes an output for each input, commits
//! its position, and deletes the input that it has processed. Another producer has transactions in a compacted topic.
//!
//! The numbers in the messages are those of the invariants in `docs/decisions/mirroring.md`.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use dohle_protocol::ErrorCode;
use tokio::join;

use crate::model::{Origin, Policy, Reason};
use crate::site::records::{Content, Entry, Log};
use crate::site::{Answer, Partition, Site, until};
use crate::transactional::{Producer, Versions};

pub(crate) const INPUT: Partition = ("steps", 0);
const OUTPUT: Partition = ("steps", 1);
const ACCOUNTS: Partition = ("accounts", 0);
/// The application's group and transactional id.
pub(crate) const APPLICATION: &str = "application";
/// How the values of a transaction end that is going to be aborted.
const ABORTED: &str = "aborted";

pub(crate) async fn create_topics(site: &Site<'_>) {
    let compacted = [
        ("cleanup.policy", "compact"),
        ("delete.retention.ms", "86400000"),
        ("min.cleanable.dirty.ratio", "0.1"),
        ("segment.ms", "2500"),
    ];

    site.create_topic(INPUT.0, 2, &[("segment.ms", "5000")])
        .await;
    site.create_topic(ACCOUNTS.0, 1, &compacted).await;
    site.history().add_topic(INPUT.0, 2, Policy::Unlimited);
    site.history()
        .add_topic(ACCOUNTS.0, 1, Policy::Compact { forgets: false });
}

/// A group whose offset keeps changing in a cluster, also after its mirror has stopped.
pub(crate) fn bookmark(site: &Site<'_>) -> String {
    format!("bookmark-{}", site.index)
}

/// The application in one cluster.
pub(crate) struct Application<'a> {
    site: &'a Site<'a>,
    /// The last offset whose commit the cluster has confirmed.
    position: &'a Cell<i64>,
    is_over: &'a Cell<bool>,
    /// The id of the producer of the input.
    pub(crate) producer_id: Cell<Option<i64>>,
    /// Whether clients end when the cluster refuses them. Otherwise a broker has only missed the last stop.
    pub(crate) is_leaving: Cell<bool>,
    /// Whether it leaves the last record that a stopped mirror has copied. Without that, the cluster forgets where the
    /// logs diverge, and `dohle mirror reverse` refuses to keep the older records.
    pub(crate) keeps_last_copy: bool,
}

impl<'a> Application<'a> {
    pub(crate) fn new(
        site: &'a Site<'a>,
        position: &'a Cell<i64>,
        is_over: &'a Cell<bool>,
    ) -> Self {
        Self {
            site,
            position,
            is_over,
            producer_id: Cell::default(),
            is_leaving: Cell::default(),
            keeps_last_copy: false,
        }
    }

    /// Runs all clients until it `is_over`.
    pub(crate) async fn work(&self) {
        join!(self.produce(), self.process(), self.delete_processed());
    }

    /// Runs only the producers.
    pub(crate) async fn produce(&self) {
        join!(self.write_input(), self.write_accounts());
    }

    /// Pauses, and returns whether to go on.
    async fn goes_on<T>(&self, last: &Answer<T>, pause_max_ms: u64) -> bool {
        self.site.pause(pause_max_ms).await;
        let is_refused = matches!(last, Err(ErrorCode::PolicyViolation)) && self.is_leaving.get();
        !self.is_over.get() && !is_refused
    }

    fn note(
        &self,
        partition: Partition,
        offset: i64,
        records: &[&str],
        producer: Option<&Producer>,
    ) {
        tracing::debug!(?partition, offset, ?records, "acknowledged");

        let origin = Origin {
            timestamp: None,
            transaction: producer.map(|it| (it.id, it.epoch)),
        };
        let contents = records.iter().map(|record| Content::of(record));
        self.site.model(partition, |model| {
            model.note_acknowledged(offset, contents, origin)
        });
    }

    async fn write_input(&self) {
        let id = self.site.producer_id().await;
        self.producer_id.set(Some(id));

        let next_values = || {
            let values = [(); 2].map(|()| format!("input{}", self.site.serial()));
            self.site.model(INPUT, |model| {
                values.iter().for_each(|value| model.note_sent(value))
            });
            values
        };

        let mut values = next_values();
        let mut sequence = 0;
        let mut last = Ok(0);
        while self.goes_on(&last, 1000).await {
            let records = values.each_ref().map(String::as_str);
            last = self.site.send(INPUT, Some((id, sequence)), &records).await;

            if let Ok(offset) = last {
                self.note(INPUT, offset, &records, None);
                values = next_values();
                sequence += 2;
            }
        }
    }

    async fn write_accounts(&self) {
        let versions = self.site.pick(&[Versions::NEWEST, Versions::LIBRDKAFKA]);
        let mut last = Ok(());
        let mut producer = self.site.transactional_producer(ACCOUNTS.0, versions).await;
        while self.goes_on(&last, 1500).await {
            last = self.transact(&mut producer).await;
            if last.is_err() {
                producer = self.site.transactional_producer(ACCOUNTS.0, versions).await;
            }
        }
    }

    async fn transact(&self, producer: &mut Producer) -> Answer<()> {
        let commits = !self.site.one_in(3);
        let value = format!(
            "{}{}",
            self.site.serial(),
            if commits { "" } else { ABORTED }
        );

        let key = || self.site.pick(&["a", "b", "c", "d"]);
        let records = [format!("{}=", key()), format!("{}={value}", key())];
        let records = records.each_ref().map(String::as_str);
        let offset = self
            .site
            .send_in_transaction(producer, ACCOUNTS, &records)
            .await?;
        self.note(ACCOUNTS, offset, &records, Some(producer));
        self.site.pause(1500).await;
        self.site.end_transaction(producer, commits).await?;

        self.site.model(ACCOUNTS, |model| {
            (offset..offset + 2).for_each(|offset| model.note_outcome(offset, commits))
        });
        Ok(())
    }

    /// Writes an output for each input, and commits its position, with or without transactions.
    async fn process(&self) {
        let has_transactions = self.site.one_in(2);
        let mut last = Ok(());

        let begin = async || match has_transactions {
            true => Some(
                self.site
                    .transactional_producer(APPLICATION, Versions::NEWEST)
                    .await,
            ),
            false => None,
        };

        let mut producer = begin().await;
        until(async || {
            self.site
                .commit(APPLICATION, INPUT, self.position.get())
                .await
        })
        .await;

        while self.goes_on(&last, 1800).await {
            last = self
                .process_from(self.position.get(), producer.as_mut())
                .await
                .map(|next| self.position.set(next));

            if last.is_err() {
                producer = begin().await;
            }
        }
    }

    /// Returns the committed position.
    async fn process_from(&self, position: i64, producer: Option<&mut Producer>) -> Answer<i64> {
        let site = self.site;
        let input = self.site.read_from(INPUT, position).await?;
        site.model(INPUT, |model| model.note(&input));

        let values = input.entries.values().filter_map(Entry::value);
        let values: Vec<_> = values
            .map(|value| format!("{} from {value}", site.serial()))
            .collect();
        let records: Vec<_> = values.iter().map(String::as_str).collect();
        if records.is_empty() {
            return Ok(position);
        }

        site.model(OUTPUT, |model| {
            records.iter().for_each(|value| model.note_sent(value))
        });

        let Some(producer) = producer else {
            self.note(
                OUTPUT,
                site.send(OUTPUT, None, &records).await?,
                &records,
                None,
            );

            return site
                .commit(APPLICATION, INPUT, input.end)
                .await
                .map(|()| input.end);
        };

        let offset = site.send_in_transaction(producer, OUTPUT, &records).await?;
        self.note(OUTPUT, offset, &records, Some(producer));
        site.commit_in_transaction(producer, APPLICATION, INPUT, input.end)
            .await?;

        site.end_transaction(producer, true)
            .await
            .map(|()| input.end)
    }

    /// Deletes the input that has been processed, as Kafka Streams does, but never overtakes the mirror.
    async fn delete_processed(&self) {
        let site = self.site;
        while self.goes_on(&Ok(()), 3000).await {
            let (known_end, mirrored_end) =
                site.model(INPUT, |model| (model.known_end(), model.mirrored_end));
            let _ = site.commit(&bookmark(site), INPUT, known_end).await;
            let offset = self
                .position
                .get()
                .min(mirrored_end - i64::from(self.keeps_last_copy))
                - site.pick(&[0, 0, 1]);

            if offset > site.model(INPUT, |model| model.start_max()) {
                site.model(INPUT, |model| model.release(Reason::DeleteRecords, offset));
                let _ = site.delete_records(INPUT, offset).await;
            }
        }
    }
}

/// Checks that the application skips no input whose output is missing, and returns its offset.
pub(crate) async fn check(site: &Site<'_>) -> i64 {
    // A replaced coordinator still answers with old offsets, but cannot confirm a commit.
    until(async || site.commit(APPLICATION, OUTPUT, 0).await).await;

    let offset = site.offset(APPLICATION, INPUT).await.max(0);
    let start = site.check_log(INPUT).await.start;
    assert!(
        start <= offset,
        "the input starts at {start}, and the application at {offset}"
    );

    check_transactions(site, ACCOUNTS, &site.check_log(ACCOUNTS).await).await;

    let outputs = check_transactions(site, OUTPUT, &site.check_log(OUTPUT).await).await;
    let processed: BTreeSet<_> = outputs
        .iter()
        .map(|value| value.split_once(" from ").unwrap().1)
        .collect();
    for input in site.model(INPUT, |model| model.values_below(offset)) {
        assert!(
            processed.contains(input.as_str()),
            "5: the application is at {offset}, and {input} has no output"
        );
    }

    offset
}

/// Checks that all transactions end, and that a consumer with `read_committed` gets what their markers say. Returns
/// these values.
async fn check_transactions(site: &Site<'_>, partition: Partition, log: &Log) -> Vec<String> {
    let visible = site.read_committed(partition, log.end).await;
    assert!(
        !visible.iter().any(|value| value.ends_with(ABORTED)),
        "{partition:?} shows {visible:?}"
    );

    let mut outcomes = BTreeMap::new();
    let mut keys = BTreeSet::new();

    // The last markers may have arrived since the log was read.
    for (offset, entry) in site.check_log(partition).await.entries.iter().rev() {
        let Content::Data(key, value) = &entry.content else {
            outcomes.insert(entry.producer.0, entry.content == Content::Commit);
            continue;
        };

        // Compaction may have removed all but the last record of a key meanwhile.
        let is_committed =
            !entry.is_transactional || outcomes.get(&entry.producer.0) == Some(&true);
        if is_committed && keys.insert(key) && *offset < log.end {
            assert!(
                value.as_ref().is_none_or(|it| visible.contains(it)),
                "{partition:?} hides {entry:?} at {offset}"
            );
        }
    }

    visible
}
