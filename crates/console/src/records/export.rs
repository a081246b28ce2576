//! Records as JSON lines from which their bytes can be restored.
//!
//! A key or a value is `null`, a string if it is UTF-8, and otherwise `{"base64":"..."}`. Headers are a list, because
//! their names may repeat. A last line with the field `incomplete` says what is missing, and where the export goes on.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use dohle_client::TransactionOutcome;
use dohle_record_formats::{Format, Part};
use serde::{Deserialize, Serialize};

use super::cursor::Cursor;
use super::entry::{Content, Entry, StoredRecord};
use super::jobs::Output;
use super::scan::{Advance, Ending, Limits, Scan};
use super::selector::Selector;
use crate::http::PageError;

/// The limits of one file.
pub(crate) const EXPORT_LIMITS: Limits = Limits {
    count: None,
    size_bytes: 2_000_000_000,
    time: Duration::from_secs(600),
};
const CHUNK_BYTES: usize = 64 << 10;
/// The longest decoded text in an export. A longer decoded text is left out. The bytes are there in any case.
const DECODED_BYTES_MAX: usize = 4_000_000;

/// Bytes in JSON.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum JsonBytes {
    Text(String),
    Binary { base64: String },
}

impl JsonBytes {
    fn of(bytes: &Bytes) -> Self {
        match std::str::from_utf8(bytes) {
            Ok(text) => Self::Text(text.to_owned()),
            Err(_) => Self::Binary {
                base64: STANDARD.encode(bytes),
            },
        }
    }

    /// Decodes the bytes. Returns `None` if the Base64 is invalid.
    pub(super) fn into_bytes(self) -> Option<Bytes> {
        match self {
            Self::Text(text) => Some(text.into()),
            Self::Binary { base64 } => STANDARD.decode(base64).ok().map(Bytes::from),
        }
    }
}

/// A header in JSON.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct JsonHeader {
    pub(super) key: String,
    pub(super) value: Option<JsonBytes>,
}

pub(super) fn json_headers(headers: &[(String, Option<Bytes>)]) -> Vec<JsonHeader> {
    headers
        .iter()
        .map(|(key, value)| JsonHeader {
            key: key.clone(),
            value: value.as_ref().map(JsonBytes::of),
        })
        .collect()
}

/// Writes the entries of a scan. `continuation` gives the address of the export that goes on at a cursor.
///
/// # Errors
/// If the viewer may not read the topic, or the browser stops reading.
pub(crate) async fn export(
    mut scan: Scan,
    continuation: impl Fn(&Cursor) -> String,
    output: Output<Bytes>,
) -> Result<(), PageError> {
    let mut chunk = Vec::new();

    // The first step is a fetch. If that is denied before the first chunk, the error still becomes a page.
    let mut advance = scan.advance().await?;
    output.send(Bytes::new()).await?;

    let ending = loop {
        match advance {
            Advance::Entry(entry) => write_entry(&mut chunk, &entry, &mut scan.selector).await,
            Advance::Working => {}
            Advance::Ended(ending) => break ending,
        }

        if chunk.len() >= CHUNK_BYTES {
            scan.selector.take_turns(chunk.len()).await;
            output.send(std::mem::take(&mut chunk).into()).await?;
        }

        advance = scan.advance().await?;
    };

    let findings = &scan.selector.findings;
    let mut reasons = findings.failures();

    match ending {
        Ending::Exhausted | Ending::Full => {}
        Ending::TimeLimit => reasons.push("The export has reached its limit on time.".to_owned()),
        Ending::SizeLimit => reasons.push("The export has reached its limit on size.".to_owned()),
    }

    let address = (!reasons.is_empty()).then(|| continuation(&scan.cursor()));
    // A throttle alone leaves nothing out.
    reasons.extend(if address.is_some() {
        findings.remarks()
    } else {
        findings.notes.iter().cloned().collect()
    });

    if !reasons.is_empty() {
        let mut line = Line::begin(&mut chunk);
        line.field("incomplete", &reasons.join(" "));
        line.field("continue", &address);
        line.end();
    }

    output.send(chunk.into()).await
}

/// A JSON object whose fields keep their order.
struct Line<'a> {
    chunk: &'a mut Vec<u8>,
    separator: char,
}

impl<'a> Line<'a> {
    fn begin(chunk: &'a mut Vec<u8>) -> Self {
        Self {
            chunk,
            separator: '{',
        }
    }

    fn name(&mut self, name: &str) {
        self.chunk
            .extend(format!("{}\"{name}\":", self.separator).bytes());
        self.separator = ',';
    }

    fn field(&mut self, name: &str, value: &impl Serialize) {
        self.name(name);
        serde_json::to_writer(&mut *self.chunk, value)
            .expect("strings and numbers can be written to memory");
    }

    /// Copies valid JSON, so that its numbers stay as they are. Its line breaks can only be between tokens.
    fn raw_field(&mut self, name: &str, json: &str) {
        self.name(name);
        self.chunk
            .extend(json.bytes().filter(|byte| !matches!(byte, b'\n' | b'\r')));
    }

