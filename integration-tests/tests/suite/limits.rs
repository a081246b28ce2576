//! Limits on requests and connections. Clients that exceed one are refused or have to wait, and the log reports it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::{Broker, BrokerOptions, binary};
use dohle_integration_tests::nodes::combined;
use dohle_integration_tests::observer::Observer;
use dohle_integration_tests::process::said;
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::{Completion, Trial};
use rustix::process::Signal;

use crate::raw_connection::{
    API_VERSIONS, RECORD, RawConnection, Witness, batch, frame, header, metadata_request,
    produce_request, produced,
};
use crate::stage::{Suite, trial_with_brokers};

const TOPIC: &str = "topic";
const WITNESSED: &str = "witnessed";

type Test = fn() -> Result<()>;

pub(crate) fn trials(_: &Arc<Suite>) -> Vec<Trial> {
    let tests: [(&'static str, Test); 12] = [
        ("request_size", request_size),
        ("idle_connections", idle_connections),
        ("connections", || {
            concurrent_connections("max.connections=6")
        }),
        ("connections_per_listener", || {
            concurrent_connections("listener.name.plaintext.max.connections=6")
        }),
        ("connections_per_address", || {
            connections_per_address("max.connections.per.ip=4")
        }),
        ("connections_of_specific_address", || {
            connections_per_address("max.connections.per.ip.overrides=127.0.0.1:4")
        }),
        ("connection_rate", || {
            connection_rate("max.connection.creation.rate=5")
        }),
        ("connection_rate_per_listener", || {
            connection_rate("listener.name.plaintext.max.connection.creation.rate=5")
        }),
        ("request_memory", request_memory),
        ("memory_limit", memory_limit),
        (
            "memory_limit_with_a_paused_follower",
            memory_limit_with_a_paused_follower,
        ),
        ("open_files", open_files),
    ];

    let trial = |(name, test): (&'static str, Test)| {
        trial_with_brokers(format!("limits::{name}"), move || {
            test().map(|()| Completion::Completed)
        })
    };
    tests.into_iter().map(trial).collect()
}

/// Starts a broker with these options and two topics, and a client that must be served throughout.
fn start(options: BrokerOptions) -> Result<(Broker, Witness)> {
    let broker = Broker::start(options)?;
    {
        let observer = Observer::new(&broker.bootstrap())?;
        observer.create_topic(TOPIC, 1, &[])?;
        observer.create_topic(WITNESSED, 1, &[])?;
    }

    let witness = Witness::of(&broker.bootstrap(), WITNESSED)?;
    Ok((broker, witness))
}

/// Runs `test`. If it fails, adds the end of the broker's log to the error.
fn explained(broker: &Broker, test: impl FnOnce() -> Result<()>) -> Result<()> {
    test().with_context(|| format!("the broker's log ends with:\n{}", broker.last_words()))
}

/// A valid request, padded to `size` bytes. The broker ignores the padding.
fn request_of(size: usize) -> Vec<u8> {
    let mut request = header(API_VERSIONS, 0);
    request.resize(size, 0);
    request
}

fn request_size() -> Result<()> {
    let (broker, mut witness) = start(BrokerOptions::with(&["socket.request.max.bytes=10000"]))?;
    explained(&broker, || {
        RawConnection::to(&broker.bootstrap())?.call(&request_of(10_000))?;

        let mut connection = RawConnection::to(&broker.bootstrap())?;
        connection.send(&frame(&request_of(10_001)))?;
        ensure!(
            connection.until_closed()?.is_empty(),
            "the request was answered"
        );

        broker.wait_for_log(&[&connection.name()?, "invalid frame size 10001"])?;
        witness.looks()
    })
}

fn idle_connections() -> Result<()> {
    let (broker, mut witness) = start(BrokerOptions::with(&["connections.max.idle.ms=1000"]))?;
    explained(&broker, || {
        let mut idle = RawConnection::to(&broker.bootstrap())?;
        idle.call(&request_of(10))?;

        let mut begun = RawConnection::to(&broker.bootstrap())?;
        begun.send(&frame(&request_of(100))[..50])?;

        // The witness is active and therefore not idle.
        wait_for("the idle connections to be closed", PATIENCE, || {
            let looked = witness.looks();
            let open = idle.is_open().and_then(|idle| Ok(idle || begun.is_open()?));
            match looked.and(open) {
                Ok(true) => None,
                Ok(false) => Some(Ok(())),
                Err(error) => Some(Err(error)),
            }
        })??;

        broker.wait_for_log(&[
            &begun.name()?,
            "idle for too long, with 50 bytes of a request received",
        ])?;

        let name = idle.name()?;
        ensure!(
            !broker.log().iter().any(|line| line.contains(&name)),
            "an idle connection was logged"
        );

        witness.looks()
    })
}

/// At most six connections are served; the next one waits until another one is closed.
fn concurrent_connections(setting: &str) -> Result<()> {
    let (broker, mut witness) = start(BrokerOptions::with(&[setting]))?;
    explained(&broker, || {
        let mut connections: Vec<RawConnection> = Vec::new();
        // The observer's connections close at some point, so connect until the limit is reported.
        wait_for("the connection limit to be reached", PATIENCE, || {
            let connected = RawConnection::to(&broker.bootstrap()).and_then(|mut connection| {
                connection.send(&frame(&request_of(10)))?;
                connections.push(connection);
                Ok(())
            });
            let waits = |line: &String| line.contains("connection limit reached");

            match connected {
                Ok(()) => broker.log().iter().any(waits).then_some(Ok(())),
                Err(error) => Some(Err(error)),
            }
        })??;

        ensure!(
            connections.len() >= 6,
            "only {} connections were accepted besides the witness",
            connections.len()
        );

        let mut last = connections.pop().context("there are connections")?;
        witness.looks()?;
        ensure!(
            last.is_open()?,
            "a connection above the limit was answered or closed"
        );

        connections.clear();
        last.answer().context("wait for a free place")?;
        witness.looks()
    })
}

/// At most four connections are served; others are closed.
fn connections_per_address(setting: &str) -> Result<()> {
    let (broker, mut witness) = start(BrokerOptions::with(&[setting]))?;
    explained(&broker, || {
        let mut connections: Vec<RawConnection> = Vec::new();
        let mut refused = wait_for("a connection to be refused", PATIENCE, || {
            let called = RawConnection::to(&broker.bootstrap()).map(|mut connection| {
                let answered = connection.call(&request_of(10)).is_ok();
                (connection, answered)
            });
            match called {
                Ok((connection, true)) => {
                    connections.push(connection);
                    None
                }
                Ok((connection, false)) => Some(Ok(connection)),
                Err(error) => Some(Err(error)),
            }
        })??;

        ensure!(
            connections.len() <= 3,
            "{} connections were accepted besides the witness",
            connections.len()
        );
        ensure!(
            refused.until_closed()?.is_empty(),
            "the refused connection was answered"
        );

        broker.wait_for_log(&[
            "rejected a connection: too many from its address",
            "peer=127.0.0.1",
            "address_max=4",
        ])?;

        witness.looks()?;
        connections.clear();
        wait_for("a new connection to be accepted", PATIENCE, || {
            RawConnection::to(&broker.bootstrap())
                .and_then(|mut connection| connection.call(&request_of(10)))
                .ok()
        })?;

        Ok(())
    })
}

/// At most five connections are accepted per second. Connections above that rate wait, but all are served.
fn connection_rate(setting: &str) -> Result<()> {
    const RATE: u32 = 5;
    // One second's worth of connections may come at once, plus one that becomes due at that moment.
    const AT_ONCE: u32 = RATE + 1;
    const CONNECTIONS: u32 = 20;

    let (broker, mut witness) = start(BrokerOptions::with(&[setting]))?;
    explained(&broker, || {
        let begin = Instant::now();
        let mut connections: Vec<RawConnection> = (0..CONNECTIONS)
            .map(|_| RawConnection::to(&broker.bootstrap()))
            .collect::<Result<_>>()?;
        for connection in &mut connections {
            connection.send(&frame(&request_of(10)))?;
        }

        // Existing connections are not delayed.
        witness.looks()?;

        for connection in &mut connections {
            connection.answer()?;
        }

        let at_least = Duration::from_secs(1) * (CONNECTIONS - AT_ONCE) / RATE;
        ensure!(
            begin.elapsed() >= at_least,
            "all connections were served within {:?}",
            begin.elapsed()
        );

        witness.looks()
    })
}

/// Requests that arrive slowly and together exceed the memory limit for requests are all served.
fn request_memory() -> Result<()> {
    let (broker, mut witness) = start(BrokerOptions::with(&[
        "socket.request.max.bytes=200000",
        "queued.max.request.bytes=200000",
    ]))?;

    explained(&broker, || {
        // All records have the same offset, so the batch is refused, but only after it was read completely.
        let request = frame(&produce_request(
            TOPIC,
            &batch(0, 9000, &RECORD.repeat(9000)),
        ));
        let mut connections: Vec<RawConnection> = (0..50)
            .map(|_| RawConnection::to(&broker.bootstrap()))
            .collect::<Result<_>>()?;

        let (first, rest) = request.split_at(request.len() / 2);
        for connection in &mut connections {
            connection.send(first)?;
        }

        for connection in &mut connections {
            connection.send(rest)?;
        }

        for connection in &mut connections {
            let (error, _) = produced(TOPIC, &connection.answer()?)?;
            ensure!(
                error != 0,
                "a batch whose records have equal offsets was accepted"
            );
        }

        witness.looks()
    })
}

/// A request with a record of 1 MB.
fn large_request(topic: &str) -> Vec<u8> {
    // The varints are the sizes of the record and of its value.
    let record = [
        &[0x90, 0x89, 0x7a, 0, 0, 0, 1, 0x80, 0x89, 0x7a][..],
        &vec![0; 1_000_001],
    ]
    .concat();
    frame(&produce_request(topic, &batch(0, 1, &record)))
}

/// Producers pause just before the end of requests that add up to twice the limit. `scripts/memory-limit` tries more
/// loads, in cgroups.
fn memory_limit() -> Result<()> {
    const LIMIT_BYTES: u64 = 64 << 20;

    let (broker, mut witness) = start(BrokerOptions::with(&[&format!(
        "memory.limit.bytes={LIMIT_BYTES}"
    )]))?;
    explained(&broker, || {
        let request = large_request(TOPIC);
        let before = broker.memory()?;
        let (first, last) = request.split_at(request.len() - 1);
        let connections = (0..135)
            .map(|_| RawConnection::to(&broker.bootstrap()))
            .collect::<Result<Vec<_>>>()?;

        let pause_end = Instant::now() + Duration::from_secs(2);
        let produce = |mut connection: RawConnection| {
            connection.send(first)?;
            std::thread::sleep(pause_end.saturating_duration_since(Instant::now()));
            connection.send(last)?;

            let (error, _) = produced(TOPIC, &connection.answer()?)?;
            ensure!(error == 0, "error code {error}");

            Ok(())
        };

        std::thread::scope(|scope| {
            let producers: Vec<_> = connections
                .into_iter()
                .map(|it| scope.spawn(move || produce(it)))
                .collect();

            producers
                .into_iter()
                .try_for_each(|producer| producer.join().expect("a producer does not panic"))
        })?;

        // The peak includes the pages of the program, whose number depends on the build.
        let growth = broker.memory()?.peak - before.peak;
        ensure!(
            before.own + growth < LIMIT_BYTES,
            "the broker grew by {growth} bytes from {before:?}"
        );

        witness.looks()
    })
}

/// Requests that wait for a follower do not keep their memory, so other topics are served meanwhile.
fn memory_limit_with_a_paused_follower() -> Result<()> {
    let cluster = combined(3)?
        .settings("memory.limit.bytes=67108864\nbroker.session.timeout.ms=60000")
        .start()?;
    let address = cluster[1].address();
    let program = binary()?.display().to_string();
    for (topic, replicas) in [(TOPIC, "1:2"), (WITNESSED, "1")] {
        let line = format!(
            "kafka-topics --bootstrap-server {address} --create --topic {topic} --replica-assignment {replicas}"
        );
        said(&program, &line.split(' ').collect::<Vec<_>>())?;
    }

    let replicated = large_request(TOPIC);
    let alone = large_request(WITNESSED);
    let produce = |topic: &str, request: &[u8]| {
        let (error, _) = produced(topic, &RawConnection::to(&address)?.call(&request[4..])?)?;
        ensure!(error == 0, "error code {error}");
        Ok(())
    };
    wait_for("the topics", PATIENCE, || {
        produce(TOPIC, &replicated)
            .and(produce(WITNESSED, &alone))
            .ok()
    })?;
    cluster[2].signal(Signal::STOP)?;

    // Three times the budget for requests.
    let mut waiting = (0..16)
        .map(|_| RawConnection::to(&address))
        .collect::<Result<Vec<_>>>()?;
    waiting
        .iter_mut()
        .try_for_each(|connection| connection.send(&replicated))?;

    let segment = cluster[1].data().join(format!("{TOPIC}-0/{:020}.log", 0));
    wait_for("the leader to write them", PATIENCE, || {
        (segment.metadata().ok()?.len() > 17_000_000).then_some(())
    })?;
    produce(WITNESSED, &alone)?;
    cluster[2].signal(Signal::CONT)?;

    for connection in &mut waiting {
        let (error, _) = produced(TOPIC, &connection.answer()?)?;
        ensure!(
            error == 0,
            "error code {error}: memory became free only when requests timed out"
        );
    }

    Ok(())
}

/// Opens connections until no more are accepted. The broker must still have enough file descriptors for its logs.
fn open_files() -> Result<()> {
    let (broker, mut witness) = start(BrokerOptions {
        open_files_max: Some(800),
        ..BrokerOptions::default()
    })?;

    explained(&broker, || {
        broker.wait_for_log(&[
            "limit of open files",
            "open_files_max=800",
            "connections_max=600",
        ])?;

        let observer = Observer::new(&broker.bootstrap())?;
        // This connects the observer to the controller before the connection limit is reached.
        observer.create_topic("created-before", 1, &[])?;

        let mut connections = Vec::new();
        // More than the limit: some wait in the backlog.
        for _ in 0..630 {
            let mut connection = RawConnection::to(&broker.bootstrap())?;
            connection.send(&frame(&metadata_request(TOPIC)))?;
            connections.push(connection);
        }

        broker.wait_for_log(&["connection limit reached"])?;
        observer.create_topic("created-meanwhile", 8, &[])?;
        witness.looks()?;

        for line in broker.log() {
            ensure!(!line.contains("Too many open files"), "{line}");
        }

        drop(connections);
        observer.send_numbered("created-meanwhile", 7, "record", 10)?;
        Ok(())
    })
}
