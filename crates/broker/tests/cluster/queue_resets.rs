//! A second share group on the topic of the queue is reset and deleted again and again, while it has locks, pauses and
//! dead letters. In between, the topic with the state of all groups refuses writes for a while.
//!
//! Its worker never joins, so that the group stays empty although its session goes on. After each change that was
//! confirmed, every record from the new offset on must come again.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use dohle_client::admin::Finding;
use dohle_protocol::ApiKey;
use dohle_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};
use dohle_seams::RandomnessExt;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::client::Client;
use crate::finding::{REQUEST_TIMEOUT, RETRY, Role};
use crate::queue::{DEAD_LETTERS, Queue};
use crate::share_consumer::{ACCEPT, GAP, REJECT, RELEASE, ShareSession};
use crate::workload::TOPIC;

const GROUP: &str = "rewound";
/// Now and then, the group gets this dead-letter topic, which never exists.
const MISSING_TOPIC: &str = "dlq.missing";
const STATE: &str = "__share_group_state";
const TOPIC_RESOURCE: i8 = 2;
const GROUP_RESOURCE: i8 = 32;
/// A change waits for the end of the leaders' leases.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether a finding names the mistake that this client makes on purpose. It may outlast the faults.
pub(crate) fn is_provoked(finding: &Finding) -> bool {
    let Finding::WrongDeadLetterTopic { group, reason } = finding else {
        return false;
    };
    group == GROUP && reason.contains(MISSING_TOPIC)
}

/// What has happened since the last change.
#[derive(Debug, Default)]
struct Round {
    /// The start offset, which never decreases, so a change that arrives late only makes more records come again.
    start_offset: i64,
    received: BTreeSet<i64>,
    /// The offsets that had come before the change, and have yet to come again.
    owed: BTreeSet<i64>,
}

pub(crate) struct RewoundGroup {
    queue: Arc<Queue>,
    round: Mutex<Round>,
}

impl RewoundGroup {
    pub(crate) fn new(queue: &Arc<Queue>) -> Arc<Self> {
        Arc::new(Self {
            queue: Arc::clone(queue),
            round: Mutex::default(),
        })
    }

