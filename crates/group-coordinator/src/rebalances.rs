//! The latest rebalances of a group, with their causes. They are kept in memory for operators, and no decision reads
//! them.

use std::sync::Arc;
use std::time::Duration;

use dohle_coordinator_runtime::footprint::{block_bytes, shared_bytes, text_bytes, texts_bytes};
use dohle_protocol::messages::describe_rebalances_response::{DescribedCause, DescribedRebalance};
use dohle_protocol::rebalances::{RebalanceReason, SLOW_POLL_REMEDY};
use dohle_seams::LogRateLimiter;

use crate::footprint::optional_texts_bytes;

/// The number of rebalances that a group keeps.
const REBALANCES_MAX: usize = 32;
/// The number of causes that a rebalance keeps.
const CAUSES_MAX: usize = 8;
/// The number of topics that a cause names.
const TOPICS_MAX: usize = 5;
/// The length to which ids and reasons are cut. They come from clients, and may have 32 KiB each. A topic's name fits.
const TEXT_BYTES_MAX: usize = 255;

/// What has started a rebalance, or has happened during one. Its size is bounded.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Cause {
    pub(crate) reason: RebalanceReason,
    member: Option<Box<MemberIdentity>>,
    client_reason: Option<String>,
    timeout: Option<Duration>,
    topics: Vec<String>,
}

#[derive(Clone, Debug, PartialEq)]
struct MemberIdentity {
    id: String,
    instance_id: Option<String>,
    client_id: String,
    client_host: String,
}

impl Cause {
    pub(crate) fn new(reason: RebalanceReason) -> Self {
        Self {
            reason,
            member: None,
            client_reason: None,
            timeout: None,
            topics: Vec::new(),
        }
    }

    /// Names the member that is responsible.
    pub(crate) fn by_member(
        self,
        id: &str,
        instance_id: Option<&str>,
        client_id: &str,
        client_host: &str,
    ) -> Self {
        let member = MemberIdentity {
            id: shortened(id),
            instance_id: instance_id.map(shortened),
            client_id: shortened(client_id),
            client_host: shortened(client_host),
        };

        Self {
            member: Some(Box::new(member)),
            ..self
        }
    }

    /// Adds the reason from a JoinGroup or LeaveGroup (KIP-800).
    pub(crate) fn with_client_reason(self, reason: Option<&str>) -> Self {
        Self {
            client_reason: reason.filter(|reason| !reason.is_empty()).map(shortened),
            ..self
        }
    }

    /// Adds the timeout that the member has missed.
    pub(crate) fn with_timeout(self, timeout: Duration) -> Self {
        Self {
            timeout: Some(timeout),
            ..self
        }
    }

    /// Names the first few of these topics.
    pub(crate) fn with_topics<T: AsRef<str>>(self, topics: impl IntoIterator<Item = T>) -> Self {
        Self {
            topics: topics
                .into_iter()
                .take(TOPICS_MAX)
                .map(|topic| shortened(topic.as_ref()))
                .collect(),
            ..self
        }
    }

    /// One cause for each reason among the changes of topics.
    pub(crate) fn of_topics(changes: &[(RebalanceReason, &str)]) -> Vec<Self> {
        let mut reasons: Vec<_> = changes.iter().map(|(reason, _)| *reason).collect();
        reasons.sort_unstable();
        reasons.dedup();

        let topics = |reason| {
            changes
                .iter()
                .filter(move |change| change.0 == reason)
                .map(|change| change.1)
        };
        reasons
            .into_iter()
            .map(|reason| Self::new(reason).with_topics(topics(reason)))
            .collect()
    }

