//! Puts a distance in front of a listener. It works without root, and without the kernel's `netem`, which many systems
//! lack.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::sync_channel;
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use crate::ports::free_port;

/// How often a relay looks whether its target listens again.
const LOOK_EVERY: Duration = Duration::from_millis(10);
const CHUNK_BYTES: usize = 64 * 1024;
/// The number of chunks on their way in one direction, beyond which the sender has to wait.
const CHUNKS_MAX: usize = 1024;

/// Forwards connections to a target until it is dropped.
///
/// Bytes take half a round trip in each direction, and the first ones wait a whole one more, as they would for the
/// handshake of TCP. The relay listens only while its target does, because nodes recognise a dead process by refused
/// connections. Unlike on a real network, these refusals arrive at once.
#[derive(Debug)]
pub struct Relay(Arc<Route>);

#[derive(Debug)]
struct Route {
    address: String,
    target: String,
    round_trip: Duration,
    is_dropped: AtomicBool,
    connection_count: AtomicUsize,
}

impl Relay {
    /// Starts a relay on a free port of 127.0.0.1, in front of `target`, which is `host:port`.
    #[must_use]
    pub fn start(target: String, round_trip: Duration) -> Self {
        let address = format!("127.0.0.1:{}", free_port());
        let is_dropped = AtomicBool::new(false);
        let connection_count = AtomicUsize::new(0);
        let route = Arc::new(Route {
            address,
            target,
            round_trip,
            is_dropped,
            connection_count,
        });

        let own = Arc::clone(&route);
        spawn(move || {
            while !own.is_dropped.load(Ordering::Relaxed) {
                if let Ok(listener) =
                    TcpStream::connect(&own.target).and_then(|_| TcpListener::bind(&own.address))
                {
                    own.accept(&listener);
                }

                sleep(LOOK_EVERY);
            }
        });

        Self(route)
    }

    /// Where the relay listens: `host:port`.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.0.address
    }

    /// How many connections the relay has accepted.
    #[must_use]
    pub fn connection_count(&self) -> usize {
        self.0.connection_count.load(Ordering::Relaxed)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.0.is_dropped.store(true, Ordering::Relaxed);
        self.0.wake();
    }
}

impl Route {
    /// Forwards new connections until the target refuses one, or the relay is dropped.
    fn accept(self: &Arc<Self>, listener: &TcpListener) {
        while let Ok((near, _)) = listener.accept() {
            if self.is_dropped.load(Ordering::Relaxed) {
                return;
            }

            self.connection_count.fetch_add(1, Ordering::Relaxed);

            let established = Instant::now() + self.round_trip;
            let Ok(far) = TcpStream::connect(&self.target) else {
                return;
            };

            let near = Arc::new(near);
            let far = Arc::new(far);
            self.forward(Arc::clone(&near), Arc::clone(&far), established);
            self.forward(far, near, established);
        }
    }

    /// Forwards one direction of a connection, with one thread that takes the time of arrival and one that waits.
    fn forward(
        self: &Arc<Self>,
        source: Arc<TcpStream>,
        sink: Arc<TcpStream>,
        established: Instant,
    ) {
        let (sender, on_the_way) = sync_channel(CHUNKS_MAX);
        let one_way = self.round_trip / 2;
        let route = Arc::clone(self);

        spawn(move || {
            let mut buffer = vec![0; CHUNK_BYTES];
            loop {
                let count = match (&*source).read(&mut buffer) {
                    Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                    read => read.unwrap_or(0),
                };

                // An empty chunk is the end of the stream, which takes its time, too.
                if sender
                    .send((
                        Instant::now().max(established) + one_way,
                        buffer[..count].to_vec(),
                    ))
                    .is_err()
                    || count == 0
                {
                    return;
                }
            }
        });

        spawn(move || {
            let _ = sink.set_nodelay(true);

            for (due, chunk) in on_the_way {
                sleep(due.saturating_duration_since(Instant::now()));
                if (&*sink).write_all(&chunk).is_err() {
                    break;
                }
            }

            // If the target has died, the relay must refuse the connection that follows this one.
            if TcpStream::connect(&route.target).is_err() {
                route.wake();
            }

            let _ = sink.shutdown(Shutdown::Write);
        });
    }

    /// Has the thread that accepts connections look at the target and at `is_dropped`, and waits until it has.
    fn wake(&self) {
        if let Ok(mut connection) = TcpStream::connect(&self.address) {
            let _ = connection
                .set_read_timeout(Some(LOOK_EVERY))
                .and_then(|()| connection.read(&mut [0]));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::waiting::{PATIENCE, wait_for};

    #[test]
    fn relay_delays_bytes_and_refuses_connections_while_its_target_does() {
        let target = format!("127.0.0.1:{}", free_port());
        let round_trip = Duration::from_millis(40);
        let relay = Relay::start(target.clone(), round_trip);
        for _ in 0..2 {
            wait_for("a refusal", PATIENCE, || {
                TcpStream::connect(relay.address()).err()
            })
            .unwrap();

            let listener = TcpListener::bind(&target).unwrap();
            let connect = || Some((Instant::now(), TcpStream::connect(relay.address()).ok()?));
            let (began, mut near) = wait_for("the relay to listen", PATIENCE, connect).unwrap();
            near.write_all(b"?").unwrap();

            // The relay's own connections end without a byte.
            let mut far = listener
                .incoming()
                .flatten()
                .find(|far| far.peek(&mut [0]).unwrap() == 1)
                .unwrap();
            far.read_exact(&mut [0]).unwrap();
            far.write_all(b"!").unwrap();
            drop((listener, far));

            let mut answer = Vec::new();
            near.read_to_end(&mut answer).unwrap();
            assert_eq!(answer, b"!");
            assert!(began.elapsed() >= 2 * round_trip);
        }
    }
}
