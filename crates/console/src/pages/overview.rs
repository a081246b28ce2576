//! The overview: whether the cluster is healthy and what to do if not, its nodes and moves, and the last hour.

mod activity;
mod health;
mod late_findings;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dohle_client::ClientError;
use dohle_client::admin::Liveness;
use futures_util::future::{OptionFuture, join3};
use maud::{Markup, html};
use tokio::time::{Instant, timeout};

use self::activity::Activity;
use super::outage::ADVERTISED;
use crate::http::{PageResult, Request, Route};
use crate::ui::{self, Page, Section, Tone};

/// If the cluster is too large or too ill to answer within this time, the page appears first and loads the state as a
/// fragment.
const WAIT_MAX: Duration = Duration::from_millis(120);

pub(super) fn routes() -> Vec<Route> {
    vec![Route::get("/", page), Route::get("/overview", fragment)]
}

/// Whether the state last took longer than [`WAIT_MAX`]. A timeout cannot interrupt the decoding of a large response.
#[derive(Default)]
struct WasSlow(AtomicBool);

async fn page(request: Request) -> PageResult {
    let href = request.url(&["overview"]);
    let was_slow = request
        .viewer()
        .state::<WasSlow>()
        .0
        .load(Ordering::Relaxed);
    let body = match if was_slow {
        None
    } else {
        timeout(WAIT_MAX, state(&request)).await.ok()
    } {
        Some(state) => ui::refreshing_from(href, state),
        None => ui::later_refreshing(href, ui::notice(Tone::Neutral, "Asking the brokers…", "")),
    };

    Ok(Page::new(Section::Overview, "Overview", body).into())
}

async fn fragment(request: Request) -> PageResult {
    let start = Instant::now();
    let state = state(&request).await;
    request
        .viewer()
        .state::<WasSlow>()
        .0
        .store(start.elapsed() > WAIT_MAX, Ordering::Relaxed);

    Ok(state.into())
}

async fn state(request: &Request) -> Markup {
    let examine = |request: Request, liveness: Arc<Liveness>| async move {
        let admin = request.admin();
        // Only the active controller knows the moves, and a finding says if there is none.
        let moves = OptionFuture::from(
            (!liveness.lacks_controller()).then(|| admin.list_partition_reassignments(None)),
        );
        let (cluster, moves, activity) = join3(
            admin.describe_health_briefly(&liveness),
            moves,
            Activity::read(&request),
        )
        .await;

        Ok::<_, ClientError>((cluster?, moves, activity))
    };

    let read = async {
        super::outage::in_view_of(request, request.viewer().liveness().await?, examine)
            .await?
            .0
    };
    let (mut cluster, moves, activity) = match read.await {
        Ok(read) => read,
        Err(error) => {
            let advice = html! { p { (ui::capitalized(error.message())) } p { "Check that a broker runs at " code { (request.bootstrap_servers()) } (ADVERTISED) } };
            return ui::notice(Tone::Bad, "The cluster does not answer", advice);
        }
    };

    request.viewer().note_mirrors(&cluster.mirrors);
    let is_complete = late_findings::add(request, &mut cluster).await;

    html! {
        (health::findings(request, &cluster, is_complete))
        (super::tiering::note(&cluster.remote_storage))
        (ui::figures(html! { (health::figures(request, &cluster)) (activity.figures(&cluster)) }))
        (activity.charts(request, &cluster))
        (health::nodes(request, &cluster, &activity))
        (super::mirrors::panel(request, &cluster.mirrors))
        @if let Some(moves) = &moves { (health::moves(request, &cluster, moves)) }
        (ui::columns(html! { (activity.busiest_topics(request)) (activity.groups_behind(request, &cluster)) }))
        (health::hidden_parts(&cluster))
        @if cluster.hidden.is_empty() { (super::visibility::note(request, "topics and groups").await) }
    }
}
