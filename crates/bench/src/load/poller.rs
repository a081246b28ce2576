//! Waits for many connections at once, with sub-millisecond timeouts.

use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use anyhow::{Context, Result};
use rustix::buffer::spare_capacity;
use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::io::Errno;

const EVENTS_AT_ONCE: usize = 256;

/// The events to wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Interest {
    /// Data to read.
    Read,
    /// Data to read, or space to write.
    ReadAndWrite,
}

impl Interest {
    fn flags(self) -> EventFlags {
        match self {
            Self::Read => EventFlags::IN,
            Self::ReadAndWrite => EventFlags::IN | EventFlags::OUT,
        }
    }
}

/// A level-triggered epoll instance.
#[derive(Debug)]
pub(crate) struct Poller(OwnedFd);

impl Poller {
    /// Creates a poller. Also makes the timeouts of the current thread precise.
    ///
    /// # Errors
    /// If the system refuses.
    pub(crate) fn new() -> Result<Self> {
        // By default, the kernel may delay timeouts by 50 us to group them.
        rustix::thread::set_current_timer_slack(std::num::NonZeroU64::new(1))
            .context("timer slack")?;
        Ok(Self(epoll::create(CreateFlags::CLOEXEC).context("epoll")?))
    }

    /// Starts watching `source`. Its events carry `token`.
    ///
    /// # Errors
    /// If the system refuses.
    pub(crate) fn add(&self, source: impl AsFd, token: usize, interest: Interest) -> Result<()> {
        Ok(epoll::add(
            &self.0,
            source,
            EventData::new_u64(token as u64),
            interest.flags(),
        )?)
    }

    /// Changes the events to watch `source` for.
    ///
    /// # Errors
    /// If the system refuses.
    pub(crate) fn change(&self, source: impl AsFd, token: usize, interest: Interest) -> Result<()> {
        Ok(epoll::modify(
            &self.0,
            source,
            EventData::new_u64(token as u64),
            interest.flags(),
        )?)
    }

    /// Waits for events until `timeout` has passed or a signal arrives. Stores the tokens of the ready sources in
    /// `tokens`.
    ///
    /// # Errors
    /// If the system refuses.
    pub(crate) fn wait(&self, tokens: &mut Vec<usize>, timeout: Option<Duration>) -> Result<()> {
        tokens.clear();

        let timeout = timeout.map(|timeout| Timespec {
            tv_sec: i64::try_from(timeout.as_secs()).unwrap_or(i64::MAX),
            tv_nsec: timeout.subsec_nanos().into(),
        });
        let mut events = Vec::with_capacity(EVENTS_AT_ONCE);
        match epoll::wait(&self.0, spare_capacity(&mut events), timeout.as_ref()) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error).context("epoll"),
        }

        tokens.extend(
            events
                .iter()
                .map(|event| usize::try_from(event.data.u64()).unwrap_or(usize::MAX)),
        );

        Ok(())
    }
}
