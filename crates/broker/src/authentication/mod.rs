//! The server's side of SASL: listeners find out who their clients are.

mod authenticator;
mod empty_passwords;
mod mechanisms;
mod scram_users;

pub(crate) use authenticator::Authenticators;
pub use mechanisms::SaslConfigError;
pub(crate) use mechanisms::{login_module, nonce, with_oauth_settings};
pub(crate) use scram_users::ScramUsers;
