//! Opens the connections that the pool asks for: to the server or its proxy, and with TLS if the scheme has it.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use dohle_network::{ByteStream, Connect, ConnectError, Connector};
use dohle_seams::{Offload, OffloadExt as _};
use dohle_tls::ClientTls;
use futures_util::future::BoxFuture;
use hyper::header::HOST;
use hyper::{Request, Uri};
use tokio::time::{Instant, timeout_at};

use crate::proxies::Proxy;
use crate::settings::{ClientSettings, Tls, port};
use crate::stream::HttpStream;

#[derive(Clone)]
pub(crate) struct HttpConnector {
    pub(crate) settings: Arc<ClientSettings>,
    pub(crate) network: Arc<dyn Connect>,
    pub(crate) offload: Arc<dyn Offload>,
}

impl tower_service::Service<Uri> for HttpConnector {
    type Response = HttpStream;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<HttpStream>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move { connector.open(&url).await })
    }
}

impl HttpConnector {
    async fn open(&self, url: &Uri) -> io::Result<HttpStream> {
        let ClientSettings {
            tls,
            proxy,
            connect_timeout,
        } = &*self.settings;
        proxy
            .iter()
            .try_for_each(|proxy| proxy.check_supported(url))
            .map_err(io::Error::other)?;

        let proxy = proxy.as_ref().filter(|proxy| proxy.serves(url));
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let address = proxy.map_or((host, port(url)), |proxy| (proxy.host.as_str(), proxy.port));
        let deadline = Instant::now() + *connect_timeout;
        let handshakes =
            |stream| async move { timeout_at(deadline, self.secure(url, proxy, stream)).await? };
        let connected = Connector::new(Arc::clone(&self.network))
            .connect(address, deadline, handshakes)
            .await;
        let mut stream = HttpStream::new(connected.map_err(|error| match (error, proxy) {
            (error @ ConnectError::Handshake(_), _) | (error, None) => io::Error::from(error),
            (error, Some(Proxy { host, port, .. })) => {
                io::Error::other(format!("cannot reach the proxy {host}:{port}: {error}"))
            }
        })?);

        // Encrypted requests go through a tunnel instead.
        stream.is_proxied = proxy.is_some() && tls.is_none();
        Ok(stream)
    }

    /// Encrypts a stream if the scheme has TLS.
    async fn secure(
        &self,
        url: &Uri,
        proxy: Option<&Proxy>,
        mut stream: Box<dyn ByteStream>,
    ) -> io::Result<Box<dyn ByteStream>> {
        let host = url.host().unwrap_or_default();

        if let Some(tls) = self.settings.tls.clone() {
            if proxy.is_some() {
                stream = tunnel(stream, &format!("{host}:{}", port(url))).await?;
            }

            let tls = match tls {
                Tls::Stores(options, last) => {
                    let read = self.offload.run(move || ClientTls::renewing(*options));
                    read.await.inspect(|tls| *last.lock() = Some(tls.clone()))
                }
                Tls::Given(tls) => Ok(tls),
            };
            stream = tls
                .and_then(|tls| tls.connect(host, stream))
                .map_err(io::Error::other)?;
            poll_fn(|context| stream.poll_established(context)).await?;
        }

        Ok(stream)
    }
}

/// Asks the proxy at the other end to connect the stream to `target`, a host with its port.
async fn tunnel(stream: Box<dyn ByteStream>, target: &str) -> io::Result<Box<dyn ByteStream>> {
    let request = Request::connect(target)
        .header(HOST, target)
        .body(String::new())
        .map_err(io::Error::other)?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(HttpStream::new(stream))
        .await
        .map_err(io::Error::other)?;
    let connecting = async move {
        let response = sender
            .send_request(request)
            .await
            .map_err(io::Error::other)?;
        if !response.status().is_success() {
            return Err(io::Error::other(format!(
                "the proxy answers {}",
                response.status()
            )));
        }

        hyper::upgrade::on(response).await.map_err(io::Error::other)
    };

    match tokio::join!(connecting, connection.with_upgrades())
        .0?
        .downcast::<HttpStream>()
    {
        Ok(parts) if parts.read_buf.is_empty() => Ok(parts.io.inner),
        _ => Err(io::Error::other(
            "the proxy sends data before the handshake",
        )),
    }
}
