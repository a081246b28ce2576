//! Files that the user names, as editors and shells save them.

use std::collections::BTreeSet;

use crate::tool::Failure;

/// The failure for a file that cannot be opened or read.
pub(crate) fn unreadable(path: &str, error: &std::io::Error) -> Failure {
    Failure::Unreadable(format!("cannot read {path}: {error}"))
}

/// The content of a file.
pub(crate) fn bytes(path: &str) -> Result<Vec<u8>, Failure> {
    #[expect(
        clippy::disallowed_methods,
        reason = "a tool reads files that its user names"
    )]
    std::fs::read(path).map_err(|error| unreadable(path, &error))
}

/// The text of a file in UTF-8 or UTF-16, without the mark that editors on Windows put first.
pub(crate) fn decode(path: &str, bytes: &[u8]) -> Result<String, Failure> {
    dohle_config::unicode_text(bytes)
        .map_err(|cause| Failure::Unreadable(format!("{path}: {cause}")))
}

/// Like [`decode`], for a file with names, in which a character that was lost would name something else.
pub(crate) fn decode_names(path: &str, bytes: &[u8]) -> Result<String, Failure> {
    let text = decode(path, bytes)?;
    match text
        .lines()
        .zip(1..)
        .find(|(line, _)| line.contains(char::REPLACEMENT_CHARACTER))
    {
        Some((_, number)) => Err(Failure::Unreadable(format!(
            "{path}: line {number} is not UTF-8: save the file as UTF-8"
        ))),
        None => Ok(text),
    }
}

/// The entries that a list has more than once.
pub(crate) fn repeated<T: Ord>(entries: impl IntoIterator<Item = T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    entries
        .into_iter()
        .filter_map(|entry| seen.replace(entry))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_from_windows_are_read_or_their_encoding_is_named() {
        assert_eq!(decode("f", b"\xef\xbb\xbf{}\r\n").unwrap(), "{}\r\n");
        assert_eq!(decode("f", b"\xff\xfe{\0}\0").unwrap(), "{}");

        let latin_1 = decode_names("f", b"gr\xf6\xdfe").unwrap_err().to_string();
        assert!(
            latin_1.starts_with("f: ") && latin_1.contains("not UTF-8"),
            "{latin_1}"
        );
    }
}
