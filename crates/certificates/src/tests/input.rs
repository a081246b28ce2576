//! Input that cannot be used. Each message names the cause, and what to do.

use super::{FULL, Folder};

#[track_caller]
fn refused(folder: &Folder, options: &str, words: &[&str]) {
    let before = folder.content();
    let error = folder.run(0, options).expect_err(options);
    assert!(
        words.iter().all(|word| error.contains(word)),
        "{options}: {error}"
    );
    assert_eq!(folder.content(), before);
}

#[test]
fn names_are_checked() {
    let folder = Folder::new();
    let long = format!("--node {}.example.com", "a".repeat(60));
    for (options, words) in [
        (
            "--node broker_1,10.0.0.300",
            &["\"10.0.0.300\" is neither a host name nor an address"][..],
        ),
        ("--node broker-1:9092", &["leave out the port"]),
        ("--node broker-1,", &["\"\" is neither"]),
        ("--node -x- ", &["unexpected argument"]),
        ("--node *.example.com", &["put the node's own name first"]),
        (&long, &["longer than 64 characters", "shorter one first"]),
        ("--node ca", &["another use"]),
        ("--user a/b", &["'/'"]),
        ("--user CN=alice", &["'='"]),
        ("--user ..", &["begin with a dot"]),
        ("--user=", &["needs a name"]),
        ("--node a --days 0", &["--days"]),
        ("--node a --user a", &["a cannot be both a node and a user"]),
        ("--node a,b --node a,c", &["named twice"]),
        ("", &["name one with --node"]),
    ] {
        refused(&folder, options, words);
    }

    folder
        .run(
            0,
            "--node Broker-1.Example.com.,*.example.com,[2001:DB8::1],broker-1.example.com",
        )
        .unwrap();

    let hosts = folder.certificate("broker-1.example.com/node.pem").hosts;
    assert_eq!(
        hosts,
        ["broker-1.example.com", "*.example.com", "2001:db8::1"]
    );

    refused(&folder, "--user broker-1.example.com", &["cannot be both"]);
}

#[test]
fn an_authority_is_never_replaced() {
    let folder = Folder::filled();
    let other = Folder::filled();
    let key = folder.read("ca/ca.key");
    folder.write("ca/ca.key", &other.read("ca/ca.key"));
    refused(
        &folder,
        FULL,
        &["ca.pem", "does not belong to the key", "another folder"],
    );

    folder.write("ca/ca.key", b"-----BEGIN ENCRYPTED PRIVATE KEY-----\n");
    refused(&folder, FULL, &["ca.key", "openssl pkcs8"]);
    folder.remove("ca/ca.key");
    refused(&folder, FULL, &["ca.key", "missing", "backup"]);
    folder.write("ca/ca.key", &key);
    folder.write("ca/ca.pem", b"nothing");
    refused(&folder, FULL, &["ca.pem", "no certificate"]);
    folder.write("ca/ca.key", &folder.read("alice/user.key"));
    folder.write("ca/ca.pem", &folder.read("alice/user.pem"));
    refused(&folder, FULL, &["must not sign others"]);
}

#[test]
fn a_folder_that_cannot_be_written_is_named() {
    let folder = Folder::new();
    folder.write("file", b"");

    for (out, words) in [
        ("file", "A file has the name of the folder"),
        ("file/below", "A file has the name"),
    ] {
        let path = folder.path(out);
        let options = format!("--node a --out {}", path.display());
        let error = folder.run(0, &options).unwrap_err();
        assert!(
            error.contains(path.to_str().unwrap()) && error.contains(words),
            "{error}"
        );
    }
}
