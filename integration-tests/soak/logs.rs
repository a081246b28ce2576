//! Writes logs to files as they come, and finds the errors in those of the nodes that no fault explains.

use std::fs::File;
use std::io::Write;
use std::path::Path;

use anyhow::{Context, Result};

use crate::faults::Kind;

/// The errors that a kind of fault causes, until the end of its round.
const EXPLAINED: [(Kind, &str); 7] = [
    (Kind::Bucket, "cannot use the bucket"),
    (Kind::Cut, "cannot use the bucket"),
    (Kind::Pause, "cannot use the bucket"),
    (Kind::FullDisk, "No space left on device"),
    (Kind::Damage, "although they were once synced to the disk"),
    (Kind::Damage, "is tried again after a repair"),
    (Kind::Damage, "cannot replicate a partition from its leader"),
];

/// Adds lines to the file `NAME.log` in `out`.
pub(crate) fn append(out: &Path, name: &str, lines: &[String]) -> Result<()> {
    if lines.is_empty() {
        return Ok(());
    }

    let file = out.join(format!("{name}.log"));
    let opened = File::options().create(true).append(true).open(&file);
    let written = opened.and_then(|mut it| it.write_all((lines.join("\n") + "\n").as_bytes()));
    written.with_context(|| format!("write {}", file.display()))
}

/// Whether a line of a node's log is an error that the fault of this round does not explain. None explains a panic.
pub(crate) fn is_unexplained(line: &str, fault: Option<Kind>) -> bool {
    let is_explained = || {
        EXPLAINED
            .iter()
            .any(|(kind, words)| Some(*kind) == fault && line.contains(words))
    };

    // All clients have valid logins, so a refusal is an error, too. A delayed request may outlast its session, though.
    let is_refusal =
        line.contains("not authenticated: ") && !line.contains("the session has ended");
    line.contains("panicked") || is_refusal || line.contains(" ERROR ") && !is_explained()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_explained_only_by_its_own_fault() {
        let error = "12:00 ERROR cannot use the bucket";
        assert!(
            !is_unexplained(error, Some(Kind::Bucket)) && !is_unexplained("12:00  WARN slow", None)
        );
        assert!(is_unexplained(error, Some(Kind::Kill)) && is_unexplained(error, None));
        assert!(is_unexplained(
            "thread panicked: cannot use the bucket",
            Some(Kind::Bucket)
        ));
    }
}
