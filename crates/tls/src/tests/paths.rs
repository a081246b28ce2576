//! Certification paths as the CAs of companies make them.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DistinguishedName,
    DnType, DnValue, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, NameConstraints, SanType, date_time_ymd,
};
use rustls::pki_types::{ServerName, UnixTime};

use super::certificates::{params, trust};
use crate::path::Purpose;
use crate::stream::reason;
use crate::trust::TrustStore;

/// In 2030.
const NOW: UnixTime = UnixTime::since_unix_epoch(Duration::from_secs(1_900_000_000));
const VALID: &str = "valid";

type Signer = CertifiedIssuer<'static, KeyPair>;

fn with(
    mut params: CertificateParams,
    change: impl FnOnce(&mut CertificateParams),
) -> CertificateParams {
    change(&mut params);
    params
}

fn authority(name: &str) -> CertificateParams {
    with(params(name, &[]), |it| {
        it.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)
    })
}

fn root() -> CertificateParams {
    authority("Root CA")
}

fn issuing() -> CertificateParams {
    authority("Issuing CA")
}

fn alice() -> CertificateParams {
    params("Alice Doe", &[])
}

/// Adds a critical extension with the id 2.5.29.`number`, and a value in hexadecimal digits.
fn critical(params: CertificateParams, number: u64, value: &str) -> CertificateParams {
    let mut extension =
        CustomExtension::from_oid_content(&[2, 5, 29, number], hex::decode(value).unwrap());
    extension.set_criticality(true);
    with(params, |it| it.custom_extensions.push(extension))
}

fn signed(params: CertificateParams, issuer: Option<&Issuer<'_, KeyPair>>) -> Signer {
    let key = KeyPair::generate().unwrap();
    match issuer {
        Some(issuer) => Signer::signed_by(params, key, issuer).unwrap(),
        None => Signer::self_signed(params, key).unwrap(),
    }
}

/// [`VALID`], or why a peer is refused that sends these certificates, its own first.
fn verdict_on(trusted: &[&Signer], sent: &[&Signer], purpose: Purpose) -> String {
    verdict_for_host(
        trusted,
        sent,
        purpose,
        matches!(purpose, Purpose::Server).then_some("broker.example.com"),
    )
}

fn verdict_for_host(
    trusted: &[&Signer],
    sent: &[&Signer],
    purpose: Purpose,
    host: Option<&str>,
) -> String {
    let host = host.map(|host| ServerName::try_from(host).unwrap());
    let store = trust(&trusted.iter().map(|it| it.pem()).collect::<String>());
    let trust = TrustStore::load(
        store.as_ref(),
        &crate::cipher_suites::provider(&[]).unwrap(),
    )
    .unwrap();

    let sent: Vec<_> = sent.iter().map(|it| it.der().clone()).collect();
    trust
        .check(&sent[0], &sent[1..], NOW, purpose, host.as_ref())
        .map_or_else(|error| reason(&error), |()| VALID.to_owned())
}

/// Lets each certificate sign the next, and trusts the first.
#[track_caller]
fn expect_for(purpose: Purpose, path: &[CertificateParams], expected: &str) {
    let mut chain: Vec<Signer> = Vec::new();
    for params in path {
        chain.push(signed(params.clone(), chain.last().map(|issuer| &**issuer)));
    }

    let verdict = verdict_on(
        &[&chain[0]],
        &chain[1..].iter().rev().collect::<Vec<_>>(),
        purpose,
    );
    assert!(
        if expected == VALID {
            verdict == VALID
        } else {
            verdict.contains(expected)
        },
        "{verdict}"
    );
}

#[track_caller]
fn expect(path: &[CertificateParams], expected: &str) {
    expect_for(Purpose::Client, path, expected);
}

