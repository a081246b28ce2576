//! The ACLs that a round copies while all topics follow the source.

use super::*;

#[test]
fn denials_come_first_and_go_last() {
    let cluster = Cluster::new(&[]);
    let first = ["allow * read topic a", "deny eve read topic a"];
    cluster.settle(&source(&["a"], &first));

    let second = ["deny eve read topic *", "allow * read topic *"];

    assert!(
        cluster
            .settle(&Source {
                acls: None,
                ..source(&["a", "b"], &[])
            })
            .contains("no new topics")
    );

    cluster.assert_acls(&first);
    cluster.round(&source(&["a", "b"], &second));

    let sent: Vec<_> = cluster
        .requests
        .lock()
        .iter()
        .map(|it| it.copies.first().map(|it| it.key.clone()))
        .collect();

    let order = second
        .iter()
        .chain(&first)
        .map(|text| Some(MirrorCopy::Acl(acl(text)).key()));
    assert_eq!(sent, order.chain([None]).collect::<Vec<_>>());

    cluster.assert_acls(&second);
}

#[test]
fn denial_that_cannot_be_stored_is_widened_or_holds_back_grants_and_topics() {
    let cluster = Cluster::new(&[("mirror.cluster.acls.enable", "true")]);
    let acls = [
        "deny eve@10.0.0.0/8 read topic a",
        "allow bob@10.0.0.0/8 read topic a",
        "deny * write topic a",
    ];
    let findings = cluster.settle(&source(&["a"], &acls));
    assert!(
        ["widened", "not copied: its network", "fence"]
            .iter()
            .all(|part| findings.contains(part)),
        "{findings}"
    );

    let findings = cluster.round(&source(
        &["a", "b"],
        &["deny eve read cluster wrong", "allow * read topic b"],
    ));
    assert!(findings.contains("no new topics") && cluster.image().topic("b").is_none());

    cluster.assert_acls(&["deny eve read topic a"]);
}

#[test]
fn revocations_follow_while_an_acl_does_not_fit() {
    for (permission, topic_count, left) in [
        ("allow", 2, &[][..]),
        ("deny", 1, &["deny eve read topic a"]),
    ] {
        let cluster = Cluster::new(&[]);
        cluster.settle(&source(
            &["a"],
            &["allow bob read topic *", "deny eve read topic a"],
        ));

        let long = format!("{permission} {} read topic b", "x".repeat(5000)).leak();
        assert!(
            cluster
                .settle(&source(&["a", "b"], &[long]))
                .contains("too long")
        );

        cluster.assert_acls(left);
        assert_eq!(cluster.image().topic_count(), topic_count);
    }
}

#[test]
fn copied_grants_are_narrowed_for_a_new_topic_of_this_cluster() {
    let cluster = Cluster::new(&[]);
    let grants = [
        "allow bob read topic *",
        "allow eve read topic o~",
        "allow eve read topic own",
    ];
    cluster.round(&source(&["a", "other"], &grants));

    let added = cluster.requests.lock().remove(0);
    cluster.assert_acls(&grants);
    cluster.create_own_topic();

    let narrowed = [
        "allow bob read topic a",
        "allow bob read topic other",
        "allow eve read topic other",
    ];
    cluster.assert_acls(&narrowed);

    // A round that has begun before the topic existed.
    let refusals = cluster
        .controller
        .lock()
        .update_mirror(&added, Duration::ZERO)
        .refusals;
    assert_eq!(
        refusals
            .iter()
            .filter(|it| it.message.contains("covers the topic own"))
            .count(),
        3,
        "{refusals:?}"
    );

    cluster.assert_acls(&narrowed);
    cluster.settle(&source(&["a", "other"], &[]));
    cluster.assert_acls(&[]);
}

#[test]
fn copied_denial_covers_a_new_topic_until_the_source_removes_it() {
    let cluster = Cluster::new(&[]);
    let acls = ["deny eve read topic o~", "allow * read topic o~"];
    cluster.create_own_acl(acls[1]);
    cluster.settle(&source(&["other"], &acls));
    cluster.create_own_topic();

    assert!(
        cluster
            .settle(&source(&["other"], &acls))
            .contains("also covers topics that were created here")
    );

    cluster.assert_acls(&acls);
    cluster.settle(&source(&["other"], &acls[1..]));
    cluster.assert_acls(&acls[1..]);
}

#[test]
fn new_topic_is_never_left_without_acls_where_that_opens_it() {
    let cluster = Cluster::with(&[], true);
    let grants = ["allow bob read topic o~", "allow eve read topic *"];
    cluster.settle(&source(&["other"], &grants));
    cluster.create_own_topic();
    cluster.assert_acls(&grants);
    cluster.settle(&source(&["other"], &grants));
    cluster.assert_acls(&grants);
    cluster.settle(&source(&["other"], &grants[..1]));
    cluster.assert_acls(&grants[..1]);
    cluster.settle(&source(&["other"], &["allow carl read topic o~"]));
    cluster.assert_acls(&["allow bob read topic own", "allow carl read topic other"]);
}