    /// Works on partition 0. The next change waits until the last one has had its effect.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut session = None;
        loop {
            if self.work(&mut session).await.is_none() {
                session = None;

                // At first, and after a deletion that has arrived late, the group has no state.
                let lag = async |client: &mut Client| client.share_lag(GROUP, TOPIC, 0).await;
                if self
                    .queue
                    .finder
                    .ask(
                        &mut None,
                        Role::GroupCoordinator(GROUP),
                        REQUEST_TIMEOUT,
                        lag,
                    )
                    .await
                    == Some(Ok(-1))
                {
                    self.reset().await;
                }

                sleep(RETRY).await;
            }

            let has_caught_up = self.round.lock().owed.is_empty();
            if has_caught_up && self.queue.happens(8) {
                self.change().await;
            }
        }
    }

    /// Lets the writes of the state fail now and then.
    pub(crate) async fn disturb_state(self: Arc<Self>) {
        loop {
            sleep(Duration::from_secs(2)).await;

            if self.queue.happens(5) {
                self.set(TOPIC_RESOURCE, STATE, "max.message.bytes", "1")
                    .await;
                sleep(Duration::from_millis(
                    self.queue.finder.randomness.below(3000),
                ))
                .await;
                self.mend_state().await;
            }
        }
    }

    async fn mend_state(&self) {
        while !self
            .set(TOPIC_RESOURCE, STATE, "max.message.bytes", "1048588")
            .await
        {
            sleep(10 * RETRY).await;
        }
    }

    /// Tries to change a setting, and returns whether that was confirmed.
    async fn set(&self, resource_type: i8, resource: &str, name: &str, value: &str) -> bool {
        let change = async {
            self.queue
                .finder
                .any()
                .await?
                .set_config(resource_type, resource, name, value)
                .await
        };

        matches!(timeout(REQUEST_TIMEOUT, change).await, Ok(Ok(None)))
    }

    async fn change(&self) {
        let finder = &self.queue.finder;
        let random = &self.queue.finder.randomness;
        let topic = if random.below(3) == 0 {
            MISSING_TOPIC
        } else {
            DEAD_LETTERS
        };
        self.set(
            GROUP_RESOURCE,
            GROUP,
            "errors.deadletterqueue.topic.name",
            topic,
        )
        .await;

        self.set(
            GROUP_RESOURCE,
            GROUP,
            "share.retry.backoff.ms",
            &(random.below(2) * 300).to_string(),
        )
        .await;

        {
            let round = &mut *self.round.lock();
            let back = usize::try_from(random.below(30)).unwrap();
            let start_offset = round
                .received
                .iter()
                .nth_back(back)
                .map_or(round.start_offset, |it| round.start_offset.max(*it));
            *round = Round {
                start_offset,
                owed: round.received.split_off(&start_offset),
                received: BTreeSet::new(),
            };
        }

        if random.below(2) == 0 {
            let delete = async |client: &mut Client| {
                let request = DeleteGroupsRequest {
                    groups_names: vec![GROUP.to_owned()],
                };
                let response: DeleteGroupsResponse =
                    client.call(ApiKey::DeleteGroups, 2, &request).await?;

                io::Result::Ok(
                    Some(response.results[0].error_code)
                        .filter(|code| *code != 0)
                        .map_or(Ok(()), Err),
                )
            };

            finder
                .ask(
                    &mut None,
                    Role::GroupCoordinator(GROUP),
                    CHANGE_TIMEOUT,
                    delete,
                )
                .await;
        }

        self.reset().await;
    }

    /// Sets the group's offset, which also creates the group.
    async fn reset(&self) {
        let offset = self.round.lock().start_offset;
        loop {
            let alter =
                async |client: &mut Client| client.alter_share_offset(GROUP, TOPIC, offset).await;
            if self
                .queue
                .finder
                .ask(
                    &mut None,
                    Role::GroupCoordinator(GROUP),
                    CHANGE_TIMEOUT,
                    alter,
                )
                .await
                == Some(Ok(()))
            {
                return;
            }

            sleep(10 * RETRY).await;
        }
    }

    /// Fetches records, and acknowledges most of them. `None` if the session has failed.
    async fn work(&self, session: &mut Option<(Client, ShareSession)>) -> Option<()> {
        let queue = &self.queue;

        if session.is_none() {
            let mut leader = None;
            let describe = async |client: &mut Client| client.metadata().await.map(Ok);
            let metadata = queue
                .finder
                .ask(
                    &mut leader,
                    Role::Leader(TOPIC, 0),
                    REQUEST_TIMEOUT,
                    describe,
                )
                .await?
                .ok()?;

            let topic = metadata
                .topics
                .iter()
                .find(|topic| topic.name.as_deref() == Some(TOPIC))?;
            let member_id = queue.finder.randomness.uuid().to_string();
            *session = Some((
                leader?,
                ShareSession::new(GROUP, &member_id, topic.topic_id, 0),
            ));
        }

        let (leader, requests) = session.as_mut()?;
        let deliveries = timeout(REQUEST_TIMEOUT, requests.fetch(leader, 300))
            .await
            .ok()?
            .ok()?
            .ok()?;

        let mut acknowledgements: Vec<_> =
            requests.gaps.iter().map(|offset| (*offset, GAP)).collect();
        for delivery in &deliveries {
            let round = &mut *self.round.lock();
            round.received.insert(delivery.offset);
            round.owed.remove(&delivery.offset);

            let failure = [(20, RELEASE), (20, REJECT)]
                .into_iter()
                .find(|(one_in, _)| queue.happens(*one_in));
            acknowledgements.push((delivery.offset, failure.map_or(ACCEPT, |(_, kind)| kind)));
        }

        if queue.happens(1) {
            sleep(Duration::from_millis(100)).await;
        }

        if !acknowledgements.is_empty() && !queue.happens(20) {
            acknowledgements.sort_unstable();

            timeout(
                REQUEST_TIMEOUT,
                requests.acknowledge(leader, &acknowledgements),
            )
            .await
            .ok()?
            .ok()?
            .ok()?;
        }

        Some(())
    }

    /// Waits until the last change has brought the `content` of partition 0. Must be called when all nodes work, and
    /// before the queue is checked.
    pub(crate) async fn check(&self, content: &[(i64, String)]) {
        // A disturbance may have arrived after its end.
        self.mend_state().await;

        let mut missing_before = usize::MAX;
        let mut since = Instant::now();
        loop {
            let (start_offset, missing) = {
                let Round {
                    start_offset,
                    received,
                    ..
                } = &*self.round.lock();

                let offsets = content.iter().map(|(offset, _)| *offset);
                (
                    *start_offset,
                    offsets
                        .filter(|it| it >= start_offset && !received.contains(it))
                        .collect::<Vec<_>>(),
                )
            };

            let Some(first) = missing.first() else { return };

            if missing.len() != missing_before {
                missing_before = missing.len();
                since = Instant::now();
            }

            assert!(
                since.elapsed() < Duration::from_secs(30),
                "offset {first} has not come after a reset to {start_offset}"
            );

            sleep(Duration::from_millis(200)).await;
        }
    }
}
