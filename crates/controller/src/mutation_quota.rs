//! Limits how many partitions a client creates and deletes (KIP-599).

use std::time::Duration;

use dohle_metadata::Image;
use dohle_protocol::ErrorCode;
use dohle_quotas::{Ledger, Quota, QuotaKind, throttle_time_ms};

use crate::decision::{ApiError, Requester};

/// The quota of one request.
pub(crate) struct MutationQuota<'a> {
    ledger: &'a mut Ledger,
    /// The limit of the client. `None` for nodes, and for clients without a limit.
    quota: Option<Quota>,
    may_refuse: bool,
    now: Duration,
    delay: Duration,
}

impl<'a> MutationQuota<'a> {
    pub(crate) fn new(
        ledger: &'a mut Ledger,
        image: &Image,
        requester: &Requester,
        now: Duration,
    ) -> Self {
        let (quota, may_refuse) = match requester {
            Requester::ThisProcess | Requester::Node => (None, false),
            Requester::Client { client, .. } => {
                let user = client.principal.name();
                let client_id = client.client_id.as_deref();
                let quota = image.accounts().quota_table().of_client(
                    QuotaKind::ControllerMutation,
                    user,
                    client_id,
                );
                (quota, client.knows_quota_errors)
            }
        };

        Self {
            ledger,
            quota,
            may_refuse,
            now,
            delay: Duration::ZERO,
        }
    }

    /// Counts the partitions of one topic. A topic of any size passes as long as the client has no debt.
    ///
    /// # Errors
    /// THROTTLING_QUOTA_EXCEEDED if the client has a debt and knows this error. Other clients only get the delay.
    pub(crate) fn take(&mut self, partitions: usize) -> Result<(), ApiError> {
        let Some(quota) = &self.quota else {
            return Ok(());
        };

        if !self.may_refuse {
            self.delay = self.ledger.charge(quota, partitions as f64, self.now);
        } else if let Err(delay) = self.ledger.admit(quota, 0.0, self.now) {
            self.delay = delay;
            return Err(ApiError::new(
                ErrorCode::ThrottlingQuotaExceeded,
                "The throttling quota has been exceeded.",
            ));
        } else {
            self.ledger.count(quota, partitions as f64, self.now);
        }

        Ok(())
    }

    /// How long the client has to wait after this request.
    pub(crate) fn throttle_time_ms(&self) -> i32 {
        throttle_time_ms(self.delay)
    }
}
