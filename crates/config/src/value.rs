//! Property values: parsing, validation and display.
//!
//! Valid values and error messages are exactly Kafka's, because tools and operators match on them.

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use crate::java_values::{duration_ms, parse_double};

/// Why a value has the wrong type or is not among the valid ones, in Kafka's words.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ValueError {
    /// The value is not a BOOLEAN.
    #[error("Expected value to be either true or false")]
    NotBoolean,
    /// The value is not a number of this type.
    #[error("Not a number of type {}", .0.name())]
    NotNumber(ConfigType),
    /// The value is below this minimum.
    #[error("Value must be at least {0}")]
    TooLow(f64),
    /// The value is above this maximum.
    #[error("Value must be no more than {0}")]
    TooHigh(f64),
    /// The value fails a validator that has a message of its own.
    #[error("{0}")]
    Other(String),
}

/// The type of a property, with its code in DescribeConfigs (KIP-569).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigType {
    /// The type of an unknown property.
    Unknown,
    /// `true` or `false`, case-insensitive.
    Boolean,
    /// Text.
    String,
    /// A 32-bit integer.
    Int,
    /// A 16-bit integer.
    Short,
    /// A 64-bit integer.
    Long,
    /// A floating-point number.
    Double,
    /// Entries separated by commas, without duplicates.
    List,
    /// The name of a Java class.
    Class,
    /// Text that is never disclosed.
    Password,
}

impl ConfigType {
    /// The code in a DescribeConfigs response.
    #[must_use]
    pub fn code(self) -> i8 {
        match self {
            Self::Unknown => 0,
            Self::Boolean => 1,
            Self::String => 2,
            Self::Int => 3,
            Self::Short => 4,
            Self::Long => 5,
            Self::Double => 6,
            Self::List => 7,
            Self::Class => 8,
            Self::Password => 9,
        }
    }

    /// The type's name in Kafka, in upper case.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Unknown => "UNKNOWN",
            Self::Boolean => "BOOLEAN",
            Self::String => "STRING",
            Self::Int => "INT",
            Self::Short => "SHORT",
            Self::Long => "LONG",
            Self::Double => "DOUBLE",
            Self::List => "LIST",
            Self::Class => "CLASS",
            Self::Password => "PASSWORD",
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        [
            Self::Boolean,
            Self::String,
            Self::Int,
            Self::Short,
            Self::Long,
            Self::Double,
            Self::List,
            Self::Class,
            Self::Password,
        ]
        .into_iter()
        .find(|config_type| config_type.name() == name)
    }

    /// Parses a value, ignoring surrounding whitespace.
    ///
    /// # Errors
    /// Kafka's message if the text is not of this type.
    pub fn parse(self, text: &str) -> Result<Value, ValueError> {
        let text = text.trim();
        let not_a_number = || ValueError::NotNumber(self);
        Ok(match self {
            Self::Boolean if text.eq_ignore_ascii_case("true") => Value::Boolean(true),
            Self::Boolean if text.eq_ignore_ascii_case("false") => Value::Boolean(false),
            Self::Boolean => return Err(ValueError::NotBoolean),
            Self::Int => Value::Int(text.parse().map_err(|_| not_a_number())?),
            Self::Short => Value::Short(text.parse().map_err(|_| not_a_number())?),
            Self::Long => Value::Long(text.parse().map_err(|_| not_a_number())?),
            Self::Double => Value::Double(parse_double(text).ok_or_else(not_a_number)?),
            Self::List => Value::List(parse_list(text)),
            Self::Unknown | Self::String | Self::Class | Self::Password => {
                Value::Text(text.to_owned())
            }
        })
    }
}

fn parse_list(text: &str) -> Vec<String> {
    if text.is_empty() {
        return Vec::new();
    }

    let mut seen = BTreeSet::new();
    text.split(',')
        .map(str::trim)
        .filter(|entry| seen.insert(*entry))
        .map(str::to_owned)
        .collect()
}

/// A value of a property.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// Neither set nor with a default.
    Null,
    /// A BOOLEAN.
    Boolean(bool),
    /// An INT.
    Int(i32),
    /// A SHORT.
    Short(i16),
    /// A LONG.
    Long(i64),
    /// A DOUBLE.
    Double(f64),
    /// A STRING, CLASS or PASSWORD.
    Text(String),
    /// A LIST.
    List(Vec<String>),
}

impl Value {
    /// The text in DescribeConfigs responses; `None` if there is no value.
    #[must_use]
    pub fn text(&self) -> Option<String> {
        match self {
            Self::Null => None,
            other => Some(other.to_string()),
        }
    }

    /// The value of an INT, SHORT or LONG.
    #[must_use]
    pub fn as_i64(&self) -> Option<i64> {
        match self {
            Self::Int(number) => Some(i64::from(*number)),
            Self::Short(number) => Some(i64::from(*number)),
            Self::Long(number) => Some(*number),
            _ => None,
        }
    }

