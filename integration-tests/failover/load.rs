//! The load on a cluster: a producer and a consumer from each client library.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use dohle_integration_tests::interrupt::wait_for;

use crate::java::Java;
use crate::journal::{Journal, Library};
use crate::librdkafka::Librdkafka;

/// Longer than any client tries to send a record with default settings.
const REST_MAX: Duration = Duration::from_secs(310);

/// The topic under load.
#[derive(Debug, Clone)]
pub(crate) struct Target {
    /// The addresses of the brokers.
    pub(crate) bootstrap: String,
    pub(crate) topic: String,
    pub(crate) partitions: u32,
    /// How many records each producer sends to each partition in a second.
    pub(crate) rate: u32,
}

impl Target {
    /// The group in which a library's consumer reads.
    pub(crate) fn group(&self, library: Library) -> String {
        format!("readers-{}", library.name())
    }

    /// The records that each producer sends in a second.
    pub(crate) fn records_per_second(&self) -> u32 {
        self.rate * self.partitions
    }

    /// The time between two records of a producer.
    pub(crate) fn interval(&self) -> Duration {
        Duration::from_secs(1) / self.records_per_second()
    }
}

/// The running clients.
pub(crate) struct Load {
    pub(crate) journal: Arc<Journal>,
    /// The libraries that read in a group.
    pub(crate) libraries: Vec<Library>,
    /// The number of producers.
    pub(crate) producers: usize,
    librdkafka: Librdkafka,
    java: Option<Java>,
}

impl Load {
    /// Starts all clients, or only those of librdkafka. `with_transactions` adds a producer of the Java client that
    /// sends its records in transactions. The Java client's log is written into `folder`.
    ///
    /// # Errors
    /// A client cannot be prepared or started.
    pub(crate) fn start(
        target: &Target,
        with_java: bool,
        with_transactions: bool,
        folder: &Path,
    ) -> Result<Self> {
        let journal = Arc::default();
        let log = folder.join("java-client.log");
        let java = with_java
            .then(|| Java::start(target, with_transactions, &journal, &log))
            .transpose()?;

        let librdkafka = Librdkafka::start(target, &journal)?;
        let libraries = if with_java {
            vec![Library::Librdkafka, Library::Java]
        } else {
            vec![Library::Librdkafka]
        };
        let producers = libraries.len() + usize::from(with_java && with_transactions);

        Ok(Self {
            journal,
            libraries,
            producers,
            librdkafka,
            java,
        })
    }

    /// Stops the producers, and waits until all their records are acknowledged or have failed.
    ///
    /// # Errors
    /// This takes longer than the clients' own timeouts.
    pub(crate) fn rest(&mut self) -> Result<()> {
        self.tell(true)?;
        wait_for("the acknowledgement of all records", REST_MAX, || {
            Ok((self.journal.lock().resting.len() == self.producers).then_some(()))
        })
    }

    /// Lets the producers continue after a [`rest`](Self::rest).
    ///
    /// # Errors
    /// A client has ended.
    pub(crate) fn go_on(&mut self) -> Result<()> {
        self.tell(false)
    }

    fn tell(&mut self, rest: bool) -> Result<()> {
        self.librdkafka.rest(rest);
        self.java.as_mut().map_or(Ok(()), |java| java.rest(rest))
    }
}
