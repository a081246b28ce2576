//! Rounds beside other mirrors of the same source, or of this cluster.

use super::*;

#[test]
fn grant_has_one_mirror_even_if_two_have_added_it() {
    let cluster = Cluster::new(&[]);
    let grant = "allow bob read topic *";
    cluster.settle(&source(&[], &[grant]));

    let mut controller = cluster.controller.lock();
    let configs = vec![AlteredConfig {
        name: "bootstrap.servers".to_owned(),
        value: Some("other:9092".to_owned()),
    }];

    let name = "n".to_owned();
    let source_cluster_id = "other".to_owned();
    let operation = MirrorOperation::Create.code();
    let creation = AlterMirrorRequest {
        name: name.clone(),
        source_cluster_id,
        operation,
        configs,
        ..Default::default()
    };

    controller.alter_mirror(&creation);

    let copies = vec![ChangedCopy {
        key: MirrorCopy::Acl(acl(grant)).key(),
        value: Some(MirrorCopy::ADOPTED.into()),
    }];
    controller.update_mirror(
        &UpdateMirrorRequest {
            name,
            copies,
            ..Default::default()
        },
        Duration::ZERO,
    );

    assert_eq!(
        ["m", "n"].map(|name| controller.image().mirrors().copies(name).count()),
        [0, 1]
    );
    drop(controller);
    cluster.create_own_topic();
    cluster.assert_acls(&[]);
}

#[test]
fn nothing_returns_from_a_source_that_mirrors_this_cluster() {
    let cluster = Cluster::new(&[]);
    let mut source = source(
        &["a", "b"],
        &["allow bob read topic *", "allow bob read group g"],
    );
    let here = || "here".to_owned();
    source.quotas = Some(vec![(Some("bob"), 1.0)]);

    source.mirrors = Some(DescribeMirrorsResponse {
        mirrors: vec![DescribedMirror {
            source_cluster_id: here(),
            state: 1,
            ..Default::default()
        }],
        topics: vec![DescribedTopic {
            name: "b".to_owned(),
            source_cluster_id: here(),
            state: 1,
            ..Default::default()
        }],
        ..Default::default()
    });

    cluster.settle(&source);
    cluster.assert_acls(&["allow bob read topic a"]);

    assert_eq!(
        (
            cluster.image().topic_count(),
            cluster.image().accounts().quotas().count()
        ),
        (1, 0)
    );
}

/// Creates or deletes another mirror of the source.
fn change_other_mirror(cluster: &Cluster, name: &str, operation: MirrorOperation) {
    let servers = AlteredConfig {
        name: "bootstrap.servers".to_owned(),
        value: Some("source:9092".to_owned()),
    };
    let configs = Vec::from_iter((operation == MirrorOperation::Create).then_some(servers));
    let name = name.to_owned();
    let source_cluster_id = "source".to_owned();
    let operation = operation.code();
    let request = AlterMirrorRequest {
        name,
        source_cluster_id,
        operation,
        configs,
        ..Default::default()
    };

    assert_eq!(
        cluster
            .controller
            .lock()
            .alter_mirror(&request)
            .error_message,
        None
    );
}

/// Lets another mirror of the source copy these ACLs, and removes them as an operator would.
fn remove_copies_of_another_mirror(cluster: &Cluster, acls: &[&str]) {
    add_copies_of_another_mirror(cluster, acls);
    remove_all_acls(cluster);
}

fn add_copies_of_another_mirror(cluster: &Cluster, acls: &[&str]) {
    change_other_mirror(cluster, "n", MirrorOperation::Create);

    let copies = acls.iter().map(|it| ChangedCopy {
        key: MirrorCopy::Acl(acl(it)).key(),
        value: Some(String::new()),
    });
    let update = UpdateMirrorRequest {
        name: "n".to_owned(),
        copies: copies.collect(),
        ..Default::default()
    };
    cluster.update(update).now_or_never().unwrap().unwrap();
    cluster.assert_acls(acls);
}

fn remove_all_acls(cluster: &Cluster) {
    let any = DeleteAclsFilter {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: 1,
    };

    cluster
        .controller
        .lock()
        .delete_acls(&DeleteAclsRequest { filters: vec![any] });
}

#[test]
fn acl_that_was_removed_here_does_not_return_through_another_mirror_of_its_source() {
    let cluster = Cluster::new(&[]);
    let grant = "allow ann read group g";
    remove_copies_of_another_mirror(&cluster, &[grant]);
    assert!(
        cluster
            .settle(&source(&[], &[grant]))
            .contains("it has been removed here")
    );

    cluster.assert_acls(&[]);
}

#[test]
fn acl_that_is_removed_here_does_not_return_although_its_mirror_is_deleted() {
    for is_removed_first in [true, false] {
        let cluster = Cluster::new(&[]);
        let grant = "allow ann read group g";
        add_copies_of_another_mirror(&cluster, &[grant]);

        if is_removed_first {
            remove_all_acls(&cluster);
        }

        change_other_mirror(&cluster, "first-heir", MirrorOperation::Create);
        change_other_mirror(&cluster, "n", MirrorOperation::Delete);
        change_other_mirror(&cluster, "first-heir", MirrorOperation::Delete);

        if !is_removed_first {
            // The remaining mirror does not own it.
            cluster.settle(&source(&[], &[]));
            cluster.assert_acls(&[grant]);
            remove_all_acls(&cluster);
        }

        assert!(
            cluster
                .settle(&source(&[], &[grant]))
                .contains("it has been removed here")
        );

        cluster.assert_acls(&[]);
    }
}

#[test]
fn mirror_is_kept_if_one_batch_cannot_leave_its_grants_to_another() {
    let cluster = Cluster::new(&[]);
    change_other_mirror(&cluster, "n", MirrorOperation::Create);

    let grant = |index| MirrorCopy::Acl(acl(&format!("allow ann read group g{index}"))).key();
    let copies: Vec<_> = (0..10_000)
        .map(|index| ChangedCopy {
            key: grant(index),
            value: Some(String::new()),
        })
        .collect();

    for copies in copies.chunks(1000) {
        let update = UpdateMirrorRequest {
            name: "n".to_owned(),
            copies: copies.to_vec(),
            ..Default::default()
        };
        cluster.update(update).now_or_never().unwrap().unwrap();
    }

    let operation = MirrorOperation::Delete.code();
    let request = AlterMirrorRequest {
        name: "n".to_owned(),
        operation,
        ..Default::default()
    };
    let refusal = cluster
        .controller
        .lock()
        .alter_mirror(&request)
        .error_message
        .unwrap();

    assert!(
        refusal.contains("too many ACLs and quotas to leave them to the mirror m"),
        "{refusal}"
    );
}

#[test]
fn topic_is_protected_although_its_acls_were_removed_after_a_trial() {
    let acls = [
        "deny bob read topic a",
        "deny bob read group g",
        "allow ann read topic a",
    ];

    for is_open in [false, true] {
        let cluster = Cluster::with(&[], is_open);
        remove_copies_of_another_mirror(&cluster, &acls);
        cluster.settle(&source(&["a"], &acls));
        cluster.assert_acls(if is_open { &acls[..] } else { &acls[..2] });
    }
}
