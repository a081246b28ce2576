//! The frame of every page: navigation, heading and tabs.

use std::fmt::Display;

use maud::{DOCTYPE, Markup, Render, html};

use super::values::time_text;
use super::{Tone, badge, name, notice};

/// A file that the server serves at `/assets/NAME`, to viewers who have not logged in, too.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asset {
    pub(crate) name: &'static str,
    pub(crate) content_type: &'static str,
    pub(crate) text: &'static str,
}

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// All files that pages refer to.
pub(crate) const ASSETS: [Asset; 5] = [
    Asset {
        name: "console.css",
        content_type: "text/css; charset=utf-8",
        text: include_str!("../../assets/console.css"),
    },
    Asset {
        name: "console.js",
        content_type: SCRIPT,
        text: include_str!("../../assets/console.js"),
    },
    Asset {
        name: "records.js",
        content_type: SCRIPT,
        text: include_str!("../../assets/records.js"),
    },
    Asset {
        name: "times.js",
        content_type: SCRIPT,
        text: include_str!("../../assets/times.js"),
    },
    Asset {
        name: "icon.svg",
        content_type: "image/svg+xml",
        text: include_str!("../../assets/icon.svg"),
    },
];

/// An entry of the navigation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Section {
    Overview,
    Brokers,
    Topics,
    Schemas,
    Groups,
    Transactions,
    Mirrors,
    Clients,
    Acls,
    Users,
    Quotas,
}

impl Section {
    const ALL: [Self; 11] = [
        Self::Overview,
        Self::Brokers,
        Self::Topics,
        Self::Schemas,
        Self::Groups,
        Self::Transactions,
        Self::Mirrors,
        Self::Clients,
        Self::Acls,
        Self::Users,
        Self::Quotas,
    ];

    /// The section whose addresses start with this segment.
    pub(crate) fn of_segment(segment: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|section| section.label_and_path().1[1..] == *segment)
    }

    fn label_and_path(self) -> (&'static str, &'static str) {
        match self {
            Self::Overview => ("Overview", "/"),
            Self::Brokers => ("Brokers", "/brokers"),
            Self::Topics => ("Topics", "/topics"),
            Self::Schemas => ("Schemas", "/schemas"),
            Self::Groups => ("Groups", "/groups"),
            Self::Transactions => ("Transactions", "/transactions"),
            Self::Mirrors => ("Mirrors", "/mirrors"),
            Self::Clients => ("Clients", "/clients"),
            Self::Acls => ("ACLs", "/acls"),
            Self::Users => ("Users", "/users"),
            Self::Quotas => ("Quotas", "/quotas"),
        }
    }
}

/// What a page shows within the frame.
#[derive(Debug)]
#[must_use]
pub(crate) struct Page {
    section: Option<Section>,
    title: String,
    parents: Vec<(String, String)>,
    badges: Vec<Markup>,
    actions: Vec<Markup>,
    tabs: Vec<Markup>,
    script: Option<&'static str>,
    outage: Markup,
    body: Markup,
}

impl Page {
    /// Creates a page. `title` is the main heading, and may be any name. Login and error pages have no `section`.
    /// The top-level elements of `body` are stacked with space between them.
    pub(crate) fn new(
        section: impl Into<Option<Section>>,
        title: impl Into<String>,
        body: Markup,
    ) -> Self {
        Self {
            section: section.into(),
            title: title.into(),
            parents: Vec::new(),
            badges: Vec::new(),
            actions: Vec::new(),
            tabs: Vec::new(),
            script: None,
            outage: html! {},
            body,
        }
    }

    /// Adds a link to the trail before the title, outermost first: "Topics", then "orders".
    pub(crate) fn parent(mut self, label: impl Into<String>, href: impl Display) -> Self {
        self.parents.push((label.into(), href.to_string()));
        self
    }

    /// Adds a [`badge`] after the title.
    pub(crate) fn badge(mut self, badge: Markup) -> Self {
        self.badges.push(badge);
        self
    }

    /// Adds a [`button`](super::button) opposite the title.
    pub(crate) fn action(mut self, button: Markup) -> Self {
        self.actions.push(button);
        self
    }

    /// Adds a tab below the title.
    pub(crate) fn tab(mut self, label: &str, href: impl Display, is_current: bool) -> Self {
        self.tabs.push(html! { a href=(href.to_string()) aria-current=[is_current.then_some("page")] { (label) } });
        self
    }

    /// Sets the [`notice`] that says why parts of the page are unknown.
    pub(crate) fn outage(mut self, notice: Markup) -> Self {
        self.outage = notice;
        self
    }

    /// The title with its trail, for the browser's tab.
    fn full_title(&self) -> String {
        let parents = self.parents.iter().rev().map(|(label, _)| label.as_str());
        Vec::from_iter(
            std::iter::once(self.title.as_str())
                .chain(parents)
                .chain(["Dohle"]),
        )
        .join(" · ")
    }

    /// Loads one of the [`ASSETS`] as a module.
    pub(crate) fn script(mut self, name: &'static str) -> Self {
        self.script = Some(name);
        self
    }
}

