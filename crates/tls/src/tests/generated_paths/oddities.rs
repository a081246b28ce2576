//! The defects and oddities that a chain can have. Values in hexadecimal digits are DER.

use std::path::Path;
use std::process::Command;

use super::chain::{
    BASIC_CONSTRAINTS, COMMON_NAME, Certificate, Chain, KEY_USAGE, Key, ORGANIZATION, UTF8_STRING,
    attribute, bytes, extension, id, sequence, tagged,
};

const ALTERNATIVE_NAMES: &str = "551d11";
const NAME_CONSTRAINTS: &str = "551d1e";
const POLICIES: &str = "551d20";
const POLICY_MAPPINGS: &str = "551d21";
const POLICY_CONSTRAINTS: &str = "551d24";
const EXTENDED_KEY_USAGE: &str = "551d25";
const INHIBIT_ANY_POLICY: &str = "551d36";
const NETSCAPE_TYPE: &str = "6086480186f8420101";
const UNKNOWN: &str = "2a0304";
const EMAIL_ADDRESS: &str = "2a864886f70d010901";
const PRINTABLE_STRING: u8 = 19;
const IA5_STRING: u8 = 22;

/// The role of a certificate in its chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Root,
    Intermediate,
    Leaf,
}

const ANYWHERE: &[Place] = &[Place::Root, Place::Intermediate, Place::Leaf];
const AUTHORITIES: &[Place] = &[Place::Root, Place::Intermediate];
const ISSUED: &[Place] = &[Place::Intermediate, Place::Leaf];
const ROOT: &[Place] = &[Place::Root];
const INTERMEDIATE: &[Place] = &[Place::Intermediate];
const LEAF: &[Place] = &[Place::Leaf];

/// Oddities that matter mostly together have a topic, so that a chain can be given several of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Topic {
    Content,
    Structure,
    Constraints,
    Names,
    Policies,
}

type Twin = fn(&mut Chain, Certificate) -> Certificate;
type Others = fn(&mut Chain) -> &mut Vec<Certificate>;
type Change = Box<dyn Fn(&mut Chain, usize)>;

pub(super) struct Oddity {
    pub(super) name: String,
    pub(super) topic: Topic,
    /// The kind of the name that it constrains or gives, such as `DNS`.
    pub(super) name_kind: Option<&'static str>,
    pub(super) places: &'static [Place],
    /// Takes the position of a certificate in the path.
    pub(super) apply: Change,
}

struct List {
    all: Vec<Oddity>,
    topic: Topic,
}

/// All oddities. Some need keys, which OpenSSL writes to `folder`.
pub(super) fn all(folder: &Path) -> Vec<Oddity> {
    let mut list = List {
        all: Vec::new(),
        topic: Topic::Content,
    };
    list.validity();
    list.encodings();
    list.usages();
    list.signatures(folder);
    list.topic = Topic::Structure;
    list.structures();
    list.topic = Topic::Constraints;
    list.name_constraints();

    list.topic = Topic::Names;
    list.names();
    list.topic = Topic::Policies;
    list.policies();

    list.all
}

/// A `GeneralName`, from a text such as `DNS example.com`.
fn general_name(text: &str) -> Vec<u8> {
    match text.split_once(' ').unwrap() {
        ("mail", address) => tagged(0x81, address),
        ("DNS", host) => tagged(0x82, host),
        ("O", company) => tagged(
            0xA4,
            sequence(&[attribute(ORGANIZATION, UTF8_STRING, company)]),
        ),
        ("URI", uri) => tagged(0x86, uri),
        ("IP", digits) => tagged(0x87, bytes(digits)),
        ("other", text) => tagged(
            0xA0,
            [id(UNKNOWN), tagged(0xA0, tagged(UTF8_STRING, text))].concat(),
        ),
        _ => panic!("{text}"),
    }
}

