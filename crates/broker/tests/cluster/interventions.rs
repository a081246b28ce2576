//! The faults and operations that have to ask a cluster, or that concern its bucket or its mirror.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use dohle_bucket::simulated::Faults;
use futures_util::FutureExt;
use tokio::select;
use tokio::time::sleep;

use crate::archive::{self, ARCHIVE};
use crate::model::{Policy, Reason};
use crate::site::operator::PREFERRED;
use crate::site::{HAS_STALLS, Site, wait_for};
use crate::stage::Stage;

/// The time in which all running brokers learn of a change.
const SPREADING: Duration = Duration::from_millis(1500);

/// What is left of a disk after a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DiskFate {
    Intact,
    /// The disk has only what was synced.
    PowerLoss,
    Wiped,
}

impl DiskFate {
    const ALL: [(Self, &'static str); 3] = [
        (Self::Intact, "intact"),
        (Self::PowerLoss, "power-loss"),
        (Self::Wiped, "wiped"),
    ];

    /// The node must be down.
    pub(crate) fn strike(self, site: &Site<'_>, node: u8) {
        match self {
            Self::Intact => {}
            Self::PowerLoss => site.world().disk(site.machine(node)).power_loss(),
            Self::Wiped => site.world().wipe_disk(site.machine(node)),
        }
    }
}

impl fmt::Display for DiskFate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Self::ALL.iter().find(|(fate, _)| fate == self).unwrap().1)
    }
}

