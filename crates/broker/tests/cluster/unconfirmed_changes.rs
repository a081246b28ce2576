//! A change that may have been made is never reported as one that was not.

use std::sync::Arc;
use std::time::Duration;

use dohle_protocol::ErrorCode;
use tokio::sync::oneshot;

use crate::slow_disks::Pace;
use crate::world::{Cluster, connect};

const CONTROLLERS: [u8; 3] = [1, 2, 3];
/// A broker without a controller.
const BROKER: u8 = 4;

fn started(seed: u64) -> Cluster {
    let mut cluster = Cluster::with_controllers(seed, 4, 3, "");
    cluster.start(&[1, 2, 3, BROKER]);
    cluster
}

/// Sends one request for a topic to `node`. The receiver gets its error code.
fn create(cluster: &Cluster, node: u8, topic: String) -> oneshot::Receiver<Option<ErrorCode>> {
    let network = Arc::clone(&cluster.network);
    let (answer, answered) = oneshot::channel();
    cluster.spawn(async move {
        let mut client = connect(&network, node).await.unwrap();
        let (code, _) = client.try_to_create_topic(&topic, 1, 1, &[]).await.unwrap();
        answer.send(ErrorCode::from_code(code)).unwrap();
    });

    answered
}

#[test]
fn change_is_confirmed_although_its_syncs_outlast_the_lease_of_the_controller() {
    for node in [1, 2, 3, BROKER] {
        let mut cluster = started(1);
        let slow = Pace {
            sync: Duration::from_secs(1),
            ..Pace::default()
        };
        CONTROLLERS
            .into_iter()
            .for_each(|id| cluster.set_pace(id, slow));

        let answered = create(&cluster, node, "new".to_owned());
        cluster.run_for(Duration::from_millis(1200));
        CONTROLLERS
            .into_iter()
            .for_each(|id| cluster.set_pace(id, Pace::default()));

        assert_eq!(
            cluster.run(answered).unwrap(),
            Some(ErrorCode::None),
            "through node {node}"
        );
    }
}

#[test]
fn client_is_not_told_that_its_own_topic_exists_if_the_controller_dies_before_it_answers() {
    let mut cluster = started(2);
    cluster.set_round_trip(Duration::from_millis(20));

    let mut answers = Vec::new();
    for delay_ms in [30, 45, 60, 75] {
        for victim in CONTROLLERS {
            let answered = create(&cluster, BROKER, format!("topic-{delay_ms}-{victim}"));
            cluster.run_for(Duration::from_millis(delay_ms));
            cluster.kill(victim);
            answers.extend(cluster.run(answered).unwrap());
            cluster.start(&[victim]);
        }
    }

    let is_true =
        |answer: &ErrorCode| matches!(answer, ErrorCode::None | ErrorCode::RequestTimedOut);
    assert!(answers.iter().all(is_true), "{answers:?}");
    assert!(
        answers.contains(&ErrorCode::RequestTimedOut),
        "no controller has died at the right moment"
    );
}
