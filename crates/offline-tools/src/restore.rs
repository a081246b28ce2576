//! `dohle restore` makes a new cluster from a bucket. `docs/decisions/restore.md` has the reasons.
//!
//! It writes the metadata and the committed offsets to the disks of stopped nodes. The records stay in the bucket, and
//! the first leader of each partition continues after them. The functions here block while they use a disk.

mod command;
mod image;
mod manifest;
mod new_node;
mod options;
mod patient_bucket;
mod plan;
mod report;
mod source;
mod takeover;
#[cfg(test)]
mod tests;

use std::io::Write;

use anyhow::{Context, ensure};
use dohle_metadata::BucketClaim;
use dohle_metadata::remote_storage::cluster_folder;
use dohle_model::{BrokerId, DirectoryId};
use dohle_seams::RandomnessExt;
use futures_util::{StreamExt, stream};
use tokio::time::{Duration, Instant};

pub use self::command::run;
pub use self::manifest::{ManifestOptions, rebuild_manifest};
pub use self::new_node::NewNode;
pub use self::options::RestoreOptions;
pub use self::plan::Plan;
pub use self::source::Source;

const OFFSETS_TOPIC: &str = "__consumer_offsets";
const SHARE_STATE_TOPIC: &str = "__share_group_state";
/// The topics whose records a restore writes, to a single broker.
const WRITTEN_TOPICS: [&str; 2] = [OFFSETS_TOPIC, SHARE_STATE_TOPIC];
/// The number of requests to the bucket at a time.
const REQUESTS_MAX: usize = 16;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The cluster that is to be made.
#[derive(Clone, Debug)]
pub struct Request {
    /// The id of the new cluster, which differs from that of the former cluster.
    pub cluster_id: String,
    /// The brokers of the new cluster, and their racks.
    pub brokers: Vec<(BrokerId, Option<String>)>,
    /// Whether the new cluster becomes the owner of the bucket. Otherwise it only reads there.
    pub takes_over: bool,
    /// Whether to go on if objects are missing or damaged.
    pub accepts_damage: bool,
}

impl Request {
    fn check(&self, plan: &Plan) -> anyhow::Result<()> {
        let id = &self.cluster_id;
        ensure!(
            *id != plan.cluster_id && plan.folder.split('/').next() != Some(&cluster_folder(id)),
            "{id} is the id of a former cluster, whose nodes must never join the new one: leave out --cluster-id, or \
             take another from `dohle storage random-uuid`"
        );

        plan.check_damage(self.accepts_damage)
    }
}

/// The result of [`restore`].
#[derive(Debug)]
pub struct Restored {
    /// What was restored.
    pub plan: Plan,
    /// The broker that begins with the committed offsets: this node, or else the first of the request.
    pub offsets_broker: BrokerId,
    /// The log directory of that broker in which the metadata expects them.
    pub offsets_directory: DirectoryId,
}

/// Makes a controller with empty log directories the only voter of a new cluster. Progress is written to `out`.
///
/// # Errors
/// If the restore is refused, or the bucket or the disk fails. The message is for the user, and the call can be
/// repeated.
pub async fn restore(
    node: &NewNode<'_>,
    source: &Source,
    request: &Request,
    out: &mut dyn Write,
) -> anyhow::Result<Restored> {
    let (first_broker, _) = *request
        .brokers
        .first()
        .context("the new cluster needs a broker")?;
    let _locks = node.prepare()?;

    let (claim, plan) = if request.takes_over {
        let taken = takeover::take_over(source, &node.config.topic_defaults, request, out).await;
        taken.context("the takeover is unfinished, and the former cluster may be fenced already; repeat the command")?
    } else {
        let plan = Plan::read(source, &node.config.topic_defaults, false, out).await?;
        request.check(&plan)?;

        (
            BucketClaim {
                folder: plan.folder.clone(),
                generation: plan.generation,
                is_read_only: true,
            },
            plan,
        )
    };

    let is_broker = node.config.roles.broker;
    let offsets_broker = if is_broker {
        node.config.node_id
    } else {
        first_broker
    };
    let restored = Restored {
        plan,
        offsets_broker,
        offsets_directory: DirectoryId(node.environment.randomness.uuid()),
    };
    let image = image::restored_image(&restored, request, &claim, node.environment)?;

    node.write(
        &request.cluster_id,
        Some(image),
        is_broker.then_some((&restored.plan, restored.offsets_directory)),
    )?;

    Ok(restored)
}

/// Prepares the empty log directories of another node of a restored cluster. `offsets` is for
/// [`Restored::offsets_broker`].
///
/// # Errors
/// If they are not empty, or the disk fails. The call can be repeated.
pub fn join(
    node: &NewNode<'_>,
    cluster_id: &str,
    offsets: Option<(&Plan, DirectoryId)>,
) -> anyhow::Result<()> {
    let _locks = node.prepare()?;
    node.write(cluster_id, None, offsets)
}

/// Runs several jobs at a time, and shows the progress if that takes long. The results are in the order of the jobs.
async fn with_progress<T, E: Into<anyhow::Error>>(
    activity: &str,
    jobs: impl ExactSizeIterator<Item = impl Future<Output = Result<T, E>>>,
    out: &mut dyn Write,
) -> anyhow::Result<Vec<T>> {
    let count = jobs.len();
    let mut results = Vec::new();
    let mut next_line = Instant::now() + PROGRESS_INTERVAL;
    let mut jobs = stream::iter(jobs).buffered(REQUESTS_MAX);
    while results.len() < count {
        if let Ok(result) = tokio::time::timeout_at(next_line, jobs.next()).await {
            results.extend(result.transpose().map_err(Into::into)?);
        } else {
            writeln!(out, "{activity}: {} of {count}", results.len())?;
            next_line = Instant::now() + PROGRESS_INTERVAL;
        }
    }

    Ok(results)
}
