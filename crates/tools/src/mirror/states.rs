//! The verbs that only change a state: `pause`, `resume`, `delete`, `read-only` and `writable`.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use dohle_client::Admin;
use dohle_client::admin::Execution;
use dohle_client::admin::mirrors::{
    MirrorDescription, MirrorOperation, MirrorState, MirroredTopic, TopicSelection,
};
use dohle_metadata::features::MIRRORS_FROM;

use super::creation::raise_version;
use super::options::{SourceTopics, StateOptions};
use super::{Wait, named, plain, preview, report, require, require_matches, say, whole};
use crate::tool::{Ended, Failure};

/// How long a broker may take to show a change. One that has died is fenced by then.
const PROPAGATION_MAX: Duration = Duration::from_secs(30);

/// Pauses or resumes. `done` is the word for the result.
pub(super) async fn change(
    admin: &Admin,
    options: &StateOptions,
    operation: MirrorOperation,
    done: &str,
) -> Ended {
    let selection = &options.selection;
    let mirror = options.selection.describe(admin).await?;
    let topics = selection.requested(&mirror.topics);

    if options.dry_run {
        return preview_change(&mirror, operation, topics.is_some());
    }

    let mut results = admin
        .change_mirror(&selection.mirror, operation, topics.as_ref())
        .await?;

    if topics.is_none() {
        say(format!("{done} the mirror {}.", selection.mirror))?;
        results.retain(|_, result| result.is_err());
    }

    report(&results, done)
}

/// Says which topics a pause or a resumption would change, and fails where the controller would refuse.
fn preview_change(
    mirror: &MirrorDescription,
    operation: MirrorOperation,
    names_topics: bool,
) -> Ended {
    let name = &mirror.name;
    let is_pause = operation == MirrorOperation::Pause;

    let topics = |is_meant: &dyn Fn(&MirroredTopic) -> bool| {
        named(
            mirror
                .topics
                .iter()
                .filter(|(_, topic)| is_meant(topic))
                .map(|(name, _)| name),
        )
    };

    let stopped = topics(&|topic| !topic.follows_source());
    let refusal = match mirror.state {
        Some(MirrorState::Stopped) => {
            format!("The mirror {name} is stopped, which cannot be undone.")
        }
        Some(MirrorState::Paused) if names_topics && !is_pause => {
            format!("The whole mirror {name} is paused. Resume it without naming topics.")
        }
        _ if names_topics && !stopped.is_empty() => {
            format!("These topics are stopped, which cannot be undone: {stopped}")
        }
        _ => {
            let has_failed =
                |topic: &MirroredTopic| topic.partitions.values().any(|it| it.failure.is_some());
            let changed = topics(&|topic| match topic.state {
                Some(MirrorState::Mirroring) => is_pause || has_failed(topic),
                state => state == Some(MirrorState::Paused) && !is_pause,
            });
            let done = if is_pause { "paused" } else { "resumed" };
            let changed = if changed.is_empty() { "none" } else { &changed };
            return preview(format!("Topics that would be {done}: {changed}"));
        }
    };

    Err(Failure::text(refusal))
}

pub(super) async fn delete(admin: &Admin, name: &str, is_dry_run: bool) -> Ended {
    let mirror = require(admin, name).await?;

    if is_dry_run {
        let running = mirror
            .topics
            .iter()
            .filter(|(_, topic)| topic.state != Some(MirrorState::Stopped));
        return match named(running.map(|(name, _)| name)).as_str() {
            "" => preview(format!(
                "The mirror {name} would be deleted. What it has copied stays."
            )),
            names => Err(Failure::text(format!(
                "The mirror cannot be deleted until its topics are stopped: {names}"
            ))),
        };
    }

    admin
        .change_mirror(name, MirrorOperation::Delete, None)
        .await?;
    say(format!(
        "Deleted the mirror {name}. What it has copied stays."
    ))?;

    Ok(ExitCode::SUCCESS)
}

pub(super) async fn make_read_only(
    admin: &Admin,
    SourceTopics {
        topics: patterns,
        dry_run,
    }: &SourceTopics,
) -> Ended {
    // On Apache Kafka, this fails with a better explanation than the unknown feature would.
    let mirrors = admin.describe_mirrors(None).await?;
    let mut topics = admin.list_topics().await?;
    topics.retain(|name, topic| !topic.is_internal && patterns.matches(name));
    require_matches(patterns, topics.keys(), "topic")?;

    if *dry_run {
        let mut mirrored = mirrors.by_name.values().flat_map(|mirror| &mirror.topics);
        if let Some((name, _)) = mirrored
            .find(|(name, it)| topics.contains_key(*name) && it.state != Some(MirrorState::Stopped))
        {
            return Err(Failure::text(format!(
                "The topic {name} belongs to a mirror, and is read-only already."
            )));
        }

        raise_version(admin, MIRRORS_FROM, Execution::ValidateOnly).await?;
        return preview(format!(
            "Topics that would be read-only: {}",
            named(topics.keys())
        ));
    }

    raise_version(admin, MIRRORS_FROM, Execution::Apply).await?;
    change_access(admin, MirrorOperation::MakeReadOnly, &whole(topics.keys())).await
}

pub(super) async fn make_writable(
    admin: &Admin,
    SourceTopics {
        topics: patterns,
        dry_run,
    }: &SourceTopics,
) -> Ended {
    let mut topics = admin.describe_mirrors(None).await?.read_only_topics;
    topics.retain(|name| patterns.matches(name));
    require_matches(patterns, topics.iter(), "topic that was made read-only")?;

    if *dry_run {
        return preview(format!("Topics that would be writable: {}", named(&topics)));
    }

    change_access(admin, MirrorOperation::MakeWritable, &whole(&topics)).await
}

/// Waits for all brokers, because a leader goes on acknowledging records until it knows of the change.
async fn change_access(
    admin: &Admin,
    operation: MirrorOperation,
    topics: &TopicSelection,
) -> Ended {
    let is_read_only = operation == MirrorOperation::MakeReadOnly;
    let results = admin.change_mirror("", operation, Some(topics)).await?;
    let is_behind = |known: &BTreeSet<String>| {
        results
            .iter()
            .any(|(name, result)| result.is_ok() && known.contains(name) != is_read_only)
    };

    let mut wait = Wait::new(PROPAGATION_MAX);
    loop {
        let behind = admin
            .list_read_only_topics()
            .await
            .map(|all| all.into_iter().find(|(_, known)| is_behind(known)));
        let reason = match behind {
            Ok(None) => {
                return report(
                    &results,
                    if is_read_only {
                        "Read-only"
                    } else {
                        "Writable"
                    },
                );
            }
            Ok(Some((broker, _))) => format!("Broker {broker} does not know of the change yet."),
            Err(error) => plain(error.message()),
        };

        if !wait.goes_on(std::slice::from_ref(&reason)).await {
            return Err(Failure::text(format!(
                "The change is stored, but not all brokers have confirmed it. {reason}"
            )));
        }
    }
}
