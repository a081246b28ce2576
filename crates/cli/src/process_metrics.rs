//! The metrics of a process: its build, its certificates, and what the operating system keeps.

#[cfg(target_os = "linux")]
mod linux;

use dohle_broker::metrics::{BUILD_INFO, CERTIFICATE_END, CERTIFICATE_START, Values};

use crate::version::{VERSION, commit};

/// Adds the metrics of this process. Those that the system does not show are left out.
pub(crate) fn read(values: &mut Values) {
    values.all(
        &BUILD_INFO,
        [([VERSION.to_owned(), commit().to_owned()], 1)],
    );

    let stores = dohle_tls::stores_in_use();
    if !stores.is_empty() {
        let ends = stores.iter().map(|it| (it.store.as_str(), it.not_after));
        values.by_label(&CERTIFICATE_END, ends);

        let starts = stores.iter().map(|it| (it.store.as_str(), it.not_before));
        values.by_label(&CERTIFICATE_START, starts);
    }

    #[cfg(target_os = "linux")]
    if let Err(error) = linux::read(values) {
        tracing::debug!(%error, "cannot read all metrics of the process");
    }
}
