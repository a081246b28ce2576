//! Which peers accept each other.

use rcgen::{BasicConstraints, ExtendedKeyUsagePurpose, IsCa, date_time_ymd};

use super::certificates::{Authority, params, self_signed, trust};
use super::{Meeting, read, write_all};
use crate::{ClientAuth, ClientTls, NameChanges, ServerTls, TlsOptions};

#[tokio::test(start_paused = true)]
async fn both_protocol_versions_work() {
    let (client, server) = Authority::new("root").options();
    for version in ["TLSv1.2", "TLSv1.3"] {
        let client = TlsOptions {
            protocols: vec![version.to_owned()],
            ..client.clone()
        };
        let meeting = Meeting::of(&client, &server).await;
        assert_eq!(meeting.client_name(), None);

        let server_name = meeting
            .client
            .unwrap()
            .peer_certificate_name()
            .map(str::to_owned);
        assert_eq!(server_name.as_deref(), Some("CN=broker,O=Dohle"));

        let other = ["TLSv1.2", "TLSv1.3"]
            .into_iter()
            .find(|other| *other != version)
            .unwrap();
        let server = TlsOptions {
            protocols: vec![other.to_owned()],
            ..server.clone()
        };
        assert!(
            Meeting::of(&client, &server).await.server.is_err(),
            "a server with only {other}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_chosen_cipher_suite_is_used() {
    let (client, server) = Authority::new("root").options();
    let with = |options: &TlsOptions, suite: &str| TlsOptions {
        cipher_suites: vec![suite.to_owned()],
        ..options.clone()
    };
    let server = with(&server, "ECDHE-ECDSA-AES128-GCM-SHA256");
    let agreeing = Meeting::of(
        &with(&client, "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"),
        &server,
    )
    .await;
    assert!(agreeing.client.is_ok() && agreeing.server.is_ok());
    assert!(
        Meeting::of(&with(&client, "TLS_AES_128_GCM_SHA256"), &server)
            .await
            .server
            .is_err()
    );
}

#[tokio::test(start_paused = true)]
async fn a_client_proves_its_name() {
    let root = Authority::new("root");
    let (client, server) = root.options();
    let with_keys = TlsOptions {
        keys: root.keys(&params("client", &[])),
        ..client.clone()
    };
    for version in ["TLSv1.2", "TLSv1.3"] {
        let protocols = vec![version.to_owned()];
        for client_auth in [ClientAuth::Requested, ClientAuth::Required] {
            let server = TlsOptions {
                client_auth,
                protocols: protocols.clone(),
                ..server.clone()
            };
            assert_eq!(
                Meeting::of(&with_keys, &server)
                    .await
                    .client_name()
                    .as_deref(),
                Some("CN=client,O=Dohle")
            );
        }

        let not_asking = TlsOptions {
            protocols: protocols.clone(),
            ..server.clone()
        };
        assert_eq!(
            Meeting::of(&with_keys, &not_asking).await.client_name(),
            None
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_requested_certificate_may_be_missing_but_not_bad() {
    let (client, server) = Authority::new("root").options();
    let foreign = TlsOptions {
        keys: Authority::new("root").keys(&params("client", &[])),
        ..client.clone()
    };

    let requesting = TlsOptions {
        client_auth: ClientAuth::Requested,
        ..server.clone()
    };
    assert_eq!(Meeting::of(&client, &requesting).await.client_name(), None);

    Meeting::of(&foreign, &requesting)
        .await
        .refused_by_server("invalid peer certificate");

    let requiring = TlsOptions {
        client_auth: ClientAuth::Required,
        ..server
    };
    Meeting::of(&client, &requiring)
        .await
        .refused_by_server("peer sent no certificates");

    Meeting::of(&foreign, &requiring)
        .await
        .refused_by_server("invalid peer certificate");

    let trusting_none = TlsOptions {
        trust: None,
        ..requesting
    };
    Meeting::of(&foreign, &trusting_none)
        .await
        .refused_by_server("no certificate of the trust store has signed it");
}

#[tokio::test(start_paused = true)]
async fn expired_and_foreign_certificates_are_refused() {
    let root = Authority::new("root");
    let (client, server) = root.options();
    let mut expired = params("broker", &["broker.example.com"]);
    expired.not_after = date_time_ymd(2020, 1, 1);

    let expired = TlsOptions {
        keys: root.keys(&expired),
        ..server.clone()
    };
    Meeting::of(&client, &expired)
        .await
        .refused_by_client("expired");

    let mut early = params("broker", &["broker.example.com"]);
    early.not_before = date_time_ymd(2999, 1, 1);

    let early = TlsOptions {
        keys: root.keys(&early),
        ..server.clone()
    };
    Meeting::of(&client, &early)
        .await
        .refused_by_client("not valid yet");

    let (_, foreign) = Authority::new("other").options();
    Meeting::of(&client, &foreign)
        .await
        .refused_by_client("no certificate of the trust store has signed it");
    Meeting::of(&TlsOptions::default(), &server)
        .await
        .refused_by_client("no certificate of the trust store has signed it");
}

#[tokio::test(start_paused = true)]
async fn the_server_has_the_name_that_the_client_looked_for() {
    let root = Authority::new("root");
    let (client, server) = root.options();
    let careless = ClientTls::new(&TlsOptions {
        checks_host_name: false,
        ..client.clone()
    })
    .unwrap();
    let client = ClientTls::new(&client).unwrap();

    let named = |name: &str, hosts: &[&str]| {
        ServerTls::new(&TlsOptions {
            keys: root.keys(&params(name, hosts)),
            ..server.clone()
        })
        .unwrap()
    };

    for (server, host, is_right) in [
        (
            named("x", &["broker.example.com"]),
            "broker.example.com",
            true,
        ),
        (named("x", &["*.example.com"]), "broker.example.com", true),
        (
            named("x", &["broker.example.com"]),
            "other.example.com",
            false,
        ),
        (named("x", &["kafka_1"]), "kafka_1", true),
        (named("x", &["127.0.0.1", "::1"]), "127.0.0.1", true),
        (named("x", &["127.0.0.1", "::1"]), "[::1]", true),
        (named("x", &["127.0.0.1"]), "127.0.0.2", false),
        // The common name counts only for hosts, and only without another name for one.
        (named("localhost", &[]), "localhost", true),
        (named("localhost", &["127.0.0.1"]), "localhost", true),
        (named("localhost", &["broker"]), "localhost", false),
        (named("127.0.0.1", &[]), "127.0.0.1", false),
    ] {
        let meeting = Meeting::with(&client, &server, host).await;
        assert_eq!(
            meeting.client.is_ok(),
            is_right,
            "{host}: {:?}",
            meeting.client.err()
        );
        assert!(Meeting::with(&careless, &server, host).await.client.is_ok());
    }

    let wrong = Meeting::with(&client, &named("x", &["a.b", "c.d"]), "localhost")
        .await
        .client
        .err()
        .unwrap();
    assert!(
        wrong.contains("localhost") && wrong.contains("a.b") && wrong.contains("c.d"),
        "{wrong}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_certificate_in_the_trust_store_is_accepted_but_vouches_for_no_other() {
    for is_ca in [
        IsCa::NoCa,
        IsCa::ExplicitNoCa,
        IsCa::Ca(BasicConstraints::Unconstrained),
    ] {
        let mut own = params("broker", &["broker.example.com"]);
        own.is_ca = is_ca;

        let (keys, certificate) = self_signed(&own);
        let client = TlsOptions {
            trust: trust(&certificate),
            ..TlsOptions::default()
        };
        let meeting = Meeting::of(
            &client,
            &TlsOptions {
                keys,
                ..TlsOptions::default()
            },
        )
        .await;

        assert!(meeting.client.is_ok(), "{:?}", meeting.client.err());
    }

    let host_key = rcgen::KeyPair::generate().unwrap();
    let host = rcgen::CertifiedIssuer::self_signed(params("host", &["host"]), host_key).unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    let forged = params("broker", &["broker.example.com"])
        .signed_by(&key, &host)
        .unwrap();
    let keys = Some(crate::Store::Pem {
        certificates: forged.pem(),
        key: Some(key.serialize_pem()),
    });

    let client = TlsOptions {
        trust: trust(&host.pem()),
        ..TlsOptions::default()
    };
    Meeting::of(
        &client,
        &TlsOptions {
            keys,
            ..TlsOptions::default()
        },
    )
    .await
    .refused_by_client("has signed it");
}

#[tokio::test(start_paused = true)]
async fn intermediate_authorities_are_sent_in_any_order() {
    let root = Authority::new("root");
    let first = root.intermediate("first");
    let client = root.options().0;
    let second = first.intermediate("second");
    let Some(crate::Store::Pem { certificates, key }) =
        second.keys(&params("broker", &["broker.example.com"]))
    else {
        unreachable!("the store is text")
    };

    for certificates in [
        [certificates.clone(), second.pem(), first.pem()].concat(),
        [first.pem(), second.pem(), certificates.clone(), root.pem()].concat(),
    ] {
        let keys = Some(crate::Store::Pem {
            certificates,
            key: key.clone(),
        });
        let meeting = Meeting::of(
            &client,
            &TlsOptions {
                keys,
                ..TlsOptions::default()
            },
        )
        .await;

        assert!(meeting.client.is_ok(), "{:?}", meeting.client.err());
    }

    let keys = Some(crate::Store::Pem { certificates, key });
    Meeting::of(
        &client,
        &TlsOptions {
            keys,
            ..TlsOptions::default()
        },
    )
    .await
    .refused_by_client("has signed it");
}

#[tokio::test(start_paused = true)]
async fn certificates_serve_only_their_purpose() {
    let root = Authority::new("root");
    let (client, server) = root.options();
    let server = TlsOptions {
        client_auth: ClientAuth::Required,
        ..server
    };
    for (purpose, is_right) in [
        (ExtendedKeyUsagePurpose::ClientAuth, true),
        (ExtendedKeyUsagePurpose::Any, true),
        (ExtendedKeyUsagePurpose::ServerAuth, false),
    ] {
        let mut params = params("client", &[]);
        params.extended_key_usages = vec![purpose];

        let client = TlsOptions {
            keys: root.keys(&params),
            ..client.clone()
        };
        let meeting = Meeting::of(&client, &server).await;
        assert_eq!(
            meeting.server.is_ok(),
            is_right,
            "{:?}",
            meeting.server.err()
        );
    }
}

#[tokio::test(start_paused = true)]
async fn new_keys_serve_new_connections_only() {
    let old = Authority::new("old");
    let new = Authority::new("new");
    let (old_client, old_server) = old.options();
    let (new_client, new_server) = new.options();
    let server = ServerTls::new(&old_server).unwrap();
    let client = ClientTls::new(&old_client).unwrap();
    let before = Meeting::with(&client, &server, "broker.example.com").await;
    let mut client_end = before.client.unwrap();
    let mut server_end = before.server.unwrap();

    let missing = crate::Store::File {
        path: "/does/not/exist".into(),
        password: None,
    };
    let error = server
        .reload(&TlsOptions {
            keys: Some(missing),
            ..old_server.clone()
        })
        .unwrap_err()
        .to_string();

    assert!(error.contains("/does/not/exist"), "{error}");
    assert!(
        Meeting::with(&client, &server, "broker.example.com")
            .await
            .client
            .is_ok(),
        "an error changes nothing"
    );

    server.clone().reload(&new_server).unwrap();
    assert!(
        Meeting::with(&client, &server, "broker.example.com")
            .await
            .client
            .is_err()
    );

    client.reload(&new_client).unwrap();
    assert!(
        Meeting::with(&client, &server, "broker.example.com")
            .await
            .client
            .is_ok()
    );

    write_all(&mut client_end, b"still open").await.unwrap();
    assert_eq!(read(&mut server_end, 100).await.unwrap(), b"still open");
}

#[test]
fn names_change_only_if_allowed() {
    let root = Authority::new("root");
    let (_, server) = root.options();
    let named = |name: &str, hosts: &[&str]| TlsOptions {
        keys: root.keys(&params(name, hosts)),
        ..server.clone()
    };
    let tls = ServerTls::new(&named("broker", &["a", "b"])).unwrap();
    let none = NameChanges::default();
    tls.reload_within(&named("Broker", &["b", "a", "c"]), none)
        .unwrap();

    let error = tls
        .reload_within(&named("other", &["a", "b", "c"]), none)
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("CN=other,O=Dohle instead of CN=Broker,O=Dohle"),
        "{error}"
    );

    let error = tls
        .reload_within(&named("broker", &["a", "b"]), none)
        .unwrap_err()
        .to_string();
    assert!(error.contains("(c) is missing"), "{error}");

    tls.reload_within(
        &named("other", &["a", "b", "c"]),
        NameChanges {
            distinguished: true,
            ..none
        },
    )
    .unwrap();

    tls.reload_within(
        &named("other", &["a"]),
        NameChanges {
            alternative: true,
            ..none
        },
    )
    .unwrap();

    tls.reload(&named("broker", &["b"])).unwrap();
}

#[test]
fn settings_that_cannot_work_are_explained() {
    let root = Authority::new("root");
    let (client, server) = root.options();
    let error = |options: &TlsOptions| ServerTls::new(options).unwrap_err().to_string();
    assert!(error(&client).contains("needs a key store"));

    let requiring = TlsOptions {
        client_auth: ClientAuth::Required,
        trust: None,
        ..server.clone()
    };
    assert!(error(&requiring).contains("set ssl.truststore.location"));

    let Some(crate::Store::Pem { key, .. }) = &server.keys else {
        unreachable!("the store is text")
    };

    let keys = Some(crate::Store::Pem {
        certificates: root.pem(),
        key: key.clone(),
    });
    assert!(
        error(&TlsOptions {
            keys,
            ..server.clone()
        })
        .contains("no certificate belongs to the private key")
    );

    let keys = Some(crate::Store::Pem {
        certificates: root.pem(),
        key: None,
    });
    assert!(
        error(&TlsOptions {
            keys,
            ..server.clone()
        })
        .contains("no private key")
    );
    assert!(
        error(&TlsOptions {
            protocols: vec!["TLSv1.1".to_owned()],
            ..server.clone()
        })
        .contains("TLSv1.1")
    );

    let client = ClientTls::new(&client).unwrap();
    assert!(
        format!("{server:?}{client:?}").len() < 2000
            && !format!("{server:?}").contains("PRIVATE KEY")
    );
}
