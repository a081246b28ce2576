//! Files that the user names, as editors and shells save them.

use std::collections::BTreeSet;

use serde::de::DeserializeOwned;

use crate::tool::Failure;

/// The failure for a file that cannot be opened or read.
pub(crate) fn unreadable(path: &str, error: &std::io::Error) -> Failure {
    Failure::File(format!("cannot read {path}: {error}"))
}

/// The content of a file.
pub(crate) fn bytes(path: &str) -> Result<Vec<u8>, Failure> {
    #[expect(clippy::disallowed_methods, reason = "a tool reads files that its user names")]
    std::fs::read(path).map_err(|error| unreadable(path, &error))
}

/// The text of a file in UTF-8, without the mark that editors on Windows put first.
pub(crate) fn decode(path: &str, bytes: &[u8]) -> Result<String, Failure> {
    if bytes.starts_with(b"\xff\xfe") || bytes.starts_with(b"\xfe\xff") {
        return Err(Failure::File(format!("{path} is in UTF-16: save it as UTF-8")));
    }
    Ok(String::from_utf8_lossy(bytes).trim_start_matches('\u{feff}').to_owned())
}

/// Reads a JSON file. An error names the line and the column, and shows the `example`.
pub(crate) fn json<T: DeserializeOwned>(path: &str, example: &str) -> Result<T, Failure> {
    let parsed = serde_json::from_str(&decode(path, &bytes(path)?)?);
    parsed.map_err(|error| Failure::File(format!("{path}: {error}. The file must be JSON such as {example}")))
}

/// Checks the field `version` of a JSON file.
pub(crate) fn check_version(version: Option<i32>) -> Result<(), Failure> {
    match version {
        None | Some(1) => Ok(()),
        Some(other) => Err(Failure::text(format!("Not supported version field value {other}"))),
    }
}

/// The entries that a list has more than once.
pub(crate) fn repeated<T: Ord>(entries: impl IntoIterator<Item = T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    entries.into_iter().filter_map(|entry| seen.replace(entry)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_from_windows_are_read_or_their_encoding_is_named() {
        assert_eq!(decode("f", b"\xef\xbb\xbf{}\r\n").unwrap(), "{}\r\n");
        assert_eq!(decode("f", b"\xff\xfe{\0").unwrap_err().to_string(), "f is in UTF-16: save it as UTF-8");
    }
}
