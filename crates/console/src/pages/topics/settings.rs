//! The settings of a topic, and their changes.

use dohle_client::Admin;
use dohle_client::admin::{
    ConfigEntry, ConfigResourceType, ConfigSource, DescribeConfigsOptions, Execution, only,
};
use dohle_config::property::{Property, Scope, properties};
use maud::{Markup, html};

use super::{Tab, change_page, frame, topic_error, topic_url};
use crate::http::{PageError, PageResult, Parameters, Request, Url};
use crate::pages::changes::{self, Change};
use crate::pages::mirrors;
use crate::ui::{self, Column, Emphasis, Listing, Page, Table, Tone};

/// The settings of a topic, with the values that they would have without the topic's own.
pub(super) async fn describe(admin: &Admin, topic: &str) -> Result<Vec<ConfigEntry>, PageError> {
    let options = DescribeConfigsOptions {
        names: None,
        include_synonyms: true,
    };
    let described = admin
        .describe_configs(&[ConfigResourceType::Topic.named(topic)], &options)
        .await;

    only(described)
        .map_err(|error| topic_error(topic, error).needing("DescribeConfigs on the topic"))
}

pub(super) async fn show(request: Request) -> PageResult {
    let topic = request.name("topic");
    let listing = Listing::new(&request.current_url(), "");
    let mut configs = describe(request.admin(), topic).await?;
    configs.retain(|config| listing.matches(&config.name));
    configs.sort_by(|left, right| (!is_own(left), &left.name).cmp(&(!is_own(right), &right.name)));

    let columns = [
        Column::text("Setting"),
        Column::text("Value"),
        Column::short("Source"),
        Column::actions().shown_if(!request.is_read_only()),
    ];

    let rows = listing.visible(&configs).iter().map(|config| {
        let url = settings_url(&request).join(&config.name);
        let edit = url.clone().with("value", config.value.as_deref().unwrap_or_default());
        [
            html! { (ui::literal(&config.name)) @if let Some(it) = property(&config.name) { (ui::remark(ui::prose(it.sentence))) } },
            value(&config.name, config.value.as_deref()),
            match config.source {
                ConfigSource::DynamicTopic => ui::badge(Tone::Info, "This topic"),
                ConfigSource::DynamicDefaultBroker => ui::badge(Tone::Neutral, "All brokers"),
                ConfigSource::DynamicBroker | ConfigSource::StaticBroker => ui::badge(Tone::Neutral, "Broker"),
                ConfigSource::Default => ui::muted("Default"),
                other => ui::muted(other.name()),
            },
            ui::inline(html! {
                @if is_own(config) { (ui::button(Emphasis::Plain, "Reset", url.join("reset"))) }
                (ui::button(Emphasis::Plain, "Change", edit))
            }),
        ]
    });

    let table = Table::new("Settings", columns)
        .rows(rows)
        .listing(&listing, configs.len())
        .searchable();
    let notice = mirrors::topic::notice(&request, &mirrors::topic::states(&request).await);
    Ok(frame(&request, topic, Tab::Settings, html! { (notice) (table) }).into())
}

fn settings_url(request: &Request) -> Url {
    topic_url(request).join("settings")
}

fn is_own(config: &ConfigEntry) -> bool {
    config.source == ConfigSource::DynamicTopic
}

fn property(name: &str) -> Option<&'static Property> {
    properties().find(Scope::Topic, name)
}

/// The exact value of a setting, and what it amounts to if it is a time or a size.
fn value(name: &str, text: Option<&str>) -> Markup {
    let Some(text) = text else {
        return ui::absent();
    };

    let meaning = match text.parse::<i64>() {
        Ok(i64::MAX) => Some(html! { "no limit" }),
        Ok(-1) if name.starts_with("retention.") => Some(html! { "no limit" }),
        Ok(number @ 1000..) if name.ends_with(".ms") => Some(ui::duration_ms(number)),
        Ok(number @ 1000..) if name.ends_with(".bytes") => Some(ui::bytes(number)),
        _ => None,
    };

    html! {
        @if text.is_empty() { (ui::name(text)) } @else { (ui::literal(text)) }
        @if let Some(meaning) = meaning { " " (ui::muted(meaning)) }
    }
}

/// The change of one setting of a topic.
struct SettingChange {
    topic: String,
    present: ConfigEntry,
    /// The new value. `None` removes the topic's own value.
    value: Option<String>,
}

impl SettingChange {
    async fn new(request: &Request, value: Option<&str>) -> Result<Self, PageError> {
        let topic = request.name("topic");
        let name = request.name("setting");
        let present = describe(request.admin(), topic)
            .await?
            .into_iter()
            .find(|config| config.name == name);
        let present = present
            .ok_or_else(|| PageError::not_found(format!("Topics have no setting \"{name}\".")))?;

        Ok(Self {
            topic: topic.to_owned(),
            present,
            value: value.map(str::to_owned),
        })
    }

    async fn execute(&self, admin: &Admin, execution: Execution) -> Result<(), PageError> {
        let change = (self.present.name.clone(), self.value.clone());
        let changes = [(ConfigResourceType::Topic.named(&self.topic), vec![change])].into();
        Ok(only(
            admin.incremental_alter_configs(&changes, execution).await,
        )?)
    }

