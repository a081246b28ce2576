//! The `sasl.jaas.config` of a mirror.
//!
//! Its syntax is narrower than that of JAAS, where a comment or a repeated option could carry a password past the
//! checks. Logins get a text that is rebuilt from what was checked.

use std::collections::BTreeMap;

use super::is_made_of;
use crate::references::Escape;

const KINDS: [&str; 4] = [
    "PlainLoginModule",
    "ScramLoginModule",
    "OAuthBearerLoginModule",
    "Krb5LoginModule",
];
const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

/// A login module. It has no `Debug`, because its options may have been resolved.
pub(super) struct ModuleText {
    kind: &'static str,
    pub(super) options: BTreeMap<String, String>,
}

impl ModuleText {
    /// Parses a module. The error repeats nothing of the text.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        Self::read(text).ok_or_else(|| {
            format!(
                "it must have the form CLASS required NAME=\"VALUE\" ...; without comments or repeated options, and with \
                 one of the classes {}",
                KINDS.join(", ")
            )
        })
    }

    fn read(text: &str) -> Option<Self> {
        let (class, rest) = word(text.trim().strip_suffix(';')?);
        let kind = KINDS
            .into_iter()
            .find(|kind| class.rsplit('.').next() == Some(*kind) && is_made_of(class, "."))?;
        let (flag, mut rest) = word(rest);
        FLAGS
            .iter()
            .find(|known| flag.eq_ignore_ascii_case(known))?;

        let mut options = BTreeMap::new();
        while !rest.is_empty() {
            let (name, after) = rest.split_once('=')?;
            let name = name.trim();
            let (value, after) = value(after.trim_start())?;
            if !is_made_of(name, "._-") || options.insert(name.to_owned(), value).is_some() {
                return None;
            }

            rest = after.trim_start();
        }

        Some(Self { kind, options })
    }

    pub(super) fn to_text(&self) -> String {
        let options = self
            .options
            .iter()
            .map(|(name, value)| format!(" {name}=\"{}\"", Escape::Jaas.apply(value.clone())));
        format!("{} required{};", self.kind, options.collect::<String>())
    }
}

/// Splits a text into its first word and the rest.
fn word(text: &str) -> (&str, &str) {
    text.split_once(char::is_whitespace)
        .map_or((text, ""), |(word, rest)| (word, rest.trim_start()))
}

/// The value at the beginning, without its quotes, and the rest.
fn value(text: &str) -> Option<(String, &str)> {
    let mut letters = text.chars();
    let Some(quote) = letters.next().filter(|first| matches!(first, '"' | '\'')) else {
        let (value, rest) = word(text);
        return (!value.is_empty() && !value.contains([';', '=', '"', '\'']))
            .then(|| (value.to_owned(), rest));
    };

    let mut value = String::new();
    loop {
        match letters.next()? {
            letter if letter == quote => return Some((value, letters.as_str())),
            // After a backslash, Java reads letters and digits as codes.
            '\\' => value.push(letters.next().filter(|it| !it.is_alphanumeric())?),
            letter => value.push(letter),
        }
    }
}
