//! The properties of a producer.

use std::time::Duration;

use dohle_protocol::compression::Compression;

use crate::properties::{Properties, PropertyError};

/// Brokers remember so many batches of a producer, and would not recognize the repetition of an earlier one.
const IDEMPOTENT_IN_FLIGHT_MAX: usize = 5;
/// The size of the largest batch. Every topic accepts it, unless it was configured to take less.
const BATCH_BYTES_MAX: usize = 900_000;

/// The settings of the Java producer that have an effect.
#[derive(Clone, Copy, Debug)]
pub(super) struct Settings {
    pub(super) acks: i16,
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
        properties.refuse_classes(&["partitioner.class", "interceptor.classes"])?;
        let is_idempotent = acks == -1 && properties.get("enable.idempotence") != Some("false");
        if let Some(id) = properties.get("transactional.id").filter(|_| !is_idempotent) {
            return Err(invalid("transactional.id", id, "transactions need acks=all and enable.idempotence=true"));
        }
        let in_flight = properties.number("max.in.flight.requests.per.connection", IDEMPOTENT_IN_FLIGHT_MAX)?.max(1);
        Ok(Self {
            acks,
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
