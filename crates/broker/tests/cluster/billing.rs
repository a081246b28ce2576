//! Applications in a cluster whose power cuts take unsynced records. They cannot know what is left, so they only check
//! that they are not locked out: producers commit again, queues deliver again at least after a reset, and no
//! transaction hangs for good.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use dohle_client::Admin;
use dohle_client::admin::{ProducerState, TransactionFilter};
use dohle_model::Uuid;
use dohle_protocol::ErrorCode;
use futures_util::future::join_all;
use tokio::join;

use crate::client::Client;
use crate::finding::Role;
use crate::observer::admin_of;
use crate::share_consumer::{ACCEPT, ShareSession};
use crate::site::records::LATEST;
use crate::site::{Answer, Partition, Site, until, wait_for};
use crate::transactional::{Producer, Versions};

pub(crate) const PAYMENTS: &str = "payments";
pub(crate) const JOBS: &str = "jobs";
const PARTITIONS: [Partition; 2] = [(PAYMENTS, 0), (PAYMENTS, 1)];
/// The transactional ids, which are also the names of their groups.
const PRODUCERS: [(&str, Versions); 2] = [
    ("billing", Versions::NEWEST),
    ("refunds", Versions::LIBRDKAFKA),
];
/// The share groups, and when they begin at the latest, in milliseconds. A cut can only take the state of a young one.
const QUEUES: [(&str, u64); 3] = [("printing", 1), ("mailing", 4000), ("shipping", 12_000)];
/// The time for a fetch and its acknowledgement. At a distance, the leader's requests to the coordinator take seconds.
const JOB_MAX: Duration = Duration::from_secs(5);
/// An instance can fail at each of its three partitions once.
const RESTARTS_MAX: usize = 3;

/// Repeats a request for as long as clients would.
pub(crate) async fn persist<T>(mut request: impl AsyncFnMut() -> Answer<T>) -> Answer<T> {
    use ErrorCode::*;

    until(async || match request().await {
        Err(
            transient @ (RequestTimedOut
            | LeaderNotAvailable
            | NotLeaderOrFollower
            | UnknownTopicOrPartition
            | NotEnoughReplicas
            | NotEnoughReplicasAfterAppend
            | NotCoordinator
            | CoordinatorNotAvailable
            | CoordinatorLoadInProgress
            | ConcurrentTransactions),
        ) => Err(transient),
        answer => Ok(answer),
    })
    .await
}

/// Writes a value to partitions and perhaps an offset, and commits. Returns the offsets of the records.
async fn pay(
    site: &Site<'_>,
    producer: &mut Producer,
    partitions: &[Partition],
    value: &str,
    offset: Option<i64>,
) -> Answer<Vec<i64>> {
    let mut offsets = Vec::new();
    for &partition in partitions {
        offsets.push(
            persist(async || {
                site.send_in_transaction(producer, partition, &[value])
                    .await
            })
            .await?,
        );
    }

    if let Some(offset) = offset {
        let group = &producer.transactional_id;
        persist(async || {
            site.commit_in_transaction(producer, group, (JOBS, 0), offset)
                .await
        })
        .await?;
    }

    persist(async || site.end_transaction(producer, true).await).await?;
    Ok(offsets)
}

/// Runs one instance of a producer after the other. Each ends at its first error, or is replaced by a deployment.
async fn produce(site: &Site<'_>, (id, versions): (&str, Versions), is_over: &Cell<bool>) {
    while !is_over.get() {
        let mut producer = site.transactional_producer(id, versions).await;
        while !is_over.get() && !site.one_in(3) {
            let partitions = site.pick(&[&PARTITIONS[..], &PARTITIONS[..1], &PARTITIONS[1..]]);
            if pay(
                site,
                &mut producer,
                partitions,
                &site.serial(),
                site.one_in(2).then_some(0),
            )
            .await
            .is_err()
            {
                break;
            }

            site.pause(100).await;
        }
    }
}

/// A member of a share group.
struct Worker {
    group: &'static str,
    id: String,
    epoch: i32,
    topic_id: Option<Uuid>,
    /// The partition of [`JOBS`] that it fetches.
    partition: i32,
}

impl Worker {
    fn new(site: &Site<'_>, group: &'static str) -> Self {
        let id = Uuid(u128::from(1 + site.below(1 << 60)).to_be_bytes()).to_string();
        Self {
            group,
            id,
            epoch: 0,
            topic_id: None,
            partition: 0,
        }
    }

