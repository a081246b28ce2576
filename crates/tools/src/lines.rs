//! Turns lines of text into records, as Kafka's console producer does.

use bytes::Bytes;
use dohle_client::{ProducerRecord, Properties};
use dohle_java_regex::Separator;

use crate::tool::Failure;
use crate::tool_properties::{is_set, warn_of_unknown};

const PROPERTIES: [&str; 8] = [
    "parse.key",
    "parse.headers",
    "key.separator",
    "headers.delimiter",
    "headers.separator",
    "headers.key.separator",
    "null.marker",
    "ignore.error",
];

/// How a line is divided. The defaults are those of Kafka's `LineMessageReader`.
#[derive(Debug)]
pub(crate) struct LineFormat {
    parses_key: bool,
    parses_headers: bool,
    key_separator: String,
    headers_delimiter: String,
    headers_separator: String,
    /// The separator of headers as a regular expression. `None` if it is not one or matches the empty text, as `|`
    /// does: then it stands for itself.
    headers_pattern: Option<Separator>,
    headers_key_separator: String,
    /// A key, value or header equal to this is null.
    null_marker: Option<String>,
    /// Whether a line without a separator is a value.
    ignores_errors: bool,
}

impl LineFormat {
    pub(crate) fn of(properties: &Properties) -> Result<Self, Failure> {
        warn_of_unknown(properties, &PROPERTIES, "line reader");

        let is_set = |name| is_set(properties, name, false);
        let text = |name, default: &str| properties.get(name).unwrap_or(default).to_owned();
        let format = Self {
            parses_key: is_set("parse.key"),
            parses_headers: is_set("parse.headers"),
            key_separator: text("key.separator", "\t"),
            headers_delimiter: text("headers.delimiter", "\t"),
            headers_separator: text("headers.separator", ","),
            headers_pattern: Separator::new(&text("headers.separator", ","))
                .ok()
                .filter(|pattern| !pattern.may_be_empty()),
            headers_key_separator: text("headers.key.separator", ":"),
            null_marker: properties.get("null.marker").map(str::to_owned),
            ignores_errors: is_set("ignore.error"),
        };

        let different = |(one, other): (&str, &str), equal: bool| match equal {
            true => Err(Failure::text(format!(
                "org.apache.kafka.common.KafkaException: {one} and {other} may not be equal"
            ))),
            false => Ok(()),
        };

        let Self {
            headers_delimiter,
            headers_separator,
            headers_key_separator,
            key_separator,
            ..
        } = &format;

        different(
            ("headers.delimiter", "headers.separator"),
            headers_delimiter == headers_separator,
        )?;
        different(
            ("headers.delimiter", "headers.key.separator"),
            headers_delimiter == headers_key_separator,
        )?;

        different(
            ("headers.separator", "headers.key.separator"),
            headers_separator == headers_key_separator,
        )?;

        for (name, separator) in [
            ("key.separator", key_separator),
            ("headers.separator", headers_separator),
            ("headers.delimiter", headers_delimiter),
            ("headers.key.separator", headers_key_separator),
        ] {
            different(
                ("null.marker", name),
                format.null_marker.as_ref() == Some(separator),
            )?;
        }

        Ok(format)
    }

    fn bytes(&self, text: &str) -> Option<Bytes> {
        (self.null_marker.as_deref() != Some(text)).then(|| Bytes::copy_from_slice(text.as_bytes()))
    }

    /// Divides a line. `number` counts from 1.
    pub(crate) fn record(
        &self,
        line: &str,
        number: usize,
        timestamp_ms: i64,
    ) -> Result<ProducerRecord, Failure> {
        let mut rest = line;
        let mut take = |is_enabled: bool, separator: &str, name: &str| {
            if !is_enabled {
                return Ok(None);
            }

            match rest.split_once(separator) {
                Some((part, after)) => {
                    rest = after;
                    Ok(Some(part))
                }
                None if self.ignores_errors => Ok(None),
                None => Err(Failure::text(format!(
                    "No {name} found on line number {number}: '{line}'"
                ))),
            }
        };

        let headers = take(
            self.parses_headers,
            &self.headers_delimiter,
            "headers delimiter",
        )?;

        let key = take(self.parses_key, &self.key_separator, "key separator")?;
        let headers = match headers {
            Some(text) if self.null_marker.as_deref() != Some(text) => {
                self.headers(text, number)?
            }
            _ => Vec::new(),
        };

        Ok(ProducerRecord {
            key: key.and_then(|key| self.bytes(key)),
            value: self.bytes(rest),
            headers,
            timestamp_ms,
        })
    }

