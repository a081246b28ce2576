//! Later runs.

use super::{FULL, Folder, line};

#[test]
fn the_same_command_changes_nothing_until_certificates_expire_soon() {
    let folder = Folder::filled();
    let before = folder.content();
    folder
        .run(0, "--user bob --node broker-2.example.com")
        .unwrap();

    let report = folder.run(540, FULL).unwrap();
    assert_eq!(folder.content(), before, "{report}");
    assert!(
        ["CA", "alice", "broker-2.example.com"]
            .iter()
            .all(|name| line(&report, name).ends_with(", kept")),
        "{report}"
    );
    assert!(!report.contains("tls.properties"), "{report}");

    let report = folder.run(560, FULL).unwrap();
    for name in [
        "alice",
        "bob",
        "broker-1.example.com",
        "broker-2.example.com",
    ] {
        assert!(
            line(&report, name).contains("renewed, because it would have expired on "),
            "{report}"
        );
    }

    assert!(line(&report, "CA").ends_with(", kept"));

    for (path, (bytes, mode)) in folder.content() {
        let is_renewed = path
            .file_name()
            .is_some_and(|name| name.to_str().unwrap().starts_with(['n', 'u']));
        assert_eq!(
            before[&path] != (bytes, mode),
            is_renewed,
            "{}",
            path.display()
        );
    }
}

#[test]
fn all_members_of_the_folder_are_renewed_on_request() {
    let folder = Folder::filled();
    let authority = folder.read("ca/ca.pem");
    let alice = folder.certificate("alice/user.pem");
    let report = folder.run(1, "--renew --days 30").unwrap();
    assert_eq!(
        report.matches("renewed, because --renew was given").count(),
        4,
        "{report}"
    );
    assert_eq!(folder.read("ca/ca.pem"), authority);

    let renewed = folder.certificate("alice/user.pem");
    assert_ne!(renewed.public_key, alice.public_key);
    assert_eq!((renewed.life.1 - renewed.life.0) / 86_400, 30);

    let hosts = folder.certificate("broker-1.example.com/node.pem").hosts;
    assert_eq!(
        hosts,
        ["broker-1.example.com", "10.0.0.1", "::1"],
        "the names come from the old certificate"
    );
}

#[test]
fn a_new_node_becomes_known_to_the_others() {
    let folder = Folder::filled();
    let report = folder
        .run(
            1,
            "--node broker-3.example.com --node broker-2.example.com,10.0.0.2",
        )
        .unwrap();

    assert!(
        line(&report, "broker-3.example.com").ends_with(", new"),
        "{report}"
    );
    assert!(
        line(&report, "broker-2.example.com")
            .ends_with("renewed, because it was for broker-2.example.com")
    );
    assert!(
        line(&report, "broker-1.example.com").ends_with("kept, other files updated"),
        "{report}"
    );

    let users = &folder.properties("broker-1.example.com/tls.properties")["super.users"];
    assert!(users.contains("User:broker-3.example.com"), "{users}");
}

#[test]
fn certificates_end_with_their_authority() {
    let folder = Folder::filled();
    let end_s = folder.certificate("ca/ca.pem").life.1;
    let report = folder.run(3500, "").unwrap();
    assert!(report.contains("replace it in time"), "{report}");
    assert_eq!(folder.certificate("alice/user.pem").life.1, end_s);

    // Another renewal would not last longer.
    let report = folder.run(3640, "").unwrap();
    assert!(line(&report, "alice").ends_with(", kept"), "{report}");

    let error = folder.run(3651, "").unwrap_err();
    assert!(error.contains("the CA has expired on "), "{error}");
}

#[test]
fn settings_that_were_added_stay() {
    let folder = Folder::filled();
    let name = "alice/client.properties";
    let longer = [
        b"bootstrap.servers=broker-1.example.com:9092\n".to_vec(),
        folder.read(name),
    ]
    .concat();
    folder.write(name, &longer);
    folder.run(0, "--renew").unwrap();
    assert_eq!(folder.read(name), longer);
}
