//! Gives mirrors the encryption and the logins of the tools, with the secrets that this node allows them.

use std::any::Any;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use dohle_client::{ClientError, Properties, StreamSecurity};
use dohle_config::{MirrorSecrets, MirrorSecurity, ResolvedSecurity, SecretSource, ServerConfig};
use dohle_mirroring::{Protection, SourceSecurity};
use dohle_network::{ByteStream, Credentials};
use dohle_seams::{Disk, Environment, FileFacts, Offload, OffloadExt};
use futures_util::future::BoxFuture;

use crate::configuration::HostSource;

const THREADS_MAX: usize = 2;

impl SecretSource for HostSource<'_> {
    fn real_path(&self, path: &Path) -> io::Result<PathBuf> {
        path.canonicalize()
    }
}

/// Reads the secrets of mirrors.
#[derive(Clone, Debug)]
pub(crate) struct SecretLoader {
    secrets: MirrorSecrets,
    disk: Arc<dyn Disk>,
    /// A pool of threads of its own, so that a stalled mount with secrets holds up no other work.
    pool: Arc<dyn Offload>,
}

impl SecretLoader {
    pub(crate) fn new(config: &ServerConfig, environment: &Environment) -> Self {
        let pool = environment.offload.pool("mirror-secrets", THREADS_MAX);
        Self {
            secrets: config.mirror_secrets(),
            disk: Arc::clone(&environment.disk),
            pool,
        }
    }

    /// Reads the secrets. Blocks.
    fn read(
        &self,
        settings: &MirrorSecurity,
        former: Option<Arc<dyn Protection>>,
    ) -> Result<Arc<dyn Protection>, String> {
        let resolved = self
            .secrets
            .resolve(settings, &HostSource(&*self.disk))
            .map_err(|error| error.to_string())?;

        // The client reports a file that it cannot read.
        let files: Vec<_> = resolved
            .files
            .iter()
            .map(|path| self.disk.facts(path).ok().flatten())
            .collect();

        if let Some(former) = former
            && let Some(loaded) = (&*former as &dyn Any).downcast_ref::<LoadedSecrets>()
            && (&loaded.resolved, &loaded.files) == (&resolved, &files)
        {
            return Ok(former);
        }

        let mut properties = Properties::default();
        resolved
            .properties
            .iter()
            .for_each(|(name, value)| properties.set(name, value));

        let security = StreamSecurity::new(&properties, |warning| {
            tracing::warn!(warning, "a mirror ignores a setting")
        });
        let security = security.map_err(|error| resolved.redact(&error.message()))?;

        Ok(Arc::new(LoadedSecrets {
            security,
            resolved,
            files,
        }))
    }
}

impl SourceSecurity for SecretLoader {
    fn load<'a>(
        &'a self,
        settings: &'a MirrorSecurity,
        former: Option<Arc<dyn Protection>>,
    ) -> BoxFuture<'a, Result<Arc<dyn Protection>, String>> {
        let loader = self.clone();
        let settings = settings.clone();
        Box::pin(self.pool.run(move || loader.read(&settings, former)))
    }
}

/// The keys and the account of a mirror, with what they were made from.
struct LoadedSecrets {
    security: StreamSecurity,
    resolved: ResolvedSecurity,
    files: Vec<Option<FileFacts>>,
}

impl fmt::Debug for LoadedSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LoadedSecrets").finish_non_exhaustive()
    }
}

impl Protection for LoadedSecrets {
    fn encrypt<'a>(
        &'a self,
        address: (&'a str, u16),
        stream: Box<dyn ByteStream>,
    ) -> BoxFuture<'a, Result<Box<dyn ByteStream>, String>> {
        Box::pin(async move {
            self.security
                .encrypt(address, stream)
                .await
                .map_err(|error| match error {
                    ClientError::Handshake(reason) | ClientError::Disconnected(reason) => reason,
                    other => other.to_string(),
                })
        })
    }

    fn credentials(&self, host: &str) -> Option<Arc<dyn Credentials>> {
        self.security.credentials(host)
    }

    fn redact(&self, message: &str) -> String {
        self.resolved.redact(message)
    }
}
