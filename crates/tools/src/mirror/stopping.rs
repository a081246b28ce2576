//! The verb `stop`: a planned cut-over, or with `--force` a failover.

use std::collections::BTreeSet;
use std::io;
use std::process::ExitCode;
use std::time::Duration;

use dohle_client::Admin;
use dohle_client::admin::counted;
use dohle_client::admin::mirrors::{
    CutOver, CutOverOptions, MirrorDescription, MirrorOperation, MirrorState, MirroredTopic,
};
use tokio::time::Instant;

use super::creation::advise;
use super::description::show_table;
use super::options::{Selection, StopOptions};
use super::{Wait, ago, named, or_unknown, preview, print_notice, report, require, say};
use crate::tool::{Ended, Failure};

/// The time of the first attempt, besides the quiet time. Obstacles are only known once an attempt has ended.
const ATTEMPT_TIME_MIN: Duration = Duration::from_secs(10);
const PRODUCERS_TIME_MAX: Duration = Duration::from_secs(1);
/// A dry run outwaits an election or a short lag, but not the clients of the source.
const DRY_RUN_SECONDS_MAX: u32 = 5;
const UNCHANGED: &str = "Nothing was changed.";

pub(super) async fn stop(admin: &Admin, options: &StopOptions) -> Ended {
    let selection = &options.selection;
    let timeout = Duration::from_secs(options.timeout.into());
    let mut before = selection.describe(admin).await?;
    let mut awaited: BTreeSet<String> = before.topics.keys().cloned().collect();
    let mut status = ExitCode::SUCCESS;

    if !keep_running_topics(selection, &mut before) {
        say("The stop had begun before this command.")?;
    } else if options.dry_run {
        return dry_run(admin, options, before).await;
    } else if options.force {
        show_resets(admin, &before).await;

        let topics = selection.requested(&before.topics);
        let mut refused = admin
            .change_mirror(&before.name, MirrorOperation::ForceStop, topics.as_ref())
            .await?;
        awaited.extend(refused.keys().cloned());
        refused.retain(|_, result| result.is_err());
        status = report(&refused, "Stopping")?;
        awaited.retain(|name| !refused.contains_key(name));

        // Leaders forget this when they change, so it must not wait for the end of the stop.
        show_possible_loss(&before)?;
    } else {
        show_leftovers(admin, &before).await;
        show_resets(admin, &before).await;
        awaited.extend(cut_over(admin, options, options.timeout, UNCHANGED).await?);

        if selection.topics.is_some() {
            // The attempt has copied the metadata, and may so have found further topics that match.
            let known_count = awaited.len();
            let partly = format!(
                "These topics have stopped, but newer ones that match have not: {}",
                named(&awaited)
            );
            awaited.extend(selection.describe(admin).await?.topics.into_keys());

            if awaited.len() > known_count {
                awaited.extend(cut_over(admin, options, options.timeout, &partly).await?);
            }
        }
    }

    let after = wait_until_stopped(admin, &before.name, &awaited, Wait::new(timeout)).await?;
    let hidden: Vec<_> = awaited
        .iter()
        .filter(|name| !after.topics.contains_key(*name))
        .collect();
    if !hidden.is_empty() {
        print_notice(format!(
            "Without Describe on these topics, their state and their losses are unknown: {}",
            named(hidden)
        ));
        status = ExitCode::FAILURE;
    }

    if options.force && !before.topics.is_empty() {
        show_aborted(&before, &after)?;
    }

    if selection.topics.is_none() && status == ExitCode::SUCCESS {
        say(format!("Stopped the mirror {}.", after.name))?;
    }

    if !after.topics.is_empty() {
        say(format!(
            "These topics now admit producers: {}",
            named(after.topics.keys())
        ))?;
    }

    Ok(status)
}

/// Leaves out the topics whose stop has begun, and returns whether anything remains to be stopped.
fn keep_running_topics(selection: &Selection, mirror: &mut MirrorDescription) -> bool {
    mirror.topics.retain(|_, topic| topic.follows_source());
    !mirror.topics.is_empty()
        || (selection.topics.is_none() && mirror.state != Some(MirrorState::Stopped))
}

/// Fails where the stop would be refused now, and after an error of the check.
async fn dry_run(admin: &Admin, options: &StopOptions, mut mirror: MirrorDescription) -> Ended {
    show_resets(admin, &mirror).await;

    if options.force {
        show_possible_loss(&mirror)?;
    } else {
        let has_error = show_leftovers(admin, &mirror).await;
        let seconds = options.timeout.min(DRY_RUN_SECONDS_MAX);
        let known_count = mirror.topics.len();
        cut_over(admin, options, seconds, UNCHANGED).await?;

        // As in a real stop, the attempt may have found further topics.
        mirror = options.selection.describe(admin).await?;
        keep_running_topics(&options.selection, &mut mirror);

        if mirror.topics.len() > known_count {
            cut_over(admin, options, seconds, UNCHANGED).await?;
        }

        if has_error {
            return Err(Failure::text(
                "The check has found errors. Nothing was changed.",
            ));
        }
    }

    let topics = if mirror.topics.is_empty() {
        "none".to_owned()
    } else {
        named(mirror.topics.keys())
    };
    preview(format!("These topics would stop for good: {topics}"))
}

