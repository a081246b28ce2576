//! What a search looks for: a text, a regular expression, or a comparison of a JSON field. None of them runs code, and
//! their time is linear in the size of a record.

use std::cmp::Ordering;

use dohle_record_formats::json::{self, Token};
use regex::{Regex, RegexBuilder};

const FILTER_BYTES_MAX: usize = 1000;
/// The largest compiled expression. The time for each byte of a record grows with the size of the compiled expression.
const REGEX_BYTES_MAX: usize = 512 << 10;
/// The operators with the orderings that they accept. One that begins like another comes before it.
const OPERATORS: [(&str, &[Ordering]); 7] = [
    ("==", &[Ordering::Equal]),
    ("!=", &[Ordering::Less, Ordering::Greater]),
    ("<=", &[Ordering::Less, Ordering::Equal]),
    (">=", &[Ordering::Greater, Ordering::Equal]),
    ("=", &[Ordering::Equal]),
    ("<", &[Ordering::Less]),
    (">", &[Ordering::Greater]),
];

/// How the text of a search is read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum FilterKind {
    /// A part of the text, in upper or lower case.
    #[default]
    Contains,
    Regex,
    /// A path, an operator and a value, such as `customer.id = 42`.
    Field,
}

/// The parts of a record that are searched.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum FilterScope {
    #[default]
    All,
    Key,
    Value,
    /// The names and the values of the headers.
    Headers,
}

/// A condition on the decoded parts of a record, one of which must meet it.
#[derive(Clone, Debug)]
pub(crate) struct Filter {
    pub(super) scope: FilterScope,
    condition: Condition,
}

#[derive(Clone, Debug)]
enum Condition {
    /// The text to find, in lower case.
    Contains(String),
    Regex(Regex),
    Field(Comparison),
}

/// What is wrong with the text of a search. Viewers see these sentences.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FilterError {
    #[error("A search may have up to {FILTER_BYTES_MAX} bytes.")]
    TooLong,
    #[error("The regular expression cannot be used: {}.", cause(.0))]
    Regex(#[from] regex::Error),
    #[error(
        "Compare one field with =, !=, <, <=, > or >=, as in: items[0].price >= 10. Put a name or a text into double \
         quotes if it has blanks or signs."
    )]
    Comparison,
}

/// The last line of the library's message. The lines before it point at the fault.
fn cause(error: &regex::Error) -> String {
    let text = error.to_string();
    text.lines()
        .last()
        .unwrap_or_default()
        .trim_start_matches("error: ")
        .trim_end_matches('.')
        .to_owned()
}

impl Filter {
    pub(crate) fn parse(
        kind: FilterKind,
        scope: FilterScope,
        text: &str,
    ) -> Result<Self, FilterError> {
        if text.len() > FILTER_BYTES_MAX {
            return Err(FilterError::TooLong);
        }

        let condition = match kind {
            FilterKind::Contains => Condition::Contains(lower_case(text)),
            FilterKind::Regex => Condition::Regex(
                RegexBuilder::new(text)
                    .size_limit(REGEX_BYTES_MAX)
                    .build()?,
            ),
            FilterKind::Field => {
                Condition::Field(Comparison::parse(text).ok_or(FilterError::Comparison)?)
            }
        };

        Ok(Self { scope, condition })
    }

    /// Whether a text meets the condition. `is_json` says that it is complete and valid JSON.
    pub(super) fn matches(&self, text: &str, is_json: bool) -> bool {
        let in_any_spelling = |is_match: &dyn Fn(&str) -> bool| {
            is_match(text) || (is_json && text.contains('\\') && is_match(&without_escapes(text)))
        };

        match &self.condition {
            Condition::Contains(wanted) => {
                in_any_spelling(&|text| lower_case(text).contains(wanted))
            }
            Condition::Regex(regex) => in_any_spelling(&|text| regex.is_match(text)),
            Condition::Field(comparison) => {
                is_json
                    && json::select(text, &comparison.path)
                        .is_some_and(|field| comparison.holds_for(field))
            }
        }
    }
}

/// Puts a text in lower case. The lower case of a sigma depends on its place in a word, which differs between a search
/// and the text that contains it.
fn lower_case(text: &str) -> String {
    let text = text.to_lowercase();
    if text.contains('ς') {
        text.replace('ς', "σ")
    } else {
        text
    }
}

/// JSON whose strings have the characters that their escapes stand for. Many serializers escape all but ASCII.
fn without_escapes(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    for (token, piece) in json::tokens(json) {
        let is_escaped = matches!(token, Token::Name | Token::String) && piece.contains('\\');
        match is_escaped.then(|| json::unquoted(piece)).flatten() {
            Some(string) => text.extend(["\"", &string, "\""]),
            None => text.push_str(piece),
        }
    }

    text
}

#[derive(Clone, Debug)]
struct Comparison {
    path: Vec<String>,
    accepted: &'static [Ordering],
    value: String,
    /// Whether the value was in quotes, so that it equals only strings.
    is_string: bool,
}

impl Comparison {
    fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let mut rest = text
            .strip_prefix('$')
            .filter(|rest| rest.starts_with(['.', '[']))
            .unwrap_or(text);

