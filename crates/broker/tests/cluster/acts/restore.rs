//! A new cluster is made from the bucket, and the clients continue there with the tiered topics.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use dohle_model::{BrokerId, PartitionIndex, TopicId};
use dohle_offline_tools::restore::{NewNode, Plan, Request, Source, join, restore};
use dohle_seams::simulated::{SimulatedDisk, world_at};
use tokio::time::sleep;

use crate::archive::{ARCHIVE, PARTITIONS};
use crate::compacted_backups::{STATE, change_state, create_state, read_state};
use crate::model::Reason;
use crate::recovery::opener;
use crate::site::{Site, until, wait_for};
use crate::stage::{RESTORED, Stage};

const WORK: Duration = Duration::from_secs(2);
/// The name of a group and the value of a setting, which show that a backup is recent.
const MARK: &str = "7654321";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Restore {
    /// Whether the new cluster becomes the owner of the bucket. Otherwise it is a rehearsal, and only reads.
    pub(crate) takes_over: bool,
    pub(crate) is_former_dead: bool,
}

impl Restore {
    /// Checks that the new cluster has what the manifests had, and that only the owner of the bucket writes there.
    pub(super) async fn carry_out(self, stage: &Stage<'_>) {
        let former = stage.home();
        let new = stage.site(RESTORED);
        let committed =
            former.model(PARTITIONS[0], |model| model.known_end()) + former.pick(&[0, 20]);
        let has_age_limit = stage
            .scenario
            .properties
            .contains_key("remote.log.copy.max.age.ms");
        let state = if has_age_limit && stage.scenario.guards_bucket() {
            Some(back_up_state(former).await)
        } else {
            None
        };
        back_up(stage, committed).await;

        let mut old_ends = BTreeMap::new();
        if has_age_limit {
            for partition in PARTITIONS {
                let known_end = former.model(partition, |model| model.known_end());
                old_ends.insert(partition, known_end);
                former.wait_until_uploaded(partition).await;
            }
        }

        stage.work_during(former, sleep(WORK)).await;

        let mut partitions = former.history().partitions();
        partitions.retain(|(topic, _)| *topic == ARCHIVE || stage.scenario.is_tiered(topic));

        let mut before = Vec::new();
        for &partition in &partitions {
            let topic_id = TopicId(former.topic_id(partition.0).await);
            let epoch = until(async || former.placement(partition).await)
                .await
                .leader_epoch;
            let listed_end = former.manifest(partition).await.restorable_end().0;
            before.push((
                topic_id,
                epoch,
                listed_end.max(old_ends.get(&partition).copied().unwrap_or(0)),
            ));
        }

        new.set_history(former.history().fork(&partitions));

        let plan = self.replace(stage, former, new).await;

        let planned_end = |topic_id, index| plan.end_of(topic_id, PartitionIndex(index)).0;
        for (&partition, &(topic_id, epoch, uploaded)) in partitions.iter().zip(&before) {
            let planned = planned_end(topic_id, partition.1);
            let end = new.end_of_epoch(partition, epoch).await;

            // Nothing fences a tail whose upload is under way.
            let is_final = self.takes_over && state.is_none();
            let is_right = [uploaded, planned, end].is_sorted() && (!is_final || end == planned);
            new.count(
                "records restored from tails",
                (end - new.manifest(partition).await.offsets.end.0).max(0),
            );

            assert!(
                is_right,
                "{partition:?}: {uploaded} uploaded, {planned} planned, {end} restored"
            );

            // A rehearsal follows the owner's retention, which this includes.
            let loss = new.model(partition, |model| model.cut_off(end));
            new.count(Reason::Restore.case(), loss.record_count);
            new.count("transactions aborted by a restore", loss.transactions.len());
        }

        let archive_end = planned_end(TopicId(new.topic_id(ARCHIVE).await), 0);
        assert_eq!(
            new.offset(MARK, PARTITIONS[0]).await,
            committed.min(archive_end),
            "the offset of the group"
        );

        if let Some(state) = state {
            assert_eq!(read_state(new).await, state, "the compacted topic");
            new.count("compacted topics restored", 1);
        }

        stage.has_stale_limits.set(true);
        stage.move_to(new, None);
        stage.work_during(new, sleep(WORK)).await;
    }

