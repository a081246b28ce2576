//! What handlers work with: the context of a request, its response, and the steps that several APIs have in common.

pub(crate) mod config_requests;
pub(crate) mod context;
pub(crate) mod controller_context;
pub(crate) mod forwarding;
pub(crate) mod leader_hints;
pub(crate) mod repeats;
pub(crate) mod response;
