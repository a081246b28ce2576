//! The session of a connection.

use tokio::time::Instant;

use crate::Principal;

/// The identity that a connection has, and for how long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    principal: Principal,
    ends_at: Option<Instant>,
    is_token_authenticated: bool,
}

impl Session {
    /// The session of a connection that is not authenticated. It lasts as long as the connection.
    #[must_use]
    pub fn anonymous() -> Self {
        Self::of(Principal::anonymous())
    }

    /// A session that lasts as long as the connection.
    #[must_use]
    pub fn of(principal: Principal) -> Self {
        Self {
            principal,
            ends_at: None,
            is_token_authenticated: false,
        }
    }

    /// A session that ends at a certain time, unless the client authenticates again before.
    #[must_use]
    pub fn until(principal: Principal, ends_at: Instant) -> Self {
        Self {
            ends_at: Some(ends_at),
            ..Self::of(principal)
        }
    }

    /// Marks whether the client has logged in with a delegation token.
    #[must_use]
    pub fn token_authenticated(self, is_token_authenticated: bool) -> Self {
        Self {
            is_token_authenticated,
            ..self
        }
    }

    /// Whether the client has logged in with a delegation token, so that it may not manage tokens.
    #[must_use]
    pub fn is_token_authenticated(&self) -> bool {
        self.is_token_authenticated
    }

    /// The principal on whose behalf requests are made. It stays the same for the life of the connection.
    #[must_use]
    pub fn principal(&self) -> &Principal {
        &self.principal
    }

    /// Whether the session has an end.
    #[must_use]
    pub fn is_limited(&self) -> bool {
        self.ends_at.is_some()
    }

    /// Whether the session has ended at `now`, so that requests may not be served any more.
    #[must_use]
    pub fn has_ended(&self, now: Instant) -> bool {
        self.ends_at.is_some_and(|end| end <= now)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn session_ends_at_its_time() {
        let now = Instant::now();
        let alice = Principal::new(Principal::USER, "alice");
        assert!(Session::until(alice.clone(), now).has_ended(now));
        assert!(!Session::until(alice, now + Duration::from_secs(60)).has_ended(now));
        assert!(!Session::anonymous().has_ended(now));
        assert_eq!(
            Session::anonymous().principal().to_string(),
            "User:ANONYMOUS"
        );
    }
}