#[test]
fn keys_serve_only_their_usage() {
    let only = |params, usage| with(params, |it| it.key_usages = vec![usage]);
    for purpose in [Purpose::Client, Purpose::Server] {
        expect_for(
            purpose,
            &[root(), only(alice(), KeyUsagePurpose::DigitalSignature)],
            VALID,
        );

        expect_for(
            purpose,
            &[root(), only(alice(), KeyUsagePurpose::KeyEncipherment)],
            "lacks digitalSignature",
        );
    }

    expect(
        &[root(), only(issuing(), KeyUsagePurpose::KeyCertSign)],
        "lacks digitalSignature",
    );

    expect(
        &[
            root(),
            only(issuing(), KeyUsagePurpose::KeyCertSign),
            alice(),
        ],
        VALID,
    );

    expect(
        &[root(), only(issuing(), KeyUsagePurpose::CrlSign), alice()],
        "lacks keyCertSign",
    );
    expect(
        &[only(root(), KeyUsagePurpose::CrlSign), alice()],
        "no certificate of the trust store",
    );

    let for_mail = with(issuing(), |it| {
        it.extended_key_usages = vec![ExtendedKeyUsagePurpose::EmailProtection]
    });
    expect(&[root(), for_mail, alice()], "lacks clientAuth");

    let netscape_server =
        CustomExtension::from_oid_content(&[2, 16, 840, 1, 113_730, 1, 1], vec![3, 2, 6, 0x40]);
    let path = [
        root(),
        with(alice(), |it| it.custom_extensions.push(netscape_server)),
    ];
    expect_for(Purpose::Server, &path, VALID);
    expect_for(Purpose::Client, &path, "Netscape");
}

#[test]
fn only_a_valid_ca_issues_certificates_and_only_as_deep_as_it_may() {
    for is_ca in [IsCa::NoCa, IsCa::ExplicitNoCa] {
        expect(
            &[root(), with(issuing(), |it| it.is_ca = is_ca), alice()],
            "not that of a CA",
        );
    }

    expect(
        &[
            root(),
            with(issuing(), |it| it.not_after = date_time_ymd(2020, 1, 1)),
            alice(),
        ],
        "has expired",
    );

    let limited = |length| {
        with(authority("Policy CA"), |it| {
            it.is_ca = IsCa::Ca(BasicConstraints::Constrained(length))
        })
    };
    expect(&[root(), limited(0), alice()], VALID);
    expect(&[root(), limited(0), authority("A CA as a client")], VALID);

    expect(
        &[root(), limited(0), issuing(), alice()],
        "path length of 0",
    );
    expect(&[root(), limited(1), issuing(), alice()], VALID);

    // A new key of the same CA does not count.
    expect(
        &[root(), limited(0), authority("Policy CA"), alice()],
        VALID,
    );
}

#[test]
fn no_restriction_is_ignored() {
    expect(
        &[root(), critical(alice(), 99, "0500")],
        "critical extension 2.5.29.99",
    );
    expect(
        &[root(), critical(issuing(), 99, "0500"), alice()],
        "critical extension 2.5.29.99",
    );

    expect(
        &[root(), critical(authority("A CA as a client"), 99, "0500")],
        "critical extension 2.5.29.99",
    );
    expect(&[root(), critical(issuing(), 19, "3000"), alice()], "twice");

    for number in [15, 17, 30, 32, 33, 36, 37, 54] {
        expect(
            &[root(), critical(issuing(), number, "0500"), alice()],
            "malformed",
        );
    }

    // Permits the hosts of `a` at a distance of at least one label.
    expect(
        &[
            root(),
            critical(issuing(), 30, "300aa0083006820161800101"),
            alice(),
        ],
        "minimum",
    );

    expect(
        &[
            root(),
            with(alice(), |it| {
                it.distinguished_name = DistinguishedName::new()
            }),
        ],
        "neither a subject",
    );
}

