//! A connection with its exchange. Tracks the requests that are waiting to be sent and those in flight.

use std::collections::VecDeque;
use std::time::Instant;

use anyhow::{Context, Result};

use super::exchange::{Exchange, Moved};
use super::link::Link;
use super::poller::{Interest, Poller};
use crate::socket::Target;

/// The rule for when to send requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pace {
    /// Keep the given number of requests in flight.
    InFlight(usize),
    /// Send requests when they are due.
    Scheduled,
}

/// A connection under load.
pub(crate) struct Lane<'a> {
    link: Link,
    exchange: &'a mut dyn Exchange,
    token: usize,
    pace: Pace,
    /// Due times of requests that have not been sent.
    waiting: VecDeque<Instant>,
    /// Due or send times of requests that have not been answered.
    under_way: VecDeque<Instant>,
    interest: Interest,
    /// When the sending of the current, partially sent request started.
    began: Option<Instant>,
}

impl<'a> Lane<'a> {
    /// Connects to the broker and registers with `poller`.
    ///
    /// # Errors
    /// If nothing listens on the address.
    pub(crate) fn open(
        target: &Target,
        exchange: &'a mut dyn Exchange,
        pace: Pace,
        poller: &Poller,
        token: usize,
    ) -> Result<Self> {
        let link = Link::connect(target.clone(), exchange.head_bytes())?;
        poller.add(&link, token, Interest::Read)?;

        let waiting = VecDeque::new();
        let under_way = VecDeque::new();
        Ok(Self {
            link,
            exchange,
            token,
            pace,
            waiting,
            under_way,
            interest: Interest::Read,
            began: None,
        })
    }

    /// The pace of the requests.
    pub(crate) fn pace(&self) -> Pace {
        self.pace
    }

    /// Adds a request that is due at `at`.
    pub(crate) fn due(&mut self, at: Instant) {
        self.waiting.push_back(at);
    }

    /// Whether there are no requests waiting or in flight.
    pub(crate) fn is_quiet(&self) -> bool {
        self.waiting.is_empty() && self.under_way.is_empty() && !self.link.is_sending()
    }

    /// Sends as many requests as the pace allows. With `ending`, a closed loop starts no new requests.
    ///
    /// # Errors
    /// If the connection has ended.
    pub(crate) fn send(&mut self, poller: &Poller, ending: bool) -> Result<()> {
        let mut blocked = false;
        while !blocked && self.may_send(ending) {
            let began = match self.pace {
                Pace::Scheduled => self.waiting.front().copied(),
                Pace::InFlight(_) => Some(*self.began.get_or_insert_with(Instant::now)),
            };

            if self.link.send(self.exchange.request())? {
                self.exchange.sent();
                self.under_way
                    .push_back(began.context("no request is due")?);
                self.began = None;

                if self.pace == Pace::Scheduled {
                    self.waiting.pop_front();
                }
            } else {
                blocked = true;
            }
        }

        let interest = if blocked {
            Interest::ReadAndWrite
        } else {
            Interest::Read
        };

        if interest != self.interest {
            self.interest = interest;
            poller.change(&self.link, self.token, interest)?;
        }

        Ok(())
    }

    fn may_send(&self, ending: bool) -> bool {
        match self.pace {
            Pace::Scheduled => !self.waiting.is_empty(),
            Pace::InFlight(limit) => {
                self.link.is_sending() || (!ending && self.under_way.len() < limit)
            }
        }
    }

    /// Processes incoming responses. For each one, calls `on_answer` with the time since when the request was in flight
    /// and the amount of data it moved.
    ///
    /// # Errors
    /// If the connection has ended, or a response is an error.
    pub(crate) fn receive(
        &mut self,
        now: Instant,
        mut on_answer: impl FnMut(Instant, Moved),
    ) -> Result<()> {
        let exchange = &mut self.exchange;
        let under_way = &mut self.under_way;
        self.link.receive(|response| {
            let since = under_way.pop_front().context("unexpected response")?;
            on_answer(since, exchange.answered(response, now)?);
            Ok(())
        })
    }
}
