//! Makes a cluster whose bucket has no guards, like one that got its bucket below `dohle.version` 3.

use std::net::SocketAddr;
use std::sync::Arc;

use dohle_metadata::FeatureRange;
use dohle_metadata::features::{BUCKET_GUARDS_FROM, DOHLE_VERSION, READABLE_RECORDS, SUPPORTED};
use dohle_protocol::ApiKey;
use dohle_protocol::messages::broker_registration_request::{Feature, Listener};
use dohle_protocol::messages::{
    BrokerRegistrationRequest, BrokerRegistrationResponse, UnregisterBrokerRequest,
};
use dohle_seams::RandomnessExt;

use super::{Site, succeeded, until, wait_for};
use crate::client::Client;
use crate::world::{address_of, controller_address};

const EARLIER_BROKER: u8 = 99;

impl Site<'_> {
    /// Ends an outage that the bucket has had from the start, while a broker without that level is registered.
    pub(crate) async fn begin_unguarded(&self) {
        let feature = |(name, range): (&str, FeatureRange)| Feature {
            name: name.to_owned(),
            min_supported_version: range.min,
            max_supported_version: range.max,
        };
        let below_guards = |(name, mut range): (&'static str, FeatureRange)| {
            if name == DOHLE_VERSION {
                range.max = BUCKET_GUARDS_FROM - 1;
            }
            (name, range)
        };
        let features = SUPPORTED
            .into_iter()
            .map(below_guards)
            .chain([READABLE_RECORDS]);
        let listener = Listener {
            name: "PLAINTEXT".to_owned(),
            host: address_of(EARLIER_BROKER).to_string(),
            port: 9092,
            ..Default::default()
        };
        let registration = BrokerRegistrationRequest {
            broker_id: EARLIER_BROKER.into(),
            cluster_id: self.cluster_id(),
            incarnation_id: self.randomness.uuid(),
            listeners: vec![listener],
            features: features.map(feature).collect(),
            log_dirs: vec![self.randomness.uuid()],
            ..Default::default()
        };

        let network = Arc::clone(&self.world().network);
        until(async || {
            let node = self.pick(&Vec::from_iter(1..=self.layout.controllers));
            let address = SocketAddr::new(controller_address(self.machine(node)), 9093);
            let stream = network.reach(address_of(EARLIER_BROKER), address).await;

            let mut client = Client::new(stream.unwrap());
            let call = client.call(ApiKey::BrokerRegistration, 4, &registration);
            let response: BrokerRegistrationResponse = call.await.unwrap();
            succeeded(response.error_code)
        })
        .await;

        self.objects().bucket.set_outage(false);
        for node in self.nodes() {
            wait_for(
                async || self.bucket_status(node, None).await,
                |it| it.is_unguarded,
            )
            .await;
        }

        let broker_id = EARLIER_BROKER.into();
        let response = self
            .call_any(0, &UnregisterBrokerRequest { broker_id })
            .await;
        assert_eq!(response.error_code, 0);
    }
}
