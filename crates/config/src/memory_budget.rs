//! How a node divides the memory that it may use (`memory.limit.bytes`). A budget only ever lowers a setting.
//!
//! Every share of the limit is defined in the table below, from which a test generates the tables of
//! `docs/memory-limit.md`. A component decides what happens as its own budget fills, but it never derives a limit from
//! the budget of another one.

use self::Share::{Bytes, OneFor};
use crate::ConfigSource;
use crate::server_config::ServerConfig;
use crate::settings::{Origin, Settings};

pub(crate) const LIMIT: &str = "memory.limit.bytes";
/// An idle node needs about half of this. Smaller limits get the budgets of this one.
pub(crate) const LIMIT_MIN_BYTES: i64 = 64 << 20;
const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

/// How a budget follows from the limit.
#[derive(Clone, Copy)]
enum Share {
    /// A fraction of the limit, as its numerator and denominator. The budget is a size in bytes.
    Bytes(usize, usize),
    /// One item for this many bytes of the limit. The budget is a number of items.
    OneFor(usize),
}

impl Share {
    fn of(self, limit_bytes: usize) -> usize {
        match self {
            Bytes(numerator, denominator) => limit_bytes.saturating_mul(numerator) / denominator,
            OneFor(item_bytes) => limit_bytes / item_bytes,
        }
    }
}

