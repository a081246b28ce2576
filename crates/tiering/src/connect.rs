//! Recognises the records in which Kafka Connect and MirrorMaker keep secrets. Nothing here has an effect.
//!
//! Their topic of configurations can have any name, so only its records tell. A key alone does not, because an
//! application may call its own things `task-17` or `connector-7`, and must not lose its backup for that.

use bytes::Bytes;
use dohle_log::batch_headers;
use dohle_protocol::record_batch::records;
use dohle_protocol::record_filter::PlainBatch;
use serde_json::{Map, Value};

/// The kinds of records with secrets. Connect's other records have only states and counts.
#[derive(Clone, Copy, Debug)]
enum Secret {
    /// The settings of a connector or of one of its tasks, with their passwords.
    Settings,
    /// The key with which the workers sign their requests to each other.
    SessionKey,
}

impl Secret {
    fn of_key(key: &[u8]) -> Option<Self> {
        match str::from_utf8(key).ok()? {
            "session-key" => Some(Self::SessionKey),
            key if key.starts_with("connector-") || is_task_key(key) => Some(Self::Settings),
            _ => None,
        }
    }

    /// The name of a field that each such value has, in its quotes.
    fn field(self) -> &'static str {
        match self {
            Self::Settings => r#""properties""#,
            Self::SessionKey => r#""algorithm""#,
        }
    }

    fn has_shape(self, fields: &Map<String, Value>) -> bool {
        match self {
            Self::Settings => {
                let is_setting = |value: &Value| value.is_string() || value.is_null();
                let settings = fields.get("properties").and_then(Value::as_object);
                fields.len() == 1 && settings.is_some_and(|it| it.values().all(is_setting))
            }
            Self::SessionKey => ["key", "algorithm", "creation-timestamp"]
                .into_iter()
                .all(|name| fields.contains_key(name)),
        }
    }
}

/// Whether a key has the form `task-CONNECTOR-NUMBER`.
fn is_task_key(key: &str) -> bool {
    key.strip_prefix("task-")
        .and_then(|rest| rest.rsplit_once('-'))
        .is_some_and(|(_, number)| number.parse::<u32>().is_ok())
}

fn is_secret(key: &[u8], value: &[u8]) -> bool {
    let Some(secret) = Secret::of_key(key) else {
        return false;
    };

    // Parsing every value of a topic whose keys look like Connect's would cost ten times the backup.
    if !str::from_utf8(value).is_ok_and(|text| text.contains(secret.field())) {
        return false;
    }

    let Ok(value) = serde_json::from_slice::<Value>(value) else {
        return false;
    };

    // Before Kafka 3.0, a worker could be set to wrap each value together with its schema.
    let payload = value.get("schema").and(value.get("payload"));
    let fields = payload.unwrap_or(&value).as_object();
    fields.is_some_and(|fields| secret.has_shape(fields))
}

/// `None` if the records cannot be read. Connect has not written such a batch.
fn batch_has_secret(batch: &Bytes) -> Option<bool> {
    // Nearly all batches are cleared by their keys, and their records need not be built.
    let mut has_key = false;
    let plain = PlainBatch::new(batch).ok()?;
    plain
        .for_each(|record| has_key |= record.key.and_then(Secret::of_key).is_some())
        .ok()?;
    drop(plain);

    if !has_key {
        return Some(false);
    }

    let mut pairs = records(batch)
        .ok()?
        .into_iter()
        .filter_map(|record| record.key.zip(record.value));
    Some(pairs.any(|(key, value)| is_secret(&key, &value)))
}

/// Whether any record of these whole batches has secrets of Connect. An aborted record counts, too.
pub(crate) fn has_connect_secrets(batches: &Bytes) -> bool {
    let mut rest = batches.clone();
    batch_headers(batches).any(|header| {
        let batch = rest.split_to(header.size_bytes());
        batch_has_secret(&batch) == Some(true)
    })
}

#[cfg(test)]
mod tests {
    use dohle_protocol::compression::Compression;
    use dohle_protocol::record_batch::BatchBuilder;

    use super::*;

    const SETTINGS: &str = r#"{"properties":{"database.password":"made-up","topics":null}}"#;
    const SESSION_KEY: &str =
        r#"{"key":"bWFkZQ==","algorithm":"HmacSHA256","creation-timestamp":1}"#;

    fn batch(compression: Compression, records: &[(&str, Option<&str>)]) -> Bytes {
        let mut builder = BatchBuilder::new(compression);
        for (key, value) in records {
            builder.record(0, Some(key.as_bytes()), value.map(str::as_bytes), &[]);
        }

        builder.build()
    }

    #[test]
    fn secret_has_both_a_key_and_a_value_of_connect() {
        let wrapped = format!(r#"{{"schema":{{"type":"struct"}},"payload":{SETTINGS}}}"#);

        for (key, value, expected) in [
            ("connector-shop", SETTINGS, true),
            ("connector-shop", r#" { "properties": { "a": "b" } }"#, true),
            ("connector-shop", &wrapped, true),
            ("connector-MirrorSourceConnector", SETTINGS, true),
            ("task-shop-0", SETTINGS, true),
            ("task-web-shop-12", SETTINGS, true),
            ("session-key", SESSION_KEY, true),
            ("task-17", SETTINGS, false),
            ("task-shop-open", SETTINGS, false),
            ("order-shop-0", SETTINGS, false),
            (
                "task-shop-0",
                r#"{"title":"paint","properties":{"a":"b"}}"#,
                false,
            ),
            ("connector-7", r#"{"properties":{"pins":9}}"#, false),
            ("connector-7", r#"{"properties":"none"}"#, false),
            ("connector-7", "\0\0\0\u{7}", false),
            ("session-key", r#"{"key":"a"}"#, false),
            ("commit-shop", r#"{"tasks":1}"#, false),
            ("target-state-shop", r#"{"state":"PAUSED"}"#, false),
            // These are in Connect's topic of states.
            ("status-connector-shop", r#"{"state":"RUNNING"}"#, false),
            ("status-task-shop-0", r#"{"state":"RUNNING"}"#, false),
        ] {
            let batch = batch(Compression::None, &[(key, Some(value))]);
            assert_eq!(has_connect_secrets(&batch), expected, "{key}: {value}");
        }
    }

    #[test]
    fn secret_is_found_behind_other_records_and_batches_in_each_codec() {
        let harmless = [("colour", Some("red")), ("connector-shop", None)];
        let secret = [harmless[0], harmless[1], ("task-shop-0", Some(SETTINGS))];

        for codec in [
            Compression::None,
            Compression::Gzip,
            Compression::Snappy,
            Compression::Lz4,
            Compression::Zstd,
        ] {
            let first = batch(codec, &harmless);
            assert!(!has_connect_secrets(&first), "{codec:?}");

            let both = Bytes::from([first, batch(codec, &secret)].concat());
            assert!(has_connect_secrets(&both), "{codec:?}");
        }
    }
}