    fn as_f64(&self) -> Option<f64> {
        match self {
            Self::Double(number) => Some(*number),
            #[expect(clippy::cast_precision_loss, reason = "compared with small bounds")]
            other => other.as_i64().map(|number| number as f64),
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Boolean(value) => write!(f, "{value}"),
            Self::Int(number) => write!(f, "{number}"),
            Self::Short(number) => write!(f, "{number}"),
            Self::Long(number) => write!(f, "{number}"),
            Self::Double(number) => f.write_str(&java_double(*number)),
            Self::Text(text) => f.write_str(text),
            Self::List(entries) => f.write_str(&entries.join(",")),
        }
    }
}

/// Formats a number like Java: `0.5`, `2.0`, `1.0E10`.
fn java_double(number: f64) -> String {
    let magnitude = number.abs();
    if magnitude == 0.0 || (1e-3..1e7).contains(&magnitude) {
        return format!("{number:?}");
    }

    let text = format!("{number:e}");
    match text.split_once('e') {
        Some((digits, exponent)) if digits.contains('.') => format!("{digits}E{exponent}"),
        Some((digits, exponent)) => format!("{digits}.0E{exponent}"),
        None => text,
    }
}

/// The valid values of a property, within its type.
#[derive(Clone, Debug, PartialEq)]
pub enum Validator {
    /// All values.
    Any,
    /// Numbers from `min` to `max`, or without an upper bound.
    Range {
        /// The lowest valid number.
        min: f64,
        /// The highest valid number.
        max: Option<f64>,
    },
    /// Integers from `min` to `max`, and one value outside this range.
    RangeOr {
        /// The lowest number of the range.
        min: i64,
        /// The highest number of the range.
        max: i64,
        /// The additional value.
        or: i64,
    },
    /// One of these words, or a LIST of them.
    OneOf {
        /// The valid words, in Kafka's order.
        words: Vec<&'static str>,
        /// Whether upper and lower case are equivalent.
        ignore_case: bool,
    },
    /// Any text except the empty one.
    NotEmpty,
    /// At least one entry.
    NotEmptyList,
    /// `*`, or `partition:broker` entries.
    ThrottledReplicas,
    /// `latest`, `earliest`, or `by_duration:` with an ISO 8601 duration (KIP-1106).
    OffsetReset,
}

impl Validator {
    pub(crate) fn parse(text: &'static str) -> Option<Self> {
        if let Some(words) = text.strip_prefix("(case insensitive) ") {
            return words_of(words).map(|words| Self::OneOf {
                words,
                ignore_case: true,
            });
        }

        Some(match text {
            "-" | "non-null string" | "Type:name separated by ;" => Self::Any,
            "non-empty string" => Self::NotEmpty,
            "non-empty list" => Self::NotEmptyList,
            "[partitionId]:[brokerId],[partitionId]:[brokerId],..." => Self::ThrottledReplicas,
            "[latest, earliest, by_duration:PnDTnHnMn.nS]" => Self::OffsetReset,
            _ => match text.split_once(",...") {
                None => Self::OneOf {
                    words: words_of(text)?,
                    ignore_case: false,
                },
                Some((min, rest)) => {
                    let min = min.strip_prefix('[')?;

                    match rest.split_once("] or ") {
                        Some((max, or)) => Self::RangeOr {
                            min: min.parse().ok()?,
                            max: max.strip_prefix(',')?.parse().ok()?,
                            or: or.parse().ok()?,
                        },
                        None => {
                            let max = rest.strip_suffix(']')?.strip_prefix(',');
                            Self::Range {
                                min: min.parse().ok()?,
                                max: max.map(str::parse).transpose().ok()?,
                            }
                        }
                    }
                }
            },
        })
    }

    /// Validates a value of the property `name`.
    ///
    /// # Errors
    /// Kafka's message.
    pub fn check(&self, name: &str, value: &Value) -> Result<(), ValueError> {
        match self {
            Self::Any => Ok(()),
            Self::Range { min, max } => match value.as_f64() {
                Some(number) if number < *min => Err(ValueError::TooLow(*min)),
                Some(number) if max.is_some_and(|max| number > max) => {
                    Err(ValueError::TooHigh(max.unwrap_or_default()))
                }
                _ => Ok(()),
            },
            Self::RangeOr { min, max, or } => match value.as_i64() {
                Some(number) if !(*min..=*max).contains(&number) && number != *or => {
                    Err(ValueError::Other(format!(
                        "Value must be between {min} and {max} or equal to {or}"
                    )))
                }
                _ => Ok(()),
            },
            Self::OneOf { words, ignore_case } => {
                let allowed = |entry: &str| {
                    words.iter().any(|word| {
                        if *ignore_case {
                            word.eq_ignore_ascii_case(entry)
                        } else {
                            *word == entry
                        }
                    })
                };

                let good = match value {
                    Value::Text(text) => allowed(text),
                    Value::List(entries) => entries.iter().all(|entry| allowed(entry)),
                    _ => true,
                };

                if good {
                    return Ok(());
                }

                let case = if *ignore_case {
                    " (case insensitive)"
                } else {
                    ""
                };

                Err(ValueError::Other(format!(
                    "String must be one of{case}: {}",
                    words.join(", ")
                )))
            }
            Self::NotEmpty => match value {
                Value::Text(text) if text.is_empty() => {
                    Err(ValueError::Other("String must be non-empty".to_owned()))
                }
                _ => Ok(()),
            },
            // Kafka treats an empty text here as not set.
            Self::NotEmptyList => Ok(()),
            Self::ThrottledReplicas => match value {
                Value::List(entries) if !is_throttled_replicas(entries) => {
                    Err(ValueError::Other(format!(
                        "{name} must be the literal '*' or a list of replicas in the following format: \
                     [partitionId]:[brokerId],[partitionId]:[brokerId],..."
                    )))
                }
                _ => Ok(()),
            },
            Self::OffsetReset => match value {
                Value::Text(text) if OffsetReset::parse(text).is_none() => {
                    Err(ValueError::Other(format!(
                        "Invalid value `{text}` for configuration {name}. The value must be either 'earliest', 'latest' or of \
                     the format 'by_duration:<PnDTnHnMn.nS>'."
                    )))
                }
                _ => Ok(()),
            },
        }
    }
}