    fn end(self) {
        self.chunk.extend(b"}\n");
    }
}

async fn write_entry(chunk: &mut Vec<u8>, entry: &Entry, selector: &mut Selector) {
    let mut line = Line::begin(chunk);
    line.field("topic", &selector.selection.topic);
    line.field("partition", &entry.partition);
    line.field("offset", &entry.offsets.start);

    match &entry.content {
        Content::Record(stored) => write_record(&mut line, stored, selector).await,
        Content::Marker {
            is_commit,
            producer_id,
        } => {
            line.field("timestamp", &entry.timestamp_ms);
            line.field("marker", &if *is_commit { "commit" } else { "abort" });
            line.field("producerId", producer_id);
        }
        Content::ProducerReset => {
            line.field("timestamp", &entry.timestamp_ms);
            line.field("marker", &"producer-reset");
        }
        Content::Unreadable(reason) => {
            line.field("lastOffset", &(entry.offsets.end - 1));
            line.field("error", reason);
        }
    }

    line.end();
}

async fn write_record(line: &mut Line<'_>, stored: &StoredRecord, selector: &mut Selector) {
    let record = &stored.record;
    line.field("timestamp", &record.timestamp);

    line.field(
        "timestampType",
        &if stored.batch.is_log_append_time() {
            "LogAppendTime"
        } else {
            "CreateTime"
        },
    );

    line.field("key", &record.key.as_ref().map(JsonBytes::of));
    line.field("value", &record.value.as_ref().map(JsonBytes::of));
    line.field("headers", &json_headers(&record.headers));

    if let Some(outcome) = stored.outcome {
        let word = match outcome {
            TransactionOutcome::Committed => "committed",
            TransactionOutcome::Aborted => "aborted",
            TransactionOutcome::Unknown => "unknown",
        };
        line.field("transaction", &word);
    }

    for (part, name, error_name) in [
        (Part::Key, "decodedKey", "keyDecodingError"),
        (Part::Value, "decodedValue", "valueDecodingError"),
    ] {
        let Some(decoded) = selector.decode(stored, part, DECODED_BYTES_MAX).await else {
            continue;
        };

        let is_structured = matches!(
            decoded.format,
            Format::Internal | Format::SchemaRegistry | Format::Protobuf
        );

        match &decoded.problem {
            Some(problem) => line.field(error_name, problem),
            None if is_structured && decoded.is_json => line.raw_field(name, &decoded.text),
            None if is_structured => line.field(error_name, &"The decoded text is too long."),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use dohle_protocol::record_batch::{BatchBuilder, BatchHeader, Record};

    use super::super::selection::Selection;
    use super::*;

    #[tokio::test]
    async fn line_keeps_every_byte_and_every_digit() {
        let headers = vec![
            ("h".to_owned(), None),
            ("h".to_owned(), Some(Bytes::new())),
            ("h".to_owned(), Some("a\n".into())),
        ];

        let value = Some(Bytes::from_static(b"\xff\xff\xff"));
        let record = Record {
            offset: 9_007_199_254_740_993,
            timestamp: 5,
            key: None,
            value,
            headers,
        };

        let mut builder = BatchBuilder::default();
        builder.record(0, None, None, &[]);

        let entry = Entry::of(
            3,
            record,
            BatchHeader::decode(&builder.build()).unwrap(),
            Some(TransactionOutcome::Aborted),
        );

        let mut chunk = Vec::new();

        let mut selector = Selector::new(
            Selection {
                topic: "t".to_owned(),
                ..Selection::default()
            },
            None,
        );

        write_entry(&mut chunk, &entry, &mut selector).await;

        let expected = concat!(
            r#"{"topic":"t","partition":3,"offset":9007199254740993,"timestamp":5,"timestampType":"CreateTime","key":null,"#,
            r#""value":{"base64":"////"},"headers":[{"key":"h","value":null},{"key":"h","value":""},{"key":"h","value":"a\n"}],"#,
            r#""transaction":"aborted"}"#,
            "\n"
        );

        assert_eq!(String::from_utf8(chunk).unwrap(), expected);
    }

    #[tokio::test]
    async fn line_says_why_it_lacks_the_decoded_value() {
        let value = Some(Bytes::from_static(b"\0\0\0\0\x07\x54"));
        let record = Record {
            offset: 0,
            timestamp: 5,
            key: None,
            value,
            headers: Vec::new(),
        };

        let mut builder = BatchBuilder::default();
        builder.record(0, None, None, &[]);

        let entry = Entry::of(
            0,
            record,
            BatchHeader::decode(&builder.build()).unwrap(),
            None,
        );

        let mut chunk = Vec::new();
        write_entry(
            &mut chunk,
            &entry,
            &mut Selector::new(Selection::default(), None),
        )
        .await;

        let line: serde_json::Value = serde_json::from_slice(&chunk).unwrap();
        assert_eq!(
            line["valueDecodingError"],
            "Cannot be read as Schema 7: no schema registry is configured."
        );
    }
}
