//! Adds partitions to a topic.

use dohle_client::Admin;
use dohle_client::admin::{Execution, NewPartitions, only};
use maud::{Markup, html};

use super::{change_page, describe, topic_pattern, topic_url};
use crate::http::{PageError, Parameters, Request, Url};
use crate::pages::changes::{self, Change};
use crate::ui::{self, Page, Tone};

pub(super) struct TopicGrowth {
    topic: String,
    is_internal: bool,
    present_count: usize,
    total_count: i32,
}

impl TopicGrowth {
    async fn execute(&self, admin: &Admin, execution: Execution) -> Result<(), PageError> {
        let topics = [(
            self.topic.clone(),
            NewPartitions {
                total_count: self.total_count,
                assignment: None,
            },
        )]
        .into();

        Ok(only(admin.create_partitions(&topics, execution).await)?)
    }
}

impl Change for TopicGrowth {
    const LABEL: &'static str = "Add partitions";

    fn page(request: &Request, body: Markup) -> Page {
        change_page(request, Self::LABEL, body)
    }

    fn origin(request: &Request) -> Url {
        topic_url(request)
    }

    fn fields(_: &Request, values: &Parameters) -> Option<Markup> {
        let field = changes::integer_field(values, "partitions", "Partitions").required();
        Some(html! { (field.hint("The number afterwards, including those that exist.")) })
    }

    async fn parse(request: &Request, values: &Parameters) -> Result<Self, PageError> {
        let topic = request.name("topic");
        let described = describe(request.admin(), topic).await?;
        let present_count = described.partitions.len();
        let is_more =
            |count: &i32| usize::try_from(*count).is_ok_and(|count| count > present_count);
        let total_count = values
            .number("partitions")?
            .filter(is_more)
            .ok_or_else(|| {
                PageError::invalid(format!(
                    "The topic has {}. Enter a greater number.",
                    ui::count(present_count, "partition")
                ))
            })?;

        Ok(Self {
            topic: topic.to_owned(),
            is_internal: described.is_internal,
            present_count,
            total_count,
        })
    }

    async fn validate(&self, admin: &Admin) -> Result<(), PageError> {
        self.execute(admin, Execution::ValidateOnly).await
    }

    fn consequences(&self) -> Markup {
        let detail = match self.is_internal {
            true => {
                "Coordinators find their state in this topic by the number of its partitions, and will lose track of it."
            }
            false => {
                "Producers will send many keys to other partitions than before, so old and new records of a key are not read in order."
            }
        };

        html! {
            (ui::facts(html! {
                (ui::fact("Partitions now", ui::number(self.present_count)))
                (ui::fact("Afterwards", ui::number(self.total_count)))
            }))
            (ui::notice(if self.is_internal { Tone::Bad } else { Tone::Warning }, "Partitions cannot be removed again", detail))
        }
    }

    fn command(&self, request: &Request) -> Option<String> {
        let arguments = [
            "--alter",
            "--topic",
            &topic_pattern(&self.topic),
            "--partitions",
            &self.total_count.to_string(),
        ];

        Some(changes::tool_command(request, "kafka-topics", arguments))
    }

    async fn apply(&self, request: &Request) -> Result<(), PageError> {
        self.execute(request.admin(), Execution::Apply).await
    }

    async fn is_visible(&self, admin: &Admin) -> bool {
        describe(admin, &self.topic)
            .await
            .is_ok_and(|topic| topic.partitions.len() > self.present_count)
    }

    fn outcome(&self) -> String {
        format!(
            "The topic {} now has {}.",
            self.topic,
            ui::count(self.total_count, "partition")
        )
    }
}
