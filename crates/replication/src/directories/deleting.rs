//! Deletes the files that the gate has renamed, once their readers are done. If the node stops first, the next start
//! deletes them.

#![expect(clippy::disallowed_methods, reason = "this is the gate")]

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use dohle_log::RemovedFiles;
use dohle_seams::{Disk, Environment};

use crate::directories::hosted_directory::HostedDirectory;

/// Deletes files of a log directory that no log refers to, after `delay_ms`.
pub(crate) fn delete_files_later(
    environment: &Environment,
    directory: &HostedDirectory,
    removed: RemovedFiles,
    delay_ms: i64,
) {
    if removed.0.is_empty() {
        return;
    }

    run_later(environment, directory, delay_ms, move |disk| {
        for path in removed.0 {
            match disk.remove_file(&path) {
                Ok(()) => {}
                // The partition has since been deleted, with all its files.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => {
                    tracing::warn!(path = %path.display(), %error, "cannot delete a file")
                }
            }
        }
    });
}

/// Deletes folders of a log directory that end in `-delete`, after `delay_ms`.
pub(super) fn delete_folders_later(
    environment: &Environment,
    directory: &HostedDirectory,
    paths: Vec<PathBuf>,
    delay_ms: i64,
) {
    run_later(environment, directory, delay_ms, move |disk| {
        for path in paths {
            match disk.remove_directory_all(&path) {
                Ok(()) => tracing::info!(path = %path.display(), "deleted a partition's files"),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => {
                    tracing::warn!(path = %path.display(), %error, "cannot delete a partition's files")
                }
            }
        }
    });
}

fn run_later(
    environment: &Environment,
    directory: &HostedDirectory,
    delay_ms: i64,
    delete: impl FnOnce(&dyn Disk) + Send + 'static,
) {
    // Without the directory itself, whose lock must not outlive the manager.
    let pool = Arc::clone(&directory.pools().deletions);
    let disk = Arc::clone(&environment.disk);
    let delay = Duration::from_millis(u64::try_from(delay_ms).unwrap_or(0));
    environment.control_runtime.spawn(async move {
        tokio::time::sleep(delay).await;
        pool.spawn(Box::new(move || delete(&*disk)));
    });
}
