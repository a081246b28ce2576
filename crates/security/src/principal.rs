//! The name under which a client or node is known.

use std::fmt;
use std::sync::{Arc, LazyLock};

/// A principal, shown as in Kafka: `User:alice`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Principal {
    kind: Arc<str>,
    name: Arc<str>,
}

impl Principal {
    /// The kind of all principals that Kafka itself creates.
    pub const USER: &str = "User";

    /// A principal of any kind. Neither part is restricted.
    #[must_use]
    pub fn new(kind: &str, name: &str) -> Self {
        Self {
            kind: kind.into(),
            name: name.into(),
        }
    }

    /// The principal of a connection that is not authenticated: `User:ANONYMOUS`.
    #[must_use]
    pub fn anonymous() -> Self {
        static ANONYMOUS: LazyLock<Principal> =
            LazyLock::new(|| Principal::new(Principal::USER, "ANONYMOUS"));
        ANONYMOUS.clone()
    }

    /// The part before the colon, `User` for most.
    #[must_use]
    pub fn kind(&self) -> &str {
        &self.kind
    }

    /// The part after the first colon. It may contain others.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind, self.name)
    }
}
