//! The quotas and the settings of groups that a round copies.

use super::*;

#[test]
fn mirror_changes_only_its_own_quotas_and_settings_of_groups() {
    let cluster = Cluster::new(&[]);
    let mut source = source(&[], &[]);
    let entity = vec![altered::EntityData {
        entity_type: "user".to_owned(),
        entity_name: Some("own".to_owned()),
    }];

    let ops = vec![altered::OpData {
        key: "producer_byte_rate".to_owned(),
        value: 9.0,
        remove: false,
    }];
    let request = AlterClientQuotasRequest {
        entries: vec![altered::EntryData { entity, ops }],
        validate_only: false,
    };
    cluster
        .controller
        .lock()
        .alter_quotas(&request, &Requester::Node);

    let setting = |value: &str| {
        Ok(vec![(
            "share.auto.offset.reset".to_owned(),
            value.to_owned(),
        )])
    };

    for (quotas, group, expected) in [
        (
            Some(vec![(Some("bob"), 1.0), (Some("own"), 2.0), (None, 3.0)]),
            setting("earliest"),
            "1 9 earliest",
        ),
        (
            Some(vec![(Some("bob"), 2.0), (Some("own"), 9.0)]),
            setting("latest"),
            "2 9 latest",
        ),
        (
            None,
            Err(crate::SourceError::Unreachable("no answer".to_owned()).into()),
            "2 9 latest",
        ),
        (Some(Vec::new()), Ok(Vec::new()), "9"),
    ] {
        source.quotas = quotas;
        source.groups = GroupConfigs::from([("g".to_owned(), group)]);
        cluster.settle(&source);

        let image = cluster.image();
        let rates = image
            .accounts()
            .quotas()
            .flat_map(|(_, limits)| limits)
            .map(|(_, rate)| rate.to_string());
        assert_eq!(
            rates
                .chain(image.group_overrides("g").into_values())
                .collect::<Vec<_>>()
                .join(" "),
            expected
        );
    }

    assert_eq!(cluster.image().mirrors().copies("m").count(), 0);
}

#[test]
fn group_keeps_its_settings_when_the_source_is_tidied_up_after_a_stop() {
    let cluster = Cluster::new(&[]);
    let mut source = source(&["a", "b"], &[]);
    let setting = (
        "share.isolation.level".to_owned(),
        "read_committed".to_owned(),
    );
    source.groups = GroupConfigs::from([("g".to_owned(), Ok(vec![setting]))]);
    cluster.settle(&source);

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

    source.groups = GroupConfigs::from([("g".to_owned(), Ok(Vec::new()))]);
    assert!(
        cluster
            .settle(&source)
            .contains("stays until you remove it")
    );
    assert_eq!(cluster.image().group_overrides("g").len(), 1);
}

#[test]
fn user_keeps_its_quota_when_the_source_is_tidied_up_after_a_stop() {
    let cluster = Cluster::new(&[]);
    cluster.settle(&Source {
        quotas: Some(vec![(Some("ann"), 1.0)]),
        ..source(&["a", "b"], &[])
    });

    cluster.stop_topic("a");
    assert!(
        cluster
            .settle(&source(&["a", "b"], &[]))
            .contains("stays until you remove it")
    );
    assert_eq!(cluster.image().accounts().quotas().count(), 1);
}
