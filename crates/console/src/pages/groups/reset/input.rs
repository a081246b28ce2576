//! The fields of an offset reset, and the options of Kafka's tools that mean the same.

use std::collections::BTreeSet;

use chrono::{DateTime, Utc};
use dohle_client::admin::{OffsetResetPlan, Offsets, ResetTarget};
use dohle_client::by_topic;

use crate::http::{PageError, Parameters};
use crate::pages::groups::option;
use crate::records::parse_time;

/// The values of the field `to`, with their labels.
pub(super) const TARGETS: [(&str, &str); 5] = [
    ("earliest", "At the first record"),
    ("latest", "After the last record"),
    ("time", "At a time"),
    ("offset", "At an offset"),
    ("shift", "Some records further on or back"),
];
/// The field with the offsets of one topic, such as `orders 0_17 1_20`. Browsers need not escape its separators.
const OFFSETS: &str = "offsets";

/// What a viewer has asked for.
#[derive(Debug)]
pub(super) struct ResetInput {
    /// The topic to reset. `None` stands for all topics in which the group has offsets.
    pub(super) topic: Option<String>,
    /// The partitions to reset. The set is empty for all partitions.
    pub(super) partitions: BTreeSet<i32>,
    pub(super) target: ResetTarget,
    target_options: Vec<String>,
}

impl ResetInput {
    pub(super) fn parse(fields: &Parameters, is_share_group: bool) -> Result<Self, PageError> {
        let topic = fields.text("topic").map(str::to_owned);
        let partitions = parse_partitions(fields.text("partitions").unwrap_or(""))?;
        if topic.is_none() && !partitions.is_empty() {
            return Err(PageError::invalid(
                "Choose the topic that the partitions belong to.",
            ));
        }

        let number = || {
            fields
                .required("value")
                .and_then(|_| fields.number::<i64>("value"))
                .map(Option::unwrap_or_default)
        };

        let (target, target_options) = match fields.required("to")? {
            "earliest" | "latest" if fields.text("value").is_some() => {
                return Err(PageError::invalid(
                    "The first and the last record need no value. Remove it, or choose what it means.",
                ));
            }
            "earliest" => (ResetTarget::Earliest, vec!["--to-earliest".to_owned()]),
            "latest" => (ResetTarget::Latest, vec!["--to-latest".to_owned()]),
            "time" => {
                let time = time_in(fields.required("value")?)?;
                let text = time.format("%Y-%m-%dT%H:%M:%S%.3fZ").to_string();
                (
                    ResetTarget::Timestamp(time.timestamp_millis()),
                    option("--to-datetime", &text),
                )
            }
            "offset" => match number()? {
                offset @ 0.. => (
                    ResetTarget::Offset(offset),
                    option("--to-offset", &offset.to_string()),
                ),
                _ => return Err(PageError::invalid("An offset cannot be negative.")),
            },
            "shift" if is_share_group => {
                return Err(PageError::invalid(
                    "The offsets of a share group cannot be shifted.",
                ));
            }
            "shift" => (
                ResetTarget::ShiftBy(number()?),
                option("--shift-by", &number()?.to_string()),
            ),
            other => {
                let known = TARGETS.map(|(name, _)| name).join(", ");
                return Err(PageError::invalid(format!(
                    "Offsets cannot be reset to \"{other}\". Use one of: {known}."
                )));
            }
        };

        Ok(Self {
            topic,
            partitions,
            target,
            target_options,
        })
    }

    /// The options of `--reset-offsets`, for a tool that names one topic and all topics with these.
    pub(super) fn options(&self, (one, all): (&str, &str)) -> Vec<String> {
        let indexes: Vec<String> = self.partitions.iter().map(i32::to_string).collect();
        let scope = match &self.topic {
            None => vec![all.to_owned()],
            Some(topic) if indexes.is_empty() => option(one, topic),
            Some(topic) => option(one, &format!("{topic}:{}", indexes.join(","))),
        };
        [scope, self.target_options.clone()].concat()
    }
}

fn parse_partitions(text: &str) -> Result<BTreeSet<i32>, PageError> {
    let parse = |word: &str| {
        let index = word.parse().ok().filter(|index| *index >= 0);
        index.ok_or_else(|| {
            PageError::invalid(format!(
                "\"{word}\" is not the number of a partition. Write a list such as 0,1,5."
            ))
        })
    };

    text.split([',', ' '])
        .filter(|word| !word.is_empty())
        .map(parse)
        .collect()
}

