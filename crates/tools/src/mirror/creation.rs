//! The verbs `check` and `create`.

use std::process::ExitCode;
use std::time::Duration;

use dohle_client::Admin;
use dohle_client::admin::mirrors::{CheckPurpose, MirrorCheck, MirrorSettings, MirrorSeverity};
use dohle_client::admin::{Execution, UpgradeType, counted, only};
use dohle_metadata::features::{DOHLE_VERSION, MIRRORS_FROM};
use tokio::time::timeout;

use super::description::{HIDDEN_TOPICS, show_findings};
use super::options::{CheckOptions, CreateOptions};
use super::{Wait, find, json, or_unknown, plain, preview, print_notice, say, settings};
use crate::own_commands::print_json;
use crate::tool::{Ended, Failure};

/// How long `create` waits for the first topics.
const CREATION_MAX: Duration = Duration::from_secs(60);
/// How long the check may hold up another verb.
const ADVICE_MAX: Duration = Duration::from_secs(20);

pub(super) async fn check(
    admin: &Admin,
    CheckOptions { definition, json }: &CheckOptions,
) -> Ended {
    let name = &definition.mirror;
    let settings = settings::effective(definition, find(admin, name).await?.as_ref())?;

    if *json {
        let check = admin
            .check_mirror(name, &settings, CheckPurpose::Mirroring)
            .await?;
        let raises_version = change_version(admin, MIRRORS_FROM, Execution::ValidateOnly).await?;
        print_json(&json::check(&check, raises_version), &mut std::io::stdout())?;

        return Ok(if source_if_passed(&check).is_some() {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        });
    }

    pass_check(admin, name, &settings, CheckPurpose::Mirroring).await?;
    raise_version(admin, MIRRORS_FROM, Execution::ValidateOnly).await?;
    say("Nothing stands in the way.")?;
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn create(
    admin: &Admin,
    CreateOptions {
        definition,
        dry_run,
    }: &CreateOptions,
) -> Ended {
    let name = &definition.mirror;
    let settings = settings::effective(definition, None)?;

    if find(admin, name).await?.is_some() {
        return Err(Failure::text(format!(
            "The mirror {name} exists already. `dohle mirror alter` changes it."
        )));
    }

    let (source_id, check) = pass_check(admin, name, &settings, CheckPurpose::Mirroring).await?;

    if *dry_run {
        raise_version(admin, MIRRORS_FROM, Execution::ValidateOnly).await?;
        return preview(format!("The mirror {name} would be created."));
    }

    raise_version(admin, MIRRORS_FROM, Execution::Apply).await?;
    admin.create_mirror(name, &source_id, &settings).await?;
    say(format!("Created the mirror {name}."))?;
    wait_for_topics(admin, name, usize::try_from(check.topic_count).unwrap_or(0)).await
}

/// Waits until the mirror has created its first topics. A client that came before the topics could create them as
/// ordinary ones.
async fn wait_for_topics(admin: &Admin, name: &str, expected: usize) -> Ended {
    let mut wait = Wait::new(CREATION_MAX);
    loop {
        let mirror = find(admin, name).await?.unwrap_or_default();
        let created = mirror
            .topics
            .values()
            .filter(|topic| topic.is_settled)
            .count();
        let state = format!("{created} of {} exist.", counted(expected, "topic"));

        let is_complete = mirror.metadata_age.is_some() && created == mirror.topics.len();
        let has_error = mirror
            .remarks
            .iter()
            .any(|it| it.severity == MirrorSeverity::Error);
        if is_complete && !has_error {
            say(format!(
                "It copies {}. `dohle mirror describe` shows how far it is.",
                counted(created, "topic")
            ))?;

            if created < expected {
                say(HIDDEN_TOPICS)?;
            }

            return Ok(ExitCode::SUCCESS);
        }

        if is_complete || !wait.goes_on(std::slice::from_ref(&state)).await {
            show_findings(&mirror.remarks)?;
            return Err(Failure::text(format!(
                "{state} The mirror keeps trying: see `dohle mirror describe`."
            )));
        }
    }
}

/// Prints what a broker finds at the source, and fails if an error is among it. Returns the source's cluster id, too.
pub(super) async fn pass_check(
    admin: &Admin,
    name: &str,
    settings: &MirrorSettings,
    purpose: CheckPurpose,
) -> Result<(String, MirrorCheck), Failure> {
    let check = admin.check_mirror(name, settings, purpose).await?;
    if let Some(id) = &check.source_cluster_id {
        let round_trip = or_unknown(
            check
                .round_trip
                .map(|time| format!("{} ms", time.as_millis())),
        );
        say(format!(
            "Source: {}, cluster {id}, round trip {round_trip}",
            check.source_version
        ))?;

        let topics = counted(check.topic_count, "topic");
        let partitions = counted(check.partition_count, "partition");
        say(format!(
            "Selected: {topics} with {partitions}, and {}",
            counted(check.group_count, "group")
        ))?;
    }

    show_findings(&check.findings)?;

    let id = source_if_passed(&check)
        .ok_or_else(|| Failure::text("The check has found errors. Nothing was changed."))?;
    Ok((id, check))
}

/// The cluster id of the source, unless the check has found an error.
fn source_if_passed(check: &MirrorCheck) -> Option<String> {
    let has_error = check
        .findings
        .iter()
        .any(|it| it.severity == MirrorSeverity::Error);
    if has_error {
        return None;
    }

    check.source_cluster_id.clone()
}

/// Runs the check of an existing mirror, and prints its findings to standard error. Returns whether an error is among
/// them.
pub(super) async fn advise(admin: &Admin, name: &str, settings: &MirrorSettings) -> bool {
    let reason = match timeout(
        ADVICE_MAX,
        admin.check_mirror(name, settings, CheckPurpose::Mirroring),
    )
    .await
    {
        Ok(Ok(check)) => {
            check
                .findings
                .iter()
                .for_each(|it| print_notice(format!("{}: {}", it.severity.name(), it.message)));
            return check
                .findings
                .iter()
                .any(|it| it.severity == MirrorSeverity::Error);
        }
        Ok(Err(error)) if error.is_authorization_failure() => {
            "It needs Alter on the cluster.".to_owned()
        }
        Ok(Err(error)) => error.message(),
        Err(_) => "The source has not answered in time.".to_owned(),
    };

    print_notice(format!(
        "warning: `dohle mirror check` cannot tell what stays behind. {reason}"
    ));
    false
}

/// Brings `dohle.version` to `level`, unless it is there, and says so.
pub(super) async fn raise_version(
    admin: &Admin,
    level: i16,
    execution: Execution,
) -> Result<(), Failure> {
    if change_version(admin, level, execution).await? {
        let verb = if execution == Execution::Apply {
            "Raised"
        } else {
            "The change will raise"
        };
        say(format!(
            "{verb} {DOHLE_VERSION} to {level}. That cannot be undone, and shuts out earlier builds."
        ))?;
    }

    Ok(())
}

/// Returns whether `dohle.version` was below `level`.
async fn change_version(admin: &Admin, level: i16, execution: Execution) -> Result<bool, Failure> {
    if admin
        .describe_features(None)
        .await?
        .features
        .get(DOHLE_VERSION)
        .is_some_and(|it| it.finalized >= level)
    {
        return Ok(false);
    }

    let levels = [(DOHLE_VERSION.to_owned(), level)];
    only(
        admin
            .update_features(&levels, UpgradeType::Upgrade, execution)
            .await,
    )
    .map_err(|error| {
        Failure::text(plain(format!(
            "This needs {DOHLE_VERSION} {level}, which was refused: {}",
            error.message()
        )))
    })?;

    Ok(true)
}
