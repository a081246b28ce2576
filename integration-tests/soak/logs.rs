//! Finds the errors in the logs of the nodes that no fault explains.

use dohle_integration_tests::harness::logs::is_error;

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
    line.contains("panicked") || is_refusal || is_error(line) && !is_explained()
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
