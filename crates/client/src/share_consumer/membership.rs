//! Membership in a share group: a task that sends heartbeats, and passes on the assignment.

use std::sync::Arc;
use std::time::Duration;

use dohle_protocol::ErrorCode;
use dohle_protocol::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};
use dohle_seams::Backoff;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use super::Partitions;
use super::settings::Settings;
use crate::cluster::{Cluster, CoordinatorKind};
use crate::connection::Connection;
use crate::errors::ClientError;

const JOIN: i32 = 0;
const LEAVE: i32 = -1;
/// The first delay of a member without partitions. A group assigns them only after it has initialised their state,
/// which takes far less than a heartbeat interval.
const FIRST_DELAY: Duration = Duration::from_millis(50);

/// What the consumer's caller is doing.
#[derive(Clone, Copy, Debug)]
pub(super) enum Activity {
    Polling,
    /// The caller processes records that it has received at this time.
    BusySince(Instant),
    Closing,
}

/// The consumer's handle to the task, which ends when this is dropped.
pub(super) struct Membership {
    activity: watch::Sender<Activity>,
    assignment: watch::Receiver<Result<Partitions, ClientError>>,
    task: JoinSet<()>,
}

impl Membership {
    pub(super) fn start(cluster: Cluster, settings: Arc<Settings>) -> Self {
        let (activity, activities) = watch::channel(Activity::Polling);
        let (assignments, assignment) = watch::channel(Ok(Partitions::new()));
        let member = Member {
            cluster: cluster.single_attempt("shareGroupHeartbeat"),
            backoff: Backoff::new(settings.backoff, settings.backoff_max),
            settings,
            epoch: None,
            coordinator: None,
            assignment: Partitions::new(),
            assignments,
            while_unassigned: Backoff::new(FIRST_DELAY, Duration::MAX),
        };

        let mut task = JoinSet::new();
        task.spawn(member.run(activities));
        Self {
            activity,
            assignment,
            task,
        }
    }

    pub(super) fn set(&self, activity: Activity) {
        self.activity.send_replace(activity);
    }

    /// Waits until the assignment changes. May be cancelled.
    ///
    /// # Errors
    /// If the group has refused the member for good.
    pub(super) async fn next_assignment(&mut self) -> Result<Partitions, ClientError> {
        let has_ended = self.assignment.changed().await.is_err();
        let assignment = self.assignment.borrow_and_update().clone()?;
        assert!(
            !has_ended,
            "the task of a member ends with an error, or when the consumer closes"
        );

        Ok(assignment)
    }

    /// Leaves the group, so that it need not wait for the session to end.
    pub(super) async fn leave(&mut self, patience: Duration) {
        self.set(Activity::Closing);
        // The session ends by itself otherwise.
        let _ = timeout(patience, self.task.join_next()).await;
    }
}

struct Member {
    cluster: Cluster,
    settings: Arc<Settings>,
    /// The member epoch. `None` while the group cannot know the member.
    epoch: Option<i32>,
    coordinator: Option<Connection>,
    assignment: Partitions,
    assignments: watch::Sender<Result<Partitions, ClientError>>,
    /// The last delay after an error. It doubles until a heartbeat succeeds.
    backoff: Backoff,
    /// The last delay without partitions. It doubles up to the heartbeat interval.
    while_unassigned: Backoff,
}

impl Member {
    /// A heartbeat that is under way is never cancelled, because the request to leave could overtake it on another
    /// connection.
    async fn run(mut self, mut activities: watch::Receiver<Activity>) {
        let mut due = Instant::now();
        loop {
            let activity = *activities.borrow_and_update();
            let poll_due = match activity {
                Activity::Polling => None,
                Activity::BusySince(since) => Some(since + self.settings.max_poll_interval),
                Activity::Closing => break,
            };

            let now = Instant::now();
            let has_expired = poll_due.is_some_and(|poll_due| poll_due <= now);
            if has_expired && self.epoch.is_some() {
                self.cluster.warn(
                    "consumer poll timeout has expired: the output has blocked for longer than max.poll.interval.ms. The consumer \
                     leaves its group, and joins again when the output goes on",
                );
                self.leave().await;
                due = now;
            } else if !has_expired && due <= now {
                match self.heartbeat().await {
                    Ok(delay) => due = Instant::now() + delay,
                    Err(error) => {
                        self.assignments
                            .send_modify(|assignment| *assignment = Err(error));
                        break;
                    }
                }
            } else {
                tokio::select! {
                    changed = activities.changed() => if changed.is_err() { break },
                    () = sleep_until(poll_due.map_or(due, |poll_due| poll_due.min(due))), if !has_expired => {}
                }
            }
        }

        self.leave().await;
    }