    fn consequences(&self) -> Markup {
        let name = &self.present.name;
        let inherited = self
            .present
            .synonyms
            .iter()
            .find(|it| it.source != ConfigSource::DynamicTopic);
        let afterwards = match (&self.value, inherited) {
            (Some(text), _) => value(name, Some(text)),
            // The broker's setting may have another name and unit.
            (None, Some(it)) => {
                html! { (value(&it.name, it.value.as_deref())) (ui::remark(format!("from {}", it.name))) }
            }
            (None, None) => html! { "The default" },
        };

        html! {
            (ui::facts(html! {
                (ui::fact("Setting", ui::literal(name)))
                (ui::fact("Now", value(name, self.present.value.as_deref())))
                (ui::fact("Afterwards", afterwards))
            }))
            @if name.starts_with("retention.") || name == "cleanup.policy" {
                (ui::notice(Tone::Warning, "This also applies to existing records", "Brokers delete those that the new value does not keep."))
            }
        }
    }

    fn command(&self, request: &Request) -> String {
        let [option, argument] = config_arguments(&self.present.name, self.value.as_deref());
        changes::tool_command(
            request,
            "kafka-configs",
            ["--alter", "--topic", &self.topic, &option, &argument],
        )
    }

    /// Brokers may spell a value differently, so this looks only for a difference from the earlier state.
    async fn is_visible(&self, admin: &Admin) -> bool {
        let was_so = is_own(&self.present) && self.present.value == self.value;
        was_so
            || !describe(admin, &self.topic)
                .await
                .is_ok_and(|configs| configs.contains(&self.present))
    }
}

/// The option of `kafka-configs` that sets or removes a setting, with its argument.
fn config_arguments(name: &str, value: Option<&str>) -> [String; 2] {
    match value {
        Some(value) if value.is_empty() || value.contains([',', '=']) => {
            ["--add-config".to_owned(), format!("{name}=[{value}]")]
        }
        Some(value) => ["--add-config".to_owned(), format!("{name}={value}")],
        None => ["--delete-config".to_owned(), name.to_owned()],
    }
}

/// Gives a topic its own value for a setting.
pub(super) struct NewValue(SettingChange);

impl Change for NewValue {
    const LABEL: &'static str = "Change setting";

    fn page(request: &Request, body: Markup) -> Page {
        change_page(request, Self::LABEL, body).parent("Settings", settings_url(request))
    }

    fn origin(request: &Request) -> Url {
        settings_url(request)
    }

    fn fields(request: &Request, values: &Parameters) -> Option<Markup> {
        let name = request.name("setting");
        let field = changes::text_field(values, "value", name);
        Some(html! { (field.hint(ui::prose(property(name).map_or("", |it| it.sentence)))) })
    }

    async fn parse(request: &Request, values: &Parameters) -> Result<Self, PageError> {
        // A list may be empty.
        let value = values
            .get("value")
            .ok_or_else(|| PageError::invalid("The field \"value\" is missing."))?;
        SettingChange::new(request, Some(value.trim()))
            .await
            .map(Self)
    }

    async fn validate(&self, admin: &Admin) -> Result<(), PageError> {
        self.0.execute(admin, Execution::ValidateOnly).await
    }

    fn consequences(&self) -> Markup {
        self.0.consequences()
    }

    fn command(&self, request: &Request) -> Option<String> {
        Some(self.0.command(request))
    }

    async fn apply(&self, request: &Request) -> Result<(), PageError> {
        self.0.execute(request.admin(), Execution::Apply).await
    }

    async fn is_visible(&self, admin: &Admin) -> bool {
        self.0.is_visible(admin).await
    }

    fn outcome(&self) -> String {
        let SettingChange {
            topic,
            present,
            value,
        } = &self.0;

        format!(
            "Set {} of the topic {topic} to \"{}\".",
            present.name,
            value.as_deref().unwrap_or_default()
        )
    }
}

/// Removes a topic's own value for a setting.
pub(super) struct Reset(SettingChange);

impl Change for Reset {
    const LABEL: &'static str = "Reset setting";

    fn page(request: &Request, body: Markup) -> Page {
        change_page(request, Self::LABEL, body).parent("Settings", settings_url(request))
    }

    fn origin(request: &Request) -> Url {
        settings_url(request)
    }

    async fn parse(request: &Request, _: &Parameters) -> Result<Self, PageError> {
        let change = SettingChange::new(request, None).await?;
        if !is_own(&change.present) {
            return Err(PageError::invalid(format!(
                "The topic has no value of its own for {}.",
                change.present.name
            )));
        }

        Ok(Self(change))
    }

    async fn validate(&self, admin: &Admin) -> Result<(), PageError> {
        self.0.execute(admin, Execution::ValidateOnly).await
    }

    fn consequences(&self) -> Markup {
        self.0.consequences()
    }

    fn command(&self, request: &Request) -> Option<String> {
        Some(self.0.command(request))
    }

    async fn apply(&self, request: &Request) -> Result<(), PageError> {
        self.0.execute(request.admin(), Execution::Apply).await
    }

    async fn is_visible(&self, admin: &Admin) -> bool {
        self.0.is_visible(admin).await
    }

    fn outcome(&self) -> String {
        format!(
            "Reset {} of the topic {}.",
            self.0.present.name, self.0.topic
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_in_brackets_for_the_tool() {
        assert_eq!(
            config_arguments("retention.ms", Some("5")),
            ["--add-config", "retention.ms=5"]
        );
        assert_eq!(
            config_arguments("cleanup.policy", Some("compact,delete")),
            ["--add-config", "cleanup.policy=[compact,delete]"]
        );
        assert_eq!(
            config_arguments("cleanup.policy", Some("")),
            ["--add-config", "cleanup.policy=[]"]
        );
        assert_eq!(
            config_arguments("retention.ms", None),
            ["--delete-config", "retention.ms"]
        );
    }
}