/// What the frame shows besides the page.
#[derive(Debug, Default)]
pub(crate) struct Frame<'a> {
    /// The path prefix: empty, or like `/kafka`.
    pub(crate) prefix: &'a str,
    /// The bootstrap servers.
    pub(crate) cluster: &'a str,
    /// The viewer's user name. With one, the frame has a button that posts to `/logout`.
    pub(crate) user: Option<&'a str>,
    /// Whether the viewer has yet to log in. The frame then has no navigation, and does not name the cluster.
    pub(crate) is_locked: bool,
    pub(crate) is_read_only: bool,
    /// Whether the navigation has an entry for mirrors.
    pub(crate) has_mirrors: bool,
    /// Whether the console has a schema registry.
    pub(crate) has_schemas: bool,
    /// The outcome of the change that led here: a [`notice`], often with a
    /// [`command`](super::command()).
    pub(crate) notice: Option<Markup>,
    /// When the page was made, in milliseconds since 1970.
    pub(crate) now_ms: i64,
}

/// Renders a whole HTML document.
pub(crate) fn document(frame: &Frame<'_>, page: &Page) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            head { (head(frame, &page.full_title())) (script(frame, page)) }
            body.locked[frame.is_locked] {
                (masthead(frame, page.section))
                main #main tabindex="-1" { (content(frame, page)) }
            }
        }
    }
}

const DOCUMENT_END: &str = "</body></html>";

/// The beginning of a document whose page is not ready yet. [`rest_of_document`] hides its notice, and ends it.
pub(crate) fn waiting_document(frame: &Frame<'_>, section: Option<Section>) -> String {
    let detail = html! {
        "The page appears here as soon as it has answered. The " a href={ (frame.prefix) "/" } { "overview" }
        " says whether a node is missing."
    };
    let whole = html! {
        (DOCTYPE)
        html lang="en" {
            head { (head(frame, "Waiting · Dohle")) }
            body {
                (masthead(frame, section))
                div #waiting role="status" { (notice(Tone::Neutral, "Waiting for the cluster…", detail)) }
            }
        }
    };

    whole
        .into_string()
        .trim_end_matches(DOCUMENT_END)
        .to_owned()
}

/// What follows a [`waiting_document`]. `status` is the one that the response would have had.
pub(crate) fn rest_of_document(frame: &Frame<'_>, page: &Page, status: u16) -> String {
    let rest = html! {
        main #main tabindex="-1" data-title=(page.full_title()) data-status=(status) { (content(frame, page)) }
        (script(frame, page))
    };
    rest.into_string() + DOCUMENT_END
}

fn head(frame: &Frame<'_>, title: &str) -> Markup {
    let prefix = frame.prefix;
    html! {
        meta charset="utf-8";
        meta name="viewport" content="width=device-width, initial-scale=1";
        meta name="color-scheme" content="light dark";
        title { (title) }
        link rel="icon" type="image/svg+xml" href={ (prefix) "/assets/icon.svg" };
        link rel="stylesheet" href={ (prefix) "/assets/console.css" };
        script type="module" src={ (prefix) "/assets/console.js" } {}
        script type="module" src={ (prefix) "/assets/times.js" } {}
    }
}

fn script(frame: &Frame<'_>, page: &Page) -> Markup {
    html! { @if let Some(script) = page.script { script type="module" src={ (frame.prefix) "/assets/" (script) } {} } }
}

fn content(frame: &Frame<'_>, page: &Page) -> Markup {
    html! {
        (heading(page))
        div #outage { (page.outage) }
        @if let Some(notice) = &frame.notice { (notice) }
        (page.body)
    }
}

fn masthead(frame: &Frame<'_>, current: Option<Section>) -> Markup {
    let prefix = frame.prefix;
    let is_listed = |section: &Section| match section {
        Section::Mirrors => frame.has_mirrors,
        Section::Schemas => frame.has_schemas,
        _ => true,
    };

    html! {
        header.masthead {
            a.skip href="#main" { "Skip to the content" }
            a.brand href={ (prefix) "/" } { img src={ (prefix) "/assets/icon.svg" } alt="" width="22" height="22"; "Dohle" }
            @if !frame.is_locked {
                nav aria-label="Sections" {
                    @for section in Section::ALL.into_iter().filter(is_listed) {
                        @let (label, path) = section.label_and_path();
                        a href={ (prefix) (path) } aria-current=[(current == Some(section)).then_some("true")] { (label) }
                    }
                }
                div.viewer {
                    span #staleness role="status" {}
                    span #as-of data-ms=(frame.now_ms) { "As of " (time_text(frame.now_ms, "%H:%M:%S")) " UTC" }
                    button #local-time.small type="button" aria-pressed="false" hidden { "Local time" }
                    @if frame.is_read_only { (badge(Tone::Neutral, "Read-only")) }
                    span.cluster title=(frame.cluster) { (frame.cluster) }
                    @if let Some(user) = frame.user {
                        strong { (name(user)) }
                        form method="post" action={ (prefix) "/logout" } { button.small { "Log out" } }
                    }
                }
            }
        }
    }
}

fn heading(page: &Page) -> Markup {
    html! {
        div.heading {
            div.title {
                @if !page.parents.is_empty() {
                    nav.trail aria-label="Breadcrumb" {
                        @for (label, href) in &page.parents { a href=(href) { (name(label)) } }
                    }
                }
                h1 { (name(&page.title)) }
                span #badges.inline { (all(&page.badges)) }
            }
            @if !page.actions.is_empty() { div.inline { (all(&page.actions)) } }
            @if !page.tabs.is_empty() { nav.tabs aria-label="Views" { (all(&page.tabs)) } }
        }
    }
}

fn all(parts: &[impl Render]) -> Markup {
    html! { @for part in parts { (part) } }
}
