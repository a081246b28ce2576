//! How a client reaches its servers.

use std::sync::Arc;
use std::time::Duration;

use dohle_security::jaas::JavaOptions;
use dohle_tls::{ClientTls, TlsOptions};
use hyper::Uri;
use parking_lot::Mutex;

use crate::error::SettingsError;
use crate::proxies::Proxy;

/// The settings of a client for one scheme, `http` or `https`.
#[derive(Clone)]
pub struct ClientSettings {
    /// The source of keys and certificates. `None` for `http`.
    pub(crate) tls: Option<Tls>,
    pub(crate) proxy: Option<Proxy>,
    pub(crate) connect_timeout: Duration,
}

/// Where the keys and certificates of a connection come from.
#[derive(Clone)]
pub(crate) enum Tls {
    /// Each connection reads the stores, or the system's roots. What the last one has read is kept, so that the end of
    /// its certificates is announced.
    Stores(Box<TlsOptions>, Arc<Mutex<Option<ClientTls>>>),
    Given(ClientTls),
}

impl ClientSettings {
    /// The settings for a server of the same process, which no proxy leads to. Without `tls`, the scheme is `http`.
    #[must_use]
    pub fn of_own_server(tls: Option<ClientTls>, connect_timeout: Duration) -> Self {
        Self {
            tls: tls.map(Tls::Given),
            proxy: None,
            connect_timeout,
        }
    }

    /// Reads the settings for the scheme of a URL, without opening a store or a connection. `tls_setting` looks up
    /// Kafka's `ssl.*` settings. `connect_timeout` covers the lookup of a name, the tunnel through a proxy and the
    /// TLS handshake.
    ///
    /// # Errors
    /// If the settings for HTTPS or the proxies in `KAFKA_OPTS` cannot be used.
    pub fn new<'a>(
        url: &Uri,
        tls_setting: &dyn Fn(&str) -> Option<&'a str>,
        connect_timeout: Duration,
    ) -> Result<Self, SettingsError> {
        let options = std::env::var("KAFKA_OPTS").unwrap_or_default();
        Self::with_java_options(url, tls_setting, connect_timeout, JavaOptions(&options))
    }

    /// Like [`Self::new`], but takes the proxies from `options`.
    ///
    /// # Errors
    /// As for [`Self::new`].
    pub fn with_java_options<'a>(
        url: &Uri,
        tls_setting: &dyn Fn(&str) -> Option<&'a str>,
        connect_timeout: Duration,
        options: JavaOptions<'_>,
    ) -> Result<Self, SettingsError> {
        let tls = (url.scheme_str() == Some("https"))
            .then(|| TlsOptions::of_client(tls_setting))
            .transpose()?;
        Ok(Self {
            tls: tls.map(|options| Tls::Stores(Box::new(options), Arc::default())),
            proxy: Proxy::of(options, url)?,
            connect_timeout,
        })
    }

    pub(crate) fn scheme(&self) -> &'static str {
        if self.tls.is_some() { "https" } else { "http" }
    }
}

/// The port in a URL, or else that of its scheme.
#[must_use]
pub fn port(url: &Uri) -> u16 {
    url.port_u16()
        .unwrap_or(if url.scheme_str() == Some("https") {
            443
        } else {
            80
        })
}
