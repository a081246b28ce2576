//! Allocates ports for brokers. They are below the system's range for outgoing connections, so that a stopped broker
//! keeps its port until it is started again.

use std::net::TcpListener;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Mutex, PoisonError};

const FIRST: u16 = 16_000;
const COUNT: u16 = 12_000;

static NEXT: AtomicU16 = AtomicU16::new(0);

/// A newly spawned process briefly inherits all sockets of this one, so a port probed at that moment would stay taken.
/// This lock keeps probing and spawning apart.
pub(crate) static LOOKING_OR_STARTING: Mutex<()> = Mutex::new(());

/// A free port on the loopback address that this process has not used before.
#[expect(
    clippy::missing_panics_doc,
    reason = "there is no recovery if twelve thousand ports are taken"
)]
pub fn free_port() -> u16 {
    // A concurrent run of the suite starts at another port.
    let start = std::process::id().wrapping_mul(97) % u32::from(COUNT);
    let start = u16::try_from(start).unwrap_or(0);
    for _ in 0..COUNT {
        let port = FIRST + (start + NEXT.fetch_add(1, Ordering::Relaxed) % COUNT) % COUNT;
        if is_free(port) {
            return port;
        }
    }

    panic!("no free port between {FIRST} and {}", FIRST + COUNT);
}

/// Whether this port of the loopback address is free.
#[must_use]
pub fn is_free(port: u16) -> bool {
    let _looking = LOOKING_OR_STARTING
        .lock()
        .unwrap_or_else(PoisonError::into_inner);
    TcpListener::bind(("127.0.0.1", port)).is_ok()
}
