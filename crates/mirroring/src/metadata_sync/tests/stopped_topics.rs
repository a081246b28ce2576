//! The ACLs of topics and teams that have moved here.

use super::*;

#[test]
fn team_that_has_moved_keeps_its_rights_on_the_topics_that_it_creates() {
    let cluster = Cluster::new(&[]);
    let grants = ["allow bob read topic o~", "allow eve read topic *"];
    cluster.settle(&source(&["a", "other"], &grants));

    let topics = Some(vec![AlteredTopic {
        name: "other".to_owned(),
        ..Default::default()
    }]);
    cluster.alter(
        MirrorOperation::ForceStop,
        AlterMirrorRequest {
            topics,
            ..Default::default()
        },
    );

    cluster.create_own_topic();

    let narrowed = [
        grants[0],
        "allow eve read topic a",
        "allow eve read topic other",
    ];
    cluster.assert_acls(&narrowed);
    cluster.settle(&source(&["a", "other"], &grants));
    cluster.assert_acls(&narrowed);
    cluster.settle(&source(&["a", "other"], &[]));
    cluster.assert_acls(&[grants[0], "allow eve read topic other"]);
}

#[test]
fn denial_stays_with_the_grant_that_it_limits_when_a_prefix_moves_and_the_source_is_tidied_up() {
    let cluster = Cluster::new(&[("topics.include", "a,o.*")]);
    let acls = ["allow * read topic o~", "deny eve read topic *"];
    cluster.settle(&source(&["a", "other"], &acls));

    let topics = Some(vec![AlteredTopic {
        name: "other".to_owned(),
        ..Default::default()
    }]);
    cluster.alter(
        MirrorOperation::ForceStop,
        AlterMirrorRequest {
            topics,
            ..Default::default()
        },
    );

    cluster.create_own_topic();
    cluster.settle(&source(&["a", "other"], &acls));
    assert!(
        cluster
            .image()
            .acls()
            .contains(&acl("deny eve read topic o~"))
    );

    cluster.settle(&source(&["a", "other"], &[]));
    cluster.assert_acls(&[
        acls[0],
        "deny eve read topic other",
        "deny eve read topic o~",
    ]);
}

#[test]
fn denial_within_a_moved_prefix_stays_if_the_source_removes_it_before_the_grant() {
    let cluster = Cluster::new(&[]);
    let acls = ["allow * read topic o~", "deny eve read topic ow~"];
    cluster.settle(&source(&["a", "other"], &acls));

    let topics = Some(vec![AlteredTopic {
        name: "other".to_owned(),
        ..Default::default()
    }]);
    cluster.alter(
        MirrorOperation::ForceStop,
        AlterMirrorRequest {
            topics,
            ..Default::default()
        },
    );

    cluster.create_own_topic();
    cluster.settle(&source(&["a", "other"], &acls[..1]));
    cluster.settle(&source(&["a", "other"], &[]));
    cluster.assert_acls(&acls);
}

#[test]
fn denial_that_stays_for_a_moved_prefix_is_named_if_the_source_lifts_it() {
    let cluster = Cluster::new(&[]);
    let acls = ["allow * read topic o~", "deny eve read topic *"];
    cluster.settle(&source(&["a", "other"], &acls));

    let topics = Some(vec![AlteredTopic {
        name: "other".to_owned(),
        ..Default::default()
    }]);
    cluster.alter(
        MirrorOperation::ForceStop,
        AlterMirrorRequest {
            topics,
            ..Default::default()
        },
    );

    assert!(
        !cluster
            .settle(&source(&["a", "other"], &acls))
            .contains("stays until you remove it")
    );
    assert!(
        cluster
            .settle(&source(&["a", "other"], &acls[..1]))
            .contains("stays until you remove it")
    );

    cluster.assert_acls(&acls);
}

