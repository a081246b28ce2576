//! The way of every request: the guard, the session, the route, and the refusal of changes by a read-only console.

mod forms;
mod login;

use std::cell::RefCell;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use dohle_http::server::{Addresses, LoginAttempts};
use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use hyper::body::Incoming;
use hyper::header::{ACCEPT, ALLOW};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use tokio::task::spawn_local;
use tokio::time::timeout;

use super::parameters::Parameters;
use super::rendering::{self, HttpResponse};
use super::request::{Request, Visit};
use super::response::{PageError, PageResult};
use super::routes::{PageFunction, Route};
use super::{body, guard};
use crate::context::Context;
use crate::sessions::{Admission, Sessions, Viewer};

/// The size of the largest form. A record of 1 MiB may triple when it is encoded.
const FORM_BYTES_MAX: usize = 4 * 1024 * 1024;
/// How long a page function may take, with all its calls.
const PAGE_TIME_MAX: Duration = Duration::from_secs(120);

/// If a page takes longer than this, a browser gets its frame first.
const FRAME_TIME_MAX: Duration = Duration::from_millis(1500);
/// How long the search for the cause of a timeout may take.
const PROBE_TIME_MAX: Duration = Duration::from_secs(2);

/// Answers the requests of all connections.
pub(crate) struct Service {
    pub(super) context: Arc<Context>,
    admission: Admission,
    /// The name of the session's cookie. It contains the port, because browsers send the cookies of a host to all its
    /// ports.
    cookie_name: String,
    sessions: Sessions,
    attempts: RefCell<LoginAttempts>,
    routes: Vec<Route>,
}

impl Service {
    pub(crate) fn new(
        context: Arc<Context>,
        admission: Admission,
        port: u16,
        routes: Vec<Route>,
    ) -> Self {
        let cookie_name = format!("dohle-console-{port}");
        Self {
            context,
            admission,
            cookie_name,
            sessions: Sessions::default(),
            attempts: RefCell::default(),
            routes,
        }
    }

    /// Ends the streams and tasks of all viewers.
    pub(crate) fn end_sessions(&self) {
        self.sessions.end_all();
        if let Admission::Open(viewer) = &self.admission {
            viewer.end();
        }
    }

    pub(crate) async fn respond(
        &self,
        addresses: Addresses,
        request: hyper::Request<Incoming>,
    ) -> HttpResponse {
        let (head, body) = request.into_parts();
        let mut response = match self.visit(addresses, &head) {
            Ok(visit) => match self
                .dispatch(&visit, self.visitor(addresses, &head), &head, body)
                .await
            {
                Ok(response) => response,
                Err(error) => rendering::error(&visit, &error),
            },
            Err(error) => rendering::plain_error(&error),
        };

        guard::protect(response.headers_mut());
        response
    }

    fn visit(&self, addresses: Addresses, head: &Parts) -> Result<Visit, PageError> {
        guard::check(
            &self.context.settings,
            addresses.local,
            &head.method,
            &head.headers,
        )?;

        if matches!(self.admission, Admission::Open(_)) {
            guard::check_not_forwarded(&head.headers)?;
        }

        let target = head
            .uri
            .path_and_query()
            .map_or("/", |target| target.as_str());

        Ok(Visit {
            is_fragment: head.headers.contains_key("dohle-fragment"),
            is_get: head.method == Method::GET,
            viewer: self.viewer(&head.headers),
            ..Visit::of(&self.context, target)?
        })
    }

    /// The address of the browser. Anybody can send the header, so it counts only if the operator vouches for it.
    fn visitor(&self, addresses: Addresses, head: &Parts) -> IpAddr {
        if !self.context.settings.proxy_reports_address {
            return addresses.peer;
        }

        guard::forwarded_for(&head.headers).unwrap_or(addresses.peer)
    }

    async fn dispatch(
        &self,
        visit: &Visit,
        peer: IpAddr,
        head: &Parts,
        body: Incoming,
    ) -> Result<HttpResponse, PageError> {
        let method = if head.method == Method::HEAD {
            Method::GET
        } else {
            head.method.clone()
        };

        let segments: Vec<&str> = visit.segments.iter().map(String::as_str).collect();
        match (&method, &segments[..], &visit.viewer) {
            (&Method::GET, ["assets", name], _) => {
                rendering::asset(name, &head.headers).ok_or_else(no_such_page)
            }
            (&Method::GET, ["login"], _) => Ok(self.show_login(visit, peer, &head.headers).await),
            (&Method::POST, ["login"], _) => {
                self.submit_login(visit, peer, &head.headers, body).await
            }
            (&Method::POST, ["logout"], _) => Ok(self.log_out(visit)),
            (_, _, None) => login::demand(visit, head),
            (_, _, Some(viewer)) => self.route(visit, viewer, &method, head, body).await,
        }
    }

