//! Altering and deleting offsets, and deleting groups.

use dohle_protocol::messages::sync_mirror_request::{CopiedGroup, CopiedOffset};

use super::*;

const UNKNOWN: ErrorCode = ErrorCode::UnknownTopicOrPartition;

async fn empty_group() -> (Service, Worker) {
    let (service, mut first) = group_of_one().await;
    first.leave(&service).await;
    (service, first)
}

fn altered(response: &AlterShareGroupOffsetsResponse) -> Vec<(&str, i32, ErrorCode)> {
    let topics = response
        .responses
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it)));

    topics
        .map(|(topic, it)| (&*topic.topic_name, it.partition_index, code(it.error_code)))
        .collect()
}

fn deleted(response: &DeleteShareGroupOffsetsResponse) -> Vec<(&str, ErrorCode)> {
    response
        .responses
        .iter()
        .map(|topic| (&*topic.topic_name, code(topic.error_code)))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn altering_creates_a_group_that_starts_at_the_offsets() {
    let service = Service::with_jobs().await;
    let response = service
        .alter(&[("jobs", 0, 5), ("jobs", 1, 6), ("jobs", 0, 7)])
        .await;
    assert_eq!(
        altered(&response),
        [0, 1, 0].map(|index| ("jobs", index, ErrorCode::None))
    );
    assert_eq!(service.describe().await.group_state, "Empty");
    assert_eq!(Worker::new("first").next(&service).await, (2, 2));
    assert_eq!(service.persister.of(JOBS), [(1, 7), (1, 6)]);
}

#[tokio::test(start_paused = true)]
async fn altering_reports_each_partition_by_itself() {
    let service = Service::with_jobs().await;
    service.persister.fail(JOBS, &[1]);

    let response = service
        .alter(&[
            ("jobs", 0, 5),
            ("jobs", 1, 5),
            ("jobs", 2, 5),
            ("jobs", -1, 5),
            ("none", 0, 5),
        ])
        .await;

    let failed = ErrorCode::CoordinatorNotAvailable;
    let expected = [
        ("none", 0, UNKNOWN),
        ("jobs", 0, ErrorCode::None),
        ("jobs", 1, failed),
        ("jobs", 2, UNKNOWN),
        ("jobs", -1, UNKNOWN),
    ];

    assert_eq!(altered(&response), expected);
    assert_eq!(service.initialized().await, [(JOBS, PartitionIndex(0))]);
}

#[tokio::test(start_paused = true)]
async fn altering_fences_the_state_that_former_members_had() {
    let (service, _) = empty_group().await;
    service.alter(&[("jobs", 1, 9)]).await;
    assert_eq!(service.persister.of(JOBS), [(1, -1), (4, 9)]);
    service.alter(&[("jobs", 1, 0)]).await;
    assert_eq!(service.persister.of(JOBS), [(1, -1), (5, 0)]);
}

#[tokio::test(start_paused = true)]
async fn a_join_does_not_overwrite_offsets_that_are_being_set() {
    let service = Service::with_jobs().await;
    let mut first = Worker::new("first");
    service.persister.stall(true);

    let join = async {
        idle().await;
        first.beat(&service).await;
        service.persister.stall(false);
    };
    tokio::join!(service.alter(&[("jobs", 0, 5), ("jobs", 1, 6)]), join);
    assert_eq!(first.next(&service).await, (3, 2));
    assert_eq!(service.persister.of(JOBS), [(1, 5), (1, 6)]);
}

#[tokio::test(start_paused = true)]
async fn a_group_with_members_keeps_its_state() {
    let (service, _) = group_of_one().await;
    let altered = service.alter(&[("jobs", 0, 5)]).await;
    let deleted = service.delete_offsets(&["jobs"]).await;
    let codes = [
        code(altered.error_code),
        code(deleted.error_code),
        service.delete_group().await,
    ];
    assert_eq!(codes, [ErrorCode::NonEmptyGroup; 3]);
    assert_eq!(
        altered.error_message.as_deref(),
        Some("The group is not empty.")
    );
    assert_eq!(service.persister.of(JOBS), [(1, -1); 2]);
}

#[tokio::test(start_paused = true)]
async fn deleted_offsets_are_initialized_again_for_the_next_member() {
    assert_eq!(
        code(
            Service::new()
                .await
                .delete_offsets(&["jobs"])
                .await
                .error_code
        ),
        ErrorCode::GroupIdNotFound
    );

    let (service, mut first) = empty_group().await;
    service.set_topic("mails", MAILS, 1).await;

    let response = service
        .delete_offsets(&["none", "mails", "jobs", "jobs"])
        .await;
    assert_eq!(
        deleted(&response),
        [
            ("jobs", ErrorCode::None),
            ("mails", UNKNOWN),
            ("none", UNKNOWN)
        ]
    );
    assert_eq!(
        (service.persister.of(JOBS), service.initialized().await),
        (Vec::new(), Vec::new())
    );
    assert_eq!(
        deleted(&service.delete_offsets(&["jobs"]).await),
        [("jobs", UNKNOWN)]
    );
    assert_eq!(first.next(&service).await, (4, 2));
    assert_eq!(service.persister.of(JOBS), [(3, -1); 2]);
}

#[tokio::test(start_paused = true)]
async fn a_failed_deletion_of_offsets_can_be_repeated_at_the_next_coordinator() {
    let (service, _) = empty_group().await;
    service.persister.fail(JOBS, &[0]);
    assert_eq!(
        deleted(&service.delete_offsets(&["jobs"]).await),
        [("jobs", ErrorCode::CoordinatorNotAvailable)]
    );

    service.persister.fail(JOBS, &[]);
    service.reload().await;
    assert_eq!(
        deleted(&service.delete_offsets(&["jobs"]).await),
        [("jobs", ErrorCode::None)]
    );
    assert_eq!(service.persister.of(JOBS), []);
}

#[tokio::test(start_paused = true)]
async fn a_group_is_deleted_only_after_its_state() {
    let (service, _) = empty_group().await;
    let before = service.record_types(0).len();
    service.persister.fail(JOBS, &[0]);
    assert_eq!(
        service.delete_group().await,
        ErrorCode::CoordinatorNotAvailable
    );

    service.persister.fail(JOBS, &[]);
    service.reload().await;
    assert_eq!(service.delete_group().await, ErrorCode::None);
    assert_eq!(
        (service.persister.of(JOBS), service.record_types(before)),
        (Vec::new(), vec![15, -12, -15, -11])
    );
    assert_eq!(service.delete_group().await, ErrorCode::GroupIdNotFound);
}

#[tokio::test(start_paused = true)]
async fn a_topic_whose_deletion_the_coordinator_missed_does_not_keep_a_group_alive() {
    let (service, _) = empty_group().await;
    service.cluster.topics.lock().unwrap().clear();
    service.persister.fail(JOBS, &[0, 1]);
    assert_eq!(service.delete_group().await, ErrorCode::None);
}

#[tokio::test(start_paused = true)]
async fn a_deletion_waits_for_an_initialization_and_removes_its_state() {
    let service = Service::with_jobs().await;
    let mut first = Worker::new("first");
    service.persister.stall(true);
    first.beat(&service).await;
    first.leave(&service).await;

    let resume = async {
        sleep(SECOND).await;
        service.persister.stall(false);
    };
    assert_eq!(
        tokio::join!(service.delete_group(), resume).0,
        ErrorCode::None
    );
    assert_eq!(service.persister.of(JOBS), []);
}

#[tokio::test(start_paused = true)]
async fn a_join_during_a_deletion_founds_a_new_group() {
    let (service, mut first) = empty_group().await;
    service.persister.stall(true);

    let resume = async {
        sleep(SECOND).await;
        service.persister.stall(false);
    };
    let join = async {
        idle().await;
        first.beat(&service).await
    };
    assert_eq!(
        tokio::join!(service.delete_group(), join, resume),
        (ErrorCode::None, ErrorCode::None, ())
    );
    assert_eq!(
        (first.state(), service.persister.of(JOBS)),
        ((2, 2), vec![(1, -1); 2])
    );
}

#[tokio::test(start_paused = true)]
async fn start_offsets_of_a_mirror_are_copied_when_they_differ() {
    let service = Service::with_jobs().await;
    let copy = async |offset, is_mirrored: bool| {
        let offsets = vec![CopiedOffset {
            topic_id: JOBS.0,
            offset,
            ..Default::default()
        }];
        let groups = vec![CopiedGroup {
            group_id: GROUP.to_owned(),
            is_share_group: true,
            offsets,
        }];

        let mirrored = TopicFilter::new(move |_| is_mirrored);
        let refused = service
            .groups
            .copy_offsets(groups, &mirrored, &service.persister)
            .await;

        (
            refused.first().map(|group| code(group.reason)),
            service.persister.of(JOBS)[0],
        )
    };

    assert_eq!(copy(7, true).await, (None, (1, 7)));
    assert_eq!(copy(7, true).await, (None, (1, 7)));
    assert_eq!(copy(5, true).await, (None, (2, 5)));
    assert_eq!(
        copy(9, false).await,
        (Some(ErrorCode::OperationNotAttempted), (2, 5))
    );

    service.persister.complete_count.store(1, Ordering::Relaxed);
    assert_eq!(
        copy(5, true).await,
        (None, (3, 5)),
        "the jobs that a trial has finished are open again"
    );

    Worker::new("first").next(&service).await;
    assert_eq!(
        copy(9, true).await,
        (Some(ErrorCode::NonEmptyGroup), (3, 5))
    );
}
