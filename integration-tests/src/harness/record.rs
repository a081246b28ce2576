//! The records of a load.
//!
//! A value is `NUMBER PRODUCER SENT FILLING`. The numbers of a producer rise within each partition. Kafka's
//! `VerifiableProducer` writes only the number.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result};
use rdkafka::Message;

/// Microseconds since 1970, by the clock of the machine, so the times of all programs can be compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(pub i64);

impl Moment {
    /// The present time.
    #[must_use]
    pub fn now() -> Self {
        let since_1970 = UNIX_EPOCH.elapsed().unwrap_or_default();
        Self(i64::try_from(since_1970.as_micros()).unwrap_or(i64::MAX))
    }

    /// The time since `earlier`, or zero if that is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_micros(u64::try_from(self.0 - earlier.0).unwrap_or(0))
    }

    /// Milliseconds since 1970, as in the timestamp of a record.
    #[must_use]
    pub fn timestamp_ms(self) -> i64 {
        self.0 / 1000
    }
}

/// The value of a record that is sent now. It has at least `size_bytes`.
#[must_use]
pub fn value(number: u64, producer: &str, size_bytes: usize) -> String {
    let words = format!("{number} {producer} {} ", Moment::now().0);
    format!("{words:x<size_bytes$}")
}

/// What a client says about a record that it has sent or received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// The record's partition.
    pub partition: i32,
    /// The offset, which is negative if the client does not know it. librdkafka does not if it has lost the answer to
    /// a batch, and got that to the next one.
    pub offset: i64,
    /// The name of its producer, which may be empty.
    pub producer: String,
    /// Its number among the producer's records.
    pub number: u64,
    /// When it was sent, if its value says so.
    pub sent: Option<Moment>,
    /// The CRC of the whole value.
    pub checksum: u32,
}

impl Claim {
    /// Reads a value.
    ///
    /// # Errors
    /// It is not that of a load.
    pub fn parse(partition: i32, offset: i64, value: &str) -> Result<Self> {
        let mut words = value.split(' ');
        let number = words.next().and_then(|word| word.parse().ok());
        let number = number.with_context(|| {
            format!("unknown record at offset {offset} of partition {partition}: {value:.40}")
        })?;

        Ok(Self {
            partition,
            offset,
            number,
            producer: words.next().unwrap_or_default().to_owned(),
            sent: words.next().and_then(|word| word.parse().ok()).map(Moment),
            checksum: crc32c::crc32c(value.as_bytes()),
        })
    }

    /// Reads a record that librdkafka has sent or received.
    ///
    /// # Errors
    /// It is not that of a load.
    pub fn of(message: &impl Message) -> Result<Self> {
        let value = String::from_utf8_lossy(message.payload().unwrap_or_default());
        Self::parse(message.partition(), message.offset(), &value)
    }
}