impl List {
    fn of_chain(
        &mut self,
        name: &str,
        places: &'static [Place],
        apply: impl Fn(&mut Chain, usize) + 'static,
    ) {
        let kinds = [
            (" DNS ", "DNS"),
            ("CN=", "DNS"),
            (" IP ", "IP"),
            ("mail", "mail"),
            (" URI ", "URI"),
            (" O", "O"),
            (" other ", "other"),
        ];

        let is_about_names = matches!(self.topic, Topic::Constraints | Topic::Names);
        let name_kind = kinds
            .into_iter()
            .find(|(text, _)| is_about_names && name.contains(text))
            .map(|(_, kind)| kind);
        self.all.push(Oddity {
            name: name.to_owned(),
            name_kind,
            topic: self.topic,
            places,
            apply: Box::new(apply),
        });
    }

    fn add(
        &mut self,
        name: &str,
        places: &'static [Place],
        change: impl Fn(&mut Certificate) + 'static,
    ) {
        self.of_chain(name, places, move |chain, at| change(&mut chain.path[at]));
    }

    fn reissued(
        &mut self,
        name: &str,
        places: &'static [Place],
        change: impl Fn(&mut Certificate) + 'static,
    ) {
        self.of_chain(name, places, move |chain, at| chain.reissue(at, &change));
    }

    /// The extension is critical if its name says so.
    fn extension(
        &mut self,
        name: &str,
        places: &'static [Place],
        kind: &'static str,
        value: Vec<u8>,
    ) {
        let is_critical = name.contains("critical");
        self.add(name, places, move |it| it.set(kind, is_critical, &value));
    }

    fn validity(&mut self) {
        for (name, not_before, not_after) in [
            ("life has ended", "200101000000Z", "250101000000Z"),
            (
                "life has ended a second ago",
                "200101000000Z",
                "300317174639Z",
            ),
            (
                "life has ended before 1970",
                "500101000000Z",
                "600101000000Z",
            ),
            ("life ends in this second", "200101000000Z", "300317174640Z"),
            (
                "life begins in this second",
                "300317174640Z",
                "400101000000Z",
            ),
            ("life begins in a second", "300317174641Z", "400101000000Z"),
            (
                "life ends before it begins",
                "400101000000Z",
                "200101000000Z",
            ),
            (
                "life is from 1950 to 9999",
                "500101000000Z",
                "99991231235959Z",
            ),
            ("life begins in month 13", "201301000000Z", "400101000000Z"),
        ] {
            self.add(name, ANYWHERE, move |it| {
                it.not_before = not_before;
                it.not_after = not_after;
            });
        }
    }

