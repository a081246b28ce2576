//! Two members share a group; one is killed, and later another one leaves.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use dohle_integration_tests::events::{Event, Record, received};
use dohle_integration_tests::process::Running;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};

use crate::group_protocol::Protocol;
use crate::scenario::Scene;

pub(crate) const PARTITIONS: i32 = 4;
pub(crate) const RECORDS_PER_PARTITION: usize = 25;
/// Session timeout of the member that leaves cleanly.
const LEAVERS_SESSION_MS: u128 = 2 * PATIENCE.as_millis();

pub(crate) fn takeover(scene: &Scene<'_>, protocol: Protocol) -> Result<()> {
    scene.observer.create_topic(&scene.topic, PARTITIONS, &[])?;

    let mut sent: BTreeSet<Record> = send(scene, "before")?;
    let _permits = scene.family.permits(2);

    // An external broker has Kafka's default lower bound for session timeouts.
    let session_ms = if scene.cluster.is_external() {
        6000
    } else {
        3000
    };

    let survivor = protocol.member(scene, session_ms, None)?;
    wait_for_assignment(
        &survivor,
        "all partitions for the only member",
        |partitions| partitions.len() == 4,
    )?;

    let mut victim = protocol.member(scene, session_ms, None)?;
    let of_victim = wait_for_assignment(&victim, "half of the partitions", |partitions| {
        partitions.len() == 2
    })?;
    wait_for_assignment(
        &survivor,
        "the other half of the partitions",
        |partitions| {
            partitions.len() == 2
                && partitions
                    .iter()
                    .all(|partition| !of_victim.contains(partition))
        },
    )?;

    sent.extend(send(scene, "shared")?);
    wait_until_received(&sent, &[&survivor, &victim])?;

    let shared: BTreeSet<Record> = sent
        .iter()
        .filter(|record| record.value.starts_with("shared"))
        .cloned()
        .collect();
    let by_victim: BTreeSet<Record> = seen(&victim)?.intersection(&shared).cloned().collect();
    ensure!(
        by_victim.len() == of_victim.len() * RECORDS_PER_PARTITION
            && by_victim
                .iter()
                .all(|record| of_victim.contains(&record.partition)),
        "a member with partitions {of_victim:?} received {by_victim:?}"
    );

    protocol.check(scene)?;
    victim.kill();
    wait_for_assignment(
        &survivor,
        "all partitions after the other member's death",
        |partitions| partitions.len() == 4,
    )?;
    sent.extend(send(scene, "after")?);

    // Records whose offsets the killed member had not committed may arrive twice, but none may be missing.
    wait_until_received(&sent, &[&survivor, &victim])?;

    let after = seen(&survivor)?
        .iter()
        .filter(|record| record.value.starts_with("after"))
        .count();
    ensure!(
        after == 4 * RECORDS_PER_PARTITION,
        "the survivor received {after} of the records sent after the other member's death"
    );
    drop(victim);

    // The session timeout exceeds all time limits here, so the takeover must be caused by the member's leave request.
    let leaver = protocol.member(scene, LEAVERS_SESSION_MS, None)?;
    wait_for_assignment(&leaver, "half of the partitions", |partitions| {
        partitions.len() == 2
    })?;
    wait_for_assignment(
        &survivor,
        "the other half of the partitions",
        |partitions| partitions.len() == 2,
    )?;

    let together = send(scene, "together")?;
    wait_until_received(&together, &[&survivor, &leaver])?;
    leaver.succeed(PATIENCE)?;
    wait_for_assignment(
        &survivor,
        "all partitions after the other member left",
        |partitions| partitions.len() == 4,
    )?;

    let last = send(scene, "last")?;
    wait_until_received(&last, &[&survivor])?;
    survivor.succeed(PATIENCE)?;

    let committed = scene.observer.committed(&scene.group, &scene.topic)?;
    let end = i64::try_from(5 * RECORDS_PER_PARTITION)?;
    ensure!(
        committed.len() == 4 && committed.values().all(|(offset, _)| *offset == end),
        "the end offsets are {end}, the committed offsets {committed:?}"
    );

    Ok(())
}

pub(crate) fn send(scene: &Scene<'_>, value: &str) -> Result<BTreeSet<Record>> {
    let mut sent = BTreeSet::new();
    for partition in 0..PARTITIONS {
        sent.extend(scene.observer.send_numbered(
            &scene.topic,
            partition,
            value,
            RECORDS_PER_PARTITION,
        )?);
    }

    Ok(sent)
}

/// Waits until the latest assignment of a member satisfies `is_wanted`.
pub(crate) fn wait_for_assignment(
    member: &Running,
    what: &str,
    is_wanted: impl Fn(&[i32]) -> bool,
) -> Result<Vec<i32>> {
    member.wait_for(what, PATIENCE, |lines| {
        let last = lines
            .iter()
            .rev()
            .find(|line| line.starts_with("assigned\t"))?;
        match Event::parse(last) {
            Ok(Some(Event::Assigned(partitions))) if is_wanted(&partitions) => Some(partitions),
            _ => None,
        }
    })
}

pub(crate) fn seen(member: &Running) -> Result<BTreeSet<Record>> {
    Ok(received(&Event::parse_all(&member.output())?)
        .into_iter()
        .collect())
}

pub(crate) fn wait_until_received(records: &BTreeSet<Record>, members: &[&Running]) -> Result<()> {
    let result = wait_for("the members to receive all records", PATIENCE, || {
        let mut all = BTreeSet::new();
        for member in members {
            match seen(member) {
                Ok(records) => all.extend(records),
                Err(error) => return Some(Err(error)),
            }
        }

        records.is_subset(&all).then_some(Ok(()))
    });

    let result = result.map_err(|error| {
        let words: Vec<String> = members.iter().map(|member| member.last_words()).collect();
        error.context(words.join("\n"))
    });
    result?
}
