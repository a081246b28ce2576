//! The properties of a consumer that concern reading.

use std::time::Duration;

use dohle_config::duration_ms;
use dohle_seams::WallClock;
use dohle_seams::live::LiveClock;

use super::Start;
use crate::properties::{Properties, PropertyError};

/// The shortest time for which a recommended follower is read. A recommendation must outlast the lookup that follows
/// it, or the partition would never be read.
const READ_REPLICA_AGE_MIN: Duration = Duration::from_secs(5);

/// The value of `auto.offset.reset`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reset {
    Earliest,
    Latest,
    /// This number of milliseconds before now.
    ByDuration(i64),
    None,
}

impl Reset {
    fn parse(text: &str) -> Result<Self, PropertyError> {
        let period_ms = text.strip_prefix("by_duration:").and_then(duration_ms);
        Ok(match (text, period_ms) {
            ("earliest", _) => Self::Earliest,
            ("latest", _) => Self::Latest,
            ("none", _) => Self::None,
            (_, Some(period_ms @ 0..)) => Self::ByDuration(period_ms),
            _ => {
                let reason = format!(
                    "Invalid value `{text}` for configuration auto.offset.reset. The value must be either 'earliest', 'latest', \
                     'none' or of the format 'by_duration:<PnDTnHnMn.nS.>'."
                );
                return Err(PropertyError::value("auto.offset.reset", text, &reason));
            }
        })
    }

    pub(super) fn start(self) -> Option<Start> {
        match self {
            Self::Earliest => Some(Start::Earliest),
            Self::Latest => Some(Start::Latest),
            Self::ByDuration(period_ms) => Some(Start::Since(LiveClock.now_ms() - period_ms)),
            Self::None => None,
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Settings {
    pub(super) max_wait_ms: i32,
    pub(super) min_bytes: i32,
    pub(super) max_bytes: i32,
    pub(super) partition_bytes: i32,
    pub(super) is_committed_only: bool,
    pub(super) checks_crcs: bool,
    pub(super) reset: Reset,
    pub(super) backoff: Duration,
    pub(super) backoff_max: Duration,
    pub(super) request_timeout_ms: i32,
    /// The value of `client.rack`, which may be empty.
    pub(super) rack: String,
    /// How long a follower is read before its leader is asked again.
    pub(super) read_replica_age: Duration,
}

impl Settings {
    pub(super) fn of(properties: &Properties) -> Result<Self, PropertyError> {
        let is_committed_only = match properties
            .get("isolation.level")
            .unwrap_or("read_uncommitted")
        {
            "read_committed" => true,
            "read_uncommitted" => false,
            other => {
                let reason = "String must be one of: read_committed, read_uncommitted";
                return Err(PropertyError::value("isolation.level", other, reason));
            }
        };

        Ok(Self {
            reset: Reset::parse(properties.get("auto.offset.reset").unwrap_or("latest"))?,
            max_wait_ms: properties.number_from("fetch.max.wait.ms", 0, 500)?,
            min_bytes: properties.number_from("fetch.min.bytes", 0, 1)?,
            max_bytes: properties.number_from("fetch.max.bytes", 0, 52_428_800)?,
            partition_bytes: properties.number_from("max.partition.fetch.bytes", 0, 1_048_576)?,
            is_committed_only,
            checks_crcs: properties.flag("check.crcs", true)?,
            backoff: properties.milliseconds("retry.backoff.ms", 100)?,
            backoff_max: properties.milliseconds("retry.backoff.max.ms", 1000)?,
            request_timeout_ms: properties.number("request.timeout.ms", 30_000)?,
            rack: properties.get("client.rack").unwrap_or_default().to_owned(),
            read_replica_age: properties
                .milliseconds("metadata.max.age.ms", 300_000)?
                .max(READ_REPLICA_AGE_MIN),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reset_by_duration_takes_a_period_in_the_past() {
        assert_eq!(
            Reset::parse("by_duration:PT1H"),
            Ok(Reset::ByDuration(3_600_000))
        );

        for wrong in ["by_duration", "by_duration:1h", "by_duration:PT-1H", "PT1H"] {
            assert!(Reset::parse(wrong).is_err(), "{wrong}");
        }
    }
}
