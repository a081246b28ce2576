//! The pages. Each module parses a request, calls the viewer's client, and renders the result.

mod acls;
mod brokers;
mod changes;
mod clients;
mod findings;
mod groups;
pub(crate) mod login;
mod mirrors;
mod outage;
mod overview;
mod quotas;
mod records;
mod schemas;
mod tiering;
mod topics;
mod transactions;
mod users;
mod visibility;

use crate::http::Route;

/// The routes of all pages that need a viewer.
pub(crate) fn routes() -> Vec<Route> {
    let sections = [
        brokers::routes(),
        topics::routes(),
        records::routes(),
        groups::routes(),
        transactions::routes(),
        mirrors::routes(),
        acls::routes(),
        users::routes(),
        quotas::routes(),
        clients::routes(),
    ];

    // The overview says more about an outage than the notice on the other pages.
    let others = sections
        .into_iter()
        .flatten()
        .map(|route| route.shown_through(outage::around));

    // A registry may answer while the brokers do not.
    overview::routes()
        .into_iter()
        .chain(others)
        .chain(schemas::routes())
        .collect()
}
