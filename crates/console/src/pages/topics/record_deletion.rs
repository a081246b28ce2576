//! Empties a topic, or deletes the records of a partition before an offset.

use std::collections::{BTreeMap, BTreeSet};

use dohle_client::admin::{OffsetSpec, Offsets};
use dohle_client::{Admin, ClientError};
use dohle_protocol::ErrorCode;
use maud::{Markup, html};
use serde_json::json;

use super::{change_page, describe, settings, topic_error, topic_url};
use crate::http::{PageError, Parameters, Request, Url};
use crate::pages::changes::{self, Change};
use crate::ui::{self, Emphasis, Page};

const ONLY_COMPACTED: &str =
    "Records can be deleted only if the topic's cleanup.policy includes delete.";
/// The response has no message. The page has checked `cleanup.policy` already, if the viewer may see it.
const PROTECTED: &str = "The records cannot be deleted: the rule topic.rules.protected, or that of the topic's prefix, \
    is true, or the topic's cleanup.policy does not include delete.";

pub(super) struct RecordDeletion {
    topic: String,
    topic_id: String,
    /// The partitions that lose records, each with its present start and its new one.
    ranges: BTreeMap<i32, (i64, i64)>,
}

impl RecordDeletion {
    fn offsets(&self) -> Offsets {
        self.ranges
            .iter()
            .map(|(index, (_, end))| ((self.topic.clone(), *index), *end))
            .collect()
    }

    /// Where records go, such as "2 partitions of the topic orders".
    fn place(&self) -> String {
        match Vec::from_iter(&self.ranges)[..] {
            [(index, (_, end))] => format!(
                "partition {index} of the topic {}, before offset {end}",
                self.topic
            ),
            _ => format!(
                "{} of the topic {}",
                ui::count(self.ranges.len(), "partition"),
                self.topic
            ),
        }
    }

    fn record_count(&self) -> String {
        ui::count(
            self.ranges
                .values()
                .map(|(start, end)| end - start)
                .fold(0, i64::saturating_add),
            "record",
        )
    }
}

/// The new start offsets in the subject of a review, which follow the id of the topic.
fn reviewed_offsets(subject: &str) -> Option<BTreeMap<i32, i64>> {
    let pair = |text: &str| {
        text.split_once('_')
            .and_then(|(index, offset)| index.parse().ok().zip(offset.parse().ok()))
    };
    subject.split(' ').skip(1).map(pair).collect()
}

fn refusal(error: ClientError) -> PageError {
    match error.code() {
        Some(ErrorCode::PolicyViolation) => PageError::invalid(PROTECTED),
        _ => PageError::from(error).needing("Delete on the topic"),
    }
}

impl Change for RecordDeletion {
    const LABEL: &'static str = "Delete records";
    const EMPHASIS: Emphasis = Emphasis::Danger;

    fn page(request: &Request, body: Markup) -> Page {
        change_page(request, Self::LABEL, body)
    }

    fn origin(request: &Request) -> Url {
        topic_url(request)
    }

    fn fields(_: &Request, values: &Parameters) -> Option<Markup> {
        Some(html! {
            (changes::integer_field(values, "partition", "Partition").hint("If it is empty, all partitions are emptied."))
            (changes::integer_field(values, "offset", "Before offset").hint(
                "The record at this offset stays. If it is empty, the partition is emptied."
            ))
        })
    }

