//! A record as a viewer types it, and as `kafka-console-producer` reads it.

use bytes::Bytes;
use dohle_client::ProducerRecord;
use dohle_record_formats::{Decoded, Format, FormatError};

use super::export::{JsonHeader, json_headers};

type Headers = Vec<(String, Option<Bytes>)>;

/// Which field of the form is wrong. Viewers see these sentences.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DraftError {
    #[error("A null {part} has no text. Empty the field, or choose another format.")]
    NullWithText { part: &'static str },
    #[error("The {part} cannot be written as {}: {error}.", format.label())]
    Encoding {
        part: &'static str,
        format: Format,
        error: FormatError,
    },
    #[error(
        "The {part} cannot be written with a schema, because the console has no schema registry."
    )]
    NoRegistry { part: &'static str },
    #[error(r#"The headers are not a list like [{{"key":"name","value":"text"}}]: {0}."#)]
    HeadersNotJson(serde_json::Error),
    #[error("The value of the header “{0}” is not Base64.")]
    HeaderNotBase64(String),
    #[error("Line {0} of the headers lacks the colon between the name and the value.")]
    HeaderWithoutColon(usize),
}

/// How a typed text becomes bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Notation {
    /// UTF-8, or null if the text is empty.
    TextOrNull,
    Null,
    /// One of [`Format::WRITABLE`].
    Format(Format),
    /// JSON that a schema of the registry encodes. The form replaces it by its bytes before it makes a record.
    Schema,
}

/// A key or a value in a form. Its line breaks are LF.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TypedBytes {
    pub(crate) notation: Notation,
    pub(crate) text: String,
}

impl TypedBytes {
    /// Prefers the decoded text, and uses hexadecimal digits if that would not come back from a browser as the same
    /// bytes.
    pub(crate) fn of(bytes: &[u8], decoded: Option<Decoded>) -> Self {
        let is_faithful = |it: &Decoded| {
            survives_form(&it.text) && it.format.encode(&it.text).is_ok_and(|it| it == bytes)
        };
        match decoded.filter(is_faithful) {
            Some(decoded) => Self {
                notation: Notation::Format(decoded.format),
                text: decoded.text,
            },
            None => Self::hex(bytes),
        }
    }

    pub(crate) fn hex(bytes: &[u8]) -> Self {
        Self {
            notation: Notation::Format(Format::Hex),
            text: hex::encode(bytes),
        }
    }

    fn bytes(&self, part: &'static str) -> Result<Option<Bytes>, DraftError> {
        match self.notation {
            Notation::TextOrNull | Notation::Null if self.text.is_empty() => Ok(None),
            Notation::Null => Err(DraftError::NullWithText { part }),
            Notation::Schema => Err(DraftError::NoRegistry { part }),
            Notation::TextOrNull => Ok(Some(self.text.clone().into())),
            Notation::Format(format) => match format.encode(&self.text) {
                Ok(bytes) => Ok(Some(bytes.into())),
                Err(error) => Err(DraftError::Encoding {
                    part,
                    format,
                    error,
                }),
            },
        }
    }
}

/// Browsers change CR and NUL, and show no other control characters.
fn survives_form(text: &str) -> bool {
    !text.contains(|character: char| character.is_control() && !matches!(character, '\n' | '\t'))
}

/// The fields of the form that produces a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Draft {
    pub(crate) key: TypedBytes,
    pub(crate) value: TypedBytes,
    /// A line `name: value` for each header, or a JSON list as in an export.
    pub(crate) headers: String,
}

impl Default for Draft {
    fn default() -> Self {
        let empty = |notation| TypedBytes {
            notation,
            text: String::new(),
        };

        Self {
            key: empty(Notation::TextOrNull),
            value: empty(Notation::Format(Format::Text)),
            headers: String::new(),
        }
    }
}

impl Draft {
    /// Writes headers as lines, unless only JSON can express them.
    pub(crate) fn headers_text(headers: &[(String, Option<Bytes>)]) -> String {
        let lines = headers.iter().map(|(name, value)| {
            format!(
                "{name}: {}\n",
                String::from_utf8_lossy(value.as_deref().unwrap_or_default())
            )
        });

        let lines: String = lines.collect();
        if survives_form(&lines) && parse_headers(&lines).is_ok_and(|parsed| parsed == headers) {
            return lines;
        }

        serde_json::to_string(&json_headers(headers)).expect("strings can be written to memory")
    }

    pub(crate) fn record(&self, timestamp_ms: i64) -> Result<ProducerRecord, DraftError> {
        let key = self.key.bytes("key")?;
        let value = self.value.bytes("value")?;
        Ok(ProducerRecord {
            key,
            value,
            headers: parse_headers(&self.headers)?,
            timestamp_ms,
        })
    }
}

fn parse_headers(text: &str) -> Result<Headers, DraftError> {
    if text.trim_start().starts_with('[') {
        let headers: Vec<JsonHeader> =
            serde_json::from_str(text).map_err(DraftError::HeadersNotJson)?;
        let headers = headers.into_iter().map(|JsonHeader { key, value }| {
            match value.map(|value| value.into_bytes()) {
                Some(None) => Err(DraftError::HeaderNotBase64(key)),
                value => Ok((key, value.flatten())),
            }
        });

        return headers.collect();
    }

    let lines = text
        .lines()
        .enumerate()
        .filter(|(_, line)| !line.trim().is_empty());
    let headers = lines.map(|(index, line)| match line.split_once(':') {
        Some((name, value)) => Ok((
            name.trim().to_owned(),
            Some(Bytes::from(value.trim().to_owned())),
        )),
        None => Err(DraftError::HeaderWithoutColon(index + 1)),
    });

    headers.collect()
}

