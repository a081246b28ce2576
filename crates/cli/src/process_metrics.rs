//! The metrics that the operating system keeps of a process.

#[cfg(target_os = "linux")]
mod linux;

use dohle_broker::metrics::{BUILD_INFO, Values};

use crate::version::{VERSION, commit};

/// Adds the metrics of this process. Those that the system does not show are left out.
pub(crate) fn read(values: &mut Values) {
    values.all(
        &BUILD_INFO,
        [([VERSION.to_owned(), commit().to_owned()], 1)],
    );

    #[cfg(target_os = "linux")]
    if let Err(error) = linux::read(values) {
        tracing::debug!(%error, "cannot read all metrics of the process");
    }
}
