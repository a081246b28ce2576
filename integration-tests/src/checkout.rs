//! The location of this package.

use std::path::PathBuf;

/// The folder of this package in the checkout whose tests cargo is running, which may be those of another package.
/// Without cargo, it is the checkout of the working directory. Checkouts share compiled programs, so these contain no
/// path of one.
#[must_use]
pub fn package_folder() -> PathBuf {
    let running = std::env::var_os("CARGO_MANIFEST_DIR").map_or_else(
        || std::env::current_dir().unwrap_or_default(),
        PathBuf::from,
    );
    let mut candidates = running
        .ancestors()
        .map(|folder| folder.join("integration-tests"));

    candidates
        .find(|folder| folder.join("Cargo.toml").is_file())
        .unwrap_or(running)
}
