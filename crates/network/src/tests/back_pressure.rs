//! Limits on what a peer can make the server hold in memory.

use std::sync::Arc;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use super::{CLIENTS, GATHERED, SINGLE, Simulation, request, settle, text};
use crate::ConnectionLimits;

#[tokio::test(start_paused = true)]
async fn requests_of_a_peer_that_does_not_read_are_not_started() {
    let simulation = Simulation::start(1);
    let mut client = simulation.network.connect(CLIENTS).unwrap();
    let requests: Vec<_> = (100..400)
        .flat_map(|number| request(SINGLE, &format!("big {number} 100000")))
        .collect();
    client.write_all(&requests).await.unwrap();
    tokio::time::sleep(Duration::from_secs(10)).await;

    // Only the responses in transit, and those of one turn.
    let started = simulation.service.count("start");
    assert!((3..20).contains(&started), "{started}");

    for number in 100..400 {
        let answer = text(&mut client).await.unwrap();
        assert!(answer.starts_with(&number.to_string()), "{number}");
    }
}

#[tokio::test(start_paused = true)]
async fn number_of_pending_requests_is_limited() {
    let simulation = Simulation::start(2);
    let mut client = simulation.network.connect(CLIENTS).unwrap();
    let requests: Vec<_> = (0..600)
        .flat_map(|number| request(GATHERED, &format!("later {number}")))
        .collect();
    client.write_all(&requests).await.unwrap();
    settle().await;
    assert_eq!(simulation.service.count("start"), 512);

    simulation.service.release("0");
    assert_eq!(text(&mut client).await.unwrap(), "0");

    settle().await;
    assert_eq!(simulation.service.count("start"), 513);
}

