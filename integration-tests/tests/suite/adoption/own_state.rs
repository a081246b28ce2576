//! A node with `dohle.version` goes to Apache Kafka, which knows neither that feature nor its record and settings.

use anyhow::{Result, ensure};
use dohle_integration_tests::java::JvmPermits;
use dohle_integration_tests::nodes::{self, Builder, Quorum, Roles, folder_in_memory};

use super::Node;
use super::share_groups::{run, storage};

pub(super) fn is_removed_by_a_release() -> Result<()> {
    let builder = Builder::new(
        folder_in_memory()?,
        &nodes::dohle()?,
        [(1, Roles::Combined)],
    );

    // The budget of a broker with a limit is in the record.
    let builder = builder
        .quorum(Quorum::Standalone)
        .settings("monitoring.listener=\nmemory.limit.bytes=1073741824");
    let mut node = Node {
        nodes: builder.format()?,
        _permit: JvmPermits::acquire(1),
    };
    let address = node.address();
    let has_feature = || {
        Ok::<_, anyhow::Error>(
            run(&address, "kafka-features describe")?
                .concat()
                .contains("dohle.version"),
        )
    };

    node.with_dohle(|_| {
        ensure!(!has_feature()?, "Kafka's tools see the feature before it is on");

        run(&address, "kafka-features upgrade --feature dohle.version=1")?;
        ensure!(has_feature()?, "Kafka's tools do not see the feature");

        run(
            &address,
            "kafka-topics --create --topic orders --config auto.balance.enable=false --config retention.ms=7",
        )?;
        run(&address, "kafka-configs --alter --broker-defaults --add-config auto.balance.enable=true")?;

        let shown = run(&address, "kafka-configs --describe --broker-defaults")?.concat();
        ensure!(shown.contains("auto.balance.enable=true sensitive=false"), "{shown}");

        Ok(())
    })?;

    let released = storage(&node, &["release"])?;
    for line in [
        "dohle.version is turned off",
        "auto.balance.enable=false of the topic orders",
        "=true of all brokers",
    ] {
        ensure!(released.contains(line), "{released}");
    }

    node.with_kafka(|_| {
        // Kafka refuses every change of a topic that has a setting which it does not know.
        run(
            &address,
            "kafka-configs --alter --topic orders --add-config retention.bytes=8",
        )?;

        let shown = run(&address, "kafka-configs --describe --topic orders")?.concat();
        ensure!(
            shown.contains("retention.ms=7") && !has_feature()?,
            "{shown}"
        );

        Ok(())
    })
}
