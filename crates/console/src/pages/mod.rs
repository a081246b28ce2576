//! The pages. Each module parses a request, calls the viewer's client, and renders the result.

mod acls;
mod brokers;
mod changes;
mod clients;
mod groups;
pub(crate) mod login;
mod overview;
mod quotas;
mod records;
mod topics;
mod transactions;
mod users;

use crate::http::Route;

/// The routes of all pages that need a viewer.
pub(crate) fn routes() -> Vec<Route> {
    let sections = [
        overview::routes(),
        brokers::routes(),
        topics::routes(),
        records::routes(),
        groups::routes(),
        transactions::routes(),
        acls::routes(),
        users::routes(),
        quotas::routes(),
        clients::routes(),
    ];
    sections.into_iter().flatten().collect()
}
