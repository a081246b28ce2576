//! The requests that begin and end sessions, and the cookie. They change nothing in the cluster.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::header::{ACCEPT, COOKIE, HeaderMap, SET_COOKIE};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use tokio::time::Instant;

use super::Service;
use crate::http::rendering::{self, HttpResponse};
use crate::http::{PageError, Parameters, Url, Visit, body, guard};
use crate::pages::login::{self, LoginPage, NEXT, START_TOKEN};
use crate::sessions::{Admission, SESSION_LIFETIME, Viewer};

/// The size of the largest form of a visitor without a session. Tokens with many claims have some KiB.
const FORM_BYTES_MAX: usize = 64 * 1024;

/// Sends a visitor without a session to the login page. A script gets an error instead.
pub(super) fn demand(visit: &Visit, head: &Parts) -> Result<HttpResponse, PageError> {
    let wants_events = guard::header(&head.headers, ACCEPT.as_str()) == Some("text/event-stream");
    if visit.is_fragment() || wants_events || !matches!(head.method, Method::GET | Method::HEAD) {
        return Err(PageError::new(
            StatusCode::UNAUTHORIZED,
            "You are not logged in, or your session has ended.",
        ));
    }

    let login = visit.url(&["login"]);
    Ok(rendering::redirect(&if visit.segments.is_empty() {
        login
    } else {
        login.with(NEXT, visit.current_url())
    }))
}

/// The page that follows a login. It is built from its parts, so that it cannot be one of another site.
fn next_page(visit: &Visit) -> Url {
    let next = visit
        .query()
        .get(NEXT)
        .and_then(|target| Visit::of(&visit.context, target).ok());
    next.map_or_else(|| visit.url(&[]), |next| next.current_url())
}

impl Service {
    /// The viewer who has sent a request.
    pub(super) fn viewer(&self, headers: &HeaderMap) -> Option<Arc<Viewer>> {
        if let Admission::Open(viewer) = &self.admission {
            return Some(Arc::clone(viewer));
        }

        // The cookies of other programs on this host need not be ASCII.
        let cookies = headers
            .get_all(COOKIE)
            .iter()
            .flat_map(|value| value.as_bytes().split(|&byte| byte == b';'));
        let cookies =
            cookies.filter_map(|cookie| str::from_utf8(cookie).ok()?.trim().split_once('='));

        // Consoles under nested path prefixes may share a name. The limit bounds the work for a request.
        cookies
            .filter(|(name, _)| *name == self.cookie_name)
            .take(4)
            .find_map(|(_, value)| self.sessions.find(value))
    }

    pub(super) async fn show_login(
        &self,
        visit: &Visit,
        peer: IpAddr,
        headers: &HeaderMap,
    ) -> HttpResponse {
        if visit.viewer.is_some() {
            return rendering::redirect(&next_page(visit));
        }

        // Only the start token may be part of an address.
        if matches!(self.admission, Admission::StartToken(_)) && visit.query().has(START_TOKEN) {
            return self.log_in(visit, peer, visit.query()).await;
        }

        self.login_page(
            visit,
            &Parameters::default(),
            None,
            guard::is_from_elsewhere(headers),
        )
    }

    pub(super) async fn submit_login(
        &self,
        visit: &Visit,
        peer: IpAddr,
        headers: &HeaderMap,
        body: Incoming,
    ) -> Result<HttpResponse, PageError> {
        Ok(self
            .log_in(
                visit,
                peer,
                &body::form(headers, body, FORM_BYTES_MAX).await?,
            )
            .await)
    }

    async fn log_in(&self, visit: &Visit, peer: IpAddr, form: &Parameters) -> HttpResponse {
        let mut response = rendering::redirect(&next_page(visit));
        let viewer = match self.authenticate(peer, form).await {
            Ok(None) => return response,
            Ok(Some(viewer)) => viewer,
            Err(error) => return self.login_page(visit, form, Some(&error), false),
        };
        if let Some(former) = &visit.viewer {
            self.sessions.end(former);
        }

        match self.sessions.begin(viewer) {
            Ok(cookie) => self.set_cookie(&mut response, cookie.text(), SESSION_LIFETIME),
            Err(error) => return self.login_page(visit, form, Some(&error), false),
        }

        response
    }

