//! The list of subjects.

use maud::html;

use super::{change_button, with_registry};
use crate::http::{PageResult, Request};
use crate::ui::{self, Column, Emphasis, Listing, Page, Section, Table};

pub(super) async fn show(request: Request) -> PageResult {
    let listing = Listing::new(&request.current_url(), "name");
    let wanted = listing.clone();

    // A registry searches only for the beginning of a name, and does not report the number of its subjects.
    let reading = with_registry(&request, |client| async move {
        let mut subjects = client.subjects().await?;
        subjects.retain(|subject| wanted.matches(subject));

        if wanted.is_descending() {
            subjects.reverse();
        }

        Ok((wanted.visible(&subjects).to_vec(), subjects.len()))
    });

    let (visible, total) = reading.await?;
    let rows = visible
        .iter()
        .map(|subject| [ui::link(request.url(&["schemas", subject]), subject)]);
    let table = Table::new("Subjects", [Column::wide("Subject").sortable("name")])
        .rows(rows)
        .listing(&listing, total)
        .searchable()
        .empty(
            "No subjects",
            "A subject appears here once a producer has registered a schema, if you may see it.",
        );

    let register = change_button(
        &request,
        Emphasis::Primary,
        "Register a schema",
        &request.url(&["register-schema"]),
    );
    Ok(Page::new(Section::Schemas, "Schemas", html! { (table) })
        .action(register)
        .into())
}
