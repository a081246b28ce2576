//! Java's properties format, as `java.util.Properties.load` reads it: the form of a `server.properties`.
//!
//! A file without an identified encoding is Latin-1; `\uXXXX` writes any other character. A line that ends in an odd
//! number of backslashes continues on the next.

use crate::encoding::{self, Contents, EncodingError};
use crate::slips::slip_in_entry;

/// A key and its value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    /// The line where the entry begins, from 1.
    pub line: usize,
    /// The key, with escapes resolved.
    pub key: String,
    /// The value, with escapes resolved; whitespace at its end is kept.
    pub value: String,
    /// Whether the entry contains a `\u` without four hexadecimal digits: Java refuses such a file.
    pub is_malformed: bool,
    /// Whether a backslash before a letter or digit disappeared from the value or turned it into a control character,
    /// as in `C:\kafka\temp`.
    pub has_lost_backslash: bool,
    /// Whether only blanks follow the entry's last backslash, which was probably meant to continue the line.
    pub has_blank_after_backslash: bool,
}

/// Reads a file in the encoding that it identifies, or else as Latin-1. Each entry comes with its likely mistake, if it
/// has one.
///
/// # Errors
/// The file is not text.
pub fn parse_file(bytes: &[u8]) -> Result<Vec<(Entry, Option<String>)>, EncodingError> {
    let (entries, is_latin_1) = match encoding::decode(bytes)? {
        Contents::Unicode(text) => (parse_text(&text), false),
        Contents::Unidentified(bytes) => (parse_latin_1(&bytes), true),
    };
    let with_slip = |mut entry| {
        let slip = slip_in_entry(&mut entry, is_latin_1);
        (entry, slip)
    };
    Ok(entries.into_iter().map(with_slip).collect())
}

/// Reads a file of Latin-1 bytes in the order of its lines. A key may occur several times.
#[must_use]
pub fn parse_latin_1(bytes: &[u8]) -> Vec<Entry> {
    parse(&bytes.iter().copied().map(u16::from).collect::<Vec<_>>())
}

/// Reads a file whose encoding is known, as Java does with a `Reader`.
#[must_use]
pub fn parse_text(text: &str) -> Vec<Entry> {
    parse(&text.encode_utf16().collect::<Vec<_>>())
}

/// Writes an entry as a line of ASCII, from which Java and [`parse_file`] read the same key and value.
#[must_use]
pub fn line(key: &str, value: &str) -> String {
    // Blanks at the beginning of a value would be skipped.
    let guard = if value.starts_with(' ') { "\\" } else { "" };

    format!("{}={guard}{}\n", escaped(key, " =:#!"), escaped(value, ""))
}

fn escaped(text: &str, special: &str) -> String {
    let mut escaped = String::new();
    for unit in text.encode_utf16() {
        match u8::try_from(unit).map(char::from) {
            Ok('\n') => escaped.push_str("\\n"),
            Ok(character) if character == '\\' || special.contains(character) => {
                escaped.extend(['\\', character]);
            }
            Ok(character @ ' '..='~') => escaped.push(character),
            _ => escaped.push_str(&format!("\\u{unit:04x}")),
        }
    }

    escaped
}

const BACKSLASH: u16 = b'\\' as u16;

fn is_one_of(unit: u16, characters: &[u8]) -> bool {
    u8::try_from(unit).is_ok_and(|byte| characters.contains(&byte))
}

fn parse(units: &[u16]) -> Vec<Entry> {
    let is_comment = |part: &[u16]| part.first().is_none_or(|first| is_one_of(*first, b"#!"));
    let mut entries = Vec::new();
    let mut lines = natural_lines(units).enumerate();
    while let Some((index, first)) = lines.next() {
        let mut part = trim_start(first);
        if is_comment(part) {
            continue;
        }

        let mut logical = Vec::new();
        let is_complete = loop {
            let backslashes = part
                .iter()
                .rev()
                .take_while(|unit| **unit == BACKSLASH)
                .count();

            if backslashes % 2 == 0 {
                logical.extend_from_slice(part);
                break true;
            }

            logical.extend_from_slice(&part[..part.len() - 1]);

            match lines.next() {
                Some((_, next)) => part = trim_start(next),
                None => break true,
            }

            // Until something has been read, a line may still be a comment or empty.
            if logical.is_empty() && is_comment(part) {
                break false;
            }
        };

        if is_complete {
            entries.push(entry(index + 1, &logical));
        }
    }

    entries
}

