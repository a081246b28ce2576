//! The search, order and page of a long list, as its address states them.

use std::cmp::Ordering;

use crate::http::Url;

/// The number of rows on a page.
pub(crate) const PAGE_ROWS: usize = 50;

/// Reads the parameters `q`, `sort` (a column's key, after a `-` if descending) and `page` (from 1).
///
/// A page keeps the items that [`matches`](Self::matches) accepts, orders them by [`sort_key`](Self::sort_key) with
/// [`sort`](Self::sort), asks for the details of the [`visible`](Self::visible) ones, and passes the listing to
/// [`Table::listing`](super::Table::listing). The table says so if a parameter is invalid.
#[derive(Clone, Debug)]
pub(crate) struct Listing {
    url: Url,
    /// Sets the parameters of this list apart from those of others on the page.
    prefix: &'static str,
    default_sort: &'static str,
    lowercase_search: String,
}

impl Listing {
    /// Reads a listing. `url` is that of the whole page, also within a fragment. `default_sort` is like `name` or
    /// `-lag`, or empty if the list has one fixed order.
    pub(crate) fn new(url: &Url, default_sort: &'static str) -> Self {
        Self::prefixed(url, "", default_sort)
    }

    /// Like [`new`](Self::new), for a second list on a page. With the prefix `members-`, its parameters are `members-q`
    /// and so on.
    pub(crate) fn prefixed(url: &Url, prefix: &'static str, default_sort: &'static str) -> Self {
        let mut listing = Self {
            url: url.clone(),
            prefix,
            default_sort,
            lowercase_search: String::new(),
        };

        listing.lowercase_search = listing.search().to_lowercase();
        listing
    }

    /// The text that the viewer searches for, without spaces around it. Empty if there is none.
    pub(crate) fn search(&self) -> &str {
        self.value("q").unwrap_or("")
    }

    /// Whether `text` contains the search text, in any case.
    pub(crate) fn matches(&self, text: &str) -> bool {
        self.lowercase_search.is_empty() || text.to_lowercase().contains(&self.lowercase_search)
    }

    /// The key of the column to sort by. It comes from the viewer, so treat an unknown one as the default.
    pub(crate) fn sort_key(&self) -> &str {
        self.order().trim_start_matches('-')
    }

    pub(crate) fn is_descending(&self) -> bool {
        self.order().starts_with('-')
    }

    /// Sorts in the chosen direction, given the ascending comparison. Equal items keep their order.
    pub(crate) fn sort<T>(&self, items: &mut [T], ascending: impl Fn(&T, &T) -> Ordering) {
        let mut places = self.places(items.len(), &|left, right| {
            ascending(&items[left], &items[right])
        });
        for index in 0..items.len() {
            while places[index] != index {
                let place = places[index];
                items.swap(index, place);
                places.swap(index, place);
            }
        }
    }

    /// The place of each of `count` items in the chosen order. Not generic, so that sorting is compiled once instead of
    /// for each page.
    fn places(&self, count: usize, ascending: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
        let mut order = Vec::from_iter(0..count);
        let is_descending = self.is_descending();
        order.sort_by(|&left, &right| {
            if is_descending {
                ascending(right, left)
            } else {
                ascending(left, right)
            }
        });

        let mut places = vec![0; count];
        for (place, index) in order.into_iter().enumerate() {
            places[index] = place;
        }

        places
    }

    /// Returns the items of the chosen page, or of the last one if the list has become shorter.
    pub(crate) fn visible<'a, T>(&self, items: &'a [T]) -> &'a [T] {
        let start = (self.page(items.len()) - 1) * PAGE_ROWS;
        &items[start..items.len().min(start + PAGE_ROWS)]
    }

    /// The number of the page that is shown, from 1.
    pub(super) fn page(&self, total: usize) -> usize {
        self.value("page")
            .and_then(|page| page.parse().ok())
            .unwrap_or(1)
            .clamp(1, total.div_ceil(PAGE_ROWS).max(1))
    }

    fn order(&self) -> &str {
        self.value("sort").unwrap_or(self.default_sort)
    }

    pub(super) fn value(&self, name: &str) -> Option<&str> {
        self.url
            .get(&self.parameter(name))
            .map(str::trim)
            .filter(|value| !value.is_empty())
    }

    pub(super) fn parameter(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// The address of the first page.
    pub(super) fn start(&self) -> Url {
        self.url.clone().without(&self.parameter("page"))
    }
}