    async fn parse(request: &Request, values: &Parameters) -> Result<Self, PageError> {
        let admin = request.admin();
        let name = request.name("topic");

        let partition = values.number::<i32>("partition")?;
        let offset = values.number::<i64>("offset")?;
        if offset.is_some() && partition.is_none() {
            return Err(PageError::invalid(
                "Each partition has offsets of its own, so name the partition.",
            ));
        }

        let topic = describe(admin, name).await?;
        if topic.is_internal {
            return Err(PageError::invalid(
                "The records of an internal topic cannot be deleted.",
            ));
        }

        // A viewer may be allowed to delete records, but not to see the settings. The leaders refuse the change then.
        let configs = settings::describe(admin, name).await.unwrap_or_default();
        let policy = configs
            .iter()
            .find(|it| it.name == "cleanup.policy")
            .and_then(|it| it.value.as_deref());
        if policy.is_some_and(|policy| policy.contains("compact") && !policy.contains("delete")) {
            return Err(PageError::invalid(ONLY_COMPACTED));
        }

        let indexes = topic
            .partitions
            .iter()
            .map(|it| it.index)
            .filter(|index| partition.is_none_or(|it| it == *index));
        let partitions: BTreeSet<_> = indexes.map(|index| (name.to_owned(), index)).collect();
        if partitions.is_empty() {
            return Err(PageError::invalid("The topic has no such partition."));
        }

        let listed = async |spec| {
            admin
                .list_all_offsets(&partitions, spec)
                .await
                .map_err(|it| topic_error(name, it))
        };

        let starts = listed(OffsetSpec::Earliest).await?;
        let ends = listed(OffsetSpec::Latest).await?;

        // The records that have arrived since the review stay.
        let reviewed = changes::reviewed_subject(request).and_then(reviewed_offsets);
        let mut ranges = BTreeMap::new();
        for (partition, end) in ends {
            let index = partition.1;
            let start = starts[&partition];

            if offset.is_some_and(|offset| !(0..=end).contains(&offset)) {
                return Err(PageError::invalid(format!(
                    "The offset must be from 0 to {end}, the end of the partition."
                )));
            }

            let wanted = match &reviewed {
                Some(reviewed) => reviewed.get(&index).map(|offset| end.min(*offset)),
                None => Some(offset.unwrap_or(end)).filter(|wanted| *wanted > start),
            };
            ranges.extend(wanted.map(|wanted| (index, (start.min(wanted), wanted))));
        }

        if ranges.is_empty() {
            return Err(PageError::invalid("There are no such records to delete."));
        }

        Ok(Self {
            topic: name.to_owned(),
            topic_id: topic.id.to_string(),
            ranges,
        })
    }

    fn subject(&self) -> Option<String> {
        let offsets = self
            .ranges
            .iter()
            .map(|(index, (_, end))| format!(" {index}_{end}"));

        Some(
            std::iter::once(self.topic_id.clone())
                .chain(offsets)
                .collect(),
        )
    }

    fn consequences(&self) -> Markup {
        html! {
            p { "This deletes " strong { (self.record_count()) } ", counted by offsets, in " (self.place()) ". It cannot be undone." }
            p {
                "Records that arrive from now on stay. Groups that have not read the deleted records never get them, and go on "
                "where their reset policy says."
            }
        }
    }

    fn command(&self, request: &Request) -> Option<String> {
        let partition = |(index, (_, end)): (&i32, &(i64, i64))| json!({"topic": self.topic, "partition": index, "offset": end});
        let file =
            json!({"version": 1, "partitions": Vec::from_iter(self.ranges.iter().map(partition))})
                .to_string();
        let tool = changes::tool_command(
            request,
            "kafka-delete-records",
            ["--offset-json-file", "/dev/stdin"],
        );

        Some(format!(
            "{} | {tool}",
            ui::shell_words(["printf", "%s", &file])
        ))
    }

    async fn apply(&self, request: &Request) -> Result<(), PageError> {
        let results = request
            .admin()
            .delete_records(&self.offsets())
            .await
            .map_err(refusal)?;
        let done = results.values().filter(|result| result.is_ok()).count();

        match results
            .into_iter()
            .find_map(|((_, index), result)| Some((index, refusal(result.err()?))))
        {
            None => Ok(()),
            Some((_, error)) if done == 0 => Err(error),
            Some((index, error)) => Err(PageError::partial(format!(
                "Records were deleted in only {}. Partition {index}: {error}",
                ui::count(done, "partition")
            ))),
        }
    }

    /// The leaders confirm a deletion only once they have carried it out.
    async fn is_visible(&self, _: &Admin) -> bool {
        true
    }

    fn outcome(&self) -> String {
        format!("Deleted {} in {}.", self.record_count(), self.place())
    }
}
