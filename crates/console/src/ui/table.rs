//! Tables, with a search box, sortable columns and pages if they have a [`Listing`].

use maud::{Markup, Render, html};

use super::{Listing, PAGE_ROWS, Tone, empty, notice, number};

/// The heading of a column, and how its cells are laid out.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub(crate) struct Column {
    label: &'static str,
    class: &'static str,
    sort_key: Option<&'static str>,
    is_shown: bool,
    is_minor: bool,
}

impl Column {
    const fn new(label: &'static str, class: &'static str) -> Self {
        Self {
            label,
            class,
            sort_key: None,
            is_shown: true,
            is_minor: false,
        }
    }

    /// Names and sentences, which may wrap.
    pub(crate) const fn text(label: &'static str) -> Self {
        Self::new(label, "text")
    }

    /// Short values that never wrap, such as ids, states and times.
    pub(crate) const fn short(label: &'static str) -> Self {
        Self::new(label, "short")
    }

    /// Amounts, aligned to the right. The first click sorts the largest to the top.
    pub(crate) const fn number(label: &'static str) -> Self {
        Self::new(label, "number")
    }

    /// Takes the width that the other columns leave, and never widens the table. For the values of records.
    pub(crate) const fn wide(label: &'static str) -> Self {
        Self::new(label, "wide")
    }

    /// Buttons at the end of a row. Only screen readers get its heading.
    pub(crate) const fn actions() -> Self {
        Self::new("Actions", "actions")
    }

    /// Makes the heading a link that sets [`Listing::sort_key`].
    pub(crate) const fn sortable(mut self, key: &'static str) -> Self {
        self.sort_key = Some(key);
        self
    }

    /// Leaves the column out on a narrow screen, so that the important ones fit.
    pub(crate) const fn minor(mut self) -> Self {
        self.is_minor = true;
        self
    }

    fn classes(&self) -> String {
        if self.is_minor {
            format!("{} minor", self.class)
        } else {
            self.class.to_owned()
        }
    }

    /// Leaves the column and its cells out unless `is_shown`.
    pub(crate) const fn shown_if(mut self, is_shown: bool) -> Self {
        self.is_shown = is_shown;
        self
    }
}

/// Renders one row. [`Table::rows`] calls it, and so does whatever sends rows to a table that is already shown.
pub(crate) fn table_row<const N: usize>(columns: &[Column; N], cells: &[Markup; N]) -> Markup {
    html! {
        tr { @for (column, cell) in columns.iter().zip(cells) { @if column.is_shown { td class=(column.classes()) { (cell) } } } }
    }
}

/// A table of `N` columns. It has a box of its own unless it is within a panel.
#[derive(Debug)]
#[must_use]
pub(crate) struct Table<'a, const N: usize> {
    label: &'a str,
    columns: [Column; N],
    rows: Vec<Markup>,
    listing: Option<(&'a Listing, usize)>,
    is_searchable: bool,
    tools: Option<Markup>,
    empty: Option<Markup>,
    is_complete: bool,
    body_id: Option<&'a str>,
}

impl<'a, const N: usize> Table<'a, N> {
    /// Creates a table. `label` names the rows in the plural, such as "Topics", and is unique within the page.
    pub(crate) fn new(label: &'a str, columns: [Column; N]) -> Self {
        let rows = Vec::new();
        Self {
            label,
            columns,
            rows,
            listing: None,
            is_searchable: false,
            tools: None,
            empty: None,
            is_complete: true,
            body_id: None,
        }
    }

    /// Adds rows, each with a cell for every column.
    pub(crate) fn rows(mut self, rows: impl IntoIterator<Item = [Markup; N]>) -> Self {
        self.rows.extend(
            rows.into_iter()
                .map(|cells| table_row(&self.columns, &cells)),
        );
        self
    }

    /// Adds sorting and paging. `total` counts the items that match the search, on all pages.
    pub(crate) fn listing(mut self, listing: &'a Listing, total: usize) -> Self {
        self.listing = Some((listing, total));
        self
    }

    /// Adds a search box to a table with a listing.
    pub(crate) fn searchable(mut self) -> Self {
        self.is_searchable = true;
        self
    }

    /// Puts [`choices`](super::choices), buttons or a remark next to the search box.
    pub(crate) fn tools(mut self, tools: Markup) -> Self {
        self.tools = Some(tools);
        self
    }

    /// Sets the [`empty`] state for a table without rows. A search without results has its own.
    pub(crate) fn empty(mut self, headline: impl Render, next_step: impl Render) -> Self {
        self.empty = Some(empty(headline, next_step));
        self
    }

    /// Says whether all who know of rows have answered. Otherwise a table without rows does not claim that there are
    /// none.
    pub(crate) fn complete_if(mut self, is_complete: bool) -> Self {
        self.is_complete = is_complete;
        self
    }

    /// Names the `tbody`, so that a script can add rows. The table then has its headings even without rows.
    pub(crate) fn body_id(mut self, id: &'a str) -> Self {
        self.body_id = Some(id);
        self
    }

