//! What each API declares: its versions, and what its clients need to be allowed. Both kinds of listeners use these
//! declarations.

use dohle_protocol::{Request, VersionRange};

use crate::authorization::access::Access;

/// The request of an API.
pub(crate) trait Api: Request {
    /// The versions that are served: all that Kafka 4.4 has, unless the API says otherwise.
    const VERSIONS: VersionRange = VersionRange::new(Self::MIN_VERSION, Self::MAX_VERSION);

    /// Removes the [repetitions](crate::request::repeats) that would multiply a large result. Called before
    /// [`Self::authorize`], and only by a broker whose memory is limited.
    fn limit_repeats(&mut self) {}

    /// Removes from the request what the client may not do, before anything is looked up. Not called without an
    /// authorizer.
    fn authorize(&mut self, access: &Access, version: i16) -> Authorization<Self::Response>;
}

/// Completes the response of a handler.
pub(crate) type Completion<R> = Box<dyn FnOnce(&mut R) + Send>;

/// The outcome of [`Api::authorize`].
pub(crate) enum Authorization<R> {
    /// Everything is allowed.
    Allowed,
    /// Nothing is allowed, and this is the response.
    Denied(R),
    /// The rest is allowed. The function adds what is missing to its response, or hides what the client may not see.
    Partial(Completion<R>),
}

impl<R> Authorization<R> {
    /// Denies the whole request unless it is allowed.
    pub(crate) fn all_or_nothing(is_allowed: bool, denial: impl FnOnce() -> R) -> Self {
        if is_allowed {
            Self::Allowed
        } else {
            Self::Denied(denial())
        }
    }

    /// Allows the rest of the request. `complete` adds the errors of the denied parts to its response.
    pub(crate) fn partial(complete: impl FnOnce(&mut R) + Send + 'static) -> Self {
        Self::Partial(Box::new(complete))
    }
}
