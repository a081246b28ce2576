//! An operator creates, stops and reverses the mirror. The numbers in the messages are those of the invariants in
//! `docs/decisions/mirroring.md`.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::check_mirror_response::ReversibleTopic;
use dohle_protocol::messages::describe_mirrors_response::DescribedTopic;
use dohle_protocol::mirrors::{MirrorFailureCause, MirrorOperation};
use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::time::sleep;
use tokio::{join, select};

use super::{Operation, acls, source_damage};
use crate::application::{self, APPLICATION, Application, INPUT, bookmark};
use crate::archive::ARCHIVE;
use crate::model::{Origin, Reason};
use crate::site::records::{Content, Log};
use crate::site::{Partition, Site, until, wait_for};
use crate::stage::Stage;

/// For how long the clients work before and after an operation.
const WORK: Duration = Duration::from_secs(2);

/// The partitions that the mirror copies. It would fail those that have an unclean election, as `mirroring/` shows.
fn mirrored(stage: &Stage<'_>) -> Vec<Partition> {
    let has_election = stage
        .scenario
        .acts
        .iter()
        .any(|act| matches!(act.operation, Operation::ElectUncleanly(_)));
    let mut partitions = stage.main().history().partitions();
    partitions.retain(|(topic, _)| *topic != ARCHIVE || !has_election);

    partitions
}