/// Defines [`MemoryBudget`]. A row has the field, its share, what it limits, and what happens once it is used up.
macro_rules! budgets {
    ($($table:literal { $($field:ident = $share:expr, $limited:literal, $beyond:literal;)* })*) => {
        /// Limits that follow from the memory of a node. They are rarely all reached at once, and the rest is for the
        /// page cache.
        /// A field is a number of items unless its name ends in `_bytes`.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub struct MemoryBudget {
            /// All memory of the node.
            pub limit_bytes: usize,
            $($(#[doc = $limited] pub $field: usize,)*)*
        }

        impl MemoryBudget {
            fn of(limit_bytes: usize) -> Self {
                Self { limit_bytes, $($($field: $share.of(limit_bytes),)*)* }
            }
        }

        /// The rows of each table in the manual.
        #[cfg(test)]
        const TABLES: &[(&str, &[(Share, &str, &str)])] = &[$(($table, &[$(($share, $limited, $beyond)),*])),*];
    };
}

budgets! {
    "settings" {
        request_max_bytes = Bytes(1, 4), "`socket.request.max.bytes`", "A larger request closes its connection.";
        dedupe_buffer_bytes = Bytes(1, 16), "`log.cleaner.dedupe.buffer.size`", "Compaction takes more passes.";
        replica_fetch_bytes = Bytes(1, 64), "`replica.fetch.response.max.bytes`", "Followers fetch more often.";
        // A busy connection with TLS takes about half of this, with the buffers of its socket.
        connections = OneFor(256 * KIB), "`max.connections`, unless you set it",
            "Further clients wait. The listener between brokers is exempt if clients use another one.";
        // Each worker has buffers, and pages of its own in the allocator.
        workers = OneFor(32 * MIB), "Workers beyond 8, unless you set `num.io.threads`",
            "Further cores get no worker, and add no replica fetcher.";
    }
    "traffic" {
        requests_bytes = Bytes(1, 12), "Requests, until their records are written",
            "Producers wait. Heartbeats, fetches and other small requests pass.";
        paused_requests_bytes = Bytes(1, 24), "Incomplete requests of paused or throttled clients",
            "They keep their part of the first budget.";
        urgent_requests_bytes = Bytes(1, 48), "Requests up to 2 MiB that overtake waiting producers", "They wait, too.";
        pending_requests_bytes = Bytes(1, 48), "Requests that wait for followers",
            "Each connection handles one request at a time.";
        // An element of four bytes can take 170 once it is decoded and answered, and a partition of Produce twice that.
        request_elements = OneFor(8 * KIB), "Elements, such as partitions, in unanswered requests",
            "Requests with over 128 elements wait. A request above the whole budget closes its connection.";
        responses_bytes = Bytes(1, 8), "Responses that clients have not read",
            "Requests with large responses, such as Metadata, wait. \
             At twice the budget, all requests above 16 KiB wait, except fetches.";
        described_configs_bytes = Bytes(1, 16), "One DescribeConfigs response, beyond each topic once",
            "Further resources get `INVALID_REQUEST`.";
        sockets_bytes = Bytes(1, 12), "Socket buffers", "Buffers stop growing, which slows distant clients.";
        decompressed_bytes = Bytes(1, 8), "One batch after decompression", "The producer gets `MESSAGE_TOO_LARGE`.";
        // A partition takes about 250 bytes in a session, and as much in a fetch.
        fetched_partitions = OneFor(4 * KIB), "Partitions in fetch sessions, waiting fetches and share sessions, each",
            "Further consumers get no session, and see records up to 500 ms later. \
             Share sessions above 16 partitions get `SHARE_SESSION_LIMIT_REACHED`.";
        // Each thread may keep 2 MiB of buffers, and has pages of its own in the allocator.
        waiting_threads = OneFor(16 * MIB), "Threads that wait for slow disks, half of them for followers",
            "Further fetches wait, even for other disks.";
        share_partitions = OneFor(64 * KIB), "Share partitions that are being read",
            "Those without locks take turns of at least 10 s. Waiting ones answer `REPLICA_NOT_AVAILABLE`.";
        // In the worst case, acknowledgements split a window into one range for each record.
        share_records = OneFor(KIB), "Records in flight in share groups", "Fetches get fewer records, down to 16.";
        dead_letter_writes = OneFor(32 * MIB), "Concurrent writes of dead letters, from 4 to 16", "Further letters wait.";
        // This exceeds the limit for producers, which does not count the structures of the records.
        dead_letter_batch_bytes = Bytes(5, 32), "One batch that is unpacked for dead letters",
            "The letters have headers, but no key or value.";
        remote_uploads_bytes = Bytes(1, 32), "Uploads to remote storage", "Further uploads wait.";
        remote_downloads_bytes = Bytes(1, 16), "Downloads from remote storage", "Consumers of remote records wait.";
        remote_indexes_bytes = Bytes(1, 32), "Manifests and indexes of remote segments", "They are downloaded again.";
        mirror_fetches_bytes = Bytes(1, 8), "Records that mirrors fetch", "Fetches get smaller, which slows distant mirrors.";
        mirror_responses_bytes = Bytes(1, 4), "Responses that are arriving from the source of one mirror",
            "A further response closes its connection.";
        mirror_response_elements = OneFor(KIB), "Elements in one response from the source of a mirror",
            "The mirror reports an error.";
        console_reading_bytes = Bytes(1, 8), "Records that the console reads", "The console runs fewer searches at once.";
        console_batch_bytes = Bytes(1, 16), "One batch that the console unpacks", "The console does not show it.";
    }
    "stored" {
        partitions_bytes = Bytes(1, 8), "Topics and partitions",
            "CreateTopics and CreatePartitions get `POLICY_VIOLATION`. Topics are not created on first use.";
        coordinators_bytes = Bytes(1, 12), "Groups, offsets, transactional ids and the state of share partitions",
            "New groups, new ids and new offsets from outside a group get `COORDINATOR_LOAD_IN_PROGRESS`.";
        producers_bytes = Bytes(1, 24), "Idempotent and transactional producers, counted in each replica",
            "Producers that are new to a partition get `NOT_ENOUGH_REPLICAS`.";
    }
}

impl Settings {
    /// Sets `memory.limit.bytes` to the limit that the system imposes, unless it is set.
    pub fn set_memory_limit(&mut self, limit_bytes: u64) {
        if self.get(LIMIT).is_none() {
            let limit_bytes = i64::try_from(limit_bytes)
                .unwrap_or(i64::MAX)
                .max(LIMIT_MIN_BYTES);
            self.set(LIMIT, &limit_bytes.to_string(), Origin::BuiltIn);
        }
    }
}

impl ServerConfig {
    /// The budgets of this node. `None` if its memory has no limit.
    #[must_use]
    pub fn memory_budget(&self) -> Option<MemoryBudget> {
        Some(MemoryBudget::of(
            self.static_values().get(LIMIT)?.trim().parse().ok()?,
        ))
    }

    /// Lowers the settings that would not fit into the memory, and warns of those that the user has set.
    pub(crate) fn within_memory(mut self, warnings: &mut Vec<String>) -> Self {
        let Some(budget @ MemoryBudget { limit_bytes, .. }) = self.memory_budget() else {
            return self;
        };

        let long = |budget: usize| i64::try_from(budget).unwrap_or(i64::MAX);
        let mut lower = |name: &str, value: i64, max_bytes: usize| {
            let lowered = value.min(long(max_bytes));
            if lowered < value && self.origin(name) != ConfigSource::Default {
                warnings.push(format!(
                    "{name} is lowered from {value} to {lowered}, because the memory is limited to {limit_bytes} bytes; \
                     raise the limit, or set {LIMIT}=-1"
                ));
            }

            lowered
        };

        let request = lower(
            "socket.request.max.bytes",
            self.socket_request_max_bytes.into(),
            budget.request_max_bytes,
        );

        let response = lower(
            "replica.fetch.response.max.bytes",
            self.replica_fetch_response_max_bytes.into(),
            budget.replica_fetch_bytes,
        );

        self.log_cleaner_dedupe_buffer_size = lower(
            "log.cleaner.dedupe.buffer.size",
            self.log_cleaner_dedupe_buffer_size,
            budget.dedupe_buffer_bytes,
        );

        let int = |value: i64| i32::try_from(value).unwrap_or(i32::MAX);
        self.socket_request_max_bytes = int(request);
        self.replica_fetch_response_max_bytes = int(response);

        // Only the user knows whether connections are mostly idle, and so take a few KiB.
        if self.origin("max.connections") == ConfigSource::Default {
            self.max_connections = int(long(budget.connections));
        }

        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(overrides: &[&str], limit_bytes: u64) -> Result<ServerConfig, String> {
        let mut settings = Settings::built_in();
        overrides
            .iter()
            .for_each(|text| settings.set_override(text).unwrap());
        settings.set_memory_limit(limit_bytes);

        ServerConfig::resolve(&settings)
            .map(|(config, _)| config)
            .map_err(|errors| errors.to_string())
    }

    #[test]
    fn budgets_lower_settings_and_never_raise_them() {
        let sizes = |config: ServerConfig| {
            (
                config.socket_request_max_bytes,
                config.log_cleaner_dedupe_buffer_size,
                config.max_connections,
            )
        };

        assert_eq!(
            sizes(resolve(&[], 256 << 20).unwrap()),
            (64 << 20, 16 << 20, 1024)
        );
        assert_eq!(
            sizes(resolve(&["max.connections=7"], 16 << 30).unwrap()),
            (100 << 20, 128 << 20, 7)
        );
        assert_eq!(sizes(resolve(&[], 1).unwrap()), (16 << 20, 4 << 20, 256));
    }

    #[test]
    fn settings_of_the_user_are_not_lowered_in_silence() {
        let mut settings = Settings::built_in();
        settings.set_memory_limit(256 << 20);
        assert_eq!(ServerConfig::resolve(&settings).unwrap().1, [""; 0]);

        settings
            .set_override("socket.request.max.bytes=104857600")
            .unwrap();
        settings.set_override("max.connections=9000").unwrap();

        let (config, warnings) = ServerConfig::resolve(&settings).unwrap();
        assert_eq!((config.max_connections, warnings.len()), (9000, 1));
        assert!(
            warnings[0]
                .starts_with("socket.request.max.bytes is lowered from 104857600 to 67108864")
        );
    }

    #[test]
    fn setting_takes_precedence_over_the_limit_of_the_system() {
        let limit = |text| {
            resolve(&[text], 256 << 20)
                .map(|config| config.memory_budget().map(|it| it.limit_bytes))
        };
        assert_eq!(limit("memory.limit.bytes=-1"), Ok(None));
        assert_eq!(limit("memory.limit.bytes=1073741824"), Ok(Some(1 << 30)));
        assert!(
            limit("memory.limit.bytes=256")
                .unwrap_err()
                .contains("at least 67108864")
        );
    }

    /// Users have sized their nodes by these limits, so none may shrink.
    #[test]
    fn budgets_of_256_mib_are_the_released_ones() {
        let released = MemoryBudget {
            limit_bytes: 256 * MIB,
            request_max_bytes: 64 * MIB,
            dedupe_buffer_bytes: 16 * MIB,
            replica_fetch_bytes: 4 * MIB,
            connections: 1024,
            workers: 8,
            requests_bytes: 22_369_621,
            paused_requests_bytes: 11_184_810,
            urgent_requests_bytes: 5_592_405,
            pending_requests_bytes: 5_592_405,
            request_elements: 32_768,
            responses_bytes: 32 * MIB,
            described_configs_bytes: 16 * MIB,
            sockets_bytes: 22_369_621,
            decompressed_bytes: 32 * MIB,
            fetched_partitions: 65_536,
            waiting_threads: 16,
            share_partitions: 4096,
            share_records: 262_144,
            dead_letter_writes: 8,
            dead_letter_batch_bytes: 40 * MIB,
            remote_uploads_bytes: 8 * MIB,
            remote_downloads_bytes: 16 * MIB,
            remote_indexes_bytes: 8 * MIB,
            mirror_fetches_bytes: 32 * MIB,
            mirror_responses_bytes: 64 * MIB,
            mirror_response_elements: 262_144,
            console_reading_bytes: 32 * MIB,
            console_batch_bytes: 16 * MIB,
            partitions_bytes: 32 * MIB,
            coordinators_bytes: 22_369_621,
            producers_bytes: 11_184_810,
        };

        assert_eq!(
            resolve(&[], 256 << 20).unwrap().memory_budget(),
            Some(released)
        );
    }

    /// The cells for a share, and for its budget with a limit of 256 MiB.
    fn cells(share: Share) -> String {
        let budget = share.of(256 * MIB);
        let count = if budget < 1000 {
            budget.to_string()
        } else {
            format!("{},{:03}", budget / 1000, budget % 1000)
        };

        match share {
            Bytes(numerator, denominator) => format!(
                "{numerator}/{denominator} | {} MiB",
                (budget + MIB / 2) / MIB
            ),
            OneFor(item_bytes @ MIB..) => format!("one per {} MiB | {count}", item_bytes / MIB),
            OneFor(item_bytes) => format!("one per {} KiB | {count}", item_bytes / KIB),
        }
    }

    #[test]
    #[expect(clippy::disallowed_methods, reason = "updates the page on request")]
    fn documentation_lists_all_budgets() {
        let written = include_str!("../../../docs/memory-limit.md");
        let mut page = written.to_owned();
        for (name, rows) in TABLES {
            let mark =
                format!("<!-- Generated from crates/config/src/memory_budget.rs: {name}. -->\n\n");
            let (before, rest) = page.split_once(&mark).unwrap();
            let (_, after) = rest.split_once("\n\n").unwrap();
            let head = "| Budget | Share | With 256 MiB | Beyond it |\n| --- | --: | --: | --- |\n";

            let rows: Vec<_> = rows
                .iter()
                .map(|(share, limited, beyond)| {
                    format!("| {limited} | {} | {beyond} |", cells(*share))
                })
                .collect();

            page = format!("{before}{mark}{head}{}\n\n{after}", rows.join("\n"));
        }

        if std::env::var_os("DOHLE_UPDATE_DOCS").is_some() {
            // Read at run time: the test may have been compiled in another clone.
            let path = format!(
                "{}/../../docs/memory-limit.md",
                std::env::var("CARGO_MANIFEST_DIR").unwrap()
            );
            std::fs::write(path, page).unwrap();
        } else {
            assert!(
                page == written,
                "docs/memory-limit.md is outdated: run the tests with DOHLE_UPDATE_DOCS=1"
            );
        }
    }
}
