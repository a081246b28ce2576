//! The seam through which the binary gives mirrors the encryption and the logins of its tools.

use std::any::Any;
use std::fmt::Debug;
use std::sync::Arc;

use dohle_config::MirrorSecurity;
use dohle_network::{ByteStream, Credentials};
use futures_util::future::BoxFuture;

/// Turns the security settings of mirrors into keys and accounts.
pub trait SourceSecurity: Send + Sync + Debug {
    /// Reads the secrets as they are now, without blocking. Returns `former` itself unless they have changed, so that
    /// its tokens and tickets are kept.
    ///
    /// # Errors
    /// Why the settings cannot be used, without secrets.
    fn load<'a>(
        &'a self,
        settings: &'a MirrorSecurity,
        former: Option<Arc<dyn Protection>>,
    ) -> BoxFuture<'a, Result<Arc<dyn Protection>, String>>;
}

/// The keys and the account of one mirror. The defaults are those of PLAINTEXT.
pub trait Protection: Any + Send + Sync + Debug {
    /// Carries out the TLS handshake with a host and port, if there is one.
    ///
    /// # Errors
    /// Why it has failed, with the address.
    fn encrypt<'a>(
        &'a self,
        _address: (&'a str, u16),
        stream: Box<dyn ByteStream>,
    ) -> BoxFuture<'a, Result<Box<dyn ByteStream>, String>> {
        Box::pin(async { Ok(stream) })
    }

    /// The account for a connection to a host, if there is one.
    fn credentials(&self, _host: &str) -> Option<Arc<dyn Credentials>> {
        None
    }

    /// A message without the secrets.
    fn redact(&self, message: &str) -> String {
        message.to_owned()
    }
}

/// The security of networks without encryption and logins. It refuses settings that ask for them.
#[derive(Clone, Copy, Debug)]
pub struct Plaintext;

impl Protection for Plaintext {}

impl SourceSecurity for Plaintext {
    fn load<'a>(
        &'a self,
        settings: &'a MirrorSecurity,
        former: Option<Arc<dyn Protection>>,
    ) -> BoxFuture<'a, Result<Arc<dyn Protection>, String>> {
        let loaded = if settings.has_tls || settings.has_login {
            Err("this network has only security.protocol=PLAINTEXT".to_owned())
        } else {
            Ok(former.unwrap_or_else(|| Arc::new(Self)))
        };
        Box::pin(std::future::ready(loaded))
    }
}
