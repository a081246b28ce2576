//! Creates a topic.

use dohle_client::Admin;
use dohle_client::admin::{Execution, NewTopic, only};
use dohle_model::TopicName;
use maud::{Markup, html};

use super::describe;
use crate::http::{PageError, Parameters, Request, Url};
use crate::pages::changes::{self, Change, integer_field, text_field};
use crate::ui::{self, Field, Page, Section};

pub(super) struct TopicCreation(NewTopic);

impl TopicCreation {
    async fn execute(&self, admin: &Admin, execution: Execution) -> Result<(), PageError> {
        Ok(only(
            admin
                .create_topics(std::slice::from_ref(&self.0), execution)
                .await,
        )?)
    }
}

impl Change for TopicCreation {
    const LABEL: &'static str = "Create topic";

    fn page(request: &Request, body: Markup) -> Page {
        Page::new(Section::Topics, Self::LABEL, body).parent("Topics", Self::origin(request))
    }

    fn origin(request: &Request) -> Url {
        request.url(&["topics"])
    }

    fn fields(_: &Request, values: &Parameters) -> Option<Markup> {
        let settings = Field::lines("settings", "Settings", 4)
            .value(values.get("settings").unwrap_or_default());
        Some(html! {
            (text_field(values, "name", "Name").required().hint("Letters, digits, periods, underscores and hyphens."))
            (ui::field_row(html! {
                (integer_field(values, "partitions", "Partitions").placeholder("Default"))
                (integer_field(values, "replication-factor", "Replication factor").placeholder("Default"))
            }))
            (settings.placeholder("retention.ms=86400000").hint("One name=value on each line. You can change them later."))
        })
    }

    async fn parse(_: &Request, values: &Parameters) -> Result<Self, PageError> {
        new_topic(values).map(Self)
    }

    async fn validate(&self, admin: &Admin) -> Result<(), PageError> {
        self.execute(admin, Execution::ValidateOnly).await
    }

    fn consequences(&self) -> Markup {
        let topic = &self.0;
        let or_default = |number: Option<i32>| {
            number.map_or_else(|| ui::muted("The cluster's default"), ui::number)
        };

        ui::facts(html! {
            (ui::fact("Name", ui::name(&topic.name)))
            (ui::fact("Partitions", or_default(topic.partitions)))
            (ui::fact("Replication factor", or_default(topic.replication_factor.map(i32::from))))
            @for (name, value) in &topic.configs { (ui::fact(name, ui::literal(value))) }
        })
    }

    fn command(&self, request: &Request) -> Option<String> {
        let topic = &self.0;
        let options = [("--topic", topic.name.clone())]
            .into_iter()
            .chain(
                topic
                    .partitions
                    .map(|count| ("--partitions", count.to_string())),
            )
            .chain(
                topic
                    .replication_factor
                    .map(|count| ("--replication-factor", count.to_string())),
            )
            .chain(
                topic
                    .configs
                    .iter()
                    .map(|(name, value)| ("--config", format!("{name}={value}"))),
            );

        let arguments = options.flat_map(|(option, value)| [option.to_owned(), value]);
        Some(changes::tool_command(
            request,
            "kafka-topics",
            ["--create".to_owned()].into_iter().chain(arguments),
        ))
    }

    async fn apply(&self, request: &Request) -> Result<(), PageError> {
        self.execute(request.admin(), Execution::Apply).await
    }

    async fn is_visible(&self, admin: &Admin) -> bool {
        describe(admin, &self.0.name).await.is_ok()
    }

    fn outcome(&self) -> String {
        format!("Created the topic {}.", self.0.name)
    }

    fn destination(&self, request: &Request) -> Url {
        request.url(&["topics", &self.0.name])
    }
}

fn new_topic(values: &Parameters) -> Result<NewTopic, PageError> {
    let name = values.required("name")?;
    TopicName::from(name)
        .validate()
        .map_err(|error| PageError::invalid(error.to_string()))?;

    let partitions = values.number::<i32>("partitions")?;
    let replication_factor = values.number::<i16>("replication-factor")?;

    // In a request, -1 would stand for the default.
    if partitions
        .into_iter()
        .chain(replication_factor.map(i32::from))
        .any(|count| count < 1)
    {
        return Err(PageError::invalid(
            "A topic needs at least one partition and one replica.",
        ));
    }

    let configs = settings(values.get("settings").unwrap_or_default())?;
    Ok(NewTopic {
        name: name.to_owned(),
        partitions,
        replication_factor,
        assignment: Vec::new(),
        configs,
    })
}

/// Reads lines of `name=value`, and skips empty ones and comments. Like `kafka-topics`, it takes no empty value.
fn settings(text: &str) -> Result<Vec<(String, String)>, PageError> {
    let mut settings: Vec<(String, String)> = Vec::new();
    for line in text
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let parts = line
            .split_once('=')
            .map(|(name, value)| (name.trim(), value.trim()));
        let Some((name, value)) = parts
            .filter(|(name, value)| !name.is_empty() && !value.is_empty() && !value.contains('='))
        else {
            return Err(PageError::invalid(format!(
                "The line \"{line}\" must have the form name=value, with one setting."
            )));
        };

        if settings.iter().any(|(known, _)| known == name) {
            return Err(PageError::invalid(format!(
                "The setting {name} occurs twice."
            )));
        }

        settings.push((name.to_owned(), value.to_owned()));
    }

    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(query: &str) -> Result<NewTopic, PageError> {
        new_topic(&Parameters::parse(query.as_bytes()).unwrap())
    }

    #[test]
    fn form_is_read_as_people_type_it() {
        let topic =
            parsed("name=+a+&partitions=+3&replication-factor=&settings=%23+old%0D%0A+b+%3D+1,2+%0D%0A%0D%0Ac%3D3")
                .unwrap();
        assert_eq!(
            (
                topic.name.as_str(),
                topic.partitions,
                topic.replication_factor
            ),
            ("a", Some(3), None)
        );
        assert_eq!(
            topic.configs,
            [
                ("b".to_owned(), "1,2".to_owned()),
                ("c".to_owned(), "3".to_owned())
            ]
        );
    }

    #[test]
    fn mistakes_are_named() {
        for (query, words) in [
            ("name=", "needs a value"),
            ("name=a+b", "a b"),
            ("name=a&partitions=-1", "at least one partition"),
            ("name=a&replication-factor=40000", "out of range"),
            ("name=a&settings=b", "name=value"),
            ("name=a&settings=b%3D1+c%3D2", "one setting"),
            ("name=a&settings=b%3D1%0Ab%3D2", "twice"),
        ] {
            let message = parsed(query).unwrap_err().message;
            assert!(message.contains(words), "{query}: {message}");
        }
    }
}
