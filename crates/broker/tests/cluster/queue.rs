//! Workers of a share group treat the topic as a queue. They come and go, take their time, release and reject records.
//!
//! They check that no record is with two workers under valid locks of one leadership, that none comes again after its
//! acknowledgement was confirmed, and in the end that each one was accepted or has left a dead letter. A broker that
//! has lost its leadership without knowing it may still hand out records, so the first two rules compare leader epochs.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dohle_network::simulated::SimulatedNetwork;
use dohle_protocol::ErrorCode;
use dohle_seams::RandomnessExt;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::client::Client;
use crate::finding::{FINDING_MAX, Finder, REQUEST_TIMEOUT, RETRY, Role, error};
use crate::history::History;
use crate::runs::REPLICAS;
use crate::share_consumer::{
    ACCEPT, Delivery, GAP, REJECT, RELEASE, ShareSession, dead_letter_header,
};
use crate::site::records::Content;
use crate::workload::{PARTITIONS, TOPIC};
use crate::world::connect;

pub(crate) const GROUP: &str = "queue";
pub(crate) const DEAD_LETTERS: &str = "dlq.orders";
/// There are more workers than partitions, so that they compete.
pub(crate) const WORKERS: usize = 6;
const LOCK: Duration = Duration::from_secs(2);
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(700);
pub(crate) const PROPERTIES: &str = "group.share.session.timeout.ms=3000\ngroup.share.min.session.timeout.ms=3000\n\
    group.share.heartbeat.interval.ms=700\ngroup.share.min.heartbeat.interval.ms=700\n\
    group.share.assignment.interval.ms=300\ngroup.share.record.lock.duration.ms=2000\n\
    group.share.min.record.lock.duration.ms=2000\nshare.coordinator.state.topic.num.partitions=3\n";
/// How long a fetch waits for records, in milliseconds.
const WAIT_MS: i32 = 300;

/// A record that a worker has received, and has neither acknowledged nor given up.
#[derive(Debug)]
struct Lock {
    member_id: String,
    leader_epoch: i32,
    /// The lock cannot expire before this time.
    until: Instant,
    /// Another worker that has received the record in the meantime.
    rival: Option<String>,
}

/// What has happened to a record.
#[derive(Debug, Default)]
struct Fate {
    locks: Vec<Lock>,
    /// Whether a worker has tried to accept it.
    may_be_accepted: bool,
    /// When a leader first confirmed that it is accepted or rejected, and the leader's epoch.
    confirmed: Option<(Instant, i32)>,
}

/// The state that all workers share.
pub(crate) struct Queue {
    pub(crate) finder: Finder,
    network: Arc<SimulatedNetwork>,
    history: Arc<History>,
    /// By partition and offset.
    fates: Mutex<BTreeMap<(i32, i64), Fate>>,
    /// Whether workers stay, and accept everything at once.
    is_calm: AtomicBool,
}

impl Queue {
    pub(crate) fn new(
        seed: u64,
        nodes: u8,
        network: &Arc<SimulatedNetwork>,
        history: Arc<History>,
    ) -> Arc<Self> {
        Arc::new(Self {
            finder: Finder::new(seed ^ 0x932, nodes, network),
            network: Arc::clone(network),
            history,
            fates: Mutex::default(),
            is_calm: AtomicBool::new(false),
        })
    }

    /// Configures the group and its dead letters. Must be called when all nodes work.
    pub(crate) async fn prepare(&self) {
        let mut client = self.finder.any().await.unwrap();
        let enabled = [("errors.deadletterqueue.group.enable", "true")];
        client
            .create_replicated_topic(DEAD_LETTERS, 1, REPLICAS as i16, &enabled)
            .await
            .unwrap();

        let settings = [
            ("share.auto.offset.reset", "earliest"),
            ("errors.deadletterqueue.topic.name", DEAD_LETTERS),
            ("errors.deadletterqueue.copy.record.enable", "true"),
        ];
        client.configure_group(GROUP, &settings).await.unwrap();
    }

    pub(crate) fn calm_down(&self) {
        self.is_calm.store(true, Ordering::Relaxed);
    }

    /// The partitions in which no leader has confirmed the end of a job since a time.
    pub(crate) fn stalled_since(&self, since: Instant) -> Vec<i32> {
        let fates = self.fates.lock();
        let has_advanced = |partition: i32| {
            let newest_first = fates.range((partition, 0)..(partition + 1, 0)).rev();
            newest_first
                .filter_map(|(_, fate)| fate.confirmed)
                .any(|(at, _)| at >= since)
        };

        (0..PARTITIONS)
            .filter(|partition| !has_advanced(*partition))
            .collect()
    }