#[tokio::test(start_paused = true)]
async fn size_of_pending_requests_is_limited() {
    let simulation = Simulation::start(3);
    let client = simulation.network.connect(CLIENTS).unwrap();
    let (mut reads, mut writes) = tokio::io::split(client);
    let writer = tokio::spawn(async move {
        for number in 0..20 {
            let padding = "x".repeat(1024 * 1024);
            writes
                .write_all(&request(GATHERED, &format!("later {number} {padding}")))
                .await
                .unwrap();
        }
    });

    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(simulation.service.count("start"), 16);

    for number in 0..20 {
        let name = number.to_string();
        simulation.service.saw(&format!("start {name}")).await;
        simulation.service.release(&name);
        assert_eq!(text(&mut reads).await.unwrap(), name);
    }

    writer.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn memory_for_requests_is_reserved_before_they_are_read() {
    let limits = ConnectionLimits {
        queued_request_bytes_max: Some(100_000),
        ..ConnectionLimits::default()
    };
    let simulation = Simulation::with_limits(4, limits);
    let mut first = simulation.network.connect(CLIENTS).unwrap();
    let mut second = simulation.network.connect(CLIENTS).unwrap();
    let large = request(SINGLE, &format!("now a {}", "x".repeat(200_000)));
    first.write_all(&large[..150_000]).await.unwrap();
    settle().await;
    second.write_all(&request(SINGLE, "now b")).await.unwrap();

    let unanswered = timeout(Duration::from_secs(60), text(&mut second)).await;
    assert!(
        unanswered.is_err(),
        "the first connection has reserved the whole budget"
    );

    first.write_all(&large[150_000..]).await.unwrap();
    assert_eq!(text(&mut first).await.unwrap(), "a");
    assert_eq!(text(&mut second).await.unwrap(), "b");
}

#[tokio::test(start_paused = true)]
async fn closing_a_connection_releases_its_reservation() {
    let limits = ConnectionLimits {
        queued_request_bytes_max: Some(100_000),
        ..ConnectionLimits::default()
    };
    let simulation = Simulation::with_limits(5, limits);
    let mut first = simulation.network.connect(CLIENTS).unwrap();
    let mut second = simulation.network.connect(CLIENTS).unwrap();

    first.write_all(&200_000_i32.to_be_bytes()).await.unwrap();
    settle().await;
    second.write_all(&request(SINGLE, "now b")).await.unwrap();
    assert!(
        timeout(Duration::from_secs(60), text(&mut second))
            .await
            .is_err()
    );
    drop(first);
    assert_eq!(text(&mut second).await.unwrap(), "b");
}

fn with_limited_memory(seed: u64, request_bytes: usize) -> Simulation {
    let limits = ConnectionLimits {
        memory: Some(crate::ConnectionMemory {
            requests_bytes: request_bytes,
            paused_requests_bytes: request_bytes / 2,
            urgent_requests_bytes: request_bytes / 4,
            pending_requests_bytes: request_bytes / 4,
            sockets_bytes: request_bytes,
        }),
        unsent_response_bytes_max: 1_000_000,
        ..ConnectionLimits::default()
    };

    Simulation::with_limits(seed, limits)
}

fn large(name: &str) -> Vec<u8> {
    request(GATHERED, &format!("now {name} {}", "x".repeat(200_000)))
}

#[tokio::test(start_paused = true)]
async fn request_gets_the_memory_of_an_earlier_one_of_its_connection() {
    let simulation = with_limited_memory(6, 150_000);
    let mut client = simulation.network.connect(CLIENTS).unwrap();
    client
        .write_all(
            &[
                request(GATHERED, "exclusive a"),
                request(GATHERED, "exclusive b"),
            ]
            .concat(),
        )
        .await
        .unwrap();

    for name in ["a", "b"] {
        assert_eq!(
            timeout(Duration::from_secs(3), text(&mut client))
                .await
                .unwrap()
                .unwrap(),
            name
        );
    }
}

#[tokio::test(start_paused = true)]
async fn requests_of_a_peer_that_does_not_read_give_their_memory_back() {
    let simulation = with_limited_memory(6, 4_000_000);
    let [mut deaf, mut other] = [(); 2].map(|()| simulation.network.connect(CLIENTS).unwrap());
    let requests =
        ["later first", "big a 500000", "exclusive b"].map(|text| request(GATHERED, text));
    deaf.write_all(&requests.concat()).await.unwrap();

    timeout(Duration::from_secs(3), simulation.service.saw("start b"))
        .await
        .unwrap();
    simulation.service.release("first");
    other
        .write_all(&request(GATHERED, "exclusive c"))
        .await
        .unwrap();

    assert_eq!(
        timeout(Duration::from_secs(3), text(&mut other))
            .await
            .unwrap()
            .unwrap(),
        "c"
    );
}

#[tokio::test(start_paused = true)]
async fn peers_that_close_while_a_request_waits_give_their_memory_back() {
    for unfinished_bytes in [0, 50_000] {
        let simulation = with_limited_memory(6, 150_000);
        let mut closed = Vec::new();
        for number in 0..10 {
            let mut client = simulation.network.connect(CLIENTS).unwrap();
            client
                .write_all(&request(SINGLE, &format!("later {number}")))
                .await
                .unwrap();

            settle().await;
            client
                .write_all(&large("cut")[..unfinished_bytes])
                .await
                .unwrap();
            client.shutdown().await.unwrap();
            settle().await;
            closed.push(client);
        }

        let mut producer = simulation.network.connect(CLIENTS).unwrap();
        let served = async {
            producer
                .write_all(&large("b"))
                .await
                .map(|()| text(&mut producer))
                .unwrap()
                .await
        };

        assert_eq!(
            timeout(Duration::from_secs(3), served)
                .await
                .unwrap()
                .unwrap(),
            "b"
        );
        assert_eq!(simulation.server.counters().connections, 11);
    }
}

#[tokio::test(start_paused = true)]
async fn producer_that_pauses_gives_way_and_stays_connected() {
    let simulation = with_limited_memory(6, 150_000);
    let [mut paused, mut producer] = [(); 2].map(|()| simulation.network.connect(CLIENTS).unwrap());
    paused.write_all(&large("a")[..50_000]).await.unwrap();
    settle().await;

    for _ in 0..20 {
        let served = async {
            producer
                .write_all(&large("b"))
                .await
                .map(|()| text(&mut producer))
                .unwrap()
                .await
        };

        assert_eq!(
            timeout(Duration::from_secs(3), served)
                .await
                .unwrap()
                .unwrap(),
            "b"
        );

        tokio::time::sleep(Duration::from_secs(5)).await;
    }

    paused.write_all(&large("a")[50_000..]).await.unwrap();
    assert_eq!(text(&mut paused).await.unwrap(), "a");
}

#[tokio::test(start_paused = true)]
async fn producers_on_slow_links_are_all_served() {
    let simulation = with_limited_memory(6, 150_000);
    let producers = [5_000, 10_000, 20_000, 50_000].map(|bytes_per_second| {
        let mut producer = simulation.network.connect(CLIENTS).unwrap();
        tokio::spawn(async move {
            for part in large("a").chunks(2 * bytes_per_second) {
                producer.write_all(part).await.unwrap();
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            text(&mut producer).await
        })
    });

    for producer in producers {
        assert_eq!(producer.await.unwrap().unwrap(), "a");
    }
}

#[tokio::test(start_paused = true)]
async fn producer_that_cannot_give_way_delays_only_producers_and_is_disconnected_after_30_seconds()
{
    let simulation = with_limited_memory(6, 100_000);
    let [mut stalled, mut producer, mut other] =
        [(); 3].map(|()| simulation.network.connect(CLIENTS).unwrap());
    stalled.write_all(&large("a")[..150_000]).await.unwrap();
    tokio::time::sleep(Duration::from_secs(60)).await;

    assert_eq!(
        simulation.server.counters().connections,
        3,
        "no connection waits for its memory"
    );

    let waiting = tokio::spawn(async move {
        producer.write_all(&large("c")).await.unwrap();
        text(&mut producer).await
    });

    for padding in [0, 20_000] {
        other
            .write_all(&request(SINGLE, &format!("now b {}", "x".repeat(padding))))
            .await
            .unwrap();

        assert_eq!(
            timeout(Duration::from_secs(1), text(&mut other))
                .await
                .unwrap()
                .unwrap(),
            "b"
        );
    }

    tokio::time::sleep(Duration::from_secs(28)).await;
    assert_eq!(simulation.server.counters().connections, 3);
    assert_eq!(
        timeout(Duration::from_secs(5), waiting)
            .await
            .unwrap()
            .unwrap()
            .unwrap(),
        "c"
    );
}

#[tokio::test(start_paused = true)]
async fn throttled_producer_does_not_delay_others() {
    let simulation = with_limited_memory(6, 60_000);
    let [mut throttled, mut producer] =
        [(); 2].map(|()| simulation.network.connect(CLIENTS).unwrap());
    throttled
        .write_all(
            &[
                request(GATHERED, "throttle a 20000"),
                request(GATHERED, "now b"),
            ]
            .concat(),
        )
        .await
        .unwrap();

    assert_eq!(text(&mut throttled).await.unwrap(), "a");

    producer
        .write_all(&request(GATHERED, "now c"))
        .await
        .unwrap();

    assert_eq!(
        timeout(Duration::from_secs(1), text(&mut producer))
            .await
            .unwrap()
            .unwrap(),
        "c"
    );
    assert_eq!(text(&mut throttled).await.unwrap(), "b");
}

#[tokio::test(start_paused = true)]
async fn pending_requests_beyond_the_budget_leave_each_producer_one() {
    let simulation = with_limited_memory(6, 100_000);
    let [mut first, mut second] = [(); 2].map(|()| simulation.network.connect(CLIENTS).unwrap());
    for number in 0..40 {
        first
            .write_all(&request(GATHERED, &format!("later {number}")))
            .await
            .unwrap();
        settle().await;
    }

    assert_eq!(simulation.service.count("start"), 26);

    second.write_all(&request(GATHERED, "now b")).await.unwrap();
    assert_eq!(text(&mut second).await.unwrap(), "b");

    for name in (0..40).map(|number| number.to_string()) {
        simulation.service.saw(&format!("start {name}")).await;
        simulation.service.release(&name);
        assert_eq!(text(&mut first).await.unwrap(), name);
    }
}

#[tokio::test(start_paused = true)]
async fn responses_after_a_pending_request_count_towards_its_budget() {
    let simulation = with_limited_memory(6, 100_000);
    let mut client = simulation.network.connect(CLIENTS).unwrap();
    for text in ["later a", "big b 50000", "big c 50000"] {
        client.write_all(&request(GATHERED, text)).await.unwrap();
        settle().await;
    }

    assert_eq!(simulation.service.count("start"), 2);

    simulation.service.release("a");

    for size_bytes in [1, 50_000, 50_000] {
        assert_eq!(
            timeout(Duration::from_secs(3), text(&mut client))
                .await
                .unwrap()
                .unwrap()
                .len(),
            size_bytes
        );
    }
}

#[tokio::test(start_paused = true)]
async fn requests_with_large_responses_wait_for_unread_ones_if_memory_is_limited() {
    const METADATA: i16 = 3;

    let simulation = with_limited_memory(6, 1_000_000);
    let mut clients = [(); 6].map(|()| simulation.network.connect(CLIENTS).unwrap());
    for client in &mut clients {
        client
            .write_all(&request(METADATA, "big a 1500000"))
            .await
            .unwrap();
        settle().await;
    }

    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(simulation.service.count("start"), 2);

    let mut other = simulation.network.connect(CLIENTS).unwrap();
    other.write_all(&request(SINGLE, "now b")).await.unwrap();
    assert_eq!(text(&mut other).await.unwrap(), "b");

    for reader in clients.map(|mut client| tokio::spawn(async move { text(&mut client).await })) {
        assert_eq!(reader.await.unwrap().unwrap().len(), 1_500_000);
    }
}

#[tokio::test(start_paused = true)]
async fn any_large_request_waits_while_unread_responses_far_exceed_a_limited_memory() {
    const PRODUCE: i16 = 0;
    const FETCH: i16 = 1;

    let simulation = with_limited_memory(6, 1_000_000);
    let mut clients = Vec::new();
    let name = "a".repeat(20_000);
    let mut started_with = async |key, name: &str| {
        let mut client = simulation.network.connect(CLIENTS).unwrap();
        client
            .write_all(&request(key, &format!("big {name} 1900000")))
            .await
            .unwrap();
        clients.push(client);
        settle().await;

        simulation.service.count("start")
    };

    for expected in [1, 2, 3, 3] {
        assert_eq!(started_with(PRODUCE, &name).await, expected);
    }

    assert_eq!(
        (
            started_with(PRODUCE, "small").await,
            started_with(FETCH, &name).await
        ),
        (4, 5)
    );

    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(
        simulation.service.count("start"),
        6,
        "the connections that did not read have ended"
    );
}

/// A peer may take its time reading its responses, until the responses of all peers exceed the memory limit.
#[tokio::test(start_paused = true)]
async fn peers_that_do_not_read_cannot_exhaust_memory() {
    let limits = ConnectionLimits {
        unsent_response_bytes_max: 10_000_000,
        ..ConnectionLimits::default()
    };
    let simulation = Simulation::with_limits(7, limits);
    let ask = async |name: &str| {
        let mut client = simulation.network.connect(CLIENTS).unwrap();
        client
            .write_all(&request(SINGLE, &format!("big {name} 7000000")))
            .await
            .unwrap();

        client
    };

    let mut clients = vec![ask("a").await];
    tokio::time::sleep(Duration::from_secs(100)).await;
    assert_eq!(
        simulation.server.counters().connections,
        1,
        "there is enough memory"
    );

    clients.push(ask("b").await);

    let mut reading = simulation.network.connect(CLIENTS).unwrap();
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert!(
        simulation.server.counters().connections >= 2,
        "the second peer may still start to read"
    );

    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(
        simulation.server.counters().connections,
        2,
        "closing one connection is enough"
    );

    for name in ["c", "d", "e"] {
        clients.push(ask(name).await);
    }

    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(
        simulation.server.counters().connections <= 4,
        "far above the limit: closed immediately"
    );

    reading
        .write_all(&request(SINGLE, "big f 7000000"))
        .await
        .unwrap();
    assert_eq!(
        text(&mut reading).await.unwrap().len(),
        7_000_000,
        "a peer that reads is served"
    );
    drop(clients);
}

/// A peer may take its time sending a large request, until the incomplete requests of all peers
/// exceed the memory limit.
#[tokio::test(start_paused = true)]
async fn peers_that_send_slowly_cannot_exhaust_memory() {
    let limits = ConnectionLimits {
        unfinished_request_bytes_max: 1_000_000,
        ..ConnectionLimits::default()
    };
    let simulation = Simulation::with_limits(8, limits);
    let begin = async || {
        let mut client = simulation.network.connect(CLIENTS).unwrap();
        let whole = request(SINGLE, &format!("now x {}", "x".repeat(900_000)));
        client.write_all(&whole[..700_000]).await.unwrap();
        client
    };

    let connections = || simulation.server.counters().connections;
    let mut clients = vec![begin().await];
    tokio::time::sleep(Duration::from_secs(100)).await;
    assert_eq!(connections(), 1, "there is enough memory");

    clients.push(begin().await);
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(
        connections(),
        1,
        "the peer that has been slow the longest is closed first"
    );

    clients.push(begin().await);
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(connections(), 2, "both have only just started");

    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(connections(), 1, "closing one connection is enough");

    // A peer that keeps sending gets through, whatever the others do.
    let mut sending = simulation.network.connect(CLIENTS).unwrap();
    for number in 0..40 {
        let whole = request(SINGLE, &format!("now {number} {}", "x".repeat(900_000)));
        for part in whole.chunks(100_000) {
            sending.write_all(part).await.unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }

        assert_eq!(text(&mut sending).await.unwrap(), number.to_string());
    }

    for _ in 0..10 {
        clients.push(begin().await);
    }

    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(
        connections() <= 6,
        "far above the limit: closed immediately"
    );

    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(
        connections(),
        2,
        "one of them, and the one that kept sending"
    );
    drop(clients);
}

#[tokio::test(start_paused = true)]
async fn busy_connection_does_not_starve_others() {
    let simulation = Simulation::start(6);
    let busy = simulation.network.connect(CLIENTS).unwrap();
    let (mut reads, mut writes) = tokio::io::split(busy);
    let requests: Arc<[u8]> = (0..5000).flat_map(|_| request(SINGLE, "now a")).collect();
    let writer = tokio::spawn(async move { while writes.write_all(&requests).await.is_ok() {} });
    let reader = tokio::spawn(async move { while text(&mut reads).await.is_some() {} });

    for _ in 0..20 {
        let mut client = simulation.network.connect(CLIENTS).unwrap();
        client.write_all(&request(SINGLE, "now b")).await.unwrap();
        let answer = timeout(Duration::from_millis(100), text(&mut client)).await;
        assert_eq!(answer.unwrap().unwrap(), "b");
    }

    writer.abort();
    reader.abort();
}
