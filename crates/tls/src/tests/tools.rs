//! Stores and peers of Java and OpenSSL. Each test needs a tool, and reports when it is missing.

#![expect(clippy::disallowed_methods, reason = "the files are for the tools")]

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use dohle_network::tcp::TcpByteStream;
use tempfile::TempDir;
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;

use super::certificates::{Authority, trust};
use super::{Meeting, established, read_exactly, write_all};
use crate::cipher_suites::provider;
use crate::signatures::{self, SignatureError};
use crate::trust::parse;
use crate::{ClientAuth, ServerTls, Store, TlsOptions};

/// Reports a missing tool. As in the integration tests, that is a failure if `CI` or `DOHLE_REQUIRE_ALL` is set.
pub(super) fn is_installed(tool: &str) -> bool {
    if Command::new(tool).arg("-help").output().is_ok() {
        return true;
    }

    let is_set =
        |name| std::env::var(name).is_ok_and(|value| !matches!(value.as_str(), "" | "0" | "false"));
    assert!(
        !is_set("CI") && !is_set("DOHLE_REQUIRE_ALL"),
        "required here, but missing: {tool}"
    );

    // The test harness would hide what `println!` writes in a test that passes.
    writeln!(std::io::stderr(), "skipped: {tool} is not installed").unwrap();
    false
}

/// A folder in which tools run.
struct Folder(TempDir);

