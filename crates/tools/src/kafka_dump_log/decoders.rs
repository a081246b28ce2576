//! Turns keys and values into text.

use bytes::Bytes;
use dohle_protocol::record_batch::Record;
use dohle_protocol::transactions::PRODUCER_RESET;
use dohle_protocol::{DecodeError, Reader};
use dohle_record_formats::internal::{CoordinatorLog, Embedded, RecordSchema};

use crate::options::Options;
use crate::tool::Failure;

/// The text of a key and of a value.
type Texts = (Option<String>, Option<String>);

pub(super) enum Decoder {
    Plain { key: Plain, value: Plain },
    Coordinator(CoordinatorLog),
    Metadata,
}

#[derive(Clone, Copy)]
pub(super) enum Plain {
    Text,
    Integer,
    Long,
}

impl Decoder {
    /// The decoder that the options choose. `None` if the options ask for no keys and values.
    pub(super) fn of(options: &Options) -> Result<Option<Self>, Failure> {
        if options.has("remote-log-metadata-decoder") {
            return Err(Failure::text(
                "--remote-log-metadata-decoder is not supported: only Apache Kafka writes such records, and its tool reads them",
            ));
        }

        Ok(if options.has("offsets-decoder") {
            Some(Self::Coordinator(CoordinatorLog::Group))
        } else if options.has("transaction-log-decoder") {
            Some(Self::Coordinator(CoordinatorLog::Transaction))
        } else if options.has("cluster-metadata-decoder") {
            Some(Self::Metadata)
        } else if options.has("share-group-state-decoder") {
            Some(Self::Coordinator(CoordinatorLog::Share))
        } else if ["print-data-log", "key-decoder-class", "value-decoder-class"]
            .iter()
            .any(|it| options.has(it))
        {
            Some(Self::Plain {
                key: Plain::of(options, "key-decoder-class")?,
                value: Plain::of(options, "value-decoder-class")?,
            })
        } else {
            None
        })
    }

    pub(super) fn decode(&self, record: &Record) -> Result<Texts, Failure> {
        let offset = record.offset;
        let unfit = |cause: &str| {
            Failure::text(format!(
                "Failed to decode message at offset {offset}: {cause}. Use another decoder."
            ))
        };

        match self {
            Self::Plain { key, value } => {
                let text = |kind: &Plain, bytes: Option<&Bytes>| {
                    bytes
                        .map(|it| {
                            kind.text(it)
                                .map_err(|_| unfit("it is too short for the number"))
                        })
                        .transpose()
                };

                Ok((
                    text(key, record.key.as_ref())?,
                    text(value, record.value.as_ref())?,
                ))
            }
            Self::Coordinator(log) => {
                let key = record.key.as_ref().ok_or_else(|| unfit("it has no key"))?;
                let texts = of_coordinator(*log, key, record);
                Ok(texts.unwrap_or_else(|error| {
                    (
                        Some(format!("Error at offset {offset}, skipping. {error}")),
                        None,
                    )
                }))
            }
            Self::Metadata => {
                let text = of_metadata(&record.value.clone().unwrap_or_default());
                Ok((
                    None,
                    Some(
                        text.unwrap_or_else(|error| {
                            format!("Error at {offset}, skipping. {error}")
                        }),
                    ),
                ))
            }
        }
    }
}

impl Plain {
    fn of(options: &Options, option: &str) -> Result<Self, Failure> {
        let Some(class) = options.value(option)? else {
            return Ok(Self::Text);
        };

        match class.strip_prefix("org.apache.kafka.tools.api.") {
            Some("StringDecoder") => Ok(Self::Text),
            Some("IntegerDecoder") => Ok(Self::Integer),
            Some("LongDecoder") => Ok(Self::Long),
            _ => Err(Failure::text(format!(
                "--{option} {class}: Java classes cannot be loaded. StringDecoder, IntegerDecoder and LongDecoder of \
                 org.apache.kafka.tools.api are built in"
            ))),
        }
    }

    fn text(self, bytes: &Bytes) -> Result<String, DecodeError> {
        Ok(match self {
            Self::Text => String::from_utf8_lossy(bytes).into_owned(),
            Self::Integer => Reader::new(bytes).int32()?.to_string(),
            Self::Long => Reader::new(bytes).int64()?.to_string(),
        })
    }
}

fn of_coordinator(log: CoordinatorLog, key: &Bytes, record: &Record) -> Result<Texts, DecodeError> {
    let mut key = Reader::new(key);
    let kind = key.int16()?;
    let Some(record_type) = log.record_type(kind) else {
        return Ok((
            Some(format!(
                "Unknown record type {kind} at offset {}, skipping.",
                record.offset
            )),
            None,
        ));
    };

    let key = Some(format!(
        r#"{{"type":"{kind}","data":{}}}"#,
        record_type.key_json(&mut key)?
    ));
    let Some(value) = &record.value else {
        return Ok((key, Some("<DELETE>".to_owned())));
    };

    let (version, data) = record_type.value_json(value, Embedded::Json)?;
    let data = crate::formatter::in_kafkas_form(log, data);
    Ok((
        key,
        Some(format!(r#"{{"version":"{version}","data":{data}}}"#)),
    ))
}

fn of_metadata(value: &Bytes) -> Result<String, DecodeError> {
    let mut reader = Reader::new(value);
    let frame = reader.unsigned_varint()?;
    let kind = reader.unsigned_varint()?;
    let version = reader.unsigned_varint()?;
    let (1, Some(schema), Ok(version)) = (
        frame,
        RecordSchema::find("metadata", kind.into()),
        i16::try_from(version),
    ) else {
        return Err(DecodeError::Malformed(
            "this is no known record of the metadata",
        ));
    };

    let mut name = String::new();
    for letter in schema.name().chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }

        name.push(letter.to_ascii_uppercase());
    }

    Ok(format!(
        r#"{{"type":"{name}","version":{version},"data":{}}}"#,
        schema.json(&mut reader, version, Embedded::Json)?
    ))
}

/// The content of a record in a control batch.
pub(super) fn control(record: &Record) -> String {
    const LABELS: [&str; 7] = [
        "ABORT",
        "COMMIT",
        "LeaderChange:",
        "SnapshotHeader",
        "SnapshotFooter",
        "KRaftVersion",
        "KRaftVoters",
    ];

    let [key, value] = [&record.key, &record.value].map(|bytes| bytes.clone().unwrap_or_default());
    let text = || -> Result<String, DecodeError> {
        let mut key = Reader::new(&key);
        let mut fields = Reader::new(&value);

        let _version = key.int16()?;
        let kind = key.int16()?;
        if kind == PRODUCER_RESET {
            return Ok(format!("controlType: PRODUCER_RESET({kind})"));
        }

        let Some(label) = LABELS.get(usize::from(kind.cast_unsigned())) else {
            return Ok(format!("controlType: UNKNOWN({kind})"));
        };

        let version = fields.int16()?;
        Ok(match RecordSchema::find("control", kind.into()) {
            // The version is their first field.
            Some(schema) => format!(
                "{label} {}",
                schema.json(&mut Reader::new(&value), version, Embedded::Json)?
            ),
            None => format!(
                "endTxnMarker: {label} coordinatorEpoch: {}",
                fields.int32()?
            ),
        })
    };

    text().unwrap_or_else(|error| format!("invalid control record: {error}"))
}
