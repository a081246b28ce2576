//! What `dohle status` learns about the security of this process: its certificates, its closed ports, and who can read
//! its metadata.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dohle_broker::Inspect;
use dohle_config::ServerConfig;
use dohle_http::server::Service;
use dohle_protocol::messages::describe_node_security_response::{
    CertificateStore, ClosedPort, NodeSecurity,
};
use dohle_quorum::METADATA_FOLDER;
use dohle_seams::{Environment, Offload, OffloadExt};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::timeout;

/// The longest wait for the disk with the metadata.
const DISK_TIME_MAX: Duration = Duration::from_millis(500);

/// The bits with which other accounts read a file, and pass through a folder.
const OTHERS_READ: u32 = 0o004;
const OTHERS_PASS: u32 = 0o001;

/// Examines this process.
#[derive(Debug)]
pub(crate) struct Inspection {
    closed_ports: Mutex<Vec<ClosedPort>>,
    metadata_directory: PathBuf,
    /// A thread of its own, so that questions about a stalled disk hold up no other work.
    pool: Arc<dyn Offload>,
}

impl Inspection {
    pub(crate) fn new(config: &ServerConfig, environment: &Environment) -> Arc<Self> {
        Arc::new(Self {
            closed_ports: Mutex::default(),
            metadata_directory: config.metadata_log_dir.clone(),
            pool: environment.offload.pool("inspection", 1),
        })
    }

    /// Returns what serves a port. If there is an error instead, it becomes a finding: Kafka's clients do not depend on
    /// these ports, so the node runs without it.
    pub(crate) fn unless_closed<T>(
        &self,
        service: Service,
        opened: anyhow::Result<T>,
    ) -> Option<T> {
        let error = match opened {
            Ok(opened) => return Some(opened),
            Err(error) => error,
        };

        let service = service.name().to_owned();
        let reason = crate::explain(&error);
        tracing::error!("there is no {service}: {reason}");

        self.closed_ports
            .lock()
            .push(ClosedPort { service, reason });
        None
    }
}

impl Inspect for Inspection {
    fn inspect(&self) -> BoxFuture<'_, NodeSecurity> {
        Box::pin(async {
            let directory = self.metadata_directory.clone();
            let readable = self.pool.run(move || readable_metadata(&directory));
            let readable = timeout(DISK_TIME_MAX, readable).await.unwrap_or_default();

            let stores = dohle_tls::stores_in_use().into_iter();
            let stores = stores.map(|validity| CertificateStore {
                name: validity.store,
                subject: validity.subject,
                not_before: validity.not_before,
                not_after: validity.not_after,
            });

            NodeSecurity {
                stores: stores.collect(),
                closed_ports: self.closed_ports.lock().clone(),
                readable_metadata_path: readable.map(|path| path.display().to_string()),
                ..NodeSecurity::default()
            }
        })
    }
}

/// The real path of a metadata log directory, if other accounts can read any of the metadata in it.
fn readable_metadata(directory: &Path) -> Option<PathBuf> {
    let directory = directory.canonicalize().ok()?;
    let is_reached = directory
        .ancestors()
        .all(|folder| grants(folder, OTHERS_PASS));
    let has_readable = [METADATA_FOLDER, "bootstrap.checkpoint"]
        .iter()
        .any(|name| is_readable(&directory.join(name)));

    (is_reached && has_readable).then_some(directory)
}

/// Whether other accounts can read a file, or one below a folder.
fn is_readable(path: &Path) -> bool {
    #[expect(clippy::disallowed_methods, reason = "a simulated disk has no modes")]
    let Ok(entries) = path.read_dir() else {
        return grants(path, OTHERS_READ);
    };

    let mut entries = entries.flatten().filter(|entry| !entry.path().is_symlink());
    grants(path, OTHERS_PASS) && entries.any(|entry| is_readable(&entry.path()))
}

fn grants(path: &Path, bit: u32) -> bool {
    path.metadata()
        .is_ok_and(|facts| facts.permissions().mode() & bit != 0)
}