impl Folder {
    /// `None` if the tool is missing.
    fn with(tool: &str) -> Option<Self> {
        is_installed(tool).then(|| Self(tempfile::tempdir().unwrap()))
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    /// Runs a command. Its arguments contain no blanks.
    fn run(&self, command: &str) {
        let mut words = command.split_whitespace();
        let mut command = Command::new(words.next().unwrap());
        let output = command
            .args(words)
            .current_dir(self.path())
            .output()
            .unwrap();
        assert!(output.status.success(), "{command:?}: {output:?}");
    }

    fn store(&self, name: &str, password: &str) -> Option<Store> {
        Some(Store::File {
            path: self.path().join(name),
            password: Some(password.to_owned()),
        })
    }
}

/// Keeps Java from optimising what runs only once.
const FAST: &str = "-J-XX:TieredStopAtLevel=1";

#[tokio::test(start_paused = true)]
async fn stores_of_keytool_work_in_both_formats() {
    let Some(folder) = Folder::with("keytool") else {
        return;
    };

    let keys = "-genkeypair -alias broker -keyalg EC -dname CN=broker,O=Dohle -ext san=dns:broker.example.com -validity 9 -storepass secret1";
    folder.run(&format!(
        "keytool {FAST} {keys} -keystore keys.jks -storetype JKS -keypass secret2"
    ));
    folder.run(&format!(
        "keytool {FAST} {keys} -keystore keys.p12 -storetype PKCS12"
    ));

    folder
        .run(&format!("keytool {FAST} -exportcert -alias broker -keystore keys.p12 -storepass secret1 -file own.cer"));
    folder.run(&format!(
        "keytool {FAST} -importcert -noprompt -file own.cer -keystore trust.p12 -storetype PKCS12 -storepass secret1"
    ));

    // The own certificate of each key is trusted, too.
    for (kind, trust, key_password) in [
        ("jks", "keys.jks", Some("secret2".to_owned())),
        ("p12", "trust.p12", None),
    ] {
        let options = TlsOptions {
            keys: folder.store(&format!("keys.{kind}"), "secret1"),
            key_password,
            trust: folder.store(trust, "secret1"),
            client_auth: ClientAuth::Required,
            ..TlsOptions::default()
        };

        assert_eq!(
            Meeting::of(&options, &options)
                .await
                .client_name()
                .as_deref(),
            Some("CN=broker,O=Dohle")
        );

        for options in [
            TlsOptions {
                keys: folder.store(&format!("keys.{kind}"), "wrong12"),
                ..options.clone()
            },
            TlsOptions {
                trust: folder.store(trust, "wrong12"),
                ..options.clone()
            },
        ] {
            let error = ServerTls::new(&options).unwrap_err().to_string();
            assert!(
                error.contains("the password is wrong") && error.contains(kind),
                "{error}"
            );
        }
    }
}

/// Makes an authority and certificates of X.509 version 1, as in Kafka's documentation.
fn version_1_certificates(folder: &Folder) {
    folder.run(
        "openssl req -new -x509 -newkey rsa:2048 -nodes -keyout ca.key -out ca.pem -days 9 -subj /O=Dohle/CN=root",
    );
    folder.run("openssl req -new -newkey rsa:2048 -passout pass:secret -keyout own.key -out own.csr -subj /O=Dohle/CN=broker.example.com");
    folder.run("openssl x509 -req -in own.csr -CA ca.pem -CAkey ca.key -CAcreateserial -out own.pem -days 9");
}

#[tokio::test(start_paused = true)]
async fn certificates_of_version_1_work() {
    let Some(folder) = Folder::with("openssl") else {
        return;
    };

    version_1_certificates(&folder);

    let text = |name: &str| std::fs::read_to_string(folder.path().join(name)).unwrap();
    std::fs::write(
        folder.path().join("all.pem"),
        text("own.pem") + &text("own.key"),
    )
    .unwrap();
    folder
        .run("openssl pkcs12 -export -in own.pem -inkey own.key -passin pass:secret -passout pass:secret -out own.p12");
    folder.run("openssl pkcs12 -export -nokeys -in ca.pem -passout pass:secret -out trust.p12");

    for (keys, trust) in [("all.pem", "ca.pem"), ("own.p12", "trust.p12")] {
        for version in ["TLSv1.2", "TLSv1.3"] {
            let options = TlsOptions {
                keys: folder.store(keys, "secret"),
                trust: folder.store(trust, "secret"),
                client_auth: ClientAuth::Required,
                protocols: vec![version.to_owned()],
                ..TlsOptions::default()
            };

            let name = Meeting::of(&options, &options).await.client_name();
            assert_eq!(name.as_deref(), Some("CN=broker.example.com,O=Dohle"));
        }
    }

    let wrong = TlsOptions {
        keys: folder.store("all.pem", "wrong"),
        ..TlsOptions::default()
    };
    let error = ServerTls::new(&wrong).unwrap_err().to_string();
    assert!(error.contains("password may be wrong"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn signatures_of_companies_are_verified_or_named() {
    let Some(folder) = Folder::with("openssl") else {
        return;
    };

    let text = |name: &str| std::fs::read_to_string(folder.path().join(name)).unwrap();
    let curve = |name: &str| format!("ec -pkeyopt ec_paramgen_curve:{name}");
    let new_key = |kind: &str, name: &str| {
        format!("openssl req -newkey {kind} -nodes -keyout {name}.key -subj /CN={name}")
    };
    folder.run(&format!(
        "{} -x509 -out root.pem",
        new_key(&curve("P-256"), "root")
    ));

    folder.run(&format!(
        "{} -new -out own.csr",
        new_key(&curve("P-256"), "own")
    ));

    let (_, server) = Authority::new("other").options();
    let pss = "-sigopt rsa_padding_mode:pss";
    for (kind, signature, refusal) in [
        (curve("P-256"), "-sha512".to_owned(), None),
        (curve("P-384"), "-sha512".to_owned(), None),
        (
            "rsa:2048".to_owned(),
            format!("-sha384 {pss} -sigopt rsa_pss_saltlen:max"),
            None,
        ),
        (
            "rsa-pss -pkeyopt rsa_keygen_bits:2048".to_owned(),
            "-sha256".to_owned(),
            None,
        ),
        (
            curve("P-521"),
            "-sha512".to_owned(),
            Some("with an EC key on the curve secp521r1 is not supported"),
        ),
        (
            "rsa:1024".to_owned(),
            pss.to_owned(),
            Some("with an RSA key with 1024 bits is not supported"),
        ),
        (curve("P-256"), "-sha1".to_owned(), Some("is not supported")),
    ] {
        // The client's certificate is of version 1, below an intermediate CA.
        folder.run(&format!(
            "{} -x509 -CA root.pem -CAkey root.key -out ca.pem",
            new_key(&kind, "ca")
        ));
        folder.run(&format!(
            "openssl x509 -req -in own.csr -CA ca.pem -CAkey ca.key {signature} -out own.pem"
        ));

        let keys = Some(Store::Pem {
            certificates: text("own.pem") + &text("ca.pem"),
            key: Some(text("own.key")),
        });
        let Some(Store::Pem { certificates, .. }) = &server.keys else {
            unreachable!("the store is text")
        };

        let client = TlsOptions {
            keys,
            trust: trust(certificates),
            ..TlsOptions::default()
        };

        let server = TlsOptions {
            trust: trust(&text("root.pem")),
            client_auth: ClientAuth::Required,
            ..server.clone()
        };
        let meeting = Meeting::of(&client, &server).await;

        if let Some(refusal) = refusal {
            meeting.refused_by_server(refusal);
            continue;
        }

        assert_eq!(
            meeting.client_name().as_deref(),
            Some("CN=own"),
            "{kind} {signature}"
        );

        let [own, issuer] = ["own.pem", "ca.pem"]
            .map(|name| crate::pem::certificates(&text(name)).unwrap().remove(0));
        let mut forged = own.to_vec();
        let name = forged
            .windows(5)
            .position(|bytes| bytes == b"\x0c\x03own")
            .unwrap();
        forged[name + 2] = b'a';

        let forged = forged.into();
        let algorithms = provider(&[]).unwrap().signature_verification_algorithms;
        let verified = signatures::verify(
            &parse(&forged).unwrap(),
            &parse(&issuer).unwrap(),
            &algorithms,
        );
        assert_eq!(verified, Err(SignatureError::Invalid), "{kind} {signature}");
    }
}

#[test]
fn keys_are_decrypted_with_the_schemes_that_java_reads() {
    let Some(folder) = Folder::with("openssl") else {
        return;
    };

    version_1_certificates(&folder);

    let text = |name: &str| std::fs::read_to_string(folder.path().join(name)).unwrap();
    for scheme in [
        "-v1 PBE-SHA1-3DES",
        "-v2 aes128 -v2prf hmacWithSHA1",
        "-v2 aes256",
    ] {
        folder.run(&format!(
            "openssl pkcs8 -topk8 -in own.key -passin pass:secret {scheme} -passout pass:new -out new.key"
        ));

        let open = |password: &str| {
            let keys = Some(Store::Pem {
                certificates: text("own.pem"),
                key: Some(text("new.key")),
            });

            ServerTls::new(&TlsOptions {
                keys,
                key_password: Some(password.to_owned()),
                ..TlsOptions::default()
            })
        };

        open("new").expect(scheme);

        let error = open("wrong").unwrap_err().to_string();
        assert!(error.contains("password may be wrong"), "{scheme}: {error}");
    }
}

#[test]
fn kind_of_an_unsupported_key_is_named() {
    let Some(folder) = Folder::with("openssl") else {
        return;
    };

    let text = |name: &str| std::fs::read_to_string(folder.path().join(name)).unwrap();
    folder.run("openssl dsaparam -out dsa.pem 1024");

    for (kind, words) in [
        ("rsa:1024", "an RSA key with 1024 bits"),
        (
            "ec -pkeyopt ec_paramgen_curve:P-521",
            "an EC key on the curve secp521r1",
        ),
        ("dsa:dsa.pem", "a DSA key"),
    ] {
        folder.run(&format!(
            "openssl req -new -x509 -newkey {kind} -nodes -keyout own.key -out own.pem -subj /CN=a"
        ));

        let keys = Some(Store::Pem {
            certificates: text("own.pem"),
            key: Some(text("own.key")),
        });
        let error = ServerTls::new(&TlsOptions {
            keys,
            ..TlsOptions::default()
        })
        .unwrap_err()
        .to_string();

        assert!(error.contains(words), "{error}");
    }
}

#[tokio::test]
async fn openssl_sees_an_orderly_end() {
    let Some(folder) = Folder::with("openssl") else {
        return;
    };

    version_1_certificates(&folder);
    folder.run("openssl pkcs8 -in own.key -passin pass:secret -nocrypt -topk8 -out open.key");

    let path = |name: &str| -> PathBuf { folder.path().join(name) };
    let text = |name: &str| std::fs::read_to_string(path(name)).unwrap();

    let keys = Some(Store::Pem {
        certificates: text("own.pem"),
        key: Some(text("open.key")),
    });
    let tls = ServerTls::new(&TlsOptions {
        keys,
        ..TlsOptions::default()
    })
    .unwrap();

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    for version in ["-tls1_2", "-tls1_3"] {
        let mut client = tokio::process::Command::new("openssl")
            .args([
                "s_client",
                "-quiet",
                "-verify_return_error",
                version,
                "-CAfile",
            ])
            .arg(path("ca.pem"))
            .args(["-connect", &listener.local_addr().unwrap().to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();

        let (stream, peer) = listener.accept().await.unwrap();
        let mut server = tls.accept(Box::new(TcpByteStream::new(stream, peer).unwrap()));
        established(&mut server).await.unwrap();

        let mut input = client.stdin.take().unwrap();
        tokio::io::AsyncWriteExt::write_all(&mut input, b"question\n")
            .await
            .unwrap();
        assert_eq!(read_exactly(&mut server, 9).await.unwrap(), b"question\n");

        write_all(&mut server, b"answer").await.unwrap();
        drop(server);

        let mut answer = Vec::new();
        client
            .stdout
            .take()
            .unwrap()
            .read_to_end(&mut answer)
            .await
            .unwrap();

        assert_eq!(answer, b"answer");

        let output = client.wait_with_output().await.unwrap();
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(
            output.status.success() && !errors.contains("unexpected eof"),
            "{errors}"
        );
    }
}

#[tokio::test]
async fn java_clients_prove_their_name_each_time() {
    let Some(folder) = Folder::with("java") else {
        return;
    };

    folder.run(&format!(
        "keytool {FAST} -genkeypair -alias any -keyalg RSA -dname CN=client,O=Dohle -ext san=dns:localhost -keystore all.p12 -storepass \
         secret1"
    ));

    let store = folder.store("all.p12", "secret1");
    let options = TlsOptions {
        keys: store.clone(),
        trust: store,
        client_auth: ClientAuth::Required,
        ..TlsOptions::default()
    };

    let tls = ServerTls::new(&options).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();

    // Clones share the compiled test, so the one in which it was compiled may be gone.
    let source = folder.path().join("Peer.java");
    std::fs::write(&source, include_str!("Peer.java")).unwrap();

    let mut client = tokio::process::Command::new("java")
        .arg(FAST.trim_start_matches("-J"))
        .arg(source)
        .arg(folder.path().join("all.p12"))
        .args([
            "secret1",
            &listener.local_addr().unwrap().port().to_string(),
        ])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();

    // The second connection of each version resumes the session of the first.
    for _ in 0..4 {
        let (stream, peer) = tokio::select! {
            accepted = listener.accept() => accepted.unwrap(),
            _ = client.wait() => panic!("the client has ended: {:?}", client.wait_with_output().await),
        };
        let mut server = tls.accept(Box::new(TcpByteStream::new(stream, peer).unwrap()));
        established(&mut server).await.unwrap();
        assert_eq!(server.peer_certificate_name(), Some("CN=client,O=Dohle"));
        assert_eq!(
            read_exactly(&mut server, 100_000).await.unwrap(),
            vec![7; 100_000]
        );

        write_all(&mut server, &[8; 100_000]).await.unwrap();
    }

    let output = client.wait_with_output().await.unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(
        text.trim(),
        "TLSv1.3 new\nTLSv1.3 resumed\nTLSv1.2 new\nTLSv1.2 resumed",
        "{output:?}"
    );
}
