//! Lets a form take effect once, however often a browser sends it, and logs the change.

use std::collections::VecDeque;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use hyper::StatusCode;
use parking_lot::Mutex;
use ring::digest::{Context, SHA256};

use crate::http::{Notice, PageError, PageResult, Request, Response, Url};
use crate::ui::FORM_ID;

/// The number of a viewer's latest forms that are recognized when they come again.
const FORMS_MAX: usize = 1000;

/// What has become of a form. It is locked while the change is under way, and `None` if nothing was changed.
type Outcome = Arc<tokio::sync::Mutex<Option<Result<(Url, Option<Notice>), PageError>>>>;

/// The forms that a viewer has sent, by their digests, the latest first.
#[derive(Default)]
struct SentForms(Mutex<VecDeque<(Vec<u8>, Outcome)>>);

/// The outcome that all copies of the request's form share. The digest covers the content, because a viewer may go back
/// and send the same form with other values. A request without an id comes from a script, and is taken as it is.
fn outcome_of(request: &Request) -> Outcome {
    if !request.form().has(FORM_ID) {
        return Outcome::default();
    }

    let mut context = Context::new(&SHA256);
    let address = request.current_url().to_string();
    for text in request
        .form()
        .iter()
        .flat_map(|(name, value)| [name, value])
        .chain([address.as_str()])
    {
        context.update(&text.len().to_be_bytes());
        context.update(text.as_bytes());
    }

    let digest = context.finish().as_ref().to_vec();
    let sent = request.viewer().state::<SentForms>();
    let mut sent = sent.0.lock();
    if let Some((_, outcome)) = sent.iter().find(|(known, _)| *known == digest) {
        return Arc::clone(outcome);
    }

    let outcome = Outcome::default();
    sent.truncate(FORMS_MAX - 1);
    sent.push_front((digest, Arc::clone(&outcome)));
    outcome
}

/// Runs the page function of a change, unless it has run for the same form. A copy gets the answer of the first.
pub(super) fn apply_once<P>(request: Request, page: P) -> impl Future<Output = PageResult> + use<P>
where
    P: FnOnce(Request) -> LocalBoxFuture<'static, PageResult>,
{
    let outcome = outcome_of(&request);
    let viewer = Arc::clone(request.viewer());
    let path = request.path().to_string();
    async move {
        let mut outcome = outcome.lock().await;
        if let Some(earlier) = outcome.clone() {
            return earlier.map(|(url, notice)| Response::Redirect(url, notice));
        }

        let result = page(request).await;
        let user = viewer.user();
        let reason = result.as_ref().err().map(|error| error.message.as_str());
        *outcome = match &result {
            Ok(Response::Redirect(url, notice)) => {
                let change = notice.as_ref().map(|notice| notice.text.as_str());
                tracing::info!(
                    user,
                    path,
                    change,
                    "a viewer of the console has made a change"
                );

                Some(Ok((url.clone(), notice.clone())))
            }
            Ok(Response::Rejected(status, _)) | Err(PageError { status, .. })
                if status.is_server_error() || *status == StatusCode::FAILED_DEPENDENCY =>
            {
                tracing::info!(user, path, %status, reason, "a change in the console has failed, and may have taken effect");
                let message = "This form has been sent before, and that has failed. It may still have taken effect, so \
                               check that before you fill it in again.";
                Some(Err(PageError::new(StatusCode::CONFLICT, message)))
            }
            Ok(Response::Rejected(status, _)) | Err(PageError { status, .. }) => {
                tracing::info!(user, path, %status, reason, "a change in the console was refused");
                None
            }
            _ => None,
        };

        result
    }
}
