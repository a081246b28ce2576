//! Works on the text of JSON, so that numbers keep their digits and members their order.
//!
//! `serde_json` validates. The other functions expect valid JSON; for other text, their results mean nothing, but they
//! do not panic. None of them recurses.

use std::cmp::Ordering;

use serde::de::IgnoredAny;

/// Indentation makes deeply nested text quadratically longer, so it may only multiply the size by this.
const INDENTED_GROWTH_MAX: usize = 16;

/// The kind of a piece of JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Token {
    /// The name of a member, with its quotes.
    Name,
    /// Any other string, with its quotes.
    String,
    /// A number.
    Number,
    /// `true`, `false` or `null`.
    Literal,
    /// A brace, a bracket, a colon or a comma.
    Punctuation,
    /// White space.
    Space,
}

pub(crate) fn validate(text: &str) -> Result<(), serde_json::Error> {
    serde_json::from_str::<IgnoredAny>(text).map(drop)
}

/// Whether the text is one JSON value.
#[must_use]
pub fn is_valid(text: &str) -> bool {
    validate(text).is_ok()
}

/// Splits JSON into pieces, which together are the whole text.
pub fn tokens(mut json: &str) -> impl Iterator<Item = (Token, &str)> {
    std::iter::from_fn(move || next_token(&mut json))
}

fn next_token<'a>(rest: &mut &'a str) -> Option<(Token, &'a str)> {
    let text = *rest;
    let length_while =
        |accepts: fn(u8) -> bool| text.bytes().take_while(|byte| accepts(*byte)).count();
    let (token, length) = match *text.as_bytes().first()? {
        b'"' => {
            let length = string_length(text.as_bytes());
            (
                if text[length..].trim_ascii_start().starts_with(':') {
                    Token::Name
                } else {
                    Token::String
                },
                length,
            )
        }
        byte if is_punctuation(byte) => (Token::Punctuation, 1),
        byte if byte.is_ascii_whitespace() => (
            Token::Space,
            length_while(|byte| byte.is_ascii_whitespace()),
        ),
        byte => (
            if byte == b'-' || byte.is_ascii_digit() {
                Token::Number
            } else {
                Token::Literal
            },
            length_while(|byte| !is_punctuation(byte) && !byte.is_ascii_whitespace()),
        ),
    };

    *rest = &text[length..];
    Some((token, &text[..length]))
}

fn is_punctuation(byte: u8) -> bool {
    matches!(byte, b'{' | b'}' | b'[' | b']' | b':' | b',')
}

fn string_length(bytes: &[u8]) -> usize {
    let mut index = 1;
    while let Some(byte) = bytes.get(index) {
        match byte {
            b'"' => return index + 1,
            b'\\' => index += 2,
            _ => index += 1,
        }
    }

    bytes.len()
}

/// Puts each member and element on a line of its own. Text that would grow out of proportion stays as it is.
#[must_use]
pub fn pretty(json: &str) -> String {
    let mut text = String::new();
    let mut depth = 0_usize;
    let mut previous = "";
    for (_, piece) in tokens(json).filter(|(token, _)| *token != Token::Space) {
        let has_opened = matches!(previous, "{" | "[");
        let closes = matches!(piece, "}" | "]");
        depth = (depth + usize::from(has_opened)).saturating_sub(usize::from(closes));

        if previous == "," || has_opened != closes {
            text.push('\n');
            text.extend(std::iter::repeat_n("  ", depth));
        }

        text.push_str(if piece == ":" { ": " } else { piece });

        if text.len() / INDENTED_GROWTH_MAX > json.len() {
            return json.to_owned();
        }

        previous = piece;
    }

    text
}

/// The JSON of the value at the end of a path, whose segments are names of members or indexes in arrays. Of two members
/// with one name, the first counts.
#[must_use]
pub fn select<'a>(json: &'a str, path: &[impl AsRef<str>]) -> Option<&'a str> {
    let mut rest = json;
    for segment in path {
        match next_piece(&mut rest)? {
            "{" => skip_to_member(&mut rest, segment.as_ref())?,
            "[" => {
                for _ in 0..segment.as_ref().parse::<usize>().ok()? {
                    skip_item(&mut rest)?;
                }
            }
            _ => return None,
        }
    }

    next_value(&mut rest)
}

fn next_piece<'a>(rest: &mut &'a str) -> Option<&'a str> {
    *rest = rest.trim_ascii_start();
    next_token(rest).map(|(_, piece)| piece)
}

fn next_value<'a>(rest: &mut &'a str) -> Option<&'a str> {
    let start = rest.trim_ascii_start();
    let mut depth = 0_usize;
    loop {
        match next_piece(rest)? {
            "{" | "[" => depth += 1,
            "}" | "]" => depth = depth.checked_sub(1)?,
            _ => {}
        }

        if depth == 0 {
            return Some(&start[..start.len() - rest.len()]);
        }
    }
}

