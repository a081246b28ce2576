//! Limits on the requests of clients do not apply to what the controllers send each other.

use std::sync::Arc;

use crate::world::{Cluster, connect};

/// The request names one topic. The entry of the metadata log that results has a record for each partition, and is
/// larger than any request may be.
#[test]
fn large_decision_reaches_the_other_controllers() {
    let mut cluster = Cluster::with_controllers(5, 3, 3, "socket.request.max.bytes=40000\n");
    cluster.start(&[1, 2, 3]);

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        let mut client = connect(&network, 1).await.unwrap();
        client
            .create_replicated_topic("large", 1000, 1, &[])
            .await
            .unwrap();
        client
            .create_replicated_topic("next", 1, 1, &[])
            .await
            .unwrap();
    });
}
