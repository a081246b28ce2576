//! The JSON files that name topics and partitions, as people write them.

use std::collections::BTreeMap;

use dohle_model::TopicName;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::files;
use crate::tool::{Failure, warn};

/// A key that every file may have, although no example shows it.
const VERSION: &str = "version";

/// Reads a file with the keys of the `example`. An error names the line and the cause.
///
/// Kafka ignores other keys, and people use them for notes. So one that resembles a known key is an error, and any
/// other a warning.
pub(crate) fn read<T: DeserializeOwned>(path: &str, example: &str) -> Result<T, Failure> {
    let text = files::decode_names(path, &files::bytes(path)?)?;
    let (content, warnings) = parse(&text, example).map_err(|cause| {
        Failure::Unreadable(format!(
            "{path}: {cause}. The file must be JSON such as {example}"
        ))
    })?;
    warnings
        .iter()
        .for_each(|warning| warn(&format!("{path}: {warning}")));

    Ok(content)
}

/// Checks the field `version` of a file.
pub(crate) fn check_version(version: Option<i32>) -> Result<(), Failure> {
    match version {
        None | Some(1) => Ok(()),
        Some(other) => Err(Failure::text(format!(
            "Not supported version field value {other}"
        ))),
    }
}

/// Reads the name of a topic. The cluster would refuse an invalid one, too, but without naming it or its line.
pub(crate) fn topic<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let name = String::deserialize(deserializer)?;
    TopicName::from(name.as_str())
        .validate()
        .map_err(D::Error::custom)?;
    Ok(name)
}

/// Why the content of a file is refused.
#[derive(Debug, thiserror::Error)]
enum JsonError {
    #[error("it is empty")]
    Empty,
    #[error("it does not begin with {{")]
    NotObject,
    /// `place` names the line, if that is known.
    #[error("unknown key \"{key}\"{place}: write \"{meant}\"")]
    MistypedKey {
        key: String,
        place: String,
        meant: String,
    },
    /// The message of the parser, with the likely cause.
    #[error("{0}")]
    Invalid(String),
}

/// Returns the content, and warnings about it.
fn parse<T: DeserializeOwned>(text: &str, example: &str) -> Result<(T, Vec<String>), JsonError> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    if text.trim().is_empty() {
        return Err(JsonError::Empty);
    }

    let explain = |error| JsonError::Invalid(explain(&text, &error));
    let value: Value = serde_json::from_str(&text).map_err(explain)?;
    if !value.is_object() {
        return Err(JsonError::NotObject);
    }

    let mut example: Value = serde_json::from_str(example).expect("the example is JSON");
    example[VERSION] = 1.into();

    let mut unknown = BTreeMap::new();
    find_unknown_keys(&value, &example, &mut unknown);

    let mut warnings = Vec::new();
    for (key, meant) in unknown {
        let line = line_of_key(&text, key)
            .map(|line| format!(" at line {line}"))
            .unwrap_or_default();

        match meant {
            Some(meant) => {
                return Err(JsonError::MistypedKey {
                    key: key.to_owned(),
                    place: line,
                    meant: meant.to_owned(),
                });
            }
            None => warnings.push(format!("the key \"{key}\"{line} has no effect")),
        }
    }

    // From the text again, because a value knows no lines, and has lost keys that appear twice.
    Ok((serde_json::from_str(&text).map_err(explain)?, warnings))
}

/// Collects the keys that the example lacks in the same place, each with the known key that it resembles.
fn find_unknown_keys<'a>(
    value: &'a Value,
    example: &'a Value,
    unknown: &mut BTreeMap<&'a str, Option<&'a str>>,
) {
    match (value, example) {
        (Value::Array(items), _) => items
            .iter()
            .for_each(|item| find_unknown_keys(item, &example[0], unknown)),
        (Value::Object(fields), Value::Object(known)) => {
            for (key, value) in fields {
                match known.get(key) {
                    Some(example) => find_unknown_keys(value, example, unknown),
                    None => {
                        let meant = known.keys().find(|known| resembles(key, known));
                        let noted = unknown.entry(key).or_default();
                        *noted = noted.or(meant.map(String::as_str));
                    }
                }
            }
        }
        _ => {}
    }
}

/// Whether two keys differ only in case, in punctuation, and in one letter or the order of two.
fn resembles(key: &str, known: &str) -> bool {
    let letters = |key: &str| {
        key.to_lowercase()
            .replace(|letter: char| !letter.is_alphanumeric(), "")
    };
    strsim::osa_distance(&letters(key), &letters(known)) <= 1
}

/// The first line with this key, counted from 1. `None` if the file writes it with other escapes.
fn line_of_key(text: &str, key: &str) -> Option<usize> {
    let quoted = Value::from(key).to_string();
    let (at, _) = text
        .match_indices(&quoted)
        .find(|(at, _)| text[at + quoted.len()..].trim_start().starts_with(':'))?;
    Some(text[..at].matches('\n').count() + 1)
}