    async fn route(
        &self,
        visit: &Visit,
        viewer: &Arc<Viewer>,
        method: &Method,
        head: &Parts,
        body: Incoming,
    ) -> Result<HttpResponse, PageError> {
        viewer.touch();

        let is_change = method != Method::GET;
        if is_change && self.context.settings.is_read_only {
            return Err(PageError::new(
                StatusCode::FORBIDDEN,
                "This console is read-only. Nothing was changed.",
            ));
        }

        let mut found: Vec<_> = self
            .routes
            .iter()
            .filter_map(|it| Some((it, it.names_in(&visit.segments)?)))
            .collect();
        let Some(index) = found.iter().position(|(route, _)| route.method == method) else {
            let allowed: Vec<&str> = found
                .iter()
                .map(|(route, _)| route.method.as_str())
                .collect();
            return if allowed.is_empty() {
                Err(no_such_page())
            } else {
                Ok(wrong_method(visit, &allowed.join(", ")))
            };
        };

        let (route, names) = found.swap_remove(index);
        let form = if is_change {
            body::form(&head.headers, body, FORM_BYTES_MAX).await?
        } else {
            Parameters::default()
        };
        let request = Request {
            visit: visit.clone(),
            viewer: Arc::clone(viewer),
            names,
            form,
            liveness: None,
        };

        let page = Rc::clone(&route.page);
        let is_browser = guard::header(&head.headers, ACCEPT.as_str())
            .is_some_and(|types| types.contains("text/html"));
        let result = if is_change {
            // A change must not stop halfway because the browser has left.
            spawn_local(forms::apply_once(request, move |request| {
                run(&page, request)
            }))
            .await
            .map_err(|_| failed())?
        } else if is_browser && visit.is_get && !visit.is_fragment() && !route.is_stream {
            let mut running = run(&page, request);
            match timeout(FRAME_TIME_MAX, &mut running).await {
                Ok(result) => result,
                Err(_) => return Ok(rendering::late_page(visit, running)),
            }
        } else {
            run(&page, request).await
        };

        match result {
            Err(error) if error.status == StatusCode::UNAUTHORIZED => {
                self.credentials_refused(visit, head, error)
            }
            result => Ok(rendering::render(visit, viewer, result?)),
        }
    }
}

/// Runs a page function within its time.
fn run(page: &PageFunction, request: Request) -> LocalBoxFuture<'static, PageResult> {
    let viewer = Arc::clone(request.viewer());
    let running = timeout(PAGE_TIME_MAX, page(request));
    let finished = async move {
        match running.await.map_err(|_| {
            PageError::new(StatusCode::GATEWAY_TIMEOUT, "The request took too long.")
        })? {
            Err(error) if error.status == StatusCode::SERVICE_UNAVAILABLE => {
                Err(with_cause(error, &viewer).await)
            }
            result => result,
        }
    };

    finished.boxed_local()
}

/// Adds the cause to an error. A call that has timed out does not say why. If no broker can be reached, a new
/// connection does.
async fn with_cause(error: PageError, viewer: &Viewer) -> PageError {
    if viewer.is_unanswered() {
        return error;
    }

    match viewer
        .admin()
        .cluster()
        .operation_within("apiVersions", PROBE_TIME_MAX)
        .open(dohle_client::Route::Any)
        .await
    {
        Ok(_) => error,
        Err(cause) => PageError {
            message: format!(
                "{error} The console cannot reach a broker: {}.",
                cause.message()
            ),
            ..error
        },
    }
}

fn no_such_page() -> PageError {
    PageError::not_found("There is no such page.")
}

fn failed() -> PageError {
    PageError::new(
        StatusCode::INTERNAL_SERVER_ERROR,
        "The console has failed. Check whether the change was made.",
    )
}

fn wrong_method(visit: &Visit, allowed: &str) -> HttpResponse {
    let error = PageError::new(
        StatusCode::METHOD_NOT_ALLOWED,
        format!("This address accepts only {allowed}."),
    );
    let mut response = rendering::error(visit, &error);
    rendering::set_header(&mut response, ALLOW, allowed);

    response
}
