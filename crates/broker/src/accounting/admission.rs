//! The memory of requests from their decoding to their response, on a broker whose memory is limited.
//!
//! A partition takes a few bytes in a frame, but hundreds once it is decoded, and while its request waits for
//! followers, a disk or the controller. So requests with many elements share a budget. Only decoding reveals their
//! number: a request that does not fit is dropped before it has any effect, waits in line as a frame, and is decoded
//! again.
//!
//! Producers, the members of groups and all others have a budget each. Otherwise, producers that wait for a stalled
//! follower would keep members from committing until their sessions expire, and a follower that runs Apache Kafka from
//! catching up.

use std::sync::Arc;

use dohle_network::{Connection, Outcome, RESPONSE_MEMORY_WAIT};
use dohle_protocol::ApiKey;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The number of bytes of a request that count as one element, because its strings are copied.
const ELEMENT_BYTES: usize = 256;
/// The number of elements that one resource of DescribeConfigs counts as: its response has dozens of settings.
const CONFIG_RESOURCE_ELEMENTS: usize = 16;
/// The most elements that a request may have without ever waiting. Such requests take no more memory than their
/// connection.
const EXEMPT_ELEMENTS_MAX: usize = 128;
/// A request with more than this part of a budget is large. It also waits while there is no memory for its response. Of
/// the APIs with a budget of their own, only large requests wait: each worker handles one of the others at a time.
const LARGE_DIVISOR: usize = 8;

/// The elements that the requests in progress of each kind of client may have together.
#[derive(Debug)]
pub(crate) struct ElementBudget {
    producers: Arc<Semaphore>,
    members: Arc<Semaphore>,
    others: Arc<Semaphore>,
    elements: u32,
}

impl ElementBudget {
    pub(crate) fn new(elements: usize) -> Self {
        let elements = u32::try_from(elements.min(Semaphore::MAX_PERMITS)).unwrap_or(u32::MAX);
        let permits = || Arc::new(Semaphore::new(elements as usize));
        Self {
            producers: permits(),
            members: permits(),
            others: permits(),
            elements,
        }
    }

    fn permits(&self, key: ApiKey) -> Arc<Semaphore> {
        Arc::clone(match key {
            ApiKey::Produce => &self.producers,
            ApiKey::JoinGroup
            | ApiKey::SyncGroup
            | ApiKey::ConsumerGroupHeartbeat
            | ApiKey::ShareGroupHeartbeat
            | ApiKey::StreamsGroupHeartbeat
            | ApiKey::OffsetCommit
            | ApiKey::TxnOffsetCommit
            | ApiKey::OffsetFetch
            | ApiKey::ShareAcknowledge => &self.members,
            _ => &self.others,
        })
    }

    /// The number of elements in one whole budget, and so in the largest request.
    pub(crate) fn elements(&self) -> usize {
        self.elements as usize
    }
}

/// The part of one request in the budget.
pub(crate) struct Admission<'a> {
    budget: &'a ElementBudget,
    connection: &'a Connection,
    key: ApiKey,
    body_bytes: usize,
    /// The reservation. `None` while the request has reserved nothing.
    permit: Mutex<Option<OwnedSemaphorePermit>>,
}

/// The budget has no room for a request now. The request has had no effect, and is handled again after
/// [`Admission::wait`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MustWait {
    elements: u32,
}

impl<'a> Admission<'a> {
    pub(crate) fn new(
        budget: &'a ElementBudget,
        connection: &'a Connection,
        key: ApiKey,
        body_bytes: usize,
    ) -> Self {
        Self {
            budget,
            connection,
            key,
            body_bytes,
            permit: Mutex::new(None),
        }
    }

    /// Reserves the memory of a request that was decoded with this number of elements in its arrays.
    ///
    /// # Errors
    /// If there is no room now. The handler must then return at once.
    pub(crate) fn admit(&self, elements: usize) -> Result<(), MustWait> {
        // Records stay in their frame, which has its own reservation.
        let copied_bytes = if self.key == ApiKey::Produce {
            0
        } else {
            self.body_bytes
        };

        let weight = if self.key == ApiKey::DescribeConfigs {
            CONFIG_RESOURCE_ELEMENTS
        } else {
            1
        };
        let elements = elements * weight + copied_bytes / ELEMENT_BYTES;
        let exempt_max = if has_own_budget(self.key) {
            self.budget.elements() / LARGE_DIVISOR
        } else {
            EXEMPT_ELEMENTS_MAX
        };

        if elements <= exempt_max {
            return Ok(());
        }

        let mut permit = self.permit.lock();
        if permit.is_some() {
            return Ok(());
        }

        let elements = u32::try_from(elements)
            .unwrap_or(u32::MAX)
            .min(self.budget.elements);
        let acquired = self
            .budget
            .permits(self.key)
            .try_acquire_many_owned(elements)
            .ok();
        if acquired.is_none() || self.lacks_response_memory(elements) {
            return Err(MustWait { elements });
        }

        *permit = acquired;
        Ok(())
    }

