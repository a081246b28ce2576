//! Changes the compatibility level of a subject.

use dohle_client::Admin;
use maud::{Markup, html};

use super::{changing_client, existing, subject_page, subject_url};
use crate::http::{PageError, Parameters, Request, Url};
use crate::pages::changes::Change;
use crate::registry::Version;
use crate::ui::{self, Field, Page};

/// The levels, each with what it demands of a new version.
const LEVELS: [(&str, &str); 7] = [
    (
        "BACKWARD",
        "A new version must read the records of the latest one.",
    ),
    (
        "BACKWARD_TRANSITIVE",
        "A new version must read the records of all earlier ones.",
    ),
    (
        "FORWARD",
        "The latest version must read the records of a new one.",
    ),
    (
        "FORWARD_TRANSITIVE",
        "All earlier versions must read the records of a new one.",
    ),
    (
        "FULL",
        "A new version and the latest one must read each other's records.",
    ),
    (
        "FULL_TRANSITIVE",
        "A new version and all earlier ones must read each other's records.",
    ),
    (
        "NONE",
        "Nothing is checked, so a new version may stop the consumers.",
    ),
];

pub(super) struct NewLevel {
    subject: String,
    present: Option<String>,
    level: &'static str,
    demand: &'static str,
}

impl Change for NewLevel {
    const LABEL: &'static str = "Change compatibility";

    fn page(request: &Request, body: Markup) -> Page {
        subject_page(request, Self::LABEL, body)
    }

    fn origin(request: &Request) -> Url {
        subject_url(request)
    }

    fn fields(_request: &Request, values: &Parameters) -> Option<Markup> {
        let choices = LEVELS.map(|(level, _)| (level, level));
        Some(
            html! { (Field::select("level", "Level", choices).value(values.get("level").unwrap_or_default())) },
        )
    }

    async fn parse(request: &Request, values: &Parameters) -> Result<Self, PageError> {
        let wanted = values.required("level")?;
        let known = LEVELS.into_iter().find(|(level, _)| *level == wanted);
        let (level, demand) = known.ok_or_else(|| {
            PageError::invalid(format!("\"{wanted}\" is no compatibility level."))
        })?;

        // A name such as `:.team:` would set the level of a whole context.
        let subject = request.name("subject");
        let client = changing_client(request)?;
        existing(&client, subject, Version::Latest).await?;

        Ok(Self {
            subject: subject.to_owned(),
            present: client.compatibility(subject).await?,
            level,
            demand,
        })
    }

    fn consequences(&self) -> Markup {
        html! {
            (ui::facts(html! {
                (ui::fact("Present level", ui::or_unknown(self.present.as_ref().map(ui::literal))))
                (ui::fact("New level", ui::literal(self.level)))
            }))
            p { (self.demand) " The versions that exist are not checked again." }
        }
    }

    fn command(&self, _request: &Request) -> Option<String> {
        None
    }

    async fn apply(&self, request: &Request) -> Result<(), PageError> {
        Ok(changing_client(request)?
            .set_compatibility(&self.subject, self.level)
            .await?)
    }

    async fn is_visible(&self, _admin: &Admin) -> bool {
        true
    }

    fn outcome(&self) -> String {
        format!(
            "The subject \"{}\" has the level {}.",
            self.subject, self.level
        )
    }
}
