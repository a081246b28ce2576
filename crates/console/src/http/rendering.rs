//! Turns what a page function returns into an HTTP response.

use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use hyper::StatusCode;
use hyper::header::{
    CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_TYPE, ETAG, HeaderMap, HeaderName, HeaderValue,
    IF_NONE_MATCH, LOCATION,
};
use maud::html;
use ring::digest::{SHA256, digest};

use super::body::{self, Body};
use super::guard::header;
use super::request::{NOTICE, Visit};
use super::response::{PageError, PageResult, Response};
use super::url::Url;
use crate::sessions::Viewer;
use crate::ui::{self, ASSETS, Frame, Page, Section, Tone};

const HTML: &str = "text/html; charset=utf-8";
/// Without this header, nginx holds the parts of a response back.
const UNBUFFERED: (HeaderName, &str) = (HeaderName::from_static("x-accel-buffering"), "no");
/// The longest name of a downloaded file. Longer names of files are cut.
const FILE_NAME_MAX: usize = 200;

pub(super) type HttpResponse = hyper::Response<Body>;

/// Builds a response. The values of `headers` are ASCII without control characters.
fn response(status: StatusCode, headers: &[(HeaderName, &str)], body: Body) -> HttpResponse {
    let mut response = HttpResponse::new(body);
    *response.status_mut() = status;
    headers
        .iter()
        .for_each(|(name, value)| set_header(&mut response, name.clone(), value));
    response
}

/// Sets a header. `value` is ASCII without control characters.
pub(super) fn set_header(response: &mut HttpResponse, name: HeaderName, value: &str) {
    response.headers_mut().insert(
        name,
        HeaderValue::from_str(value).expect("values are constant or encoded"),
    );
}

pub(super) fn render(visit: &Visit, viewer: &Arc<Viewer>, result: Response) -> HttpResponse {
    match result {
        Response::Page(content) => page(visit, StatusCode::OK, &content),
        Response::Rejected(status, content) => page(visit, status, &content),
        Response::Fragment(markup) if visit.is_fragment() => response(
            StatusCode::OK,
            &[(CONTENT_TYPE, HTML)],
            body::whole(markup.into_string()),
        ),
        Response::Fragment(markup) => {
            page(visit, StatusCode::OK, &Page::new(None, "Details", markup))
        }
        Response::Redirect(url, None) => redirect(&url),
        Response::Redirect(url, Some(notice)) => {
            redirect(&url.with(NOTICE, viewer.add_notice(notice)))
        }
        Response::Events(events) => {
            let headers = [(CONTENT_TYPE, "text/event-stream"), UNBUFFERED];
            response(
                StatusCode::OK,
                &headers,
                body::events(events, Arc::clone(viewer)),
            )
        }
        Response::Download { file_name, content } => {
            let safe = |it: char| {
                if it.is_ascii_alphanumeric() || "-_.".contains(it) {
                    it
                } else {
                    '_'
                }
            };

            // The end has the extension.
            let excess = file_name.chars().count().saturating_sub(FILE_NAME_MAX);
            let file_name: String = file_name.chars().skip(excess).map(safe).collect();
            let disposition = format!("attachment; filename=\"{file_name}\"");
            let headers = [
                (CONTENT_TYPE, "application/octet-stream"),
                (CONTENT_DISPOSITION, &disposition),
            ];

            response(
                StatusCode::OK,
                &headers,
                body::download(content, Arc::clone(viewer)),
            )
        }
    }
}

pub(super) fn redirect(url: &Url) -> HttpResponse {
    response(
        StatusCode::SEE_OTHER,
        &[(LOCATION, &url.to_string())],
        body::whole(""),
    )
}

pub(super) fn page(visit: &Visit, status: StatusCode, page: &Page) -> HttpResponse {
    response(
        status,
        &[(CONTENT_TYPE, HTML)],
        body::whole(ui::document(&frame(visit), page).into_string()),
    )
}

