//! Producers and one consumer group on one topic, which time each record. Each side has a JVM of its own, so that the
//! garbage of one does not pause the other. Both read the machine's monotonic clock.
//!
//! The words of a command are separated by blanks, and the line `done` follows each. A JVM ends if a record is refused.
//! The records of one command are a phase, and phases count from 0.
//!
//! | Producers | Effect |
//! | --- | --- |
//! | `open BOOTSTRAP TOPIC PRODUCERS HAS_KEYS LINGER_MS` | starts the producers |
//! | `send COUNT PER_SECOND` | sends records at even intervals, and awaits their acknowledgements |
//! | `flood MILLISECONDS` | sends at full speed for this long, keeps no times, and prints the number of records |
//! | `times PHASE` | prints a list of nanoseconds: when each record was due |
//! | `close` | ends the producers |
//!
//! | Consumers | Effect |
//! | --- | --- |
//! | `open BOOTSTRAP TOPIC CONSUMERS` | starts the consumers, and waits for the group to form |
//! | `await PHASE COUNT` | waits until the group has consumed this many records of a phase |
//! | `times PHASE` | prints a list of nanoseconds: when each record arrived |
//! | `close` | ends the consumers |

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use super::process::{LIMIT, Process};

/// The clients of a topic. Records have 1 KiB, and producers have `acks=all`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Participants {
    /// The number of producers, which send in turn.
    pub(crate) producers: usize,
    /// The number of members of the group, at most one for each partition.
    pub(crate) consumers: usize,
    /// Whether each record has a key of its own, which spreads the records over all partitions.
    pub(crate) has_keys: bool,
    /// The producers' `linger.ms`.
    pub(crate) linger_ms: u32,
}

/// The records of one call to [`Traffic::send`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Phase(usize);

/// The times of each record of a phase, in the order of sending, on the machine's monotonic clock.
#[derive(Clone, Debug, Default)]
pub(crate) struct Times {
    /// When the record was due. A producer that is held up sends it later.
    pub(crate) planned: Vec<Duration>,
    /// When a consumer first got it.
    pub(crate) consumed: Vec<Duration>,
}

/// The two processes. The methods fail if one ends, or does not respond in time.
#[derive(Debug)]
pub(crate) struct Traffic {
    producers: Process,
    consumers: Process,
    /// The number of records in each phase.
    phases: Vec<u64>,
    is_warm: bool,
}

impl Traffic {
    pub(super) fn new(producers: Process, consumers: Process) -> Self {
        Self {
            producers,
            consumers,
            phases: Vec::new(),
            is_warm: false,
        }
    }

    /// Whether the JVMs have served an earlier topic, and so have compiled their code.
    pub(crate) fn is_warm(&self) -> bool {
        self.is_warm
    }

    /// Starts the clients, and waits until each consumer has partitions.
    pub(crate) fn open(
        &mut self,
        bootstrap: SocketAddr,
        topic: &str,
        participants: Participants,
    ) -> Result<()> {
        let Participants {
            producers,
            consumers,
            has_keys,
            linger_ms,
        } = participants;
        self.phases.clear();

        let open = format!("open {bootstrap} {topic}");
        call(
            &mut self.producers,
            &format!("{open} {producers} {has_keys} {linger_ms}"),
        )?;
        call(&mut self.consumers, &format!("{open} {consumers}")).map(drop)
    }

    /// Sends records at even intervals, and waits until all are acknowledged. `per_second` must not be 0.
    pub(crate) fn send(&mut self, records: u64, per_second: u64) -> Result<Phase> {
        let length = Duration::from_secs(records / per_second);
        let command = format!("send {records} {per_second}");
        call_lasting(&mut self.producers, &command, length)?;
        self.phases.push(records);

        Ok(Phase(self.phases.len() - 1))
    }

    /// Sends at full speed for `length`, and waits until all records are acknowledged. Returns their number.
    pub(crate) fn flood(&mut self, length: Duration) -> Result<u64> {
        let command = format!("flood {}", length.as_millis());
        let lines = call_lasting(&mut self.producers, &command, length)?;
        let records = lines
            .concat()
            .parse()
            .context("read the number of records")?;
        self.phases.push(records);

        Ok(records)
    }

    /// Waits until the group has consumed all records.
    pub(crate) fn await_consumers(&mut self) -> Result<()> {
        for (phase, records) in self.phases.iter().enumerate() {
            call(&mut self.consumers, &format!("await {phase} {records}"))?;
        }

        Ok(())
    }

    /// Returns the times of a phase. Call [`Self::await_consumers`] first.
    pub(crate) fn times(&mut self, Phase(phase): Phase) -> Result<Times> {
        let command = format!("times {phase}");
        let mut lines = call(&mut self.producers, &command)?;
        lines.extend(call(&mut self.consumers, &command)?);

        let list = |index: usize| -> Result<Vec<Duration>> {
            let line = lines.get(index).context("a list of times is missing")?;
            let nanoseconds: Vec<u64> = serde_json::from_str(line).context("read the times")?;
            Ok(nanoseconds.into_iter().map(Duration::from_nanos).collect())
        };

        Ok(Times {
            planned: list(0)?,
            consumed: list(1)?,
        })
    }

    /// Ends the clients.
    pub(crate) fn close(&mut self) -> Result<()> {
        self.is_warm = true;
        call(&mut self.producers, "close")?;
        call(&mut self.consumers, "close").map(drop)
    }
}

fn call(process: &mut Process, command: &str) -> Result<Vec<String>> {
    call_lasting(process, command, Duration::ZERO)
}

/// Runs a command that is meant to take `length`, and returns its output.
fn call_lasting(process: &mut Process, command: &str, length: Duration) -> Result<Vec<String>> {
    process.write_line(command)?;

    let deadline = Instant::now() + length + LIMIT;
    let mut lines = Vec::new();
    loop {
        let line = process
            .read_line(deadline)
            .with_context(|| format!("wait for {command:?}"))?;
        if line == "done" {
            return Ok(lines);
        }

        lines.push(line);
    }
}
