//! How groups follow topics and ACLs, and how much they look at for that.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use dohle_coordinator_runtime::{CoordinatorError, Input, Responder};

use super::*;
use crate::{GroupSettings, StreamsSettings};

/// Counts the topics that the coordinator looks at.
struct WatchedCluster(FixedCluster, AtomicUsize);

impl ClusterView for WatchedCluster {
    fn topic(&self, name: &str) -> Option<KnownTopic> {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.topic(name)
    }

    fn topic_by_id(&self, id: TopicId) -> Option<KnownTopic> {
        self.0.topic_by_id(id)
    }

    fn topic_names(&self, is_wanted: &dyn Fn(&str) -> bool) -> Vec<String> {
        self.1.fetch_add(self.0.0.len(), Ordering::Relaxed);
        self.0.topic_names(is_wanted)
    }

    fn racks(&self, id: TopicId) -> Vec<Vec<String>> {
        self.0.racks(id)
    }

    fn group_settings(&self, group_id: &str) -> GroupSettings {
        self.0.group_settings(group_id)
    }

    fn share_group_settings(&self, group_id: &str) -> GroupSettings {
        self.0.share_group_settings(group_id)
    }

    fn streams_group_settings(&self, _: &str) -> StreamsSettings {
        StreamsSettings::default()
    }
}

fn subscriber(pattern: &str) -> Client {
    Client {
        topics: Vec::new(),
        pattern: pattern.to_owned(),
        ..Client::new("first")
    }
}

#[test]
fn changes_that_do_not_concern_a_group_make_it_look_at_none_of_the_other_topics() {
    let mut machine = Machine::with_topic();
    let mut client = subscriber("top.*");
    let topic = |number| KnownTopic {
        name: format!("other-{number}").into(),
        id: TopicId(Uuid([number; 16])),
        partition_count: 1,
    };
    let topics = (10..110)
        .map(topic)
        .chain(machine.shard.cluster_mut().topic("topic"))
        .collect();
    let cluster = Arc::new(WatchedCluster(FixedCluster(topics), AtomicUsize::new(0)));
    *machine.shard.cluster_mut() = Arc::clone(&cluster) as _;
    machine.settle(&mut [&mut client]);

    for (change, looks) in [
        (
            MetadataChange {
                topics: vec!["other-10".into()],
                ..MetadataChange::default()
            },
            0,
        ),
        (MetadataChange::default(), 0),
        (
            MetadataChange {
                acls: true,
                ..MetadataChange::default()
            },
            1,
        ),
        (
            MetadataChange {
                racks: true,
                ..MetadataChange::default()
            },
            1,
        ),
    ] {
        cluster.1.store(0, Ordering::Relaxed);
        machine.report(change.clone());
        client.beat(&mut machine).unwrap();
        assert_eq!(
            (cluster.1.load(Ordering::Relaxed), client.epoch),
            (looks, 2),
            "{change:?}"
        );
    }
}

#[test]
fn an_expression_follows_topics_that_come_and_go_even_if_the_log_fails_at_first() {
    let mut machine = Machine::with_topic();
    let mut client = subscriber("t.*");
    machine.settle(&mut [&mut client]);
    machine.set_topics(&[
        ("topic", TOPIC_ID, 4),
        ("tea", OTHER_ID, 1),
        ("toast", Uuid([9; 16]), 2),
    ]);

    machine.set_topics(&[("tea", OTHER_ID, 1), ("toast", Uuid([9; 16]), 2)]);
    machine.append_result = Err(CoordinatorError::NotAvailable);
    assert!(client.beat(&mut machine).is_err());

    machine.append_result = Ok(());
    machine.settle(&mut [&mut client]);
    assert_eq!(client.held.len(), 3);

    machine.set_topics(&[("toast", Uuid([9; 16]), 2), ("topic", TOPIC_ID, 4)]);
    machine.settle(&mut [&mut client]);
    assert_eq!(
        machine.consumers().resolved_regexes["t.*"].topics,
        ["toast", "topic"]
    );
    assert_eq!(client.held.len(), 6);
}

#[test]
fn an_expression_follows_the_right_to_see_its_topics() {
    let is_allowed = Arc::new(AtomicBool::new(true));
    let allows = Arc::clone(&is_allowed);
    let visible = TopicFilter::new(move |_| allows.load(Ordering::Relaxed));
    let mut machine = Machine::with_topic();
    let mut client = Client {
        visible,
        ..subscriber("top.*")
    };
    machine.settle(&mut [&mut client]);

    for (allowed, partitions) in [(false, 0), (true, 4)] {
        // A change in between must not make the group forget that it has hidden matches.
        machine.report(MetadataChange::default());
        client.beat(&mut machine).unwrap();
        is_allowed.store(allowed, Ordering::Relaxed);
        machine.report(MetadataChange {
            acls: true,
            ..MetadataChange::default()
        });
        machine.settle(&mut [&mut client]);
        assert_eq!(client.held.len(), partitions);
    }
}

#[test]
fn a_first_join_may_take_several_batches_and_is_completed_after_any_part() {
    let first_join = |machine: &mut Machine, client: &Client| {
        machine.decide(Input::Request(GroupRequest::ConsumerHeartbeat(
            client.heartbeat(),
            Responder::channel().0,
        )))
    };

    assert!(first_join(&mut Machine::with_topic(), &subscriber(".*")).may_be_split);

    let mut whole = Machine::with_topic();
    subscriber(".*").beat(&mut whole).unwrap();

    while whole.log.pop().is_some() {
        let mut machine = whole.replayed();
        let mut client = subscriber(".*");
        machine.settle(&mut [&mut client]);
        assert_eq!(client.held.len(), 4, "after {} records", whole.log.len());
    }

    let mut classic = Machine::with_topic();
    classic.join_dynamic("classic");
    assert!(
        !first_join(&mut classic, &subscriber(".*")).may_be_split,
        "a conversion would lose members"
    );
}
