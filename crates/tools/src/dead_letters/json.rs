//! The output of `--json`. Scripts read it, so fields keep their names.

use std::io::Write;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use dohle_client::admin::{DeadLetter, DeadLetters, LetterContent};
use serde_json::{Value, json};

use super::RecordReader;
use crate::tool::Ended;

/// Prints one letter at a time, since the records may be large. Fails in the end if one of these could not be read.
pub(super) async fn list(
    listed: &mut DeadLetters,
    letters: &[DeadLetter],
    out: &mut dyn Write,
) -> Ended {
    write!(out, "{{\"letters\": [")?;

    let mut reader = RecordReader::default();
    for (index, letter) in letters.iter().enumerate() {
        let name = &letter.record;
        let content = reader.read(listed, letter).await;
        let value = json!({
            "topic": name.topic,
            "partition": name.partition,
            "offset": name.offset,
            "state": listed.state(letter).to_string(),
            "timestamp_ms": letter.timestamp_ms,
            "delivery_count": letter.delivery_count,
            "cause": letter.cause,
            "record": content.as_ref().ok().map(record),
            "error": content.as_ref().err(),
        });

        write!(out, "{}\n{value}", if index == 0 { "" } else { "," })?;
    }

    writeln!(out, "\n]}}")?;
    Ok(reader.status())
}

fn record(content: &LetterContent) -> Value {
    let (origin, record) = match content {
        LetterContent::Original(record) => ("original", record),
        LetterContent::Uncertain(record) => ("uncertain", record),
        LetterContent::Copy(record) => ("copy", record),
        LetterContent::Gone => return Value::Null,
    };

    let encoded = |bytes: &Option<Bytes>| bytes.as_ref().map(|bytes| BASE64_STANDARD.encode(bytes));
    let headers = record
        .headers
        .iter()
        .map(|(name, value)| json!({ "name": name, "value": encoded(value) }));

    json!({
        "origin": origin,
        "key": encoded(&record.key),
        "value": encoded(&record.value),
        "headers": Value::from_iter(headers),
    })
}
