//! Runs connections against a broker: some in a closed loop with a fixed number of requests in flight, others on a
//! schedule.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::backlog::await_room;
use super::exchange::Exchange;
use super::lane::{Lane, Pace};
use super::meter::{Meter, Phase, Tally, Window};
use super::poller::Poller;
use crate::interrupt;
use crate::machine::process::CpuClock;
use crate::schedule::Schedule;
use crate::socket::Target;

/// The time limit for requests that are still in flight at the end.
const DRAIN_LIMIT: Duration = Duration::from_secs(60);
/// The longest wait, so that Ctrl-C is noticed.
const WAIT_MAX: Duration = Duration::from_millis(100);

/// How a connection finishes after the measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    /// Sends no more requests and waits for the outstanding responses.
    Drained,
    /// Closes with requests still in flight.
    Dropped,
    /// Like [`Self::Dropped`]. The connection's requests are not part of the results, but the broker's work for them
    /// is.
    Uncounted,
    /// Continues until the closed loops have read all records that were produced on schedule.
    Following,
}

/// A connection with a closed loop.
pub(crate) struct Closed<'a> {
    /// The requests to send.
    pub(crate) exchange: &'a mut dyn Exchange,
    /// The number of requests to keep in flight.
    pub(crate) in_flight: usize,
    /// How the connection finishes.
    pub(crate) ending: Ending,
}

/// Connections that take turns in sending the requests of one schedule.
pub(crate) struct Scheduled<'a> {
    /// Requests per second, for all connections together.
    pub(crate) per_second: f64,
    /// The requests of each connection.
    pub(crate) exchanges: Vec<&'a mut dyn Exchange>,
}

/// The plan of a measurement.
pub(crate) struct Plan<'a> {
    /// The listener of the broker.
    pub(crate) target: Target,
    /// The CPU clock of the broker, and of others that work for it.
    pub(crate) cpu: Vec<CpuClock>,
    /// The measurement window.
    pub(crate) window: Window,
    /// Connections with closed loops.
    pub(crate) closed: Vec<Closed<'a>>,
    /// Connections with a schedule.
    pub(crate) scheduled: Option<Scheduled<'a>>,
}

/// The results of a measurement.
#[derive(Debug)]
pub(crate) struct Outcome {
    /// Length of the window in seconds.
    pub(crate) seconds: f64,
    /// CPU time that all measured brokers used within the window, in seconds.
    pub(crate) cpu_seconds: f64,
    /// The CPU time of each measured broker, in seconds.
    pub(crate) cpu_seconds_of_each: Vec<f64>,
    /// Results of the closed loops.
    pub(crate) closed: Tally,
    /// Results of the scheduled requests.
    pub(crate) scheduled: Tally,
    /// The schedule, which says when each request was due.
    pub(crate) schedule: Option<Schedule>,
    /// Start and end of the window.
    pub(crate) counted: (Instant, Instant),
}

impl Outcome {
    /// The broker's CPU time per answered request, in microseconds.
    pub(crate) fn cpu_micros_per_request(&self) -> f64 {
        self.cpu_seconds * 1e6 / (self.closed.requests + self.scheduled.requests) as f64
    }
}

impl Plan<'_> {
    /// Runs the measurement.
    ///
    /// # Errors
    /// If a response is an error or does not arrive, a connection ends, or a signal has been received.
    pub(crate) fn run(self) -> Result<Outcome> {
        let poller = Poller::new()?;
        let mut lanes = Vec::new();
        let mut endings = Vec::new();
        for closed in self.closed {
            let pace = Pace::InFlight(closed.in_flight);
            await_room(&self.target, lanes.len())?;

            lanes.push(Lane::open(
                &self.target,
                closed.exchange,
                pace,
                &poller,
                lanes.len(),
            )?);

            endings.push(closed.ending);
        }

        let first_scheduled = lanes.len();
        let mut per_second = None;

        if let Some(scheduled) = self.scheduled {
            per_second = Some(scheduled.per_second);

            for exchange in scheduled.exchanges {
                await_room(&self.target, lanes.len())?;

                lanes.push(Lane::open(
                    &self.target,
                    exchange,
                    Pace::Scheduled,
                    &poller,
                    lanes.len(),
                )?);

                endings.push(Ending::Drained);
            }
        }

        let schedule = per_second.map(|per_second| Schedule::new(Instant::now(), per_second));
        let meter = Meter::new(self.window, self.cpu);
        let closed = Tally::default();
        let scheduled = Tally::default();
        let mut drive = Drive {
            poller,
            lanes,
            endings,
            first_scheduled,
            schedule,
            next_due: 0,
            meter,
            closed,
            scheduled,
        };

        drive.run()?;
        let (seconds, cpu_seconds_of_each) = drive.meter.used();
        Ok(Outcome {
            seconds,
            cpu_seconds: cpu_seconds_of_each.iter().sum(),
            cpu_seconds_of_each,
            closed: drive.closed,
            scheduled: drive.scheduled,
            schedule,
            counted: drive.meter.counted(),
        })
    }
}

