//! Connections to scripted controllers on a simulated network.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use dohle_config::{ServerConfig, Settings};
use dohle_model::{BrokerEpoch, BrokerId};
use dohle_network::simulated::{SimulatedAcceptor, SimulatedNetwork};
use dohle_network::{
    Acceptor, ByteStream, Connect, Connection, ConnectionLimits, ListenerOptions, Outcome,
    Response, Server, Service,
};
use dohle_oauth::OAuthContext;
use dohle_protocol::header::{
    RequestHeader, ResponderRole, Sender, encode_response_header, encode_response_header_of,
};
use dohle_protocol::messages::api_versions_response::ApiVersion;
use dohle_protocol::messages::broker_registration_request::Listener;
use dohle_protocol::messages::describe_quorum_response::{PartitionData, TopicData};
use dohle_protocol::messages::{
    ApiVersionsResponse, BrokerHeartbeatRequest, BrokerRegistrationRequest,
    BrokerRegistrationResponse, CreateTopicsRequest, DescribeQuorumResponse, FetchRequest,
    FollowMetadataRequest,
};
use dohle_protocol::{ApiKey, Message, Reader};
use dohle_quorum::{ControllerCall, ControllerLink, EitherCall, QuorumError};
use dohle_seams::simulated::{SimulatedDisk, world};
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

use super::controller_connections::ControllerConnections;
use super::dialer::{Destination, Dialer};
use super::idle_connections::{IdleConnections, Target};

const FIRST: &str = "10.0.0.1";
const SECOND: &str = "10.0.0.2";
const PORT: u16 = 9093;

/// How long names lead to [`FIRST`], before they lead to [`SECOND`].
const STALE: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct BrokerNetwork {
    network: Arc<SimulatedNetwork>,
    began: Instant,
}

impl Connect for BrokerNetwork {
    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        let named = if self.began.elapsed() < STALE {
            FIRST
        } else {
            SECOND
        };
        let address: IpAddr = host.parse().unwrap_or_else(|_| named.parse().unwrap());
        Box::pin(async move { Ok(vec![SocketAddr::new(address, port)]) })
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move {
            let stream = self
                .network
                .reach(IpAddr::from([10, 0, 0, 9]), address)
                .await?;
            Ok(Box::new(stream) as Box<dyn ByteStream>)
        })
    }
}

/// An active controller that counts the CreateTopics requests which it gets, and answers none of them.
struct SlowController {
    node_id: i32,
    requests: Arc<AtomicUsize>,
}

impl Service for SlowController {
    type Turn = ();

    async fn call(&self, _: &Connection, frame: Bytes, (): &mut ()) -> Outcome {
        let RequestHeader {
            api_key,
            api_version,
            correlation_id,
            ..
        } = RequestHeader::decode(&mut Reader::new(&frame)).unwrap();

        let key = ApiKey::from_code(api_key).unwrap();
        let mut writer = Response::writer();
        let active = ResponderRole::Active {
            metadata_offset: None,
        };
        encode_response_header_of(&mut writer, key, api_version, correlation_id, &active);

        match key {
            ApiKey::ApiVersions => {
                let api = |key: ApiKey| ApiVersion {
                    api_key: key.code(),
                    min_version: 0,
                    max_version: i16::MAX,
                };
                let api_keys = vec![api(ApiKey::CreateTopics), api(ApiKey::DescribeQuorum)];
                ApiVersionsResponse {
                    api_keys,
                    ..Default::default()
                }
                .encode(&mut writer, api_version);
            }
            ApiKey::DescribeQuorum => {
                let partitions = vec![PartitionData {
                    leader_id: self.node_id,
                    ..Default::default()
                }];
                let topics = vec![TopicData {
                    partitions,
                    ..Default::default()
                }];
                DescribeQuorumResponse {
                    topics,
                    ..Default::default()
                }
                .encode(&mut writer, api_version);
            }
            _ => {
                self.requests.fetch_add(1, Ordering::Relaxed);
                return Outcome::Later(Box::pin(std::future::pending()));
            }
        }

        Outcome::Now(Response::from_writer(writer))
    }

