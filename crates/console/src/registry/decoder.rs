//! Decodes the records of one page, search or tail, and keeps the schemas that they need.

use std::collections::HashMap;
use std::time::Duration;

use dohle_record_formats::{Decoded, Format, Part, Payload, SchemaId, SchemaLookup, decode};
use tokio::time::Instant;

use super::{Fetched, LookupError, RegistryClient};

/// After this time, failures are forgotten and the limits on lookups begin again, so that a tail recovers from an
/// outage.
pub(super) const PERIOD: Duration = Duration::from_secs(30);
/// The limit on the lookups in a period, and on the schemas that are kept.
const LOOKUPS_MAX: usize = 1000;
/// The limit on the failed lookups in a period. Any bytes that begin with a zero look like an id. Keys and values have
/// a limit each, so that numbers in keys do not keep values from being decoded.
pub(super) const FAILURES_MAX: usize = 20;
/// The limit on the size of the texts of the schemas that are kept.
const CACHE_BYTES_MAX: usize = 8 * 1024 * 1024;

/// An id, and whether a key has it. Keys and values have subjects of their own, which may be in different contexts.
type SchemaKey = (SchemaId, bool);

/// Decodes the payloads of one topic. Each reader has its own, with the schemas that it has parsed.
pub(crate) struct Decoder {
    registry: Option<RegistryClient>,
    schemas: HashMap<SchemaKey, Fetched>,
    schema_bytes: usize,
    period: Period,
    waiting_time: Duration,
}

/// The lookups since an instant.
struct Period {
    start: Instant,
    lookup_count: usize,
    /// The reason for each id that has failed, or `None` if the registry does not know it.
    failures: HashMap<SchemaKey, Option<String>>,
    key_failure_count: usize,
    /// Why the registry is not asked any more.
    outage: Option<String>,
}

impl Period {
    fn begin() -> Self {
        Self {
            start: Instant::now(),
            lookup_count: 0,
            failures: HashMap::new(),
            key_failure_count: 0,
            outage: None,
        }
    }

    fn allows_lookup(&self, id: SchemaKey, part: Part) -> bool {
        let failure_count = if part == Part::Key {
            self.key_failure_count
        } else {
            self.failures.len() - self.key_failure_count
        };

        self.outage.is_none()
            && !self.failures.contains_key(&id)
            && failure_count < FAILURES_MAX
            && self.lookup_count < LOOKUPS_MAX
    }

    fn record_failure(&mut self, id: SchemaKey, part: Part, error: &LookupError) {
        if error.is_outage() {
            self.outage = Some(error.to_string());
        }

        self.failures.insert(
            id,
            (!matches!(error, LookupError::Unknown)).then(|| error.to_string()),
        );
        self.key_failure_count += usize::from(part == Part::Key);
    }
}

impl Decoder {
    pub(crate) fn new(registry: Option<RegistryClient>) -> Self {
        Self {
            registry,
            schemas: HashMap::new(),
            schema_bytes: 0,
            period: Period::begin(),
            waiting_time: Duration::ZERO,
        }
    }

    /// How long the decoder has waited for the registry in all.
    pub(crate) fn waiting_time(&self) -> Duration {
        self.waiting_time
    }

    /// Turns a payload into at most `text_bytes_max` bytes of text; `None` for null. Without a `format`, it detects
    /// one. It waits only for a schema that it does not have yet, and may be cancelled then.
    pub(crate) async fn decode(
        &mut self,
        payload: Payload<'_>,
        format: Option<Format>,
        text_bytes_max: usize,
    ) -> Option<Decoded> {
        let id = if self.registry.is_some() {
            payload.schema_id(format)
        } else {
            None
        };
        let Some(id) = id else {
            return decode(payload, format, SchemaLookup::NoRegistry, text_bytes_max);
        };

        let id = (id, payload.part == Part::Key);
        if !self.schemas.contains_key(&id) {
            self.look_up(id, payload.topic, payload.part).await;
        }

        let lookup = match (
            self.schemas.get(&id),
            self.period.failures.get(&id),
            &self.period.outage,
        ) {
            (Some(fetched), ..) => SchemaLookup::Found(&fetched.schema),
            (None, Some(None), _) => SchemaLookup::Unknown,
            (None, Some(Some(reason)), _) | (None, None, Some(reason)) => {
                SchemaLookup::Failed(reason)
            }
            (None, None, None) => SchemaLookup::Skipped,
        };

        decode(payload, format, lookup, text_bytes_max)
    }

    /// The schema with which [`decode`](Self::decode) has just read a payload.
    pub(crate) fn schema_of(
        &self,
        payload: Payload<'_>,
        format: Option<Format>,
    ) -> Option<&Fetched> {
        self.schemas
            .get(&(payload.schema_id(format)?, payload.part == Part::Key))
    }

    async fn look_up(&mut self, id: SchemaKey, topic: &str, part: Part) {
        if self.period.start.elapsed() >= PERIOD {
            self.period = Period::begin();
        }

        let Some(registry) = &self.registry else {
            return;
        };
        if !self.period.allows_lookup(id, part) {
            return;
        }

        self.period.lookup_count += 1;

        let asked = Instant::now();
        let subject = format!(
            "{topic}-{}",
            if part == Part::Key { "key" } else { "value" }
        );

        // The future of a request is large, and rarely needed.
        let fetched = Box::pin(registry.fetch(id.0, &subject)).await;
        self.waiting_time += asked.elapsed();

        match fetched {
            Ok(fetched) => {
                let size_bytes = fetched.size_bytes;
                if self.schemas.len() == LOOKUPS_MAX
                    || self.schema_bytes + size_bytes > CACHE_BYTES_MAX
                {
                    self.schemas.clear();
                    self.schema_bytes = 0;
                }

                self.schema_bytes += size_bytes;
                self.schemas.insert(id, fetched);
            }
            Err(error) => self.period.record_failure(id, part, &error),
        }
    }
}
