//! Rebalances in which members keep their partitions: the cooperative assignor (KIP-429), static members (KIP-345), and
//! the consumer protocol (KIP-848).

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use dohle_integration_tests::events::Record;
use dohle_integration_tests::waiting::PATIENCE;

use crate::group_protocol::Protocol;
use crate::group_takeover::{PARTITIONS, send, wait_for_assignment, wait_until_received};
use crate::scenario::Scene;

/// Long enough that no session times out during the test, even on a slow machine.
const SESSION_MS: u128 = 30_000;

pub(crate) fn cooperative(scene: &Scene<'_>, protocol: Protocol) -> Result<()> {
    scene.observer.create_topic(&scene.topic, PARTITIONS, &[])?;

    let mut sent: BTreeSet<Record> = send(scene, "before")?;
    let _permits = scene.family.permits(2);
    let assignor = (protocol == Protocol::Classic).then_some(("assignor", "cooperative-sticky"));
    let first = protocol.member(scene, SESSION_MS, assignor)?;
    wait_for_assignment(&first, "all partitions for the only member", |partitions| {
        partitions.len() == 4
    })?;

    let second = protocol.member(scene, SESSION_MS, assignor)?;
    let of_second = wait_for_assignment(&second, "half of the partitions", |partitions| {
        partitions.len() == 2
    })?;
    let of_first = wait_for_assignment(&first, "half of the partitions", |partitions| {
        partitions.len() == 2
    })?;
    ensure!(
        of_first
            .iter()
            .all(|partition| !of_second.contains(partition)),
        "{of_first:?} and {of_second:?}"
    );

    let had_none = |line: &String| line == "assigned\t";
    ensure!(
        !first
            .output()
            .iter()
            .skip_while(|line| had_none(line))
            .any(had_none),
        "the first member gave up everything"
    );

    sent.extend(send(scene, "shared")?);
    wait_until_received(&sent, &[&first, &second])?;

    // A member that leaves notifies the coordinator, so the rebalance need not wait for a session timeout.
    let mut left = first;
    left.close_input();
    wait_for_assignment(
        &second,
        "all partitions after the other member left",
        |partitions| partitions.len() == 4,
    )?;

    sent.extend(send(scene, "after")?);
    wait_until_received(&sent, &[&left, &second])?;
    left.succeed(PATIENCE)?;
    second.succeed(PATIENCE)?;

    Ok(())
}

pub(crate) fn static_member(scene: &Scene<'_>, protocol: Protocol) -> Result<()> {
    scene.observer.create_topic(&scene.topic, PARTITIONS, &[])?;

    let _permits = scene.family.permits(2);
    let start = |instance: &str| protocol.member(scene, SESSION_MS, Some(("instance", instance)));
    let stays = start("stays")?;
    wait_for_assignment(&stays, "all partitions for the only member", |partitions| {
        partitions.len() == 4
    })?;

    let mut comes_back = start("comes-back")?;
    let had = wait_for_assignment(&comes_back, "half of the partitions", |partitions| {
        partitions.len() == 2
    })?;
    wait_for_assignment(&stays, "the other half", |partitions| partitions.len() == 2)?;

    let assignments = stays.count_lines("assigned\t");
    let mut sent: BTreeSet<Record> = send(scene, "before")?;
    wait_until_received(&sent, &[&stays, &comes_back])?;

    match protocol {
        Protocol::Classic => comes_back.kill(),
        // The instance id of a killed member would stay taken until its session expires.
        Protocol::Consumer => {
            comes_back.close_input();
            comes_back.wait(PATIENCE)?;
        }
    }

    let back = start("comes-back")?;
    wait_for_assignment(&back, "the partitions it had", |partitions| {
        partitions == had
    })?;
    sent.extend(send(scene, "after")?);
    wait_until_received(&sent, &[&stays, &comes_back, &back])?;

    ensure!(
        stays.count_lines("assigned\t") == assignments,
        "the member that stayed took part in a rebalance:\n{}",
        stays.last_words()
    );

    stays.succeed(PATIENCE)?;
    back.succeed(PATIENCE)?;
    Ok(())
}

pub(crate) fn migration(scene: &Scene<'_>) -> Result<()> {
    scene.observer.create_topic(&scene.topic, PARTITIONS, &[])?;

    let _permits = scene.family.permits(2);
    let classic = Protocol::Classic.member(scene, SESSION_MS, None)?;
    wait_until_received(&send(scene, "before")?, &[&classic])?;

    let modern = Protocol::Consumer.member(scene, SESSION_MS, None)?;
    let taken = wait_for_assignment(&modern, "half of the partitions", |partitions| {
        partitions.len() == 2
    })?;
    wait_for_assignment(&classic, "the other half", |rest| {
        rest.len() == 2 && !rest.iter().any(|it| taken.contains(it))
    })?;
    wait_until_received(&send(scene, "shared")?, &[&classic, &modern])?;
    Protocol::Consumer.check(scene)?;

    modern.succeed(PATIENCE)?;
    wait_until_received(&send(scene, "after")?, &[&classic])?;
    Protocol::Classic.check(scene)?;
    classic.succeed(PATIENCE).map(drop)
}