    fn encodings(&mut self) {
        for version in [1, 2] {
            self.add(
                &format!("version {version} without extensions"),
                ANYWHERE,
                move |it| {
                    it.version = version;
                    it.identified_keys = None;
                    it.extensions = Vec::new();
                },
            );

            self.add(
                &format!("version {version} with extensions"),
                ANYWHERE,
                move |it| it.version = version,
            );
        }

        self.add("version 4", ANYWHERE, |it| it.version = 4);

        for (name, number) in [
            ("is 0", vec![0]),
            ("is negative", vec![0x80]),
            ("has 30 bytes", vec![1; 30]),
        ] {
            self.add(&format!("serial number {name}"), ANYWHERE, move |it| {
                it.serial_number = number.clone()
            });
        }

        self.add("unique ids", ANYWHERE, |it| {
            it.change_fields = |all| all.insert(7, bytes("8102000182020002"))
        });
        self.add("a field after the extensions", ANYWHERE, |it| {
            it.change_fields = |all| all.push(bytes("0500"))
        });
        self.add("a field after the signature", ISSUED, |it| {
            it.change_signed = |all| all.push(bytes("0500"))
        });

        // A parser that stops at the unknown field would miss the extensions.
        self.add(
            "a field before an unknown critical extension",
            ISSUED,
            |it| {
                it.set(UNKNOWN, true, &bytes("0500"));
                it.change_fields = |all| all.insert(7, bytes("0500"));
            },
        );

        self.add("an entry that is no extension", ANYWHERE, |it| {
            it.extensions.insert(0, ("", bytes("3000")))
        });
        self.add("an unknown critical extension in BER", ISSUED, |it| {
            it.extensions
                .push((UNKNOWN, sequence(&[id(UNKNOWN), bytes("01010104020500")])));
        });

        self.add("an extension twice", ANYWHERE, |it| {
            it.extensions.extend(
                [0, 1].map(|value| (UNKNOWN, extension(UNKNOWN, false, &tagged(2, [value])))),
            );
        });

        self.add("basic constraints twice", ANYWHERE, |it| {
            it.set(BASIC_CONSTRAINTS, true, &bytes("30030101ff"));
            it.extensions.push((
                BASIC_CONSTRAINTS,
                extension(BASIC_CONSTRAINTS, true, &bytes("3000")),
            ));
        });

        self.extension("an unknown extension", ANYWHERE, UNKNOWN, bytes("0500"));
        self.extension(
            "an unknown critical extension",
            ANYWHERE,
            UNKNOWN,
            bytes("0500"),
        );

        self.extension(
            "critical CRL distribution points",
            ISSUED,
            "551d1f",
            bytes("300b3009a007a0058603613a62"),
        );

        for (name, kind) in [
            ("basic constraints", BASIC_CONSTRAINTS),
            ("key usage", KEY_USAGE),
            ("extended key usage", EXTENDED_KEY_USAGE),
            ("alternative names", ALTERNATIVE_NAMES),
            ("name constraints", NAME_CONSTRAINTS),
            ("policies", POLICIES),
            ("policy mappings", POLICY_MAPPINGS),
            ("policy constraints", POLICY_CONSTRAINTS),
            ("inhibitAnyPolicy", INHIBIT_ANY_POLICY),
        ] {
            self.extension(&format!("malformed {name}"), ANYWHERE, kind, bytes("0500"));
            self.extension(
                &format!("malformed critical {name}"),
                ISSUED,
                kind,
                bytes("0500"),
            );
        }

        self.reissued("an empty subject", ANYWHERE, |it| it.subject.clear());

        // A parser that stops at the odd part would give the peer a shorter name.
        self.reissued("an empty part in the subject", ISSUED, |it| {
            it.subject.extend([
                bytes("3100"),
                attribute(ORGANIZATION, UTF8_STRING, "Guests"),
            ])
        });

        self.reissued("a malformed attribute in the subject", ISSUED, |it| {
            it.subject.push(tagged(
                0x31,
                [
                    sequence(&[id(COMMON_NAME), tagged(UTF8_STRING, "Bob Doe")]),
                    bytes("3100"),
                ]
                .concat(),
            ));
        });

        self.reissued("a malformed part in the subject", ISSUED, |it| {
            it.subject.extend([
                bytes("0500"),
                attribute(COMMON_NAME, UTF8_STRING, "Bob Doe"),
            ]);
        });
    }