/// The frame of a page at once, and its content when that is `ready`. The status has left by then, so it is 200.
pub(super) fn late_page(visit: &Visit, ready: LocalBoxFuture<'static, PageResult>) -> HttpResponse {
    let beginning = ui::waiting_document(&frame(visit), section(visit));
    let visit = visit.clone();
    let rest = async move {
        let (status, page) = match ready.await {
            Ok(Response::Page(page)) => (StatusCode::OK, page),
            Ok(Response::Rejected(status, page)) => (status, page),
            Ok(Response::Fragment(markup)) => (StatusCode::OK, Page::new(None, "Details", markup)),
            Ok(Response::Redirect(..) | Response::Events(_) | Response::Download { .. }) => {
                let error = PageError::new(
                    StatusCode::GATEWAY_TIMEOUT,
                    "The request took too long. Send it again.",
                );
                (error.status, error_page(&visit, &error))
            }
            Err(error) => (error.status, error_page(&visit, &error)),
        };

        ui::rest_of_document(&frame(&visit), &page, status.as_u16())
    };

    response(
        StatusCode::OK,
        &[(CONTENT_TYPE, HTML), UNBUFFERED],
        body::in_two_parts(beginning, rest),
    )
}

fn section(visit: &Visit) -> Option<Section> {
    visit
        .segments
        .first()
        .and_then(|segment| Section::of_segment(segment))
}

fn frame(visit: &Visit) -> Frame<'_> {
    let viewer = visit.viewer.as_deref();
    let notice = viewer.zip(visit.query().get(NOTICE)).and_then(|(viewer, id)| viewer.notice(id)).map(|notice| {
        html! {
            (ui::notice(Tone::Good, &notice.text, ""))
            @if let Some(line) = &notice.command { (ui::command_line("The same in a terminal", line)) }
        }
    });

    Frame {
        prefix: visit.context.settings.path_prefix(),
        cluster: visit.bootstrap_servers(),
        user: visit.user(),
        is_locked: viewer.is_none(),
        is_read_only: visit.is_read_only(),
        has_mirrors: viewer.is_some_and(Viewer::has_mirrors),
        has_schemas: visit.context.settings.registry.is_some(),
        notice,
        now_ms: visit.now_ms(),
    }
}

/// An error as a page, or as a fragment if a script has asked.
pub(super) fn error(visit: &Visit, error: &PageError) -> HttpResponse {
    if visit.is_fragment() {
        let notice = ui::notice(Tone::Bad, &error.message, "");
        return response(
            error.status,
            &[(CONTENT_TYPE, HTML)],
            body::whole(notice.into_string()),
        );
    }

    page(visit, error.status, &error_page(visit, error))
}

fn error_page(visit: &Visit, error: &PageError) -> Page {
    let title = match error.status {
        StatusCode::NOT_FOUND => "Not found",
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => "Not allowed",
        StatusCode::FAILED_DEPENDENCY => "The change is incomplete",
        StatusCode::TOO_MANY_REQUESTS => "The console is busy",
        StatusCode::NOT_IMPLEMENTED => "This cluster cannot do that",
        StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => {
            "The cluster is not available"
        }
        _ => "That did not work",
    };

    let body = html! {
        (ui::notice(Tone::Bad, &error.message, ""))
        p { a href=(visit.url(&[])) { "Go to the overview" } }
        @if visit.is_get && error.status == StatusCode::SERVICE_UNAVAILABLE { (ui::retrying()) }
    };
    Page::new(section(visit), title, body)
}

/// An error for a request that is not trusted with a page.
pub(super) fn plain_error(error: &PageError) -> HttpResponse {
    response(
        error.status,
        &[(CONTENT_TYPE, "text/plain; charset=utf-8")],
        body::whole(format!("{error}\n")),
    )
}

/// A stylesheet, a script or an image. Browsers keep it, and ask each time whether it has changed.
pub(super) fn asset(name: &str, headers: &HeaderMap) -> Option<HttpResponse> {
    let asset = ASSETS.iter().find(|asset| asset.name == name)?;
    let tag = format!(
        "\"{}\"",
        hex::encode(&digest(&SHA256, asset.text.as_bytes()).as_ref()[..8])
    );
    let is_known =
        header(headers, IF_NONE_MATCH.as_str()).is_some_and(|known| known.contains(&tag));
    let (status, text) = if is_known {
        (StatusCode::NOT_MODIFIED, "")
    } else {
        (StatusCode::OK, asset.text)
    };

    let headers = [
        (CONTENT_TYPE, asset.content_type),
        (ETAG, &tag),
        (CACHE_CONTROL, "no-cache"),
    ];
    Some(response(status, &headers, body::whole(text)))
}