fn topics(stage: &Stage<'_>) -> Vec<&'static str> {
    Vec::from_iter(
        mirrored(stage)
            .into_iter()
            .map(|(topic, _)| topic)
            .collect::<BTreeSet<_>>(),
    )
}

pub(crate) async fn create(stage: &Stage<'_>, mirror: &Site<'_>) {
    mirror.pause(2500).await;

    let topics = topics(stage);
    let fetchers = mirror.pick(&["1", "2"]);
    let included = format!(
        "{},{},{}",
        topics.join(","),
        source_damage::TOPIC,
        acls::INCLUDED
    );
    let settings = [
        ("topics.include", &*included),
        ("mirror.num.replica.fetchers", fetchers),
    ];
    mirror.create_mirror(stage.home(), &settings).await;

    wait_for(
        async || mirror.describe().await,
        |it| it.topics.len() == topics.len(),
    )
    .await;
}

/// Reads from a running mirror, and tries to write to it, until an event is over.
pub(crate) async fn watch_during(
    stage: &Stage<'_>,
    mirror: &Site<'_>,
    event: impl Future<Output = ()>,
) {
    // After a reversal, disks and a failed partition may still have records that the cluster has written itself.
    let was_source = stage.main().index == mirror.index || stage.position(mirror).get() > 0;
    let mut partitions = mirrored(stage);
    partitions.retain(|(topic, _)| *topic != ARCHIVE || !was_source);

    if stage.has_application(mirror) {
        partitions.extend([INPUT; 4]);
    }

    let watch = async {
        loop {
            mirror.pause(600).await;
            look_at(mirror, mirror.pick(&partitions), was_source).await;
        }
    };

    select! {
        biased;
        () = event.boxed_local() => {}
        () = watch.boxed_local() => {}
    }
}

async fn look_at(mirror: &Site<'_>, partition: Partition, was_source: bool) {
    let from = mirror.model(partition, |model| model.mirrored_end);
    let Ok(start) = mirror.log_start(partition).await else {
        return;
    };

    if let Ok(log) = mirror.read_from(partition, from.max(start)).await {
        mirror.model(partition, |model| {
            model.note(&log);

            let served_end = log
                .entries
                .last_key_value()
                .map_or(0, |(offset, _)| offset + 1);
            model.mirrored_end = model.mirrored_end.max(served_end);
        });
    }

    let refusal = mirror
        .send(partition, None, &["intruder"])
        .await
        .expect_err("2: a mirror takes a record");
    mirror.count(
        "batches refused by a mirror",
        refusal == ErrorCode::PolicyViolation,
    );

    let offset = if partition == INPUT {
        mirror.offset(APPLICATION, INPUT).await
    } else {
        -1
    };

    let disks: Vec<Log> = mirror
        .nodes()
        .map(|node| mirror.stored(node, partition, from))
        .collect();
    for log in &disks {
        // 1: whatever a mirror writes, its source has committed.
        mirror.model(partition, |model| {
            if was_source {
                model.note_written(log)
            } else {
                model.note(log)
            }
        });
    }

    let end = disks.iter().map(|log| log.end).max().unwrap();
    assert!(
        offset <= end,
        "5: the offset {offset} is copied, and the records end at {end}"
    );
}

/// Checks that the mirror catches up with a source that has been checked, and that its replicas have everything.
pub(crate) async fn check(stage: &Stage<'_>, mirror: &Site<'_>) {
    let source = stage.home();
    mirror.wait_until_running().await;

    for partition in mirrored(stage) {
        let start = until(async || source.log_start(partition).await).await;
        let (end, kept_start) =
            source.model(partition, |model| (model.known_end(), model.kept_start));
        let copy = until(async || {
            recover_if_overtaken(mirror).await;

            let copy = mirror.read(partition).await;
            let has_caught_up = (copy.start >= start || kept_start.is_some()) && copy.end >= end;
            let report = || {
                format!(
                    "{partition:?} has {}..{} of {start}..{end}",
                    copy.start, copy.end
                )
            };

            if has_caught_up {
                Ok(copy)
            } else {
                Err((report(), mirror.describe().await))
            }
        })
        .await;

        if let Some(kept_start) = kept_start {
            assert!(
                copy.start <= kept_start,
                "6: the reversed {partition:?} starts at {} of {kept_start}",
                copy.start
            );

            mirror.count("older records kept by a reversal", copy.start < start);
        } else {
            mirror.count("log starts adopted by a mirror", start > 0);
        }
    }

    join_all(
        mirrored(stage)
            .into_iter()
            .map(|partition| mirror.check_replicas(partition)),
    )
    .await;

    if stage.has_application(mirror) {
        let offset = source.offset(APPLICATION, INPUT).await;
        wait_for(
            async || mirror.offset(APPLICATION, INPUT).await,
            |copy| *copy == offset,
        )
        .await;
        application::check(mirror).await;
    }

    mirror
        .wait_for_topics(|topic| topic.partitions.iter().all(|it| it.failure_cause == 0))
        .await;
}

/// The archive deletes records without regard to its mirror, which then waits for the operator.
async fn recover_if_overtaken(mirror: &Site<'_>) {
    let topics = mirror.describe().await.topics;
    let failures = topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(|it| (&topic.name, it.failure_cause))
    });

    let failures: Vec<_> = failures.filter(|(_, cause)| *cause != 0).collect();

    // A reversal does not wait until the archive has been compared.
    let causes = [
        MirrorFailureCause::Overtaken.code(),
        MirrorFailureCause::Diverged.code(),
    ];
    let causes = &causes[..if topics
        .iter()
        .any(|it| it.name == ARCHIVE && !it.has_caught_up)
    {
        2
    } else {
        1
    }];

    let is_expected = |(topic, cause): &(&String, _)| *topic == ARCHIVE && causes.contains(cause);
    assert!(
        failures.iter().all(is_expected),
        "the mirror has failed: {topics:?}"
    );

    if !failures.is_empty() {
        mirror.count(
            "recoveries of an overtaken mirror",
            mirror.try_to(MirrorOperation::Recover).await.is_ok(),
        );
    }
}

/// Stops the mirror while the application works at the source, and lets the clients move in.
pub(super) async fn stop(stage: &Stage<'_>, is_planned: bool) {
    let source = stage.home();
    let mirror = stage.standby().expect("a mirror runs");
    let is_over = Cell::new(false);
    let application = Application::new(source, stage.position(source), &is_over);
    let application = stage.has_application(source).then_some(&application);
    let operate = async {
        let watched = watch_during(stage, mirror, sleep(WORK));
        match &stage.workers {
            Some(workers) => workers.work_during(source, watched).boxed_local().await,
            None => watched.await,
        }

        stop_and_check(stage, is_planned, application)
            .boxed_local()
            .await;
        stage.move_to(mirror, None);
        stage.work_during(mirror, sleep(WORK)).await;
        is_over.set(true);
    };

    join!(join_all(application.map(Application::work)), operate);

    if application.is_some() {
        assert_eq!(
            mirror.offset(&bookmark(source), INPUT).await,
            0,
            "5: an offset was copied after the stop"
        );
    }

    join_all(
        mirrored(stage)
            .into_iter()
            .map(|partition| source.check_log(partition)),
    )
    .await;
}