#[test]
fn removal_reaches_the_original_of_an_acl_after_a_reversal() {
    let shared = [
        "allow bob read topic own",
        "deny carl read topic own",
        "allow bob read topic o~",
        "allow ops read topic *",
    ];

    let own = ["allow eve read topic own", "deny dan read topic own"];
    // After a failover of some topics, the other cluster still mirrors this one.
    for (is_mutual, following) in [(false, 3), (true, 2)] {
        let cluster = Cluster::new(&[]);
        let mut source = source(&["own"], &shared);
        let mirror = DescribedMirror {
            source_cluster_id: "here".to_owned(),
            state: 1,
            ..Default::default()
        };
        source.mirrors = is_mutual.then(|| DescribeMirrorsResponse {
            mirrors: vec![mirror],
            ..Default::default()
        });

        cluster.create_own_topic();
        shared
            .iter()
            .chain(&own)
            .for_each(|acl| cluster.create_own_acl(acl));

        let name = "own".to_owned();
        let topic_id = cluster.image().topic("own").unwrap().id.0;
        let topic = AlteredTopic {
            name,
            topic_id,
            source_topic_id: Uuid([1; 16]),
            source_base_epoch: 9,
            ..Default::default()
        };

        cluster.alter(
            MirrorOperation::Reverse,
            AlterMirrorRequest {
                topics: Some(vec![topic]),
                ..Default::default()
            },
        );

        assert_eq!(
            cluster.settle(&source).matches("exists only here").count(),
            own.len()
        );

        cluster.assert_acls(&[&shared[..], &own].concat());
        cluster.settle(&Source {
            acls: Some(Vec::new()),
            ..source
        });
        cluster.assert_acls(&[&shared[following..], &own].concat());
    }
}

#[test]
fn stopped_topic_and_its_users_keep_their_rights() {
    let cluster = Cluster::new(&[]);
    cluster.settle(&source(
        &["a", "b"],
        &[
            "allow bob read topic *",
            "allow bob read group g",
            "allow eve read group g",
        ],
    ));

    let topics = Some(vec![AlteredTopic {
        name: "a".to_owned(),
        ..Default::default()
    }]);
    cluster.alter(
        MirrorOperation::ForceStop,
        AlterMirrorRequest {
            topics,
            ..Default::default()
        },
    );

    cluster.settle(&source(
        &["a", "b"],
        &[
            "deny bob read topic *",
            "deny bob read topic a",
            "deny bob read group g",
        ],
    ));

    cluster.assert_acls(&[
        "allow bob read topic a",
        "allow bob read group g",
        "deny bob read topic b",
    ]);
}

#[test]
fn user_of_a_stopped_topic_keeps_its_group_although_the_operator_has_granted_the_topic() {
    let cluster = Cluster::new(&[]);
    let acls = ["allow ann read topic a", "allow ann read group g"];
    cluster.create_own_acl(acls[0]);
    cluster.settle(&source(&["a", "b"], &acls));

    let topics = Some(vec![AlteredTopic {
        name: "a".to_owned(),
        ..Default::default()
    }]);
    cluster.alter(
        MirrorOperation::ForceStop,
        AlterMirrorRequest {
            topics,
            ..Default::default()
        },
    );

    cluster.settle(&source(&["a", "b"], &[]));
    cluster.assert_acls(&acls);
}

#[test]
fn revocations_still_reach_the_cluster_and_those_who_only_watch_a_stopped_topic() {
    let cluster = Cluster::new(&[("mirror.cluster.acls.enable", "true")]);
    let kept = ["allow * describe topic a", "allow ann read topic a"];
    let revoked = [
        "allow bob read group g",
        "allow ann describe cluster kafka-cluster",
    ];
    cluster.settle(&source(&["a", "b"], &[kept, revoked].concat()));
    cluster.assert_acls(&[kept, revoked].concat());
    cluster.stop_topic("a");
    cluster.settle(&source(&["a", "b"], &kept));
    cluster.assert_acls(&kept);
}

#[test]
fn new_grant_for_the_user_of_a_stopped_topic_is_not_copied_without_its_denial() {
    let cluster = Cluster::new(&[]);
    let copied = [
        "allow ann read topic a",
        "allow ann read group other",
        "allow bob read group shop~",
    ];
    cluster.settle(&source(&["a", "b"], &copied[..1]));
    cluster.stop_topic("a");

    let limited = [
        "deny ann read group shop.secret",
        "allow ann read group shop~",
        "allow * read group sh~",
    ];
    assert!(
        cluster
            .settle(&source(&["a", "b"], &[copied, limited].concat()))
            .contains("a denial that may limit it")
    );

    cluster.assert_acls(&copied);
}
