//! The operations that a caller is authorized for, as bit fields of ACL operation codes (KIP-430). Without an
//! authorizer, these are all operations.

use dohle_security::{CLUSTER_NAME, Operation, ResourceType};

use crate::authorization::access::Access;

const READ: i32 = 1 << 3;
const WRITE: i32 = 1 << 4;
const CREATE: i32 = 1 << 5;
const DELETE: i32 = 1 << 6;
const ALTER: i32 = 1 << 7;
const DESCRIBE: i32 = 1 << 8;
const CLUSTER_ACTION: i32 = 1 << 9;
const DESCRIBE_CONFIGS: i32 = 1 << 10;
const ALTER_CONFIGS: i32 = 1 << 11;
const IDEMPOTENT_WRITE: i32 = 1 << 12;

/// Every operation on the cluster.
pub(crate) const CLUSTER_OPERATIONS: i32 = CREATE
    | ALTER
    | DESCRIBE
    | CLUSTER_ACTION
    | DESCRIBE_CONFIGS
    | ALTER_CONFIGS
    | IDEMPOTENT_WRITE;

/// Every operation on a topic.
pub(crate) const TOPIC_OPERATIONS: i32 =
    READ | WRITE | CREATE | DELETE | ALTER | DESCRIBE | DESCRIBE_CONFIGS | ALTER_CONFIGS;

/// Every operation on a group.
pub(crate) const GROUP_OPERATIONS: i32 =
    READ | DELETE | DESCRIBE | DESCRIBE_CONFIGS | ALTER_CONFIGS;

/// The operations on the cluster that a client is allowed. There are none if it may not describe the cluster.
pub(crate) fn cluster_operations(access: &Access) -> i32 {
    if !access.permits_on_cluster(Operation::Describe) {
        return 0;
    }
    access.operations(CLUSTER_OPERATIONS, ResourceType::Cluster, CLUSTER_NAME)
}