async fn stop_and_check(
    stage: &Stage<'_>,
    is_planned: bool,
    application: Option<&Application<'_>>,
) {
    let source = stage.home();
    let mirror = stage.opposite();
    application
        .iter()
        .for_each(|application| application.is_leaving.set(true));

    let position = stage.position(source).get();

    let stop = async {
        if is_planned {
            source.make_read_only(&topics(stage)).await;
            return mirror.cut_over().await;
        }

        if mirror.one_in(5) {
            mirror.pause_mirror().await;
        }

        mirror.fail_over().await;
    };

    let early = join_all(application.map(|application| move_in_early(source, mirror, application)));
    let ((), early) = join!(stop, early);

    mirror.count(
        if is_planned {
            "planned stops"
        } else {
            "forced stops"
        },
        1,
    );

    let partitions = mirrored(stage);
    let stops = join_all(
        partitions
            .iter()
            .map(|partition| check_stop(source, mirror, *partition, is_planned)),
    )
    .await;

    mirror.set_history(source.history().fork(&partitions));

    for (partition, stop) in partitions.iter().zip(stops) {
        let loss = mirror.model(*partition, |model| model.cut_off(stop));
        mirror.count(Reason::ForcedStop.case(), loss.record_count);
    }

    for (offset, values) in early {
        mirror.model(INPUT, |model| {
            values.iter().for_each(|value| model.note_sent(value));
            model.note_acknowledged(
                offset,
                values.iter().map(|value| Content::of(value)),
                Origin::default(),
            );
        });

        let copied = application::check(mirror).await;
        assert!(
            copied <= offset,
            "5: the offset {copied} is copied, and the records end before {offset}"
        );
        assert!(
            copied >= position || !is_planned,
            "the cut-over has the offset {copied} instead of {position}"
        );

        stage.position(mirror).set(copied);
    }
}

/// Writes to the mirror as soon as it may, with the id and the first sequence numbers of a mirrored producer. Then
/// commits an offset that no copy may overwrite. Returns the offset and the values of the batch.
async fn move_in_early(
    source: &Site<'_>,
    mirror: &Site<'_>,
    application: &Application<'_>,
) -> (i64, [String; 2]) {
    let id = until(async || {
        application
            .producer_id
            .get()
            .ok_or("the producer has no id")
    })
    .await;

    let values = [(); 2].map(|()| format!("early{}", mirror.serial()));
    let offset = until(async || {
        let answer = mirror
            .send(INPUT, Some((id, 0)), &values.each_ref().map(String::as_str))
            .await;
        assert_ne!(
            answer,
            Err(ErrorCode::OutOfOrderSequenceNumber),
            "4: the mirrored producer is still known"
        );

        answer
    });

    let offset = offset.await;
    until(async || mirror.commit(&bookmark(source), INPUT, 0).await).await;
    (offset, values)
}

