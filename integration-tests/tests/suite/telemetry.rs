//! Client telemetry from end to end: Java's client and librdkafka push to a broker, which exports to the program in
//! `collector/`.

use std::fs;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::certificates::Certificates;
use dohle_integration_tests::checkout::package_folder;
use dohle_integration_tests::java::{JvmPermits, classes, java};
use dohle_integration_tests::kafka_tools::kafka_jars;
use dohle_integration_tests::nodes::{CLUSTER_ID, combined};
use dohle_integration_tests::ports::free_port;
use dohle_integration_tests::process::Running;
use dohle_integration_tests::waiting::PATIENCE;
use libtest_mimic::Trial;
use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

use crate::stage::{trial_with_brokers, with_tools};
use crate::tool_cluster::call;

/// A metric that both clients have, and one that they are asked for later.
const FIRST: &str = "org.apache.kafka.producer.connection.creation.total";
const LATER: &str = "org.apache.kafka.producer.record.queue.time.max";
/// The `client.id` and the name of the software.
const CLIENTS: [(&str, &str); 2] = [
    ("of-java", "apache-kafka-java"),
    ("of-librdkafka", "librdkafka"),
];

pub(crate) fn trials() -> Vec<Trial> {
    vec![trial_with_brokers(
        "telemetry::metrics_of_clients_reach_the_collector",
        || with_tools(|_| run()),
    )]
}

fn run() -> Result<()> {
    let _permit = JvmPermits::acquire(1);
    let jars = kafka_jars()?;
    let compiled = classes("collector", &[package_folder().join("collector")], &jars)?;
    let builder = combined(1)?;
    let port = free_port();
    let certificates = Certificates::make(builder.folder(), &[], "unused")?;
    let settings = format!(
        "telemetry.otlp.endpoint=https://localhost:{port}\ntelemetry.otlp.headers=X-Key=a%20b\n\
         telemetry.otlp.ssl.truststore.location={}",
        certificates.path("trust/ca.pem")
    );
    let nodes = builder.settings(&settings).start()?;

    let address = nodes.bootstrap();
    let subscribe = |metrics: &str| {
        let options =
            format!("--name all --interval 200 --match client_id=of-.* --metrics {metrics}");
        call(&format!(
            "kafka-client-metrics --bootstrap-server {address} --alter {options}"
        ))
    };

    subscribe(FIRST)?;
    call(&format!(
        "kafka-topics --bootstrap-server {address} --create --topic orders"
    ))?;

    // Clients notice nothing of a collector that is away.
    let producer: BaseProducer = ClientConfig::new()
        .set("bootstrap.servers", &address)
        .set("client.id", CLIENTS[1].0)
        .create()?;
    producer
        .send(BaseRecord::<str, str>::to("orders").payload("order"))
        .map_err(|(error, _)| error)?;
    producer.flush(PATIENCE)?;
    nodes[1].wait_for_log(&["WARN", "cannot export client metrics"])?;

    let password = fs::read_to_string(certificates.path("localhost/password"))?;
    let mut command = java(&[compiled, jars.join("*")]);
    command.arg(format!(
        "-Djavax.net.ssl.keyStore={}",
        certificates.path("localhost/node.p12")
    ));

    command.arg(format!(
        "-Djavax.net.ssl.keyStorePassword={}",
        password.trim()
    ));
    command.arg("Collector").arg(port.to_string()).arg(&address);

    let collector = Running::start("the collector", command)?;
    let expect = |metric: &str| {
        CLIENTS.iter().try_for_each(|(id, software)| {
            let labels = [
                format!("client_id={id}"),
                format!("client_software_name={software}"),
                format!("cluster_id={CLUSTER_ID}"),
                "node_id=1".to_owned(),
                "principal=User:ANONYMOUS".to_owned(),
            ];

            let is_expected = |line: &String| {
                line.starts_with(metric)
                    && labels
                        .iter()
                        .all(|it| line.split(' ').any(|word| word == it))
            };

            let what = format!("{metric} of {id}");
            let found = collector.wait_for(&what, PATIENCE, |lines| {
                lines.iter().any(is_expected).then_some(())
            });
            found.with_context(|| nodes.last_words())
        })
    };

    expect(FIRST)?;
    let lines = collector.output();
    ensure!(
        lines.iter().all(|line| line.starts_with(FIRST)),
        "nobody has asked for some of {lines:?}"
    );

    subscribe(LATER)?;
    expect(LATER)
}
