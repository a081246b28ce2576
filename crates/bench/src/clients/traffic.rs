//! A JVM with producers and one consumer group on one topic, which times each record. The words of its commands are
//! separated by blanks, and the line `done` follows each. It ends if a record is refused.
//!
//! | Command | Effect |
//! | --- | --- |
//! | `open BOOTSTRAP TOPIC PRODUCERS CONSUMERS HAS_KEYS` | starts the clients, and waits for the group to form |
//! | `send COUNT PER_SECOND` | sends a phase of records, at full speed if the rate is 0, and awaits acknowledgements |
//! | `await` | waits until the group has consumed all phases |
//! | `pause`, `resume` | stops and continues the consumers, which stay in their group |
//! | `times PHASE` | prints a line of nanoseconds for each field of [`Times`]; phases count from 0 |
//! | `close` | ends the clients |

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::process::{LIMIT, Process};

/// The clients of a topic. Records have 1 KiB, and producers have `acks=all` and `linger.ms=1`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Participants {
    /// The number of producers, which send in turn.
    pub(crate) producers: usize,
    /// The number of members of the group, at most one for each partition.
    pub(crate) consumers: usize,
    /// Whether each record has a key of its own, which spreads the records over all partitions.
    pub(crate) has_keys: bool,
}

/// How fast the producers send, all together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rate {
    /// This many records a second, at even intervals.
    PerSecond(u64),
    /// As fast as the brokers allow.
    FullSpeed,
}

/// The records of one call to [`Traffic::send`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Phase(usize);

/// The times of each record of a phase, in the order of sending, since the start of the JVM.
#[derive(Clone, Debug, Default)]
pub(crate) struct Times {
    /// When the record was due. A producer that is held up sends it later.
    pub(crate) planned: Vec<Duration>,
    /// When its producer got the acknowledgement.
    pub(crate) acknowledged: Vec<Duration>,
    /// When a consumer first got it.
    pub(crate) consumed: Vec<Duration>,
}

/// The process. Its methods fail if it ends, or does not respond in time.
#[derive(Debug)]
pub(crate) struct Traffic {
    process: Process,
    phases: usize,
    is_warm: bool,
}

impl Traffic {
    pub(super) fn new(process: Process) -> Self {
        Self {
            process,
            phases: 0,
            is_warm: false,
        }
    }

    /// Whether the JVM has served an earlier topic, and so has compiled its code.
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
        } = participants;
        self.phases = 0;

        self.call(&format!(
            "open {bootstrap} {topic} {producers} {consumers} {has_keys}"
        ))
    }

    /// Sends records, and waits until all are acknowledged.
    pub(crate) fn send(&mut self, records: u64, rate: Rate) -> Result<Phase> {
        let per_second = match rate {
            Rate::PerSecond(per_second) => per_second,
            Rate::FullSpeed => 0,
        };
        self.call(&format!("send {records} {per_second}"))?;
        self.phases += 1;

        Ok(Phase(self.phases - 1))
    }

    /// Waits until the group has consumed all records.
    pub(crate) fn await_consumers(&mut self) -> Result<()> {
        self.call("await")
    }

    /// Stops the consumers after their current poll.
    pub(crate) fn pause_consumers(&mut self) -> Result<()> {
        self.call("pause")
    }

    /// Lets the consumers continue.
    pub(crate) fn resume_consumers(&mut self) -> Result<()> {
        self.call("resume")
    }

    /// Returns the times of a phase. Call [`Self::await_consumers`] first.
    pub(crate) fn times(&mut self, Phase(phase): Phase) -> Result<Times> {
        self.process.write_line(&format!("times {phase}"))?;

        let mut line = || -> Result<Vec<Duration>> {
            let line = self.process.read_line(Instant::now() + LIMIT)?;
            line.split(' ')
                .map(|word| {
                    word.parse()
                        .map(Duration::from_nanos)
                        .context("read a time")
                })
                .collect()
        };

        let times = Times {
            planned: line()?,
            acknowledged: line()?,
            consumed: line()?,
        };
        self.await_done("times").map(|()| times)
    }

    /// Ends the clients.
    pub(crate) fn close(&mut self) -> Result<()> {
        self.is_warm = true;
        self.call("close")
    }

    fn call(&mut self, command: &str) -> Result<()> {
        self.process.write_line(command)?;
        self.await_done(command)
    }

    fn await_done(&mut self, command: &str) -> Result<()> {
        let line = self
            .process
            .read_line(Instant::now() + LIMIT)
            .with_context(|| format!("wait for {command:?}"))?;
        ensure!(
            line == "done",
            "expected the end of {command:?}, but read {line:?}"
        );

        Ok(())
    }
}
