//! Turns what a page function returns into an HTTP response.

use std::sync::Arc;

use hyper::StatusCode;
use hyper::header::{
    CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_TYPE, ETAG, HeaderMap, HeaderName, HeaderValue, IF_NONE_MATCH, LOCATION,
};
use maud::html;
use ring::digest::{SHA256, digest};

use super::body::{self, Body};
use super::guard::header;
use super::request::{NOTICE, Visit};
use super::response::{PageError, Response};
use super::url::Url;
use crate::sessions::Viewer;
use crate::ui::{self, ASSETS, Frame, Page, Section, Tone};

const HTML: &str = "text/html; charset=utf-8";
/// Longer names of files are cut.
const FILE_NAME_MAX: usize = 200;

pub(super) type HttpResponse = hyper::Response<Body>;

/// Builds a response. The values of `headers` are ASCII without control characters.
fn response(status: StatusCode, headers: &[(HeaderName, &str)], body: Body) -> HttpResponse {
    let mut response = HttpResponse::new(body);
    *response.status_mut() = status;
    headers.iter().for_each(|(name, value)| set_header(&mut response, name.clone(), value));
    response
}

/// `value` is ASCII without control characters.
pub(super) fn set_header(response: &mut HttpResponse, name: HeaderName, value: &str) {
    response.headers_mut().insert(name, HeaderValue::from_str(value).expect("values are constant or encoded"));
}

pub(super) fn render(visit: &Visit, viewer: &Arc<Viewer>, result: Response) -> HttpResponse {
    match result {
        Response::Page(content) => page(visit, StatusCode::OK, &content),
        Response::Rejected(status, content) => page(visit, status, &content),
        Response::Fragment(markup) if visit.is_fragment() => {
            response(StatusCode::OK, &[(CONTENT_TYPE, HTML)], body::whole(markup.into_string()))
        }
        Response::Fragment(markup) => page(visit, StatusCode::OK, &Page::new(None, "Details", markup)),
        Response::Redirect(url, None) => redirect(&url),
        Response::Redirect(url, Some(notice)) => redirect(&url.with(NOTICE, viewer.add_notice(notice))),
        Response::Events(events) => {
            // Without the second header, nginx holds events back.
            let headers = [(CONTENT_TYPE, "text/event-stream"), (HeaderName::from_static("x-accel-buffering"), "no")];
            response(StatusCode::OK, &headers, body::events(events, Arc::clone(viewer)))
        }
        Response::Download { file_name, content } => {
            let safe = |it: char| if it.is_ascii_alphanumeric() || "-_.".contains(it) { it } else { '_' };
            // The end has the extension.
            let excess = file_name.chars().count().saturating_sub(FILE_NAME_MAX);
            let file_name: String = file_name.chars().skip(excess).map(safe).collect();
            let disposition = format!("attachment; filename=\"{file_name}\"");
            let headers = [(CONTENT_TYPE, "application/octet-stream"), (CONTENT_DISPOSITION, &disposition)];
            response(StatusCode::OK, &headers, body::download(content, Arc::clone(viewer)))
        }
    }
}

pub(super) fn redirect(url: &Url) -> HttpResponse {
    response(StatusCode::SEE_OTHER, &[(LOCATION, &url.to_string())], body::whole(""))
}

pub(super) fn page(visit: &Visit, status: StatusCode, page: &Page) -> HttpResponse {
    let viewer = visit.viewer.as_deref();
    let notice = viewer.zip(visit.query().get(NOTICE)).and_then(|(viewer, id)| viewer.notice(id)).map(|notice| {
        html! {
            (ui::notice(Tone::Good, &notice.text, ""))
            @if let Some(line) = &notice.command { (ui::command_line("The same in a terminal", line)) }
        }
    });
    let frame = Frame {
        prefix: visit.context.settings.path_prefix(),
        cluster: visit.bootstrap_servers(),
        user: visit.user(),
        is_locked: viewer.is_none(),
        is_read_only: visit.is_read_only(),
        notice,
    };
    response(status, &[(CONTENT_TYPE, HTML)], body::whole(ui::document(&frame, page).into_string()))
}

/// An error as a page, or as a fragment if a script has asked.
pub(super) fn error(visit: &Visit, error: &PageError) -> HttpResponse {
    let notice = ui::notice(Tone::Bad, &error.message, "");
    if visit.is_fragment() {
        return response(error.status, &[(CONTENT_TYPE, HTML)], body::whole(notice.into_string()));
    }
    let title = match error.status {
        StatusCode::NOT_FOUND => "Not found",
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => "Not allowed",
        StatusCode::TOO_MANY_REQUESTS => "The console is busy",
        StatusCode::NOT_IMPLEMENTED => "This cluster cannot do that",
        StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => {
            "The cluster is not available"
        }
        _ => "That did not work",
    };
    let body = html! { (notice) p { a href=(visit.url(&[])) { "Go to the overview" } } };
    let section = visit.segments.first().and_then(|segment| Section::of_segment(segment));
    page(visit, error.status, &Page::new(section, title, body))
}

/// An error for a request that is not trusted with a page.
pub(super) fn plain_error(error: &PageError) -> HttpResponse {
    response(error.status, &[(CONTENT_TYPE, "text/plain; charset=utf-8")], body::whole(format!("{error}\n")))
}

/// A stylesheet, a script or an image. Browsers keep it, and ask each time whether it has changed.
pub(super) fn asset(name: &str, headers: &HeaderMap) -> Option<HttpResponse> {
    let asset = ASSETS.iter().find(|asset| asset.name == name)?;
    let tag = format!("\"{}\"", hex::encode(&digest(&SHA256, asset.text.as_bytes()).as_ref()[..8]));
    let is_known = header(headers, IF_NONE_MATCH.as_str()).is_some_and(|known| known.contains(&tag));
    let (status, text) = if is_known { (StatusCode::NOT_MODIFIED, "") } else { (StatusCode::OK, asset.text) };
    let headers = [(CONTENT_TYPE, asset.content_type), (ETAG, &tag), (CACHE_CONTROL, "no-cache")];
    Some(response(status, &headers, body::whole(text)))
}