    fn usages(&mut self) {
        self.add("no basic constraints", AUTHORITIES, |it| {
            it.remove(BASIC_CONSTRAINTS)
        });
        self.add("no key usage", AUTHORITIES, |it| it.remove(KEY_USAGE));

        for (name, kind, value) in [
            (
                "critical basic constraints of no CA",
                BASIC_CONSTRAINTS,
                "3000",
            ),
            (
                "basic constraints that spell out FALSE",
                BASIC_CONSTRAINTS,
                "3003010100",
            ),
            ("basic constraints of a CA", BASIC_CONSTRAINTS, "30030101ff"),
            (
                "basic constraints with only a length",
                BASIC_CONSTRAINTS,
                "3003020105",
            ),
            (
                "basic constraints with a negative length",
                BASIC_CONSTRAINTS,
                "30060101ff0201ff",
            ),
            ("key usage digitalSignature", KEY_USAGE, "03020780"),
            ("key usage keyEncipherment", KEY_USAGE, "03020520"),
            ("key usage keyAgreement", KEY_USAGE, "03020308"),
            ("critical key usage keyCertSign", KEY_USAGE, "03020204"),
            ("key usage cRLSign", KEY_USAGE, "03020102"),
            ("key usage of all kinds", KEY_USAGE, "030307ff80"),
            ("key usage without bits", KEY_USAGE, "030100"),
            (
                "key usage with keyCertSign in its padding",
                KEY_USAGE,
                "03020784",
            ),
            (
                "extended key usage serverAuth",
                EXTENDED_KEY_USAGE,
                "300a06082b06010505070301",
            ),
            (
                "critical extended key usage clientAuth",
                EXTENDED_KEY_USAGE,
                "300a06082b06010505070302",
            ),
            (
                "extended key usage of both",
                EXTENDED_KEY_USAGE,
                "301406082b0601050507030106082b06010505070302",
            ),
            (
                "extended key usage emailProtection",
                EXTENDED_KEY_USAGE,
                "300a06082b06010505070304",
            ),
            (
                "extended key usage anyExtendedKeyUsage",
                EXTENDED_KEY_USAGE,
                "30060604551d2500",
            ),
            (
                "extended key usage Server Gated Crypto",
                EXTENDED_KEY_USAGE,
                "300b06096086480186f8420401",
            ),
            (
                "extended key usage without entries",
                EXTENDED_KEY_USAGE,
                "3000",
            ),
            ("Netscape type for clients", NETSCAPE_TYPE, "03020780"),
            ("Netscape type for servers", NETSCAPE_TYPE, "03020640"),
            ("critical Netscape type for both", NETSCAPE_TYPE, "030206c0"),
        ] {
            self.extension(name, ANYWHERE, kind, bytes(value));
        }
    }

    fn signatures(&mut self, folder: &Path) {
        const PSS: &str =
            "-digest sha256 -pkeyopt rsa_padding_mode:pss -pkeyopt rsa_pss_saltlen:32";

        const PSS_ID: &str = "304106092a864886f70d01010a3034a00f300d06096086480165030402010500a11c301a06092a864886f70d01\
                              0108300d06096086480165030402010500a203020120";

        for (kind, signature, options, algorithm) in [
            (
                "P-256",
                "SHA-256",
                "-digest sha256",
                "300a06082a8648ce3d040302",
            ),
            (
                "P-256",
                "SHA-512",
                "-digest sha512",
                "300a06082a8648ce3d040304",
            ),
            (
                "P-256",
                "SHA-224",
                "-digest sha224",
                "300a06082a8648ce3d040301",
            ),
            ("P-256", "SHA-1", "-digest sha1", "300906072a8648ce3d0401"),
            (
                "P-384",
                "SHA-384",
                "-digest sha384",
                "300a06082a8648ce3d040303",
            ),
            (
                "P-521",
                "SHA-512",
                "-digest sha512",
                "300a06082a8648ce3d040304",
            ),
            (
                "RSA-2048",
                "SHA-256",
                "-digest sha256",
                "300d06092a864886f70d01010b0500",
            ),
            (
                "RSA-2048",
                "SHA-256, without NULL",
                "-digest sha256",
                "300b06092a864886f70d01010b",
            ),
            (
                "RSA-2048",
                "SHA-256, called SHA-384",
                "-digest sha256",
                "300d06092a864886f70d01010c0500",
            ),
            (
                "RSA-2048",
                "MD5",
                "-digest md5",
                "300d06092a864886f70d0101040500",
            ),
            ("RSA-2048", "PSS", PSS, PSS_ID),
            (
                "RSA-1024",
                "SHA-256",
                "-digest sha256",
                "300d06092a864886f70d01010b0500",
            ),
            ("Ed448", "EdDSA", "", "300506032b6571"),
        ] {
            let path = folder.join(kind);
            if !path.exists() {
                let generation = match kind.split_once('-') {
                    Some(("RSA", bits)) => {
                        format!("genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:{bits} -out")
                    }
                    Some(_) => {
                        format!("genpkey -algorithm EC -pkeyopt ec_paramgen_curve:{kind} -out")
                    }
                    None => format!("genpkey -algorithm {kind} -out"),
                };

                super::output(
                    Command::new("openssl")
                        .args(generation.split(' '))
                        .arg(&path),
                );
            }

            let public = super::output(
                Command::new("openssl")
                    .args(["pkey", "-pubout", "-outform", "DER", "-in"])
                    .arg(&path),
            );
            let key = Key::File {
                path,
                public,
                options,
                algorithm,
            };

            // The handshake decides about the other kinds of a peer's own key.
            let places = if kind == "RSA-1024" {
                ANYWHERE
            } else {
                AUTHORITIES
            };
            self.reissued(
                &format!("key {kind} that signs with {signature}"),
                places,
                move |it| it.key = key.clone(),
            );
        }

        self.of_chain("signed by another key", ANYWHERE, |chain, at| {
            chain.path[at].signer = chain.new_key()
        });
        self.add("a changed signature", ANYWHERE, |it| {
            it.change_signed = |all| all[2][20] ^= 1
        });
        self.add("an empty signature", ANYWHERE, |it| {
            it.change_signed = |all| all[2] = bytes("030100")
        });

        // The byte belongs to the serial number.
        self.add("changed after signing", ISSUED, |it| {
            it.serial_number = vec![1; 16];
            it.change_signed = |all| all[0][14] ^= 1;
        });
        self.add("another algorithm outside", ANYWHERE, |it| {
            it.change_signed = |all| all[1] = bytes("300506032b6571")
        });

        self.add("another algorithm inside", ANYWHERE, |it| {
            it.change_fields = |all| all[2] = bytes("300506032b6571")
        });
    }

