//! New offsets for groups: from CSV files, or from the options.

use std::collections::BTreeMap;
use std::io::Write;

use dohle_client::admin::{Offsets, ResetTarget};
use dohle_config::duration_ms;
use dohle_model::{InvalidTopicName, TopicName};

use crate::options::Options;
use crate::tool::{Failure, now_ms, warn};
use crate::{files, times};

/// The offsets of each group.
pub(crate) type Plan = BTreeMap<String, Offsets>;

/// Reads lines `group,topic,partition,offset`, or without the group if there is only one.
pub(crate) fn read_plan(path: &str, only_group: Option<&str>) -> Result<Plan, Failure> {
    let bytes = files::bytes(path).map_err(|_| {
        Failure::Unreadable(format!("java.io.IOException: Unable to read file {path}"))
    })?;
    parse_plan(&files::decode_names(path, &bytes)?, only_group)
        .map_err(|(line, cause)| Failure::Unreadable(format!("{path}, line {line}: {cause}")))
}

/// Why a line of a plan is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum LineError {
    #[error("{0}")]
    Csv(String),
    #[error("it has {count} fields, but the lines before it have {expected}")]
    FieldCount { count: usize, expected: usize },
    #[error("expected {group}topic,partition,offset")]
    Columns { group: &'static str },
    #[error(transparent)]
    Topic(#[from] InvalidTopicName),
    #[error("the partition '{0}' is not a whole number")]
    Partition(String),
    #[error("the offset '{0}' is not a whole number in plain digits")]
    Offset(String),
    #[error("an earlier line gives {topic}-{index} the offset {earlier}")]
    Conflict {
        topic: String,
        index: i32,
        earlier: i64,
    },
}

/// An error has the number of the line and the cause.
fn parse_plan(text: &str, only_group: Option<&str>) -> Result<Plan, (usize, LineError)> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    // Spreadsheets separate with semicolons or tabs, too. The last separator of a line is the one before the offset.
    let first = text
        .lines()
        .find(|line| !line.trim().is_empty())
        .unwrap_or_default()
        .trim_end();
    let unquoted = first.split('"').step_by(2).flat_map(str::bytes);
    let delimiter = unquoted
        .filter(|byte| b",;\t".contains(byte))
        .last()
        .unwrap_or(b',');

    let mut reader = csv::ReaderBuilder::new();
    reader
        .has_headers(false)
        .flexible(true)
        .trim(csv::Trim::All)
        .delimiter(delimiter);

    let mut plan = Plan::new();
    let mut columns = None;

    // Each line is read on its own, so that a quote that is not closed cannot swallow the next ones.
    for (line, number) in text.lines().zip(1..) {
        let record = reader
            .from_reader(line.as_bytes())
            .into_records()
            .next()
            .transpose();
        let record = record
            .map_err(|error| (number, LineError::Csv(error.to_string())))?
            .unwrap_or_default();

        // After a blank, quotes are part of the field for a CSV reader.
        let mut fields: Vec<&str> = record
            .iter()
            .map(|it| {
                it.strip_prefix('"')
                    .and_then(|it| it.strip_suffix('"'))
                    .unwrap_or(it)
            })
            .collect();

        while fields.pop_if(|field| field.is_empty()).is_some() {}

        if fields.is_empty() || columns.is_none() && is_heading(&fields) {
            continue;
        }

        let expected = *columns.get_or_insert(fields.len());
        if fields.len() != expected {
            return Err((
                number,
                LineError::FieldCount {
                    count: fields.len(),
                    expected,
                },
            ));
        }

        add_line(&mut plan, &fields, only_group).map_err(|cause| (number, cause))?;
    }

    Ok(plan)
}

/// Whether a line names the columns in their order, or the separator as Excel does.
fn is_heading(fields: &[&str]) -> bool {
    let names = fields
        .join(",")
        .to_ascii_lowercase()
        .replace("new-offset", "offset");

    [
        "topic,partition,offset",
        "group,topic,partition,offset",
        "sep=",
    ]
    .contains(&names.as_str())
}

