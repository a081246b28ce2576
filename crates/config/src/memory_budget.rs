//! How a node divides the memory that it may use (`memory.limit.bytes`). A budget only ever lowers a setting.

use crate::ConfigSource;
use crate::server_config::ServerConfig;
use crate::settings::{Origin, Settings};

pub(crate) const LIMIT: &str = "memory.limit.bytes";
/// An idle node needs about half of this. Smaller limits get the budgets of this one.
pub(crate) const LIMIT_MIN_BYTES: i64 = 64 << 20;
/// A busy connection with TLS takes about half of this, with the buffers of its socket.
const CONNECTION_BYTES: usize = 256 << 10;

/// Limits that follow from the memory of a node. They are rarely all reached at once, and the rest is for the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryBudget {
    /// All memory of the node.
    pub limit_bytes: usize,
    /// Requests that are arriving, and records that wait for their log.
    pub requests_bytes: usize,
    /// The number of elements in the arrays of the requests in progress of one kind of client, and so of the largest request.
    pub request_elements: usize,
    /// Responses that clients have not read.
    pub responses_bytes: usize,
    /// The records of one compressed batch.
    pub decompressed_bytes: usize,
    /// The number of partitions in the fetch sessions of consumers, and again in their waiting fetches.
    pub fetched_partitions: usize,
    /// The number of threads on which connections may wait for a slow disk.
    pub waiting_threads: usize,
    /// What the coordinators keep: groups, offsets, transactional ids and the state of share partitions.
    pub coordinators_bytes: usize,
    /// What the partitions keep about their producers.
    pub producers_bytes: usize,
    /// The metadata, and the replicas that the node hosts.
    pub partitions_bytes: usize,
}

impl Settings {
    /// Sets `memory.limit.bytes` to the limit that the system imposes, unless it is set.
    pub fn set_memory_limit(&mut self, limit_bytes: u64) {
        if self.get(LIMIT).is_none() {
            let limit_bytes = i64::try_from(limit_bytes).unwrap_or(i64::MAX).max(LIMIT_MIN_BYTES);
            self.set(LIMIT, &limit_bytes.to_string(), Origin::BuiltIn);
        }
    }
}

impl ServerConfig {
    /// The budgets of this node. `None` if its memory has no limit.
    #[must_use]
    pub fn memory_budget(&self) -> Option<MemoryBudget> {
        let limit_bytes: usize = self.static_values().get(LIMIT)?.trim().parse().ok()?;
        Some(MemoryBudget {
            limit_bytes,
            requests_bytes: limit_bytes / 12,
            // An element of four bytes can take 170 once it is decoded and answered, and a partition of Produce twice that.
            request_elements: limit_bytes / 8192,
            responses_bytes: limit_bytes / 8,
            decompressed_bytes: limit_bytes / 8,
            // A partition takes about 250 bytes in a session, and as much in a fetch.
            fetched_partitions: limit_bytes / 4096,
            // Each may keep 2 MiB of buffers, and has pages of its own in the allocator.
            waiting_threads: limit_bytes / (16 << 20),
            coordinators_bytes: limit_bytes / 12,
            producers_bytes: limit_bytes / 24,
            partitions_bytes: limit_bytes / 8,
        })
    }

    /// Lowers the settings that would not fit into the memory, and warns of those that the user has set.
    pub(crate) fn within_memory(mut self, warnings: &mut Vec<String>) -> Self {
        let Some(MemoryBudget { limit_bytes, .. }) = self.memory_budget() else { return self };
        let part = |divisor: usize| i64::try_from(limit_bytes / divisor).unwrap_or(i64::MAX);
        let mut lower = |name: &str, value: i64, divisor: usize| {
            let lowered = value.min(part(divisor));
            if lowered < value && self.origin(name) != ConfigSource::Default {
                warnings.push(format!(
                    "{name} is lowered from {value} to {lowered}, because the memory is limited to {limit_bytes} bytes; \
                     raise the limit, or set {LIMIT}=-1"
                ));
            }
            lowered
        };
        let request = lower("socket.request.max.bytes", self.socket_request_max_bytes.into(), 4);
        let response = lower("replica.fetch.response.max.bytes", self.replica_fetch_response_max_bytes.into(), 64);
        self.log_cleaner_dedupe_buffer_size =
            lower("log.cleaner.dedupe.buffer.size", self.log_cleaner_dedupe_buffer_size, 16);
        let int = |value: i64| i32::try_from(value).unwrap_or(i32::MAX);
        (self.socket_request_max_bytes, self.replica_fetch_response_max_bytes) = (int(request), int(response));
        // Only the user knows whether connections are mostly idle, and so take a few KiB.
        if self.origin("max.connections") == ConfigSource::Default {
            self.max_connections = int(part(CONNECTION_BYTES));
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(overrides: &[&str], limit_bytes: u64) -> Result<ServerConfig, String> {
        let mut settings = Settings::built_in();
        overrides.iter().for_each(|text| settings.set_override(text).unwrap());
        settings.set_memory_limit(limit_bytes);
        ServerConfig::resolve(&settings).map(|(config, _)| config).map_err(|errors| errors.to_string())
    }

    #[test]
    fn budgets_lower_settings_and_never_raise_them() {
        let sizes = |config: ServerConfig| {
            (config.socket_request_max_bytes, config.log_cleaner_dedupe_buffer_size, config.max_connections)
        };
        assert_eq!(sizes(resolve(&[], 256 << 20).unwrap()), (64 << 20, 16 << 20, 1024));
        assert_eq!(sizes(resolve(&["max.connections=7"], 16 << 30).unwrap()), (100 << 20, 128 << 20, 7));
        assert_eq!(sizes(resolve(&[], 1).unwrap()), (16 << 20, 4 << 20, 256));
    }

    #[test]
    fn settings_of_the_user_are_not_lowered_in_silence() {
        let mut settings = Settings::built_in();
        settings.set_memory_limit(256 << 20);
        assert_eq!(ServerConfig::resolve(&settings).unwrap().1, [""; 0]);
        settings.set_override("socket.request.max.bytes=104857600").unwrap();
        settings.set_override("max.connections=9000").unwrap();
        let (config, warnings) = ServerConfig::resolve(&settings).unwrap();
        assert_eq!((config.max_connections, warnings.len()), (9000, 1));
        assert!(warnings[0].starts_with("socket.request.max.bytes is lowered from 104857600 to 67108864"));
    }

    #[test]
    fn setting_takes_precedence_over_the_limit_of_the_system() {
        let limit = |text| resolve(&[text], 256 << 20).map(|config| config.memory_budget().map(|it| it.limit_bytes));
        assert_eq!(limit("memory.limit.bytes=-1"), Ok(None));
        assert_eq!(limit("memory.limit.bytes=1073741824"), Ok(Some(1 << 30)));
        assert!(limit("memory.limit.bytes=256").unwrap_err().contains("at least 67108864"));
    }
}
