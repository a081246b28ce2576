//! The brokers that scenarios run against: one or three started here, or existing ones given by `DOHLE_TEST_BOOTSTRAP`.

use std::path::PathBuf;

use anyhow::Result;

use crate::access::Access;
use crate::broker::{Broker, BrokerOptions};
use crate::nodes::{Nodes, sample_cluster};

/// The existing broker given by the environment, if any, such as another implementation to compare with.
#[must_use]
pub fn external_bootstrap() -> Option<String> {
    std::env::var("DOHLE_TEST_BOOTSTRAP")
        .ok()
        .filter(|address| !address.is_empty())
}

enum Brokers {
    External,
    One(Broker),
    Three(Nodes),
}

/// Brokers for scenarios that do not stop or kill them.
pub struct Cluster {
    brokers: Brokers,
    bootstrap: String,
}

impl Cluster {
    /// The external broker, or one started with `options`.
    ///
    /// # Errors
    /// The broker does not start.
    pub fn start(options: BrokerOptions) -> Result<Self> {
        if let Some(bootstrap) = external_bootstrap() {
            return Ok(Self {
                brokers: Brokers::External,
                bootstrap,
            });
        }

        let broker = Broker::start(options)?;
        let bootstrap = broker.bootstrap();
        Ok(Self {
            brokers: Brokers::One(broker),
            bootstrap,
        })
    }

    /// Three brokers that replicate every partition.
    ///
    /// # Errors
    /// A broker does not start.
    pub fn start_three() -> Result<Self> {
        let nodes = sample_cluster()?.start()?;
        // Clients find the other brokers themselves.
        let bootstrap = nodes[3].address();
        Ok(Self {
            brokers: Brokers::Three(nodes),
            bootstrap,
        })
    }

    /// The address for clients: `host:port`.
    #[must_use]
    pub fn bootstrap(&self) -> &str {
        &self.bootstrap
    }

    /// The access for drivers, which is secured if the options of a single broker say so.
    #[must_use]
    pub fn access(&self) -> Access {
        self.broker()
            .map_or_else(|| Access::open(&self.bootstrap), Broker::access)
    }

    /// The broker, if a single one was started here.
    #[must_use]
    pub fn broker(&self) -> Option<&Broker> {
        match &self.brokers {
            Brokers::One(broker) => Some(broker),
            Brokers::External | Brokers::Three(_) => None,
        }
    }

    /// Whether the brokers were started elsewhere: their properties are unknown, and they may hold topics of earlier
    /// runs.
    #[must_use]
    pub fn is_external(&self) -> bool {
        matches!(self.brokers, Brokers::External)
    }

    /// The broker's log directory, if a single one was started here.
    #[must_use]
    pub fn data(&self) -> Option<PathBuf> {
        self.broker().map(|broker| broker.data())
    }

    /// The end of the brokers' logs, if they were started here.
    #[must_use]
    pub fn last_words(&self) -> String {
        match &self.brokers {
            Brokers::External => String::new(),
            Brokers::One(broker) => broker.last_words(),
            Brokers::Three(nodes) => nodes.last_words(),
        }
    }
}