#[test]
fn a_required_policy_must_hold_along_the_path() {
    // The policies are 1.2.1 and 1.2.2.
    let first = "3006300406022a01";
    let second = "3006300406022a02";
    let any = "300830060604551d2000";
    let has = |params, policies| critical(params, 32, policies);
    let requires = |params| critical(params, 36, "3003800100");
    let maps = |params| critical(params, 33, "300a300806022a0106022a02");
    let refused = "no certificate policy";

    expect(
        &[root(), has(issuing(), first), has(alice(), second)],
        VALID,
    );
    expect(
        &[root(), requires(has(issuing(), first)), has(alice(), first)],
        VALID,
    );

    expect(
        &[root(), requires(has(issuing(), first)), has(alice(), any)],
        VALID,
    );
    expect(
        &[root(), requires(has(issuing(), any)), has(alice(), second)],
        VALID,
    );

    expect(
        &[
            root(),
            requires(has(issuing(), first)),
            has(alice(), second),
        ],
        refused,
    );

    expect(&[root(), requires(has(issuing(), first)), alice()], refused);
    expect(&[root(), requires(issuing()), has(alice(), first)], refused);
    expect(&[root(), requires(alice())], refused);

    let requires_after_two = || critical(authority("Policy CA"), 36, "3003800102");
    expect(&[root(), requires_after_two(), alice()], VALID);
    expect(&[root(), requires_after_two(), issuing(), alice()], refused);

    let inhibits_any = || critical(requires(has(issuing(), any)), 54, "020100");
    expect(&[root(), inhibits_any(), has(alice(), first)], VALID);
    expect(&[root(), inhibits_any(), has(alice(), any)], refused);

    expect(
        &[
            root(),
            maps(requires(has(issuing(), first))),
            has(alice(), second),
        ],
        VALID,
    );

    expect(
        &[
            root(),
            maps(requires(has(issuing(), first))),
            has(alice(), first),
        ],
        refused,
    );

    let inhibits_mapping = critical(has(authority("Policy CA"), first), 36, "3006800100810100");
    expect(
        &[
            root(),
            inhibits_mapping,
            maps(has(issuing(), first)),
            has(alice(), second),
        ],
        refused,
    );

    expect(
        &[
            root(),
            critical(issuing(), 33, "300c300a0604551d200006022a02"),
            alice(),
        ],
        "maps anyPolicy",
    );

    expect(
        &[
            root(),
            has(
                alice(),
                "3017301506022a01300f300d06082b06010505070201160178",
            ),
        ],
        "qualifiers",
    );
}

fn permits(params: CertificateParams, subtree: GeneralSubtree) -> CertificateParams {
    let constraints = NameConstraints {
        permitted_subtrees: vec![subtree],
        excluded_subtrees: Vec::new(),
    };
    with(params, |it| it.name_constraints = Some(constraints))
}

fn excludes(params: CertificateParams, subtree: GeneralSubtree) -> CertificateParams {
    let constraints = NameConstraints {
        permitted_subtrees: Vec::new(),
        excluded_subtrees: vec![subtree],
    };
    with(params, |it| it.name_constraints = Some(constraints))
}

#[test]
fn subjects_stay_within_the_constraints_of_every_issuer() {
    // The subtree of O=DOHLE, as a PrintableString.
    let subtree = "3014a4123010310e300c060355040a1305444f484c45";
    let within = |params| critical(params, 30, &format!("3018a016{subtree}"));
    let outside = || critical(issuing(), 30, &format!("3018a116{subtree}"));
    let of = |company: &str| {
        with(alice(), |it| {
            it.distinguished_name
                .push(DnType::OrganizationName, company)
        })
    };

    expect(&[root(), within(issuing()), alice()], VALID);
    expect(&[root(), within(issuing()), of("Other")], "do not permit");

    expect(
        &[
            root(),
            within(authority("Policy CA")),
            issuing(),
            of("Other"),
        ],
        "do not permit",
    );

    expect(&[within(root()), issuing(), alice()], VALID);
    expect(&[within(root()), issuing(), of("Other")], "do not permit");
    expect(&[root(), outside(), of("Other")], VALID);
    expect(&[root(), outside(), alice()], "do not permit");
    expect(&[root(), outside(), of("\u{ff24}ohle")], "do not permit");
}

