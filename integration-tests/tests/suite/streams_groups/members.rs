//! Members of streams groups that only send heartbeats, for the tests of tools and pages. They need no JVM.
//!
//! The topology of the group `app` reads `app-input`. Its internal topics are `app-words-repartition`,
//! `app-counts-changelog`, and `totals-of-app`, which has no name that Kafka Streams would choose.

use anyhow::{Context, Result, bail, ensure};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};

use crate::raw_connection::{RawConnection, header};
use crate::tool_cluster::call;

const STREAMS_GROUP_HEARTBEAT: i16 = 88;
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
/// The coordinator is loading, not available, or another one.
const COORDINATOR_ERRORS: [u8; 3] = [14, 15, 16];

const NULL: &[u8] = &[0];
const NULL_STRUCTURE: &[u8] = &[0xff];
const EMPTY: &[u8] = &[1];
const NO_TAGS: &[u8] = &[0];

/// Carries out `GROUP ACTION MEMBER...`. With `join`, the members send one heartbeat; with `run`, they go on until the
/// group is stable; with `leave`, they leave.
pub(crate) fn act(address: &str, line: &str) -> Result<()> {
    let words: Vec<&str> = line.split(' ').collect();
    let [group, action, members @ ..] = words.as_slice() else {
        bail!("no group and action: {line}")
    };

    let describe = format!(
        "kafka-streams-groups --bootstrap-server {address} --describe --group {group} --state"
    );
    let mut epochs = match *action {
        "join" | "run" => vec![JOIN_EPOCH; members.len()],
        "leave" => vec![LEAVE_EPOCH; members.len()],
        other => bail!("{other} is not join, run or leave"),
    };

    // Looking for the coordinator creates the topic of the groups.
    drop(call(&describe));

    let mut round = || -> Result<Option<()>> {
        for (member, epoch) in members.iter().zip(&mut epochs) {
            *epoch = heartbeat(address, group, member, *epoch)?;
        }

        Ok((*action != "run" || call(&describe)?.concat().contains(" Stable ")).then_some(()))
    };

    wait_for(line, PATIENCE, || round().transpose())?
}

/// Returns the next member epoch. The member reports no tasks, so it has always revoked those that it should.
fn heartbeat(address: &str, group: &str, member: &str, epoch: i32) -> Result<i32> {
    let (timeout_ms, topology, process) = match epoch {
        JOIN_EPOCH => (
            600_000_i32,
            topology(group),
            text(&format!("process-of-{member}")),
        ),
        _ => (-1, NULL_STRUCTURE.to_vec(), NULL.to_vec()),
    };

    let identity = [
        text(group),
        text(member),
        epoch.to_be_bytes().to_vec(),
        vec![0; 4],
    ]
    .concat();

    // The member has no instance id or rack, and later no endpoint, client tags, task offsets or wish to shut down.
    let middle = [
        NULL,
        NULL,
        &timeout_ms.to_be_bytes(),
        &topology,
        EMPTY,
        EMPTY,
        EMPTY,
        &process,
    ]
    .concat();

    let end = [NULL_STRUCTURE, NULL, NULL, NULL, &[0], NO_TAGS].concat();

    // The header ends with the length of its client id, which is replaced.
    let mut request = header(STREAMS_GROUP_HEARTBEAT, 0);
    request.truncate(request.len() - 2);

    request.extend(
        [
            &u16::try_from(member.len())?.to_be_bytes(),
            member.as_bytes(),
            NO_TAGS,
        ]
        .concat(),
    );

    request.extend([identity, middle, end].concat());

    let answer = wait_for("the coordinator", PATIENCE, || {
        let answer = RawConnection::to(address)
            .and_then(|mut connection| connection.call(&request))
            .ok()?;
        (!COORDINATOR_ERRORS.contains(answer.get(6)?)).then_some(answer)
    })?;

    // No tags, throttle time, error code or message.
    let start = [vec![0; 8], text(member)].concat();
    ensure!(
        answer.starts_with(&start),
        "{member} of {group} is refused: {}",
        answer.escape_ascii()
    );

    Ok(i32::from_be_bytes(
        *answer[start.len()..]
            .first_chunk()
            .context("no member epoch")?,
    ))
}

fn topology(group: &str) -> Vec<u8> {
    // The broker chooses the number of partitions and replicas.
    let internal = |name: &str| [&text(name)[..], &[0; 6], EMPTY, NO_TAGS].concat();
    let repartition = format!("{group}-words-repartition");
    let sources = array(&[text(&format!("{group}-input"))]);
    let sinks = array(&[text(&repartition)]);
    let reading = [
        &text("0")[..],
        &sources,
        EMPTY,
        EMPTY,
        &sinks,
        EMPTY,
        EMPTY,
        NO_TAGS,
    ]
    .concat();

    let changelogs = array(&[
        internal(&format!("{group}-counts-changelog")),
        internal(&format!("totals-of-{group}")),
    ]);
    let repartitioned = array(&[internal(&repartition)]);
    let counting = [
        &text("1")[..],
        EMPTY,
        EMPTY,
        &changelogs,
        EMPTY,
        &repartitioned,
        EMPTY,
        NO_TAGS,
    ]
    .concat();

    // It is present, and has the epoch 0.
    [&[1, 0, 0, 0, 0][..], &array(&[reading, counting]), NO_TAGS].concat()
}

/// A compact string of less than 127 bytes.
fn text(text: &str) -> Vec<u8> {
    [&[text.len() as u8 + 1], text.as_bytes()].concat()
}

fn array(items: &[Vec<u8>]) -> Vec<u8> {
    [vec![items.len() as u8 + 1], items.concat()].concat()
}
