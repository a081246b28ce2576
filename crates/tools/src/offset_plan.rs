//! New offsets for groups: from CSV files, or from a point in time.

use std::collections::{BTreeMap, BTreeSet};

use dohle_client::{ClientError, PartitionName};
use dohle_protocol::ErrorCode;

use crate::groups::Offsets;
use crate::options::Options;
use crate::tool::{Failure, now_ms};
use crate::{files, times};

/// Refuses partitions whose ends are not known, because no broker leads them.
pub(crate) fn require_leaders(found: &Offsets, partitions: &BTreeSet<PartitionName>) -> Result<(), Failure> {
    let missing: Vec<_> = partitions
        .iter()
        .filter(|it| !found.contains_key(it))
        .map(|(topic, index)| format!("{topic}-{index}"))
        .collect();
    if missing.is_empty() {
        return Ok(());
    }
    let text = format!("The partitions \"{}\" have no leader", missing.join(","));
    Err(ClientError::refused(ErrorCode::LeaderNotAvailable.code(), Some(&text)).into())
}

/// Reads lines `group,topic,partition,offset`, or without the group if there is only one.
pub(crate) fn read_plan(path: &str, only_group: Option<&str>) -> Result<BTreeMap<String, Offsets>, Failure> {
    let bytes =
        files::bytes(path).map_err(|_| Failure::File(format!("java.io.IOException: Unable to read file {path}")))?;
    parse_plan(&files::decode(path, &bytes)?, only_group)
        .map_err(|line| Failure::text(format!("{path}, line {line}: expected [group,]topic,partition,offset")))
}

/// Returns the number of a line that cannot be read as an error.
fn parse_plan(text: &str, only_group: Option<&str>) -> Result<BTreeMap<String, Offsets>, usize> {
    let mut plan: BTreeMap<String, Offsets> = BTreeMap::new();
    for (number, line) in text.trim_start_matches('\u{feff}').lines().enumerate() {
        let fields: Vec<&str> = line.split(',').map(|field| field.trim().trim_matches('"')).collect();
        let (group, rest) = match (&fields[..], only_group) {
            ([""], _) => continue,
            ([group, rest @ ..], _) if rest.len() == 3 => (*group, rest),
            (rest, Some(group)) if rest.len() == 3 => (group, rest),
            _ => return Err(number + 1),
        };
        let (Ok(index), Ok(offset)) = (rest[1].parse(), rest[2].parse()) else { return Err(number + 1) };
        plan.entry(group.to_owned()).or_default().insert((rest[0].to_owned(), index), offset);
    }
    Ok(plan)
}

/// The point in time of `--to-datetime` or `--by-duration`, in milliseconds since 1970.
pub(crate) fn start_time(options: &Options) -> Result<Option<i64>, Failure> {
    if let Some(time) = options.value("to-datetime")? {
        return times::date_time(time)
            .map(Some)
            .map_err(|reason| Failure::text(format!("java.text.ParseException: {reason}")));
    }
    let Some(period) = options.value("by-duration")? else { return Ok(None) };
    let period_ms = times::duration_ms(period).ok_or_else(|| Failure::text("Text cannot be parsed to a Duration"))?;
    Ok(Some(now_ms() - period_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plans_are_read_as_they_are_exported_and_as_spreadsheets_save_them() {
        let expected = BTreeMap::from([("g".to_owned(), Offsets::from([(("t".to_owned(), 0), 5)]))]);
        assert_eq!(parse_plan("t,0,5\n", Some("g")).unwrap(), expected);
        assert_eq!(parse_plan("g,t,0,5\n\n", None).unwrap(), expected);
        assert_eq!(parse_plan("\u{feff}\"g\", \"t\",0,5\r\n", None).unwrap(), expected);
        assert_eq!(parse_plan("t,0,5", None), Err(1));
        assert_eq!(parse_plan("g,t,0,5\ng,t,x,5", None), Err(2));
    }
}