    fn structures(&mut self) {
        for length in 0..3 {
            let value = sequence(&[bytes("0101ff"), tagged(2, [length])]);
            self.extension(
                &format!("critical path length {length}"),
                AUTHORITIES,
                BASIC_CONSTRAINTS,
                value,
            );
        }

        self.of_chain("the name of its issuer", ISSUED, |chain, at| {
            chain.reissue(at, |it| it.subject = it.issuer.clone());
        });
        self.of_chain("no key identifiers anywhere", LEAF, |chain, _| {
            chain
                .path
                .iter_mut()
                .for_each(|it| it.identified_keys = None);
        });

        self.of_chain(
            "a wrong identifier of the issuer's key",
            ISSUED,
            |chain, at| {
                chain.path[at].identified_keys =
                    Some((chain.path[at].key.clone(), chain.new_key()));
            },
        );

        for (name, tag, company) in [
            (
                "issuer in other case and spacing",
                UTF8_STRING,
                &b" DOHLE  "[..],
            ),
            ("issuer as a PrintableString", PRINTABLE_STRING, b"Dohle"),
            ("issuer as a BMPString", 30, b"\0D\0o\0h\0l\0e"),
            (
                "issuer in letters of full width",
                UTF8_STRING,
                "\u{ff24}ohle".as_bytes(),
            ),
            ("issuer of another company", UTF8_STRING, b"Other"),
        ] {
            self.add(name, ISSUED, move |it| {
                it.issuer.splice(
                    ..it.issuer.len().min(1),
                    [attribute(ORGANIZATION, tag, company)],
                );
            });
        }

        self.add("issuer in reverse order", ISSUED, |it| it.issuer.reverse());

        self.of_chain("sent too", ROOT, |chain, at| chain.sent.push(at));
        self.of_chain("sent twice", ISSUED, |chain, at| chain.sent.push(at));
        self.of_chain("not sent", INTERMEDIATE, |chain, at| {
            chain.sent.retain(|other| *other != at)
        });

        self.of_chain("issuers sent in reverse order", LEAF, |chain, _| {
            chain.sent[1..].reverse()
        });
        self.of_chain("trusted too", ISSUED, |chain, at| chain.trusted.push(at));
        self.of_chain("trusted alone", ISSUED, |chain, at| {
            chain.trusted = vec![at]
        });

        self.of_chain(
            "sent, but another key is trusted under its name",
            ROOT,
            |chain, at| {
                let key = chain.new_key();
                chain
                    .others_trusted
                    .push(Certificate::authority("Root CA", key));
                chain.trusted.retain(|other| *other != at);
                chain.sent.push(at);
            },
        );

        self.of_chain("a stranger is sent first", LEAF, |chain, _| {
            let key = chain.new_key();
            chain
                .others_sent_first
                .push(Certificate::authority("Stranger", key));
        });

        // A twin has the same name. It is sent or trusted beside the certificate itself.
        let twins: [(&str, Twin); 4] = [
            ("an expired twin", |_, it| Certificate {
                not_after: "250101000000Z",
                ..it
            }),
            ("a twin that is no CA", |_, mut it| {
                it.remove(BASIC_CONSTRAINTS);
                it
            }),
            ("a twin with another key", |chain, it| {
                let key = chain.new_key();
                Certificate {
                    identified_keys: it
                        .identified_keys
                        .clone()
                        .map(|_| (key.clone(), it.signer.clone())),
                    key,
                    ..it
                }
            }),
            ("a twin from a stranger", |chain, it| {
                it.issued_by(&Certificate::authority("Stranger", chain.new_key()))
            }),
        ];

        let lists: [(&str, Others); 3] = [
            ("is sent first", |chain| &mut chain.others_sent_first),
            ("is sent last", |chain| &mut chain.others_sent_last),
            ("is trusted", |chain| &mut chain.others_trusted),
        ];

        for (twin, make) in twins {
            for (place, list) in lists {
                self.of_chain(&format!("{twin} {place}"), AUTHORITIES, move |chain, at| {
                    let original = Certificate {
                        serial_number: vec![2, chain.sent.len() as u8],
                        ..chain.path[at].clone()
                    };
                    let twin = make(chain, original);
                    list(chain).push(twin);
                });
            }
        }

        // The peer sends a certificate in which another root vouches for this one, and only the other root is trusted.
        for (name, other_name) in [
            ("cross-signed", "Other Root CA"),
            ("renewed, and signed by its old key", "Root CA"),
        ] {
            for (ending, not_after) in [("", "400101000000Z"), (" until 2025", "250101000000Z")] {
                self.of_chain(&format!("{name}{ending}"), ROOT, move |chain, at| {
                    let other = Certificate::authority(other_name, chain.new_key());
                    let link = Certificate {
                        not_after,
                        ..chain.path[at].clone()
                    }
                    .issued_by(&other);
                    chain.others_sent_last.push(link);
                    chain.others_trusted.push(other);
                    chain.trusted.retain(|other| *other != at);
                });
            }
        }

        self.of_chain(
            "in a circle of two CAs, of which none is trusted",
            ROOT,
            |chain, at| {
                let other = chain.new_key();
                let stranger = chain.new_key();
                let other =
                    Certificate::authority("Other Root CA", other).issued_by(&chain.path[at]);
                chain
                    .others_sent_last
                    .extend([chain.path[at].clone().issued_by(&other), other]);

                chain
                    .others_trusted
                    .push(Certificate::authority("Stranger", stranger));
                chain.trusted.retain(|other| *other != at);
            },
        );
    }

