//! Errors after which a replica must not continue.

use std::path::Path;
use std::time::Duration;

use dohle_model::{BrokerId, DirectoryId, Uuid};
use dohle_protocol::records::metadata::{EndTransactionRecord, NoOpRecord};
use dohle_seams::{Disk, OpenMode};
use openraft::async_runtime::WatchReceiver;
use openraft::impls::ProgressResponder;
use tokio::time::{sleep, timeout};

use super::{Machine, create_topic, join, simulate};
use crate::consensus::batch::{ApplyResult, Batch};
use crate::{Quorum, QuorumError};

async fn propose(quorum: &Quorum, batch: Batch) -> Option<ApplyResult> {
    let (responder, completed) = ProgressResponder::complete_only();
    quorum.raft.write(batch).responder(responder).await.unwrap();
    Some(completed.await.ok()?.unwrap().data)
}

#[test]
fn batch_decided_in_another_term_is_ignored() {
    simulate(1, async {
        let quorum = Machine::new(1).start().await;
        let before = quorum.controller().image();
        let batch = Batch {
            decided_in: 7,
            decided_at_ms: 0,
            records: vec![EndTransactionRecord::default().into()],
        };
        assert_eq!(propose(&quorum, batch).await, Some(ApplyResult::Ignored));

        let after = quorum.controller().image();
        assert_eq!(*after, before.at(before.metadata_offset() + 1));
    });
}

#[test]
fn record_that_cannot_be_replayed_stops_the_replica_for_good() {
    simulate(2, async {
        let mut machine = Machine::new(2);
        let quorum = machine.start().await;
        let term = quorum.raft.metrics().borrow_watched().current_term;
        let records = vec![NoOpRecord {}.into(), EndTransactionRecord::default().into()];
        let batch = Batch {
            decided_in: term,
            decided_at_ms: 0,
            records,
        };
        assert_eq!(propose(&quorum, batch).await, None);

        let reason = quorum.failed().await.to_string();
        assert!(reason.contains("EndTransactionRecord"), "{reason}");

        let asked = create_topic(&quorum.controller(), "t").await;
        assert!(
            matches!(
                asked,
                Err(QuorumError::Stopped | QuorumError::NotController { .. })
            ),
            "{asked:?}"
        );

        quorum.shutdown().await;

        // The entry is committed, so every restart meets it again.
        let error = machine.try_start().await.unwrap_err().to_string();
        assert!(error.contains("EndTransactionRecord"), "{error}");
    });
}

#[test]
fn failed_disk_stops_the_replica() {
    simulate(3, async {
        let mut machine = Machine::new(3);
        let quorum = machine.start().await;
        join(&quorum.controller(), 1).await;
        machine.disk.set_capacity_bytes(Some(0));

        let asked = create_topic(&quorum.controller(), "t").await;
        assert!(
            matches!(
                asked,
                Err(QuorumError::Stopped | QuorumError::NotController { .. })
            ),
            "{asked:?}"
        );

        timeout(Duration::from_secs(1), quorum.failed())
            .await
            .unwrap();
    });
}

#[test]
fn reformatted_directory_is_a_different_replica() {
    simulate(4, async {
        let mut machine = Machine::new(4);
        machine.start().await.shutdown().await;
        machine.directory = DirectoryId(Uuid([8; 16]));
        let error = machine.try_start().await.unwrap_err();
        assert!(matches!(error, QuorumError::ForeignLog { .. }), "{error}");
    });
}

#[test]
fn observer_restarts_before_its_log_names_it() {
    simulate(4, async {
        let mut machine = Machine::new(4);
        machine.start().await.shutdown().await;
        machine.config.node_id = BrokerId(2);
        machine.directory = DirectoryId(Uuid([8; 16]));

        let quorum = machine.start().await;
        sleep(Duration::from_secs(10)).await;
        assert_eq!(*quorum.active_in().borrow(), None, "it has no vote");

        quorum.shutdown().await;
    });
}

#[test]
fn log_that_lost_its_end_is_rejected() {
    simulate(5, async {
        let mut machine = Machine::new(5);
        let quorum = machine.start().await;
        join(&quorum.controller(), 1).await;
        quorum.shutdown().await;

        // Remove half of the file. The file alone does not show that anything is missing.
        let path = Machine::folder().join("quorum/quorum.log");
        let file = machine.disk.open(&path, OpenMode::ReadWrite).unwrap();
        file.set_size(file.size_bytes().unwrap() / 2).unwrap();

        let error = machine.try_start().await.unwrap_err();
        assert!(matches!(error, QuorumError::LogLost { .. }), "{error}");
    });
}

#[test]
fn durable_end_of_the_log_is_recorded_within_seconds() {
    simulate(6, async {
        let mut machine = Machine::new(6);
        let quorum = machine.start().await;
        join(&quorum.controller(), 1).await;
        sleep(Duration::from_secs(2)).await;

        let noted = machine
            .disk
            .read_to_end(&Machine::folder().join("log-end-checkpoint"))
            .unwrap();
        let expected = format!(
            "0\n1\n1 {}\n",
            quorum.controller().image().metadata_offset()
        );
        assert_eq!(String::from_utf8(noted).unwrap(), expected);

        machine.disk.power_loss();
        drop(quorum);
        sleep(Duration::from_millis(5)).await;
        machine.start().await;
    });
}

#[test]
fn an_empty_note_says_nothing_and_a_log_without_its_store_is_refused() {
    simulate(8, async {
        let mut machine = Machine::new(8);
        machine.start().await.shutdown().await;
        machine
            .disk
            .replace_file(&Machine::folder().join("log-end-checkpoint"), b"")
            .unwrap();

        machine.start().await.shutdown().await;
        machine
            .disk
            .remove_directory_all(&Machine::folder().join("quorum"))
            .unwrap();

        let error = machine.try_start().await.unwrap_err();
        assert!(matches!(error, QuorumError::StoreMissing { .. }), "{error}");
        assert_eq!(
            machine
                .disk
                .facts(&Machine::folder().join("quorum"))
                .unwrap(),
            None,
            "nothing was made"
        );
    });
}

#[test]
fn malformed_log_end_checkpoint_is_rejected() {
    simulate(7, async {
        let mut machine = Machine::new(7);
        machine.start().await.shutdown().await;

        let path = Machine::folder().join("log-end-checkpoint");
        machine
            .disk
            .replace_file(Path::new(&path), b"0\n1\n1 ")
            .unwrap();

        let error = machine.try_start().await.unwrap_err();
        assert!(matches!(error, QuorumError::Damaged { .. }), "{error}");
    });
}