fn add_line(plan: &mut Plan, fields: &[&str], only_group: Option<&str>) -> Result<(), LineError> {
    let ((&[group, topic, index, offset], _) | (&[topic, index, offset], Some(group))) =
        (fields, only_group)
    else {
        let group = if only_group.is_some() {
            "[group,]"
        } else {
            "group,"
        };
        return Err(LineError::Columns { group });
    };

    TopicName::from(topic).validate()?;

    let index = index
        .parse()
        .map_err(|_| LineError::Partition(index.to_owned()))?;
    let offset = offset
        .parse()
        .map_err(|_| LineError::Offset(offset.to_owned()))?;
    match plan
        .entry(group.to_owned())
        .or_default()
        .insert((topic.to_owned(), index), offset)
    {
        Some(earlier) if earlier != offset => Err(LineError::Conflict {
            topic: topic.to_owned(),
            index,
            earlier,
        }),
        _ => Ok(()),
    }
}

/// Names the groups of a plan that the command does not reset.
pub(crate) fn warn_of_other_groups(plan: &Plan, is_reset: impl Fn(&str) -> bool) {
    for group in plan.keys().filter(|group| !is_reset(group)) {
        warn(&format!(
            "The lines for the group '{group}' have no effect, because the command does not name it"
        ));
    }
}

/// Writes the lines that [`read_plan`] reads.
pub(crate) fn write_plan(
    plan: &Plan,
    names_groups: bool,
    out: &mut dyn Write,
) -> std::io::Result<()> {
    let mut writer = csv::Writer::from_writer(out);
    for (group, offsets) in plan {
        for ((topic, index), offset) in offsets {
            let fields = [group, topic, &index.to_string(), &offset.to_string()];
            writer.write_record(&fields[usize::from(!names_groups)..])?;
        }
    }

    writer.flush()
}

/// The target of `--to-earliest`, `--to-latest`, `--to-offset`, `--shift-by`, `--to-datetime` or `--by-duration`.
pub(crate) fn reset_target(options: &Options) -> Result<Option<ResetTarget>, Failure> {
    let targets = [
        options.has("to-earliest").then_some(ResetTarget::Earliest),
        options.has("to-latest").then_some(ResetTarget::Latest),
        options.number("to-offset")?.map(ResetTarget::Offset),
        options.number("shift-by")?.map(ResetTarget::ShiftBy),
        start_time(options)?.map(ResetTarget::Timestamp),
    ];

    Ok(targets.into_iter().flatten().next())
}

/// The point in time of `--to-datetime` or `--by-duration`, in milliseconds since 1970.
fn start_time(options: &Options) -> Result<Option<i64>, Failure> {
    if let Some(time) = options.value("to-datetime")? {
        return times::date_time(time).map(Some);
    }

    let Some(period) = options.value("by-duration")? else {
        return Ok(None);
    };

    let period_ms = duration_ms(period)
        .ok_or_else(|| Failure::Unreadable("Text cannot be parsed to a Duration".to_owned()))?;
    Ok(Some(now_ms().saturating_sub(period_ms)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plans_are_read_as_they_are_exported_and_as_spreadsheets_save_them() {
        let expected =
            BTreeMap::from([("g".to_owned(), Offsets::from([(("t".to_owned(), 0), 5)]))]);
        for text in [
            "t,0,5\n",
            "g,t,0,5\n\n",
            "\"g\", \"t\",0,5\r\n",
            "sep=;\rTopic;Partition;Offset\rt;0;5\r;;\r",
            "g\tt\t0\t5\t\n",
            "t,0,5,,\nt,0,5,,",
        ] {
            assert_eq!(
                parse_plan(text, Some("g")).as_ref(),
                Ok(&expected),
                "{text:?}"
            );
        }
    }

    #[test]
    fn no_line_is_passed_over() {
        for second in [
            "t,1,\"1,200\"",
            "t,1,1,200",
            "t,x,5",
            "t,1,1.2E+11",
            "t,0,6",
            "\"t,1,5",
            "t;1;5",
            "\u{201c}t\u{201d},1,5",
        ] {
            let text = format!("t,0,5\n{second}\nt,2,5");
            assert_eq!(
                parse_plan(&text, Some("g")).map_err(|(line, _)| line),
                Err(2),
                "{second}"
            );
        }

        assert!(parse_plan("t,0,5", None).is_err());
    }

    #[test]
    fn export_is_read_again() {
        let offsets = Offsets::from([(("t".to_owned(), 0), 5)]);
        let plan: Plan = ["a,b", "c;d", "e\"f"]
            .map(|group| (group.to_owned(), offsets.clone()))
            .into();
        let mut text = Vec::new();
        write_plan(&plan, true, &mut text).unwrap();

        assert_eq!(
            parse_plan(&String::from_utf8(text).unwrap(), None),
            Ok(plan)
        );
    }
}
