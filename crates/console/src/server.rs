//! Starts and stops the console's thread.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dohle_client::PropertyError;
use dohle_http::server::{self, ServerOptions, ServerThread};

use crate::context::Context;
use crate::http::{Route, Service, Url};
use crate::pages::{self, login};
use crate::sessions::{Admission, ClusterAccess};
use crate::settings::Settings;

/// Why the console has not started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The address is busy, or not one of this machine.
    #[error("the console cannot listen on {0}: {1}")]
    Listen(SocketAddr, io::Error),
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
        let admission =
            Admission::new(&cluster, settings.is_exposed()).map_err(StartError::Client)?;
        let listener = server::bind("console", settings.address, settings.is_default_address);
        let listener = listener.map_err(|error| StartError::Listen(settings.address, error))?;
        let address = listener.local_addr()?;
        let url = start_url(&settings, address, &admission);

        let options = ServerOptions {
            name: "console",
            tls: settings.tls.clone(),
            connections_max: 256,
            head_time_max: Duration::from_secs(20),
            single_request_time_max: None,
        };

        let context = Arc::new(Context::new(settings, cluster));
        let thread =
            ServerThread::start("dohle-console", listener, async move |listener, stop| {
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
            address,
            thread,
        })
    }

    /// The address to open in a browser. It contains the start token if the console has one.
    #[must_use]
    pub fn url(&self) -> &str {
        &self.url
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

fn start_url(settings: &Settings, address: SocketAddr, admission: &Admission) -> String {
    let scheme = settings.scheme();
    let port = address.port();
    let origin = match (&settings.proxy, settings.hosts.first()) {
        (Some(proxy), _) => proxy.origin.clone(),
        (None, Some(host)) => format!("{scheme}://{host}:{port}"),
        (None, None) if address.ip().is_unspecified() => format!("{scheme}://localhost:{port}"),
        (None, None) => format!("{scheme}://{address}"),
    };

    let root = Url::root(settings.path_prefix());

    match admission {
        Admission::StartToken(token) => {
            format!(
                "{origin}{}",
                root.join("login").with(login::START_TOKEN, token.text())
            )
        }
        Admission::Open(_) | Admission::Login(_) => format!("{origin}{root}"),
    }
}