    /// Sends a heartbeat, and accepts the jobs of one fetch. Returns their offsets.
    async fn work(&mut self, site: &Site<'_>) -> Answer<Vec<i64>> {
        let beat = async |client: &mut Client| {
            client
                .share_heartbeat(self.group, (&self.id, self.epoch), JOBS)
                .await
        };
        let answer = site.ask(Role::GroupCoordinator(self.group), beat).await;
        if let Err(
            ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch | ErrorCode::GroupIdNotFound,
        ) = answer
        {
            self.epoch = 0;
            self.topic_id = None;
        }

        let response = answer?;
        self.epoch = response.member_epoch;

        if let Some(assignment) = response.assignment {
            self.topic_id = assignment
                .topic_partitions
                .first()
                .map(|topic| topic.topic_id);
        }

        let Some(topic_id) = self.topic_id else {
            return Ok(Vec::new());
        };

        let mut session = ShareSession::new(self.group, &self.id, topic_id, self.partition);
        site.ask_within(
            Role::Leader(JOBS, self.partition),
            JOB_MAX,
            async |leader| {
                let jobs = match session.fetch(leader, 300).await? {
                    Ok(jobs) => jobs,
                    Err(code) => return io::Result::Ok(Err(code)),
                };
                let accepted: Vec<_> = jobs.iter().map(|job| (job.offset, ACCEPT)).collect();
                let answer = if jobs.is_empty() {
                    Ok(())
                } else {
                    session.acknowledge(leader, &accepted).await?
                };
                Ok(answer.map(|()| jobs.iter().map(|job| job.offset).collect()))
            },
        )
        .await
    }
}

/// Lets all applications work until `is_over`.
pub(crate) async fn work(site: &Site<'_>, is_over: &Cell<bool>) {
    let producers = PRODUCERS.map(|producer| produce(site, producer, is_over));

    let workers = QUEUES.map(async |(group, delay_max_ms)| {
        let mut worker = Worker::new(site, group);
        site.pause(delay_max_ms).await;

        while !is_over.get() {
            let _ = worker.work(site).await;
            site.pause(400).await;
        }
    });

    let jobs = async {
        while !is_over.get() {
            let _ = site.send((JOBS, 0), None, &["job"]).await;
            site.pause(400).await;
        }
    };

    join!(join_all(producers), join_all(workers), jobs);
}

pub(crate) async fn end_of(site: &Site<'_>, partition: Partition) -> i64 {
    until(async || site.list_offset(partition, LATEST).await).await
}

/// The producers that each partition of the cluster knows.
async fn producers(site: &Site<'_>, admin: &Admin) -> BTreeMap<(String, i32), Vec<ProducerState>> {
    let topics = until(async || site.ask_any(async |client| client.metadata().await).await)
        .await
        .topics;
    let partitions: BTreeSet<_> = (topics.iter())
        .flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|it| (topic.name.clone().unwrap(), it.partition_index))
        })
        .collect();

    until(async || {
        let described = admin
            .describe_producers(&partitions, None)
            .await
            .into_iter();

        described
            .map(|(partition, producers)| producers.map(|it| (partition, it)))
            .collect::<Result<_, _>>()
    })
    .await
}

/// Waits until no partition has an open transaction.
pub(crate) async fn wait_until_all_transactions_end(site: &Site<'_>) {
    let admin = admin_of(&site.world(), site.layout.nodes);
    let open = async || {
        let mut producers = producers(site, &admin).await;
        producers
            .retain(|_, producers| producers.iter().any(|it| it.current_txn_start_offset >= 0));
        producers
    };

    wait_for(open, BTreeMap::is_empty).await;
}

/// Restarts a producer until it commits the value `id` to all partitions, with the offset 1.
async fn restart(site: &Site<'_>, admin: &Admin, (id, versions): (&str, Versions)) {
    let mut errors = Vec::new();
    while errors.len() <= RESTARTS_MAX {
        let mut producer = site.transactional_producer(id, versions).await;
        let mut known = producers(site, admin).await.into_values().flatten();
        let is_behind = known
            .any(|it| it.producer_id == producer.id && it.producer_epoch > producer.epoch.into());
        site.count("lost epochs", is_behind);
        site.count(
            "lost epochs of an older client",
            is_behind && versions.add.is_some(),
        );

        let ends = join_all(PARTITIONS.map(|partition| end_of(site, partition))).await;

        match pay(site, &mut producer, &PARTITIONS, id, Some(1)).await {
            Ok(offsets) => {
                let is_written = offsets.iter().zip(ends).all(|(offset, end)| *offset >= end);
                assert!(
                    is_written,
                    "the batches of {id} have passed for those of a forgotten instance: {offsets:?}"
                );

                let cases = [
                    "no restart",
                    "one restart",
                    "two restarts",
                    "three restarts",
                ];

                return site.count(cases[errors.len()], 1);
            }
            Err(error) => errors.push(error),
        }
    }

    panic!("{id} is locked out: its instances get {errors:?}");
}

