//! The heartbeat with which a member joins a streams group, with its topology. The group exists if and only if the
//! member is accepted, and the next coordinator loads the same one.

use std::sync::Arc;

use bytes::Bytes;
use dohle_coordinator_runtime::memory_logs::MemoryLogs;
use dohle_protocol::messages::StreamsGroupHeartbeatRequest;
use dohle_protocol::messages::streams_group_heartbeat_request::{
    CopartitionGroup, Subtopology, TopicInfo, Topology,
};
use dohle_protocol::{Message, Reader, Writer};

use crate::group_metadata::{GROUP, TOPIC, coordinator, elect, info};

const VERSION: i16 = 1;

async fn play(request: StreamsGroupHeartbeatRequest) {
    let logs = Arc::new(MemoryLogs::default());
    let groups = coordinator(&logs);
    elect(&groups, 1).await;

    let join = StreamsGroupHeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_epoch: 0,
        ..request
    };
    let joined = groups
        .streams_group_heartbeat(info(VERSION), join.clone())
        .await
        .response;
    if joined.error_code == 0 {
        let next = StreamsGroupHeartbeatRequest {
            member_epoch: joined.member_epoch,
            topology: None,
            ..join
        };
        groups.streams_group_heartbeat(info(VERSION), next).await;
    }

    let described = groups
        .streams_group_describe(vec![GROUP.to_owned()], false)
        .await
        .remove(0);
    assert_eq!(
        joined.error_code == 0,
        described.error_code == 0,
        "{joined:?}"
    );

    let next = coordinator(&logs);
    elect(&next, 2).await;

    let loaded = next
        .streams_group_describe(vec![GROUP.to_owned()], false)
        .await
        .remove(0);
    assert_eq!(
        (loaded.error_code, loaded.group_epoch, loaded.members.len()),
        (
            described.error_code,
            described.group_epoch,
            described.members.len()
        )
    );

    next.shutdown().await;
    groups.shutdown().await;
}

/// Runs the target.
pub fn run(data: &[u8]) {
    let bytes = Bytes::copy_from_slice(data);
    let Ok(request) = StreamsGroupHeartbeatRequest::decode(&mut Reader::new(&bytes), VERSION)
    else {
        return;
    };

    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    runtime
        .expect("a single-threaded runtime")
        .block_on(play(request));
}

/// A topology that is ready, and one with internal topics and a join.
#[must_use]
pub fn seeds() -> Vec<Vec<u8>> {
    let internal = |name: &str| {
        vec![TopicInfo {
            name: name.to_owned(),
            ..TopicInfo::default()
        }]
    };

    let reading = Subtopology {
        subtopology_id: "0".to_owned(),
        source_topics: vec![TOPIC.to_owned()],
        ..Subtopology::default()
    };
    let writing = Subtopology {
        repartition_sink_topics: vec!["r".to_owned()],
        ..reading.clone()
    };

    let joining = Subtopology {
        subtopology_id: "1".to_owned(),
        repartition_source_topics: internal("r"),
        state_changelog_topics: internal("c"),
        copartition_groups: vec![CopartitionGroup {
            source_topics: vec![0],
            source_topic_regex: Vec::new(),
            repartition_source_topics: vec![0],
        }],
        ..reading.clone()
    };

    let seed = |subtopologies| {
        let request = StreamsGroupHeartbeatRequest {
            member_id: "m".to_owned(),
            process_id: Some("p".to_owned()),
            rebalance_timeout_ms: 60_000,
            topology: Some(Topology {
                epoch: 0,
                subtopologies,
            }),
            active_tasks: Some(Vec::new()),
            standby_tasks: Some(Vec::new()),
            warmup_tasks: Some(Vec::new()),
            ..StreamsGroupHeartbeatRequest::default()
        };

        let mut writer = Writer::new();
        request.encode(&mut writer, VERSION);
        writer.as_slice().to_vec()
    };

    vec![seed(vec![reading]), seed(vec![writing, joining])]
}
