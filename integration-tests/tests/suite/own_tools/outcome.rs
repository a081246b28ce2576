//! The result of a call, without the parts that differ from run to run.

use std::collections::BTreeSet;

/// The result of a call.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Outcome {
    pub(super) status: i32,
    /// Without the order of lines, which is that of a hash table in some of Kafka's tools.
    pub(super) output: Vec<String>,
    /// The first line on standard error that is not a part of a log.
    pub(super) first_error: Option<String>,
    /// The options that the help on standard error lists.
    pub(super) options: BTreeSet<String>,
}

impl Outcome {
    /// The status and the kinds of lines, without digits and the padding that depends on them.
    pub(super) fn shape(&self) -> (i32, BTreeSet<String>) {
        let plain = |line: &String| {
            line.replace(|letter: char| letter.is_ascii_digit() || letter == '-', "")
                .split_whitespace()
                .collect::<Vec<_>>()
                .join(" ")
        };

        (self.status, self.output.iter().map(plain).collect())
    }
}

/// The option that a line of help describes.
pub(super) fn option_of(line: &str) -> Option<String> {
    // Continued descriptions may begin with an option, too, far more to the right.
    const INDENT_MAX: usize = 6;

    // A star marks a required one.
    let text = line.trim_start_matches([' ', '*']);
    if !text.starts_with('-') || line.len() - text.len() > INDENT_MAX {
        return None;
    }

    let name = text
        .split([' ', ',', '='])
        .find(|word| word.starts_with("--"))?;
    name[2..]
        .starts_with(|first: char| first.is_ascii_alphabetic())
        .then(|| name.to_owned())
}

/// Whether a line shows the level of a crate's or a module's logger. A node lists such a logger only once it has
/// reached one of its messages, which may depend on timing, as the warning about a slow disk does.
pub(super) fn is_logger_of_module(line: &str) -> bool {
    let name = line
        .strip_prefix("  ")
        .and_then(|line| line.split_once('='))
        .map_or("", |(name, _)| name);
    line.contains(" sensitive=") && (name.starts_with("dohle_") || name.contains("::"))
}

/// Sorts the names in `[b], [a]`, whose order is another in each JVM.
pub(super) fn with_sorted_list(line: &str) -> String {
    const BETWEEN: &str = "], [";

    let sorted = || {
        let start = line[..line.find(BETWEEN)?].rfind('[')? + 1;
        let last = line.rfind(BETWEEN)? + BETWEEN.len();
        let end = last + line[last..].find(']')?;
        let mut names: Vec<&str> = line[start..end].split(BETWEEN).collect();
        names.sort_unstable();

        Some([&line[..start], &names.join(BETWEEN), &line[end..]].concat())
    };

    sorted().unwrap_or_else(|| line.to_owned())
}

/// Replaces ids, times and ports, which are others in each run.
pub(super) fn without_numbers(line: &str, ports: &[u16]) -> String {
    let is_part = |letter: char| letter.is_ascii_alphanumeric() || letter == '-' || letter == '_';
    let mut plain = String::new();
    let mut rest = line;
    while let Some(start) = rest.find(is_part) {
        let (before, word) = rest.split_at(start);
        let (word, after) =
            word.split_at(word.find(|letter| !is_part(letter)).unwrap_or(word.len()));
        let is_number = word.bytes().all(|letter| letter.is_ascii_digit());
        plain += before;

        // The whole part of a measured rate may happen to equal a port.
        let has_fraction = matches!(after.as_bytes(), [b'.', b'0'..=b'9', ..]);

        plain += match word.len() {
            _ if !has_fraction && word.parse().is_ok_and(|port| ports.contains(&port)) => "PORT",
            13 if is_number => "TIME",
            // Of a topic, a cluster or a directory.
            22 if word
                .bytes()
                .any(|letter| letter.is_ascii_digit() || letter.is_ascii_uppercase()) =>
            {
                "ID"
            }
            // The id of a member ends with a random one.
            36.. if word
                .bytes()
                .rev()
                .take(36)
                .filter(|letter| *letter == b'-')
                .count()
                == 4 =>
            {
                "UUID"
            }
            _ => word,
        };

        rest = after;
    }

    plain + rest
}