impl FromStr for DiskFate {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        Self::ALL
            .iter()
            .find(|(_, name)| *name == text)
            .map(|(fate, _)| *fate)
            .ok_or(())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Intervention {
    /// A node is killed. If all partitions go on without it, its disk suffers before it starts again.
    Crash(u8, DiskFate),
    /// Every operation of the bucket fails.
    BucketOutage,
    /// Some operations fail, lose their answers, conflict with themselves, or take effect late.
    BucketFailures,
    /// The same, and some hang until their deadline.
    BucketStalls,
    /// Many writes and deletions fail, and take effect within a minute.
    LateWrites,
    /// The archive becomes tiered.
    BeginTiering,
    /// The archive gives up what only the bucket has.
    EndTiering,
    PauseMirror,
    /// In the cluster with this number, some partition gets other replicas, and the preferred leaders are elected.
    Reassign(u8),
    /// A topic gets another setting. A `retention.ms` must be lower than the one before.
    Configure {
        topic: String,
        name: String,
        value: String,
    },
}

impl Intervention {
    const PLAIN: [(Self, &'static str); 7] = [
        (Self::BucketOutage, "bucket-outage"),
        (Self::BucketFailures, "bucket-failures"),
        (Self::BucketStalls, "bucket-stalls"),
        (Self::LateWrites, "late-writes"),
        (Self::BeginTiering, "begin-tiering"),
        (Self::EndTiering, "end-tiering"),
        (Self::PauseMirror, "pause-mirror"),
    ];

    pub(crate) fn strikes_bucket(&self) -> bool {
        matches!(
            self,
            Self::BucketOutage | Self::BucketFailures | Self::BucketStalls | Self::LateWrites
        )
    }

    pub(crate) async fn carry_out(&self, stage: &Stage<'_>, duration: Duration) {
        let site = stage.main();
        let disturb_bucket = async |has_outage, faults| {
            let bucket = &site.objects().bucket;
            bucket.set_outage(has_outage);
            bucket.set_faults(faults);
            sleep(duration).await;
            bucket.set_outage(false);
            bucket.set_faults(Faults::default());
        };

        match *self {
            Self::Crash(node, fate) => crash(site, node, fate, duration).await,
            Self::BucketOutage => disturb_bucket(true, Faults::default()).await,
            Self::BucketFailures => {
                disturb_bucket(
                    false,
                    Faults {
                        stalls: 0,
                        ..Faults::each(8)
                    },
                )
                .await
            }
            Self::BucketStalls => {
                HAS_STALLS.set(true);
                disturb_bucket(false, Faults::each(3)).await;
            }
            Self::LateWrites => {
                disturb_bucket(
                    false,
                    Faults {
                        late_writes: 30,
                        ..Faults::default()
                    },
                )
                .await
            }
            Self::BeginTiering => stage.begin_tiering().await,
            Self::EndTiering => end_tiering(stage).await,
            Self::PauseMirror => {
                let Some(mirror) = stage.standby() else {
                    return;
                };

                wait_for(async || mirror.describe().await, |it| !it.topics.is_empty()).await;
                mirror.count("pauses of a mirror", 1);
                mirror.pause_mirror().await;
                sleep(duration).await;
                mirror.resume().await;
            }
            Self::Reassign(index) => reassign(stage.site(index)).await,
            Self::Configure {
                ref topic,
                ref name,
                ref value,
            } => configure(site, topic, name, value).await,
        }
    }
}

async fn configure(site: &Site<'_>, topic: &str, name: &str, value: &str) {
    // The change may take effect long before it is confirmed, so the models learn of it first.
    if name == "retention.ms" {
        for partition in site
            .history()
            .partitions()
            .into_iter()
            .filter(|partition| partition.0 == topic)
        {
            site.model(partition, |model| {
                model.policy = Policy::Ms(value.parse().unwrap())
            });
        }
    }

    site.configure(topic, &[(name, value)]).await;
}

async fn crash(site: &Site<'_>, node: u8, fate: DiskFate, duration: Duration) {
    site.kill(node);
    sleep(duration).await;

    if let Ok(metadata) = site.ask_any(async |client| client.metadata().await).await {
        let mut partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
        if partitions.all(|it| it.leader_id > 0 && !it.isr_nodes.contains(&node.into())) {
            site.count(
                if fate == DiskFate::Wiped {
                    "wiped disks"
                } else {
                    "power losses"
                },
                1,
            );

            fate.strike(site, node);
        }
    }

    site.world().begin(node);
}

/// Gives up the records that some replica no longer has, by the time that all running brokers know of it.
async fn end_tiering(stage: &Stage<'_>) {
    let site = stage.main();
    let change = async {
        site.configure(
            ARCHIVE,
            &[
                ("remote.log.delete.on.disable", "true"),
                ("remote.storage.enable", "false"),
            ],
        )
        .await;

        sleep(SPREADING).await;
    };

    let release = async {
        loop {
            for partition in archive::PARTITIONS {
                let local_start = site
                    .nodes()
                    .map(|node| site.first_segment(node, partition))
                    .max()
                    .unwrap();
                site.model(partition, |model| {
                    model.release(Reason::EndOfTiering, local_start)
                });
            }

            sleep(Duration::from_millis(10)).await;
        }
    };

    select! {
        biased;
        () = release.boxed_local() => {}
        () = change.boxed_local() => {}
    }

    stage.is_tiered.set(false);
}

async fn reassign(site: &Site<'_>) {
    let partitions = [site.history().partitions(), vec![("__consumer_offsets", 0)]].concat();
    let partition = site.pick(&partitions);
    let mut replicas: Vec<i32> = site.nodes().map(i32::from).collect();
    replicas.rotate_left(site.any_node().into());
    replicas.truncate(site.pick(&[2, 3, 3]));
    tracing::info!(site = site.index, ?partition, ?replicas, "moving");

    site.count(
        "reassignments that stay",
        site.assign(partition, &replicas).await.is_some(),
    );
    site.elect(PREFERRED).await;
}

impl fmt::Display for Intervention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Crash(node, fate) => write!(f, "crash {node} {fate}"),
            Self::Reassign(index) => write!(f, "reassign-in {index}"),
            Self::Configure { topic, name, value } => write!(f, "configure {topic} {name} {value}"),
            plain => f.write_str(Self::PLAIN.iter().find(|(it, _)| it == plain).unwrap().1),
        }
    }
}

impl FromStr for Intervention {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        match text.split_whitespace().collect::<Vec<_>>()[..] {
            ["crash", node, fate] => Ok(Self::Crash(node.parse().map_err(drop)?, fate.parse()?)),
            ["reassign-in", index] => Ok(Self::Reassign(index.parse().map_err(drop)?)),
            ["configure", topic, name, value] => Ok(Self::Configure {
                topic: topic.to_owned(),
                name: name.to_owned(),
                value: value.to_owned(),
            }),
            _ => Self::PLAIN
                .into_iter()
                .find(|(_, name)| *name == text)
                .map(|(it, _)| it)
                .ok_or(()),
        }
    }
}
