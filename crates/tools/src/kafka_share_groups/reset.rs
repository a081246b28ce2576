//! Changes the start offsets of a share group without members.

use std::process::ExitCode;

use dohle_client::admin::{Offsets, only};
use dohle_client::{Admin, ClientError};
use dohle_protocol::ErrorCode;

use crate::group_reset::{new_offsets, review, scope, target, write_offsets};
use crate::java;
use crate::offset_plan::{Plan, read_plan, warn_of_other_groups};
use crate::options::Options;
use crate::tool::{Ended, Failure, Output};

pub(super) async fn reset(options: &Options, admin: &Admin, output: &mut Output<'_>) -> Ended {
    let id = options.text("group")?;
    let listed = options
        .value("from-file")?
        .map(|file| read_plan(file, Some(id)))
        .transpose()?;
    if let Some(listed) = &listed {
        warn_of_other_groups(listed, |group| group == id);
    }

    let target = target(options, listed)?;

    let obstacle = match only(admin.describe_share_groups(&[id.to_owned()]).await) {
        Ok(group) => group
            .is_active()
            .then(|| format!("Share group '{id}' is not empty.")),
        // Offsets can be set before the group exists.
        Err(error) => (error.code() != Some(ErrorCode::GroupIdNotFound)).then(|| error.message()),
    };

    if let Some(text) = obstacle {
        writeln!(output.err, "{text}")?;
        return Ok(ExitCode::FAILURE);
    }

    let plan = admin
        .plan_share_group_offset_reset(id, &scope(options, admin).await?, &target)
        .await;
    let plan = plan.map_err(|error| Failure::Text(error.message()))?;
    review(options, id, &plan, &target, output.out)?;

    let offsets = new_offsets(&plan);
    let mut results = Plan::new();

    if !offsets.is_empty() {
        if options.has("execute") {
            apply(admin, id, &offsets).await?;
        }

        results.insert(id.to_owned(), offsets);
    }

    write_offsets(options, &results, false, output.out)?;
    Ok(ExitCode::SUCCESS)
}

/// The error names the first cause, and all partitions that have failed.
async fn apply(admin: &Admin, id: &str, offsets: &Offsets) -> Result<(), Failure> {
    let failed: Vec<_> = match admin.alter_share_group_offsets(id, offsets).await {
        Ok(results) => results
            .into_iter()
            .filter_map(|(partition, result)| Some((partition, result.err()?)))
            .collect(),
        Err(error @ ClientError::Refused { .. }) => offsets
            .keys()
            .map(|it| (it.clone(), error.clone()))
            .collect(),
        Err(error) => return Err(Failure::Text(error.message())),
    };

    let Some(cause) = failed.first().map(|(_, error)| error.message()) else {
        return Ok(());
    };

    let partitions = java::list(java::partition_set(
        failed.into_iter().map(|(partition, _)| partition),
    ));
    Err(Failure::text(format!(
        "{cause} Failed altering group offsets for the following partitions: {partitions}"
    )))
}
