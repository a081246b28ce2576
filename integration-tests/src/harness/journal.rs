//! What the clients of a load share with their plan: their reports, and whether they are to rest or to end.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::Result;
use serde::{Deserialize, Serialize};

use super::ledger::Ledger;
use super::record::{Claim, Moment};
use super::topic::Topic;

/// Whether a client sends or receives records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// It sends them, and is told that they are stored.
    Producer,
    /// It receives them.
    Consumer,
}

impl Role {
    /// The name in reports.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Producer => "producer",
            Self::Consumer => "consumer",
        }
    }
}

/// The times of a record that was acknowledged to its producer, or delivered to a consumer.
#[derive(Debug, Clone)]
pub struct Passage {
    /// The name of the producer, or of the consumer's group.
    pub client: String,
    /// Which of the two it is.
    pub role: Role,
    /// The record's topic.
    pub topic: &'static str,
    /// The record's partition.
    pub partition: i32,
    /// The record's offset, which is negative if the client does not know it.
    pub offset: i64,
    /// When it was sent.
    pub sent: Moment,
    /// When it was acknowledged or delivered.
    pub at: Moment,
}

impl Passage {
    /// The time from sending the record to its acknowledgement or delivery.
    #[must_use]
    pub fn latency(&self) -> Duration {
        self.at.since(self.sent)
    }
}

/// The content of the journal.
#[derive(Default)]
pub struct Reports {
    /// What is known about all records.
    pub ledger: Ledger,
    /// The passages since the plan has last taken them.
    pub passages: Vec<Passage>,
    /// The number of producers that rest, with all their records acknowledged.
    pub resting_count: usize,
    /// How often a consumer of librdkafka has lost partitions.
    pub revocation_count: usize,
    /// The violations that clients have found, and the errors that have reached an application.
    pub(super) failures: Vec<String>,
    /// How often the committed offsets of each watched group were fetched.
    pub(super) fetch_counts: BTreeMap<&'static str, usize>,
    /// No compacted partition has been sent more records.
    pub(super) sent_to_compacted: u64,
    pub(super) is_resting: bool,
    pub(super) is_over: bool,
}

impl Reports {
    /// Notes an acknowledgement.
    pub fn acknowledged(&mut self, topic: &Topic, claim: Claim, at: Moment) {
        self.pass(&claim.producer, Role::Producer, topic, &claim, at);
        self.ledger.acknowledge(topic, claim);
    }

    /// Notes a delivery to a member of a group.
    ///
    /// # Errors
    /// The group was done with the record.
    pub fn received(
        &mut self,
        group: &'static str,
        topic: &Topic,
        claim: Claim,
        at: Moment,
    ) -> Result<()> {
        self.pass(group, Role::Consumer, topic, &claim, at);
        self.ledger.group(group, topic).receive(claim)
    }

    fn pass(&mut self, client: &str, role: Role, topic: &Topic, claim: &Claim, at: Moment) {
        self.passages.extend(claim.sent.map(|sent| Passage {
            client: client.to_owned(),
            role,
            topic: topic.name,
            partition: claim.partition,
            offset: claim.offset,
            sent,
            at,
        }));
    }
}

/// All clones have the same content.
#[derive(Clone, Default)]
pub struct Journal(Arc<Mutex<Reports>>);

impl Journal {
    /// The reports so far. Clients wait while the lock is held.
    pub fn lock(&self) -> MutexGuard<'_, Reports> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Removes the passages so far, and returns them.
    #[must_use]
    pub fn take_passages(&self) -> Vec<Passage> {
        std::mem::take(&mut self.lock().passages)
    }

    /// Whether the clients are to end.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.lock().is_over
    }

    /// Whether the producers are to rest.
    pub(super) fn is_resting(&self) -> bool {
        let reports = self.lock();
        reports.is_resting && !reports.is_over
    }

    /// Notes the failure of a client, if this is one.
    pub(super) fn note(&self, client: &str, outcome: Result<()>) {
        if let Err(error) = outcome {
            self.lock().failures.push(format!("{client}: {error:#}"));
        }
    }
}