/// The line from which `kafka-console-producer` makes this record, and the reader properties for it. `None` if there is
/// no such line, because the tool takes neither binary data nor line breaks.
pub(crate) fn console_producer_input(record: &ProducerRecord) -> Option<(String, Vec<String>)> {
    const NULL: &str = "<NULL>";

    let mut properties = Vec::new();

    let text_of = |bytes: Option<&[u8]>| match bytes {
        None => Some(NULL.to_owned()),
        Some(bytes) => {
            let text = std::str::from_utf8(bytes).ok()?;
            (text != NULL && !text.contains(['\n', '\r', '\0'])).then(|| text.to_owned())
        }
    };

    let names: Vec<String> = record
        .headers
        .iter()
        .map(|it| text_of(Some(it.0.as_bytes())))
        .collect::<Option<_>>()?;

    let values: Vec<String> = record
        .headers
        .iter()
        .map(|it| text_of(it.1.as_deref()))
        .collect::<Option<_>>()?;
    let key = text_of(record.key.as_deref())?;
    let value = text_of(record.value.as_deref())?;

    // The tool's default serves unless it occurs in what it has to separate.
    let mut separator = |property: &str, choices: [&'static str; 2], texts: &[&[String]]| {
        let is_free = |choice: &&str| {
            !texts
                .iter()
                .copied()
                .flatten()
                .any(|text| text.contains(*choice))
        };

        let chosen = choices.into_iter().find(is_free)?;
        if chosen != choices[0] {
            properties.push(format!("{property}={chosen}"));
        }
        Some(chosen)
    };

    let mut line = String::new();

    if !names.is_empty() {
        let within = separator("headers.key.separator", [":", "<IS>"], &[&names])?;
        let between = separator("headers.separator", [",", "<AND>"], &[&names, &values])?;
        let pairs: Vec<String> = names
            .iter()
            .zip(&values)
            .map(|(name, value)| format!("{name}{within}{value}"))
            .collect();
        line = pairs.join(between)
            + separator("headers.delimiter", ["\t", "<END>"], &[&names, &values])?;
    }

    if record.key.is_some() {
        line.extend([
            key.as_str(),
            separator(
                "key.separator",
                ["\t", "<VALUE>"],
                &[std::slice::from_ref(&key)],
            )?,
        ]);
    }

    line.push_str(&value);
    let has_null = value == NULL || values.iter().any(|value| value == NULL);
    if has_null {
        properties.push(format!("null.marker={NULL}"));
    }
    if !names.is_empty() {
        properties.push("parse.headers=true".to_owned());
    }
    if record.key.is_some() {
        properties.push("parse.key=true".to_owned());
    }

    Some((line, properties))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(name: &str, value: Option<&'static [u8]>) -> (String, Option<Bytes>) {
        (name.to_owned(), value.map(Bytes::from_static))
    }

    #[test]
    fn any_headers_come_back_from_the_form_unchanged() {
        let plain = [header("trace", Some(b"a:1")), header("trace", Some(b""))];
        assert_eq!(Draft::headers_text(&plain), "trace: a:1\ntrace: \n");

        for odd in [
            header("a", None),
            header("a:b", Some(b"c")),
            header("[a", Some(b"c")),
            header("a", Some(b" c")),
            header("a", Some(b"c\r\nd: e")),
            header("", Some(b"\xff\0")),
        ] {
            let headers = [odd, header("a", Some(b"b"))];
            let text = Draft::headers_text(&headers);
            assert!(survives_form(&text));
            assert_eq!(parse_headers(&text).unwrap(), headers);
        }

        assert!(
            parse_headers("a: 1\n\nb")
                .unwrap_err()
                .to_string()
                .starts_with("Line 3 ")
        );
    }

    #[test]
    fn null_and_empty_differ() {
        let bytes = |notation, text: &str| {
            TypedBytes {
                notation,
                text: text.to_owned(),
            }
            .bytes("value")
        };

        assert_eq!(bytes(Notation::TextOrNull, "").unwrap(), None);
        assert_eq!(bytes(Notation::Null, "").unwrap(), None);
        assert_eq!(
            bytes(Notation::Format(Format::Text), "").unwrap(),
            Some(Bytes::new())
        );
        assert!(bytes(Notation::Null, "forgotten").is_err());
    }

    #[test]
    fn command_uses_separators_that_the_record_lacks() {
        let headers = vec![header("a", Some(b"1,2")), header("a", None)];
        let record = ProducerRecord {
            key: Some("k\t1".into()),
            value: None,
            headers,
            timestamp_ms: 0,
        };

        let (line, properties) = console_producer_input(&record).unwrap();
        assert_eq!(line, "a:1,2<AND>a:<NULL>\tk\t1<VALUE><NULL>");
        assert_eq!(
            properties.join(" "),
            "headers.separator=<AND> key.separator=<VALUE> null.marker=<NULL> parse.headers=true parse.key=true"
        );
        assert_eq!(
            console_producer_input(&ProducerRecord {
                value: Some("a\nb".into()),
                ..record
            }),
            None
        );
    }
}
