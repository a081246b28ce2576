//! The key and trust stores in use. A node reads them when it first needs them, and again when their files or its
//! settings change. It never does so on a runtime: the disk may be slow, and the password of a store is hashed
//! thousands of times.

use std::collections::BTreeMap;
use std::sync::{Arc, Once};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use dohle_config::ServerConfig;
use dohle_seams::{Environment, OffloadExt};
use dohle_tls::{ClientTls, ServerTls, Store, TlsOptions, try_handshake};
use parking_lot::Mutex;

use crate::configuration::HostSource;
use crate::tls_settings::{name_changes, options, principal_rules};

/// The time between two looks at the files.
const INTERVAL: Duration = Duration::from_secs(30);
/// The longest time for which a change of the settings waits for the files. They are still read afterwards.
const READING_MAX: Duration = Duration::from_secs(2);

/// The settings of a listener's stores, with the times at which their files were written.
#[derive(Clone, Debug, PartialEq)]
struct StoreVersion {
    options: TlsOptions,
    written: Vec<Option<SystemTime>>,
}

/// The users of one listener's stores.
#[derive(Clone, Debug)]
struct ListenerTls {
    version: StoreVersion,
    /// The TLS of the listener itself.
    server: Option<ServerTls>,
    /// The TLS of connections to this listener of other nodes.
    client: Option<ClientTls>,
    /// The last reason against newer stores, which the log has already.
    logged_error: Option<String>,
}

/// The stores of all listeners.
#[derive(Debug)]
pub(crate) struct TlsStores {
    environment: Environment,
    config: Mutex<Arc<ServerConfig>>,
    /// The stores in use, by listener. This is not locked while a file is read, because every new connection to another
    /// node needs it.
    tls: Mutex<BTreeMap<String, ListenerTls>>,
    /// A lock that is held while files are read, so that older stores never replace newer ones.
    reading: Mutex<()>,
    watching: Once,
}

impl TlsStores {
    pub(crate) fn new(config: &ServerConfig, environment: &Environment) -> Arc<Self> {
        Arc::new(Self {
            environment: environment.clone(),
            config: Mutex::new(Arc::new(config.clone())),
            tls: Mutex::default(),
            reading: Mutex::default(),
            watching: Once::new(),
        })
    }

    /// The TLS of a listener.
    ///
    /// # Errors
    /// If its settings or stores cannot be used.
    pub(crate) async fn server(self: &Arc<Self>, listener: &str) -> Result<ServerTls> {
        let rules = principal_rules(&self.config.lock(), listener)?;
        self.open(listener, |tls| {
            let server = ServerTls::new(&tls.version.options)?.with_rules(rules);
            Ok(tls.server.insert(server).clone())
        })
        .await
    }

    /// The TLS of connections to this listener of other nodes.
    ///
    /// # Errors
    /// If its settings or stores cannot be used.
    pub(crate) async fn client(self: &Arc<Self>, listener: &str) -> Result<ClientTls> {
        if let Some(client) = self
            .tls
            .lock()
            .get(listener)
            .and_then(|tls| tls.client.clone())
        {
            return Ok(client);
        }

        self.open(listener, |tls| match &tls.client {
            Some(client) => Ok(client.clone()),
            None => Ok(tls
                .client
                .insert(ClientTls::new(&tls.version.options)?)
                .clone()),
        })
        .await
    }

    /// Tries the stores that `changed` names.
    ///
    /// # Errors
    /// The reason why those of a listener could not replace the ones in use.
    pub(crate) async fn check(self: &Arc<Self>, changed: ServerConfig) -> Result<()> {
        self.read(move |stores, _| {
            stores.in_use().iter().try_for_each(|(listener, tls)| {
                let checked = stores.check_listener(&changed, listener, tls);
                checked.with_context(|| {
                    format!("listener {listener} cannot use the new settings of TLS")
                })
            })
        })
        .await
    }

    /// Uses the stores that `config` names from now on.
    pub(crate) async fn follow(self: &Arc<Self>, config: Arc<ServerConfig>) {
        *self.config.lock() = config;

        if self.watching.is_completed()
            && tokio::time::timeout(READING_MAX, self.read(Self::renew))
                .await
                .is_err()
        {
            tracing::warn!(
                "the key and trust stores are slow to read; the former ones stay until then"
            );
        }
    }

