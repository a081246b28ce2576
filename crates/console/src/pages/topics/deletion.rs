//! Deletes a topic.

use dohle_client::Admin;
use dohle_client::admin::{TopicDescription, only};
use maud::{Markup, html};

use super::{change_page, describe, topic_error, topic_pattern, topic_url};
use crate::http::{PageError, Parameters, Request, Url};
use crate::pages::changes::{self, Change};
use crate::ui::{self, Emphasis, Page, Tone};

pub(super) struct TopicDeletion {
    name: String,
    topic: TopicDescription,
}

impl Change for TopicDeletion {
    const LABEL: &'static str = "Delete topic";
    const EMPHASIS: Emphasis = Emphasis::Danger;

    fn page(request: &Request, body: Markup) -> Page {
        change_page(request, Self::LABEL, body)
    }

    fn origin(request: &Request) -> Url {
        topic_url(request)
    }

    async fn parse(request: &Request, _: &Parameters) -> Result<Self, PageError> {
        let name = request.name("topic");
        Ok(Self {
            name: name.to_owned(),
            topic: describe(request.admin(), name).await?,
        })
    }

    fn subject(&self) -> Option<String> {
        Some(self.topic.id.to_string())
    }

    fn consequences(&self) -> Markup {
        html! {
            p {
                "This deletes the topic " strong { (ui::name(&self.name)) } " with all records in its "
                (ui::count(self.topic.partitions.len(), "partition")) ", and the offsets that groups have in it. It cannot be undone."
            }
            @if self.topic.is_internal {
                (ui::notice(Tone::Bad, "This topic is internal", "Its coordinators lose the state of all their groups or transactions."))
            }
        }
    }

    fn command(&self, request: &Request) -> Option<String> {
        Some(changes::tool_command(
            request,
            "kafka-topics",
            ["--delete", "--topic", &topic_pattern(&self.name)],
        ))
    }

    async fn apply(&self, request: &Request) -> Result<(), PageError> {
        let deleted = request
            .admin()
            .delete_topics(std::slice::from_ref(&self.name))
            .await;
        only(deleted).map_err(|error| topic_error(&self.name, error).needing("Delete on the topic"))
    }

    /// Whether the broker shows the deletion. A client may have created the topic again.
    async fn is_visible(&self, admin: &Admin) -> bool {
        !describe(admin, &self.name)
            .await
            .is_ok_and(|topic| topic.id == self.topic.id)
    }

    fn outcome(&self) -> String {
        format!("Deleted the topic {}.", self.name)
    }

    fn destination(&self, request: &Request) -> Url {
        request.url(&["topics"])
    }
}