fn time_in(text: &str) -> Result<DateTime<Utc>, PageError> {
    let time = parse_time(text)
        .filter(|time_ms| *time_ms >= 0)
        .and_then(DateTime::from_timestamp_millis);
    time.ok_or_else(|| {
        PageError::invalid(format!(
            "\"{text}\" is not a time with one meaning. Write it as 2026-03-01 12:00:00, in UTC."
        ))
    })
}

/// The names and values of the hidden fields that carry the new offsets of a plan.
pub(super) fn offset_fields(
    plan: &OffsetResetPlan,
) -> impl Iterator<Item = (&'static str, String)> {
    by_topic(plan.keys()).map(|(topic, indexes)| {
        let offsets: String = indexes
            .into_iter()
            .map(|index| format!(" {index}_{}", plan[&(topic.clone(), index)].offset))
            .collect();
        (OFFSETS, topic + &offsets)
    })
}

/// Reads the fields of [`offset_fields`].
pub(super) fn parse_offsets(fields: &Parameters) -> Result<Offsets, PageError> {
    let parse = || {
        let mut offsets = Offsets::new();
        for field in fields.all(OFFSETS) {
            let (topic, pairs) = field.split_once(' ')?;
            for pair in pairs.split(' ') {
                let (index, offset) = pair.split_once('_')?;
                offsets.insert(
                    (topic.to_owned(), index.parse().ok()?),
                    offset.parse().ok().filter(|offset| *offset >= 0)?,
                );
            }
        }

        (!offsets.is_empty()).then_some(offsets)
    };

    parse().ok_or_else(|| {
        PageError::invalid(
            "The form does not have the offsets of a preview. Preview the reset again.",
        )
    })
}

#[cfg(test)]
mod tests {
    use dohle_client::admin::OffsetReset;

    use super::*;

    fn options(query: &str) -> Result<String, String> {
        let input = ResetInput::parse(&Parameters::parse(query.as_bytes()).unwrap(), false);
        input
            .map(|input| input.options(("--topic", "--all-topics")).join(" "))
            .map_err(|error| error.message)
    }

    #[test]
    fn each_input_has_the_options_that_mean_the_same() {
        assert_eq!(
            options("topic=&partitions=&to=earliest&value=").unwrap(),
            "--all-topics --to-earliest"
        );
        assert_eq!(
            options("topic=t&partitions=5,+1&to=shift&value=-3").unwrap(),
            "--topic t:1,5 --shift-by=-3"
        );
        assert_eq!(
            options("topic=-t&to=offset&value=9007199254740993").unwrap(),
            "--topic=-t --to-offset 9007199254740993"
        );

        for time in [
            "2026-03-01+12:00",
            "2026-03-01+12:00:00+UTC",
            "2026-03-01T12:00:00.000Z",
            "2026-03-01T13:00:00%2B01:00",
        ] {
            let expected = "--all-topics --to-datetime 2026-03-01T12:00:00.000Z";
            assert_eq!(
                options(&format!("to=time&value={time}")).as_deref(),
                Ok(expected),
                "{time}"
            );
        }
    }

    #[test]
    fn no_input_is_passed_over() {
        for (query, cause) in [
            ("to=latest&value=5", "need no value"),
            ("partitions=1&to=latest", "Choose the topic"),
            (
                "topic=t&partitions=1-3&to=latest",
                "\"1-3\" is not the number",
            ),
            ("to=offset", "needs a value"),
            ("to=offset&value=-1", "cannot be negative"),
            ("to=time&value=yesterday", "is not a time"),
            ("to=middle", "Use one of"),
        ] {
            assert!(options(query).unwrap_err().contains(cause), "{query}");
        }
    }

    #[test]
    fn the_form_carries_the_offsets_of_the_preview() {
        let offsets = Offsets::from([
            (("a_1".into(), 0), i64::MAX),
            (("a_1".into(), 7), 0),
            (("b".into(), 1), 5),
        ]);

        let reset = |offset| OffsetReset {
            committed: None,
            start: 0,
            end: offset,
            wanted: None,
            offset,
        };

        let plan = offsets
            .iter()
            .map(|(partition, offset)| (partition.clone(), reset(*offset)))
            .collect();
        let form: Vec<_> = offset_fields(&plan)
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        assert_eq!(
            parse_offsets(&Parameters::parse(form.join("&").as_bytes()).unwrap()).unwrap(),
            offsets
        );

        for wrong in ["", "offsets=t", "offsets=t+0", "offsets=t+0_-1"] {
            assert!(
                parse_offsets(&Parameters::parse(wrong.as_bytes()).unwrap()).is_err(),
                "{wrong}"
            );
        }
    }
}
