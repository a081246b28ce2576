//! Looks up names with the system's resolver.
//!
//! While no name server answers, a lookup blocks for many seconds and cannot be cancelled. So it gets a thread of its
//! own instead of one that a runtime needs, and all callers that ask for the name meanwhile share it.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit, watch};

/// The result of a lookup. `None` until it has ended.
type LookupResult = Option<Result<Vec<SocketAddr>, Arc<io::Error>>>;

static RUNNING: Mutex<BTreeMap<String, watch::Receiver<LookupResult>>> =
    Mutex::new(BTreeMap::new());
/// Limits the number of threads.
static THREADS: Semaphore = Semaphore::const_new(256);

/// Returns the distinct addresses of a host, in the system's order. The host may be an address itself.
///
/// # Errors
/// The resolver's error.
pub async fn look_up(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = host.parse() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }

    let mut result = join_or_start(host, THREADS.acquire().await.map_err(io::Error::other)?)?;
    let found = result
        .wait_for(Option::is_some)
        .await
        .map_err(io::Error::other)?
        .clone();
    let found = found
        .transpose()
        .map_err(io::Error::other)?
        .unwrap_or_default();

    let mut addresses = Vec::new();
    for mut address in found {
        address.set_port(port);
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }

    Ok(addresses)
}

#[expect(
    clippy::disallowed_methods,
    reason = "the system's resolver blocks, and no simulation uses it"
)]
fn join_or_start(
    host: &str,
    permit: SemaphorePermit<'static>,
) -> io::Result<watch::Receiver<LookupResult>> {
    let mut running = RUNNING.lock();
    if let Some(result) = running.get(host) {
        return Ok(result.clone());
    }

    let name = host.to_owned();
    let (done, result) = watch::channel(None);
    std::thread::Builder::new()
        .name("dohle-lookup".to_owned())
        .spawn(move || {
            let found = (name.as_str(), 0)
                .to_socket_addrs()
                .map(Iterator::collect)
                .map_err(Arc::new);
            RUNNING.lock().remove(&name);
            done.send_replace(Some(found));
            drop(permit);
        })?;

    running.insert(host.to_owned(), result.clone());
    Ok(result)
}