#[test]
fn hosts_and_addresses_stay_within_the_constraints() {
    let domain = |name: &str| GeneralSubtree::DnsName(name.to_owned());
    let network = || GeneralSubtree::IpAddress("10.0.0.0/8".parse().unwrap());
    let mail = |name: &str| GeneralSubtree::Rfc822Name(name.to_owned());

    let host = |name: &str| params("A broker", &[name]);
    let named = |name: SanType| with(alice(), |it| it.subject_alt_names.push(name));
    let address = |address: &str| named(SanType::Rfc822Name(address.try_into().unwrap()));
    for (subtree, certificate, is_within) in [
        (domain("example.com"), host("Broker.Example.com"), true),
        (domain("example.com"), host("example.com"), true),
        (domain("example.com."), host("broker.example.com"), true),
        (domain("example.com"), host("*.example.com"), true),
        (domain("example.com"), host("badexample.com"), false),
        (domain(".example.com"), host("example.com"), false),
        (
            domain("example.com"),
            params("broker.example.com", &[]),
            true,
        ),
        (
            domain("example.com"),
            params("broker.example.org", &[]),
            false,
        ),
        (network(), host("10.1.2.3"), true),
        (network(), host("11.1.2.3"), false),
        (network(), host("::1"), false),
        (network(), params("11.1.2.3", &[]), false),
        (mail("example.com"), address("alice@example.com"), true),
        (
            mail("example.com"),
            address("alice@mail.example.com"),
            false,
        ),
        (
            mail(".example.com"),
            address("alice@mail.example.com"),
            true,
        ),
        (mail("bob@example.com"), address("alice@example.com"), false),
    ] {
        let (inside, outside) = if is_within {
            (VALID, "do not permit")
        } else {
            ("do not permit", VALID)
        };
        expect(
            &[
                root(),
                permits(issuing(), subtree.clone()),
                certificate.clone(),
            ],
            inside,
        );

        expect(
            &[root(), excludes(issuing(), subtree), certificate],
            outside,
        );
    }

    expect(
        &[
            root(),
            excludes(issuing(), domain("secret.example.com")),
            host("*.example.com"),
        ],
        "do not permit",
    );

    expect(
        &[root(), permits(issuing(), domain(".")), host("example.com")],
        "do not permit",
    );

    expect(
        &[
            root(),
            excludes(issuing(), domain(".")),
            host("example.com"),
        ],
        "do not permit",
    );

    expect(
        &[
            root(),
            permits(issuing(), domain("example.com")),
            host("10.1.2.3"),
        ],
        VALID,
    );

    // Permits URIs of the host `a`.
    let uris = || critical(issuing(), 30, "3007a0053003860161");
    expect(
        &[
            root(),
            uris(),
            named(SanType::URI("spiffe://a/alice".try_into().unwrap())),
        ],
        VALID,
    );

    expect(
        &[
            root(),
            uris(),
            named(SanType::URI("spiffe://a@b/alice".try_into().unwrap())),
        ],
        "do not permit",
    );

    // A common name is a host for a client that checks it, and the name of a user for a server.
    for (issuers, name) in [
        ([permits(root(), domain("example.com")), issuing()], "alice"),
        (
            [root(), permits(issuing(), domain("example.com"))],
            "*.example.org",
        ),
    ] {
        let path = [&issuers[..], &[params(name, &[])]].concat();
        expect_for(Purpose::Client, &path, VALID);
        expect_for(Purpose::Server, &path, "do not permit");
    }

    // It is no host for a client that dials an address, or checks no name.
    let anchor = signed(permits(root(), domain("example.com")), None);
    let broker = signed(params("kafka1", &["10.1.2.3"]), Some(&anchor));
    for (dialled, is_valid) in [
        (Some("10.1.2.3"), true),
        (None, true),
        (Some("kafka1"), false),
    ] {
        let verdict = verdict_for_host(&[&anchor], &[&broker], Purpose::Server, dialled);
        assert_eq!(verdict == VALID, is_valid, "{dialled:?}: {verdict}");
    }
}

#[test]
fn the_valid_path_is_found_among_renewed_issuers() {
    let old_root = signed(root(), None);
    let new_root = signed(root(), None);
    let former = signed(issuing(), Some(&old_root));
    let current = signed(issuing(), Some(&new_root));
    let again = |params| {
        Signer::signed_by(
            params,
            KeyPair::try_from(current.key().serialize_der()).unwrap(),
            &new_root,
        )
    };

    let expired = again(with(issuing(), |it| {
        it.not_after = date_time_ymd(2020, 1, 1)
    }))
    .unwrap();
    let respelled = again(with(issuing(), |it| {
        it.distinguished_name.push(
            DnType::CommonName,
            DnValue::PrintableString("ISSUING  CA".try_into().unwrap()),
        );
    }));

    let own = signed(alice(), Some(&current));
    let verdict = |sent: &[&Signer]| verdict_on(&[&old_root, &new_root], sent, Purpose::Client);
    assert_eq!(verdict(&[&own, &former, &expired, &current]), VALID);
    assert_eq!(verdict(&[&own, &respelled.unwrap()]), VALID);
    assert!(verdict(&[&own, &former, &expired]).contains("has expired"));
    assert!(verdict(&[&own, &former]).contains("no certificate of the trust store"));

    // A stranger's root does not help, whatever its name.
    assert!(
        verdict_on(&[&old_root], &[&own, &current, &new_root], Purpose::Client)
            .contains("no certificate of")
    );
}

