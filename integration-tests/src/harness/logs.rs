//! The logs of nodes and clients: finds errors in them, and writes them to files as they come.

use std::fs::File;
use std::io::Write;
use std::path::Path;

use anyhow::{Context, Result};

/// Whether a line of Dohle's log asks an operator to act.
#[must_use]
pub fn is_error(line: &str) -> bool {
    line.contains(" ERROR ") || line.contains("panicked")
}

/// Adds lines to the file `NAME.log` in a folder.
///
/// # Errors
/// The file cannot be written.
pub fn append(folder: &Path, name: &str, lines: &[String]) -> Result<()> {
    if lines.is_empty() {
        return Ok(());
    }

    let path = folder.join(format!("{name}.log"));
    let text = lines.join("\n") + "\n";
    let opened = File::options().create(true).append(true).open(&path);
    let written = opened.and_then(|mut file| file.write_all(text.as_bytes()));
    written.with_context(|| format!("write {}", path.display()))
}
