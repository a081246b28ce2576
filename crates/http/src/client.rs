//! Sends requests, and decides for how long connections are reused.
//!
//! A kept connection misses what a new one would notice: that a name has a new address, that a store has been renewed,
//! or that the server's machine is gone. So the client replaces its whole pool after a minute, and after any sign of
//! trouble. Requests that are under way finish on their connections.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fmt, mem};

use bytes::{Bytes, BytesMut};
use dohle_network::Connect;
use dohle_seams::Offload;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Body, Incoming};
use hyper::header::{HOST, HeaderValue, USER_AGENT};
use hyper::{Request, Response, StatusCode};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::capture_connection;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::connector::HttpConnector;
use crate::error::HttpError;
use crate::settings::ClientSettings;

/// The age of a connection from which no request begins on it.
pub(crate) const REUSE_TIME_MAX: Duration = Duration::from_mins(1);
/// An unused connection is closed after this time, long before firewalls forget it without notice.
pub(crate) const IDLE_TIME_MAX: Duration = Duration::from_secs(15);

type BoxError = Box<dyn Error + Send + Sync>;

/// The limits of a response that is read into memory.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The time from the moment when the request has a connection until the end of the response.
    pub time: Duration,
    /// The greatest size of the body.
    pub size_bytes: usize,
}

/// A client for any number of servers with one scheme. Requests can run side by side, each on a connection of its own.
/// A connection is served by a task on the runtime of the request that has opened it.
pub struct HttpClient {
    connector: HttpConnector,
    pool: Mutex<Arc<Pool>>,
}

struct Pool {
    client: Client<HttpConnector, UnsyncBoxBody<Bytes, BoxError>>,
    created: Instant,
    /// Whether a response has arrived, so that later requests may get a kept connection.
    has_answered: AtomicBool,
    /// Whether a request has failed, so that the next one needs a new pool.
    has_failed: AtomicBool,
}

/// Marks a pool as failed when it is dropped. That includes a caller that gives up on a silent server.
struct FailureGuard<'a>(&'a Pool);

impl Drop for FailureGuard<'_> {
    fn drop(&mut self) {
        self.0.has_failed.store(true, Ordering::Relaxed);
    }
}

/// Leaves out the settings, which have passwords.
impl fmt::Debug for HttpClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpClient").finish_non_exhaustive()
    }
}

impl HttpClient {
    /// Opens nothing yet. `offload` reads the stores for HTTPS.
    #[must_use]
    pub fn new(
        settings: ClientSettings,
        network: Arc<dyn Connect>,
        offload: Arc<dyn Offload>,
    ) -> Self {
        let connector = HttpConnector {
            settings: Arc::new(settings),
            network,
            offload,
        };

        Self {
            pool: Mutex::new(Pool::new(&connector)),
            connector,
        }
    }

    /// Sends a request to its absolute URL, and returns as soon as the head of the response has arrived, whatever its
    /// status. Both bodies stream, and have no limit of size or time: the caller gives up by dropping the future or
    /// the body. Only a server that takes no byte for a minute loses its connection.
    ///
    /// # Errors
    /// If no response begins. That can happen with a healthy server, if it has closed a kept connection just as the
    /// request left.
    pub async fn send<B>(&self, request: Request<B>) -> Result<Response<Incoming>, HttpError>
    where
        B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        self.send_with(&self.pool(), request).await
    }

    /// Sends a request to its absolute URL, and returns the whole response, whatever its status. If a connection that
    /// may have been kept breaks before the response begins, or answers with 408, this repeats the request once on a
    /// new one. So a server may get the request twice.
    ///
    /// # Errors
    /// If the server cannot be reached, or its response is malformed or beyond the limits.
    pub async fn exchange(
        &self,
        request: Request<Bytes>,
        limits: Limits,
    ) -> Result<Response<Bytes>, HttpError> {
        let pool = self.pool();
        let may_be_kept = pool.has_answered.load(Ordering::Relaxed);

        match self.exchange_with(&pool, request.clone(), limits).await {
            Err(HttpError::NoResponse(_)) if pool.has_answered.load(Ordering::Relaxed) => {}
            // Load balancers send this status when they close an idle connection.
            Ok(response) if may_be_kept && response.status() == StatusCode::REQUEST_TIMEOUT => {
                pool.has_failed.store(true, Ordering::Relaxed);
            }
            result => return result,
        }

        self.exchange_with(&self.pool(), request, limits).await
    }

    fn pool(&self) -> Arc<Pool> {
        let mut pool = self.pool.lock();
        if pool.has_failed.load(Ordering::Relaxed) || pool.created.elapsed() >= REUSE_TIME_MAX {
            *pool = Pool::new(&self.connector);
        }
        Arc::clone(&pool)
    }

    async fn send_with<B>(
        &self,
        pool: &Pool,
        mut request: Request<B>,
    ) -> Result<Response<Incoming>, HttpError>
    where
        B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        // Otherwise a request for HTTPS could leave in plain text.
        let scheme = self.connector.settings.scheme();
        let authority = if request.uri().scheme_str() == Some(scheme) {
            request.uri().authority()
        } else {
            None
        };

        // The pool would leave out a default port that the URL spells out.
        let host = HeaderValue::from_str(authority.ok_or(HttpError::OtherScheme(scheme))?.as_str());
        request
            .headers_mut()
            .entry(HOST)
            .or_insert(host.map_err(hyper::http::Error::from)?);
        request
            .headers_mut()
            .entry(USER_AGENT)
            .or_insert(HeaderValue::from_static("dohle"));

        let guard = FailureGuard(pool);
        let response = pool
            .client
            .request(request.map(|body| body.map_err(Into::into).boxed_unsync()))
            .await;
        let response = response.map_err(|error| {
            if error.is_connect() {
                HttpError::Connect(error)
            } else {
                HttpError::NoResponse(error)
            }
        })?;

        pool.has_answered.store(true, Ordering::Relaxed);

        // A server that is being replaced may go on answering with errors while its name leads to the successor.
        if !response.status().is_server_error() {
            mem::forget(guard);
        }

        Ok(response)
    }

    async fn exchange_with(
        &self,
        pool: &Pool,
        mut request: Request<Bytes>,
        limits: Limits,
    ) -> Result<Response<Bytes>, HttpError> {
        let mut connection = capture_connection(&mut request);
        let time_limit = async {
            connection.wait_for_connection_metadata().await;
            sleep(limits.time).await;
        };

        let response = async {
            let (head, body) = self
                .send_with(pool, request.map(Full::new))
                .await?
                .into_parts();
            let guard = FailureGuard(pool);
            let body = read_to_end(body, limits.size_bytes).await?;
            mem::forget(guard);

            Ok(Response::from_parts(head, body))
        };

        tokio::select! {
            biased;
            response = response => response,
            () = time_limit => Err(HttpError::TimedOut),
        }
    }
}

impl Pool {
    fn new(connector: &HttpConnector) -> Arc<Self> {
        let mut builder = Client::builder(TokioExecutor::new());
        builder
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIME_MAX);

        Arc::new(Self {
            client: builder.build(connector.clone()),
            created: Instant::now(),
            has_answered: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
        })
    }
}

async fn read_to_end(mut body: Incoming, size_bytes_max: usize) -> Result<Bytes, HttpError> {
    let mut bytes = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let data = frame
            .map_err(HttpError::Body)?
            .into_data()
            .unwrap_or_default();
        if data.len() > size_bytes_max - bytes.len() {
            return Err(HttpError::TooLong(size_bytes_max));
        }

        bytes.extend_from_slice(&data);
    }

    Ok(bytes.freeze())
}
