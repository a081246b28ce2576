//! The epochs, limits and partitions of sessions.

use dohle_model::{PartitionIndex, TopicId, Uuid};

use crate::{
    FINAL_EPOCH, FetchOutcome, INITIAL_EPOCH, SessionError, SessionKey, ShareSession,
    ShareSessionCache, TopicIdPartition,
};

fn key(group_id: &str, member_id: &str) -> SessionKey {
    SessionKey {
        group_id: group_id.into(),
        member_id: member_id.into(),
    }
}

fn partition(index: i32) -> TopicIdPartition {
    (TopicId(Uuid::ONE), PartitionIndex(index))
}

#[test]
fn requests_follow_each_other_by_their_epochs() {
    let mut cache = ShareSessionCache::default();
    let key = key("g", "a");
    assert_eq!(
        cache.find(&key, INITIAL_EPOCH).err(),
        Some(SessionError::InvalidEpoch)
    );
    assert_eq!(
        cache.find(&key, FINAL_EPOCH).err(),
        Some(SessionError::NotFound)
    );

    cache.open(&key, 1, 10, drop).unwrap();
    assert_eq!(cache.find(&key, 1), Ok(&()));

    let mut session = ShareSession::default();
    let results = [2, 1, 1, -2, 2, FINAL_EPOCH].map(|epoch| session.advance(epoch).is_ok());
    assert_eq!(results, [false, true, false, false, true, true]);
}

#[test]
fn full_cache_only_replaces_sessions() {
    let mut cache = ShareSessionCache::default();
    cache.open(&key("g", "a"), 1, 1, drop).unwrap();
    assert_eq!(
        cache.open(&key("h", "a"), 2, 1, drop).err(),
        Some(SessionError::LimitReached)
    );

    cache.open(&key("g", "a"), 2, 1, drop).unwrap();
    assert_eq!(cache.sessions().len(), 1);
}

#[test]
fn connection_ends_the_sessions_that_are_still_its_own() {
    let mut cache = ShareSessionCache::default();
    for (member, connection) in [
        (key("g", "a"), 1),
        (key("g", "b"), 1),
        (key("h", "a"), 1),
        (key("g", "a"), 2),
    ] {
        cache.open(&member, connection, 10, drop).unwrap();
    }

    assert_eq!(
        cache.close_connection(1),
        [key("g", "b"), key("h", "a")].into()
    );
    assert_eq!(
        ["f", "g", "h"].map(|group| cache.has_group(&group.into())),
        [false, true, false]
    );
    assert!(!cache.knows_connection(1) && cache.knows_connection(2));
}

#[test]
fn member_of_a_replaced_or_closed_session_has_no_id() {
    let mut cache = ShareSessionCache::default();
    let key = key("g", "a");
    let [replaced, current] =
        [1, 2].map(|connection| cache.open(&key, connection, 10, |it| it).unwrap().clone());
    assert_eq!((replaced.id(), current.id()), (None, Some(&key.member_id)));

    cache.close(&key);
    assert_eq!(current.id(), None);
}

#[test]
fn partition_with_records_goes_last() {
    let mut session = ShareSession::default();
    session.update([2, 0, 1].map(partition), []);
    assert_eq!(
        session.begin_fetch(),
        [2, 0, 1].map(|index| (partition(index), true))
    );

    session.end_fetch(partition(2), FetchOutcome::Records);
    session.update([0, 3].map(partition), [partition(1)]);

    assert_eq!(
        session.begin_fetch(),
        [
            (partition(0), false),
            (partition(2), false),
            (partition(3), true)
        ]
    );
}

#[test]
fn empty_partition_is_reported_once_after_it_was_added_or_has_failed() {
    use FetchOutcome::{Empty, Failed, Records};

    let mut session = ShareSession::default();
    session.update([partition(0)], []);
    session.advance(1).unwrap();
    session.update([0, 1].map(partition), []);
    assert!(!session.end_fetch(partition(0), Empty));

    let reported = [Empty, Empty, Records, Empty, Failed, Empty, Empty]
        .map(|it| session.end_fetch(partition(1), it));
    assert_eq!(reported, [true, false, true, false, true, true, false]);
}

#[test]
fn large_sessions_share_their_room_and_small_ones_always_fit() {
    let mut cache = ShareSessionCache::default();
    let open = |cache: &mut ShareSessionCache<usize>, key: SessionKey, connection, count| {
        cache.open(&key, connection, 10, |_| count).unwrap();
        cache.weigh(&key, |count| *count, 100)
    };
    assert_eq!(open(&mut cache, key("g", "a"), 1, 90), Ok(()));
    assert_eq!(
        open(&mut cache, key("g", "b"), 2, 17),
        Err(SessionError::NoRoom)
    );
    assert_eq!(
        open(&mut cache, key(&"g".repeat(5000), "b"), 2, 1),
        Err(SessionError::NoRoom)
    );
    assert_eq!(open(&mut cache, key("g", "b"), 2, 16), Ok(()));
    assert_eq!(
        cache.weigh(&key("g", "a"), |count| *count, 100),
        Ok(()),
        "it has not grown"
    );

    cache.close_connection(1);
    assert_eq!(open(&mut cache, key("g", "b"), 2, 100), Ok(()));
}

#[test]
fn idle_partition_is_left_out_and_keeps_its_turn() {
    let mut session = ShareSession::default();
    session.update([0, 1, 2].map(partition), []);
    session.begin_fetch();
    session.end_fetch(partition(1), FetchOutcome::Failed);

    let are_idle =
        [0, 1, 2, 3].map(|index| session.begin_idleness(partition(index), || index != 2));
    assert_eq!(are_idle, [true, false, false, false]);

    session.update([partition(0)], []);
    assert_eq!(
        session.begin_fetch(),
        [1, 2].map(|index| (partition(index), false))
    );

    session.end_idleness(partition(0));
    assert_eq!(
        session.begin_fetch(),
        [0, 1, 2].map(|index| (partition(index), false))
    );
}
