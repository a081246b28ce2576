//! The hosts that the certificates of a key store are for.

use std::net::IpAddr;

use crate::certified_keys::CertifiedKeys;
use crate::error::TlsError;
use crate::options::TlsOptions;
use crate::{cipher_suites, host_name};

/// The names and addresses by which a client that checks them can reach a listener.
#[derive(Clone, Debug, Default)]
pub struct CertifiedHosts {
    /// The host names, which may contain asterisks.
    pub names: Vec<String>,
    /// The IP addresses.
    pub addresses: Vec<IpAddr>,
}

impl CertifiedHosts {
    /// Reads the key store. Blocks.
    ///
    /// # Errors
    /// If there is none, or it cannot be read.
    pub fn load(options: &TlsOptions) -> Result<Self, TlsError> {
        let provider = cipher_suites::provider(&options.cipher_suites)?;
        let keys = CertifiedKeys::load(options, &provider)?.ok_or(TlsError::NoKeys)?;
        let mut hosts = Self::default();
        for certificate in keys.own() {
            hosts.names.extend(host_name::names(&certificate));
            hosts.addresses.extend(host_name::addresses(&certificate));
        }

        Ok(hosts)
    }

    /// Whether one of the names covers a host name.
    #[must_use]
    pub fn covers(&self, host: &str) -> bool {
        self.names
            .iter()
            .any(|pattern| host_name::covers(pattern, host))
    }
}
