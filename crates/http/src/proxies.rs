//! The proxies for HTTP and HTTPS, as Java's system properties name them in `KAFKA_OPTS`.
//!
//! Variables such as `HTTPS_PROXY` have no effect on Kafka. Machines often have them for other programs, with a proxy
//! that cannot reach the identity provider.

use dohle_security::jaas::JavaOptions;
use hyper::Uri;

use crate::error::SettingsError;

/// The hosts that Java adds to every list of exceptions that is not empty.
const LOCAL_HOSTS: &str = "localhost|127.*|[::1]|0.0.0.0|[::0]";
const SOCKS_PORT: u16 = 1080;

/// The proxy for one scheme, and the hosts that are reached without it.
#[derive(Clone, Debug)]
pub(crate) struct Proxy {
    pub(crate) host: String,
    pub(crate) port: u16,
    /// The hosts that are reached without the proxy: patterns in lower case, separated by `|`.
    exceptions: String,
    is_socks: bool,
}

impl Proxy {
    /// The proxy for the scheme of a URL, if there is one.
    ///
    /// # Errors
    /// If its port is invalid, or if the URL would need one for SOCKS.
    pub(crate) fn of(options: JavaOptions<'_>, url: &Uri) -> Result<Option<Self>, SettingsError> {
        let value = |name: &str| {
            options
                .property(name)
                .map(|value| value.trim_matches(['"', '\'']))
        };
        let text = |name: &str| value(name).filter(|value| !value.is_empty());

        let (scheme, default_port) = if url.scheme_str() == Some("https") {
            ("https.", 443)
        } else {
            ("http.", 80)
        };
        let named = [scheme, ""]
            .into_iter()
            .find_map(|prefix| Some((prefix, text(&format!("{prefix}proxyHost"))?)));

        let exceptions = match value("http.nonProxyHosts") {
            Some("") => String::new(),
            hosts => format!(
                "{}|{LOCAL_HOSTS}",
                hosts.unwrap_or_default().to_ascii_lowercase()
            ),
        };

        let Some((prefix, host)) = named else {
            let Some(host) = text("socksProxyHost") else {
                return Ok(None);
            };

            // It is kept, because a redirection may lead to a host that is no exception.
            let proxy = Self {
                host: host.to_owned(),
                port: SOCKS_PORT,
                exceptions,
                is_socks: true,
            };

            proxy.check_supported(url)?;
            return Ok(Some(proxy));
        };

        let port = match text(&format!("{prefix}proxyPort")) {
            Some(port) => port.parse().map_err(|_| SettingsError::InvalidProxyPort {
                property: format!("{prefix}proxyPort"),
                value: port.to_owned(),
            })?,
            None => default_port,
        };

        Ok(Some(Self {
            host: host.trim_matches(['[', ']']).to_owned(),
            port,
            exceptions,
            is_socks: false,
        }))
    }

    /// An error if requests for a URL would need SOCKS.
    pub(crate) fn check_supported(&self, url: &Uri) -> Result<(), SettingsError> {
        if self.is_socks && self.serves(url) {
            let scheme = url.scheme_str().unwrap_or("http");
            return Err(SettingsError::SocksProxy(scheme.to_owned()));
        }

        Ok(())
    }

    /// Whether requests for a URL go through the proxy.
    pub(crate) fn serves(&self, url: &Uri) -> bool {
        let host = url.host().unwrap_or_default().to_ascii_lowercase();
        !self.exceptions.split('|').any(|pattern| {
            match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
                (Some(_), Some(_)) => host.contains(pattern.trim_matches('*')),
                (Some(end), None) => host.ends_with(end),
                (None, Some(start)) => host.starts_with(start),
                (None, None) => host == pattern,
            }
        })
    }
}
