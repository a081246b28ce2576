//! Collects the reports of all clients.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use crate::moment::Moment;

/// A client library, or a way to use one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Library {
    /// librdkafka, through the crate `rdkafka`.
    Librdkafka,
    /// Apache Kafka's Java client.
    Java,
    /// The Java client, with a producer that sends its records in transactions.
    Transactional,
}

impl Library {
    const ALL: [Self; 3] = [Self::Librdkafka, Self::Java, Self::Transactional];

    /// The library with this name.
    ///
    /// # Errors
    /// There is none.
    pub(crate) fn named(name: &str) -> Result<Self> {
        let found = Self::ALL.into_iter().find(|library| library.name() == name);
        found.with_context(|| format!("unknown client: {name:?}"))
    }

    /// The name in reports and in the values of records.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Librdkafka => "librdkafka",
            Self::Java => "java",
            Self::Transactional => "transactional",
        }
    }
}

/// Whether a client sends or receives records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    /// Sends them, and is told that they are stored.
    Producer,
    /// Receives them.
    Consumer,
}

impl Role {
    /// The name in reports.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Producer => "producer",
            Self::Consumer => "consumer",
        }
    }
}

/// A record with its place in the topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Placed {
    pub(crate) partition: i32,
    pub(crate) offset: i64,
    /// The sender.
    pub(crate) from: Library,
    /// Counts the sender's records to this partition, from zero.
    pub(crate) number: u64,
    pub(crate) sent: Moment,
}

impl Placed {
    /// Reads a record's value: the sender, the number, and the time of sending.
    ///
    /// # Errors
    /// The value is not one of a load.
    pub(crate) fn parse(partition: i32, offset: i64, value: &str) -> Result<Self> {
        let read = || {
            let mut words = value.split(' ');
            let from = Library::named(words.next()?).ok()?;
            let number = words.next()?.parse().ok()?;
            let sent = Moment(words.next()?.parse().ok()?);

            Some(Self {
                partition,
                offset,
                from,
                number,
                sent,
            })
        };

        read().with_context(|| {
            format!("unknown record at offset {offset} of partition {partition}: {value:?}")
        })
    }
}

/// A record that was acknowledged to its producer, or delivered to a consumer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Passage {
    /// The client that reports it.
    pub(crate) library: Library,
    pub(crate) role: Role,
    pub(crate) record: Placed,
    pub(crate) at: Moment,
}

/// The reports since the last [`take`](Journal::take).
#[derive(Debug, Default)]
pub(crate) struct Reports {
    pub(crate) passages: Vec<Passage>,
    /// Errors that reached an application.
    pub(crate) errors: Vec<String>,
    /// Producers that have stopped, with all their records acknowledged.
    pub(crate) resting: BTreeSet<Library>,
}

/// Shared by all clients.
#[derive(Debug, Default)]
pub(crate) struct Journal(Mutex<Reports>);

impl Journal {
    /// The reports so far. Clients wait while the lock is held.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Reports> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn passed(&self, library: Library, role: Role, record: Placed, at: Moment) {
        self.lock().passages.push(Passage {
            library,
            role,
            record,
            at,
        });
    }

    pub(crate) fn failed(&self, library: Library, error: &str) {
        self.lock()
            .errors
            .push(format!("{}: {error}", library.name()));
    }

    pub(crate) fn resting(&self, library: Library) {
        self.lock().resting.insert(library);
    }

    /// Removes and returns all reports.
    pub(crate) fn take(&self) -> Reports {
        std::mem::take(&mut *self.lock())
    }
}
