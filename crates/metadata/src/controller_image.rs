//! A registered controller (KIP-919).

use std::collections::BTreeMap;

use dohle_model::Uuid;

use crate::broker_image::BrokerEndpoint;
use crate::features::FeatureRange;

/// A node in the controller role: its endpoints and supported features.
#[derive(Clone, Debug, PartialEq)]
pub struct ControllerImage {
    /// `node.id`
    pub id: i32,
    /// The id that the controller's process has generated at startup.
    pub incarnation_id: Uuid,
    /// The endpoints of the controller, one per controller listener.
    pub endpoints: Vec<BrokerEndpoint>,
    /// The feature levels that the controller supports.
    pub features: BTreeMap<String, FeatureRange>,
}