    /// Warns if the member has polled too rarely.
    pub(crate) fn warn_of_slow_poll(&self, group_id: &str) {
        /// All groups share one limit, because they share the log.
        static LINES: LogRateLimiter = LogRateLimiter::new();

        let is_slow = self.reason.is_slow_poll(self.client_reason.as_deref());
        if is_slow
            && let Some(MemberIdentity {
                client_id,
                client_host,
                ..
            }) = self.member.as_deref()
        {
            LINES.line(|held_back| {
                tracing::warn!(
                    group_id,
                    client_id,
                    client_host,
                    held_back,
                    "a member is late. {SLOW_POLL_REMEDY}"
                );
            });
        }
    }

    fn describe(&self) -> DescribedCause {
        let member = self.member.as_deref();
        DescribedCause {
            reason: self.reason.code(),
            member_id: member.map(|it| it.id.clone()),
            instance_id: member.and_then(|it| it.instance_id.clone()),
            client_id: member.map(|it| it.client_id.clone()).unwrap_or_default(),
            client_host: member.map(|it| it.client_host.clone()).unwrap_or_default(),
            client_reason: self.client_reason.clone(),
            timeout_ms: self.timeout.map_or(-1, |timeout| {
                i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX)
            }),
            topic_names: self.topics.clone(),
        }
    }

    fn memory_bytes(&self) -> usize {
        let member_bytes = self.member.as_deref().map_or(0, |member| {
            block_bytes(size_of::<MemberIdentity>())
                + text_bytes(&member.id)
                + text_bytes(&member.client_id)
                + text_bytes(&member.client_host)
                + optional_texts_bytes([&member.instance_id])
        });

        block_bytes(size_of::<Self>())
            + member_bytes
            + optional_texts_bytes([&self.client_reason])
            + texts_bytes(&self.topics)
    }
}