/// Skips a value and its comma. `None` if it is the last one.
fn skip_item(rest: &mut &str) -> Option<()> {
    next_value(rest)?;
    (next_piece(rest)? == ",").then_some(())
}

fn skip_to_member(rest: &mut &str, wanted: &str) -> Option<()> {
    loop {
        let quoted = next_piece(rest)?;
        let name = quoted.strip_prefix('"')?.strip_suffix('"')?;
        next_piece(rest)?;

        if if name.contains('\\') {
            unquoted(quoted).as_deref() == Some(wanted)
        } else {
            name == wanted
        } {
            return Some(());
        }

        skip_item(rest)?;
    }
}

/// The content of a JSON string. `None` for any other value.
#[must_use]
pub fn unquoted(json: &str) -> Option<String> {
    serde_json::from_str(json).ok()
}

/// Compares two decimal numbers exactly, however many digits they have. `None` if one of the texts is no number.
#[must_use]
pub fn compare_numbers(left: &str, right: &str) -> Option<Ordering> {
    let left = Number::parse(left)?;
    let right = Number::parse(right)?;
    let magnitudes = (left.exponent, &left.digits).cmp(&(right.exponent, &right.digits));
    Some(left.sign.cmp(&right.sign).then(if left.sign < 0 {
        magnitudes.reverse()
    } else {
        magnitudes
    }))
}

/// The number `sign * 0.digits * 10^exponent`, without zeros at either end of its digits.
struct Number {
    sign: i8,
    digits: String,
    exponent: i128,
}

impl Number {
    fn parse(text: &str) -> Option<Self> {
        let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let exponent: i64 = exponent.parse().ok()?;

        let digits = [whole, fraction].concat();
        if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }

        let digits = digits.trim_start_matches('0');
        if digits.is_empty() {
            return Some(Self {
                sign: 0,
                digits: String::new(),
                exponent: 0,
            });
        }

        let exponent = i128::from(exponent) + digits.len() as i128 - fraction.len() as i128;
        Some(Self {
            sign,
            digits: digits.trim_end_matches('0').to_owned(),
            exponent,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORDER: &str =
        r#" {"z" : 9223372036854775807, "a\"b":[1.10, {"c":"x,]\\"}, []], "e":{}, "z":0} "#;

    #[test]
    fn indentation_keeps_digits_and_order() {
        let lines = [
            "{",
            r#"  "z": 9223372036854775807,"#,
            r#"  "a\"b": ["#,
            "    1.10,",
            "    {",
            r#"      "c": "x,]\\""#,
            "    },",
            "    []",
            "  ],",
            r#"  "e": {},"#,
            r#"  "z": 0"#,
            "}",
        ];

        assert_eq!(pretty(ORDER), lines.join("\n"));
    }

    #[test]
    fn deep_nesting_is_valid_and_stays_unindented() {
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        assert!(is_valid(&deep));
        assert!(pretty(&deep) == deep);
    }

    #[test]
    fn a_path_selects_members_and_elements() {
        assert_eq!(select(ORDER, &["z"]), Some("9223372036854775807"));
        assert_eq!(select(ORDER, &["a\"b", "1"]), Some(r#"{"c":"x,]\\"}"#));
        assert_eq!(
            select(ORDER, &["a\"b", "1", "c"])
                .and_then(unquoted)
                .as_deref(),
            Some("x,]\\")
        );

        for missing in [
            &["c"][..],
            &["z", "0"],
            &["e", "z"],
            &["a\"b", "3"],
            &["a\"b", "2", "0"],
            &["a\"b", "c"],
        ] {
            assert_eq!(select(ORDER, missing), None, "{missing:?}");
        }
    }

    #[test]
    fn numbers_are_compared_exactly() {
        let ascending = [
            "-1e400",
            "-10",
            "-9.5",
            "0",
            "0.05",
            "0.5",
            "9007199254740992",
            "9007199254740993",
            "1E400",
        ];

        for (index, left) in ascending.iter().enumerate() {
            for (other, right) in ascending.iter().enumerate() {
                assert_eq!(
                    compare_numbers(left, right),
                    Some(index.cmp(&other)),
                    "{left} and {right}"
                );
            }
        }

        for (left, right) in [("1.50", "15e-1"), ("-0.0", "0"), ("100", "1E+2")] {
            assert_eq!(compare_numbers(left, right), Some(Ordering::Equal));
        }

        for text in ["", "-", "1e", "0x1", "\"1\"", "NaN"] {
            assert_eq!(compare_numbers(text, "1"), None, "{text}");
        }
    }
}