    fn name_constraints(&mut self) {
        for base in [
            "DNS example.com",
            "DNS .example.com",
            "DNS secret.example.com",
            "DNS ",
            "IP 0a000000ff000000",
            "IP 0000000000000000000000000000000000000000000000000000000000000000",
            "mail example.com",
            "mail .example.com",
            "mail alice@example.com",
            "URI example.com",
            "URI .example.com",
            "O Dohle",
            "O Other",
            "other alice",
        ] {
            for (verb, tag) in [("permits", 0xA0), ("excludes", 0xA1)] {
                let value = sequence(&[tagged(tag, sequence(&[general_name(base)]))]);
                self.extension(
                    &format!("critical constraint {verb} {base};"),
                    AUTHORITIES,
                    NAME_CONSTRAINTS,
                    value,
                );
            }
        }

        let subtree = |base| sequence(&[general_name(base)]);
        let permitted = tagged(
            0xA0,
            [subtree("DNS example.com"), subtree("DNS example.org")].concat(),
        );
        let both = sequence(&[permitted, tagged(0xA1, subtree("DNS secret.example.com"))]);
        self.extension(
            "constraint permits DNS of two domains but one host",
            ANYWHERE,
            NAME_CONSTRAINTS,
            both,
        );

        self.extension(
            "constraint with a minimum",
            AUTHORITIES,
            NAME_CONSTRAINTS,
            bytes("300aa1083006820161800101"),
        );

        self.extension(
            "constraint without subtrees",
            AUTHORITIES,
            NAME_CONSTRAINTS,
            bytes("3000"),
        );
    }

