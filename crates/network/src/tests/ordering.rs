//! Response order, overlapping requests, turns, throttling, and closing.

use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::time::Instant;

use super::{CLIENTS, GATHERED, SINGLE, Simulation, request, settle, text};

#[tokio::test(start_paused = true)]
async fn responses_are_sent_in_request_order() {
    for seed in 0..20 {
        let simulation = Simulation::start(seed);
        let mut client = simulation.network.connect(CLIENTS).unwrap();
        for request_text in ["later a", "later b", "now c", "later d"] {
            client
                .write_all(&request(GATHERED, request_text))
                .await
                .unwrap();
        }

        simulation.service.saw("start d").await;

        for name in ["d", "b", "a"] {
            simulation.service.release(name);
            settle().await;
        }

        for name in ["a", "b", "c", "d"] {
            assert_eq!(text(&mut client).await.unwrap(), name, "seed {seed}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn request_that_may_not_overlap_waits_for_all_earlier_ones() {
    let simulation = Simulation::start(1);
    let mut client = simulation.network.connect(CLIENTS).unwrap();
    let mut bytes = request(GATHERED, "later a");
    bytes.extend(request(SINGLE, "later b"));
    bytes.extend(request(GATHERED, "now c"));
    client.write_all(&bytes).await.unwrap();
    settle().await;
    assert_eq!(simulation.service.log(), ["start a", "end a"]);

    simulation.service.release("a");
    assert_eq!(text(&mut client).await.unwrap(), "a");

    settle().await;
    assert_eq!(
        simulation.service.log()[2..],
        ["start b", "end b"],
        "c may overlap, but b may not be overlapped"
    );

    simulation.service.release("b");
    assert_eq!(text(&mut client).await.unwrap(), "b");
    assert_eq!(text(&mut client).await.unwrap(), "c");
}

#[tokio::test(start_paused = true)]
async fn request_that_waits_learns_of_the_next_one() {
    let simulation = Simulation::start(1);
    let mut client = simulation.network.connect(CLIENTS).unwrap();
    client
        .write_all(&request(SINGLE, "until-next a"))
        .await
        .unwrap();

    settle().await;
    client
        .write_all(&request(SINGLE, "until-next b"))
        .await
        .unwrap();
    assert_eq!(text(&mut client).await.unwrap(), "a");

    settle().await;
    assert_eq!(
        simulation.service.log(),
        ["start a", "end a", "start b", "end b"],
        "nothing has followed b yet"
    );

    // Both are there at the same time.
    let mut bytes = request(SINGLE, "until-next c");
    bytes.extend(request(SINGLE, "now d"));
    client.write_all(&bytes).await.unwrap();

    for name in ["b", "c", "d"] {
        assert_eq!(text(&mut client).await.unwrap(), name);
    }
}

#[tokio::test(start_paused = true)]
async fn turn_takes_all_frames_that_have_arrived() {
    // The seed decides how bytes are split. With this one, the three frames arrive together.
    let seed = 3;
    let simulation = Simulation::start(seed);
    let mut client = simulation.network.connect(CLIENTS).unwrap();
    let bytes: Vec<_> = ["later a", "later b", "none c"]
        .iter()
        .flat_map(|text| request(GATHERED, text))
        .collect();
    client.write_all(&bytes).await.unwrap();
    settle().await;

    let log = simulation.service.log();
    let started = log
        .iter()
        .filter(|event| event.starts_with("start"))
        .count();

    let ended: usize = log
        .iter()
        .filter_map(|event| event.strip_prefix("end "))
        .map(|names| names.split(',').count())
        .sum();
    assert_eq!((started, ended), (3, 3), "{log:?}");
    assert_eq!(log, ["start a", "start b", "start c", "end a,b,c"]);
}

#[tokio::test(start_paused = true)]
async fn turn_ends_before_a_request_that_may_not_overlap() {
    let simulation = Simulation::start(3);
    let mut client = simulation.network.connect(CLIENTS).unwrap();
    let mut bytes = request(GATHERED, "none a");
    bytes.extend(request(SINGLE, "now b"));
    client.write_all(&bytes).await.unwrap();
    assert_eq!(text(&mut client).await.unwrap(), "b");
    assert_eq!(
        simulation.service.log(),
        ["start a", "end a", "start b", "end b"]
    );
}

#[tokio::test(start_paused = true)]
async fn frames_may_arrive_byte_by_byte() {
    let simulation = Simulation::start(4);
    let mut client = simulation.network.connect(CLIENTS).unwrap();
    let bytes: Vec<_> = ["now a", "now b"]
        .iter()
        .flat_map(|text| request(SINGLE, text))
        .collect();
    for byte in bytes {
        client.write_all(&[byte]).await.unwrap();
        settle().await;
    }

    assert_eq!(text(&mut client).await.unwrap(), "a");
    assert_eq!(text(&mut client).await.unwrap(), "b");
}

#[tokio::test(start_paused = true)]
async fn rejected_request_closes_the_connection_after_earlier_responses() {
    let simulation = Simulation::start(5);
    let mut client = simulation.network.connect(CLIENTS).unwrap();
    for request_text in ["later a", "close b", "now c"] {
        client
            .write_all(&request(GATHERED, request_text))
            .await
            .unwrap();
    }

    simulation.service.saw("start b").await;
    settle().await;
    simulation.service.release("a");
    assert_eq!(text(&mut client).await.unwrap(), "a");
    assert_eq!(text(&mut client).await, None);
    assert!(!simulation.service.log().contains(&"start c".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn response_can_close_the_connection() {
    let simulation = Simulation::start(6);
    let mut client = simulation.network.connect(CLIENTS).unwrap();
    client.write_all(&request(SINGLE, "last a")).await.unwrap();
    client.write_all(&request(SINGLE, "now b")).await.unwrap();
    assert_eq!(text(&mut client).await.unwrap(), "a");
    assert_eq!(text(&mut client).await, None);
    assert_eq!(simulation.service.count("start"), 1);
}

#[tokio::test(start_paused = true)]
async fn failure_without_response_closes_the_connection_and_drops_later_requests() {
    let simulation = Simulation::start(7);
    let mut client = simulation.network.connect(CLIENTS).unwrap();
    for request_text in ["later a", "fail b", "later c"] {
        client
            .write_all(&request(GATHERED, request_text))
            .await
            .unwrap();
    }

    simulation.service.saw("start c").await;
    simulation.service.release("b");
    settle().await;
    assert!(
        !simulation.service.log().contains(&"drop c".to_owned()),
        "b waits for a"
    );

    simulation.service.release("a");
    assert_eq!(text(&mut client).await.unwrap(), "a");
    assert_eq!(text(&mut client).await, None);

    simulation.service.saw("drop c").await;
}

#[tokio::test(start_paused = true)]
async fn throttled_connection_is_answered_immediately_and_then_not_read() {
    let simulation = Simulation::start(8);
    let mut client = simulation.network.connect(CLIENTS).unwrap();
    let start = Instant::now();
    client
        .write_all(&request(GATHERED, "throttle a 3000"))
        .await
        .unwrap();

    client.write_all(&request(GATHERED, "now b")).await.unwrap();
    assert_eq!(text(&mut client).await.unwrap(), "a");
    assert!(start.elapsed() < Duration::from_millis(10));
    assert_eq!(text(&mut client).await.unwrap(), "b");

    let elapsed = start.elapsed();
    assert!(
        elapsed >= Duration::from_secs(3) && elapsed < Duration::from_millis(3010),
        "{elapsed:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn requests_without_response_are_served_after_a_throttled_client_disconnects() {
    let simulation = Simulation::start(9);
    let mut client = simulation.network.connect(CLIENTS).unwrap();
    client
        .write_all(&request(GATHERED, "throttle a 3000"))
        .await
        .unwrap();

    client
        .write_all(&request(GATHERED, "none b"))
        .await
        .unwrap();
    assert_eq!(text(&mut client).await.unwrap(), "a");
    drop(client);
    simulation.service.saw("start b").await;
}

#[tokio::test(start_paused = true)]
async fn muted_connection_ends_with_its_client_or_at_the_idle_limit_if_requests_hide_that() {
    let simulation = Simulation::start(9);
    let mut clients = Vec::new();
    for _ in 0..3 {
        let mut client = simulation.network.connect(CLIENTS).unwrap();
        client
            .write_all(&request(GATHERED, "throttle a 86400000"))
            .await
            .unwrap();
        assert_eq!(text(&mut client).await.unwrap(), "a");

        clients.push(client);
    }

    clients[1]
        .write_all(&request(GATHERED, "now b"))
        .await
        .unwrap();
    clients.truncate(1);

    for (seconds, connections) in [(1, 2), (598, 2), (2, 1), (85_800, 1)] {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        assert_eq!(
            simulation.server.counters().connections,
            connections,
            "{seconds}"
        );
    }

    clients[0]
        .write_all(&request(GATHERED, "now c"))
        .await
        .unwrap();
    assert_eq!(
        text(&mut clients[0]).await.unwrap(),
        "c",
        "a client that waits for the end of its delay is not idle"
    );
}

#[tokio::test(start_paused = true)]
async fn half_closed_connection_gets_all_responses() {
    let simulation = Simulation::start(10);
    // Once with nothing after the pending request, and once with a frame that has to wait, so that nothing is read.
    for (name, has_next_frame) in [("a", false), ("b", true)] {
        let mut client = simulation.network.connect(CLIENTS).unwrap();
        client
            .write_all(&request(SINGLE, &format!("later {name}")))
            .await
            .unwrap();

        if has_next_frame {
            client
                .write_all(&request(SINGLE, "now last"))
                .await
                .unwrap();
        }

        client.shutdown().await.unwrap();
        simulation.service.saw(&format!("start {name}")).await;
        settle().await;
        simulation.service.release(name);
        assert_eq!(text(&mut client).await.as_deref(), Some(name));

        if has_next_frame {
            assert_eq!(text(&mut client).await.as_deref(), Some("last"));
        }

        assert_eq!(
            text(&mut client).await,
            None,
            "the broker closes the connection, too"
        );
    }

    settle().await;
    assert_eq!(simulation.server.counters().connections, 0);
}

#[tokio::test(start_paused = true)]
async fn pending_requests_are_dropped_when_the_connection_breaks() {
    let simulation = Simulation::start(10);
    for (name, has_next_frame) in [("a", false), ("b", true)] {
        let mut client = simulation.network.connect(CLIENTS).unwrap();
        client
            .write_all(&request(SINGLE, &format!("later {name}")))
            .await
            .unwrap();

        if has_next_frame {
            client
                .write_all(&request(SINGLE, "now never"))
                .await
                .unwrap();
        }

        simulation.service.saw(&format!("start {name}")).await;
        settle().await;
        simulation.network.reset_connections(CLIENTS);
        simulation.service.saw(&format!("drop {name}")).await;
    }

    settle().await;
    assert_eq!(simulation.server.counters().connections, 0);
    assert!(!simulation.service.log().contains(&"start never".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn same_seed_gives_the_same_run() {
    async fn run(seed: u64) -> (Vec<String>, Duration) {
        let start = Instant::now();
        let simulation = Simulation::start(seed);
        let mut clients = Vec::new();
        for number in 0..5 {
            let mut client = simulation.network.connect(CLIENTS).unwrap();
            clients.push(tokio::spawn(async move {
                for turn in 0..20 {
                    let kind = ["now", "yield", "big"][turn % 3];
                    let request_text = format!("{kind} {number}.{turn} 100000");
                    client
                        .write_all(&request(SINGLE, &request_text))
                        .await
                        .unwrap();
                    text(&mut client).await.unwrap();
                }
            }));
        }

        for client in clients {
            client.await.unwrap();
        }

        (simulation.service.log(), start.elapsed())
    }

    assert_eq!(run(42).await, run(42).await);
    assert_ne!(run(42).await, run(43).await);
}
