//! The tools of Java and OpenSSL read all files. Each test reports when its tool is missing.

use std::process::Command;

use super::Folder;

/// The output of a command in the folder of a member. `None` if the tool is missing.
pub(super) fn output(folder: &Folder, member: &str, command: &str) -> Option<String> {
    let mut words = command.split_whitespace();
    let tool = words.next().unwrap();
    let Ok(output) = Command::new(tool)
        .args(words)
        .current_dir(folder.path(member))
        .output()
    else {
        println!("skipped: {tool} is not installed");
        return None;
    };

    let text = String::from_utf8_lossy(&output.stdout).into_owned()
        + &String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command}: {text}");

    Some(text)
}

const MEMBERS: [(&str, &str); 2] = [("broker-1.example.com", "node"), ("alice", "user")];

#[test]
fn keytool_lists_keys_and_trusted_certificates() {
    let folder = Folder::filled();
    for (member, store) in MEMBERS {
        let list = |store: &str| {
            let command = "keytool -J-XX:TieredStopAtLevel=1 -J-Duser.language=en -list -storepass:file password";
            output(&folder, member, &format!("{command} -keystore {store}.p12"))
        };
        let Some(keys) = list(store) else { return };
        assert!(
            keys.contains("contains 1 entry") && keys.contains("PrivateKeyEntry"),
            "{keys}"
        );
        assert!(keys.contains(&format!("{member}, ")), "{keys}");

        let trusted = list("ca").unwrap();
        assert!(
            trusted.contains("contains 1 entry") && trusted.contains("trustedCertEntry"),
            "{trusted}"
        );
    }
}

#[test]
fn openssl_verifies_certificates_and_reads_stores() {
    let folder = Folder::filled();
    for (member, store) in MEMBERS {
        let run = |command: &str| output(&folder, member, command);
        let verify = "openssl verify -x509_strict -CAfile ca.pem -purpose";
        let Some(text) = run(&format!("{verify} sslclient {store}.pem")) else {
            return;
        };

        assert!(text.contains("OK"), "{text}");

        if store == "node" {
            run(&format!(
                "{verify} sslserver -verify_hostname broker-1.example.com node.pem"
            ));
            run(&format!("{verify} sslserver -verify_ip 10.0.0.1 node.pem"));
        }

        let text = run(&format!(
            "openssl pkcs12 -in {store}.p12 -passin file:password -nodes -info"
        ))
        .unwrap();
        for word in [
            "PRIVATE KEY",
            "BEGIN CERTIFICATE",
            "AES-256-CBC",
            "MAC: sha256",
        ] {
            assert!(text.contains(word), "{word}: {text}");
        }

        run("openssl pkcs12 -in ca.p12 -passin file:password -nokeys");
    }
}

#[test]
fn an_authority_of_openssl_can_be_used() {
    let folder = Folder::new();
    std::fs::create_dir(folder.path("ca")).unwrap();

    let command = "openssl req -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.pem -days 99 -subj /O=Example/CN=root";
    if output(&folder, "ca", command).is_none() {
        return;
    }

    let key = folder.read("ca/ca.key");
    let certificate = folder.read("ca/ca.pem");
    folder.run(0, "--node broker-1.example.com").unwrap();
    assert_eq!(
        (folder.read("ca/ca.key"), folder.read("ca/ca.pem")),
        (key, certificate)
    );

    let text = output(
        &folder,
        "broker-1.example.com",
        "openssl verify -CAfile ca.pem node.pem",
    )
    .unwrap();

    assert!(text.contains("OK"), "{text}");
    assert!(folder.run(0, "").unwrap().matches(", kept\n").count() == 2);
}
