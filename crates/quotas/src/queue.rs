//! The connections that wait for room in one quota. Without an order, small fetches would take the room that a large
//! one waits for.

use std::time::Duration;

/// How long after the end of a connection's delay others leave room for it.
const GRACE: Duration = Duration::from_secs(1);
/// How long after the end of its delay a connection keeps its place. An application may be busy for a while before it
/// fetches again.
const PLACE_KEPT: Duration = Duration::from_secs(60);
/// The most places in a queue, which bounds the work for one fetch. Further connections get a place once there is one.
const PLACES_MAX: usize = 1024;

#[derive(Debug)]
struct Waiter {
    connection: u64,
    amount: f64,
    /// When the connection's delay ends.
    due: Duration,
}

impl Waiter {
    fn is_expected(&self, now: Duration) -> bool {
        now < self.due + GRACE
    }
}

/// The waiting connections, in the order of their first refusals.
#[derive(Debug, Default)]
pub(crate) struct Queue(Vec<Waiter>);

impl Queue {
    /// The number of other connections that are expected back.
    pub(crate) fn others(&self, connection: u64, now: Duration) -> usize {
        self.0
            .iter()
            .filter(|place| place.connection != connection && place.is_expected(now))
            .count()
    }

    /// The amount that a connection has to leave for those before it.
    pub(crate) fn amount_before(&self, connection: u64, now: Duration) -> f64 {
        let before = self
            .0
            .iter()
            .take_while(|place| place.connection != connection);

        before
            .filter(|place| place.is_expected(now))
            .map(|place| place.amount)
            .sum()
    }

    /// Whether a connection has waited, and has returned only after others stopped leaving room for it.
    pub(crate) fn is_late(&self, connection: u64, now: Duration) -> bool {
        self.0
            .iter()
            .any(|place| place.connection == connection && !place.is_expected(now))
    }

    /// Gives a connection a place if it has none, and expects it back at `due`.
    pub(crate) fn wait(&mut self, connection: u64, amount: f64, due: Duration) {
        let place = Waiter {
            connection,
            amount,
            due,
        };

        if let Some(known) = self
            .0
            .iter_mut()
            .find(|known| known.connection == connection)
        {
            *known = place;
        } else if self.0.len() < PLACES_MAX {
            self.0.push(place);
        }
    }

    pub(crate) fn leave(&mut self, connection: u64) {
        self.0.retain(|place| place.connection != connection);
    }

    pub(crate) fn forget_absent(&mut self, now: Duration) {
        self.0.retain(|place| now < place.due + PLACE_KEPT);
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.0.capacity() * size_of::<Waiter>()
    }
}
