//! Takes frames from the listeners to the handlers: authentication, the header, the version, and the context of the
//! request.

pub(crate) mod broker_apis;
pub(crate) mod controller_apis;
pub(crate) mod dispatcher;
