//! Which build this program is.

use std::sync::{LazyLock, OnceLock};

pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Sets the commit. To be called before the other functions.
pub(crate) fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

pub(crate) fn commit() -> &'static str {
    COMMIT.get().unwrap_or(&"unknown")
}

/// The version and the commit, for example `0.1.0 (commit 0c3ec25c)`.
pub(crate) fn description() -> &'static str {
    static DESCRIPTION: LazyLock<String> =
        LazyLock::new(|| format!("{VERSION} (commit {})", commit()));
    &DESCRIPTION
}
