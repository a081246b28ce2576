//! The encryption and the logins of this client, for callers that open connections themselves.

use std::io;
use std::path::Path;
use std::sync::Arc;

use dohle_config::ReferenceSource;
use dohle_network::{ByteStream, Credentials};

use crate::errors::ClientError;
use crate::properties::{Properties, PropertyError};
use crate::security::Security;

/// A machine that has no `KAFKA_OPTS`, and so neither a JAAS file nor the trust store of a JVM.
struct BareMachine;

impl ReferenceSource for BareMachine {
    fn file(&self, _: &Path) -> io::Result<Vec<u8>> {
        Err(io::ErrorKind::NotFound.into())
    }

    fn variable(&self, _: &str) -> Option<String> {
        None
    }
}

/// Keys and an account that come from properties alone, and never from the JAAS file of this process.
#[derive(Debug)]
pub struct StreamSecurity(Security);

impl StreamSecurity {
    /// Reads the properties and the stores that they name. Blocks. `report` receives warnings.
    ///
    /// # Errors
    /// If a property or a store cannot be used.
    pub fn new(properties: &Properties, report: fn(&str)) -> Result<Self, PropertyError> {
        Security::on(&BareMachine, properties, report).map(Self)
    }

    /// Carries out the TLS handshake with a host and port, if there is one.
    ///
    /// # Errors
    /// If the connection ends, or the two sides do not agree.
    pub async fn encrypt(
        &self,
        address: (&str, u16),
        stream: Box<dyn ByteStream>,
    ) -> Result<Box<dyn ByteStream>, ClientError> {
        self.0.encrypt(address, stream).await
    }

    /// The account for a connection to a host, if the protocol has one.
    #[must_use]
    pub fn credentials(&self, host: &str) -> Option<Arc<dyn Credentials>> {
        self.0.login().map(|login| login.at(host))
    }
}