/// Does what `kafka-transactions find-hanging` and `abort` do.
async fn abort_hanging_transactions(site: &Site<'_>, admin: &Admin) {
    // A transaction whose markers are on their way would be counted, too.
    let listed =
        async || until(async || admin.list_transactions(&TransactionFilter::default()).await).await;
    wait_for(listed, |listed| {
        !listed.iter().any(|it| it.state.starts_with("Prepare"))
    })
    .await;

    let find = async || {
        admin
            .find_hanging_transactions(producers(site, admin).await, i64::MAX)
            .await
    };

    for (partition, producer) in until(find).await {
        site.count(
            if partition.0 == PAYMENTS {
                "hanging transactions"
            } else {
                "hanging offsets"
            },
            1,
        );

        admin
            .abort_transaction(&partition, &producer)
            .await
            .unwrap();
    }
}

/// Does what the manual advises if the share coordinator has lost the state of a group.
pub(crate) async fn reset_queue_without_state(site: &Site<'_>, group: &'static str) {
    let mut worker = Worker::new(site, group);
    let has_lost_state = until(async || match worker.work(site).await {
        Err(ErrorCode::UnknownServerError) => Ok(true),
        Ok(_) if worker.topic_id.is_some() => Ok(false),
        other => Err(other),
    })
    .await;

    site.count("queues without state", has_lost_state);
    if has_lost_state {
        // This succeeds once the sessions of the members have ended.
        let reset = async |client: &mut Client| client.alter_share_offset(group, JOBS, 0).await;
        until(async || site.ask(Role::GroupCoordinator(group), reset).await).await;
    }
}

/// Writes jobs until a new member of a share group has accepted one of them.
pub(crate) async fn wait_for_new_job(site: &Site<'_>, group: &'static str) {
    let mut worker = Worker::new(site, group);
    let end = end_of(site, (JOBS, 0)).await;
    until(async || {
        site.write((JOBS, 0), &["job"]).await;
        match worker.work(site).await {
            Ok(offsets) if offsets.last() >= Some(&end) => Ok(()),
            other => Err(format!("the queue {group} gets no new job: {other:?}")),
        }
    })
    .await;
}

/// Waits until a new member of a share group has accepted the last job of a partition, which has `offset`.
pub(crate) async fn wait_for_job(
    site: &Site<'_>,
    group: &'static str,
    partition: i32,
    offset: i64,
) {
    let mut worker = Worker {
        partition,
        ..Worker::new(site, group)
    };
    until(async || match worker.work(site).await {
        Ok(offsets) if offsets.last() == Some(&offset) => Ok(()),
        other => Err(other),
    })
    .await;
}

/// The offset of the first job that a new member of a share group gets.
pub(crate) async fn first_job(site: &Site<'_>, group: &'static str) -> i64 {
    let mut worker = Worker::new(site, group);
    until(async || match worker.work(site).await {
        Ok(offsets) if !offsets.is_empty() => Ok(offsets[0]),
        other => Err(other),
    })
    .await
}

/// Checks that all applications go on. Must be called when all nodes work.
pub(crate) async fn check(site: &Site<'_>) {
    let admin = admin_of(&site.world(), site.layout.nodes);
    for producer in PRODUCERS {
        restart(site, &admin, producer).await;
    }

    abort_hanging_transactions(site, &admin).await;
    wait_until_all_transactions_end(site).await;

    for (id, _) in PRODUCERS {
        for partition in PARTITIONS {
            let values = site
                .read_committed(partition, end_of(site, partition).await)
                .await;
            assert!(
                values.iter().any(|value| value == id),
                "{partition:?} lacks the last transaction of {id}"
            );
        }

        assert_eq!(
            site.offset(id, (JOBS, 0)).await,
            1,
            "the last transaction of {id} has committed this offset"
        );
    }

    for (group, _) in QUEUES {
        reset_queue_without_state(site, group).await;
        wait_for_new_job(site, group).await;
    }
}
