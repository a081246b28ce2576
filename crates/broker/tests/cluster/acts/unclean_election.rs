//! An unclean election in the archive. It is staged, so that it is known which records it may lose.

use std::time::Duration;

use dohle_protocol::messages::WriteTxnMarkersRequest;
use dohle_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic,
};
use tokio::time::sleep;

use crate::archive::{ARCHIVE, PARTITIONS};
use crate::interventions::DiskFate;
use crate::model::{Model, Reason, Transaction};
use crate::site::operator::UNCLEAN;
use crate::site::{Partition, Site, until};
use crate::stage::Stage;

/// For how long the clients work under each leader. That is enough for retention to take what the one before has had.
const WORK: Duration = Duration::from_secs(4);

/// One replica misses records, and is elected when the only other one has died.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UncleanElection {
    pub(crate) stale: u8,
    /// What happens to its disk while it is down.
    pub(crate) disk: DiskFate,
    pub(crate) former: u8,
    /// Whether the stale replica then dies in turn, and the former leader is elected.
    pub(crate) returns: bool,
}

impl UncleanElection {
    pub(super) async fn carry_out(self, stage: &Stage<'_>) {
        let site = stage.home();
        let Self { stale, former, .. } = self;
        site.configure(ARCHIVE, &[("min.insync.replicas", "1")])
            .await;

        for partition in PARTITIONS {
            site.place(partition, &[former.into(), stale.into()]).await;
        }

        let stale_ends =
            PARTITIONS.map(|partition| site.model(partition, |model| model.known_end()));
        site.kill(stale);

        let epochs = work_and_die(stage, former).await;
        let former_models =
            PARTITIONS.map(|partition| site.model(partition, |model| model.clone()));

        self.disk.strike(site, stale);

        let mut kept_ends = Vec::new();
        for (partition, stale_end) in PARTITIONS.into_iter().zip(stale_ends) {
            kept_ends.push(match self.disk {
                DiskFate::Intact => stale_end,
                DiskFate::Wiped if stage.is_tiered.get() => {
                    site.manifest(partition).await.restorable_end().0
                }
                DiskFate::Wiped | DiskFate::PowerLoss => 0,
            });
        }

        elect(site, stale).await;

        for ((partition, kept_end), epoch) in PARTITIONS.into_iter().zip(kept_ends).zip(epochs) {
            let end = site.end_of_epoch(partition, epoch).await;
            tracing::info!(stale, ?partition, end, "elected");
            assert!(
                end >= kept_end,
                "{partition:?} continues at {end}, although it had {kept_end} offsets"
            );

            let loss = site.model(partition, |model| model.cut_off(end));
            site.count(Reason::UncleanElection.case(), loss.record_count);

            // An empty replica has to abort them itself.
            if self.disk != DiskFate::Wiped {
                for transaction in loss.transactions {
                    abort(site, stale, partition, transaction).await;
                }
            }
        }

        if self.returns {
            self.elect_former(stage, former_models).await;
        }

        // The other replica stays down meanwhile, because it serves the lost records until it has truncated its log.
        stage.work_during(site, sleep(WORK / 2)).await;
        site.start(if self.returns { stale } else { former }).await;
    }

    async fn elect_former(self, stage: &Stage<'_>, former_models: [Model; 2]) {
        let site = stage.home();
        let epochs = work_and_die(stage, self.stale).await;
        site.count("unclean elections back to a former leader", 1);

        for partition in PARTITIONS {
            site.count(
                "segments set aside before such a return",
                site.manifest(partition).await.set_aside.len(),
            );
        }

        elect(site, self.former).await;

        for ((partition, mut former), epoch) in
            PARTITIONS.into_iter().zip(former_models).zip(epochs)
        {
            // As in Kafka, a share group may pass over the records that return.
            if let Some(workers) = &stage.workers {
                workers.may_skip(former.values_below(i64::MAX));
            }

            let end = site.end_of_epoch(partition, epoch).await;
            let continues_after_bucket = end > former.known_end();
            site.count(
                "former leaders that continue after the bucket",
                continues_after_bucket,
            );

            if continues_after_bucket {
                for transaction in site
                    .model(partition, |model| model.cut_off(end))
                    .transactions
                {
                    abort(site, self.former, partition, transaction).await;
                }
            } else {
                site.model(partition, |model| {
                    // The bucket keeps the log start offset of the replica in between.
                    former.release_like(model);
                    *model = former;
                });
            }
        }
    }
}

/// Lets the clients work under a leader, and kills it. Returns the last epochs in which records were written.
async fn work_and_die(stage: &Stage<'_>, leader: u8) -> [i32; 2] {
    let site = stage.home();
    stage.work_during(site, sleep(WORK)).await;
    site.pause(2500).await;

    let mut epochs = [0; 2];
    for (partition, epoch) in PARTITIONS.into_iter().zip(&mut epochs) {
        *epoch = until(async || site.placement(partition).await)
            .await
            .leader_epoch;
    }

    site.kill(leader);
    epochs
}

async fn elect(site: &Site<'_>, node: u8) {
    site.start(node).await;
    for partition in PARTITIONS {
        site.make_leader(partition, node.into(), UNCLEAN).await;
    }
}

/// Aborts a transaction whose marker was lost, as an operator has to with Kafka, too.
async fn abort(
    site: &Site<'_>,
    leader: u8,
    (topic, index): Partition,
    (producer_id, epoch): Transaction,
) {
    let markers = vec![WritableTxnMarker {
        producer_id,
        producer_epoch: epoch + 1,
        topics: vec![WritableTxnMarkerTopic {
            name: topic.to_owned(),
            partition_indexes: vec![index],
        }],
        coordinator_epoch: i32::MAX,
        ..Default::default()
    }];

    let request = WriteTxnMarkersRequest { markers };
    let response = until(async || site.call(leader, 1, &request).await).await;
    assert_eq!(response.markers[0].topics[0].partitions[0].error_code, 0);
}
