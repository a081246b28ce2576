//! A queue loses no job to one damaged copy. No test asks for a check: the queue has to find the damage by itself.

use dohle_protocol::ErrorCode;
use dohle_protocol::record_batch::BatchHeader;

use crate::archive::{ARCHIVE, PARTITIONS};
use crate::client::Client;
use crate::finding::Role;
use crate::model::Policy;
use crate::share_consumer::{ACCEPT, REJECT, ShareSession};
use crate::site::damage::Wound;
use crate::site::{Answer, Layout, ONE, Partition, Site, simulate_one, until};
use crate::workers::Workers;

const JOBS: Partition = PARTITIONS[0];
const GROUP: &str = "workers";
/// The first node stays up as the controller, and has no replica of the topic.
const FOUR: Layout = Layout { nodes: 4, ..ONE };
const VALUES: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];
/// The byte of a batch with the value of its only record.
const VALUE_POSITION: usize = 68;
const FLIP: Wound = Wound::Flip(VALUE_POSITION);

/// Writes a batch for each of [`VALUES`], and lets a group join that starts at the first one.
async fn fill(site: &Site<'_>) -> Workers {
    site.create_topic(ARCHIVE, 1, &[]).await;
    site.history().add_topic(ARCHIVE, 1, Policy::Unlimited);

    if site.layout == FOUR {
        site.place(JOBS, &[2, 3, 4]).await;
    }

    site.write(JOBS, &VALUES).await;
    site.wait_until_in_sync(JOBS).await;

    let workers = Workers::new(GROUP);
    workers.join(site).await;
    workers
}

async fn new_session(site: &Site<'_>) -> ShareSession {
    ShareSession::new(GROUP, &site.serial(), site.topic_id(ARCHIVE).await, 0)
}

/// Returns the values of one fetch.
async fn fetch(site: &Site<'_>, session: &mut ShareSession) -> Answer<Vec<String>> {
    let fetch = async |leader: &mut Client| session.fetch(leader, 1000).await;
    let deliveries = site.ask(Role::Leader(ARCHIVE, 0), fetch).await?;
    Ok(deliveries.into_iter().map(|it| it.value).collect())
}

async fn acknowledge(
    site: &Site<'_>,
    session: &mut ShareSession,
    acknowledgements: &[(i64, i8)],
) -> Answer<()> {
    let acknowledge =
        async |leader: &mut Client| session.acknowledge(leader, acknowledgements).await;
    site.ask(Role::Leader(ARCHIVE, 0), acknowledge).await
}

/// Accepts the records below `end`, and rejects the one at offset 2.
fn rejecting_the_third(end: i64) -> Vec<(i64, i8)> {
    let acknowledgement = |offset| (offset, if offset == 2 { REJECT } else { ACCEPT });
    (0..end).map(acknowledgement).collect()
}

#[test]
fn all_jobs_are_done_wherever_a_bit_flips_at_the_leader() {
    // After a restart, the leader takes the offsets of its batches from their headers.
    for is_restarted in [false, true] {
        for position in (0..BatchHeader::SIZE_BYTES)
            .step_by(2)
            .chain([7, 11, VALUE_POSITION])
        {
            simulate_one(position as u64, FOUR, async |site| {
                let workers = fill(site).await;

                if is_restarted {
                    site.stop(2).await;
                    site.start(2).await;
                    site.place(JOBS, &[2, 3, 4]).await;
                }

                let log = site.read(JOBS).await;
                site.wound_at(2, JOBS, 4, Wound::Flip(position));
                workers.finish(site, JOBS, &log).await;
            });
        }
    }
}

#[test]
fn rejection_of_an_intact_job_finishes_it() {
    simulate_one(1, FOUR, async |site| {
        fill(site).await;
        site.wound_at(2, JOBS, 6, FLIP);

        let mut session = new_session(site).await;
        session.max_records = 4;
        assert_eq!(fetch(site, &mut session).await.unwrap(), VALUES[..4]);
        assert_eq!(
            acknowledge(site, &mut session, &rejecting_the_third(4)).await,
            Ok(())
        );
    });
}

#[test]
fn rejection_is_refused_although_the_batch_has_been_repaired_since_its_delivery() {
    simulate_one(1, ONE, async |site| {
        fill(site).await;

        let mut session = new_session(site).await;
        assert_eq!(fetch(site, &mut session).await.unwrap(), VALUES);

        // The second flip stands for a repair in which the leader stays.
        site.wound_at(1, JOBS, 2, FLIP);
        site.check_now(1, ARCHIVE).await;
        site.wound_at(1, JOBS, 2, FLIP);
        site.check_now(1, ARCHIVE).await;
        site.wait_for_repairs().await;

        let answer = acknowledge(site, &mut session, &rejecting_the_third(8)).await;
        assert_eq!(answer, Err(ErrorCode::KafkaStorageError));
        assert_eq!(fetch(site, &mut session).await.unwrap(), VALUES);
    });
}

#[test]
fn jobs_that_no_replica_has_wait_until_their_loss_is_accepted() {
    simulate_one(1, ONE, async |site| {
        let workers = fill(site).await;

        let mut session = new_session(site).await;
        fetch(site, &mut session).await.unwrap();

        site.wound_at(1, JOBS, 2, FLIP);
        let answer = acknowledge(site, &mut session, &rejecting_the_third(8)).await;
        assert_eq!(answer, Err(ErrorCode::KafkaStorageError));

        let lost = site.wait_for_loss(1).await;
        assert_eq!((lost.start_offset, lost.end_offset), (2, 3));
        assert_eq!(fetch(site, &mut session).await.unwrap(), VALUES[..2]);
        acknowledge(site, &mut session, &rejecting_the_third(2))
            .await
            .unwrap();
        assert_eq!(
            fetch(site, &mut session).await,
            Err(ErrorCode::KafkaStorageError)
        );

        site.accept_loss(1, &lost, false).await.unwrap();
        workers.may_skip(
            VALUES[..2]
                .iter()
                .map(|value| (*value).to_owned())
                .collect(),
        );
        workers.finish(site, JOBS, &site.read(JOBS).await).await;

        let lag = async |coordinator: &mut Client| coordinator.share_lag(GROUP, ARCHIVE, 0).await;
        until(async || {
            workers.work_once(site).await;
            let lag = site.ask(Role::GroupCoordinator(GROUP), lag).await;
            if lag == Ok(0) { Ok(()) } else { Err(lag) }
        })
        .await;
    });
}
