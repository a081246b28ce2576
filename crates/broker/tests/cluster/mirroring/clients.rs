//! The clients of one generation. They stay with their cluster until it refuses them, or until they are told to end.

use dohle_protocol::ErrorCode;
use tokio::join;

use super::run::{APPLICATION, INPUT, LEDGER, OUTPUT, Phase, Run};
use crate::finding::Role;
use crate::site::records::Entry;
use crate::site::{Answer, Partition, Site, until};
use crate::transactional::{Producer, Versions};

/// How the values of a transaction end that is going to be aborted.
pub(super) const ABORTED: &str = "aborted";

/// A group whose offset keeps changing at the source, also after the stop.
pub(super) fn bookmark(generation: usize) -> String {
    format!("bookmark-{generation}")
}

pub(super) struct Clients<'a> {
    pub(super) run: &'a Run<'a>,
    pub(super) site: &'a Site<'a>,
    pub(super) generation: usize,
}

impl Clients<'_> {
    pub(super) async fn work(&self) {
        let progress = &self.run.progress[self.generation];
        let consume = async {
            join!(self.process(), self.delete_processed());
            progress.advance_to(Phase::ConsumersEnded);
        };
        join!(self.write_input(), self.write_ledger(), consume);
        progress.advance_to(Phase::Ended);
    }

    /// Pauses, and returns whether to go on. A broker may still refuse because it has not heard of the last stop.
    async fn goes_on<T>(&self, last: &Answer<T>, pause_max_ms: u64, end: Phase) -> bool {
        let progress = &self.run.progress[self.generation];
        tokio::select! {
            biased;
            () = progress.reaches(end) => false,
            () = self.run.pause(pause_max_ms) => {
                !matches!(last, Err(ErrorCode::PolicyViolation)) || progress.phase() < Phase::Stopping
            }
        }
    }

    fn note(&self, partition: Partition, offset: i64, records: &[&str]) {
        tracing::debug!(?partition, offset, ?records, "acknowledged");
        self.run.model(partition).note_acknowledged(self.generation, offset, records);
        self.run.count("acknowledged batches", 1);
    }

    async fn write_input(&self) {
        let (id, mut sequence, mut last) = (self.site.producer_id().await, 0, Ok(0));
        self.run.progress[self.generation].producer_id.set(id);
        while self.goes_on(&last, 1000, Phase::ProducersEnd).await {
            let values = [sequence, sequence + 1].map(|number| format!("{}-{number}", self.generation));
            let records = values.each_ref().map(String::as_str);
            last = self.site.send(INPUT, Some((id, sequence)), &records).await;
            if let Ok(offset) = last {
                self.note(INPUT, offset, &records);
                sequence += 2;
            }
        }
    }

    async fn write_ledger(&self) {
        let (versions, mut last) = (self.run.pick(&[Versions::NEWEST, Versions::LIBRDKAFKA]), Ok(()));
        let mut producer = self.site.transactional_producer(LEDGER.0, versions).await;
        while self.goes_on(&last, 1500, Phase::ProducersEnd).await {
            last = self.transact(&mut producer).await;
            if last.is_err() {
                producer = self.site.transactional_producer(LEDGER.0, versions).await;
            }
        }
    }

    async fn transact(&self, producer: &mut Producer) -> Answer<()> {
        let commits = !self.run.one_in(3);
        let value = format!("{}-{}{}", self.generation, self.site.now_ms(), if commits { "" } else { ABORTED });
        let key = || self.run.pick(&["a", "b", "c", "d"]);
        let records = [format!("{}=", key()), format!("{}={value}", key())];
        let records = records.each_ref().map(String::as_str);
        self.note(LEDGER, self.site.send_in_transaction(producer, LEDGER, &records).await?, &records);
        self.run.pause(1500).await;
        self.site.end_transaction(producer, commits).await
    }

    /// Writes an output for each input, and commits its position, with or without transactions.
    async fn process(&self) {
        let (has_transactions, mut last) = (self.run.one_in(2), Ok(()));
        let begin = async || match has_transactions {
            true => Some(self.site.transactional_producer(APPLICATION, Versions::NEWEST).await),
            false => None,
        };
        let (mut producer, position) = (begin().await, &self.run.progress[self.generation].position);
        until(async || self.site.commit(APPLICATION, INPUT, position.get()).await).await;
        while self.goes_on(&last, 1800, Phase::ConsumersEnd).await {
            last = self.process_from(position.get(), producer.as_mut()).await.map(|next| position.set(next));
            if last.is_err() {
                producer = begin().await;
            }
        }
    }

    /// Returns the committed position.
    async fn process_from(&self, position: i64, producer: Option<&mut Producer>) -> Answer<i64> {
        let (site, input) = (self.site, self.site.read_from(INPUT, position).await?);
        self.run.model(INPUT).note(site.index, &input, true);
        let values = input.entries.values().filter_map(Entry::value);
        let values: Vec<_> = values.map(|value| format!("{} from {value}", self.generation)).collect();
        let records: Vec<_> = values.iter().map(String::as_str).collect();
        if records.is_empty() {
            return Ok(position);
        }
        let Some(producer) = producer else {
            self.note(OUTPUT, site.send(OUTPUT, None, &records).await?, &records);
            return site.commit(APPLICATION, INPUT, input.end).await.map(|()| input.end);
        };
        self.note(OUTPUT, site.send_in_transaction(producer, OUTPUT, &records).await?, &records);
        let commit = site.ask(Role::TransactionCoordinator(APPLICATION), async |coordinator| {
            let commit = site.ask(Role::GroupCoordinator(APPLICATION), async |groups| {
                producer.commit_offset(coordinator, groups, APPLICATION, INPUT.0, INPUT.1, input.end).await
            });
            Ok(commit.await.map_err(ErrorCode::code))
        });
        commit.await?;
        site.end_transaction(producer, true).await.map(|()| input.end)
    }

    /// Deletes the input that the application has processed, as Kafka Streams does, but never overtakes the mirror.
    async fn delete_processed(&self) {
        while self.goes_on(&Ok(()), 3000, Phase::ConsumersEnd).await {
            let end = self.run.model(INPUT).known_end(self.generation);
            let _ = self.site.commit(&bookmark(self.generation), INPUT, end).await;
            if let Some(offset) = self.next_deletion() {
                self.run.count("DeleteRecords", u64::from(self.site.delete_records(INPUT, offset).await.is_ok()));
            }
        }
    }

    fn next_deletion(&self) -> Option<i64> {
        let (position, mut model) = (self.run.progress[self.generation].position.get(), self.run.model(INPUT));
        let generation = &mut model.generations[self.generation];
        let offset = position.min(generation.mirrored_end) - self.run.pick(&[0, 0, 1]);
        (offset > generation.deletable_end).then(|| {
            generation.deletable_end = offset;
            offset
        })
    }
}
