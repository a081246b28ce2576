//! Common mistakes in written settings. Kafka accepts most of them silently, with another value than was meant.

use crate::properties_file::Entry;
use crate::property::{Property, Scope, properties};

/// Explains a likely mistake in an entry of a properties file, without showing a secret. If the file was read as
/// Latin-1, it also restores the characters of UTF-8 that do not count, such as a no-break space around a name or
/// value.
pub(crate) fn slip_in_entry(entry: &mut Entry, is_latin_1: bool) -> Option<String> {
    let mut slip = None;
    let is_secret = properties()
        .find(Scope::Broker, entry.key.trim())
        .is_none_or(Property::is_sensitive);
    let shown = |value: &str| {
        if is_secret {
            "[hidden]".to_owned()
        } else {
            value.trim().to_owned()
        }
    };

    if is_latin_1 {
        if let Some(key) = as_utf_8(&entry.key) {
            entry.key = key;
        }

        if let Some(value) = as_utf_8(&entry.value) {
            if value.trim().is_ascii() {
                entry.value = value;
            } else {
                slip = Some(slip_in_value(&value, true).unwrap_or_else(|| {
                    format!(
                        "the value is read as Latin-1, as Kafka reads it; for {}, save the file with a byte-order mark",
                        shown(&value)
                    )
                }));
            }
        }
    }

    if entry.has_blank_after_backslash {
        return Some(
            "blanks follow the backslash at the end, so the value does not continue on the next line".to_owned(),
        );
    }

    // Separators and PEM text have `\t` and `\n` on purpose.
    let is_separator = entry.key.ends_with(".separator") || entry.key.ends_with(".delimiter");
    if entry.has_lost_backslash
        && !entry.key.trim().ends_with("jaas.config")
        && !is_separator
        && !entry.value.contains("-----BEGIN")
    {
        let value = shown(&entry.value);
        slip = Some(format!(
            "a backslash starts an escape, so the value is {value:?}; write \\\\ for a backslash"
        ));
    }

    slip.or_else(|| slip_in_value(&entry.value, true))
}

/// Text that was read as Latin-1 and is UTF-8; `None` for ASCII and for text that is not UTF-8.
fn as_utf_8(latin_1: &str) -> Option<String> {
    if latin_1.is_ascii() {
        return None;
    }

    let bytes: Option<Vec<u8>> = latin_1.chars().map(|c| u8::try_from(c).ok()).collect();
    String::from_utf8(bytes?).ok()
}

/// Explains a likely mistake in a value. `is_line`: it is the value of a line of a properties file.
pub(crate) fn slip_in_value(value: &str, is_line: bool) -> Option<String> {
    let value = value.trim();
    let is_quote = |c: char| {
        matches!(
            c,
            '"' | '\'' | '\u{ab}' | '\u{bb}' | '\u{2018}'..='\u{201f}'
        )
    };

    if value.chars().count() > 1 && value.starts_with(is_quote) && value.ends_with(is_quote) {
        return Some("the quotes are part of the value: remove them".to_owned());
    }

    // No-break spaces, typographic dashes and quotes, zero-width characters, and the replacement character. Windows has
    // its typographic characters where Latin-1 has controls.
    let is_odd = |c: &char| matches!(c, '\u{80}'..='\u{a0}' | '\u{2000}'..='\u{206f}' | '\u{fffd}');
    if let Some(odd) = value.chars().find(is_odd) {
        return Some(format!(
            "the value contains the character U+{:04X}: type it again",
            u32::from(odd)
        ));
    }

    if is_line && value.starts_with('[') && value.ends_with(']') {
        return Some(
            "the brackets are part of the value: remove them, or name the file .yaml if it is YAML"
                .to_owned(),
        );
    }

    if is_line && value.contains(" #") {
        return Some(
            "the value includes the text after #: a comment needs a line of its own".to_owned(),
        );
    }

    None
}

/// What to set instead of an unknown property.
pub(crate) fn instead_of(name: &str) -> Option<String> {
    let lower = name.to_ascii_lowercase().replace('_', ".");
    if let Some(property) = properties().find(Scope::Broker, &lower) {
        return Some(format!("did you mean {}?", property.name));
    }

    let new = match name {
        "port" | "host.name" => "listeners",
        "advertised.port" | "advertised.host.name" => "advertised.listeners",
        _ => return None,
    };
    Some(format!("Kafka 3.0 replaced it with {new}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn likely_mistakes_are_explained() {
        for (value, is_line, words) in [
            ("\"1\"", false, "quotes"),
            ("\u{201c}/data\u{201d}", true, "quotes"),
            ("\u{2013}1", false, "U+2013"),
            ("[/a, /b]", true, "brackets"),
            ("/data # the big disk", true, "after #"),
        ] {
            let slip = slip_in_value(value, is_line).unwrap();
            assert!(slip.contains(words), "{slip}");
        }

        for value in [
            "",
            "\"",
            "1",
            "/data/größe",
            "PLAINTEXT://[::1]:9092",
            "/data#1",
        ] {
            assert_eq!(slip_in_value(value, true), None, "{value}");
        }

        assert_eq!(slip_in_value("[a] # b", false), None);
    }

    #[test]
    fn unknown_names_lead_to_known_ones() {
        assert_eq!(
            instead_of("Num_Partitions").as_deref(),
            Some("did you mean num.partitions?")
        );
        assert_eq!(
            instead_of("port").as_deref(),
            Some("Kafka 3.0 replaced it with listeners")
        );
        assert_eq!(instead_of("zzz"), None);
    }
}
