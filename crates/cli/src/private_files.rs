//! Keeps what Dohle stores from the other accounts of the machine.

use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use anyhow::Context;
use rustix::fs::Mode;
use rustix::process::umask;

/// Lets this process create no file or folder with rights for others, which also covers those of RocksDB. The group
/// keeps what the operator's umask gives it, because containers share their volumes through a group.
pub(crate) fn deny_others() {
    let chosen = umask(Mode::RWXG | Mode::RWXO);
    umask(chosen | Mode::RWXO);
}

/// Writes a file that only its owner can read. It is written again at each start, which is quicker without a sync.
pub(crate) fn write_private(path: &Path, contents: &[u8]) -> anyhow::Result<()> {
    let mut options = std::fs::OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);

    #[expect(
        clippy::disallowed_methods,
        reason = "this is never part of a simulation"
    )]
    let written = options
        .open(path)
        .and_then(|mut file| file.write_all(contents));
    written.with_context(|| format!("cannot write {}", path.display()))
}
