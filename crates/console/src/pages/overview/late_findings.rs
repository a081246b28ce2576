//! Examines transactions and applications beside the refreshes of the overview, which must not wait for that.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dohle_client::admin::{ClusterHealth, LateFindings};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::http::Request;

/// The age at which a refresh starts another examination. Each one measures the lag of all groups.
const RENEWED_AFTER: Duration = Duration::from_secs(10);
/// Older findings are not shown, for example after the viewer has been on other pages.
const AGE_MAX: Duration = Duration::from_secs(30);
/// How long a refresh without findings waits for them.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// The examinations of one viewer.
#[derive(Default)]
struct Examinations {
    is_running: AtomicBool,
    latest: watch::Sender<Option<(Instant, LateFindings)>>,
}

/// Adds the viewer's latest findings to `cluster`. Returns whether there are any yet.
pub(super) async fn add(request: &Request, cluster: &mut ClusterHealth) -> bool {
    let examinations = request.viewer().state::<Examinations>();
    let mut latest = examinations.latest.subscribe();
    let earlier = latest.borrow().clone();

    let is_due = earlier
        .as_ref()
        .is_none_or(|(at, _)| at.elapsed() >= RENEWED_AFTER);
    if is_due && !examinations.is_running.swap(true, Ordering::Relaxed) {
        let admin = request.admin().clone();
        let cluster = cluster.clone();
        request.viewer().spawn(async move {
            let earlier = earlier.map(|(_, findings)| findings);
            let found = admin.examine_late(cluster, earlier.as_ref()).await;
            examinations
                .latest
                .send_replace(Some((Instant::now(), found)));
            examinations.is_running.store(false, Ordering::Relaxed);
        });
    }

    let recent = latest.wait_for(|it| it.as_ref().is_some_and(|(at, _)| at.elapsed() < AGE_MAX));
    let found = timeout(WAIT_MAX, recent).await.ok().and_then(Result::ok);
    let Some((_, findings)) = found.and_then(|found| found.clone()) else {
        return false;
    };

    findings.add_to(cluster);
    true
}
