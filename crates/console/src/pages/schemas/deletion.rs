//! Deletes a subject softly.

use dohle_client::Admin;
use maud::{Markup, html};

use super::{changing_client, no_such_subject, subject_page, subject_url};
use crate::http::{PageError, Parameters, Request, Url};
use crate::pages::changes::Change;
use crate::ui::{self, Emphasis, Page, Tone};

pub(super) struct SubjectDeletion {
    subject: String,
    versions: Vec<i32>,
}

impl Change for SubjectDeletion {
    const LABEL: &'static str = "Delete subject";
    const EMPHASIS: Emphasis = Emphasis::Danger;

    fn page(request: &Request, body: Markup) -> Page {
        subject_page(request, Self::LABEL, body)
    }

    fn origin(request: &Request) -> Url {
        subject_url(request)
    }

    async fn parse(request: &Request, _values: &Parameters) -> Result<Self, PageError> {
        let subject = request.name("subject");
        let versions = changing_client(request)?.versions(subject).await?;

        Ok(Self {
            subject: subject.to_owned(),
            versions: versions.ok_or_else(|| no_such_subject(subject))?,
        })
    }

    fn subject(&self) -> Option<String> {
        self.versions.last().map(i32::to_string)
    }

    fn consequences(&self) -> Markup {
        let headline = html! {
            "This deletes " (ui::name(&self.subject)) " with its " (ui::count(self.versions.len(), "version"))
        };
        let detail = "The deletion is soft: consumers still get the schemas by their ids. Producers that do not register \
                      their schemas will fail, and the next version is not compared with these.";
        ui::notice(Tone::Warning, headline, detail)
    }

    fn command(&self, _request: &Request) -> Option<String> {
        None
    }

    async fn apply(&self, request: &Request) -> Result<(), PageError> {
        Ok(changing_client(request)?
            .delete_subject(&self.subject)
            .await?)
    }

    async fn is_visible(&self, _admin: &Admin) -> bool {
        true
    }

    fn outcome(&self) -> String {
        format!("The subject \"{}\" was deleted.", self.subject)
    }

    fn destination(&self, request: &Request) -> Url {
        request.url(&["schemas"])
    }
}