/// Returns whether the check has found an error.
async fn show_leftovers(admin: &Admin, mirror: &MirrorDescription) -> bool {
    if mirror.settings.is_empty() {
        print_notice(
            "warning: `dohle mirror check` cannot tell what stays behind. It needs DescribeConfigs on the cluster.",
        );
        return false;
    }

    advise(admin, &mirror.name, &mirror.settings).await
}

/// Names the topics that get a control record. A partition that does not answer at once must not delay a failover.
async fn show_resets(admin: &Admin, mirror: &MirrorDescription) {
    let led = mirror
        .partitions()
        .filter(|(.., partition)| partition.leader_epoch.is_some());
    let led: BTreeSet<_> = led
        .map(|(topic, index, _)| (topic.to_owned(), index))
        .collect();
    let described = tokio::time::timeout(PRODUCERS_TIME_MAX, admin.describe_producers(&led, None))
        .await
        .unwrap_or_default();

    let has_none = |topic: &str, index| {
        described
            .get(&(topic.to_owned(), index))
            .is_some_and(|producers| producers.as_ref().is_ok_and(Vec::is_empty))
    };
    let topics = mirror
        .partitions()
        .filter(|(topic, index, _)| !has_none(topic, *index))
        .map(|(topic, ..)| topic);
    let topics: BTreeSet<_> = topics.collect();
    if !topics.is_empty() {
        print_notice(format!(
            "note: These topics may end with a control record after the stop, because they have idempotent producers: {}. \
             A reader that waits for the last offset needs one more record there.",
            named(topics)
        ));
    }
}

/// Makes attempts until the stop has begun, or in a dry run could begin. Returns the topics that the coordinator
/// has named. A failure ends with `result`, which says what has been done before.
async fn cut_over(
    admin: &Admin,
    options: &StopOptions,
    seconds: u32,
    mut result: &str,
) -> Result<Vec<String>, Failure> {
    let mut wait = Wait::new(Duration::from_secs(seconds.into()));
    let shortest = ATTEMPT_TIME_MIN + Duration::from_secs(options.quiet_time.into());
    let mut time = shortest;
    loop {
        let started_at = Instant::now();

        let obstacles = match attempt(admin, options, time).await {
            Ok(None) => {
                say(
                    "The stop has begun, by an attempt whose answer was lost, or by another command.",
                )?;
                return Ok(Vec::new());
            }
            Ok(Some(CutOver::Undecided(obstacles))) => {
                obstacles
                    .iter()
                    .for_each(|obstacle| print_notice(format!("error: {obstacle}")));
                return Err(Failure::text(format!(
                    "The cut-over needs your choice for these groups. {result}"
                )));
            }
            Ok(Some(CutOver::Stopping(topics, warnings))) => {
                warnings
                    .iter()
                    .for_each(|warning| print_notice(format!("warning: {warning}")));
                say(format!(
                    "All records and offsets of {} are copied.",
                    counted(topics.len(), "topic")
                ))?;
                return Ok(topics);
            }
            Ok(Some(CutOver::Obstructed(obstacles))) => obstacles,
            Err(Failure::Client(error)) if error.is_temporary() => {
                if !options.dry_run {
                    result = "An attempt without an answer may have begun the stop: see `dohle mirror describe`.";
                }
                vec![error.message()]
            }
            Err(failure) => return Err(failure),
        };

        // Each attempt begins from the start, so one that has used up its time needs a longer successor.
        time = (started_at.elapsed() * 2)
            .min(wait.deadline.saturating_duration_since(Instant::now()))
            .max(shortest);

        if !wait.goes_on(&obstacles).await {
            obstacles
                .iter()
                .for_each(|obstacle| print_notice(format!("error: {obstacle}")));
            return Err(Failure::text(format!(
                "No cut-over was possible within {seconds} s. {result}"
            )));
        }
    }
}

/// Makes one attempt. `None` if nothing is left to stop.
async fn attempt(
    admin: &Admin,
    options: &StopOptions,
    time: Duration,
) -> Result<Option<CutOver>, Failure> {
    let mut mirror = options.selection.describe(admin).await?;
    if !keep_running_topics(&options.selection, &mut mirror) {
        return Ok(None);
    }

    let topics = options
        .selection
        .requested(&mirror.topics)
        .map(|topics| Vec::from_iter(topics.into_keys()));
    let cut_over = CutOverOptions {
        topics: topics.as_deref(),
        quiet: Duration::from_secs(options.quiet_time.into()),
        timeout: time,
        kept_groups: options.keep_offsets.as_deref().unwrap_or_default(),
        copied_groups: options.copy_offsets.as_deref().unwrap_or_default(),
        is_dry_run: options.dry_run,
    };

    Ok(Some(admin.cut_over_mirror(&mirror, cut_over).await?))
}

