//! What brokers say about a transaction whose coordinator is missing.

use std::sync::Arc;
use std::time::Duration;

use dohle_protocol::messages::{DescribeOpenTransactionsRequest, DescribeOpenTransactionsResponse};
use dohle_protocol::{ApiKey, ErrorCode};

use crate::throttling::reassign;
use crate::world::{Cluster, connect};

const TRANSACTION_STATE: &str = "__transaction_state";

fn error_code(cluster: &mut Cluster) -> i16 {
    let network = Arc::clone(&cluster.network);
    let response: DescribeOpenTransactionsResponse = cluster.run(async move {
        let request = DescribeOpenTransactionsRequest {
            transactional_id: Some("tx".to_owned()),
            transactions_max: 1,
        };

        connect(&network, 1)
            .await
            .unwrap()
            .call(ApiKey::DescribeOpenTransactions, 0, &request)
            .await
            .unwrap()
    });

    response.error_code
}

#[test]
fn transaction_without_a_coordinator_is_not_reported_as_ended() {
    let mut cluster = Cluster::with_settings(1, 3, "");
    cluster.start(&[1, 2, 3]);
    assert_eq!(error_code(&mut cluster), 0, "no transaction has ever begun");

    let network = Arc::clone(&cluster.network);
    cluster.run(async move {
        let mut client = connect(&network, 1).await.unwrap();
        client
            .create_topic(TRANSACTION_STATE, 1, &[])
            .await
            .unwrap();
        reassign(&mut client, TRANSACTION_STATE, vec![3]).await;
    });

    cluster.run_for(Duration::from_secs(3));
    assert_eq!(error_code(&mut cluster), 0);

    cluster.stop(3);
    cluster.run_for(Duration::from_secs(15));
    assert_eq!(
        error_code(&mut cluster),
        ErrorCode::CoordinatorNotAvailable.code()
    );
}