#[test]
fn the_search_among_equal_names_is_bounded() {
    let strangers: Vec<_> = (0..30).map(|_| signed(root(), None)).collect();
    let verdict = verdict_on(
        &[&signed(root(), None)],
        &strangers.iter().collect::<Vec<_>>(),
        Purpose::Client,
    );
    assert!(verdict.contains("too many possible issuers"), "{verdict}");
}

#[test]
fn repeated_signatures_do_not_use_up_the_search() {
    let anchor = signed(root(), None);
    let stranger = signed(root(), None);
    let useless = signed(issuing(), Some(&stranger));
    let current = signed(issuing(), Some(&anchor));
    let own = signed(alice(), Some(&current));

    // They make 65 paths to the anchor's name, which begin with only five different signatures.
    let strangers: Vec<_> = (0..4).map(|_| signed(root(), None)).collect();
    let sent: Vec<_> = [&own, &useless, &current]
        .into_iter()
        .chain(&strangers)
        .collect();
    assert_eq!(verdict_on(&[&anchor], &sent, Purpose::Client), VALID);
}

#[test]
fn another_type_of_string_evades_no_exclusion() {
    // Excludes O=DOHLE, as a PrintableString.
    let excluding = || {
        critical(
            issuing(),
            30,
            "3018a1163014a4123010310e300c060355040a1305444f484c45",
        )
    };

    for (company, expected) in [("Dohle", "do not permit"), ("Other", VALID)] {
        for value in [
            DnValue::TeletexString(company.try_into().unwrap()),
            DnValue::Ia5String(company.try_into().unwrap()),
            DnValue::BmpString(company.try_into().unwrap()),
        ] {
            let own = with(alice(), |it| {
                it.distinguished_name.push(DnType::OrganizationName, value)
            });
            expect(&[root(), excluding(), own], expected);
        }
    }

    let email = DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]);
    let address = DnValue::BmpString("alice@example.com".try_into().unwrap());
    let own = with(alice(), |it| it.distinguished_name.push(email, address));
    expect(
        &[
            root(),
            excludes(
                issuing(),
                GeneralSubtree::Rfc822Name("example.com".to_owned()),
            ),
            own,
        ],
        "do not permit",
    );
}

#[test]
fn common_name_is_a_host_in_every_type_of_string() {
    let host = "broker.example.com";
    for value in [
        DnValue::TeletexString(host.try_into().unwrap()),
        DnValue::BmpString(host.try_into().unwrap()),
    ] {
        let own = signed(
            with(alice(), |it| {
                it.distinguished_name.push(DnType::CommonName, value)
            }),
            None,
        );

        let own = crate::trust::parse(own.der()).unwrap();
        assert_eq!(
            crate::host_name::check(&own, &ServerName::try_from(host).unwrap()),
            Ok(())
        );
    }
}

#[test]
fn comparisons_with_name_constraints_are_bounded() {
    for (count, expected) in [(100, VALID), (600, "too many names")] {
        let hosts = |domain: &'static str| {
            (0..count).map(move |number: u32| format!("host-{number}.{domain}"))
        };
        let excluded_subtrees = hosts("example.org").map(GeneralSubtree::DnsName).collect();
        let constraints = NameConstraints {
            permitted_subtrees: Vec::new(),
            excluded_subtrees,
        };

        let names = hosts("example.com").map(|host| SanType::DnsName(host.try_into().unwrap()));
        let own = with(alice(), |it| it.subject_alt_names.extend(names));
        expect(
            &[
                root(),
                with(issuing(), |it| it.name_constraints = Some(constraints)),
                own,
            ],
            expected,
        );
    }
}
