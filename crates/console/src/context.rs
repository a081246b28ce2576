//! What all requests have in common.

use std::io;

use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};

use crate::sessions::ClusterAccess;
use crate::settings::Settings;

/// The niceness of the thread for searches. A thread of a broker gets about ten times its share of a busy core.
const SEARCH_NICENESS: i32 = 10;

/// The settings of a running console, and its thread for searches.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) settings: Settings,
    pub(crate) cluster: ClusterAccess,
    search_runtime: Mutex<Option<Runtime>>,
}

impl Context {
    pub(crate) fn new(settings: Settings, cluster: ClusterAccess) -> Self {
        Self {
            settings,
            cluster,
            search_runtime: Mutex::default(),
        }
    }

    /// The runtime for searches, tails and decoding, which the first call starts.
    pub(crate) fn search_runtime(&self) -> io::Result<Handle> {
        let mut slot = self.search_runtime.lock();
        if let Some(runtime) = &*slot {
            return Ok(runtime.handle().clone());
        }

        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("dohle-search")
            .on_thread_start(|| {
                if let Err(error) = dohle_seams::os::lower_thread_priority(SEARCH_NICENESS) {
                    tracing::debug!(%error, "cannot lower the priority of searches");
                }
            })
            .enable_all()
            .build()?;

        Ok(slot.insert(runtime).handle().clone())
    }

    /// Ends all searches, without waiting for them.
    pub(crate) fn stop_searches(&self) {
        if let Some(runtime) = self.search_runtime.lock().take() {
            runtime.shutdown_background();
        }
    }
}