    /// True once in so many calls, unless the workers are calm.
    pub(crate) fn happens(&self, one_in: u64) -> bool {
        !self.is_calm.load(Ordering::Relaxed) && self.finder.randomness.below(one_in) == 0
    }

    /// Gives the group other pauses between attempts, or none. That only succeeds once `dohle.version` is raised.
    async fn change_pauses(&self) {
        let first_ms = (self.finder.randomness.below(3) * 10).to_string();
        let change = async {
            self.finder
                .any()
                .await?
                .set_config(32, GROUP, "share.retry.backoff.ms", &first_ms)
                .await
        };

        let _ = timeout(REQUEST_TIMEOUT, change).await;
    }

    /// Runs one worker after the other.
    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            let mut worker = Worker {
                queue: &self,
                id: self.finder.randomness.uuid().to_string(),
                coordinator: None,
                epoch: 0,
                next_heartbeat: Instant::now(),
                assigned: Vec::new(),
            };

            if self.happens(3) {
                self.change_pauses().await;
            }

            while !self.happens(8) {
                worker.work_on_a_partition().await;
                sleep(RETRY).await;
            }

            // Some vanish without a word.
            if !self.happens(3) {
                worker.epoch = -1;
                worker.heartbeat().await;
            }
        }
    }

    /// Notes the records of a fetch that was sent at `sent`.
    fn delivered(
        &self,
        member_id: &str,
        session: &Session,
        sent: Instant,
        deliveries: &[Delivery],
    ) {
        let Session {
            partition,
            leader_epoch,
            ..
        } = *session;

        let mut fates = self.fates.lock();
        for Delivery {
            offset,
            count,
            value,
        } in deliveries
        {
            self.history.model((TOPIC, partition), |model| {
                model.note_read(*offset, &Content::keyless(value))
            });

            let fate = fates.entry((partition, *offset)).or_default();
            assert!(
                fate.confirmed
                    .is_none_or(|(at, epoch)| sent <= at || leader_epoch < epoch),
                "partition {partition}: offset {offset} came again after its acknowledgement was confirmed\n\
                 delivery {count} in epoch {leader_epoch}, {fate:?}"
            );

            for lock in &mut fate.locks {
                if lock.leader_epoch == leader_epoch && Instant::now() < lock.until {
                    lock.rival = Some(member_id.to_owned());
                }
            }

            fate.locks.push(Lock {
                member_id: member_id.to_owned(),
                leader_epoch,
                until: sent + LOCK,
                rival: None,
            });
        }
    }

    /// Forgets the locks of a worker. Returns the offsets that others have received under them, with the others' ids.
    fn unlock(
        &self,
        member_id: &str,
        partition: i32,
        deliveries: &[Delivery],
    ) -> Vec<(i64, String)> {
        let mut fates = self.fates.lock();
        let mut rivals = Vec::new();
        for Delivery { offset, .. } in deliveries {
            let locks = &mut fates.entry((partition, *offset)).or_default().locks;
            let own = locks.extract_if(.., |lock| lock.member_id == member_id);
            rivals.extend(own.filter_map(|lock| Some((*offset, lock.rival?))));
        }

        rivals
    }

    /// Waits until the group has finished a partition, and checks that it has lost none of its `content`. Must be
    /// called when all nodes work and nothing is produced.
    pub(crate) async fn check(&self, partition: i32, content: &[(i64, String)]) {
        let mut coordinator = None;
        let began = Instant::now();
        loop {
            let lag = async |client: &mut Client| client.share_lag(GROUP, TOPIC, partition).await;
            let lag = self
                .finder
                .ask(
                    &mut coordinator,
                    Role::GroupCoordinator(GROUP),
                    REQUEST_TIMEOUT,
                    lag,
                )
                .await;

            if lag == Some(Ok(0)) {
                break;
            }

            assert!(
                began.elapsed() < Duration::from_secs(50),
                "partition {partition}: the queue's lag stays {lag:?}"
            );

            sleep(Duration::from_millis(200)).await;
        }

        let letters = loop {
            let read = async |client: &mut Client| client.records(DEAD_LETTERS, 0).await;
            if let Some(Ok(letters)) = self
                .finder
                .ask(
                    &mut None,
                    Role::Leader(DEAD_LETTERS, 0),
                    REQUEST_TIMEOUT,
                    read,
                )
                .await
            {
                break letters;
            }
        };

        let mut dead = BTreeSet::new();
        let own = letters
            .iter()
            .filter(|it| dead_letter_header(it, "group") == GROUP);
        for letter in own.filter(|it| dead_letter_header(it, "partition") == partition.to_string())
        {
            let offset: i64 = dead_letter_header(letter, "offset").parse().unwrap();
            let Some((offset, value)) = content.iter().find(|(known, _)| *known == offset) else {
                // An offset that compaction has emptied is acquired like a record, and its deliveries can fail, too.
                assert!(
                    letter.value.is_none() && offset < content.last().unwrap().0,
                    "{letter:?} has no record"
                );

                continue;
            };

            // A leader that is replaced while it writes a letter can no longer read the record.
            let is_copy = letter
                .value
                .as_ref()
                .is_none_or(|copy| copy == value.as_bytes());
            assert!(
                is_copy,
                "partition {partition}: {letter:?} is not a copy of {value}"
            );

            dead.insert(*offset);
        }

        let fates = self.fates.lock();
        for (offset, _) in content {
            let fate = fates.get(&(partition, *offset));
            assert!(
                fate.is_some_and(|fate| fate.may_be_accepted) || dead.contains(offset),
                "partition {partition}: offset {offset} was not accepted, and has no dead letter\n{fate:?}"
            );
        }
    }
}