/// Splits a text into lines, which end with LF, CR or both.
fn natural_lines(units: &[u16]) -> impl Iterator<Item = &[u16]> {
    let mut rest = Some(units);
    std::iter::from_fn(move || {
        let units = rest.filter(|units| !units.is_empty())?;
        let Some(end) = units.iter().position(|unit| is_one_of(*unit, b"\n\r")) else {
            rest = None;
            return Some(units);
        };

        let width = if units[end..].starts_with(&[b'\r'.into(), b'\n'.into()]) {
            2
        } else {
            1
        };
        rest = Some(&units[end + width..]);

        Some(&units[..end])
    })
}

fn is_blank(unit: u16) -> bool {
    is_one_of(unit, b" \t\x0c")
}

fn trim_start(line: &[u16]) -> &[u16] {
    let blanks = line.iter().take_while(|unit| is_blank(**unit)).count();
    &line[blanks..]
}

fn entry(line: usize, logical: &[u16]) -> Entry {
    let mut key_end = 0;
    while key_end < logical.len()
        && !is_one_of(logical[key_end], b"=:")
        && !is_blank(logical[key_end])
    {
        key_end += if logical[key_end] == BACKSLASH { 2 } else { 1 };
    }

    let key_end = key_end.min(logical.len());
    let mut value = trim_start(&logical[key_end..]);
    if value.first().is_some_and(|first| is_one_of(*first, b"=:")) {
        value = trim_start(&value[1..]);
    }

    let mut entry = Entry {
        line,
        ..Entry::default()
    };
    entry.key = unescape(&logical[..key_end], &mut entry);
    entry.has_lost_backslash = false;
    entry.value = unescape(value, &mut entry);

    let blanks = value
        .iter()
        .rev()
        .take_while(|unit| is_blank(**unit))
        .count();
    let backslashes = value
        .iter()
        .rev()
        .skip(blanks)
        .take_while(|unit| **unit == BACKSLASH)
        .count();

    // A value that is only an escaped blank is meant as such.
    entry.has_blank_after_backslash =
        blanks > 0 && backslashes % 2 == 1 && !entry.value.trim().is_empty();
    entry
}

