//! The web server: it checks each request, and calls the page function of its route.
//!
//! A page function takes a [`Request`] and returns a [`PageResult`]. All page functions run on one thread, so their
//! futures need not be `Send`. Work that takes more than a few milliseconds belongs on [`Request::search_runtime`].

mod body;
mod guard;
mod parameters;
mod rendering;
mod request;
mod response;
mod routes;
mod service;
#[cfg(test)]
mod tests;
mod url;

pub(crate) use self::parameters::Parameters;
pub(crate) use self::request::{Request, Visit};
pub(crate) use self::response::{Event, Notice, PageError, PageResult, Response};
pub(crate) use self::routes::{PageFunction, Route};
pub(crate) use self::service::Service;
pub(crate) use self::url::Url;
