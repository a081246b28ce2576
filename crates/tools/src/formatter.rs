//! Writes records as Kafka's console consumer does.

use std::io::{self, Write};

use bytes::Bytes;
use dohle_client::{ConsumerRecord, Properties};
use dohle_protocol::{DecodeError, Reader};
use dohle_record_formats::internal::{CoordinatorLog, Embedded};

use crate::java;
use crate::tool::Failure;
use crate::tool_properties::{is_set, warn_of_unknown};

const CLASSES: &str = "org.apache.kafka.common.serialization.";
const FORMATTERS: &str = "org.apache.kafka.tools.consumer.";
/// The properties of `DefaultMessageFormatter`. The other formatters have none.
const PROPERTIES: [&str; 15] = [
    "print.timestamp",
    "print.partition",
    "print.offset",
    "print.delivery",
    "print.epoch",
    "print.headers",
    "print.key",
    "print.value",
    "key.separator",
    "line.separator",
    "headers.separator",
    "null.literal",
    "key.deserializer",
    "value.deserializer",
    "headers.deserializer",
];

/// One of the formatters that come with Kafka.
#[derive(Debug)]
pub(crate) enum Formatter {
    Default(DefaultFormatter),
    NoOp,
    /// Writes the records of these types in a coordinator's log as JSON, and leaves out the others.
    Coordinator {
        log: CoordinatorLog,
        kinds: &'static [i16],
    },
}

impl Formatter {
    /// The formatter with the name of this Java class, or the default one.
    pub(crate) fn named(class: Option<&str>, properties: &Properties) -> Result<Self, Failure> {
        let formatter = match class.map_or(Some("DefaultMessageFormatter"), |class| {
            class.strip_prefix(FORMATTERS)
        }) {
            // The second one also logs each record, at a level that Kafka's tools do not show.
            Some("DefaultMessageFormatter" | "LoggingMessageFormatter") => {
                Self::Default(DefaultFormatter::of(properties)?)
            }
            Some("NoOpMessageFormatter") => Self::NoOp,
            Some("OffsetsMessageFormatter") => Self::Coordinator {
                log: CoordinatorLog::Group,
                kinds: &[0, 1],
            },
            Some("GroupMetadataMessageFormatter") => Self::Coordinator {
                log: CoordinatorLog::Group,
                kinds: &[2],
            },
            Some("TransactionLogMessageFormatter") => Self::Coordinator {
                log: CoordinatorLog::Transaction,
                kinds: &[0],
            },
            Some("ShareGroupMessageFormatter") => Self::Coordinator {
                log: CoordinatorLog::Group,
                kinds: &[10, 11, 12, 13, 14, 15],
            },
            Some("group.share.ShareGroupStateMessageFormatter") => Self::Coordinator {
                log: CoordinatorLog::Share,
                kinds: &[0, 1],
            },
            _ => {
                return Err(Failure::text(format!(
                    "--formatter {}: Java classes cannot be loaded. DefaultMessageFormatter, LoggingMessageFormatter, \
                     NoOpMessageFormatter, OffsetsMessageFormatter, GroupMetadataMessageFormatter, ShareGroupMessageFormatter, \
                     group.share.ShareGroupStateMessageFormatter and TransactionLogMessageFormatter of {} are built in",
                    class.unwrap_or_default(),
                    FORMATTERS.trim_end_matches('.')
                )));
            }
        };

        warn_of_unknown(
            properties,
            if matches!(formatter, Self::Default(_)) {
                &PROPERTIES
            } else {
                &[]
            },
            "formatter",
        );

        Ok(formatter)
    }

    /// Appends the text of a record, or nothing if its bytes are not of the expected kind. Only the records of share
    /// groups have a `delivery_count`.
    pub(crate) fn write(
        &self,
        record: &ConsumerRecord,
        delivery_count: Option<i16>,
        text: &mut Vec<u8>,
    ) -> io::Result<()> {
        match self {
            Self::Default(formatter) => formatter.write(record, delivery_count, text),
            Self::NoOp => Ok(()),
            Self::Coordinator { log, kinds } => match coordinator_json(*log, kinds, record) {
                Ok(json) => text.write_all(json.as_bytes()),
                Err(error) => Err(io::Error::other(format!(
                    "Could not read record at offset {} due to: {error}",
                    record.offset
                ))),
            },
        }
    }
}

