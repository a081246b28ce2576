//! A broker over loopback for the tests of producers and consumers. The test decides when and how each request is
//! answered.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use dohle_model::Uuid;
use dohle_protocol::header::{RequestHeader, encode_response_header};
use dohle_protocol::messages::api_versions_response::ApiVersion;
use dohle_protocol::messages::find_coordinator_response::Coordinator;
use dohle_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use dohle_protocol::messages::{
    ApiVersionsResponse, FindCoordinatorRequest, FindCoordinatorResponse, MetadataRequest,
    MetadataResponse,
};
use dohle_protocol::{ApiKey, ErrorCode, Message, Reader, Writer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::Properties;

const HOST: &str = "127.0.0.1";
const NODE_ID: i32 = 1;
/// Ends a test whose client does not send what it should.
pub(crate) const PATIENCE: Duration = Duration::from_secs(20);

/// A request that awaits its response. If it is dropped, its connection gets no further response, and stays open.
pub(crate) struct Exchange {
    pub(crate) key: ApiKey,
    pub(crate) received: Instant,
    header: RequestHeader,
    body: Bytes,
    reply: oneshot::Sender<Bytes>,
}

impl Exchange {
    pub(crate) fn request<Q: Message>(&self) -> Q {
        Q::decode(&mut Reader::new(&self.body), self.header.api_version).unwrap()
    }

    pub(crate) fn answer(self, response: &impl Message) {
        let mut writer = Writer::new();
        encode_response_header(
            &mut writer,
            self.key,
            self.header.api_version,
            self.header.correlation_id,
        );

        response.encode(&mut writer, self.header.api_version);

        // The client may have closed the connection.
        let _ = self.reply.send(writer.into_bytes());
    }
}

/// The only node of its cluster, which leads all partitions and coordinates all groups.
pub(crate) struct ScriptedBroker {
    port: u16,
    exchanges: mpsc::UnboundedReceiver<Exchange>,
    /// The number of partitions of each topic, or its error.
    pub(crate) topics: BTreeMap<&'static str, Result<i32, ErrorCode>>,
}

impl ScriptedBroker {
    /// Starts with the topic `orders`, which has one partition.
    pub(crate) async fn start() -> Self {
        let listener = TcpListener::bind((HOST, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (sender, exchanges) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, sender.clone()));
            }
        });

        Self {
            port,
            exchanges,
            topics: BTreeMap::from([("orders", Ok(1))]),
        }
    }

    /// These lines, with the address of the broker.
    pub(crate) fn properties(&self, lines: &str) -> Properties {
        Properties::from_file(format!("bootstrap.servers={HOST}:{}\n{lines}", self.port).as_bytes())
            .unwrap()
    }

    /// The next request of any connection.
    pub(crate) async fn receive(&mut self) -> Exchange {
        self.exchanges.recv().await.unwrap()
    }

    /// Answers requests about the cluster until one of this API arrives.
    pub(crate) async fn next(&mut self, key: ApiKey) -> Exchange {
        let serving = async {
            loop {
                match self.receive().await {
                    exchange if exchange.key == key => return exchange,
                    other => self.answer(other),
                }
            }
        };

        tokio::time::timeout(PATIENCE, serving)
            .await
            .unwrap_or_else(|_| panic!("no {key:?} arrives"))
    }

    /// Answers a request about the cluster.
    pub(crate) fn answer(&self, exchange: Exchange) {
        let node_id = NODE_ID;
        let host = HOST.to_owned();
        let port = self.port.into();

        match exchange.key {
            ApiKey::ApiVersions => {
                let api_keys = (0..100).map(|api_key| ApiVersion {
                    api_key,
                    min_version: 0,
                    max_version: i16::MAX,
                });
                exchange.answer(&ApiVersionsResponse {
                    api_keys: api_keys.collect(),
                    ..Default::default()
                });
            }
            ApiKey::Metadata => {
                let asked = exchange.request::<MetadataRequest>().topics.unwrap();
                let topics = asked
                    .into_iter()
                    .map(|topic| self.describe(topic.name.unwrap()))
                    .collect();

                let brokers = vec![MetadataResponseBroker {
                    node_id,
                    host,
                    port,
                    rack: None,
                }];

                exchange.answer(&MetadataResponse {
                    brokers,
                    topics,
                    ..Default::default()
                });
            }
            ApiKey::FindCoordinator => {
                let key = exchange
                    .request::<FindCoordinatorRequest>()
                    .coordinator_keys
                    .remove(0);
                let coordinators = vec![Coordinator {
                    key,
                    node_id,
                    host,
                    port,
                    ..Default::default()
                }];

                exchange.answer(&FindCoordinatorResponse {
                    coordinators,
                    ..Default::default()
                });
            }
            other => panic!("the test does not expect {other:?}"),
        }
    }

    fn describe(&self, name: String) -> MetadataResponseTopic {
        let partition = |partition_index| MetadataResponsePartition {
            partition_index,
            leader_id: NODE_ID,
            ..Default::default()
        };

        let (error, topic_id, count) = match self.topics.get(name.as_str()) {
            Some(Ok(count)) => (ErrorCode::None, topic_id(&name), *count),
            Some(Err(error)) => (*error, Uuid::ZERO, 0),
            None => (ErrorCode::UnknownTopicOrPartition, Uuid::ZERO, 0),
        };
        let partitions = (0..count).map(partition).collect();

        MetadataResponseTopic {
            error_code: error.code(),
            name: Some(name),
            topic_id,
            partitions,
            ..Default::default()
        }
    }
}

/// Topics differ in their first letters.
pub(crate) fn topic_id(name: &str) -> Uuid {
    Uuid([name.as_bytes()[0]; 16])
}

/// Lets time pass at once. A clock that stayed paused would also jump whenever the test waits for a socket.
pub(crate) async fn pass(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
    // The timers that are due fire before the test goes on.
    tokio::time::sleep(Duration::from_millis(1)).await;
}

/// Reads requests as they arrive, and writes their responses in order.
async fn serve(stream: TcpStream, exchanges: mpsc::UnboundedSender<Exchange>) -> Option<()> {
    stream.set_nodelay(true).ok()?;

    let (mut input, mut output) = stream.into_split();
    let (order, mut responses) = mpsc::unbounded_channel::<oneshot::Receiver<Bytes>>();
    tokio::spawn(async move {
        while let Some(response) = responses.recv().await {
            let Ok(response) = response.await else {
                return std::future::pending().await;
            };

            let frame = [
                &u32::try_from(response.len()).unwrap().to_be_bytes(),
                &response[..],
            ]
            .concat();
            output.write_all(&frame).await.ok()?;
        }

        Some(())
    });

    loop {
        let mut frame = vec![0; input.read_u32().await.ok()? as usize];
        input.read_exact(&mut frame).await.ok()?;

        let frame = Bytes::from(frame);
        let mut reader = Reader::new(&frame);
        let header = RequestHeader::decode(&mut reader).unwrap();
        let key = ApiKey::from_code(header.api_key).unwrap();
        let body = frame.slice(reader.position()..);
        let (reply, response) = oneshot::channel();
        order.send(response).ok()?;

        exchanges
            .send(Exchange {
                key,
                received: Instant::now(),
                header,
                body,
                reply,
            })
            .ok()?;
    }
}
