//! Changes the committed offsets of groups without members.

use std::io::Write;

use dohle_client::Admin;
use dohle_client::admin::{Offsets, all};
use dohle_protocol::ErrorCode;

use crate::group_reset::{new_offsets, review, scope, target, write_offsets};
use crate::groups::report;
use crate::offset_plan::{Plan, read_plan, warn_of_other_groups};
use crate::options::Options;
use crate::tool::Failure;

pub(super) async fn reset(
    options: &Options,
    admin: &Admin,
    groups: Vec<String>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let is_single = options.values("group").count() == 1;
    let only_group = if is_single {
        options.values("group").next()
    } else {
        None
    };
    let plan = options
        .value("from-file")?
        .map(|file| read_plan(file, only_group))
        .transpose()?;
    if let Some(plan) = &plan {
        warn_of_other_groups(plan, |group| groups.iter().any(|id| id == group));
    }

    let mut results: Plan = groups
        .iter()
        .map(|id| (id.clone(), Offsets::new()))
        .collect();
    let inactive = inactive(admin, groups, out).await?;
    if !inactive.is_empty() {
        let scope = scope(options, admin).await?;
        let target = target(options, plan)?;

        // All are planned before any changes, so that a mistake leaves no half of a reset.
        let plans = all(admin.plan_offset_reset(&inactive, &scope, &target).await)?;
        for (id, plan) in &plans {
            review(options, id, plan, &target, out)?;
            results.insert(id.clone(), new_offsets(plan));
        }

        if options.has("execute") {
            all(admin.apply_offset_reset(&plans).await)?;
        }
    }

    Ok(write_offsets(options, &results, !is_single, out)?)
}

/// Returns the groups without members, and reports the others.
async fn inactive(
    admin: &Admin,
    groups: Vec<String>,
    out: &mut dyn Write,
) -> Result<Vec<String>, Failure> {
    let mut inactive = Vec::new();
    for (id, described) in admin.describe_consumer_groups(&groups).await {
        match described {
            Ok(group) if group.is_active() => {
                let condition = format!(
                    "the group '{id}' is inactive, but the current state is {}",
                    group.state
                );
                report(
                    out,
                    &format!("Assignments can only be reset if {condition}."),
                )?;
            }
            // Offsets can be set before the group exists.
            Err(error) if error.code() != Some(ErrorCode::GroupIdNotFound) => {
                return Err(Failure::text(format!(
                    "java.util.concurrent.ExecutionException: {error}"
                )));
            }
            _ => inactive.push(id),
        }
    }

    Ok(inactive)
}
