//! The audit log: denials and allowed changes, one JSON object per line. Clients cannot fill the disk with it: its size
//! is limited, and equal decisions within a short time are one line.

use std::collections::HashMap;
use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use chrono::{DateTime, SecondsFormat};
use dohle_seams::{Environment, Offload, OpenMode};
use parking_lot::Mutex;
use serde::Serialize;

/// The size at which the file is renamed, and replaces the previous one.
const FILE_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// A decision that equals another one within this time is counted in its next line.
const REPEATED_WITHIN_MS: i64 = 10_000;
/// The number of decisions that are compared with later ones.
const RECENT_MAX: usize = 10_000;
/// The size of lines that wait for a slow disk. Further ones are counted.
const PENDING_BYTES_MAX: usize = 1024 * 1024;

/// A decision about access.
#[derive(Debug, Serialize)]
pub(crate) struct Decision<'a> {
    pub(crate) allowed: bool,
    pub(crate) principal: String,
    pub(crate) host: IpAddr,
    pub(crate) api: &'a str,
    pub(crate) operation: String,
    pub(crate) resource: String,
    pub(crate) name: &'a str,
}

#[derive(Debug, Default)]
struct PendingLines {
    lines: Vec<u8>,
    /// Whether a task is writing lines, and will write these, too.
    is_writing: bool,
    /// The number of decisions without a line, because the disk was too slow.
    lost: u64,
    /// When each recent decision got its line, and how often it was repeated since.
    recent: HashMap<String, (i64, u64)>,
}

impl PendingLines {
    /// Adds a decision, given as a JSON object.
    fn add(&mut self, decision: String, now_ms: i64) {
        let mut repeated = 0;

        if let Some((written_ms, times)) = self.recent.get_mut(&decision) {
            if now_ms - *written_ms < REPEATED_WITHIN_MS {
                *times += 1;
                return;
            }
            repeated = *times;
        } else if self.recent.len() >= RECENT_MAX {
            self.recent.clear();
        }

        if self.lines.len() >= PENDING_BYTES_MAX {
            self.lost += 1;
            return;
        }

        let time = DateTime::from_timestamp_millis(now_ms).unwrap_or_default();
        let time = time.to_rfc3339_opts(SecondsFormat::Millis, true);

        let count = |name: &str, count: u64| {
            if count > 0 {
                format!("\"{name}\":{count},")
            } else {
                String::new()
            }
        };

        let counts = count("repeated", repeated) + &count("lost", std::mem::take(&mut self.lost));
        let line = format!(
            "{{\"time\":\"{time}\",{counts}{}\n",
            decision.trim_start_matches('{')
        );
        self.lines.extend_from_slice(line.as_bytes());
        self.recent.insert(decision, (now_ms, 0));
    }
}

/// Writes the audit log of a node.
#[derive(Debug)]
pub(crate) struct AuditLog {
    path: PathBuf,
    environment: Environment,
    writing: Arc<dyn Offload>,
    pending: Mutex<PendingLines>,
}

impl AuditLog {
    pub(crate) fn new(path: PathBuf, environment: &Environment) -> Arc<Self> {
        let writing = environment.offload.pool("audit-log", 1);
        Arc::new(Self {
            path,
            environment: environment.clone(),
            writing,
            pending: Mutex::default(),
        })
    }

    /// Adds a decision. Does not wait for the disk.
    pub(crate) fn record(self: &Arc<Self>, decision: &Decision<'_>) {
        let Ok(text) = serde_json::to_string(decision) else {
            return;
        };

        let mut pending = self.pending.lock();
        pending.add(text, self.environment.clock.now_ms());

        if !pending.is_writing && !pending.lines.is_empty() {
            pending.is_writing = true;
            let log = Arc::clone(self);
            self.writing.spawn(Box::new(move || log.write()));
        }
    }

    fn write(&self) {
        loop {
            let lines = {
                let mut pending = self.pending.lock();
                pending.is_writing = !pending.lines.is_empty();
                std::mem::take(&mut pending.lines)
            };

            if lines.is_empty() {
                return;
            }

            if let Err(error) = self.append(&lines) {
                tracing::error!(%error, file = %self.path.display(), "cannot write to the audit log");
            }
        }
    }

    fn append(&self, lines: &[u8]) -> io::Result<()> {
        let disk = &self.environment.disk;

        if let Some(folder) = self
            .path
            .parent()
            .filter(|folder| !folder.as_os_str().is_empty())
        {
            disk.create_directories(folder)?;
        }

        let mut file = disk.open(&self.path, OpenMode::CreateOrOpen)?;
        let mut end = file.size_bytes()?;
        if end >= FILE_BYTES_MAX {
            let mut former = self.path.clone().into_os_string();
            former.push(".1");
            disk.rename(&self.path, former.as_ref())?;
            file = disk.open(&self.path, OpenMode::CreateOrOpen)?;
            end = 0;
        }

        file.write_vectored_at(&[IoSlice::new(lines)], end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_decisions_are_counted() {
        let mut pending = PendingLines::default();
        for second in 0..12 {
            pending.add("{\"name\":\"a\"}".to_owned(), second * 1000);
        }

        pending.add("{\"name\":\"b\"}".to_owned(), 12_000);
        pending.lines.resize(PENDING_BYTES_MAX, b'\n');
        pending.add("{\"name\":\"c\"}".to_owned(), 12_000);

        let text = String::from_utf8(std::mem::take(&mut pending.lines)).unwrap();
        let expected = "{\"time\":\"1970-01-01T00:00:00.000Z\",\"name\":\"a\"}\n\
                        {\"time\":\"1970-01-01T00:00:10.000Z\",\"repeated\":9,\"name\":\"a\"}\n\
                        {\"time\":\"1970-01-01T00:00:12.000Z\",\"name\":\"b\"}";
        assert_eq!(text.trim_end(), expected);

        pending.add("{\"name\":\"d\"}".to_owned(), 13_000);

        let text = String::from_utf8(pending.lines).unwrap();
        assert_eq!(
            text,
            "{\"time\":\"1970-01-01T00:00:13.000Z\",\"lost\":1,\"name\":\"d\"}\n"
        );
    }
}
