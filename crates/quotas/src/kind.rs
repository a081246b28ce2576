//! The kinds of quotas, and the terms on which each is enforced.

use std::time::Duration;

/// The types of the entities that have quotas, as in requests and records.
pub mod entity_type {
    /// The name of a principal, without its kind.
    pub const USER: &str = "user";
    /// The name that a client has chosen for itself.
    pub const CLIENT_ID: &str = "client-id";
    /// An address or a host name. It is never combined with the other types.
    pub const IP: &str = "ip";
}

/// Clients give up on a muted connection after about this time. They send their records again on a new one, and would
/// pile up a debt that locks them out for hours.
const BYTES_DEBT_MAX: Duration = Duration::from_secs(60);

/// The longest delay that a response can express.
const DELAY_MAX: Duration = Duration::from_millis(i32::MAX as u64);

/// The resource that a quota limits. Each limit is an amount per second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuotaKind {
    /// Bytes of produce requests.
    Produce,
    /// Bytes of fetch responses.
    Fetch,
    /// Hundredths of a second of work on requests, so that a limit of 100 is one thread.
    Request,
    /// Partitions that are created or deleted.
    ControllerMutation,
    /// New connections. Only addresses have this kind, and they have no other.
    Connection,
}

impl QuotaKind {
    pub(crate) const ALL: [Self; 5] = [
        Self::Produce,
        Self::Fetch,
        Self::Request,
        Self::ControllerMutation,
        Self::Connection,
    ];

    /// The name of the property with the limit.
    #[must_use]
    pub fn key(self) -> &'static str {
        match self {
            Self::Produce => "producer_byte_rate",
            Self::Fetch => "consumer_byte_rate",
            Self::Request => "request_percentage",
            Self::ControllerMutation => "controller_mutation_rate",
            Self::Connection => "connection_creation_rate",
        }
    }

    /// The kind with this property, if there is one.
    #[must_use]
    pub fn from_key(key: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.key() == key)
    }

    /// The terms on which this kind is enforced. Bursts and delays are Kafka's. Its rates span all samples but the
    /// current one; its bucket of mutations holds all.
    pub(crate) fn terms(self, QuotaWindow { samples, sample }: QuotaWindow) -> Enforcement {
        let burst = sample.saturating_mul((samples - 1).max(1));

        match self {
            Self::Produce | Self::Fetch => Enforcement {
                burst,
                debt_max: BYTES_DEBT_MAX.max(burst),
                delay_max: DELAY_MAX,
            },
            Self::Request | Self::Connection => Enforcement {
                burst,
                debt_max: burst,
                delay_max: sample.min(DELAY_MAX),
            },
            Self::ControllerMutation => Enforcement {
                burst: sample.saturating_mul(samples),
                debt_max: DELAY_MAX,
                delay_max: DELAY_MAX,
            },
        }
    }
}

/// The time over which a client may spread its use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuotaWindow {
    samples: u32,
    sample: Duration,
}

impl QuotaWindow {
    /// Creates a window from `quota.window.num` and `quota.window.size.seconds`, or those of the controller. Values
    /// below 1 count as 1.
    #[must_use]
    pub fn new(samples: i32, sample_seconds: i32) -> Self {
        let positive = |value: i32| value.max(1).unsigned_abs();
        Self {
            samples: positive(samples),
            sample: Duration::from_secs(positive(sample_seconds).into()),
        }
    }
}

/// How a kind of quota is enforced.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Enforcement {
    /// A client that has rested may use this much of its limit at once.
    pub(crate) burst: Duration,
    /// Use beyond the burst is remembered for at most this time.
    pub(crate) debt_max: Duration,
    /// The longest single delay.
    pub(crate) delay_max: Duration,
}
