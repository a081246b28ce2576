//! The CAs of companies. OpenSSL makes them, and judges the result.

use super::Folder;
use super::tools::output;

const NODE: &str = "--node broker-1.example.com";

/// A folder whose CA is an intermediate one, of a root in `ca/root.pem`. Each gets further options. `None` if OpenSSL
/// is missing.
fn with_intermediate(of_root: &str, of_own: &str) -> Option<Folder> {
    let folder = Folder::new();
    std::fs::create_dir(folder.path("ca")).unwrap();
    folder.write("ca/empty.cnf", b"");

    let new = |name: &str, options: &str| {
        let limit = if options.contains("basicConstraints") {
            ""
        } else {
            "-addext basicConstraints=critical,CA:true"
        };

        let key = format!("-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key");
        let command = format!(
            "openssl req -config empty.cnf -x509 {key} -out {name}.pem -days 999 {limit} {options}"
        );
        output(&folder, "ca", &command)
    };

    new(
        "root",
        &format!("-subj /DC=test/DC=example/CN=Root {of_root}"),
    )?;

    let subject = "-multivalue-rdn -subj /DC=test/DC=example/OU=a/OU=b/CN=Issuing+L=Here";
    new(
        "ca",
        &format!("{subject} -CA root.pem -CAkey root.key {of_own}"),
    )?;

    folder.write(
        "ca/ca.pem",
        &[folder.read("ca/ca.pem"), folder.read("ca/root.pem")].concat(),
    );

    Some(folder)
}

#[test]
fn a_client_that_trusts_only_the_root_accepts_the_certificates_of_an_intermediate_ca() {
    let Some(folder) = with_intermediate("-days 99", "") else {
        return;
    };

    let report = folder.run(0, &format!("{NODE} --user alice")).unwrap();

    for (member, stem, purpose) in [
        ("broker-1.example.com", "node", "sslserver"),
        ("alice", "user", "sslclient"),
    ] {
        let run = |command: String| output(&folder, member, &command).unwrap();
        run(format!(
            "openssl pkcs12 -in {stem}.p12 -passin file:password -nokeys -out ../{stem}.pem"
        ));

        for sent in [format!("{stem}.pem"), format!("../{stem}.pem")] {
            run(format!(
                "openssl verify -CAfile ../ca/root.pem -purpose {purpose} -untrusted {sent} {sent}"
            ));
        }
    }

    assert_eq!(
        folder.certificate("alice/user.pem").life.1,
        folder.certificate("ca/root.pem").life.1
    );
    assert!(report.contains("replace it in time"), "{report}");
    assert_eq!(folder.run(0, "").unwrap().matches(", kept\n").count(), 3);
}

#[test]
fn a_ca_whose_certificates_would_not_work_is_refused_before_anything_is_written() {
    for (of_root, of_own, reason) in [
        (
            "-addext basicConstraints=critical,CA:true,pathlen:0",
            "",
            "path length",
        ),
        (
            "",
            "-addext keyUsage=critical,cRLSign",
            "must not sign others",
        ),
        (
            "",
            "-addext extendedKeyUsage=serverAuth",
            "lacks serverAuth or clientAuth",
        ),
        (
            "",
            "-addext nameConstraints=critical,permitted;DNS:example.org",
            "cannot vouch for broker-1.example.com",
        ),
        (
            "",
            "-addext 1.2.3=critical,ASN1:NULL",
            "critical extension 1.2.3",
        ),
        ("", "-sha1", "is not supported"),
    ] {
        let Some(folder) = with_intermediate(of_root, of_own) else {
            return;
        };

        let before = folder.content();
        let error = folder.run(0, NODE).unwrap_err();
        assert!(error.contains(reason), "{error}");
        assert_eq!(folder.content(), before);
    }

    let Some(folder) = with_intermediate("", "") else {
        return;
    };

    folder.write(
        "ca/ca.pem",
        folder.certificate("ca/ca.pem").pem().as_bytes(),
    );

    let error = folder.run(0, NODE).unwrap_err();
    assert!(
        error.contains("CN=Root") && error.contains("append them"),
        "{error}"
    );
}

#[test]
fn files_that_do_not_work_are_found_when_they_are_read_back() {
    let folder = Folder::filled();
    let other = Folder::filled();
    let member = crate::members::Member::node("broker-2.example.com").unwrap();
    let password = String::from_utf8(folder.read("broker-2.example.com/password")).unwrap();
    let now_s = folder.certificate("broker-2.example.com/node.pem").life.0;
    let check = || {
        crate::verification::check_files(
            &member,
            &folder.path(&member.name),
            "node",
            password.trim(),
            now_s,
        )
    };

    check().unwrap();

    for name in ["node.key", "node.pem", "node.p12", "ca.pem", "ca.p12"] {
        let name = format!("broker-2.example.com/{name}");
        let good = folder.read(&name);
        folder.write(&name, &other.read(&name));
        assert!(
            check().unwrap_err().to_string().contains("do not work"),
            "{name}"
        );

        folder.write(&name, &good);
    }
}