    /// Sends a heartbeat with all fields, so that a lost one needs no special care. Returns the time until the next
    /// one.
    async fn heartbeat(&mut self) -> Result<Duration, ClientError> {
        let request = ShareGroupHeartbeatRequest {
            rack_id: self.settings.rack.clone(),
            subscribed_topic_names: Some(vec![self.settings.topic.clone()]),
            ..self.bare_heartbeat(self.epoch.unwrap_or(JOIN))
        };
        let error = match self.call(&request).await {
            Ok(response) => return Ok(self.accept(response)),
            Err(error) => error,
        };
        match (error.code(), &error) {
            (Some(ErrorCode::UnknownMemberId | ErrorCode::FencedMemberEpoch), _) => {
                self.lose_partitions()
            }
            (Some(ErrorCode::UnsupportedVersion), _) | (_, ClientError::Unsupported(_)) => {
                let text = "The cluster does not support the share group protocol. It needs Kafka 4.1 or later, and the feature \
                            share.version, which kafka-features shows and enables.";
                return Err(ClientError::Unsupported(text.to_owned()));
            }
            _ if error.is_temporary() => self.coordinator = None,
            _ => return Err(error),
        }

        Ok(self.backoff.next_delay())
    }

    fn accept(&mut self, response: ShareGroupHeartbeatResponse) -> Duration {
        self.epoch = Some(response.member_epoch);
        self.backoff.reset();

        if let Some(assigned) = response.assignment {
            let topics = assigned.topic_partitions.iter();
            self.assign(
                topics
                    .flat_map(|it| it.partitions.iter().map(|index| (it.topic_id, *index)))
                    .collect(),
            );
        }

        let interval = Duration::from_millis(response.heartbeat_interval_ms.unsigned_abs().into());

        if !self.assignment.is_empty() {
            return interval;
        }

        self.while_unassigned.next_delay().min(interval)
    }

    fn assign(&mut self, assignment: Partitions) {
        if assignment != self.assignment {
            self.assignment.clone_from(&assignment);
            // The consumer has ended if the channel is closed.
            let _ = self.assignments.send(Ok(assignment));
        }
    }

    fn lose_partitions(&mut self) {
        self.epoch = None;
        self.while_unassigned.reset();
        self.assign(Partitions::new());
    }

    async fn leave(&mut self) {
        if self.epoch.is_some() {
            let request = self.bare_heartbeat(LEAVE);
            // The first attempt may only show that the coordinator has moved. After the second, the session ends by
            // itself.
            if self
                .call(&request)
                .await
                .is_err_and(|error| error.is_transient())
            {
                self.coordinator = None;
                let _ = self.call(&request).await;
            }
        }

        if self.assignments.borrow().is_ok() {
            self.lose_partitions();
        }
    }

    fn bare_heartbeat(&self, member_epoch: i32) -> ShareGroupHeartbeatRequest {
        ShareGroupHeartbeatRequest {
            group_id: self.settings.group.clone(),
            member_id: self.settings.member_id.clone(),
            member_epoch,
            ..Default::default()
        }
    }

    async fn call(
        &mut self,
        request: &ShareGroupHeartbeatRequest,
    ) -> Result<ShareGroupHeartbeatResponse, ClientError> {
        let mut connection = match self
            .coordinator
            .take()
            .filter(|connection| !connection.has_ended())
        {
            Some(connection) => connection,
            None => {
                let route = self
                    .cluster
                    .coordinator(CoordinatorKind::Group, &self.settings.group)
                    .await?;
                self.cluster.open(route).await?
            }
        };

        // The group may admit the member even if its response is lost.
        self.epoch.get_or_insert(JOIN);

        let response = connection
            .call(request)
            .await
            .inspect_err(|_| self.cluster.avoid(connection.address()))?;
        self.coordinator = Some(connection);
        ClientError::check(response.error_code, response.error_message.as_deref())?;

        Ok(response)
    }
}
