//! Brokers leave out of their lists what a client may not describe, and do not say so. The pages do.

use std::sync::OnceLock;

use maud::{Markup, html};

use crate::http::Request;
use crate::ui;

/// Whether the cluster has an authorizer, once a broker has said so.
#[derive(Default)]
struct HasAuthorizer(OnceLock<bool>);

/// A line below a list of `items`. It is empty if the cluster is known to have no authorizer.
pub(super) async fn note(request: &Request, items: &str) -> Markup {
    let known = request.viewer().state::<HasAuthorizer>();
    if known.0.get().is_none()
        && let Ok(has_authorizer) = request.admin().has_authorizer().await
    {
        known.0.get_or_init(|| has_authorizer);
    }

    html! {
        @if known.0.get() != Some(&false) {
            p { (ui::muted(html! { "With ACLs, you see only the " (items) " that you may describe." })) }
        }
    }
}