    /// Ends the rights of the former cluster as far as the kind of the restore says, and starts the new one.
    async fn replace(self, stage: &Stage<'_>, former: &Site<'_>, new: &Site<'_>) -> Plan {
        new.count(
            if self.takes_over {
                "takeovers"
            } else {
                "rehearsals"
            },
            1,
        );

        if self.is_former_dead {
            for node in former.nodes() {
                former.kill(node);
            }
        }

        let changes = former.objects().bucket.counts().changes();
        let plan = self.prepare_disks(new).await;
        let is_alone = self.is_former_dead && !self.takes_over;
        assert!(
            !is_alone || former.objects().bucket.counts().changes() == changes,
            "a rehearsal's command writes"
        );

        let (owner, guest) = if self.takes_over {
            (new, former)
        } else {
            (former, new)
        };
        stage.owner.set(owner.index);

        guest
            .machines()
            .into_iter()
            .for_each(|machine| guest.world().forbid_bucket_changes(machine));

        if self.takes_over && !self.is_former_dead {
            // The former cluster gets something to upload and to delete.
            stage.work_during(former, sleep(WORK)).await;
        }

        new.start_all().await;
        plan
    }

    /// Runs the command for each node of the new cluster, and repeats it while the bucket fails.
    async fn prepare_disks(self, new: &Site<'_>) -> Plan {
        new.format();

        let seed = new.below(1 << 30);
        let cluster_id = new.cluster_id();
        let brokers = new.nodes().map(|id| (BrokerId(id.into()), None)).collect();
        let takes_over = self.takes_over;
        let request = Request {
            cluster_id: cluster_id.clone(),
            brokers,
            takes_over,
            accepts_damage: false,
        };

        let mut plan = None;
        for machine in new.machines() {
            let disk = SimulatedDisk::new(seed);
            let config = new.world().config(machine);
            let environment = world_at(
                new.world().time(),
                seed + u64::from(machine),
                Arc::clone(&disk),
            );

            let open_store = opener(&disk);
            let node = NewNode {
                environment: &environment,
                config: &config,
                open_store: &open_store,
            };

            if plan.is_none() {
                let command = async || {
                    let source = Source::find(Arc::clone(&new.objects().bucket) as _, None).await?;
                    restore(&node, &source, &request, &mut io::sink()).await
                };
                plan = Some(until(command).await.plan);
            } else {
                join(&node, &cluster_id, None).unwrap();
            }

            new.world().swap_disk(machine, Arc::clone(&disk));
        }

        plan.unwrap()
    }
}

/// Fills a compacted topic, waits until the bucket has it, and returns its values.
async fn back_up_state(site: &Site<'_>) -> BTreeMap<String, String> {
    let mut producer = create_state(site).await;
    change_state(site, &mut producer, 40).await;
    site.wait_until_uploaded(STATE).await;
    read_state(site).await
}

/// Commits an offset of the archive, and waits until the bucket knows it, the settings and the leaders.
async fn back_up(stage: &Stage<'_>, offset: i64) {
    let site = stage.home();
    stage.begin_tiering().await;
    site.configure(ARCHIVE, &[("max.message.bytes", MARK)])
        .await;
    until(async || site.commit(MARK, PARTITIONS[0], offset).await).await;

    let bucket = &site.objects().bucket;
    let is_marked =
        |key: &String| String::from_utf8_lossy(&bucket.content(key).unwrap()).contains(MARK);
    for backup in ["/backups/metadata", "/backups/offsets"] {
        let is_written = async || {
            bucket
                .keys()
                .iter()
                .filter(|key| key.contains(backup))
                .any(is_marked)
        };

        wait_for(is_written, |is_written| *is_written).await;
    }

    // The commit may have created the topic, and a restore refuses a partition of it that has no backup yet.
    let topics = until(async || site.ask_any(async |client| client.metadata().await).await)
        .await
        .topics;
    let of_offsets = topics
        .iter()
        .filter(|topic| topic.name.as_deref() == Some("__consumer_offsets"));
    for partition in of_offsets.flat_map(|topic| &topic.partitions) {
        let name = format!("/backups/offsets/{}", partition.partition_index);
        wait_for(
            async || bucket.keys(),
            |keys| keys.iter().any(|key| key.ends_with(&name)),
        )
        .await;
    }

    for partition in PARTITIONS {
        let epochs = async || {
            let placement = until(async || site.placement(partition).await).await;
            (
                site.manifest(partition).await.leader_epoch.0,
                placement.leader_epoch,
            )
        };

        wait_for(epochs, |(claimed, current)| claimed == current).await;
    }
}
