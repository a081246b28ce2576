//! The properties of a producer.

use std::time::Duration;

use dohle_protocol::ErrorCode;
use dohle_protocol::compression::Compression;
use dohle_protocol::record_batch::BatchHeader;

use crate::errors::ClientError;
use crate::properties::{Properties, PropertyError};

/// The number of a producer's batches that brokers remember. They would not recognize the repetition of an earlier one.
const IDEMPOTENT_IN_FLIGHT_MAX: usize = 5;
/// The size of the largest batch. Every topic accepts it, unless it was configured to take less.
const BATCH_BYTES_MAX: usize = 900_000;

/// The default of `delivery.timeout.ms`.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(120);

const IN_FLIGHT: &str = "max.in.flight.requests.per.connection";
const ROUND_ROBIN: &str = "org.apache.kafka.clients.producer.RoundRobinPartitioner";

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
    /// The level of compression. `None` for the default of the codec.
    pub(super) compression_level: Option<i32>,
    pub(super) batch_bytes: usize,
    pub(super) retries: u32,
    pub(super) backoff: Duration,
    pub(super) backoff_max: Duration,
    pub(super) idle_max: Duration,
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
    /// Reads the properties. `report` receives a line if one is changed to fit the others.
    pub(super) fn of(properties: &Properties, report: fn(&str)) -> Result<Self, PropertyError> {
        let invalid = PropertyError::value;
        let acks = match properties.get("acks").unwrap_or("all") {
            "all" | "-1" => -1,
            "0" => 0,
            "1" => 1,
            other => {
                return Err(invalid(
                    "acks",
                    other,
                    "String must be one of: all, -1, 0, 1",
                ));
            }
        };

        let compression = match properties.get("compression.type").unwrap_or("none") {
            "none" => Compression::None,
            "gzip" => Compression::Gzip,
            "snappy" => Compression::Snappy,
            "lz4" => Compression::Lz4,
            "zstd" => Compression::Zstd,
            other => {
                return Err(invalid(
                    "compression.type",
                    other,
                    "String must be one of: none, gzip, snappy, lz4, zstd",
                ));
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

        let retries = properties.number("retries", u32::MAX)?;
        let is_idempotent = is_idempotent(properties, acks, retries)?;
        let mut in_flight_max = properties.number_from(IN_FLIGHT, 1, 5)?.unsigned_abs() as usize;
        if is_idempotent && in_flight_max > IDEMPOTENT_IN_FLIGHT_MAX {
            in_flight_max = IDEMPOTENT_IN_FLIGHT_MAX;
            report(&format!(
                "{IN_FLIGHT} is lowered to {in_flight_max}, because the producer is idempotent"
            ));
        }

        let linger = properties.milliseconds("linger.ms", 5)?;
        let request_timeout = properties.milliseconds("request.timeout.ms", 30_000)?;
        let delivery_timeout = match properties.get("delivery.timeout.ms") {
            Some(_) => properties.milliseconds("delivery.timeout.ms", 0)?,
            None => DELIVERY_TIMEOUT.max(linger + request_timeout),
        };

        let request_bytes: usize = properties.number("max.request.size", 1 << 20)?;
        let batch_bytes_max = request_bytes
            .saturating_sub(BatchHeader::SIZE_BYTES)
            .clamp(1, BATCH_BYTES_MAX);

        Ok(Self {
            acks,
            partitioner,
            max_block: properties.milliseconds("max.block.ms", 60_000)?,
            metadata_max_age: properties.milliseconds("metadata.max.age.ms", 300_000)?,
            compression,
            compression_level: compression_level(properties, compression)?,
            batch_bytes: properties
                .number("batch.size", 16_384usize)?
                .clamp(1, batch_bytes_max),
            retries,
            backoff: properties.milliseconds("retry.backoff.ms", 100)?,
            backoff_max: properties.milliseconds("retry.backoff.max.ms", 1000)?,
            // A negative value turns the limit off.
            idle_max: u64::try_from(properties.number("connections.max.idle.ms", 540_000i64)?)
                .map_or(Duration::MAX, Duration::from_millis),
            delivery_timeout,
            request_timeout,
            is_idempotent,
            // A batch must have time for its attempts.
            linger: if linger < delivery_timeout {
                linger
            } else {
                delivery_timeout / 2
            },
            request_bytes,
            buffer_bytes: properties.number("buffer.memory", 32 << 20)?,
            in_flight_max,
            transaction_timeout_ms: properties.number("transaction.timeout.ms", 60_000)?,
        })
    }

    /// Refuses a record that exceeds `max.request.size` or `buffer.memory`, with the words of the Java producer.
    pub(super) fn check_size(&self, size_bytes: usize) -> Result<(), ClientError> {
        let limit = if size_bytes > self.request_bytes {
            format!(
                "{}, which is the value of the max.request.size",
                self.request_bytes
            )
        } else if size_bytes > self.buffer_bytes {
            "the total memory buffer you have configured with the buffer.memory".to_owned()
        } else {
            return Ok(());
        };

        let text = format!(
            "The message is {size_bytes} bytes when serialized which is larger than {limit} configuration."
        );
        Err(ClientError::refused(
            ErrorCode::MessageTooLarge.code(),
            Some(&text),
        ))
    }
}

/// As in Java, other properties turn idempotence off, unless it was asked for: then the producer would write duplicates
/// unnoticed.
fn is_idempotent(properties: &Properties, acks: i16, retries: u32) -> Result<bool, PropertyError> {
    let is_wanted = properties.flag("enable.idempotence", true)?;

    let obstacle = match (acks, retries) {
        (_, 0) => Some("Must set retries to non-zero when using the idempotent producer."),
        (0.., _) => Some(
            "Must set acks to all in order to use the idempotent producer. Otherwise we cannot guarantee idempotence.",
        ),
        _ => None,
    };

    if let Some(obstacle) = obstacle
        && is_wanted
        && properties.get("enable.idempotence").is_some()
    {
        return Err(PropertyError::Conflict(obstacle));
    }

    let is_idempotent = is_wanted && obstacle.is_none();
    if !is_idempotent && properties.get("transactional.id").is_some() {
        return Err(PropertyError::Conflict(
            "Cannot set a transactional.id without also enabling idempotence.",
        ));
    }

    Ok(is_idempotent)
}

/// The level for the codec in use. The levels of the others are checked, too.
fn compression_level(
    properties: &Properties,
    compression: Compression,
) -> Result<Option<i32>, PropertyError> {
    let mut chosen = None;
    for (codec, name, levels, default) in [
        (Compression::Gzip, "compression.gzip.level", 1..=9, -1),
        (Compression::Lz4, "compression.lz4.level", 1..=17, 9),
        (
            Compression::Zstd,
            "compression.zstd.level",
            -131_072..=22,
            3,
        ),
    ] {
        let level = properties.number(name, default)?;
        if level != default && !levels.contains(&level) {
            let reason = format!(
                "Value must be between {} and {}",
                levels.start(),
                levels.end()
            );
            return Err(PropertyError::value(name, &level.to_string(), &reason));
        }

        if codec == compression && level != default {
            chosen = Some(level);
        }
    }

    Ok(chosen)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ProducerRecord;

    fn settings(lines: &str) -> Result<Settings, PropertyError> {
        Settings::of(&Properties::from_file(lines.as_bytes()).unwrap(), |_| {})
    }

    #[test]
    fn idempotence_gives_way_unless_it_was_asked_for() {
        for obstacle in ["acks=1", "retries=0"] {
            assert!(!settings(obstacle).unwrap().is_idempotent);

            for wish in ["enable.idempotence=true", "transactional.id=t"] {
                assert!(
                    matches!(
                        settings(&format!("{obstacle}\n{wish}")),
                        Err(PropertyError::Conflict(_))
                    ),
                    "{wish}"
                );
            }
        }
    }

    #[test]
    fn level_is_that_of_the_codec_in_use() {
        let levels = "compression.gzip.level=1\ncompression.zstd.level=19";
        let level = |codec: &str| {
            settings(&format!("{levels}\ncompression.type={codec}"))
                .unwrap()
                .compression_level
        };
        assert_eq!(
            ["gzip", "zstd", "lz4"].map(level),
            [Some(1), Some(19), None]
        );
        assert!(
            settings("compression.gzip.level=10")
                .unwrap_err()
                .to_string()
                .ends_with("between 1 and 9")
        );
    }

    #[test]
    fn record_is_measured_as_in_java() {
        let record = ProducerRecord {
            value: Some(vec![0; 200].into()),
            ..Default::default()
        };
        let check = |limit: usize| {
            settings(&format!("max.request.size={limit}"))
                .unwrap()
                .check_size(record.serialized_bytes())
        };
        assert!(check(286).is_ok());
        assert!(
            check(285)
                .unwrap_err()
                .message()
                .starts_with("The message is 286 bytes when serialized")
        );
    }
}
