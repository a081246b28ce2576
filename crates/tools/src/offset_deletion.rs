//! Deletes the offsets of topics that a consumer group or a streams group no longer reads.

use std::collections::BTreeSet;
use std::io::Write;

use dohle_client::admin::Results;
use dohle_client::{Admin, ClientError, PartitionName, exception_of};
use dohle_protocol::ErrorCode;

use crate::groups::{NONE, parse_partitions, partitions_of, report};
use crate::options::Options;
use crate::tool::Failure;

/// Deletes the offsets of `--group` in the partitions that the values of `option` name, as `TOPIC` or `TOPIC:0,1`.
pub(crate) async fn delete_named_offsets(
    options: &Options,
    option: &str,
    admin: &Admin,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let group = options.text("group")?;
    let (listed, whole): (Vec<_>, Vec<_>) = options
        .values(option)
        .map(str::to_owned)
        .partition(|it| it.contains(':'));

    let mut partitions = BTreeSet::new();
    for topic in listed {
        partitions
            .extend(parse_partitions(&topic).map_err(|wrong| options.usage(&wrong.to_string()))?);
    }

    // A topic that cannot be described has the index -1.
    let mut results = Results::new();
    for (name, described) in admin.describe_topics(&whole).await {
        match described {
            Ok(topic) => partitions.extend(partitions_of(&name, &topic)),
            Err(error) => {
                results.insert((name, -1), Err(error));
            }
        }
    }

    delete_offsets(group, partitions, results, admin, out).await
}

/// Deletes offsets, and writes the result of each partition in one table with the earlier `results`.
pub(crate) async fn delete_offsets(
    group: &str,
    partitions: BTreeSet<PartitionName>,
    mut results: Results<PartitionName, ()>,
    admin: &Admin,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    match admin
        .delete_consumer_group_offsets(group, &partitions)
        .await
    {
        Ok(deleted) => {
            // Topics that could not be described do not count.
            match deleted.values().all(Result::is_ok) {
                true => writeln!(
                    out,
                    "Request succeeded for deleting offsets from group {group}."
                )?,
                false => report(
                    out,
                    "Encountered some partition-level error, see the follow-up details.",
                )?,
            }

            results.extend(deleted);
        }
        Err(error @ ClientError::Refused { code, .. }) => {
            match error.code() {
                Some(
                    ErrorCode::InvalidGroupId
                    | ErrorCode::GroupIdNotFound
                    | ErrorCode::GroupAuthorizationFailed
                    | ErrorCode::NonEmptyGroup,
                ) => report(out, &ClientError::refused(code, None).message())?,
                known => {
                    let name =
                        known.map_or_else(|| exception_of(code), |code| code.name().to_owned());
                    report(out, &format!("Encountered some unknown error: {name}"))?;
                }
            }

            results.extend(
                partitions
                    .into_iter()
                    .map(|partition| (partition, Err(error.clone()))),
            );
        }
        Err(error) => return Err(error.into()),
    }

    let width = results
        .keys()
        .map(|(topic, _)| topic.len())
        .max()
        .unwrap_or(0)
        .max(15);

    write!(
        out,
        "\n{:width$} {:10} {:15}",
        "TOPIC", "PARTITION", "STATUS"
    )?;

    for ((topic, index), result) in results {
        let index = if index >= 0 {
            index.to_string()
        } else {
            NONE.to_owned()
        };

        let status = result.map_or_else(
            |error| format!("Error: {error}"),
            |()| "Successful".to_owned(),
        );
        write!(out, "\n{topic:width$} {index:10} {status:15}")?;
    }

    Ok(writeln!(out)?)
}
