//! Starts and stops the console's thread.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dohle_client::PropertyError;
use dohle_http::server::{self, PortError, ServerOptions, ServerThread};

use crate::context::Context;
use crate::http::{Route, Service, Url};
use crate::pages::{self, login};
use crate::sessions::{Admission, ClusterAccess};
use crate::settings::Settings;

/// Why the console has not started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The address is busy, or not one of this machine.
    #[error(transparent)]
    Listen(#[from] PortError),
    /// The client's properties cannot be used.
    #[error("{}", .0.message())]
    Client(PropertyError),
    /// The system refuses a thread or a file descriptor.
    #[error("cannot start the console: {0}")]
    System(#[from] io::Error),
}

/// A running console. It stops when this is dropped.
pub struct Console {
    url: String,
    url_with_token: Option<String>,
    address: SocketAddr,
    thread: ServerThread,
}

impl Console {
    /// Listens, and starts the thread that serves browsers. Blocks while it reads the client's stores, but does not
    /// connect to the cluster. If the default port is busy, it takes a free one.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start(settings: Settings, cluster: ClusterAccess) -> Result<Self, StartError> {
        Self::start_with(settings, cluster, pages::routes)
    }

    pub(crate) fn start_with(
        settings: Settings,
        cluster: ClusterAccess,
        routes: fn() -> Vec<Route>,
    ) -> Result<Self, StartError> {
        let idle_client = cluster.check().map_err(StartError::Client)?;
        let admission =
            Admission::new(&cluster, settings.port.is_exposed()).map_err(StartError::Client)?;
        let listener = settings.port.bind()?;
        let address = listener.local_addr()?;

        let origin = origin(&settings, address);
        let root = Url::root(settings.path_prefix());
        let url = format!("{origin}{root}");
        let url_with_token = match &admission {
            Admission::StartToken(token) => {
                let page = root.join("login").with(login::START_TOKEN, token.text());
                Some(format!("{origin}{page}"))
            }
            Admission::Open(_) | Admission::Login(_) => None,
        };

        let options = ServerOptions {
            name: "console",
            tls: settings.port.tls(),
            connections_max: 256,
            head_time_max: Duration::from_secs(20),
            single_request_time_max: None,
        };

        let context = Arc::new(Context::new(settings, cluster));
        let thread =
            ServerThread::start("dohle-console", listener, async move |listener, stop| {
                // The end of its certificate is announced also while nobody is logged in.
                let _idle_client = idle_client;
                let service =
                    Service::new(Arc::clone(&context), admission, address.port(), routes());
                let stop = async {
                    stop.await;
                    service.end_sessions();
                };
                server::serve(listener, options, stop, |addresses, request| {
                    service.respond(addresses, request)
                })
                .await;
                context.stop_searches();
            })?;

        Ok(Self {
            url,
            url_with_token,
            address,
            thread,
        })
    }

    /// The address to open in a browser. It contains the start token if the console has one.
    #[must_use]
    pub fn url(&self) -> &str {
        self.url_with_token.as_ref().unwrap_or(&self.url)
    }

    /// The address without the start token, for a log.
    #[must_use]
    pub fn public_url(&self) -> &str {
        &self.url
    }

    /// Whether visitors need the start token.
    #[must_use]
    pub fn has_token(&self) -> bool {
        self.url_with_token.is_some()
    }

    /// The address of the listener.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Closes the listener, ends all sessions and streams, and gives requests that are under way a moment to finish.
    pub async fn shutdown(self) {
        self.thread.shutdown().await;
    }
}

/// The scheme, the host and the port that browsers use.
fn origin(settings: &Settings, address: SocketAddr) -> String {
    let scheme = settings.port.scheme();
    let port = address.port();

    match (settings.port.proxy(), settings.port.names().next()) {
        (Some(proxy), _) => proxy.origin.clone(),
        (None, Some(host)) => format!("{scheme}://{host}:{port}"),
        (None, None) if address.ip().is_unspecified() => format!("{scheme}://localhost:{port}"),
        (None, None) => format!("{scheme}://{address}"),
    }
}