#[test]
fn grant_that_was_also_created_here_keeps_its_denials_when_the_source_removes_both() {
    for (grant, denial, stays) in [
        ("allow eve read topic a~", "deny eve read topic ab", true),
        ("allow eve read topic ab", "deny * read topic a~", true),
        ("allow * read topic a~", "deny eve read topic ab", true),
        ("allow eve read group g~", "deny eve read group gh", true),
        ("allow eve read topic a~", "deny bob read topic ab", false),
        ("allow eve read topic a", "deny eve read topic ab", false),
    ] {
        let cluster = Cluster::new(&[]);
        cluster.settle(&source(&["a", "ab"], &[grant, denial]));
        cluster.assert_acls(&[grant, denial]);
        cluster.create_own_acl(grant);

        let findings = cluster.settle(&source(&["a", "ab"], &[]));
        assert_eq!(
            findings.contains("limits a grant that was created here"),
            stays,
            "{findings}"
        );
        cluster.assert_acls(&[grant, denial][..=usize::from(stays)]);
    }
}

#[test]
fn grant_that_was_here_before_the_mirror_keeps_its_denials_too() {
    let acls = ["allow eve read topic a~", "deny eve read topic ab"];
    let cluster = Cluster::new(&[]);
    cluster.create_own_acl(acls[0]);
    cluster.settle(&source(&["ab"], &acls));

    cluster.settle(&source(&["ab"], &[]));
    cluster.assert_acls(&acls);
}

#[test]
fn denial_that_the_source_removes_alone_goes_although_its_grant_was_also_created_here() {
    let grant = "allow eve read topic a~";
    let cluster = Cluster::new(&[]);
    cluster.settle(&source(&["ab"], &[grant, "deny eve read topic ab"]));
    cluster.create_own_acl(grant);

    cluster.settle(&source(&["ab"], &[grant]));
    cluster.assert_acls(&[grant]);
}

#[test]
fn part_that_an_operator_has_removed_does_not_return_within_the_whole() {
    let cluster = Cluster::new(&[]);
    let source = source(&["one", "other"], &["allow eve read topic o~"]);
    cluster.create_own_topic();
    cluster.settle(&source);

    let filter = DeleteAclsFilter {
        resource_type_filter: ResourceType::Topic.code(),
        resource_name_filter: Some("other".to_owned()),
        pattern_type_filter: PatternType::Literal.code(),
        principal_filter: None,
        host_filter: None,
        operation: Operation::Read.code(),
        permission_type: Permission::Allow.code(),
    };

    cluster.controller.lock().delete_acls(&DeleteAclsRequest {
        filters: vec![filter],
    });

    let deletion = DeleteTopicsRequest {
        topic_names: vec!["own".to_owned()],
        ..Default::default()
    };
    cluster
        .controller
        .lock()
        .delete_topics(&deletion, &Requester::Node, Duration::ZERO);
    assert!(cluster.image().topic("own").is_none());

    cluster.settle(&source);
    cluster.assert_acls(&["allow eve read topic one"]);
}

#[test]
fn new_denial_reaches_the_topics_that_a_grant_has_come_to_cover() {
    let cluster = Cluster::with(&[], true);
    let grant = "allow * read topic o~";
    cluster.settle(&source(&["other"], &[grant]));
    cluster.create_own_topic();
    cluster.settle(&source(
        &["other"],
        &[grant, "deny eve read topic *", "deny dan read topic own"],
    ));

    let denials = [
        "deny eve read topic o~",
        "deny eve read topic other",
        "deny dan read topic own",
    ];
    cluster.assert_acls(&[&[grant], &denials[..]].concat());
    cluster.settle(&source(&["other"], &[grant]));
    cluster.assert_acls(&[grant]);
}

#[test]
fn grant_that_the_mirror_has_not_added_stays_and_is_reported() {
    let cluster = Cluster::new(&[]);
    cluster.create_own_acl("allow bob read topic a");
    assert!(
        !cluster
            .settle(&source(&["a"], &["allow bob read topic a"]))
            .contains("exists only here")
    );
    assert!(
        cluster
            .settle(&source(&["a"], &[]))
            .contains("exists only here")
    );

    cluster.assert_acls(&["allow bob read topic a"]);
}

#[test]
fn source_has_no_say_about_other_topics() {
    let cluster = Cluster::new(&[("topics.exclude", "b-secret"), ("groups.include", "g")]);
    let kept = [
        "allow * read topic b~",
        "deny bob read topic b-secret",
        "allow bob read group g",
    ];

    let others = [
        "deny eve read topic *",
        "allow eve read topic own",
        "allow bob read group h",
        "deny * read cluster kafka-cluster",
    ];

    let wide = source(&["a"], &[&kept[..], &others].concat());
    cluster.settle(&wide);
    cluster.assert_acls(&[&kept[..], &others[..2]].concat());
    cluster.create_own_topic();
    cluster.settle(&wide);
    cluster.assert_acls(&[&kept[..], &others[..1]].concat());

    let later = Cluster::new(&[("topics.exclude", "b-secret"), ("groups.include", "g")]);
    later.create_own_topic();
    assert!(later.settle(&wide).contains("only for the mirror's topics"));

    later.assert_acls(
        &[
            &kept[..],
            &["deny eve read topic a", "deny eve read topic b~"],
        ]
        .concat(),
    );

    let narrow = Cluster::new(&[("topics.include", "a.*")]);
    narrow.settle(&source(&["a", "b"], &["allow bob read topic *"]));
    narrow.assert_acls(&["allow bob read topic a"]);
}