/// Returns the mirror with these topics.
async fn wait_until_stopped(
    admin: &Admin,
    name: &str,
    topics: &BTreeSet<String>,
    mut wait: Wait,
) -> Result<MirrorDescription, Failure> {
    loop {
        let reasons = match require(admin, name).await {
            Ok(mut mirror) => {
                mirror.topics.retain(|name, _| topics.contains(name));
                match unfinished(&mirror) {
                    reasons if reasons.is_empty() => return Ok(mirror),
                    reasons => reasons,
                }
            }
            Err(Failure::Client(error)) if error.is_temporary() => vec![error.message()],
            Err(failure) => return Err(failure),
        };

        if !wait.goes_on(&reasons).await {
            reasons
                .iter()
                .for_each(|reason| print_notice(format!("error: {reason}")));
            return Err(Failure::text(
                "The stop has begun, and ends by itself once all partitions have a leader and enough in-sync replicas. \
                 Repeat the command to wait for that.",
            ));
        }
    }
}

fn unfinished(mirror: &MirrorDescription) -> Vec<String> {
    let open = mirror
        .topics
        .iter()
        .filter(|(_, topic)| topic.state != Some(MirrorState::Stopped) || !topic.is_settled);
    let reasons = open.map(|(name, topic)| {
        match topic
            .partitions
            .iter()
            .find(|(_, it)| it.leader_epoch.is_none())
        {
            Some((index, _)) => format!("No leader of {name}-{index} answers."),
            None => format!("{name} is still stopping."),
        }
    });

    reasons.collect()
}

fn show_possible_loss(mirror: &MirrorDescription) -> io::Result<()> {
    say(
        "Stopping without the source. The records in the lag are missing, and so are all after the last contact.",
    )?;

    let rows = mirror.topics.iter().map(|(name, topic)| {
        let lag = topic.partitions.values().try_fold(0_i64, |sum, it| {
            Some(sum.saturating_add(it.last_known_lag()?))
        });
        [
            name.clone(),
            or_unknown(lag.map(|lag| format!("at least {lag}"))),
            ago(topic.lag().contact_age),
        ]
    });

    show_table(["TOPIC", "LAST-KNOWN-LAG", "LAST-CONTACT"], rows)?;

    for (topic, index, failure) in mirror.failures() {
        say(format!(
            "warning: {topic}-{index} had failed before. {}",
            failure.message
        ))?;
    }

    say(format!(
        "Offsets last copied: {}. Groups repeat what they have read since.",
        ago(mirror.offsets_age)
    ))?;
    say(
        "Groups that have read further in this cluster keep that progress, even if it was a trial.",
    )?;

    for remark in mirror
        .remarks
        .iter()
        .filter(|remark| remark.group.is_some())
    {
        say(format!("warning: {}", remark.message))?;
    }

    let is_left_out = |topic: &MirroredTopic| {
        topic.state == Some(MirrorState::Paused)
            || topic.partitions.values().any(|it| it.failure.is_some())
    };
    if mirror.topics.values().any(is_left_out) {
        say(
            "Offsets have not waited for paused or failed partitions, so their missing records may not be made again.",
        )?;
    }

    say(format!(
        "Topics last copied: {}. Newer topics and partitions are missing.",
        ago(mirror.metadata_age)
    ))
}

fn show_aborted(before: &MirrorDescription, after: &MirrorDescription) -> io::Result<()> {
    let mut aborted = Vec::new();
    let mut unknown = Vec::new();
    for (topic, index, partition) in after.partitions() {
        let earlier = before
            .topics
            .get(topic)
            .and_then(|it| it.partitions.get(&index));

        // Only the leader that has aborted them knows their number.
        if partition.aborted_transactions > 0 {
            aborted.push(format!(
                "{} in {topic}-{index}",
                partition.aborted_transactions
            ));
        } else if earlier.is_some_and(|it| it.has_open_transaction || it.leader_epoch.is_none()) {
            unknown.push(format!("unknown in {topic}-{index}"));
        }
    }

    aborted.append(&mut unknown);

    say(format!(
        "Aborted transactions: {}",
        if aborted.is_empty() {
            "none".to_owned()
        } else {
            named(aborted)
        }
    ))?;

    // That is also so if none was open, because a partition may lack the whole of its part.
    say(
        "A last transaction may be committed in only some partitions. Kafka Streams must rebuild its local state.",
    )
}