    /// Waits in line until the request is admitted.
    pub(crate) async fn wait(&self, MustWait { elements }: MustWait) {
        loop {
            // The request does not wait for this in line, where it would hold up smaller requests.
            while self.lacks_response_memory(elements) {
                tokio::time::sleep(RESPONSE_MEMORY_WAIT).await;
            }

            let permit = self
                .budget
                .permits(self.key)
                .acquire_many_owned(elements)
                .await
                .expect("never closed");

            if !self.lacks_response_memory(elements) {
                *self.permit.lock() = Some(permit);
                return;
            }
        }
    }

    fn lacks_response_memory(&self, elements: u32) -> bool {
        elements as usize > self.budget.elements() / LARGE_DIVISOR
            && self.connection.lacks_response_memory()
    }

    /// Keeps the reservation until the response is ready.
    pub(crate) fn keep_until_answered(self, outcome: Outcome) -> Outcome {
        match self.permit.into_inner() {
            Some(permit) if !has_own_budget(self.key) => outcome.map_later(|later| {
                Box::pin(async move {
                    let _permit = permit;
                    later.await
                })
            }),
            _ => outcome,
        }
    }
}

/// Whether another budget counts these requests while they wait. They wait for other clients, who must not be in line
/// after them.
fn has_own_budget(key: ApiKey) -> bool {
    matches!(
        key,
        ApiKey::Fetch | ApiKey::ShareFetch | ApiKey::JoinGroup | ApiKey::SyncGroup
    )
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::sync::LazyLock;

    use futures_util::FutureExt;

    use super::*;

    static CONNECTION: LazyLock<Connection> = LazyLock::new(|| {
        let address = "127.0.0.1:9092".parse().unwrap();
        Connection::new(1, "PLAINTEXT".into(), address, address)
    });

    fn waiting(budget: &ElementBudget, key: ApiKey, elements: usize) -> Outcome {
        let admission = Admission::new(budget, &CONNECTION, key, 0);
        admission.admit(elements).unwrap();
        admission.keep_until_answered(Outcome::Later(Box::pin(pending())))
    }

    #[test]
    fn request_waits_until_earlier_ones_are_answered_and_small_ones_pass() {
        let budget = ElementBudget::new(16_000);
        let first = waiting(&budget, ApiKey::DeleteRecords, 15_900);
        let second = Admission::new(&budget, &CONNECTION, ApiKey::ListOffsets, 0);
        let must_wait = second.admit(129).unwrap_err();
        let mut line = Box::pin(second.wait(must_wait));
        assert!(line.as_mut().now_or_never().is_none());

        assert!(
            Admission::new(&budget, &CONNECTION, ApiKey::Metadata, 0)
                .admit(128)
                .is_ok()
        );
        assert!(
            Admission::new(&budget, &CONNECTION, ApiKey::DescribeConfigs, 0)
                .admit(9)
                .is_err(),
            "their settings count"
        );
        assert!(
            Admission::new(&budget, &CONNECTION, ApiKey::Fetch, 0)
                .admit(2000)
                .is_ok()
        );
        assert!(
            Admission::new(&budget, &CONNECTION, ApiKey::Fetch, 0)
                .admit(2001)
                .is_err()
        );
        assert!(
            Admission::new(&budget, &CONNECTION, ApiKey::CreateTopics, 1 << 20)
                .admit(1)
                .is_err(),
            "strings count"
        );

        drop(first);
        assert!(line.now_or_never().is_some());
        assert_eq!(second.admit(129), Ok(()));
    }

    #[test]
    fn producers_members_and_others_wait_only_for_their_own_kind() {
        let budget = ElementBudget::new(16_000);
        let keys = [
            ApiKey::Produce,
            ApiKey::ConsumerGroupHeartbeat,
            ApiKey::ListOffsets,
        ];
        let _first = keys.map(|key| waiting(&budget, key, 16_000));

        assert!(keys.iter().all(|key| {
            Admission::new(&budget, &CONNECTION, *key, 0)
                .admit(129)
                .is_err()
        }));
        assert!(
            Admission::new(&budget, &CONNECTION, ApiKey::Produce, 1 << 20)
                .admit(128)
                .is_ok(),
            "records do not count"
        );
    }

    #[test]
    fn members_that_wait_for_each_other_hold_nothing() {
        let budget = ElementBudget::new(16_000);
        let _joining = waiting(&budget, ApiKey::JoinGroup, 16_000);
        assert!(
            Admission::new(&budget, &CONNECTION, ApiKey::SyncGroup, 64 << 20)
                .admit(16_000)
                .is_ok()
        );
    }
}