    fn end_turn(&self, (): ()) {}

    fn overlaps(&self, _: i16) -> bool {
        false
    }
}

/// A controller of Apache Kafka that counts the requests after ApiVersions, and answers only registrations.
struct KafkaController {
    requests: Arc<AtomicUsize>,
}

impl Service for KafkaController {
    type Turn = ();

    async fn call(&self, _: &Connection, frame: Bytes, (): &mut ()) -> Outcome {
        let (header, sender) = RequestHeader::decode_with_sender(&mut Reader::new(&frame)).unwrap();
        let key = ApiKey::from_code(header.api_key).unwrap();
        let mut writer = Response::writer();
        encode_response_header(&mut writer, key, header.api_version, header.correlation_id);

        if key == ApiKey::ApiVersions {
            let api = |key: ApiKey| ApiVersion {
                api_key: key.code(),
                min_version: 0,
                max_version: i16::MAX,
            };

            let keys = [
                ApiKey::Fetch,
                ApiKey::FetchSnapshot,
                ApiKey::BrokerRegistration,
                ApiKey::BrokerHeartbeat,
            ];

            let api_keys = keys.map(api).to_vec();
            ApiVersionsResponse {
                api_keys,
                ..Default::default()
            }
            .encode(&mut writer, header.api_version);
        } else {
            assert_eq!(sender, Sender::Client);

            self.requests.fetch_add(1, Ordering::Relaxed);

            if key != ApiKey::BrokerRegistration {
                return Outcome::Later(Box::pin(std::future::pending()));
            }

            BrokerRegistrationResponse::default().encode(&mut writer, header.api_version);
        }

        Outcome::Now(Response::from_writer(writer))
    }

    fn end_turn(&self, (): ()) {}

    fn overlaps(&self, _: i16) -> bool {
        false
    }
}

/// Accepts connections, and reads nothing from them.
fn listen(network: &Arc<SimulatedNetwork>, host: &str) -> SimulatedAcceptor {
    let mut acceptor = network
        .listen(host, SocketAddr::new(host.parse().unwrap(), PORT))
        .unwrap();
    acceptor.listen().unwrap();
    acceptor
}

fn serve(acceptor: SimulatedAcceptor, controller: impl Service) -> Server {
    let listeners = vec![ListenerOptions {
        name: "CONTROLLER".to_owned(),
        acceptor: Box::new(acceptor),
    }];

    Server::start(
        listeners,
        Arc::new(controller),
        ConnectionLimits::default(),
        &Handle::current(),
    )
}

/// The dialer of a broker with these additional properties.
fn dialer(network: &Arc<SimulatedNetwork>, extra: &str) -> Dialer {
    let properties = format!(
        "node.id=9\nprocess.roles=broker\nlisteners=PLAINTEXT://10.0.0.9:9092\ncontroller.listener.names=CONTROLLER\n\
         controller.quorum.voters=1@{FIRST}:{PORT}\nlog.dirs=/data\n{extra}"
    );
    let settings = Settings::from_properties("s.properties", properties.as_bytes()).unwrap();

    let oauth = OAuthContext {
        network: Arc::new(BrokerNetwork {
            network: Arc::clone(network),
            began: Instant::now(),
        }),
        environment: world(1, SimulatedDisk::new(1)),
    };

    Dialer::new(
        oauth,
        &ServerConfig::resolve(&settings).unwrap().0,
        "cluster",
    )
    .unwrap()
}

/// Two controllers of Apache Kafka with their numbers of requests, and a broker's link to them.
fn kafka_quorum() -> ([(Server, Arc<AtomicUsize>); 2], ControllerConnections) {
    let network = SimulatedNetwork::new(1);
    let controllers = [FIRST, SECOND].map(|host| {
        let requests = Arc::<AtomicUsize>::default();
        (
            serve(
                listen(&network, host),
                KafkaController {
                    requests: Arc::clone(&requests),
                },
            ),
            requests,
        )
    });

    let addresses = [FIRST, SECOND].map(|host| (host.to_owned(), PORT)).to_vec();
    (
        controllers,
        ControllerConnections::new(
            dialer(&network, ""),
            addresses,
            "broker".to_owned(),
            Handle::current(),
        ),
    )
}

