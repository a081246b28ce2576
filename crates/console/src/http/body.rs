//! The bodies of requests and responses.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, LocalBoxStream, StreamExt as _};
use http_body_util::{BodyExt as _, Either, Full, LengthLimitError, Limited, StreamBody};
use hyper::StatusCode;
use hyper::body::{Frame, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderMap};
use tokio::time::timeout;

use super::guard::header;
use super::parameters::Parameters;
use super::response::{Event, PageError};
use crate::sessions::Viewer;

/// How long a browser may take to send a form.
const FORM_TIME_MAX: Duration = Duration::from_secs(30);
/// The longest silence in a stream of events. Proxies close connections that carry nothing.
const SILENCE_MAX: Duration = Duration::from_secs(15);

pub(super) type Body =
    Either<Full<Bytes>, StreamBody<LocalBoxStream<'static, io::Result<Frame<Bytes>>>>>;

pub(super) fn whole(bytes: impl Into<Bytes>) -> Body {
    Either::Left(Full::new(bytes.into()))
}

/// A document whose beginning leaves at once.
pub(super) fn in_two_parts(first: String, second: impl Future<Output = String> + 'static) -> Body {
    let texts = stream::iter([first]).chain(stream::once(second));
    Either::Right(StreamBody::new(
        texts.map(|text| Ok(Frame::data(text.into()))).boxed_local(),
    ))
}

/// Reads a form of at most `bytes_max` encoded bytes.
pub(super) async fn form(
    headers: &HeaderMap,
    body: Incoming,
    bytes_max: usize,
) -> Result<Parameters, PageError> {
    let bytes = match timeout(FORM_TIME_MAX, Limited::new(body, bytes_max).collect()).await {
        Ok(Ok(collected)) => collected.to_bytes(),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            let message = format!("The form is larger than {} KiB.", bytes_max / 1024);
            return Err(PageError::new(StatusCode::PAYLOAD_TOO_LARGE, message));
        }
        Ok(Err(_)) | Err(_) => {
            return Err(PageError::new(
                StatusCode::REQUEST_TIMEOUT,
                "The form is incomplete.",
            ));
        }
    };

    let media_type = header(headers, CONTENT_TYPE.as_str())
        .and_then(|value| value.split(';').next())
        .unwrap_or_default();
    if !bytes.is_empty()
        && !media_type
            .trim()
            .eq_ignore_ascii_case("application/x-www-form-urlencoded")
    {
        let message =
            "The console accepts only forms of the type application/x-www-form-urlencoded.";
        return Err(PageError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, message));
    }

    Parameters::parse(&bytes)
}

/// Server-sent events, until the viewer's session ends. An open stream keeps the session from being idle.
pub(super) fn events(events: LocalBoxStream<'static, Event>, viewer: Arc<Viewer>) -> Body {
    let ended = viewer.ended();

    let texts = stream::unfold(events, |mut events| async move {
        let text = match timeout(SILENCE_MAX, events.next()).await {
            Ok(event) => encode(&event?),
            Err(_) => ":\n\n".to_owned(),
        };
        Some((text, events))
    });

    let frames = texts.take_until(ended).map(move |text| {
        viewer.touch();
        Ok(Frame::data(text.into()))
    });
    Either::Right(StreamBody::new(frames.boxed_local()))
}

/// Every line of the data gets its own field, so that no text can begin another event.
fn encode(event: &Event) -> String {
    let mut text = format!("event: {}\n", event.name);
    for line in event
        .data
        .split("\r\n")
        .flat_map(|part| part.split(['\r', '\n']))
    {
        text.extend(["data: ", line, "\n"]);
    }

    text + "\n"
}

/// A file. It fails if the viewer's session ends first, so that the browser does not take a part for the whole.
pub(super) fn download(
    content: LocalBoxStream<'static, Result<Bytes, PageError>>,
    viewer: Arc<Viewer>,
) -> Body {
    let frames = stream::unfold((content, viewer), |(mut content, viewer)| async move {
        let part = tokio::select! {
            biased;
            () = viewer.ended() => Err(io::Error::other("the session has ended")),
            part = content.next() => part?.map_err(io::Error::other),
        };
        viewer.touch();

        Some((part.map(Frame::data), (content, viewer)))
    });

    Either::Right(StreamBody::new(frames.boxed_local()))
}
