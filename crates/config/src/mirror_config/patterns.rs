//! Lists of regular expressions that select topics, groups and settings.

use std::collections::BTreeSet;

use dohle_java_regex::translate;
use regex::{RegexSet, RegexSetBuilder};

use super::is_made_of;

/// The limit of a compiled list. Matching takes at most time in proportion to this size and to the length of the name.
const COMPILED_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Regular expressions, each of which has to match a whole name.
#[derive(Clone, Debug)]
pub struct NamePatterns {
    written: Vec<String>,
    anchored: RegexSet,
}

impl NamePatterns {
    /// Reads a list that is separated by commas.
    ///
    /// # Errors
    /// If a pattern is invalid, too large, or needs backtracking.
    pub fn parse(list: &str) -> Result<Self, String> {
        let written = split(list);
        let anchor = |pattern: &String| Ok(format!("^(?:{})$", in_library_syntax(pattern)?));
        let anchored: Result<Vec<_>, String> = written.iter().map(anchor).collect();
        let anchored = compile(anchored?)?;
        Ok(Self { written, anchored })
    }

    /// Whether there is no pattern, so that nothing matches.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.written.is_empty()
    }

    /// Whether any pattern matches.
    #[must_use]
    pub fn matches(&self, name: &str) -> bool {
        self.anchored.is_match(name)
    }

    /// Whether a pattern is this very name. Its dots may be escaped.
    #[must_use]
    pub fn names(&self, name: &str) -> bool {
        self.written
            .iter()
            .any(|pattern| pattern.replace("\\.", ".") == name)
    }

    /// The patterns that match none of the names.
    pub fn unmatched<'a>(&self, names: impl Iterator<Item = &'a str>) -> Vec<&str> {
        let matched: BTreeSet<usize> = names.flat_map(|name| self.anchored.matches(name)).collect();
        let unmatched = self
            .written
            .iter()
            .enumerate()
            .filter(|(index, _)| !matched.contains(index));
        unmatched.map(|(_, pattern)| pattern.as_str()).collect()
    }
}

/// A valid pattern in the syntax of the library `regex`. One that is written in that syntax keeps its meaning, because
/// it may be stored. Any other one has the meaning that it has in Java.
fn in_library_syntax(pattern: &str) -> Result<String, String> {
    // Each is tried alone, because `a)|(b` would pass between the anchors.
    let check = |pattern: String| compile([&pattern]).map(|_| pattern);
    if is_made_of(pattern, "._-") {
        return Ok(pattern.to_owned());
    }

    check(pattern.to_owned()).or_else(|error| {
        // Names have no line ends, for which Java's `$` needs a look-ahead.
        let translated = translate("$").and_then(|end| Ok(translate(pattern)?.replace(&end, "$")));
        let translated = translated.ok();
        translated.and_then(|it| check(it).ok()).ok_or(error)
    })
}

fn compile(patterns: impl IntoIterator<Item = impl AsRef<str>>) -> Result<RegexSet, String> {
    let compiled = RegexSetBuilder::new(patterns)
        .dot_matches_new_line(true)
        .size_limit(COMPILED_BYTES_MAX)
        .build();

    compiled.map_err(|error| {
        // The library points at the mistake in a line of its own.
        let text = error.to_string();
        let lines: Vec<_> = text
            .lines()
            .map(str::trim)
            .filter(|line| !line.trim_matches(['^', ' ']).is_empty())
            .collect();

        format!(
            "it takes regular expressions such as orders,logs-.* ({})",
            lines.join(" ")
        )
    })
}

/// Divides a list at its commas, except for those within brackets, as in `a{1,3}`, or after a backslash.
fn split(list: &str) -> Vec<String> {
    let mut closing = None;
    let mut is_escaped = false;
    let parts = list.split(|letter| {
        match (letter, closing) {
            _ if is_escaped => is_escaped = false,
            ('\\', _) => is_escaped = true,
            (',', None) => return true,
            ('[', None) => closing = Some(']'),
            ('{', None) => closing = Some('}'),
            _ if closing == Some(letter) => closing = None,
            _ => {}
        }

        false
    });

    parts
        .map(str::trim)
        .filter(|part| !part.is_empty())
        .map(str::to_owned)
        .collect()
}
