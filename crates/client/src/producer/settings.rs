//! The properties of a producer.

use std::time::Duration;

use dohle_protocol::compression::Compression;

use crate::properties::{Properties, PropertyError};

/// Brokers remember so many batches of a producer, and would not recognize the repetition of an earlier one.
const IDEMPOTENT_IN_FLIGHT_MAX: usize = 5;
/// The size of the largest batch. Every topic accepts it, unless it was configured to take less.
const BATCH_BYTES_MAX: usize = 900_000;

const ROUND_ROBIN: &str = "org.apache.kafka.clients.producer.RoundRobinPartitioner";

/// Properties of the Java producer whose effect is missing.
pub(super) const IGNORED: [&str; 6] = [
    "retries",
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.zstd.level",
    "partitioner.availability.timeout.ms",
    "metric.reporters",
];

/// How a record finds its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Partitioner {
    /// By the hash of its key, and without one like `Sticky`.
    ByKey,
    /// One partition gets all records until its batch is full or sent.
    Sticky,
    /// Each record goes to the next partition.
    RoundRobin,
}

/// The settings of the Java producer that have an effect.
#[derive(Clone, Copy, Debug)]
pub(super) struct Settings {
    pub(super) acks: i16,
    pub(super) partitioner: Partitioner,
    pub(super) max_block: Duration,
    pub(super) metadata_max_age: Duration,
    pub(super) compression: Compression,
    pub(super) batch_bytes: usize,
    pub(super) delivery_timeout: Duration,
    pub(super) request_timeout: Duration,
    pub(super) is_idempotent: bool,
    pub(super) linger: Duration,
    pub(super) request_bytes: usize,
    pub(super) buffer_bytes: usize,
    pub(super) in_flight_max: usize,
    pub(super) transaction_timeout_ms: i32,
}

impl Settings {
    pub(super) fn of(properties: &Properties) -> Result<Self, PropertyError> {
        let invalid = PropertyError::value;
        let acks = match properties.get("acks").unwrap_or("all") {
            "all" | "-1" => -1,
            "0" => 0,
            "1" => 1,
            other => return Err(invalid("acks", other, "String must be one of: all, -1, 0, 1")),
        };
        let compression = match properties.get("compression.type").unwrap_or("none") {
            "none" => Compression::None,
            "gzip" => Compression::Gzip,
            "snappy" => Compression::Snappy,
            "lz4" => Compression::Lz4,
            "zstd" => Compression::Zstd,
            other => {
                return Err(invalid("compression.type", other, "String must be one of: none, gzip, snappy, lz4, zstd"));
            }
        };
        let partitioner = match properties.text("partitioner.class") {
            Some(ROUND_ROBIN) => Partitioner::RoundRobin,
            _ if properties.flag("partitioner.ignore.keys", false)? => Partitioner::Sticky,
            _ => Partitioner::ByKey,
        };
        if partitioner != Partitioner::RoundRobin {
            properties.refuse_classes(&["partitioner.class"])?;
        }
        properties.refuse_classes(&["interceptor.classes"])?;
        let is_idempotent = properties.flag("enable.idempotence", true)? && acks == -1;
        if let Some(id) = properties.get("transactional.id").filter(|_| !is_idempotent) {
            return Err(invalid("transactional.id", id, "transactions need acks=all and enable.idempotence=true"));
        }
        let in_flight = properties.number("max.in.flight.requests.per.connection", IDEMPOTENT_IN_FLIGHT_MAX)?.max(1);
        Ok(Self {
            acks,
            partitioner,
            max_block: properties.milliseconds("max.block.ms", 60_000)?,
            metadata_max_age: properties.milliseconds("metadata.max.age.ms", 300_000)?,
            compression,
            batch_bytes: properties.number("batch.size", 16_384usize)?.clamp(1, BATCH_BYTES_MAX),
            delivery_timeout: properties.milliseconds("delivery.timeout.ms", 120_000)?,
            request_timeout: properties.milliseconds("request.timeout.ms", 30_000)?,
            is_idempotent,
            linger: properties.milliseconds("linger.ms", 5)?,
            request_bytes: properties.number("max.request.size", 1 << 20)?,
            buffer_bytes: properties.number("buffer.memory", 32 << 20)?,
            in_flight_max: if is_idempotent { in_flight.min(IDEMPOTENT_IN_FLIGHT_MAX) } else { in_flight },
            transaction_timeout_ms: properties.number("transaction.timeout.ms", 60_000)?,
        })
    }
}
