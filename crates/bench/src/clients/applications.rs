//! A process with applications, each of which has a producer and a consumer group of one member. The programs for Java
//! and for librdkafka follow the same commands, whose words are separated by tabs:
//!
//! | Command | Output |
//! | --- | --- |
//! | `open GROUP BOOTSTRAP TRUST_STORE TOPIC,...` | `ready`, once the consumer has a position in all partitions |
//! | `send GROUP TOPIC PARTITION KEY VALUE_BYTES` | the key, and the microseconds since 1970 when it was consumed |
//! | `close` | `closed`, once all applications have ended |

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::process::{LIMIT, Process};

/// The process. Its methods fail if it ends, or does not respond in time.
#[derive(Debug)]
pub(crate) struct Applications(pub(super) Process);

impl Applications {
    /// Starts an application that connects with TLS. Call [`Self::await_ready`] once for each.
    pub(crate) fn open(
        &mut self,
        group: &str,
        bootstrap: SocketAddr,
        trust_store: &Path,
        topics: &[String],
    ) -> Result<()> {
        self.0.write_line(&format!(
            "open\t{group}\t{bootstrap}\t{}\t{}",
            trust_store.display(),
            topics.join(",")
        ))
    }

    /// Waits until one more application will consume all that is sent from now on.
    pub(crate) fn await_ready(&mut self) -> Result<()> {
        self.expect("ready")
    }

    /// Has an application send a record. Does not wait.
    pub(crate) fn send(
        &mut self,
        group: &str,
        topic: &str,
        partition: usize,
        key: usize,
        value_bytes: usize,
    ) -> Result<()> {
        self.0.write_line(&format!(
            "send\t{group}\t{topic}\t{partition}\t{key}\t{value_bytes}"
        ))
    }

    /// Waits for a consumed record. Returns its key, and the time since 1970 at which it was consumed.
    pub(crate) fn receive(&mut self, deadline: Instant) -> Result<(usize, Duration)> {
        let line = self.0.read_line(deadline)?;
        let parsed = line
            .split_once('\t')
            .and_then(|(key, micros)| key.parse().ok().zip(micros.parse().ok()));
        let (key, micros) =
            parsed.with_context(|| format!("expected a record, but read {line:?}"))?;
        Ok((key, Duration::from_micros(micros)))
    }

    /// Ends all applications. Fails if one has consumed a record that [`Self::receive`] has not returned.
    pub(crate) fn close(&mut self) -> Result<()> {
        self.0.write_line("close")?;
        self.expect("closed")
    }

    fn expect(&mut self, expected: &str) -> Result<()> {
        let line = self
            .0
            .read_line(Instant::now() + LIMIT)
            .with_context(|| format!("wait for {expected:?}"))?;
        ensure!(line == expected, "expected {expected:?}, but read {line:?}");
        Ok(())
    }
}
