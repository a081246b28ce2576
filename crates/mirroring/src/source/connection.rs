//! A connection to a broker of the source.
//!
//! Requests fail when the broker falls silent, and not after a fixed time. A large fetch over a slow link would miss
//! such a deadline at every attempt.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use dohle_network::{Call, CallError, Client};
use dohle_protocol::messages::ApiVersionsResponse;
use dohle_protocol::{Message, Reader, Request, VersionRange};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until, timeout};

use super::error::SourceError;
use super::security::Protection;

/// Longer throttle times are cut to this.
const THROTTLE_MAX: Duration = Duration::from_secs(60);
/// The end of a response that keeps trickling in. By then, 32 MiB arrive at 2 KB/s.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(5 * 3600);
/// How often a waiting request looks whether bytes have arrived.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct ConnectionOptions {
    pub(super) address: String,
    pub(super) protection: Arc<dyn Protection>,
    pub(super) silence_max: Duration,
    pub(super) elements_max: usize,
}

#[derive(Debug)]
struct Pace {
    throttled_until: Instant,
    /// While a response is due: how many bytes have arrived, and since when no more. This outlasts callers that give up
    /// early, which would otherwise keep a dead connection for ever.
    quiet: Option<(usize, Instant)>,
}

/// A connection to a broker of the source. Clones share it, and concurrent requests do not wait for each other's
/// responses before they are sent.
#[derive(Clone, Debug)]
pub struct SourceConnection {
    client: Client,
    options: Arc<ConnectionOptions>,
    pace: Arc<Mutex<Pace>>,
}

impl SourceConnection {
    pub(super) fn new(client: Client, options: ConnectionOptions) -> Self {
        let pace = Pace {
            throttled_until: Instant::now(),
            quiet: None,
        };

        Self {
            client,
            options: Arc::new(options),
            pace: Arc::new(Mutex::new(pace)),
        }
    }

    pub(super) fn address(&self) -> &str {
        &self.options.address
    }

    /// The broker's response to ApiVersions.
    #[must_use]
    pub fn versions(&self) -> &ApiVersionsResponse {
        self.client.versions()
    }

    /// The highest version of a request that both sides have.
    ///
    /// # Errors
    /// [`SourceError::Unsupported`] if there is none.
    pub fn version_of<Q: Request>(&self) -> Result<i16, SourceError> {
        self.client
            .version_of::<Q>()
            .map_err(|error| self.error(&error))
    }

    /// Whether the connection is closed or has fallen silent.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.client.has_ended() || self.is_silent()
    }

    /// Sends a request in the highest common version, once the last throttle time has passed.
    ///
    /// # Errors
    /// If there is no response. Error codes within one are left to the caller.
    pub async fn request<Q: Request>(&self, request: &Q) -> Result<Q::Response, SourceError> {
        self.request_at_most(i16::MAX, request).await
    }

    /// Like [`Self::request`], in a version not above the given one.
    ///
    /// # Errors
    /// See [`Self::request`].
    pub async fn request_at_most<Q: Request>(
        &self,
        version: i16,
        request: &Q,
    ) -> Result<Q::Response, SourceError> {
        let own = VersionRange::new(Q::MIN_VERSION, version.min(Q::MAX_VERSION));
        let version = self
            .client
            .common_version(Q::KEY, own)
            .map_err(|error| self.error(&error))?;

        let body = self
            .call(Call::new(request, version))
            .await
            .map_err(|error| self.error(&error))?;
        let mut reader = Reader::new(&body).with_elements_max(self.options.elements_max);
        let mut response =
            Q::Response::decode(&mut reader, version).map_err(|error| self.error(&error.into()))?;

        if let Some(Ok(time_ms @ 1..)) = response
            .throttle_time_ms_mut()
            .map(|time_ms| u64::try_from(*time_ms))
        {
            self.pace.lock().throttled_until =
                Instant::now() + Duration::from_millis(time_ms).min(THROTTLE_MAX);
        }

        Ok(response)
    }

    async fn call(&self, call: Call) -> Result<bytes::Bytes, CallError> {
        let throttled_until = self.pace.lock().throttled_until;
        if throttled_until > Instant::now() {
            sleep_until(throttled_until).await;
        }

        let mut calling = pin!(self.client.call(call, Instant::now() + RESPONSE_TIME_MAX));
        while !self.is_silent() {
            self.note_progress();
            if let Ok(outcome) = timeout(WATCH_INTERVAL, &mut calling).await {
                self.pace.lock().quiet = None;
                return Ok(outcome?.body);
            }
        }

        Err(CallError::TimedOut)
    }

    fn note_progress(&self) {
        let mut pace = self.pace.lock();
        let received = self.client.received_bytes();
        if pace.quiet.is_none_or(|(bytes, _)| bytes != received) {
            pace.quiet = Some((received, Instant::now()));
        }
    }

    /// Whether a response is overdue. Throttle times do not count, because a broker does not read during them.
    fn is_silent(&self) -> bool {
        let Pace {
            throttled_until,
            quiet,
        } = *self.pace.lock();

        quiet.is_some_and(|(bytes, since)| {
            bytes == self.client.received_bytes()
                && since.max(throttled_until).elapsed() >= self.options.silence_max
        })
    }

    fn error(&self, error: &CallError) -> SourceError {
        SourceError::of_call(error, &self.options.address, &*self.options.protection)
    }
}
