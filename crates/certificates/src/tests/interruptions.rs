//! Runs that do not finish, and files that are lost or damaged.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;

use super::{FULL, Folder, line, mode};
use crate::files::{Batch, FileAccess, Lock};

#[test]
fn the_next_run_completes_what_is_missing() {
    let folder = Folder::filled();
    let complete = folder.content();
    let names: BTreeSet<_> = complete
        .keys()
        .map(|path| path.file_name().unwrap())
        .collect();
    for name in names.into_iter().filter(|name| *name != "ca.key") {
        for path in complete.keys().filter(|path| path.ends_with(name)) {
            folder.remove(path.to_str().unwrap());
        }

        folder.run(0, FULL).unwrap();
        assert!(
            folder.content().keys().eq(complete.keys()),
            "{}",
            name.display()
        );

        let report = folder.run(0, FULL).unwrap();
        assert_eq!(
            report.matches(", kept\n").count(),
            5,
            "{}: {report}",
            name.display()
        );
    }

    // The certificates that the authority has signed before its own was lost are still good.
    folder.remove("ca/ca.pem");

    let report = folder.run(0, FULL).unwrap();
    assert!(
        line(&report, "alice").ends_with("kept, other files updated"),
        "{report}"
    );
    assert_eq!(folder.read("ca/ca.pem"), folder.read("alice/ca.pem"));
}

#[test]
fn keys_that_do_not_fit_their_certificates_are_replaced() {
    let folder = Folder::filled();
    folder.write("alice/user.key", &folder.read("bob/user.key"));
    folder.write("bob/user.pem", b"-----BEGIN CERTIFICATE-----\n");

    let report = folder.run(0, FULL).unwrap();
    for name in ["alice", "bob"] {
        assert!(
            line(&report, name).contains("did not belong together"),
            "{report}"
        );
    }

    assert!(!folder.run(0, FULL).unwrap().contains("renewed"));
}

#[test]
fn files_change_together_or_not_at_all() {
    let folder = Folder::new();
    let first = folder.path("first");
    let second = folder.path("second");
    folder.write("first", b"old");

    // Left by an interrupted run.
    folder.write(".first.tmp", b"half");
    std::fs::set_permissions(
        folder.path(".first.tmp"),
        std::fs::Permissions::from_mode(0o666),
    )
    .unwrap();
    std::fs::create_dir(&second).unwrap();

    let mut batch = Batch::default();
    batch.add(&first, b"new", FileAccess::Owner).unwrap();
    assert_eq!(mode(&folder.path(".first.tmp")), 0o600);

    let error = batch
        .add(&second, b"new", FileAccess::Owner)
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("second") && error.contains("move it away"),
        "{error}"
    );
    drop(batch);
    assert_eq!(folder.content().len(), 1, "no temporary file is left");
    assert_eq!(folder.read("first"), b"old");
}

#[test]
fn two_runs_do_not_mix() {
    let folder = Folder::filled();
    let held = Lock::on(folder.0.path()).unwrap();
    let error = folder.run(0, "--renew").unwrap_err();
    assert!(error.contains("another run is using "), "{error}");
    drop(held);
    folder.run(0, "--renew").unwrap();
}
