//! Parts of a page that `assets/console.js` loads or refreshes. Its requests carry the header `Dohle-Fragment: 1`.
//!
//! A part is refreshed every five seconds while the page is visible. It is left alone while the viewer types or selects
//! text in it, or has opened a disclosure in it.

use std::fmt::Display;

use maud::{Markup, Render, html};

/// Shows `placeholder` until the fragment at `href` has arrived, which may be the same table without its costly
/// columns, or [`loading`]. Without script, there is a link to `href`.
pub(crate) fn later(href: impl Display, placeholder: impl Render) -> Markup {
    fragment(&href.to_string(), false, placeholder)
}

/// Like [`later`], and keeps refreshing the fragment. Do not put it within [`refreshing`].
pub(crate) fn later_refreshing(href: impl Display, placeholder: impl Render) -> Markup {
    fragment(&href.to_string(), true, placeholder)
}

fn fragment(href: &str, refreshes: bool, placeholder: impl Render) -> Markup {
    html! {
        div.stack data-fragment=(href) data-repeat[refreshes] {
            (placeholder)
            noscript { p { a href=(href) { "Show the details" } } }
        }
    }
}

/// Shows `body`, and keeps refreshing it from the fragment at `href`.
pub(crate) fn refreshing_from(href: impl Display, body: impl Render) -> Markup {
    html! { div.stack data-fragment=(href.to_string()) data-loaded data-repeat { (body) } }
}

/// Keeps `body` up to date without a route of its own: the script loads the page again, and takes the part with this
/// `id` from it. Only for pages that answer a GET.
pub(crate) fn refreshing(id: &str, body: impl Render) -> Markup {
    html! { div.stack id=(id) data-refresh { (body) } }
}

/// Makes the script ask for the page again and again, and load it once the answer is no error.
pub(crate) fn retrying() -> Markup {
    html! { p.muted data-retry hidden { "This page tries again every five seconds." } }
}

/// Stands for a value or a block that is on its way.
pub(crate) fn loading() -> Markup {
    html! { span.loading { "…" } }
}