/// Checks what a stopped partition has on both sides of the end of its copies, and returns that offset.
async fn check_stop(
    source: &Site<'_>,
    mirror: &Site<'_>,
    partition: Partition,
    is_planned: bool,
) -> i64 {
    let stop = mirror.stop_offset(partition).await;
    let has_producers = |log: &Log| {
        let mut since_reset = log
            .entries
            .range(..stop)
            .rev()
            .take_while(|(_, entry)| entry.content != Content::Reset);
        since_reset.any(|(_, entry)| entry.producer.0 >= 0)
    };

    // A log without producers gets no reset, and retention may have taken it.
    let has_reset = |log: &Log| {
        log.entries
            .range(stop..)
            .any(|(_, entry)| entry.content == Content::Reset)
    };
    let is_complete = |log: &Log| log.end >= stop && (!has_producers(log) || has_reset(log));
    let mut copies = wait_for(async || mirror.read(partition).await, is_complete).await;
    let own = copies.entries.split_off(&stop);
    mirror.count(
        "transactions aborted by a stop",
        own.values()
            .filter(|it| it.content == Content::Abort)
            .count(),
    );

    let first = own
        .values()
        .map(|entry| &entry.content)
        .find(|it| is_planned || **it != Content::Abort);
    assert!(
        !has_producers(&copies) || first == Some(&Content::Reset),
        "4: {partition:?} has {first:?} at {stop}"
    );

    source.check_log(partition).await;

    source.model(partition, |model| {
        model.note(&copies);

        let epoch = model.last_epoch();
        assert!(
            own.values().all(|entry| entry.epoch > epoch),
            "2: {partition:?} has {own:?} after epoch {epoch}"
        );

        let served_end = model.mirrored_end;
        assert!(
            served_end <= stop,
            "6: {partition:?} has stopped at {stop}, after it had served {served_end}"
        );

        let lost = model.acknowledged_offsets().find(|offset| *offset >= stop);
        assert!(
            lost.is_none() || !is_planned,
            "7: {partition:?} has stopped at {stop}, and lost {lost:?}"
        );
    });

    stop
}

/// Recovers the partitions that have diverged, and checks that they give up nothing which the plan has not named.
async fn recover_by_plan(former: &Site<'_>, plan: &[ReversibleTopic]) -> Vec<DescribedTopic> {
    let topics = former.describe().await.topics;
    for (topic, failed) in topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it)))
    {
        let planned = plan.iter().find(|it| it.name == topic.name).unwrap();
        let other = planned
            .partitions
            .iter()
            .find(|it| it.partition_index == failed.partition_index)
            .unwrap();

        if failed.failure_cause == MirrorFailureCause::Diverged.code() {
            // Retention moves the start of the others meanwhile, which the command would refuse.
            let is_fixed = topic.name == INPUT.0
                && !planned.is_compacted
                && other.mirrored_end > other.log_start_offset;
            let offset = failed.recovery_offset;
            assert!(
                offset == other.mirrored_end || (offset == 0 && !is_fixed),
                "6: {failed:?} exceeds the plan {other:?}"
            );

            let recovery = former
                .try_to_recover_at(&topic.name, failed.partition_index, offset)
                .await;
            former.count("truncations by the plan of a reversal", recovery.is_ok());
        }
    }

    topics
}

/// The producers of the former source are still at work, unless it was made read-only.
pub(super) async fn reverse(stage: &Stage<'_>) {
    let source = stage.home();
    let former = stage.opposite();
    assert!(stage.standby().is_none(), "the mirror has stopped");

    let is_reversed = Cell::new(false);
    let stragglers = Application::new(former, stage.position(former), &is_reversed);
    stragglers.is_leaving.set(true);

    let stragglers = stage.has_application(former).then_some(&stragglers);

    // The models of both clusters are one from here on, and cannot express the gaps of an archive that is overtaken.
    let keeps_history = !former.one_in(3);
    let follows_retention = |topic: &str| topic == ARCHIVE || !keeps_history;
    let reversal = async {
        former.pause(2500).await;

        let plan = former
            .reverse_with(source, topics(stage).len(), false, follows_retention)
            .await;
        is_reversed.set(true);

        plan
    };

    let events = async {
        let (_, plan) = join!(join_all(stragglers.map(Application::produce)), reversal);

        // The archive may be overtaken.
        let is_settled = |topic: &DescribedTopic| topic.has_caught_up || topic.name == ARCHIVE;
        // A node that has not heard of the reversal describes no topic.
        let are_settled = |topics: &Vec<DescribedTopic>| {
            topics.len() == plan.len() && topics.iter().all(is_settled)
        };
        wait_for(async || recover_by_plan(former, &plan).await, are_settled).await;
        former.wait_for_offsets().await;
        former.count("reversals", 1);

        for partition in mirrored(stage) {
            let own = former.model(partition, |model| model.clone());
            source.model(partition, |model| {
                model.release_like(&own);
                model.kept_start = (!follows_retention(partition.0)).then(|| own.start_max());
            });
        }

        former.set_history(source.history());
        stage.move_to(source, Some(former));
        watch_during(stage, former, sleep(WORK)).await;
    };

    stage.work_during(source, events).await;
}