/// A measurement in progress.
struct Drive<'a> {
    poller: Poller,
    lanes: Vec<Lane<'a>>,
    /// How each lane finishes.
    endings: Vec<Ending>,
    first_scheduled: usize,
    schedule: Option<Schedule>,
    /// Number of the next scheduled request.
    next_due: u64,
    meter: Meter,
    closed: Tally,
    scheduled: Tally,
}

impl Drive<'_> {
    fn run(&mut self) -> Result<()> {
        for lane in &mut self.lanes {
            lane.send(&self.poller, false)?;
        }

        let mut ready = Vec::new();
        let mut ended = None;
        loop {
            interrupt::check()?;

            let now = Instant::now();
            let moved = self.closed.moved_in_all.bytes + self.scheduled.moved_in_all.bytes;
            let over = self.meter.advance(now, moved)? == Phase::Over;
            if over {
                let ended = *ended.get_or_insert(now);

                if self.is_drained() {
                    return Ok(());
                }

                ensure!(
                    now < ended + DRAIN_LIMIT,
                    "requests are still in flight after {DRAIN_LIMIT:?}"
                );
            } else {
                self.send_due(now)?;
            }

            let timeout = self.timeout(now, over);
            self.poller.wait(&mut ready, Some(timeout))?;

            let now = Instant::now();
            for &token in &ready {
                self.serve(token, now, over)?;
            }
        }
    }

    fn is_drained(&self) -> bool {
        let read = self.closed.moved_in_all.records;
        let produced = self.scheduled.moved_in_all.records;
        self.lanes
            .iter()
            .zip(&self.endings)
            .all(|(lane, ending)| match ending {
                Ending::Drained => lane.is_quiet(),
                Ending::Dropped | Ending::Uncounted => true,
                Ending::Following => read >= produced,
            })
    }

    fn send_due(&mut self, now: Instant) -> Result<()> {
        let Some(schedule) = self.schedule else {
            return Ok(());
        };

        let count = (self.lanes.len() - self.first_scheduled) as u64;
        while schedule.due(self.next_due) <= now {
            let turn = usize::try_from(self.next_due % count)?;
            let lane = &mut self.lanes[self.first_scheduled + turn];
            lane.due(schedule.due(self.next_due));
            lane.send(&self.poller, false)?;
            self.next_due += 1;
        }

        Ok(())
    }

    fn timeout(&self, now: Instant, over: bool) -> Duration {
        if over {
            return WAIT_MAX;
        }

        let mut next = self.meter.next_change();

        if let Some(schedule) = self.schedule {
            next = next.min(schedule.due(self.next_due));
        }

        next.saturating_duration_since(now).min(WAIT_MAX)
    }

    /// Processes the responses of a lane and sends the requests that may follow.
    fn serve(&mut self, token: usize, now: Instant, over: bool) -> Result<()> {
        let lane = &mut self.lanes[token];

        if self.endings[token] == Ending::Uncounted {
            lane.receive(now, |_, _| {})?;
            return lane.send(&self.poller, over);
        }

        let on_schedule = lane.pace() == Pace::Scheduled;
        let tally = if on_schedule {
            &mut self.scheduled
        } else {
            &mut self.closed
        };

        let meter = &self.meter;
        let counting = meter.phase() == Phase::Counting;
        lane.receive(now, |since, moved| {
            tally.moved_in_all.records += moved.records;
            tally.moved_in_all.bytes += moved.bytes;

            if counting {
                tally.requests += 1;
                tally.moved.records += moved.records;
                tally.moved.bytes += moved.bytes;
            }

            // A scheduled request counts if it was due within the window, however late its response. For a closed loop,
            // the response must arrive within the window.
            if if on_schedule {
                meter.covers(since)
            } else {
                counting
            } {
                tally.latencies.record(now.saturating_duration_since(since));
            }
        })?;

        lane.send(
            &self.poller,
            over && self.endings[token] != Ending::Following,
        )
    }
}
