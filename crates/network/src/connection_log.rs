//! Logs connections that misbehave or fail: one line each, up to a rate that any disk can sustain.
//!
//! The rate of bad requests is up to the peers. So each kind of line has its own allowance, and the next line of the
//! same kind reports how many were held back.

use std::io;
use std::net::{IpAddr, SocketAddr};

use dohle_seams::LogRateLimiter;

use crate::response::CloseReason;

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
            CloseReason::Malformed(_)
            | CloseReason::UnsupportedVersion(_)
            | CloseReason::InvalidFrameSize { .. } => {
                self.misbehaved.line(|held_back| {
                    tracing::warn!(listener, %peer, %reason, held_back, "closed a connection");
                });
            }
            CloseReason::HandshakeFailed(_) | CloseReason::NotAuthenticated(_) => {
                self.handshake.line(|held_back| {
                    tracing::info!(listener, %peer, %reason, held_back, "closed a connection");
                })
            }
            CloseReason::IdleInRequest { .. } | CloseReason::Sluggish { .. } => {
                self.idle.line(|held_back| {
                    tracing::warn!(listener, %peer, %reason, held_back, "closed a connection");
                })
            }
            CloseReason::IdleInResponse { .. } | CloseReason::NotReading { .. } => {
                self.not_reading.line(|held_back| {
                    tracing::warn!(listener, %peer, %reason, held_back, "closed a connection");
                })
            }
            CloseReason::UnansweredFailure => self.unanswered.line(|held_back| {
                tracing::info!(listener, %peer, %reason, held_back, "closed a connection");
            }),
            CloseReason::RegionFailed(_) | CloseReason::ResponseTooLarge { .. } => {
                self.failed.line(|held_back| {
                    tracing::error!(listener, %peer, %reason, held_back, "closed a connection");
                })
            }
            CloseReason::PeerClosed
            | CloseReason::LoginFailed(_)
            | CloseReason::Idle
            | CloseReason::ShuttingDown
            | CloseReason::Failed(_) => {
                tracing::debug!(listener, %peer, %reason, "closed a connection")
            }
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
            tracing::warn!(
                listener,
                held_back,
                "connection limit reached: new connections wait"
            );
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
