//! Ends a replica whose disk neither finishes an operation nor reports an error, such as a network volume that is gone.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use dohle_seams::DiskProgress;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::error::QuorumFailure;

/// How many checks without progress are made before the disk counts as failed.
const CHECKS: u32 = 4;

/// Reports a failure once none of one kind of `operations` in `folder` has finished for `limit`, although some are
/// under way.
pub(crate) async fn watch(
    operations: Vec<(&'static str, Arc<DiskProgress>)>,
    folder: PathBuf,
    limit: Duration,
    failure: watch::Sender<Option<QuorumFailure>>,
) {
    let interval = limit / CHECKS;
    loop {
        sleep(interval).await;

        let mut kinds = operations
            .iter()
            .map(|(name, progress)| (name, progress.intervals_without_progress()));
        if let Some((name, checks)) = kinds.find(|(_, checks)| *checks >= CHECKS.into()) {
            let waited = interval.as_secs_f64() * checks as f64;
            let reason = format!(
                "{}: no {name} has finished for {waited} s",
                folder.display()
            );
            failure.send_replace(Some(QuorumFailure(reason)));
            return;
        }
    }
}
