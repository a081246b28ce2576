//! Logs connections that misbehave or fail: one line each, up to a rate that any disk can sustain.
//!
//! The rate of bad requests is up to the peers. So each kind of line has its own allowance, and the next line of the
//! same kind reports how many were held back.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::response::CloseReason;

/// The number of lines of one kind that may be logged at once.
const BURST: u32 = 20;
/// After a burst, one line of a kind is allowed per interval.
const INTERVAL: Duration = Duration::from_secs(1);

/// The rate-limited log lines of one server about its connections.
#[derive(Debug, Default)]
pub(crate) struct ConnectionLog {
    misbehaved: LogRateLimiter,
    handshake: LogRateLimiter,
    idle: LogRateLimiter,
    not_reading: LogRateLimiter,
    unanswered: LogRateLimiter,
    failed: LogRateLimiter,
    refused: LogRateLimiter,
    waiting: LogRateLimiter,
    ended: LogRateLimiter,
    accept: LogRateLimiter,
}

impl ConnectionLog {
    /// Logs that a connection was closed by either side.
    pub(crate) fn closed(&self, listener: &str, peer: SocketAddr, reason: &CloseReason) {
        match reason {
            CloseReason::Malformed(_) | CloseReason::UnsupportedVersion(_) | CloseReason::InvalidFrameSize { .. } => {
                self.misbehaved.line(|held_back| {
                    tracing::warn!(listener, %peer, %reason, held_back, "closed a connection");
                });
            }
            CloseReason::HandshakeFailed(_) | CloseReason::NotAuthenticated(_) => self.handshake.line(|held_back| {
                tracing::info!(listener, %peer, %reason, held_back, "closed a connection");
            }),
            CloseReason::IdleInRequest { .. } | CloseReason::Sluggish { .. } => self.idle.line(|held_back| {
                tracing::warn!(listener, %peer, %reason, held_back, "closed a connection");
            }),
            CloseReason::IdleInResponse { .. } | CloseReason::NotReading { .. } => self.not_reading.line(|held_back| {
                tracing::warn!(listener, %peer, %reason, held_back, "closed a connection");
            }),
            CloseReason::UnansweredFailure => self.unanswered.line(|held_back| {
                tracing::info!(listener, %peer, %reason, held_back, "closed a connection");
            }),
            CloseReason::RegionFailed(_) | CloseReason::ResponseTooLarge { .. } => self.failed.line(|held_back| {
                tracing::error!(listener, %peer, %reason, held_back, "closed a connection");
            }),
            CloseReason::PeerClosed
            | CloseReason::LoginFailed(_)
            | CloseReason::Idle
            | CloseReason::ShuttingDown
            | CloseReason::Failed(_) => tracing::debug!(listener, %peer, %reason, "closed a connection"),
        }
    }

    /// Logs that the task of a connection has panicked.
    pub(crate) fn panicked(&self, listener: &str, peer: IpAddr) {
        self.failed.line(|held_back| {
            tracing::error!(listener, %peer, held_back, "closed a connection: panic while serving a request");
        });
    }

    /// Logs that a connection was rejected because its address already has too many.
    pub(crate) fn refused(&self, listener: &str, peer: IpAddr, address_max: usize) {
        self.refused.line(|held_back| {
            tracing::info!(listener, %peer, address_max, held_back, "rejected a connection: too many from its address");
        });
    }

    /// Logs a connection that exceeds the quota of its address.
    pub(crate) fn throttled(&self, listener: &str, peer: IpAddr) {
        self.refused.line(|held_back| {
            tracing::info!(listener, %peer, held_back, "rejected a connection: its address exceeds connection_creation_rate");
        });
    }

    /// Logs that new connections wait because the maximum number is reached.
    pub(crate) fn waiting(&self, listener: &str) {
        self.waiting.line(|held_back| {
            tracing::warn!(listener, held_back, "connection limit reached: new connections wait");
        });
    }

    /// Logs that a connection of another listener was closed in favour of one of `listener`.
    pub(crate) fn ended_quietest(&self, listener: &str, connections_max: usize) {
        self.ended.line(|held_back| {
            tracing::warn!(
                listener,
                connections_max,
                held_back,
                "connection limit exceeded: closed an idle connection of another listener"
            );
        });
    }

    /// Logs that accepting a connection failed, for example because the process is out of file descriptors.
    pub(crate) fn cannot_accept(&self, listener: &str, error: &io::Error) {
        self.accept.line(|held_back| {
            tracing::warn!(listener, %error, held_back, "cannot accept connections; retrying");
        });
    }
}

/// Limits how often a line of one kind is written.
#[derive(Debug, Default)]
struct LogRateLimiter(Mutex<LogBudget>);

#[derive(Debug, Default)]
struct LogBudget {
    /// The number of lines written that elapsed time has not yet compensated for.
    owed: u32,
    /// The time up to which elapsed intervals have been counted.
    counted: Option<Instant>,
    held_back: u64,
}

impl LogRateLimiter {
    /// Writes the line, unless too many were written recently. `write` gets the number of lines held back since the
    /// last one, or `None` if there are none.
    fn line(&self, write: impl FnOnce(Option<u64>)) {
        let held_back = self.0.lock().take(Instant::now());
        if let Some(held_back) = held_back {
            write((held_back > 0).then_some(held_back));
        }
    }
}

impl LogBudget {
    /// Returns whether a line may be written at `now`, and if so, how many were held back before it.
    fn take(&mut self, now: Instant) -> Option<u64> {
        let counted = *self.counted.get_or_insert(now);
        let passed = now.saturating_duration_since(counted).as_nanos() / INTERVAL.as_nanos();
        let passed = u32::try_from(passed).unwrap_or(u32::MAX).min(self.owed);
        self.owed -= passed;
        self.counted = Some(if self.owed == 0 { now } else { counted + INTERVAL * passed });
        if self.owed == BURST {
            self.held_back += 1;
            return None;
        }
        self.owed += 1;
        Some(std::mem::take(&mut self.held_back))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_limited_to_a_burst_and_then_one_per_interval() {
        let start = Instant::now();
        let mut allowance = LogBudget::default();
        for _ in 0..BURST {
            assert_eq!(allowance.take(start), Some(0));
        }
        for _ in 0..1000 {
            assert_eq!(allowance.take(start), None);
        }
        assert_eq!(allowance.take(start + INTERVAL / 2), None);
        assert_eq!(allowance.take(start + INTERVAL), Some(1001), "held-back lines are counted");
        assert_eq!(allowance.take(start + INTERVAL), None);
        assert_eq!(allowance.take(start + INTERVAL * 5 / 2), Some(1));
        assert_eq!(allowance.take(start + INTERVAL * 3), Some(0), "fractions of an interval are not lost");
        let later = start + INTERVAL * 1000;
        for _ in 0..BURST {
            assert_eq!(allowance.take(later), Some(0), "a quiet period allows one burst, no more");
        }
        assert_eq!(allowance.take(later), None);
    }
}