/// Resolves escapes, and notes in `entry` what is wrong with them.
fn unescape(units: &[u16], entry: &mut Entry) -> String {
    let mut text = Vec::with_capacity(units.len());
    let mut rest = units.iter().copied();
    while let Some(unit) = rest.next() {
        if unit != BACKSLASH {
            text.push(unit);
            continue;
        }

        let Some(escaped) = rest.next() else { break };
        let character = u8::try_from(escaped).unwrap_or_default();
        if character == b'u' {
            let digits: String = char::decode_utf16(rest.clone().take(4))
                .map_while(Result::ok)
                .collect();
            match u16::from_str_radix(&digits, 16) {
                Ok(unit) if digits.len() == 4 && !digits.starts_with('+') => {
                    text.push(unit);
                    rest.nth(3);
                }
                _ => entry.is_malformed = true,
            }

            continue;
        }

        entry.has_lost_backslash |= character.is_ascii_alphanumeric();

        text.push(match character {
            b't' => b'\t'.into(),
            b'n' => b'\n'.into(),
            b'r' => b'\r'.into(),
            b'f' => 0x0c,
            _ => escaped,
        });
    }

    String::from_utf16_lossy(&text)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_written_entry_is_read_back(key in "(?s).{1,8}", value in "(?s) ?.{0,8}") {
            let entries = parse_latin_1(line(&key, &value).as_bytes());
            let read: Vec<_> = entries.into_iter().map(|it| (it.key, it.value)).collect();
            prop_assert_eq!(read, [(key, value)]);
        }
    }

    fn check(text: &str, expected: &[(usize, &str, &str)]) {
        let entries = parse_text(text);
        let found: Vec<_> = entries
            .iter()
            .map(|entry| (entry.line, entry.key.as_str(), entry.value.as_str()))
            .collect();
        assert_eq!(found, expected, "{text:?}");
    }

    #[test]
    fn keys_end_at_first_separator() {
        check(
            "a=b=c\nd:e\nf g\n h = i \n",
            &[
                (1, "a", "b=c"),
                (2, "d", "e"),
                (3, "f", "g"),
                (4, "h", "i "),
            ],
        );

        check(
            "listeners=PLAINTEXT://:9092\n",
            &[(1, "listeners", "PLAINTEXT://:9092")],
        );
        check(
            "a\\=b=c\na\\ b c\nempty\n",
            &[(1, "a=b", "c"), (2, "a b", "c"), (3, "empty", "")],
        );
    }

    #[test]
    fn comments_and_empty_lines_are_skipped() {
        check(
            "# a=b\n  ! c=d\n\n\t\nx=1\r\ny=2\rz=3",
            &[(5, "x", "1"), (6, "y", "2"), (7, "z", "3")],
        );
    }

    #[test]
    fn odd_number_of_backslashes_continues_line() {
        check(
            "a=b,\\\n   c\nd=e\\\\\nf=g\\",
            &[(1, "a", "b,c"), (3, "d", "e\\"), (4, "f", "g")],
        );
        check("a=1\\\n# not a comment\n", &[(1, "a", "1# not a comment")]);
    }

    /// Edge cases found by comparing random texts with `java.util.Properties`.
    #[test]
    fn edge_cases_are_parsed_like_java() {
        check("\\\r!\r#u", &[]);
        check("a\n\\", &[(1, "a", ""), (2, "", "")]);
        check("a\n\\\n", &[(1, "a", ""), (2, "", "")]);
        check("\\\r#:=.abb#\\\r:#u", &[(3, "", "#u")]);
        check("\\\n\\\nb", &[(1, "b", "")]);
    }

    #[test]
    fn escapes_are_resolved() {
        check(
            "a=\\t\\n\\u00e9\\q\nb=\\uD83D\\uDE00\n",
            &[(1, "a", "\t\n\u{e9}q"), (2, "b", "\u{1f600}")],
        );

        for malformed in ["\n\na=\\u12", "\n\na=\\users", "\n\na=\\u+123"] {
            let entry = &parse_text(malformed)[0];
            assert!(
                entry.is_malformed && entry.line == 3 && entry.key == "a",
                "{entry:?}"
            );
        }

        assert_eq!(parse_latin_1(b"a=\xe9")[0].value, "\u{e9}");
    }

    #[test]
    fn lost_backslashes_are_noted() {
        for (text, is_lost) in [
            ("a=C:\\kafka", true),
            ("a=C:\\temp", true),
            ("a=C:\\\\kafka", false),
            ("a=PLAINTEXT\\://\\:9092", false),
            ("a\\b=\\u0063", false),
        ] {
            assert_eq!(parse_text(text)[0].has_lost_backslash, is_lost, "{text}");
        }
    }

    proptest! {
        #[test]
        fn no_input_causes_a_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = parse_latin_1(&bytes);
        }

        #[test]
        fn escaped_text_is_restored(key in "\\PC{1,20}", value in "\\PC{0,30}") {
            let escape = |text: &str| text.encode_utf16().map(|unit| format!("\\u{unit:04x}")).collect::<String>();
            let file = format!("{}={}", escape(&key), escape(&value));
            let entries = parse_text(&file);
            prop_assert_eq!(entries, vec![Entry { line: 1, key, value, ..Entry::default() }]);
        }
    }
}
