//! The location of this package.

use std::path::PathBuf;

/// The folder of this package in the clone whose tests cargo is running, which may be those of another package. Clones that share a
/// cache may run each other's binaries, so the path recorded at compile time is used only if the program was started without cargo.
#[must_use]
pub fn package_folder() -> PathBuf {
    let running =
        std::env::var_os("CARGO_MANIFEST_DIR").map_or_else(|| env!("CARGO_MANIFEST_DIR").into(), PathBuf::from);
    let mut candidates = running.ancestors().map(|folder| folder.join("integration-tests"));
    candidates.find(|folder| folder.join("Cargo.toml").is_file()).unwrap_or(running)
}
