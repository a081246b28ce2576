//! The TLS of a node's listeners, and of its connections to those of other nodes. A node reads the stores when it first
//! needs them, and never on a runtime: the disk may be slow, and the password of a store is hashed thousands of times.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use dohle_config::ServerConfig;
use dohle_seams::{Disk, Environment, OffloadExt};
use dohle_tls::{
    ClientTls, NameChanges, ServerTls, StoreVersion, TlsOptions, TlsSettings, try_handshake,
};
use parking_lot::Mutex;

use crate::configuration::HostSource;
use crate::tls_settings::{name_changes, options, principal_rules};

/// The longest time for which a change of the settings waits for the files. They are still read afterwards.
const READING_MAX: Duration = Duration::from_secs(2);

/// The settings of a node, which dynamic ones replace.
type CurrentConfig = Arc<Mutex<Arc<ServerConfig>>>;

/// The settings of one listener.
struct ListenerSettings {
    config: CurrentConfig,
    listener: String,
    disk: Arc<dyn Disk>,
}

impl TlsSettings for ListenerSettings {
    fn options(&self) -> Result<TlsOptions, Box<dyn Error + Send + Sync>> {
        let config = Arc::clone(&self.config.lock());
        Ok(options(&config, &self.listener, &HostSource(&*self.disk))?)
    }

    fn name_changes(&self) -> NameChanges {
        let config = self.config.lock();
        let mut own = config.listeners.iter().chain(&config.controller_listeners);

        // A certificate that the listener refuses must not become the node's principal at others, either.
        if own.any(|listener| listener.name == self.listener) {
            name_changes(&config)
        } else {
            NameChanges::ANY
        }
    }
}

/// The users of one listener's stores.
#[derive(Clone, Debug, Default)]
struct ListenerTls {
    /// The TLS of the listener itself.
    server: Option<ServerTls>,
    /// The TLS of connections to this listener of other nodes.
    client: Option<ClientTls>,
}

/// The stores of all listeners.
#[derive(Debug)]
pub(crate) struct TlsStores {
    environment: Environment,
    config: CurrentConfig,
    /// The stores in use, by listener. This is not locked while a file is read, because every new connection to another
    /// node needs it.
    tls: Mutex<BTreeMap<String, ListenerTls>>,
    /// A lock that is held while files are read, so that no change of the settings passes over stores that are being
    /// opened.
    reading: Mutex<()>,
}

impl TlsStores {
    pub(crate) fn new(config: &ServerConfig, environment: &Environment) -> Arc<Self> {
        Arc::new(Self {
            environment: environment.clone(),
            config: Arc::new(Mutex::new(Arc::new(config.clone()))),
            tls: Mutex::default(),
            reading: Mutex::default(),
        })
    }

    /// The TLS of a listener.
    ///
    /// # Errors
    /// If its settings or stores cannot be used.
    pub(crate) async fn server(self: &Arc<Self>, listener: &str) -> Result<ServerTls> {
        let rules = principal_rules(&self.config.lock(), listener)?;
        self.open(listener, |tls, settings| {
            let server = ServerTls::renewing(settings)?.with_rules(rules);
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

        self.open(listener, |tls, settings| match &tls.client {
            Some(client) => Ok(client.clone()),
            None => Ok(tls.client.insert(ClientTls::renewing(settings)?).clone()),
        })
        .await
    }

    /// Tries the stores that `changed` names.
    ///
    /// # Errors
    /// The reason why those of a listener could not replace the ones in use.
    pub(crate) async fn check(self: &Arc<Self>, changed: ServerConfig) -> Result<()> {
        let changed = Arc::new(changed);
        self.read(move |stores| {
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

        if self.tls.lock().is_empty() {
            return;
        }

        let renewed = tokio::time::timeout(READING_MAX, self.read(Self::renew));
        if renewed.await.is_err() {
            tracing::warn!(
                "the key and trust stores are slow to read; the former ones stay until then"
            );
        }
    }

    /// Runs blocking work in its turn.
    async fn read<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> T {
        let stores = Arc::clone(self);
        let work = move || {
            let _turn = stores.reading.lock();
            work(&stores)
        };
        self.environment.offload.run(work).await
    }

    /// Adds a user to the stores of a listener.
    async fn open<T: Send + 'static>(
        self: &Arc<Self>,
        listener: &str,
        add: impl FnOnce(&mut ListenerTls, ListenerSettings) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let listener = listener.to_owned();
        self.read(move |stores| {
            let mut tls = stores.in_use().remove(&listener).unwrap_or_default();
            let settings = stores.settings(Arc::clone(&stores.config), &listener);
            let added = add(&mut tls, settings)?;

            stores.tls.lock().insert(listener, tls);
            Ok(added)
        })
        .await
    }

    fn in_use(&self) -> BTreeMap<String, ListenerTls> {
        self.tls.lock().clone()
    }

    fn settings(&self, config: CurrentConfig, listener: &str) -> ListenerSettings {
        ListenerSettings {
            config,
            listener: listener.to_owned(),
            disk: Arc::clone(&self.environment.disk),
        }
    }

    fn check_listener(
        &self,
        config: &Arc<ServerConfig>,
        listener: &str,
        tls: &ListenerTls,
    ) -> Result<()> {
        let settings = self.settings(Arc::new(Mutex::new(Arc::clone(config))), listener);
        let version = StoreVersion::of(&settings)?;

        let of_server = tls.server.as_ref().and_then(ServerTls::version);
        let in_use = of_server.or_else(|| tls.client.as_ref()?.version());
        let Some(in_use) = in_use.filter(|in_use| *in_use != version) else {
            return Ok(());
        };

        let old = in_use.options();
        let new = version.options();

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

    fn renew(&self) {
        for tls in self.in_use().values() {
            tls.server.iter().for_each(ServerTls::renew);
            tls.client.iter().for_each(ClientTls::renew);
        }
    }
}