    fn headers(&self, text: &str, number: usize) -> Result<Vec<(String, Option<Bytes>)>, Failure> {
        let mut pairs: Vec<&str> = match &self.headers_pattern {
            Some(pattern) => (pattern.split(text))
                .ok_or_else(|| Failure::text("headers.separator takes too many steps"))?,
            None => text.split(&self.headers_separator).collect(),
        };

        // Java drops empty parts at the end.
        while !text.is_empty() && pairs.pop_if(|pair| pair.is_empty()).is_some() {}

        let pairs = pairs.into_iter().map(|pair| match pair.split_once(&self.headers_key_separator) {
            Some((key, _)) if self.null_marker.as_deref() == Some(key) => Err(Failure::text(format!(
                "Header keys should not be equal to the null marker '{key}' as they can't be null"
            ))),
            Some((key, value)) => Ok((key.to_owned(), self.bytes(value))),
            None if self.ignores_errors => Ok((pair.to_owned(), None)),
            None => {
                Err(Failure::text(format!("No header key separator found in pair '{pair}' on line number {number}")))
            }
        });

        pairs.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn format(settings: &[(&str, &str)]) -> Result<LineFormat, Failure> {
        let mut properties = Properties::default();
        settings
            .iter()
            .for_each(|(name, value)| properties.set(name, value));
        LineFormat::of(&properties)
    }

    #[test]
    fn lines_are_divided() {
        let plain = format(&[]).unwrap().record("a\tb", 1, 5).unwrap();
        assert_eq!(
            plain,
            ProducerRecord {
                value: Some("a\tb".into()),
                timestamp_ms: 5,
                ..Default::default()
            }
        );

        let all = [
            ("parse.key", "true"),
            ("parse.headers", "TRUE"),
            ("null.marker", "NULL"),
        ];
        let record = format(&all)
            .unwrap()
            .record("h1:v1,h2:NULL\tk\tNULL", 1, 0)
            .unwrap();
        assert_eq!((record.key, record.value), (Some("k".into()), None));
        assert_eq!(
            record.headers,
            [
                ("h1".to_owned(), Some("v1".into())),
                ("h2".to_owned(), None)
            ]
        );
    }

    #[test]
    fn headers_are_separated_by_a_regular_expression_and_may_end_with_it() {
        for (separator, line) in [
            ("\\|", "a:1|b:2\tv"),
            ("|", "a:1|b:2\tv"),
            ("; *", "a:1;  b:2;\tv"),
        ] {
            let format =
                format(&[("parse.headers", "true"), ("headers.separator", separator)]).unwrap();
            let headers = format.record(line, 1, 0).unwrap().headers;
            assert_eq!(
                headers,
                [
                    ("a".to_owned(), Some("1".into())),
                    ("b".to_owned(), Some("2".into()))
                ]
            );
        }
    }

    #[test]
    fn missing_separator_is_an_error_unless_ignored() {
        let error = format(&[("parse.key", "true")])
            .unwrap()
            .record("a", 3, 0)
            .unwrap_err();
        assert_eq!(
            error.to_string(),
            "No key separator found on line number 3: 'a'"
        );

        let ignoring = format(&[("parse.key", "true"), ("ignore.error", "true")]).unwrap();
        assert_eq!(ignoring.record("a", 3, 0).unwrap().value, Some("a".into()));
        assert!(format(&[("null.marker", "\t")]).is_err());
    }
}
