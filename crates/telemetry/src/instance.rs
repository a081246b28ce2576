//! The rules for the requests of a client instance: how often it may ask and push, and what a push must look like.

use std::time::Duration;

use dohle_model::Uuid;
use dohle_protocol::ErrorCode;
use dohle_protocol::compression::Compression;
use dohle_protocol::messages::PushTelemetryRequest;
use tokio::time::Instant;

use crate::subscriptions::ClientSubscription;

/// Java's client measures its interval in whole milliseconds of a wall clock, so a punctual request can be slightly
/// early.
const TOLERANCE: Duration = Duration::from_millis(10);

/// The last request that has come in time.
#[derive(Clone, Copy, Debug)]
enum LastRequest {
    GetSubscription(Instant),
    Push(Instant),
}

/// What a broker remembers of a client instance for as long as its subscription stays the same.
#[derive(Debug)]
pub(crate) struct Instance {
    id: Uuid,
    subscription_id: i32,
    interval: Duration,
    last_request: Option<LastRequest>,
    /// Whether the last push had an error after which clients ask for their subscription at once.
    needs_subscription: bool,
    has_terminated: bool,
}

impl Instance {
    pub(crate) fn new(id: Uuid, subscription: &ClientSubscription) -> Self {
        Self {
            id,
            subscription_id: subscription.id,
            interval: subscription.interval().saturating_sub(TOLERANCE),
            last_request: None,
            needs_subscription: false,
            has_terminated: false,
        }
    }

    pub(crate) fn is(&self, id: Uuid, subscription: &ClientSubscription) -> bool {
        (self.id, self.subscription_id) == (id, subscription.id)
    }

    /// Notes a request for the subscription, unless it comes too early.
    pub(crate) fn admit_get(&mut self, now: Instant) -> Result<(), ErrorCode> {
        let is_due = match self.last_request {
            Some(LastRequest::GetSubscription(last) | LastRequest::Push(last)) => {
                now >= last + self.interval
            }
            None => true,
        };

        if !is_due && !self.needs_subscription {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }

        self.last_request = Some(LastRequest::GetSubscription(now));
        self.needs_subscription = false;
        Ok(())
    }

    /// Notes a push, and returns its codec. The checks have Kafka's order.
    pub(crate) fn admit_push(
        &mut self,
        request: &PushTelemetryRequest,
        size_bytes_max: usize,
        now: Instant,
    ) -> Result<Compression, ErrorCode> {
        self.needs_subscription = false;

        if self.has_terminated {
            return Err(ErrorCode::InvalidRequest);
        }

        // Clients shorten the interval before their first push at random, so only later ones can be early.
        let is_early = matches!(self.last_request, Some(LastRequest::Push(last)) if now < last + self.interval);
        if is_early && !request.terminating {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }

        self.last_request = Some(LastRequest::Push(now));

        let compression = if request.subscription_id == self.subscription_id {
            Compression::from_code(request.compression_type.into())
                .ok_or(ErrorCode::UnsupportedCompressionType)
        } else {
            Err(ErrorCode::UnknownSubscriptionId)
        };

        self.needs_subscription = compression.is_err();

        if compression.is_ok() && request.metrics.len() > size_bytes_max {
            return Err(ErrorCode::TelemetryTooLarge);
        }

        // After a refusal, the client may send its last push again (KAFKA-20898).
        self.has_terminated = request.terminating && compression.is_ok();
        compression
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    const THROTTLED: ErrorCode = ErrorCode::ThrottlingQuotaExceeded;

    /// An instance with an interval of a second that has got its subscription at 0 ms.
    struct Timeline(Instance, Instant);

    impl Timeline {
        fn new() -> Self {
            let subscription = ClientSubscription {
                id: 5,
                prefixes: Vec::new(),
                interval_ms: 1000,
            };
            let mut timeline = Self(Instance::new(Uuid([7; 16]), &subscription), Instant::now());
            timeline.get(0).unwrap();

            timeline
        }

        fn get(&mut self, ms: u64) -> Result<(), ErrorCode> {
            self.0.admit_get(self.1 + Duration::from_millis(ms))
        }

        fn push(
            &mut self,
            ms: u64,
            change: fn(&mut PushTelemetryRequest),
        ) -> Result<(), ErrorCode> {
            let mut request = PushTelemetryRequest {
                subscription_id: 5,
                ..Default::default()
            };
            change(&mut request);

            self.0
                .admit_push(&request, 3, self.1 + Duration::from_millis(ms))
                .map(drop)
        }
    }

    #[test]
    fn only_the_first_push_may_come_before_the_interval_has_passed() {
        let mut timeline = Timeline::new();
        assert_eq!(timeline.get(1), Err(THROTTLED));
        assert_eq!(timeline.push(500, |_| ()), Ok(()));
        assert_eq!(timeline.push(1489, |_| ()), Err(THROTTLED));
        assert_eq!(timeline.get(1489), Err(THROTTLED));
        assert_eq!(timeline.push(1490, |_| ()), Ok(()));
        assert_eq!(timeline.get(2500), Ok(()));
        assert_eq!(timeline.push(2500, |_| ()), Ok(()));
    }

    #[test]
    fn terminating_push_is_never_early_and_is_the_last() {
        let mut timeline = Timeline::new();
        timeline.push(0, |_| ()).unwrap();
        assert_eq!(
            timeline.push(1, |request| request.terminating = true),
            Ok(())
        );
        assert_eq!(timeline.push(5000, |_| ()), Err(ErrorCode::InvalidRequest));
        assert_eq!(
            timeline.push(9000, |request| request.terminating = true),
            Err(ErrorCode::InvalidRequest)
        );
    }

    #[test]
    fn refused_terminating_push_may_be_repeated() {
        let mut timeline = Timeline::new();
        let stale = timeline.push(1, |request| {
            (request.terminating, request.subscription_id) = (true, 6)
        });
        assert_eq!(stale, Err(ErrorCode::UnknownSubscriptionId));
        assert_eq!(
            timeline.push(2, |request| request.terminating = true),
            Ok(())
        );
    }

    #[test]
    fn client_may_ask_once_after_a_stale_id_or_an_unknown_codec() {
        let mut timeline = Timeline::new();
        assert_eq!(
            timeline.push(1, |request| request.subscription_id = 6),
            Err(ErrorCode::UnknownSubscriptionId)
        );
        assert_eq!((timeline.get(2), timeline.get(3)), (Ok(()), Err(THROTTLED)));

        let refusal = timeline.push(4, |request| request.compression_type = 5);
        assert_eq!(refusal, Err(ErrorCode::UnsupportedCompressionType));
        assert_eq!(
            (timeline.get(5), timeline.push(6, |_| ())),
            (Ok(()), Ok(()))
        );
    }

    #[test]
    fn push_above_the_limit_is_too_large() {
        let mut timeline = Timeline::new();
        assert_eq!(
            timeline.push(0, |request| request.metrics = Bytes::from("abc")),
            Ok(())
        );

        let refusal = timeline.push(1000, |request| request.metrics = Bytes::from("abcd"));
        assert_eq!(
            (refusal, timeline.get(1001)),
            (Err(ErrorCode::TelemetryTooLarge), Err(THROTTLED))
        );
    }
}