    fn names(&mut self) {
        for names in [
            "DNS example.com",
            "DNS Broker.Example.COM",
            "DNS a.secret.example.com",
            "DNS badexample.com",
            "DNS example.net",
            "DNS *.example.com",
            "DNS secret.example.com.",
            "DNS example.net\0.example.com",
            "DNS broker.example.com, DNS example.net",
            "DNS broker.example.com, IP 0b010203",
            "IP 0a010203",
            "IP 00000000000000000000ffff0a010203",
            "IP 0a01020304",
            "mail alice@example.com",
            "mail ALICE@example.com",
            "mail bob@mail.example.com",
            "mail example.com",
            "URI spiffe://example.com/alice",
            "URI https://broker.example.com:9093/",
            "URI https://example.com@example.net/",
            "URI urn:example.com",
            "O Dohle",
            "O Other",
            "other alice",
            "other bob",
        ] {
            let value = sequence(&names.split(", ").map(general_name).collect::<Vec<_>>());
            self.extension(
                &format!("named {};", names.escape_debug()),
                ISSUED,
                ALTERNATIVE_NAMES,
                value,
            );
        }

        self.extension(
            "named by an empty list",
            ISSUED,
            ALTERNATIVE_NAMES,
            bytes("3000"),
        );

        for (name, is_critical) in [
            ("named only by a critical extension", true),
            ("named only by an extension", false),
        ] {
            self.reissued(name, LEAF, move |it| {
                it.subject.clear();
                it.set(
                    ALTERNATIVE_NAMES,
                    is_critical,
                    &sequence(&[general_name("DNS broker.example.com")]),
                );
            });
        }

        for (label, kind, tag, text) in [
            ("CN", COMMON_NAME, UTF8_STRING, "broker.example.com"),
            ("CN", COMMON_NAME, UTF8_STRING, "example.net"),
            ("CN", COMMON_NAME, UTF8_STRING, "*.example.net"),
            ("CN", COMMON_NAME, UTF8_STRING, "alice"),
            ("CN", COMMON_NAME, UTF8_STRING, "11.1.2.3"),
            (
                "emailAddress",
                EMAIL_ADDRESS,
                IA5_STRING,
                "alice@example.com",
            ),
            (
                "emailAddress",
                EMAIL_ADDRESS,
                IA5_STRING,
                "alice@example.net",
            ),
        ] {
            self.reissued(&format!("subject with {label}={text}"), ISSUED, move |it| {
                it.subject.push(attribute(kind, tag, text));
            });
        }

        for (name, tag, company) in [
            ("subject of O=Other", UTF8_STRING, "Other"),
            (
                "subject of O=OTHER as a PrintableString",
                PRINTABLE_STRING,
                "OTHER",
            ),
            ("subject of O=Other as a TeletexString", 20, "Other"),
        ] {
            self.reissued(name, ISSUED, move |it| {
                it.subject.splice(
                    ..it.subject.len().min(1),
                    [attribute(ORGANIZATION, tag, company)],
                );
            });
        }
    }

