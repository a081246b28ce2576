//! The source files that programs of the suite are built from.

use std::path::PathBuf;

use anyhow::{Context, Result};

/// A file with its content.
#[derive(Debug, Clone)]
pub struct Source {
    /// The file's path.
    pub path: PathBuf,
    /// The file's content.
    pub text: String,
}

/// The files directly in `folders` whose names end with one of `endings`, sorted by path.
///
/// # Errors
/// A folder or a file cannot be read.
pub fn sources(folders: &[PathBuf], endings: &[&str]) -> Result<Vec<Source>> {
    let mut sources = Vec::new();
    for folder in folders {
        let listing = || format!("list {}", folder.display());
        for entry in std::fs::read_dir(folder).with_context(listing)? {
            let path = entry.with_context(listing)?.path();
            let name = path
                .file_name()
                .unwrap_or_default()
                .to_string_lossy()
                .into_owned();

            if endings.iter().any(|ending| name.ends_with(ending)) {
                let text = std::fs::read_to_string(&path)
                    .with_context(|| format!("read {}", path.display()))?;
                sources.push(Source { path, text });
            }
        }
    }

    sources.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(sources)
}

/// The inputs that a cached build is named after: the content of `sources`, and `more`.
#[must_use]
pub fn texts<'a>(sources: &'a [Source], more: &[&'a str]) -> Vec<&'a str> {
    more.iter()
        .copied()
        .chain(sources.iter().map(|source| source.text.as_str()))
        .collect()
}
