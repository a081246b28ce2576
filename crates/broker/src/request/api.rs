//! What each API declares: its versions, and what its clients need to be allowed. Both kinds of listeners use these declarations.

use dohle_protocol::{Request, VersionRange};

use crate::authorization::access::Access;

/// The request of an API.
pub(crate) trait Api: Request {
    /// The versions that are served: all that Kafka 4.3 has, unless the API says otherwise.
    const VERSIONS: VersionRange = VersionRange::new(Self::MIN_VERSION, Self::MAX_VERSION);

    /// Takes out of the request what the client may not do, before anything is looked up. Not called without an authorizer.
    fn screen(&mut self, access: &Access, version: i16) -> Screening<Self::Response>;
}

/// Completes the response of a handler.
pub(crate) type Completion<R> = Box<dyn FnOnce(&mut R) + Send>;

/// The outcome of [`Api::screen`].
pub(crate) enum Screening<R> {
    /// Everything is allowed.
    Allowed,
    /// Nothing is left to do: this is the response.
    Refused(R),
    /// The rest is allowed. The function adds what is missing to its response, or hides what the client may not see.
    Partly(Completion<R>),
}

impl<R> Screening<R> {
    /// Refuses the whole request unless it is allowed.
    pub(crate) fn all_or_nothing(is_allowed: bool, refusal: impl FnOnce() -> R) -> Self {
        if is_allowed { Self::Allowed } else { Self::Refused(refusal()) }
    }

    /// Completes the response.
    pub(crate) fn partly(complete: impl FnOnce(&mut R) + Send + 'static) -> Self {
        Self::Partly(Box::new(complete))
    }
}
