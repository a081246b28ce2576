//! The history of a share group's rebalances.

use super::*;
use crate::tests::rebalances::lines;

#[tokio::test(start_paused = true)]
async fn each_epoch_names_its_member_or_its_topic() {
    let (service, mut first) = group_of_one().await;
    let mut second = Worker::new("second");
    second.next(&service).await;
    second.leave(&service).await;
    first.next(&service).await;
    service.set_topic("jobs", JOBS, 3).await;
    first.next(&service).await;
    first.next(&service).await;
    sleep(Duration::from_secs(46)).await;

    let expected = [
        "2: Joined first",
        "3: Joined second",
        "4: Left second",
        "5: TopicsGrew jobs",
        "6: PartitionsInitialized",
        "7: SessionExpired first 45000ms",
    ];

    assert_eq!(
        lines(&service.groups.rebalances(GROUP).await.unwrap()),
        expected
    );
}