fn heartbeat() -> ControllerCall {
    ControllerCall::new(BrokerHeartbeatRequest::default(), None)
}

#[tokio::test(start_paused = true)]
async fn waiting_request_goes_to_another_controller_but_not_to_another_address_of_the_same_one() {
    for (second_id, expected) in [(1, 1), (2, 2)] {
        let network = SimulatedNetwork::new(1);
        let requests = Arc::<AtomicUsize>::default();
        let _servers = [(FIRST, 1), (SECOND, second_id)].map(|(host, node_id)| {
            serve(
                listen(&network, host),
                SlowController {
                    node_id,
                    requests: Arc::clone(&requests),
                },
            )
        });

        let addresses = vec![(FIRST.to_owned(), PORT)];
        let link = ControllerConnections::new(
            dialer(&network, ""),
            addresses,
            "broker".to_owned(),
            Handle::current(),
        );

        let call = ControllerCall::new(CreateTopicsRequest::default(), None);
        let learn_of_the_leader = async {
            sleep(Duration::from_secs(1)).await;
            assert_eq!(requests.load(Ordering::Relaxed), 1);
            link.set_leader((SECOND.to_owned(), PORT));
        };
        let (answer, ()) = tokio::join!(
            link.send(call, Instant::now() + Duration::from_secs(5)),
            learn_of_the_leader
        );
        answer.unwrap_err();

        assert_eq!(
            requests.load(Ordering::Relaxed),
            expected,
            "controller {second_id} is at the second address"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_known_leader_of_kafka_gets_requests_and_none_that_harms_it() {
    let ([(_first, at_first), (_second, at_second)], link) = kafka_quorum();
    let send = |call| link.send(call, Instant::now() + Duration::from_secs(5));

    let registration = |host: &str| {
        let listeners = vec![Listener {
            host: host.to_owned(),
            ..Default::default()
        }];

        ControllerCall::new(
            BrokerRegistrationRequest {
                listeners,
                ..Default::default()
            },
            None,
        )
    };

    for call in [registration("b9"), heartbeat()] {
        assert!(matches!(send(call).await, Err(QuorumError::Unreachable(_))));
    }

    let leader = (SECOND.to_owned(), PORT);
    link.on_kafka_response(&leader, Some(leader.clone()));
    send(registration("b9")).await.unwrap();

    for harmful in [
        registration(""),
        ControllerCall::new(FollowMetadataRequest::default(), None),
    ] {
        assert!(matches!(
            send(harmful).await,
            Err(QuorumError::EarlierRelease(_))
        ));
    }

    assert_eq!(
        [at_first, at_second].map(|requests| requests.load(Ordering::Relaxed)),
        [0, 1]
    );
}

#[tokio::test(start_paused = true)]
async fn requests_go_to_the_controller_of_kafka_that_has_served_the_metadata() {
    let network = SimulatedNetwork::new(1);
    let [(_first, at_first), (_second, at_second)] = [FIRST, SECOND].map(|host| {
        let requests = Arc::<AtomicUsize>::default();
        (
            serve(
                listen(&network, host),
                KafkaController {
                    requests: Arc::clone(&requests),
                },
            ),
            requests,
        )
    });

    let name = ("controller".to_owned(), PORT);
    let link = ControllerConnections::new(
        dialer(&network, ""),
        vec![name.clone()],
        "broker".to_owned(),
        Handle::current(),
    );

    let registration = || ControllerCall::new(BrokerRegistrationRequest::default(), None);
    let soon = || Instant::now() + STALE / 2;
    link.send(registration(), soon()).await.unwrap_err();
    sleep(STALE).await;

    // A registration stands in for the Fetch, which these controllers do not answer.
    let dohle = ControllerCall::new(FollowMetadataRequest::default(), None);
    link.send_either(
        EitherCall {
            dohle,
            kafka: registration(),
            turn: 0,
        },
        soon(),
    )
    .await
    .unwrap();

    link.on_kafka_response(&name, Some(name.clone()));
    link.send(registration(), soon()).await.unwrap();
    assert_eq!(
        [at_first, at_second].map(|requests| requests.load(Ordering::Relaxed)),
        [0, 2]
    );
}

#[tokio::test(start_paused = true)]
async fn fetch_leaves_a_controller_of_kafka_that_hangs_and_waits_longer_for_each_next_one() {
    let ([(_first, at_first), (_second, at_second)], link) = kafka_quorum();
    let leader = (FIRST.to_owned(), PORT);
    link.on_kafka_response(&leader, Some(leader.clone()));

    let dohle = ControllerCall::new(FollowMetadataRequest::default(), None);
    let fetch = EitherCall {
        dohle,
        kafka: ControllerCall::new(FetchRequest::default(), None),
        turn: 0,
    };

    let requests = || [&at_first, &at_second].map(|requests| requests.load(Ordering::Relaxed));
    let observing = async {
        sleep(Duration::from_secs(10)).await;
        assert_eq!(
            requests(),
            [1, 0],
            "the leader may take long for a large response"
        );

        link.send(heartbeat(), Instant::now() + Duration::from_secs(2))
            .await
            .unwrap_err();

        for (seconds, expected) in [(1, [2, 0]), (2, [2, 1]), (2, [2, 1]), (2, [3, 1])] {
            sleep(Duration::from_secs(seconds)).await;
            assert_eq!(requests(), expected);
        }
    };

    let (answer, ()) = tokio::join!(
        link.send_either(fetch, Instant::now() + Duration::from_secs(30)),
        observing
    );
    answer.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn idle_connection_does_not_outlive_the_registration_of_its_broker() {
    let network = SimulatedNetwork::new(1);
    let runtime = Handle::current();

    let _server = serve(
        listen(&network, FIRST),
        SlowController {
            node_id: 1,
            requests: Arc::default(),
        },
    );

    let client = dialer(&network, "")
        .dial(Destination::Controller, (FIRST, PORT), "broker", &runtime)
        .await
        .unwrap();
    let target = |epoch| Target {
        broker: BrokerId(1),
        lane: 0,
        epoch: Some(BrokerEpoch(epoch)),
    };
    let mut idle = IdleConnections::default();
    idle.offer(target(7), client);

    let client = idle
        .take(target(7))
        .expect("the same process serves the next request");
    idle.put(target(7), client);
    assert!(
        idle.take(target(8)).is_none(),
        "the address of the former process may be silent"
    );
    assert!(idle.take(target(7)).is_none());
}

#[tokio::test(start_paused = true)]
async fn time_for_connecting_doubles_up_to_its_maximum_until_a_connection_succeeds() {
    let network = SimulatedNetwork::new(1);
    let runtime = Handle::current();
    let dialer = dialer(
        &network,
        "socket.connection.setup.timeout.ms=300\nsocket.connection.setup.timeout.max.ms=1000\n",
    );
    let dial = |host| dialer.dial(Destination::Controller, (host, PORT), "broker", &runtime);
    let times_out_after_ms = async |host| {
        let began = Instant::now();
        assert_eq!(
            dial(host).await.unwrap_err().kind(),
            io::ErrorKind::TimedOut
        );

        began.elapsed().as_millis() / 10 * 10
    };

    let first = listen(&network, FIRST);
    let _second = listen(&network, SECOND);

    for expected in [300, 600, 1000, 1000] {
        assert_eq!(times_out_after_ms(FIRST).await, expected);
    }

    assert_eq!(
        times_out_after_ms(SECOND).await,
        300,
        "each address has its own limit"
    );

    let _server = serve(
        first,
        SlowController {
            node_id: 1,
            requests: Arc::default(),
        },
    );

    dial(FIRST).await.unwrap();
    network.cut(FIRST.parse().unwrap(), IpAddr::from([10, 0, 0, 9]));
    assert_eq!(times_out_after_ms(FIRST).await, 300);
}
