//! Reads the members of JSON as leniently as Confluent's classes do, because scripts rely on that.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// Reads `null` like a missing member, because clients send both.
pub(crate) fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    input: D,
) -> Result<T, D::Error> {
    Option::deserialize(input).map(Option::unwrap_or_default)
}

/// A string, or the text of a number or a boolean.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Text(String);

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        match Value::deserialize(input)? {
            Value::String(text) => Ok(Self(text)),
            scalar @ (Value::Number(_) | Value::Bool(_)) => Ok(Self(scalar.to_string())),
            other => Err(D::Error::custom(format!(
                "expected a string, not {:.100}",
                other.to_string()
            ))),
        }
    }
}

/// A list of texts, of which `null` is an empty one.
#[derive(Deserialize)]
struct Texts(Option<Vec<Text>>);

impl Texts {
    fn into_set(self) -> BTreeSet<String> {
        self.0.into_iter().flatten().map(|it| it.0).collect()
    }
}

pub(crate) fn text<'de, D: Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    Ok(Text::deserialize(input)?.0)
}

pub(crate) fn texts<'de, D: Deserializer<'de>>(input: D) -> Result<BTreeSet<String>, D::Error> {
    Ok(Texts::deserialize(input)?.into_set())
}

/// Texts by their names. A member that is `null` counts as missing.
pub(crate) fn named_text<'de, D: Deserializer<'de>>(
    input: D,
) -> Result<BTreeMap<String, String>, D::Error> {
    let members: BTreeMap<String, Option<Text>> = or_default(input)?;
    Ok(members
        .into_iter()
        .filter_map(|(name, text)| Some((name, text?.0)))
        .collect())
}

pub(crate) fn named_texts<'de, D: Deserializer<'de>>(
    input: D,
) -> Result<BTreeMap<String, BTreeSet<String>>, D::Error> {
    let members: BTreeMap<String, Texts> = or_default(input)?;
    Ok(members
        .into_iter()
        .map(|(name, texts)| (name, texts.into_set()))
        .collect())
}

/// An integer, which may be in quotes or end in `.0`. An empty string counts as `null`.
pub(crate) fn optional_integer<'de, D: Deserializer<'de>>(
    input: D,
) -> Result<Option<i32>, D::Error> {
    let text = Option::<Text>::deserialize(input)?
        .map(|it| it.0)
        .unwrap_or_default();
    let digits = text.trim();
    if digits.is_empty() {
        return Ok(None);
    }

    let number = digits.strip_suffix(".0").unwrap_or(digits).parse();
    number
        .map(Some)
        .map_err(|_| D::Error::custom(format!("expected an integer, not {digits:.100}")))
}

pub(crate) fn integer<'de, D: Deserializer<'de>>(input: D) -> Result<i32, D::Error> {
    optional_integer(input)?.ok_or_else(|| D::Error::custom("expected an integer"))
}

/// A boolean, which may be in quotes, or be 0 or 1.
pub(crate) fn boolean(value: &Value) -> Option<bool> {
    let Text(text) = Text::deserialize(value).ok()?;
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "1" => Some(true),
        "false" | "0" => Some(false),
        _ => None,
    }
}
