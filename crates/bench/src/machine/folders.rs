//! Copies of data folders.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// Copies a folder through the page cache. The copy is then in memory and not yet on the disk, like the records of a
/// server that was just killed. Kafka's indexes keep their holes.
///
/// # Errors
/// If `cp` is missing or fails.
pub(crate) fn copy(from: &Path, to: &Path) -> Result<()> {
    let mut cp = Command::new("cp");
    cp.args(["--archive", "--no-target-directory", "--reflink=never"])
        .arg(from)
        .arg(to);

    let output = cp.output().context("start cp")?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );

    Ok(())
}
