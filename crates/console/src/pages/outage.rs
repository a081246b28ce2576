//! Before a page asks the cluster, the console finds out which nodes answer. The page then waits for none of the
//! others, calls unknown what rests on them, and gets one notice that says why.

use std::sync::Arc;
use std::time::Duration;

use dohle_client::ClientError;
use dohle_client::admin::{Finding, Liveness};
use hyper::StatusCode;
use maud::{Markup, html};
use tokio::time::sleep;

use crate::http::{PageError, PageFunction, PageResult, Request, Response};
use crate::ui::{self, Tone};

const CONSEQUENCE: &str = "What rests on that is missing or shown as unknown.";
/// Ends a sentence about an address. The console of a node connects to the one that the node advertises.
pub(super) const ADVERTISED: &str = ", and that its advertised.listeners can be reached from here.";
/// While a page is late, the nodes are asked again at this interval.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn around(request: Request, page: PageFunction) -> PageResult {
    let earlier = match request.viewer().liveness().await {
        Ok(liveness) => liveness,
        Err(error) if error.is_temporary() => return Err(unreachable(&request, &error)),
        // The cluster may be too old for the question. Any other cause fails the page, too.
        Err(_) => return page(request).await,
    };

    let (shown, liveness) = in_view_of(&request, earlier, |request, _| page(request))
        .await
        .map_err(|error| unreachable(&request, &error))?;
    match shown {
        Ok(Response::Page(page)) => Ok(page.outage(notice(&request, &liveness)).into()),
        Err(error) if error.status == StatusCode::SERVICE_UNAVAILABLE && liveness.is_in_doubt() => {
            Err(PageError {
                message: format!(
                    "{} This page cannot be shown until that ends.",
                    summary(&liveness)
                ),
                ..error
            })
        }
        other => other,
    }
}

fn unreachable(request: &Request, error: &ClientError) -> PageError {
    let cause = ui::capitalized(error.message());
    let servers = request.bootstrap_servers();
    let message = format!(
        "{}. Check that a broker runs at {servers}{ADVERTISED}",
        cause.trim_end_matches('.')
    );
    PageError::new(StatusCode::SERVICE_UNAVAILABLE, message)
}

/// Runs `read` without the nodes that have not answered. If one falls silent meanwhile, `read` may be waiting for it,
/// and begins again. Returns its result, and the answers of the nodes on which that rests, unless all fall silent.
pub(super) async fn in_view_of<F: Future>(
    request: &Request,
    earlier: Arc<Liveness>,
    read: impl Fn(Request, Arc<Liveness>) -> F,
) -> Result<(F::Output, Arc<Liveness>), ClientError> {
    let read = async |liveness: Arc<Liveness>| {
        (
            read(
                request.clone().in_view_of(Arc::clone(&liveness)),
                Arc::clone(&liveness),
            )
            .await,
            liveness,
        )
    };

    let was_sure = !earlier.is_in_doubt();
    let later = tokio::select! {
        biased;
        result = read(earlier) => return Ok(result),
        later = next_doubt(request), if was_sure => later?,
    };
    Ok(read(later).await)
}

async fn next_doubt(request: &Request) -> Result<Arc<Liveness>, ClientError> {
    loop {
        sleep(RECHECK_INTERVAL).await;

        let liveness = request.viewer().liveness().await;
        if liveness
            .as_ref()
            .map_or_else(ClientError::is_temporary, |it| it.is_in_doubt())
        {
            return liveness;
        }
    }
}

/// The doubts in few words. The overview has their details.
fn summary(liveness: &Liveness) -> String {
    let mut down = Vec::new();
    let mut sentences = Vec::new();
    for doubt in liveness.doubts() {
        match doubt {
            Finding::BrokerDown { broker, .. } => down.push(broker.to_string()),
            Finding::NoActiveController { .. } => {
                sentences.push("There is no active controller.".to_owned())
            }
            other => sentences.push(format!("{}.", ui::capitalized(other).trim_end_matches('.'))),
        }
    }

    match &down[..] {
        [] => {}
        [id] => sentences.insert(0, format!("Broker {id} is down.")),
        ids => sentences.insert(0, format!("Brokers {} are down.", ids.join(", "))),
    }

    sentences.join(" ")
}

fn notice(request: &Request, liveness: &Liveness) -> Markup {
    let tone = if liveness.lacks_controller() {
        Tone::Bad
    } else {
        Tone::Warning
    };
    let detail = html! { (CONSEQUENCE) " The " (ui::link(request.url(&[]), "overview")) " says what to do." };
    html! { @if liveness.is_in_doubt() { (ui::notice(tone, summary(liveness), detail)) } }
}