/// The parser's message, and the likely cause if the line shows one.
fn explain(text: &str, error: &serde_json::Error) -> String {
    let message = error
        .to_string()
        .replace("i32", "a whole number")
        .replace("i64", "a whole number");
    let line = text
        .lines()
        .nth(error.line().saturating_sub(1))
        .unwrap_or_default();

    // The column counts bytes, and is that of the first one that does not fit.
    let from_column = line
        .get(error.column().saturating_sub(1)..)
        .unwrap_or_default();
    let cause = match from_column.chars().next() {
        _ if !error.is_syntax() => None,
        _ if line
            .contains(|letter| matches!(letter, '\u{ab}' | '\u{bb}' | '\u{2018}'..='\u{201f}')) =>
        {
            Some("the line has typographic quotes: replace them with \"".to_owned())
        }
        Some('\'') => Some("JSON has no single quotes: replace them with \"".to_owned()),
        Some('/' | '#') => Some("JSON has no comments".to_owned()),
        Some(odd) if !odd.is_ascii() => Some(format!(
            "the character there is U+{:04X}: type it again",
            u32::from(odd)
        )),
        _ => None,
    };

    cause.map_or(message.clone(), |cause| format!("{message}; {cause}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXAMPLE: &str =
        r#"{"partitions": [{"topic": "a", "partition": 0, "log_dirs": ["any"]}]}"#;
    const CLEAN: &str = "{\"version\": 1, \"partitions\": [\n{\"topic\": \"orders\", \"partition\": 7, \"log_dirs\": [\"/a\"]}\n]}\n";

    #[derive(Debug, PartialEq, Deserialize)]
    struct File {
        partitions: Vec<Entry>,
    }

    #[derive(Debug, PartialEq, Deserialize)]
    struct Entry {
        #[serde(deserialize_with = "topic")]
        topic: String,
        partition: i32,
        log_dirs: Option<Vec<String>>,
    }

    fn changed(clean: &str, typed: &str) -> Result<(File, Vec<String>), String> {
        assert!(CLEAN.contains(clean), "{clean}");
        parse(&CLEAN.replace(clean, typed), EXAMPLE).map_err(|error| error.to_string())
    }

    #[test]
    fn line_ends_and_notes_change_nothing() {
        let entry = Entry {
            topic: "orders".to_owned(),
            partition: 7,
            log_dirs: Some(vec!["/a".to_owned()]),
        };
        let expected = File {
            partitions: vec![entry],
        };
        for end in ["\n", "\r\n", "\r"] {
            let (file, warnings) = changed("\n", end).unwrap();
            assert_eq!((&file, warnings.len()), (&expected, 0));
        }

        let (file, warnings) = changed("7,", "7, \"comment\": \"later\",").unwrap();
        assert_eq!(
            (file, warnings),
            (
                expected,
                vec!["the key \"comment\" at line 2 has no effect".to_owned()]
            )
        );
    }

    #[test]
    fn mistakes_are_named_with_their_line() {
        for (clean, typed, line, cause) in [
            (
                "log_dirs",
                "logDirs",
                2,
                "unknown key \"logDirs\" at line 2: write \"log_dirs\"",
            ),
            ("log_dirs", "log-dir", 2, "write \"log_dirs\""),
            ("\"partitions", "\"partitoins", 1, "write \"partitions\""),
            ("\"partitions", "\"moves", 3, "missing field `partitions`"),
            (
                "7,",
                "7, \"partition\": 8,",
                2,
                "duplicate field `partition`",
            ),
            ("7,", "\"7\",", 2, "string \"7\", expected a whole number"),
            ("orders", "orders ", 2, "Topic name is invalid: 'orders '"),
            ("7,", "7.5,", 2, "expected a whole number"),
            ("]}\n]", "]},\n]", 3, "trailing comma"),
            (
                "\"orders\"",
                "\u{201c}orders\u{201d}",
                2,
                "typographic quotes",
            ),
            ("orders\"", "orders\u{201d}", 2, "typographic quotes"),
            ("\"orders\"", "'orders'", 2, "no single quotes"),
            ("[\n", "[\r// the first\r", 2, "no comments"),
            (" 7", "\u{a0}7", 2, "U+00A0"),
            ("\n]}\n", "\n]}\n{}", 4, "trailing characters"),
        ] {
            let message = changed(clean, typed).unwrap_err();
            assert!(
                message.contains(cause) && message.contains(&format!("at line {line}")),
                "{typed}: {message}"
            );
        }

        assert_eq!(changed(CLEAN, " \n").unwrap_err(), "it is empty");
        assert_eq!(
            changed(CLEAN, "[]").unwrap_err(),
            "it does not begin with {"
        );
    }
}
