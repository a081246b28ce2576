//! One version of a subject, and the difference between two.

use maud::{Markup, html};

use super::{existing, formatted, parse_version, source, subject_page, version_url, with_registry};
use crate::http::{PageResult, Request};
use crate::registry::{Reference, SubjectVersion};
use crate::ui::{self, Column, Emphasis, Field, Form, Table};

pub(super) async fn show(request: Request) -> PageResult {
    let wanted = parse_version(request.name("version"))?;
    let subject = request.name("subject").to_owned();
    let reading = with_registry(&request, |client| async move {
        let version = existing(&client, &subject, wanted).await?;
        Ok((source(version.text()), version))
    });
    let (text, version) = reading.await?;
    let facts = html! {
        (ui::fact("Format", version.format()))
        (ui::fact("Id", ui::literal(version.id)))
        @if let Some(guid) = &version.guid { (ui::fact("GUID", ui::literal(guid))) }
    };

    let body = html! {
        (ui::panel("Details", ui::facts(facts)))
        (references(&request, &version))
        (ui::panel("Schema", text))
    };
    Ok(subject_page(&request, format!("Version {}", version.number), body).into())
}

pub(super) async fn difference(request: Request) -> PageResult {
    let from = parse_version(request.query().required("from")?)?;
    let to = parse_version(request.query().required("to")?)?;
    let subject = request.name("subject").to_owned();
    let reading = with_registry(&request, |client| async move {
        let old = existing(&client, &subject, from).await?;
        let new = existing(&client, &subject, to).await?;
        let has_references = !old.references.is_empty() || !new.references.is_empty();
        let panels = html! {
            @if has_references {
                (ui::panel("References", ui::difference(&reference_lines(&old), &reference_lines(&new))))
            }
            (ui::panel("Schema", ui::difference(&formatted(old.text()), &formatted(new.text()))))
        };

        Ok((old, new, panels))
    });

    let (old, new, panels) = reading.await?;

    let figure = |label, version: &SubjectVersion| {
        let url = version_url(&request, request.name("subject"), version.number);
        let remark = html! { (version.format()) " with the id " (version.id) };
        ui::figure(
            label,
            ui::link(url, &format!("Version {}", version.number)),
            remark,
        )
    };

    let body = html! {
        (ui::figures(html! { (figure("From", &old)) (figure("To", &new)) }))
        (panels)
        (comparison_form(&request, old.number, new.number))
    };

    Ok(subject_page(
        &request,
        format!("From version {} to {}", old.number, new.number),
        body,
    )
    .into())
}

/// Leads to the difference between any two versions of the subject in the address.
pub(super) fn comparison_form(request: &Request, from: i32, to: i32) -> Form {
    let fields = html! {
        (Field::integer("from", "From version").value(from).required())
        (Field::integer("to", "To version").value(to).required())
    };
    let action = request.url(&["schemas", request.name("subject"), "difference"]);

    Form::get(action, fields)
        .in_line()
        .submit(Emphasis::Plain, "Compare")
}

/// The panel of the direct references. It is empty without any.
pub(super) fn references(request: &Request, version: &SubjectVersion) -> Markup {
    let rows = version.references.iter().map(
        |Reference {
             name,
             subject,
             version,
         }| {
            [
                ui::name(name),
                ui::link(request.url(&["schemas", subject]), subject),
                ui::link(
                    version_url(request, subject, *version),
                    &format!("Version {version}"),
                ),
            ]
        },
    );

    let table = Table::new(
        "References",
        [
            Column::text("Name"),
            Column::text("Subject"),
            Column::short("Version"),
        ],
    );

    html! { @if !version.references.is_empty() { (ui::panel("References", table.rows(rows))) } }
}

fn reference_lines(version: &SubjectVersion) -> String {
    version
        .references
        .iter()
        .map(|it| format!("{}: {}, version {}\n", it.name, it.subject, it.version))
        .collect()
}
