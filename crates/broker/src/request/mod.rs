//! What handlers work with: the declaration of an API, the context of a request, its memory, its quotas, and its response.

pub(crate) mod admission;
pub(crate) mod api;
pub(crate) mod context;
pub(crate) mod controller_context;
pub(crate) mod errors;
pub(crate) mod metering;
pub(crate) mod repeats;
pub(crate) mod response;
