//! The components from which pages are made. They turn values into markup, and know neither requests nor clusters.
//!
//! Pages write no classes, styles or scripts of their own. Plain `p`, `ul`, `a`, `code` and `strong` need no component.
//! A parameter of the type `impl Render` takes text, which is escaped, or `Markup`. An `href` is an address that is
//! already percent-encoded and starts with the path prefix.
//!
//! | File | Components |
//! | --- | --- |
//! | `layout` | [`Page`], and the [`document`] around it |
//! | `blocks` | panels, figures, facts, badges, notices, empty states, code |
//! | `table`, `listing` | [`Table`], and the search, order and page that a [`Listing`] reads from the address |
//! | `forms` | [`Form`], [`Field`], [`Confirmation`] |
//! | `command` | the command that does the same as a change |
//! | `difference` | the [`difference`](difference()) between two texts |
//! | `values` | numbers, sizes, rates, times and names |
//! | `chart` | [`Chart`] |
//! | `fragments` | parts of a page that load [`later`] or keep [`refreshing`] |

mod blocks;
mod chart;
mod command;
mod difference;
mod forms;
mod fragments;
mod layout;
mod listing;
mod table;
#[cfg(test)]
mod tests;
mod values;

pub(crate) use blocks::*;
pub(crate) use chart::*;
pub(crate) use command::*;
pub(crate) use difference::*;
pub(crate) use forms::*;
pub(crate) use fragments::*;
pub(crate) use layout::*;
pub(crate) use listing::*;
pub(crate) use table::*;
pub(crate) use values::*;