    /// Runs blocking work with the latest settings.
    async fn read<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self, &ServerConfig) -> T + Send + 'static,
    ) -> T {
        let stores = Arc::clone(self);
        let work = move || {
            let _turn = stores.reading.lock();
            let config = Arc::clone(&stores.config.lock());
            work(&stores, &config)
        };
        self.environment.offload.run(work).await
    }

    /// Adds a user to the stores of a listener.
    async fn open<T: Send + 'static>(
        self: &Arc<Self>,
        listener: &str,
        add: impl FnOnce(&mut ListenerTls) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.watching.call_once(|| {
            drop(
                self.environment
                    .data_runtime
                    .spawn(Arc::clone(self).watch()),
            )
        });

        let listener = listener.to_owned();
        self.read(move |stores, config| {
            let mut tls = match stores.in_use().remove(&listener) {
                Some(tls) => tls,
                None => ListenerTls {
                    version: stores.version(config, &listener)?,
                    server: None,
                    client: None,
                    logged_error: None,
                },
            };

            let added = add(&mut tls)?;
            stores.tls.lock().insert(listener, tls);
            Ok(added)
        })
        .await
    }

    async fn watch(self: Arc<Self>) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            self.read(Self::renew).await;
        }
    }

    fn in_use(&self) -> BTreeMap<String, ListenerTls> {
        self.tls.lock().clone()
    }

    fn version(&self, config: &ServerConfig, listener: &str) -> Result<StoreVersion> {
        let options = options(config, listener, &HostSource(&*self.environment.disk))?;
        let files = [&options.keys, &options.trust]
            .into_iter()
            .flat_map(|store| match store {
                Some(Store::File { path, .. }) if path.is_dir() => {
                    Store::FILES_IN_FOLDER.map(|name| path.join(name)).to_vec()
                }
                Some(Store::File { path, .. }) => vec![path.clone()],
                _ => Vec::new(),
            });

        let written = files
            .map(|file| {
                std::fs::metadata(file)
                    .and_then(|facts| facts.modified())
                    .ok()
            })
            .collect();

        Ok(StoreVersion { options, written })
    }

    fn check_listener(
        &self,
        config: &ServerConfig,
        listener: &str,
        tls: &ListenerTls,
    ) -> Result<()> {
        let version = self.version(config, listener)?;
        if version == tls.version {
            return Ok(());
        }

        let old = &tls.version.options;
        let new = &version.options;

        if let Some(server) = &tls.server {
            server.check_within(new, name_changes(config))?;
        }

        if tls.client.is_some() || listener == config.inter_broker_listener_name {
            ClientTls::new(new)?;

            // The other nodes probably have stores like the old ones. A node that they refuse could not even undo the
            // change.
            if try_handshake(old, old).is_ok() {
                let both_ways = try_handshake(old, new).and_then(|()| try_handshake(new, old));
                both_ways
                    .context("nodes with the former stores and this one would refuse each other")?;
            }
        }

        Ok(())
    }

    fn renew(&self, config: &ServerConfig) {
        for (listener, mut tls) in self.in_use() {
            let logged_error = self
                .renew_listener(config, &listener, &mut tls)
                .err()
                .map(|error| error.to_string());
            if let Some(error) = &logged_error
                && logged_error != tls.logged_error
            {
                tracing::error!(
                    listener,
                    error,
                    "the changed certificates cannot be used; the former ones stay"
                );
            }

            self.tls.lock().insert(
                listener,
                ListenerTls {
                    logged_error,
                    ..tls
                },
            );
        }
    }

    fn renew_listener(
        &self,
        config: &ServerConfig,
        listener: &str,
        tls: &mut ListenerTls,
    ) -> Result<()> {
        let version = self.version(config, listener)?;
        if version != tls.version {
            if let Some(server) = &tls.server {
                server.reload_within(&version.options, name_changes(config))?;
            }

            if let Some(client) = &tls.client {
                client.reload(&version.options)?;
            }

            tls.version = version;
            tracing::info!(listener, "new connections use the renewed certificates");
        }

        Ok(())
    }
}