    /// The policies are 1.2.1 and 1.2.2.
    fn policies(&mut self) {
        for (name, places, kind, value) in [
            ("policy 1", ISSUED, POLICIES, "3006300406022a01"),
            ("policy 2", ISSUED, POLICIES, "3006300406022a02"),
            (
                "critical policy 1 and 2",
                ISSUED,
                POLICIES,
                "300c300406022a01300406022a02",
            ),
            (
                "policy 1 twice",
                ISSUED,
                POLICIES,
                "300c300406022a01300406022a01",
            ),
            ("policy anyPolicy", ISSUED, POLICIES, "300830060604551d2000"),
            (
                "policy 1 with a qualifier",
                ISSUED,
                POLICIES,
                "3017301506022a01300f300d06082b06010505070201160178",
            ),
            (
                "critical policy 1 with a qualifier",
                ISSUED,
                POLICIES,
                "3017301506022a01300f300d06082b06010505070201160178",
            ),
            (
                "critical mapping from 1 to 2",
                ISSUED,
                POLICY_MAPPINGS,
                "300a300806022a0106022a02",
            ),
            (
                "mapping from 2 to 1",
                INTERMEDIATE,
                POLICY_MAPPINGS,
                "300a300806022a0206022a01",
            ),
            (
                "mapping from anyPolicy",
                ISSUED,
                POLICY_MAPPINGS,
                "300c300a0604551d200006022a02",
            ),
            (
                "critical requireExplicitPolicy 0",
                ANYWHERE,
                POLICY_CONSTRAINTS,
                "3003800100",
            ),
            (
                "requireExplicitPolicy 1",
                ISSUED,
                POLICY_CONSTRAINTS,
                "3003800101",
            ),
            (
                "requireExplicitPolicy 2",
                INTERMEDIATE,
                POLICY_CONSTRAINTS,
                "3003800102",
            ),
            (
                "requireExplicitPolicy 0 and inhibitPolicyMapping 0",
                INTERMEDIATE,
                POLICY_CONSTRAINTS,
                "3006800100810100",
            ),
            (
                "inhibitPolicyMapping 1",
                INTERMEDIATE,
                POLICY_CONSTRAINTS,
                "3003810101",
            ),
            (
                "critical inhibitAnyPolicy 0",
                INTERMEDIATE,
                INHIBIT_ANY_POLICY,
                "020100",
            ),
            (
                "inhibitAnyPolicy 1",
                INTERMEDIATE,
                INHIBIT_ANY_POLICY,
                "020101",
            ),
        ] {
            self.extension(name, places, kind, bytes(value));
        }

        self.of_chain("the name of its issuer", INTERMEDIATE, |chain, at| {
            chain.reissue(at, |it| it.subject = it.issuer.clone());
        });

        // Without these, hardly any chain would have a policy from end to end.
        for (name, value) in [
            ("1", "3006300406022a01"),
            ("anyPolicy", "300830060604551d2000"),
        ] {
            self.of_chain(
                &format!("requires a policy, and all have {name} by default"),
                INTERMEDIATE,
                move |chain, at| {
                    chain.path[at].set(POLICY_CONSTRAINTS, true, &bytes("3003800100"));

                    for it in chain.path[1..]
                        .iter_mut()
                        .filter(|it| it.extensions.iter().all(|(kind, _)| *kind != POLICIES))
                    {
                        it.set(POLICIES, false, &bytes(value));
                    }
                },
            );
        }
    }
}