    /// The viewer for whom a session may begin. `None` if the console has no sessions.
    async fn authenticate(
        &self,
        peer: IpAddr,
        form: &Parameters,
    ) -> Result<Option<Viewer>, PageError> {
        match &self.admission {
            Admission::Open(_) => Ok(None),
            // The token cannot be guessed, so a limit would only let strangers lock the operator out.
            Admission::StartToken(token)
                if token.matches(form.text(START_TOKEN).unwrap_or_default()) =>
            {
                Ok(Some(self.context.cluster.viewer()?))
            }
            Admission::StartToken(_) => Err(PageError::new(
                StatusCode::UNAUTHORIZED,
                "This is not the token of this console. Each start makes a new one.",
            )),
            Admission::Login(mechanisms) => {
                let credentials = login::credentials(form, mechanisms)?;
                let user = credentials.user();
                if !self
                    .attempts
                    .borrow_mut()
                    .admit(Instant::now(), peer, &user)
                {
                    return Err(PageError::busy(
                        "Too many logins have failed. Wait for a minute.",
                    ));
                }

                // The name is left out, because people type passwords into the wrong field.
                let failed = |error: &PageError| tracing::info!(%peer, status = %error.status, "a login to the console has failed");
                let viewer = self
                    .context
                    .cluster
                    .log_in(credentials)
                    .await
                    .inspect_err(failed)?;

                self.attempts.borrow_mut().succeeded(peer, &user);
                tracing::info!(user, %peer, "a viewer has logged in to the console");
                Ok(Some(viewer))
            }
        }
    }

    fn login_page(
        &self,
        visit: &Visit,
        form: &Parameters,
        error: Option<&PageError>,
        is_linked: bool,
    ) -> HttpResponse {
        let next = next_page(visit);
        let page = LoginPage {
            admission: &self.admission,
            action: visit.url(&["login"]).with(NEXT, &next),
            form,
            error: error.map(|error| error.message.as_str()),
            continue_to: is_linked.then_some(next),
        };

        let visit = Visit {
            viewer: None,
            ..visit.clone()
        };

        rendering::page(
            &visit,
            error.map_or(StatusCode::OK, |error| error.status),
            &page.page(),
        )
    }

    pub(super) fn log_out(&self, visit: &Visit) -> HttpResponse {
        let mut response = rendering::redirect(&visit.url(&["login"]));

        if !matches!(self.admission, Admission::Open(_)) {
            if let Some(viewer) = &visit.viewer {
                self.sessions.end(viewer);
            }

            self.set_cookie(&mut response, "", Duration::ZERO);
        }

        response
    }

    /// Handles that a broker no longer accepts a login: the password has changed, or the token has expired.
    pub(super) fn credentials_refused(
        &self,
        visit: &Visit,
        head: &Parts,
        error: PageError,
    ) -> Result<HttpResponse, PageError> {
        if !matches!(self.admission, Admission::Login(_)) {
            // They are the operator's, and logging in again would not help.
            return Err(PageError {
                status: StatusCode::BAD_GATEWAY,
                ..error
            });
        }

        if let Some(viewer) = &visit.viewer {
            self.sessions.end(viewer);
        }

        demand(visit, head)
    }

    fn set_cookie(&self, response: &mut HttpResponse, value: &str, lifetime: Duration) {
        let settings = &self.context.settings;
        let path = Some(settings.path_prefix())
            .filter(|prefix| !prefix.is_empty())
            .unwrap_or("/");
        let name = &self.cookie_name;
        let seconds = lifetime.as_secs();

        let secure = if settings.is_encrypted() {
            "; Secure"
        } else {
            ""
        };
        let cookie = format!(
            "{name}={value}; Path={path}; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}"
        );
        rendering::set_header(response, SET_COOKIE, &cookie);
    }
}