fn shortened(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

#[derive(Clone, Debug, PartialEq)]
struct Rebalance {
    started_at_ms: i64,
    /// When the rebalance ended. Only those of classic groups have an end.
    ended_at_ms: Option<i64>,
    epoch: i32,
    causes: Vec<Cause>,
    omitted_cause_count: i32,
}

impl Rebalance {
    fn add(&mut self, cause: Cause) {
        // Members that come and go in numbers must not hide the one that has kept the others waiting.
        let is_routine = |cause: &Cause| {
            matches!(
                cause.reason,
                RebalanceReason::Joined | RebalanceReason::Left
            )
        };

        if self.causes.len() == CAUSES_MAX {
            self.omitted_cause_count = self.omitted_cause_count.saturating_add(1);
            match self.causes.iter().rposition(is_routine) {
                Some(index @ 1..) if !is_routine(&cause) => {
                    self.causes.remove(index);
                }
                _ => return,
            }
        }

        self.causes.push(cause);
    }
}

/// The latest rebalances of a group, oldest first. Clones share their memory.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RebalanceHistory(Option<Arc<Vec<Arc<Rebalance>>>>);

impl RebalanceHistory {
    pub(crate) const EMPTY: Self = Self(None);

    fn rebalances(&self) -> &[Arc<Rebalance>] {
        self.0.as_deref().map_or(&[], Vec::as_slice)
    }

    fn latest_mut(&mut self) -> Option<&mut Rebalance> {
        Arc::make_mut(self.0.as_mut()?)
            .last_mut()
            .map(Arc::make_mut)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Adds a rebalance that leads to this generation id or group epoch, and forgets the oldest one if there are too
    /// many.
    pub(crate) fn start(
        &mut self,
        epoch: i32,
        now_ms: i64,
        causes: impl IntoIterator<Item = Cause>,
    ) {
        let mut rebalance = Rebalance {
            started_at_ms: now_ms,
            ended_at_ms: None,
            epoch,
            causes: Vec::new(),
            omitted_cause_count: 0,
        };
        for cause in causes {
            rebalance.add(cause);
        }
        rebalance.causes.shrink_to_fit();

        let rebalances = Arc::make_mut(self.0.get_or_insert_default());
        if rebalances.len() == REBALANCES_MAX {
            rebalances.remove(0);
        }
        rebalances.push(Arc::new(rebalance));
    }

    /// Forgets all rebalances, to free their memory.
    pub(crate) fn clear(&mut self) {
        self.0 = None;
    }

    /// An estimate of the memory of the history, in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let Some(rebalances) = &self.0 else { return 0 };
        let causes = rebalances.iter().flat_map(|rebalance| &rebalance.causes);
        shared_bytes::<Vec<Arc<Rebalance>>>()
            + block_bytes(rebalances.capacity() * size_of::<Arc<Rebalance>>())
            + rebalances.len() * shared_bytes::<Rebalance>()
            + causes.map(Cause::memory_bytes).sum::<usize>()
    }

    /// Adds what has happened during the latest rebalance.
    pub(crate) fn add(&mut self, cause: Cause) {
        if let Some(latest) = self.latest_mut() {
            latest.add(cause);
        }
    }

    /// Notes that the latest rebalance is over.
    pub(crate) fn end(&mut self, now_ms: i64) {
        if let Some(latest) = self.latest_mut() {
            latest.ended_at_ms.get_or_insert(now_ms);
        }
    }

    /// What has started the latest rebalance, and when, in milliseconds since 1970.
    #[must_use]
    pub fn latest(&self) -> Option<(&'static str, i64)> {
        let latest = self.rebalances().last()?;
        Some((
            latest.causes.first()?.reason.summary(),
            latest.started_at_ms,
        ))
    }

    /// The rebalances that have begun at `since_ms` or later, newest first.
    #[must_use]
    pub fn describe(&self, since_ms: i64) -> Vec<DescribedRebalance> {
        let recent = self
            .rebalances()
            .iter()
            .rev()
            .filter(|it| it.started_at_ms >= since_ms);
        let described = recent.map(|it| DescribedRebalance {
            started_at_ms: it.started_at_ms,
            // The wall clock may have been set back.
            duration_ms: it
                .ended_at_ms
                .map_or(-1, |at_ms| at_ms.saturating_sub(it.started_at_ms).max(0)),
            epoch: it.epoch,
            omitted_cause_count: it.omitted_cause_count,
            causes: it.causes.iter().map(Cause::describe).collect(),
        });
        described.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_rebalances_are_kept() {
        let mut history = RebalanceHistory::EMPTY;
        for epoch in 1..=100 {
            history.start(epoch, epoch.into(), [Cause::new(RebalanceReason::Joined)]);
        }

        let epochs = |since_ms| {
            history
                .describe(since_ms)
                .iter()
                .map(|it| it.epoch)
                .collect::<Vec<_>>()
        };

        assert_eq!(epochs(0), (69..=100).rev().collect::<Vec<_>>());
        assert_eq!(epochs(99), [100, 99]);
    }

    #[test]
    fn many_joins_do_not_hide_a_missed_timeout() {
        let mut history = RebalanceHistory::EMPTY;
        history.start(1, 0, vec![Cause::new(RebalanceReason::Joined); 20]);
        history.add(Cause::new(RebalanceReason::MissedJoin));

        let rebalance = history.describe(0).remove(0);
        assert_eq!(
            (rebalance.causes.len(), rebalance.omitted_cause_count),
            (CAUSES_MAX, 13)
        );
        assert_eq!(
            rebalance.causes[CAUSES_MAX - 1].reason,
            RebalanceReason::MissedJoin.code()
        );
    }

    #[test]
    fn long_texts_of_clients_are_cut_between_characters() {
        let long = "ü".repeat(10_000);
        let cause = Cause::new(RebalanceReason::Left).by_member(&long, None, &long, "/::1");
        let cause = cause
            .with_client_reason(Some(&long))
            .with_topics([&long; 100])
            .describe();

        let cut = "ü".repeat(127);
        assert_eq!(
            (&cause.client_id, cause.client_reason.as_ref()),
            (&cut, Some(&cut))
        );
        assert_eq!(cause.topic_names, vec![cut; TOPICS_MAX]);
    }
}
