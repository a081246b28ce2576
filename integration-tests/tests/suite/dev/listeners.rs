//! Logins, TLS, and other addresses.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use rdkafka::ClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};

use super::{Dev, Test, run};

pub(super) const TESTS: [(&str, Test); 2] = [
    ("users_log_in_over_tls", users_log_in_over_tls),
    (
        "advertised_address_need_not_answer",
        advertised_address_need_not_answer,
    ),
];

/// Notes that a broker has refused the login.
#[derive(Default)]
struct Refusals(AtomicBool);

impl ClientContext for Refusals {
    fn error(&self, error: KafkaError, _: &str) {
        let is_refusal = error.rdkafka_error_code() == Some(RDKafkaErrorCode::Authentication);
        self.0.fetch_or(is_refusal, Ordering::Relaxed);
    }
}

impl ConsumerContext for Refusals {}

/// With `--failures`, the proxy speaks TLS, and passes the logins on.
fn users_log_in_over_tls(folder: &Path) -> Result<()> {
    let options = r#"--tls --user 'alice:a "b\c' --user bob:secret --topic orders"#;

    for more in ["--nodes 2", "--failures"] {
        let dev = Dev::start(folder, &format!("{options} {more}"))?;

        for mechanism in ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"] {
            let consumer: BaseConsumer = dev
                .client_settings()?
                .set("sasl.mechanism", mechanism)
                .create()?;
            consumer
                .fetch_watermarks("orders", 0, PATIENCE)
                .with_context(|| format!("{mechanism}, {more}"))?;
        }

        let mut settings = dev.client_settings()?;
        settings.set("sasl.username", "bob");
        let stranger: BaseConsumer<Refusals> = settings.create_with_context(Refusals::default())?;
        wait_for("the refusal of a wrong password", PATIENCE, || {
            // The first use of a client makes it connect.
            let _ = stranger.fetch_metadata(None, Duration::from_millis(20));
            stranger.poll(Duration::ZERO);
            stranger.context().0.load(Ordering::Relaxed).then_some(())
        })?;
    }

    let list = r#"--bootstrap-server "$KAFKA_BOOTSTRAP_SERVERS" --command-config "$DOHLE_DEV_CLIENT_CONFIG" --list"#;
    let listed = run(
        folder,
        &format!(r#"{options} -- sh -c '"$0" kafka-topics {list}' "$0""#),
    )?;
    ensure!(
        listed.output.contains(&"orders".to_owned()),
        "{}",
        listed.text()
    );
    Ok(())
}

fn advertised_address_need_not_answer(folder: &Path) -> Result<()> {
    let dev = Dev::start(
        folder,
        "--nodes 2 --topic orders --advertise localhost:1,localhost:2",
    )?;
    ensure!(dev.text("bootstrap_servers")? == "localhost:1,localhost:2");

    let address = dev.addresses["nodes"][0]["address"]
        .as_str()
        .context("no address")?;

    let consumer: BaseConsumer = dev
        .client_settings()?
        .set("bootstrap.servers", address)
        .create()?;
    let metadata = consumer.fetch_metadata(None, PATIENCE)?;
    let mut brokers: Vec<_> = metadata
        .brokers()
        .iter()
        .map(|it| (it.id(), it.host(), it.port()))
        .collect();
    brokers.sort_unstable();

    ensure!(
        brokers == [(1, "localhost", 1), (2, "localhost", 2)],
        "{brokers:?}"
    );
    Ok(())
}