/// The JSON of a value as the tools of Kafka 4.4 print it.
pub(crate) fn in_kafkas_form(log: CoordinatorLog, json: String) -> String {
    if log != CoordinatorLog::Transaction {
        return json;
    }

    // Kafka's formatters skip this field, which is newer than they are. It is the last one.
    let known = json.rsplit_once(r#","lastProducerEpoch":"#);
    let without_newer_field = known.map(|(known, _)| format!("{known}}}"));
    with_status_name(log, without_newer_field.unwrap_or(json))
}

/// Replaces the number of a transaction's status by its name in the JSON of a value. An unknown number becomes a
/// string.
fn with_status_name(log: CoordinatorLog, json: String) -> String {
    // No string precedes this field, so its first occurrence is the real one.
    const FIELD: &str = r#""transactionStatus":"#;

    const NAMES: [&str; 8] = [
        "Empty",
        "Ongoing",
        "PrepareCommit",
        "PrepareAbort",
        "CompleteCommit",
        "CompleteAbort",
        "Dead",
        "PrepareEpochFence",
    ];

    if log != CoordinatorLog::Transaction {
        return json;
    }

    let named = || {
        let (before, rest) = json.split_once(FIELD)?;
        let (number, after) = rest.split_once(',')?;
        let name = number
            .parse()
            .ok()
            .and_then(|status: usize| NAMES.get(status).copied())
            .unwrap_or(number);
        Some(format!(r#"{before}{FIELD}"{name}",{after}"#))
    };

    named().unwrap_or(json)
}

/// The JSON of a record; empty for a record of another type. As in Kafka, no line feed follows.
fn coordinator_json(
    log: CoordinatorLog,
    kinds: &[i16],
    record: &ConsumerRecord,
) -> Result<String, DecodeError> {
    let Some(mut key) = record.key.as_ref().map(Reader::new) else {
        return Ok(String::new());
    };

    let kind = key.int16()?;
    if !kinds.contains(&kind) {
        return Ok(String::new());
    }

    let Some(record_type) = log.record_type(kind) else {
        return Ok(String::new());
    };

    let value = match &record.value {
        Some(value) => {
            let (version, data) = record_type.value_json(value, Embedded::Base64)?;
            format!(
                r#"{{"version":{version},"data":{}}}"#,
                in_kafkas_form(log, data)
            )
        }
        None => "null".to_owned(),
    };

    Ok(format!(
        r#"{{"key":{{"type":{kind},"data":{}}},"value":{value}}}"#,
        record_type.key_json(&mut key)?
    ))
}

/// How the bytes of a key, value or header become text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deserializer {
    /// As they are.
    Text,
    Boolean,
    Short,
    Integer,
    Long,
    Float,
    Double,
    Uuid,
}

impl Deserializer {
    fn named(class: &str) -> Result<Self, Failure> {
        Ok(match class.strip_prefix(CLASSES) {
            Some("StringDeserializer" | "ByteArrayDeserializer") => Self::Text,
            Some("BooleanDeserializer") => Self::Boolean,
            Some("ShortDeserializer") => Self::Short,
            Some("IntegerDeserializer") => Self::Integer,
            Some("LongDeserializer") => Self::Long,
            Some("FloatDeserializer") => Self::Float,
            Some("DoubleDeserializer") => Self::Double,
            Some("UUIDDeserializer") => Self::Uuid,
            _ => {
                return Err(Failure::text(format!(
                    "{class}: Java classes cannot be loaded. Without it, the bytes are written as they are"
                )));
            }
        })
    }

    /// Returns the text, or why the bytes are no such value.
    fn text(self, bytes: &[u8]) -> io::Result<Vec<u8>> {
        let invalid = |reason: String| io::Error::new(io::ErrorKind::InvalidData, reason);
        let wrong = |class: &str, size: usize| {
            invalid(format!(
                "Size of data received by {class}Deserializer is not {size}"
            ))
        };

        fn sized<const SIZE: usize>(bytes: &[u8]) -> Option<[u8; SIZE]> {
            bytes.try_into().ok()
        }

        let text = match self {
            Self::Text => return Ok(bytes.to_vec()),
            Self::Boolean => {
                (sized::<1>(bytes).ok_or_else(|| wrong("Boolean", 1))?[0] != 0).to_string()
            }
            Self::Short => {
                i16::from_be_bytes(sized(bytes).ok_or_else(|| wrong("Short", 2))?).to_string()
            }
            Self::Integer => {
                i32::from_be_bytes(sized(bytes).ok_or_else(|| wrong("Integer", 4))?).to_string()
            }
            Self::Long => {
                i64::from_be_bytes(sized(bytes).ok_or_else(|| wrong("Long", 8))?).to_string()
            }
            Self::Float => java::float(f32::from_be_bytes(
                sized(bytes).ok_or_else(|| wrong("", 4))?,
            )),
            Self::Double => java::double(f64::from_be_bytes(
                sized(bytes).ok_or_else(|| wrong("", 8))?,
            )),
            Self::Uuid => {
                let text = String::from_utf8_lossy(bytes).to_ascii_lowercase();
                let is_digit = |(at, letter): (usize, char)| match at {
                    8 | 13 | 18 | 23 => letter == '-',
                    _ => letter.is_ascii_hexdigit(),
                };
                if text.len() != 36 || !text.char_indices().all(is_digit) {
                    return Err(invalid("Error parsing data into UUID".to_owned()));
                }

                text
            }
        };

        Ok(text.into_bytes())
    }
}

/// Which parts of a record are written, and how. The defaults are those of Kafka's `DefaultMessageFormatter`.
#[derive(Debug)]
pub(crate) struct DefaultFormatter {
    timestamp: bool,
    partition: bool,
    offset: bool,
    delivery: bool,
    epoch: bool,
    headers: bool,
    key: bool,
    value: bool,
    key_separator: String,
    line_separator: String,
    headers_separator: String,
    null_literal: String,
    key_deserializer: Deserializer,
    value_deserializer: Deserializer,
    headers_deserializer: Deserializer,
}

impl DefaultFormatter {
    fn of(properties: &Properties) -> Result<Self, Failure> {
        let is_set = |name, default| is_set(properties, name, default);
        let text = |name, default: &str| properties.get(name).unwrap_or(default).to_owned();
        let deserializer = |name| {
            properties
                .get(name)
                .map_or(Ok(Deserializer::Text), Deserializer::named)
        };

        Ok(Self {
            timestamp: is_set("print.timestamp", false),
            partition: is_set("print.partition", false),
            offset: is_set("print.offset", false),
            delivery: is_set("print.delivery", false),
            epoch: is_set("print.epoch", false),
            headers: is_set("print.headers", false),
            key: is_set("print.key", false),
            value: is_set("print.value", true),
            key_separator: text("key.separator", "\t"),
            line_separator: text("line.separator", "\n"),
            headers_separator: text("headers.separator", ","),
            null_literal: text("null.literal", "null"),
            key_deserializer: deserializer("key.deserializer")?,
            value_deserializer: deserializer("value.deserializer")?,
            headers_deserializer: deserializer("headers.deserializer")?,
        })
    }

    fn bytes(&self, bytes: Option<&Bytes>, deserializer: Deserializer) -> io::Result<Vec<u8>> {
        let bytes = bytes.map_or(self.null_literal.as_bytes(), |bytes| bytes);
        deserializer.text(bytes)
    }

    fn write(
        &self,
        record: &ConsumerRecord,
        delivery_count: Option<i16>,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let mut parts: Vec<Vec<u8>> = Vec::new();

        if self.timestamp {
            let kind = if record.is_log_append_time {
                "LogAppendTime"
            } else {
                "CreateTime"
            };

            let has_time = record.timestamp_ms >= 0 || record.is_log_append_time;
            let text = if has_time {
                format!("{kind}:{}", record.timestamp_ms)
            } else {
                format!("{kind}:-1")
            };
            parts.push(text.into_bytes());
        }

        if self.partition {
            parts.push(format!("Partition:{}", record.partition.1).into_bytes());
        }

        if self.offset {
            parts.push(format!("Offset:{}", record.offset).into_bytes());
        }

        if self.delivery {
            let count =
                delivery_count.map_or_else(|| "NOT_PRESENT".to_owned(), |count| count.to_string());
            parts.push(format!("Delivery:{count}").into_bytes());
        }

        // Kafka's tools do not pass it to their formatter.
        if self.epoch {
            parts.push(b"Epoch:NOT_PRESENT".to_vec());
        }

        if self.headers {
            parts.push(self.headers(record)?);
        }

        if self.key {
            parts.push(self.bytes(record.key.as_ref(), self.key_deserializer)?);
        }

        if self.value {
            parts.push(self.bytes(record.value.as_ref(), self.value_deserializer)?);
        }

        if !parts.is_empty() {
            out.write_all(&parts.join(self.key_separator.as_bytes()))?;
            out.write_all(self.line_separator.as_bytes())?;
        }

        Ok(())
    }

    fn headers(&self, record: &ConsumerRecord) -> io::Result<Vec<u8>> {
        if record.headers.is_empty() {
            return Ok(b"NO_HEADERS".to_vec());
        }

        let header = |(name, value): &(String, Option<Bytes>)| {
            let value = self.bytes(value.as_ref(), self.headers_deserializer)?;
            Ok([name.as_bytes(), b":", &value].concat())
        };
        let headers: Vec<_> = record
            .headers
            .iter()
            .map(header)
            .collect::<io::Result<_>>()?;
        Ok(headers.join(self.headers_separator.as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record() -> ConsumerRecord {
        ConsumerRecord {
            partition: ("t".to_owned(), 2),
            offset: 5,
            leader_epoch: None,
            timestamp_ms: 7,
            is_log_append_time: false,
            key: Some(Bytes::from_static(&[0, 0, 0, 9])),
            value: None,
            headers: vec![("h".to_owned(), Some("v".into())), ("i".to_owned(), None)],
        }
    }

    fn written(settings: &str) -> String {
        let mut properties = Properties::default();
        for setting in settings.split(' ').filter(|setting| !setting.is_empty()) {
            let (name, value) = setting.split_once('=').unwrap();
            properties.set(name, value);
        }

        let mut out = Vec::new();
        DefaultFormatter::of(&properties)
            .unwrap()
            .write(&record(), None, &mut out)
            .unwrap();

        String::from_utf8(out).unwrap()
    }

    #[test]
    fn formatter_of_share_groups_writes_their_records_only() {
        let class = format!("{FORMATTERS}ShareGroupMessageFormatter");
        let formatter = Formatter::named(Some(&class), &Properties::default()).unwrap();
        let text = |key: &'static [u8]| {
            let mut text = Vec::new();
            formatter
                .write(
                    &ConsumerRecord {
                        key: Some(key.into()),
                        ..record()
                    },
                    None,
                    &mut text,
                )
                .unwrap();

            String::from_utf8(text).unwrap()
        };

        assert_eq!(
            text(b"\0\x0b\0\x01g"),
            r#"{"key":{"type":11,"data":{"groupId":"g"}},"value":null}"#
        );
        assert_eq!(text(b"\0\x02\0\x01g"), "");
    }

    #[test]
    fn parts_are_separated_like_in_kafka() {
        assert_eq!(written(""), "null\n");

        let all = "print.timestamp=true print.partition=true print.offset=true print.epoch=true print.headers=true";
        assert_eq!(
            written(all),
            "CreateTime:7\tPartition:2\tOffset:5\tEpoch:NOT_PRESENT\th:v,i:null\tnull\n"
        );

        let key = "print.key=true print.value=false key.deserializer=org.apache.kafka.common.serialization.IntegerDeserializer";
        assert_eq!(written(key), "9\n");
        assert_eq!(written("print.value=false"), "");
    }
}
