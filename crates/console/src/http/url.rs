//! Addresses of the console's own pages.
//!
//! A group or a user may have any name. Percent-encoding is not enough to put it into a path: browsers resolve
//! `%2E%2E`, and proxies decode `%2F` and merge slashes. So such characters are written as `~2E` and `~2F`, and the
//! empty name as `~`.

use std::fmt::{self, Display, Write};

use maud::Render;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// An address within the console, with the path prefix of a proxy. Templates can use it as the value of an attribute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Url {
    /// The path prefix, encoded and without a slash at its end.
    prefix: String,
    /// The encoded path. Each segment begins with a slash, so the path of the overview is empty.
    path: String,
    query: Vec<(String, String)>,
}

impl Url {
    /// The address of the overview. `prefix` is empty, or an encoded path without a slash at its end.
    pub(crate) fn root(prefix: &str) -> Self {
        Self {
            prefix: prefix.to_owned(),
            path: String::new(),
            query: Vec::new(),
        }
    }

    /// Appends a segment to the path. It may be any name.
    #[must_use]
    pub(crate) fn join(mut self, segment: impl Display) -> Self {
        self.path.push('/');
        self.path
            .extend(utf8_percent_encode(&escape(&segment.to_string()), ESCAPED));
        self
    }

    /// Sets a field of the query, in place of any earlier values.
    #[must_use]
    pub(crate) fn with(self, name: &str, value: impl Display) -> Self {
        self.without(name).adding(name, value)
    }

    /// Adds a value to the query, beside any earlier values of the field.
    #[must_use]
    pub(crate) fn adding(mut self, name: &str, value: impl Display) -> Self {
        self.query.push((name.to_owned(), value.to_string()));
        self
    }

    /// The first value of a field of the query.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.query
            .iter()
            .find(|(field, _)| field == name)
            .map(|(_, value)| value.as_str())
    }

    /// The names and values of the query, not encoded.
    pub(crate) fn query(&self) -> &[(String, String)] {
        &self.query
    }

    /// Removes a field from the query.
    #[must_use]
    pub(crate) fn without(mut self, name: &str) -> Self {
        self.query.retain(|(field, _)| field != name);
        self
    }
}

impl Display for Url {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "{}{}",
            self.prefix,
            if self.path.is_empty() {
                "/"
            } else {
                &self.path
            }
        )?;

        for (index, (name, value)) in self.query.iter().enumerate() {
            formatter.write_char(if index == 0 { '?' } else { '&' })?;
            write!(
                formatter,
                "{}={}",
                utf8_percent_encode(name, ESCAPED),
                utf8_percent_encode(value, ESCAPED)
            )?;
        }

        Ok(())
    }
}

impl Render for Url {
    fn render_to(&self, buffer: &mut String) {
        self.to_string().render_to(buffer);
    }
}

fn escape(name: &str) -> String {
    match name {
        "" => "~".to_owned(),
        "." | ".." => "~2E".repeat(name.len()),
        _ => name.chars().fold(String::new(), |mut escaped, character| {
            if character.is_ascii_control() || matches!(character, '~' | '/' | '\\' | '%' | ';') {
                escaped.push('~');
                escaped.push_str(&hex::encode_upper([character as u8]));
            } else {
                escaped.push(character);
            }

            escaped
        }),
    }
}

/// The name in a segment of a path. `None` if it is not UTF-8.
pub(super) fn decode_segment(segment: &str) -> Option<String> {
    let text = percent_decode_str(segment).decode_utf8().ok()?;
    if text == "~" {
        return Some(String::new());
    }

    let mut parts = text.split('~');
    let mut name = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part
            .get(..2)
            .and_then(|digits| hex::decode(digits).ok())
            .as_deref()
        {
            Some(&[byte]) if byte.is_ascii() => {
                name.push(char::from(byte));
                name.push_str(&part[2..]);
            }
            // A viewer has typed the name as it is.
            _ => name.extend(["~", part]),
        }
    }

    Some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_name_is_one_segment_that_browsers_and_proxies_leave_alone() {
        for name in [
            "", ".", "..", "...", "~", "~2F", "a/b", "../x", "a\\b", "100%2F", "<b>&\"'", "ä ?#;",
            "\0\r\n",
        ] {
            let url = Url::root("").join(name).to_string();
            let segment = &url[1..];
            assert_eq!(decode_segment(segment).as_deref(), Some(name));

            let decoded = percent_decode_str(segment).decode_utf8().unwrap();
            assert!(
                !matches!(&*decoded, "" | "." | "..") && !decoded.contains(['/', '\\', '%', '\0']),
                "{url}"
            );
            assert!(!segment.contains(['?', '#', '<', '"', ' ']), "{url}");
        }

        assert_eq!(decode_segment("a%2Fb~c").as_deref(), Some("a/b~c"));
    }

    #[test]
    fn address_has_the_prefix_and_an_encoded_query() {
        assert_eq!(Url::root("").to_string(), "/");
        assert_eq!(Url::root("/kafka").to_string(), "/kafka/");

        let url = Url::root("/kafka")
            .join("topics")
            .with("q", "old")
            .with("page", 2)
            .with("q", "a&b c");
        assert_eq!(url.to_string(), "/kafka/topics?page=2&q=a%26b%20c");
    }
}
