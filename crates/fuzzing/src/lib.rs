//! Fuzz targets: each [`Target`] accepts arbitrary bytes and panics if the code under test misbehaves.
//!
//! The targets are used in two ways. `fuzz/` runs them with libFuzzer for any length of time. The test of this crate
//! takes seconds and needs no special compiler: it runs them with their seeds, the inputs that a fuzzer has found on
//! this machine, and reproducible [mutations](mutation) of both.
//!
//! Each module except [`mutation`] is one target, with the functions `run` and `seeds`, and [`TARGETS`] lists them all.
//! This crate depends on every crate that parses external bytes, and none of those may depend on it.
#![expect(clippy::missing_panics_doc, reason = "targets panic by design")]

pub mod bearer_tokens;
pub mod bucket_objects;
pub mod certificates;
pub mod client_metrics;
pub mod frames;
pub mod group_metadata;
pub mod kraft_responses;
pub mod log_opening;
pub mod logins;
pub mod mirror_responses;
pub mod mutation;
pub mod produce_view;
pub mod record_batches;
pub mod record_formats;
pub mod registry_schemas;
pub mod requests;
pub mod responses_of_fetch;
pub mod share_state;
pub mod streams_heartbeat;

/// Code that processes untrusted bytes.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// The name of the target and of its folder in `fuzz/corpus`.
    pub name: &'static str,
    /// Runs the target. Panics if it finds a bug.
    pub run: fn(&[u8]),
    /// Returns inputs that reach deep into the code.
    pub seeds: fn() -> Vec<Vec<u8>>,
    /// The duration of one run, as a multiple of the fastest target's.
    pub cost: usize,
}

/// All targets.
pub const TARGETS: [Target; 18] = [
    Target {
        name: "frames",
        run: frames::run,
        seeds: frames::seeds,
        cost: 8,
    },
    Target {
        name: "requests",
        run: requests::run,
        seeds: requests::seeds,
        cost: 1,
    },
    Target {
        name: "produce_view",
        run: produce_view::run,
        seeds: produce_view::seeds,
        cost: 1,
    },
    Target {
        name: "responses_of_fetch",
        run: responses_of_fetch::run,
        seeds: responses_of_fetch::seeds,
        cost: 1,
    },
    Target {
        name: "record_batches",
        run: record_batches::run,
        seeds: record_batches::seeds,
        cost: 8,
    },
    Target {
        name: "group_metadata",
        run: group_metadata::run,
        seeds: group_metadata::seeds,
        cost: 30,
    },
    Target {
        name: "share_state",
        run: share_state::run,
        seeds: share_state::seeds,
        cost: 30,
    },
    Target {
        name: "log_opening",
        run: log_opening::run,
        seeds: log_opening::seeds,
        cost: 8,
    },
    Target {
        name: "logins",
        run: logins::run,
        seeds: logins::seeds,
        cost: 4,
    },
    Target {
        name: "bearer_tokens",
        run: bearer_tokens::run,
        seeds: bearer_tokens::seeds,
        cost: 20,
    },
    Target {
        name: "certificates",
        run: certificates::run,
        seeds: certificates::seeds,
        cost: 20,
    },
    Target {
        name: "record_formats",
        run: record_formats::run,
        seeds: record_formats::seeds,
        cost: 12,
    },
    Target {
        name: "registry_schemas",
        run: registry_schemas::run,
        seeds: registry_schemas::seeds,
        cost: 30,
    },
    Target {
        name: "client_metrics",
        run: client_metrics::run,
        seeds: client_metrics::seeds,
        cost: 4,
    },
    Target {
        name: "streams_heartbeat",
        run: streams_heartbeat::run,
        seeds: streams_heartbeat::seeds,
        cost: 15,
    },
    Target {
        name: "kraft_responses",
        run: kraft_responses::run,
        seeds: kraft_responses::seeds,
        cost: 30,
    },
    Target {
        name: "bucket_objects",
        run: bucket_objects::run,
        seeds: bucket_objects::seeds,
        cost: 4,
    },
    Target {
        name: "mirror_responses",
        run: mirror_responses::run,
        seeds: mirror_responses::seeds,
        cost: 4,
    },
];