        let mut path = Vec::new();
        loop {
            rest = rest.trim_start_matches(['.', '[', ']']);

            let (name, after) = if rest.starts_with('"') {
                take_string(rest)?
            } else {
                let end =
                    rest.find(|sign: char| sign.is_whitespace() || ".[]=!<>".contains(sign))?;
                if end == 0 {
                    break;
                }

                (rest[..end].to_owned(), &rest[end..])
            };

            path.push(name);
            rest = after;
        }

        let rest = rest.trim_start();
        let (value, accepted) = OPERATORS
            .into_iter()
            .find_map(|(sign, accepted)| Some((rest.strip_prefix(sign)?.trim_start(), accepted)))?;
        let is_string = value.starts_with('"');
        let value = if is_string {
            take_string(value).filter(|(_, after)| after.is_empty())?.0
        } else if value.is_empty()
            || value.contains(|sign: char| sign.is_whitespace() || "=<>&|'".contains(sign))
        {
            // This may be meant as a second condition, and would then silently match nothing.
            return None;
        } else {
            value.to_owned()
        };

        (!path.is_empty()).then_some(Self {
            path,
            accepted,
            value,
            is_string,
        })
    }

    /// Compares numbers by their exact values, also those in strings, where Protobuf's JSON puts the large ones.
    fn holds_for(&self, field: &str) -> bool {
        let string = json::unquoted(field);
        let text = string.as_deref().unwrap_or(field);
        let is_number = |text: &str| json::compare_numbers(text, text).is_some();
        let ordering = match (self.is_string, &string) {
            (true, None) => None,
            (false, _) if is_number(&self.value) => json::compare_numbers(text, &self.value),
            (_, Some(_)) => Some(text.cmp(self.value.as_str())),
            (false, None) => (text == self.value).then_some(Ordering::Equal),
        };

        // Values of different types are unequal, and neither is the greater one.
        ordering.map_or(self.accepted == [Ordering::Less, Ordering::Greater], |it| {
            self.accepted.contains(&it)
        })
    }
}

/// Takes a JSON string from the front of `text`.
fn take_string(text: &str) -> Option<(String, &str)> {
    let mut strings = serde_json::Deserializer::from_str(text).into_iter::<String>();
    let string = strings.next()?.ok()?;
    Some((string, &text[strings.byte_offset()..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter(kind: FilterKind, text: &str) -> Result<Filter, FilterError> {
        Filter::parse(kind, FilterScope::All, text)
    }

    #[test]
    fn text_matches_in_either_case_and_an_expression_as_written() {
        assert!(
            filter(FilterKind::Contains, "MÜN.")
                .unwrap()
                .matches("from Mün. on", false)
        );
        assert!(
            !filter(FilterKind::Contains, "MÜN.")
                .unwrap()
                .matches("München", false)
        );
        assert!(
            filter(FilterKind::Regex, r"^\w+@\w+\.org$")
                .unwrap()
                .matches("ada@example.org", false)
        );
        assert!(
            filter(FilterKind::Regex, "(a")
                .unwrap_err()
                .to_string()
                .ends_with("cannot be used: unclosed group.")
        );
        assert!(filter(FilterKind::Regex, "(a{1000}){1000}").is_err());
    }

    #[test]
    fn text_is_found_however_it_is_spelled() {
        let record = r#"{"city":"M\u00fcnchen","url":"a\/b"}"#;
        for text in ["münchen", r#""url":"a/b""#, r"M\u00fc"] {
            assert!(
                filter(FilterKind::Contains, text)
                    .unwrap()
                    .matches(record, true),
                "{text}"
            );
        }

        assert!(
            filter(FilterKind::Regex, r"Mü\w+n")
                .unwrap()
                .matches(record, true)
        );
        assert!(
            !filter(FilterKind::Contains, "münchen")
                .unwrap()
                .matches(record, false)
        );
        assert!(
            filter(FilterKind::Contains, "ΟΔΟΣ")
                .unwrap()
                .matches("ΟΔΟΣΤΡΩΜΑ", false)
        );
    }

    #[test]
    fn fields_are_compared_exactly() {
        let record = r#"{"id":9007199254740993,"big":"10","a.b":null,"items":[{"name":"tea pot","ok":true}]}"#;
        for (text, expected) in [
            ("id = 9007199254740993", true),
            ("id == 9007199254740992", false),
            ("$.id>9007199254740992", true),
            (r#"id = "9007199254740993""#, false),
            ("big > 9", true),
            (r#"big > "9""#, false),
            (r#""a.b" = null"#, true),
            (r#""a.b" != 1"#, true),
            (r#""a.b" < 1"#, false),
            (r#"items[0].name = "tea pot""#, true),
            ("items.0.name >= tea", true),
            ("items[0].name > 5", false),
            ("items[0].ok != true", false),
            ("missing != 1", false),
        ] {
            assert_eq!(
                filter(FilterKind::Field, text)
                    .unwrap()
                    .matches(record, true),
                expected,
                "{text}"
            );
        }
    }

    #[test]
    fn comparison_that_is_incomplete_or_has_a_second_condition_is_refused() {
        for text in [
            "id",
            "id =",
            "= 1",
            "id 1",
            "a = 1 and b = 2",
            "a=1&&b=2",
            "a = 'x'",
            r#"a = "x" y"#,
            "a <> 1",
        ] {
            assert!(filter(FilterKind::Field, text).is_err(), "{text}");
        }
    }
}
