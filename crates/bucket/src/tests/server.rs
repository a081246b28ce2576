//! A server in memory that stands for every host. It records requests, and gives prepared answers.

use std::collections::VecDeque;
use std::future::{pending, poll_fn};
use std::io::{self, IoSlice};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use dohle_network::simulated::SimulatedNetwork;
use dohle_network::{Acceptor as _, ByteStream, Connect, WriteHint};
use dohle_seams::Disk as _;
use dohle_seams::simulated::{SimulatedDisk, world};
use dohle_tls::{ServerTls, Store, TlsOptions};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::sleep;

use super::parse;
use crate::{Bucket, SettingsError};

pub(super) const S3: &str = "storage.s3.bucket.name=b storage.s3.region=r";
pub(super) const GCS: &str = "storage.gcs.bucket.name=b";
pub(super) const AZURE: &str = "storage.azure.container.name=b storage.azure.account.name=a";
const HOSTS: &str = "b.s3.r.amazonaws.com sts.r.amazonaws.com storage.googleapis.com a.blob.core.windows.net login.microsoftonline.com";

#[derive(Debug)]
pub(super) struct Server {
    network: Arc<SimulatedNetwork>,
    disk: Arc<SimulatedDisk>,
    certificate: String,
    /// The prepared answers. Without one, the server stays silent. An empty one closes the connection.
    pub(super) answers: Mutex<VecDeque<String>>,
    pub(super) requests: Mutex<VecDeque<String>>,
    /// The hosts to which a connection was wanted.
    pub(super) hosts: Mutex<Vec<String>>,
    /// Slows down both directions.
    pub(super) time_per_byte: Mutex<Duration>,
}

impl Connect for Server {
    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        self.hosts.lock().push(host.to_owned());
        Box::pin(async move { Ok(vec![(Ipv4Addr::LOCALHOST, port).into()]) })
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn ByteStream>>> {
        Box::pin(
            async move { Ok(Box::new(self.network.connect(&address.port().to_string())?) as _) },
        )
    }
}

impl Server {
    pub(super) fn new() -> Arc<Self> {
        let certified =
            rcgen::generate_simple_self_signed(Vec::from_iter(HOSTS.split(' ').map(String::from)))
                .unwrap();
        let keys = Store::Pem {
            certificates: certified.cert.pem(),
            key: Some(certified.signing_key.serialize_pem()),
        };

        let server = Arc::new(Self {
            network: SimulatedNetwork::new(1),
            disk: SimulatedDisk::new(1),
            certificate: certified.cert.pem().replace(' ', "^"),
            answers: Mutex::default(),
            requests: Mutex::default(),
            hosts: Mutex::default(),
            time_per_byte: Mutex::default(),
        });

        for port in [80, 443] {
            let tls = ServerTls::new(&TlsOptions {
                keys: Some(keys.clone()),
                ..TlsOptions::default()
            })
            .unwrap();

            let mut acceptor = server
                .network
                .listen(&port.to_string(), (Ipv4Addr::LOCALHOST, port).into())
                .unwrap();
            let server = Arc::clone(&server);
            tokio::spawn(async move {
                while let Ok(stream) = poll_fn(|context| acceptor.poll_accept(context)).await {
                    tokio::spawn(Arc::clone(&server).serve(if port == 443 {
                        tls.accept(stream)
                    } else {
                        stream
                    }));
                }
            });
        }

        server
    }

    async fn serve(self: Arc<Self>, mut stream: Box<dyn ByteStream>) -> Option<()> {
        poll_fn(|context| stream.poll_established(context))
            .await
            .ok()?;

        let time_per_byte = *self.time_per_byte.lock();
        loop {
            let mut bytes = BytesMut::new();
            let mut size = None;
            while size != Some(bytes.len()) {
                bytes.reserve(1 << 16);

                let read = poll_fn(|context| stream.poll_read(context, &mut bytes, 1 << 16)).await;
                sleep(time_per_byte * read.ok().filter(|count| *count > 0)? as u32).await;

                size = size.or_else(|| {
                    let (head, _) = str::from_utf8(&bytes).unwrap().split_once("\r\n\r\n")?;
                    Some(
                        head.len()
                            + 4
                            + header(head, "content-length")
                                .map_or(0, |size| size.parse().unwrap()),
                    )
                });
            }

            self.requests
                .lock()
                .push_back(String::from_utf8(bytes.into()).unwrap());

            let Some(answer) = self.answers.lock().pop_front() else {
                return pending().await;
            };

            let mut rest = Some(answer.as_bytes()).filter(|answer| !answer.is_empty())?;
            while !rest.is_empty() {
                let piece = [IoSlice::new(&rest[..rest.len().min(1 << 16)])];
                let count = poll_fn(|context| stream.poll_write(context, &piece, WriteHint::Flush))
                    .await
                    .ok()?;
                rest = &rest[count..];
                sleep(time_per_byte * count as u32).await;
            }
        }
    }

    pub(super) fn open(self: &Arc<Self>, settings: &str) -> Result<Arc<dyn Bucket>, SettingsError> {
        parse(&format!(
            "storage.ssl.truststore.certificates={} {settings}",
            self.certificate
        ))?
        .open(&world(1, Arc::clone(&self.disk)), Arc::clone(self) as _)
    }

    /// Replaces `/keys/file`.
    pub(super) fn write_file(&self, text: &str) {
        self.disk.create_directories(Path::new("/keys")).unwrap();
        self.disk
            .replace_file(Path::new("/keys/file"), text.as_bytes())
            .unwrap();
    }

    pub(super) fn answer(&self, status: u16, body: &str) {
        self.answers.lock().push_back(format!(
            "HTTP/1.1 {status} X\r\netag: \"e\"\r\nx-goog-generation: 7\r\ncontent-length: {}\r\n\
             last-modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n\r\n{body}",
            body.len()
        ));
    }

    pub(super) fn refuse(&self, status: u16, code: &str) {
        self.answer(
            status,
            &format!(
                "<Error><Code>{code}</Code><Message>No.</Message><Token>SECRET</Token></Error>"
            ),
        );
    }

    /// Takes the oldest request, which has to contain all parts.
    #[track_caller]
    pub(super) fn expect(&self, parts: &[&str]) -> String {
        let request = self.requests.lock().pop_front().unwrap();
        assert!(
            parts.iter().all(|part| request.contains(part)),
            "{parts:?} are not in {request}"
        );
        request
    }
}

pub(super) fn header<'a>(request: &'a str, name: &str) -> Option<&'a str> {
    request
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}