fn words_of(text: &'static str) -> Option<Vec<&'static str>> {
    Some(
        text.strip_prefix('[')?
            .strip_suffix(']')?
            .split(", ")
            .collect(),
    )
}

fn is_throttled_replicas(entries: &[String]) -> bool {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    entries == ["*"]
        || entries.iter().all(|entry| {
            entry
                .split_once(':')
                .is_some_and(|(partition, broker)| is_number(partition) && is_number(broker))
        })
}

/// Where a share group starts in a partition that it has not read before (`share.auto.offset.reset`, KIP-1106).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    /// At the log start offset.
    Earliest,
    /// At the end of the log.
    Latest,
    /// At the first record that is at most this old.
    ByDuration(Duration),
}

impl OffsetReset {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        match text {
            "earliest" => Some(Self::Earliest),
            "latest" => Some(Self::Latest),
            _ => {
                let age_ms = duration_ms(text.strip_prefix("by_duration:")?)?;
                let age = Duration::from_millis(age_ms.try_into().ok()?);
                Some(Self::ByDuration(age))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_are_formatted_like_java() {
        for (number, text) in [
            (0.5, "0.5"),
            (2.0, "2.0"),
            (f64::MAX, "1.7976931348623157E308"),
            (1e7, "1.0E7"),
            (0.0001, "1.0E-4"),
        ] {
            assert_eq!(java_double(number), text);
        }
    }

    #[test]
    fn numbers_are_parsed_like_java() {
        assert_eq!(ConfigType::Long.parse("+5"), Ok(Value::Long(5)));
        assert_eq!(ConfigType::Int.parse(" 12 "), Ok(Value::Int(12)));
        assert_eq!(ConfigType::Double.parse("0.5f"), Ok(Value::Double(0.5)));
        assert_eq!(ConfigType::Double.parse("5e-1"), Ok(Value::Double(0.5)));

        for text in ["", "abc", "1.5", "0x10", "1e6", "99999999999999999999"] {
            assert_eq!(
                ConfigType::Int.parse(text).unwrap_err().to_string(),
                "Not a number of type INT"
            );
        }

        for text in ["", "x", "NaN", "Infinity", "f"] {
            assert_eq!(
                ConfigType::Double.parse(text).unwrap_err().to_string(),
                "Not a number of type DOUBLE"
            );
        }
    }

    #[test]
    fn lists_drop_duplicates() {
        assert_eq!(
            ConfigType::List
                .parse("delete , delete,compact")
                .unwrap()
                .to_string(),
            "delete,compact"
        );
        assert_eq!(ConfigType::List.parse(""), Ok(Value::List(Vec::new())));
    }

    #[test]
    fn throttled_replicas_are_validated() {
        let check = |text: &str| {
            Validator::ThrottledReplicas
                .check("x", &ConfigType::List.parse(text).unwrap())
                .is_ok()
        };
        assert!(check("*") && check("") && check("0:1,1:2"));
        assert!(!check("none") && !check("0") && !check("0:-1") && !check("*,0:1"));
    }

    #[test]
    fn offset_resets_are_validated() {
        for (text, milliseconds) in [
            ("P1D", 86_400_000),
            ("PT1.5S", 1500),
            ("P2DT3H4M", 183_840_000),
            ("pt1m", 60_000),
        ] {
            let expected = OffsetReset::ByDuration(Duration::from_millis(milliseconds));
            assert_eq!(
                OffsetReset::parse(&format!("by_duration:{text}")),
                Some(expected),
                "{text}"
            );
        }

        assert_eq!(
            ["latest", "earliest"].map(OffsetReset::parse),
            [OffsetReset::Latest, OffsetReset::Earliest].map(Some)
        );

        for bad in [
            "",
            "none",
            "by_duration",
            "by_duration:",
            "by_duration:P",
            "by_duration:PT",
            "by_duration:-P1D",
        ] {
            assert_eq!(OffsetReset::parse(bad), None, "{bad}");
        }
    }
}
