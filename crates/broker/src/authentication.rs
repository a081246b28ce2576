//! The server's side of SASL: listeners find out who their clients are.
//!
//! `login` is the state machine of one connection, `mechanisms` checks credentials, and `frames` translates both from
//! and to the protocol. Only `authenticator` touches the connection and the clock. A new mechanism is a new variant in
//! `mechanisms`.

mod authenticator;
mod checking;
mod empty_passwords;
mod frames;
mod login;
mod mechanisms;
mod reserved_users;
mod scram_users;
mod token_logins;

pub(crate) use authenticator::Authenticators;
pub use checking::{check_logins, check_token_rules};
pub(crate) use scram_users::ScramUsers;