/// A share session with the leader of a partition.
struct Session {
    partition: i32,
    /// The epoch in which the broker led the partition when the session began.
    leader_epoch: i32,
    leader: Client,
    requests: ShareSession,
}

impl Session {
    /// Whether the broker still leads the partition in the same epoch.
    async fn has_same_leadership(&mut self) -> bool {
        let asked = self
            .leader
            .latest_offset(TOPIC, self.partition, self.leader_epoch);
        matches!(timeout(REQUEST_TIMEOUT, asked).await, Ok(Ok(Ok(_))))
    }
}

struct Worker<'a> {
    queue: &'a Queue,
    id: String,
    coordinator: Option<Client>,
    epoch: i32,
    next_heartbeat: Instant,
    assigned: Vec<i32>,
}

impl Worker<'_> {
    async fn heartbeat(&mut self) {
        let member = (self.id.as_str(), self.epoch);
        let beat = async |client: &mut Client| client.share_heartbeat(GROUP, member, TOPIC).await;
        match self
            .queue
            .finder
            .ask(
                &mut self.coordinator,
                Role::GroupCoordinator(GROUP),
                REQUEST_TIMEOUT,
                beat,
            )
            .await
        {
            Some(Ok(response)) => {
                self.epoch = response.member_epoch;
                self.next_heartbeat = Instant::now() + HEARTBEAT_INTERVAL;

                if let Some(assignment) = response.assignment {
                    self.assigned = assignment
                        .topic_partitions
                        .into_iter()
                        .flat_map(|it| it.partitions)
                        .collect();
                }
            }
            Some(Err(
                ErrorCode::UnknownMemberId
                | ErrorCode::FencedMemberEpoch
                | ErrorCode::GroupIdNotFound,
            )) => {
                self.epoch = 0;
                self.assigned = Vec::new();
            }
            Some(Err(
                ErrorCode::NotCoordinator
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::CoordinatorLoadInProgress,
            ))
            | None => {}
            Some(Err(fatal)) => panic!("worker {} fails with {fatal:?}", self.id),
        }
    }

    async fn heartbeat_if_due(&mut self) {
        if Instant::now() >= self.next_heartbeat {
            self.heartbeat().await;
        }
    }

    async fn open(&self, partition: i32) -> io::Result<Session> {
        let metadata = self.queue.finder.any().await?.metadata().await?;
        let topic = metadata
            .topics
            .iter()
            .find(|topic| topic.name.as_deref() == Some(TOPIC));
        let topic = topic.ok_or(io::ErrorKind::NotFound)?;
        let found = topic
            .partitions
            .iter()
            .find(|found| found.partition_index == partition && found.leader_id > 0);
        let found = found.ok_or(io::ErrorKind::NotFound)?;
        let leader = connect(&self.queue.network, u8::try_from(found.leader_id).unwrap()).await?;

        let mut requests = ShareSession::new(GROUP, &self.id, topic.topic_id, partition);
        let random = &self.queue.finder.randomness;
        requests.max_records = 1 + i32::try_from(random.below(30)).unwrap();
        requests.acquire_mode = i8::try_from(random.below(2)).unwrap();

        Ok(Session {
            partition,
            leader_epoch: found.leader_epoch,
            leader,
            requests,
        })
    }

    /// Works on one of the assigned partitions for a while, or until something fails.
    async fn work_on_a_partition(&mut self) {
        self.heartbeat_if_due().await;

        let chosen =
            usize::try_from(self.queue.finder.randomness.below(PARTITIONS as u64)).unwrap();
        let Some(&partition) = self.assigned.iter().cycle().nth(chosen) else {
            return sleep(HEARTBEAT_INTERVAL / 2).await;
        };
        let Ok(Ok(mut session)) = timeout(FINDING_MAX, self.open(partition)).await else {
            return;
        };
        if !session.has_same_leadership().await {
            return;
        }

        for _ in 0..=self.queue.finder.randomness.below(20) {
            if self.process_a_fetch(&mut session).await.is_none() {
                return;
            }

            self.heartbeat_if_due().await;

            if !self.assigned.contains(&partition) {
                break;
            }
        }

        let _ = timeout(REQUEST_TIMEOUT, session.requests.close(&mut session.leader)).await;
    }

    /// Fetches records and acknowledges them. Returns `None` if the connection must be closed.
    async fn process_a_fetch(&self, session: &mut Session) -> Option<()> {
        let queue = self.queue;
        let partition = session.partition;
        let sent = Instant::now();

        let fetched = timeout(
            REQUEST_TIMEOUT,
            session.requests.fetch(&mut session.leader, WAIT_MS),
        )
        .await
        .ok()?
        .ok()?;

        tracing::debug!(worker = self.id, partition, fetched = ?fetched.as_ref().map(Vec::len), "fetched");

        let deliveries = fetched.map_err(check_fetch_error).ok()?;
        if deliveries.is_empty() && session.requests.gaps.is_empty() {
            return Some(());
        }

        queue.delivered(&self.id, session, sent, &deliveries);

        let work = Duration::from_millis(queue.finder.randomness.below(200));
        sleep(if queue.happens(25) { LOCK + work } else { work }).await;

        let rivals = queue.unlock(&self.id, partition, &deliveries);

        if queue.happens(25) {
            return None;
        }

        let choose = || {
            [(5, RELEASE), (30, REJECT)]
                .into_iter()
                .find(|(one_in, _)| queue.happens(*one_in))
        };
        let mut acknowledgements: Vec<_> = deliveries
            .iter()
            .map(|delivery| (delivery.offset, choose().map_or(ACCEPT, |(_, kind)| kind)))
            .collect();
        acknowledgements.extend(session.requests.gaps.iter().map(|offset| (*offset, GAP)));
        acknowledgements.sort_unstable();

        let with_fates = |change: &dyn Fn(&mut Fate, i8)| {
            let mut fates = queue.fates.lock();
            acknowledgements.iter().for_each(|(offset, kind)| {
                change(fates.entry((partition, *offset)).or_default(), *kind)
            });
        };

        with_fates(&|fate, kind| fate.may_be_accepted |= kind == ACCEPT);

        let acknowledged = session
            .requests
            .acknowledge(&mut session.leader, &acknowledgements);
        let answer = timeout(REQUEST_TIMEOUT, acknowledged).await.ok()?.ok()?;
        tracing::debug!(worker = self.id, partition, ?answer, "acknowledged");

        let confirmed = (Instant::now(), session.leader_epoch);

        if answer.is_err_and(|code| error(code) != ErrorCode::InvalidRecordState) {
            return None;
        }

        // The session and the leadership have lasted until now, so that only time could have ended the locks.
        session.has_same_leadership().await.then_some(())?;
        assert!(
            rivals.is_empty(),
            "partition {partition}: others received records of {}\n{rivals:?}",
            self.id
        );

        if answer.is_ok() {
            with_fates(&|fate, kind| {
                fate.confirmed = fate.confirmed.or((kind != RELEASE).then_some(confirmed))
            });
        }

        Some(())
    }
}

/// Panics unless clients recover from the error of a fetch by themselves. Java throws all others at the application.
pub(crate) fn check_fetch_error(code: i16) {
    use ErrorCode::*;

    let is_transient = matches!(
        error(code),
        NotLeaderOrFollower
            | ReplicaNotAvailable
            | FencedLeaderEpoch
            | UnknownLeaderEpoch
            | UnknownTopicOrPartition
            | UnknownTopicId
            | KafkaStorageError
            | OffsetNotAvailable
            | UnknownServerError
            | ShareSessionNotFound
            | InvalidShareSessionEpoch
    );

    assert!(
        is_transient,
        "a worker's fetch fails with {:?}",
        error(code)
    );
}