    fn heading(&self, column: &Column) -> Markup {
        let (Some(key), Some((listing, _))) = (column.sort_key, self.listing) else {
            return html! { th class=(column.classes()) scope="col" { span { (column.label) } } };
        };

        let is_current = listing.sort_key() == key;
        let descends_next = if is_current {
            !listing.is_descending()
        } else {
            column.class == "number"
        };
        let next = listing.start().with(
            &listing.parameter("sort"),
            format!("{}{key}", if descends_next { "-" } else { "" }),
        );

        let order = is_current.then_some(if listing.is_descending() {
            "descending"
        } else {
            "ascending"
        });
        html! { th class=(column.classes()) scope="col" aria-sort=[order] { a href=(next.to_string()) { (column.label) } } }
    }

    fn search_box(&self, listing: &Listing) -> Markup {
        let parameter = listing.parameter("q");
        let others = listing.start().without(&parameter);
        let label = format!("Search {}", self.noun());
        html! {
            form method="get" action=(others.to_string()) role="search" aria-label=(label) {
                @for (name, value) in others.query() { input type="hidden" name=(name) value=(value); }
                input type="search" name=(parameter) value=(listing.search()) placeholder=(label) aria-label=(label)
                    aria-keyshortcuts="/" autocomplete="off" spellcheck="false";
            }
        }
    }

    /// The label within a sentence. An abbreviation keeps its capitals.
    fn noun(&self) -> String {
        if self.label.chars().skip(1).any(char::is_uppercase) {
            self.label.to_owned()
        } else {
            self.label.to_lowercase()
        }
    }

    fn invalid_parameters(&self, listing: &Listing) -> Markup {
        let is_known = self
            .columns
            .iter()
            .any(|column| column.sort_key == Some(listing.sort_key()));
        let unknown_order = if is_known {
            None
        } else {
            listing.value("sort")
        };

        html! {
            @if let Some(order) = unknown_order {
                (notice(Tone::Warning, html! { "This table cannot be sorted by “" (order) "”" }, "Choose a column's heading."))
            }
            @if let Some(page) = listing.value("page").filter(|page| !page.parse().is_ok_and(|page: usize| page > 0)) {
                (notice(Tone::Warning, html! { "“" (page) "” is not the number of a page" }, "This is the first page."))
            }
        }
    }

    fn empty_state(&self) -> Markup {
        match self.listing {
            _ if !self.is_complete => empty(
                "Unknown",
                "The answers that have arrived have no entry for this list.",
            ),
            Some((listing, _)) if !listing.search().is_empty() => empty(
                html! { "No " (self.noun()) " match “" (listing.search()) "”" },
                html! { a href=(listing.start().without(&listing.parameter("q")).to_string()) { "Show all" } },
            ),
            _ => self
                .empty
                .clone()
                .unwrap_or_else(|| empty(html! { "No " (self.noun()) }, "")),
        }
    }
}

impl<const N: usize> Render for Table<'_, N> {
    fn render(&self) -> Markup {
        let searched = if self.is_searchable {
            self.listing
        } else {
            None
        };
        html! {
            div.table {
                @if searched.is_some() || self.tools.is_some() {
                    div.toolbar {
                        @if let Some((listing, _)) = searched { (self.search_box(listing)) }
                        @if let Some(tools) = &self.tools { (tools) }
                        @if let Some((_, total)) = searched { span.total { (number(total)) " in all" } }
                    }
                }
                @if let Some((listing, _)) = self.listing { (self.invalid_parameters(listing)) }
                @if self.rows.is_empty() && self.body_id.is_none() {
                    (self.empty_state())
                } @else {
                    // The keyboard can scroll only what it can focus.
                    div.scroll tabindex="0" role="group" aria-label=(self.label) {
                        table {
                            thead { tr { @for column in &self.columns { @if column.is_shown { (self.heading(column)) } } } }
                            tbody id=[self.body_id] { @for row in &self.rows { (row) } }
                        }
                    }
                }
                @if let Some((listing, total)) = self.listing { (pager(self.label, listing, total)) }
            }
        }
    }
}

fn pager(label: &str, listing: &Listing, total: usize) -> Markup {
    let page = listing.page(total);
    let last = total.div_ceil(PAGE_ROWS);
    let step = |text: &str, target: usize| {
        html! {
            @if target == page { span.button.disabled aria-hidden="true" { (text) } }
            @else { a.button href=(listing.start().with(&listing.parameter("page"), target).to_string()) { (text) } }
        }
    };

    html! {
        @if last > 1 {
            nav.pager aria-label={ (label) ": pages" } {
                span { (number((page - 1) * PAGE_ROWS + 1)) "–" (number(total.min(page * PAGE_ROWS))) " of " (number(total)) }
                (step("First", 1)) (step("Previous", (page - 1).max(1))) (step("Next", last.min(page + 1))) (step("Last", last))
            }
        }
    }
}
