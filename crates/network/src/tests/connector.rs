//! Connections to a name, whose addresses behave according to their last byte.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::simulated::SimulatedNetwork;
use crate::{ByteStream, Connect, Connector};

const RIGHT: u8 = 1;
const SILENT: u8 = 2;
const CLOSED: u8 = 3;
const WRONG: u8 = 4;
const HANGING: u8 = 5;

fn address(last: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, last], 9092))
}

/// Has the answers to the next lookups. Further ones get none.
#[derive(Debug)]
struct Network(Mutex<std::vec::IntoIter<Vec<SocketAddr>>>);

impl Connect for Network {
    fn resolve<'a>(&'a self, _: &'a str, _: u16) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        match self.0.lock().next() {
            Some(addresses) => Box::pin(std::future::ready(Ok(addresses))),
            None => Box::pin(std::future::pending()),
        }
    }

    fn connect(&self, to: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move {
            if to == address(SILENT) {
                std::future::pending::<()>().await;
            }

            let network = SimulatedNetwork::new(1);
            let _acceptor = (to != address(CLOSED)).then(|| network.listen("only", to));
            Ok(Box::new(network.connect("only")?) as Box<dyn ByteStream>)
        })
    }
}

/// The error, which is empty after a success, and the milliseconds that have passed.
async fn connect(answers: &[&[u8]]) -> (String, u128) {
    let answers: Vec<_> = answers
        .iter()
        .map(|answer| answer.iter().copied().map(address).collect())
        .collect();
    let connector = Connector::new(Arc::new(Network(Mutex::new(answers.into_iter()))));
    let began = Instant::now();

    let handshakes = |stream: Box<dyn ByteStream>| async move {
        match stream.peer_address() {
            peer if peer == address(HANGING) => std::future::pending().await,
            peer if peer == address(RIGHT) => Ok(()),
            _ => Err("another node"),
        }
    };

    let outcome = connector
        .connect(("name", 9092), began + Duration::from_secs(10), handshakes)
        .await;
    (
        outcome
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default(),
        began.elapsed().as_millis(),
    )
}

#[tokio::test(start_paused = true)]
async fn no_address_keeps_the_next_one_waiting_for_long() {
    for (first, time_ms) in [(CLOSED, 0), (WRONG, 0), (SILENT, 250), (HANGING, 1000)] {
        assert_eq!(
            connect(&[&[first, RIGHT]]).await,
            (String::new(), time_ms),
            "{first}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn name_is_looked_up_again_while_its_address_does_not_answer() {
    for stale in [SILENT, HANGING] {
        assert_eq!(
            connect(&[&[stale], &[], &[RIGHT]]).await,
            (String::new(), 2000),
            "{stale}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn error_is_that_of_the_attempt_which_came_furthest() {
    assert_eq!(
        connect(&[&[WRONG, CLOSED]]).await,
        ("another node".to_owned(), 0)
    );
    assert_eq!(
        connect(&[&[CLOSED, SILENT]]).await,
        ("connection refused".to_owned(), 10_000)
    );
    assert_eq!(
        connect(&[&[SILENT]]).await,
        ("timed out".to_owned(), 10_000)
    );
    assert_eq!(
        connect(&[]).await.0,
        "the lookup of its name has failed: no name server has answered in time"
    );
}
