//! Every way in which our verdict may differ from that of OpenSSL or Java, with its reason.

use self::Validator::{Dohle, Java, OpenSsl};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Validator {
    Dohle,
    Java,
    OpenSsl,
}

pub(super) struct Difference {
    refusers: &'static [Validator],
    accepters: &'static [Validator],
    /// The chain has an oddity whose place and name contain one of these texts.
    oddities: &'static [&'static str],
    /// The message of the refusal contains one of these texts.
    messages: &'static [&'static str],
    pub(super) reason: &'static str,
}

impl Difference {
    pub(super) fn explains(
        &self,
        refuser: Validator,
        accepter: Validator,
        oddities: &[String],
        message: &str,
    ) -> bool {
        let has = |texts: &[&str]| {
            texts
                .iter()
                .any(|text| oddities.iter().any(|oddity| oddity.contains(text)))
        };

        // Where several paths fail, we name the fault of only one.
        let is_any_message = refuser == Dohle && has(&["twin", "cross-signed", "renewed"]);
        self.refusers.contains(&refuser)
            && self.accepters.contains(&accepter)
            && has(self.oddities)
            && (is_any_message || self.messages.iter().any(|text| message.contains(text)))
    }
}

/// Every message contains this text.
const ANY: &[&str] = &[""];

pub(super) const DIFFERENCES: &[Difference] = &[
    // Dohle is stricter than Java.
    Difference {
        refusers: &[Dohle],
        accepters: &[Java, OpenSsl],
        oddities: &[
            "key P-521",
            "key Ed448",
            "key RSA-1024",
            "with SHA-1",
            "with SHA-224",
        ],
        messages: &["is not supported"],
        reason: "ring lacks these algorithms and sizes, of which most are weak.",
    },
    Difference {
        refusers: &[Dohle],
        accepters: &[Java, OpenSsl],
        oddities: &["malformed", "in its padding", "a negative length"],
        messages: &["the malformed extension", "which are malformed"],
        reason: "A restriction that cannot be read is not passed over. Java skips it unless it is critical, and \
                 OpenSSL until it needs it.",
    },
    Difference {
        refusers: &[Dohle],
        accepters: &[Java],
        oddities: &["Root: malformed key usage"],
        messages: &["no certificate of the trust store"],
        reason: "A trusted certificate whose key usage cannot be read is no CA. Java skips the extension.",
    },
    Difference {
        refusers: &[Dohle],
        accepters: &[Java, OpenSsl],
        oddities: &["an empty part in the subject"],
        messages: &["malformed subject or issuer"],
        reason: "The parser would end the name at the empty part, and the peer would get another principal.",
    },
    Difference {
        refusers: &[Dohle],
        accepters: &[Java],
        oddities: &["a field after the extensions", "a field before an unknown"],
        messages: &[
            "BadEncoding",
            "is malformed",
            "no certificate of the trust store",
        ],
        reason: "Java stops reading at an unknown field, even if extensions follow.",
    },
    Difference {
        refusers: &[Dohle],
        accepters: &[Java],
        oddities: &[
            "Intermediate: extended key usage",
            "Intermediate: critical extended key usage",
        ],
        messages: &["extended key usage lacks"],
        reason: "Like OpenSSL, Dohle enforces the extended key usage of an intermediate CA.",
    },
    Difference {
        refusers: &[Dohle],
        accepters: &[Java, OpenSsl],
        oddities: &["Server Gated Crypto"],
        messages: &["lacks serverAuth"],
        reason: "This usage from the time of export ciphers does not count as serverAuth.",
    },
    Difference {
        refusers: &[Dohle],
        accepters: &[Java],
        oddities: &["Root: critical constraint", "Root: constraint"],
        messages: &["the name constraints of \"CN=Root CA,O=Dohle\""],
        reason: "Like OpenSSL, Dohle enforces the name constraints of a trusted CA.",
    },
    Difference {
        refusers: &[Dohle],
        accepters: &[Java, OpenSsl],
        oddities: &["mapping from anyPolicy"],
        messages: &["maps anyPolicy"],
        reason: "RFC 5280 forbids it. The others notice only while some policy is valid.",
    },
    Difference {
        refusers: &[Dohle],
        accepters: &[Java],
        oddities: &["issuer in letters of full width"],
        messages: &["no certificate of the trust store"],
        reason: "Like OpenSSL, Dohle does not normalise Unicode in names.",
    },
    Difference {
        refusers: &[Dohle],
        accepters: &[Java],
        oddities: &["inhibitAnyPolicy 1"],
        messages: &["no certificate policy"],
        reason: "Like OpenSSL, Dohle enforces inhibitAnyPolicy also if it is not critical.",
    },
    Difference {
        refusers: &[Dohle],
        accepters: &[Java, OpenSsl],
        oddities: &[
            "DNS *.",
            "secret.example.com.;",
            "IP 0a01020304",
            "named mail example.com",
            "as a TeletexString",
            "named URI urn:",
            "CN=*.",
            "named DNS example.net\\0",
        ],
        messages: &["do not permit"],
        reason: "A name that is malformed, or that may stand for a forbidden one, passes no constraint of its kind.",
    },
    // Dohle refuses as Java does, and OpenSSL accepts.
    Difference {
        refusers: &[Dohle],
        accepters: &[OpenSsl],
        oddities: &["an empty subject", "named only by"],
        messages: &["malformed subject or issuer", "neither a subject"],
        reason: "RFC 5280 requires an issuer, and a subject or a critical subjectAltName.",
    },
    Difference {
        refusers: &[Dohle],
        accepters: &[OpenSsl],
        oddities: &["with extensions", "version 4"],
        messages: &["unknown version"],
        reason: "Only version 3 has extensions, and there is no later one.",
    },
    Difference {
        refusers: &[Dohle],
        accepters: &[OpenSsl],
        oddities: &["with a qualifier"],
        messages: &["with qualifiers"],
        reason: "A qualifier in critical policies is a notice that somebody would have to read.",
    },
    Difference {
        refusers: &[Dohle],
        accepters: &[OpenSsl],
        oddities: &["critical Netscape type", "critical CRL distribution"],
        messages: &["has the critical extension"],
        reason: "These extensions are not enforced for every certificate, so they must not be critical.",
    },
    Difference {
        refusers: &[Dohle],
        accepters: &[OpenSsl],
        oddities: &["an extension twice"],
        messages: &["twice"],
        reason: "RFC 5280 forbids a repeated extension. OpenSSL checks only those that it knows.",
    },
    Difference {
        refusers: &[Dohle],
        accepters: &[OpenSsl],
        oddities: &["constraint with a minimum"],
        messages: &["a minimum or a maximum"],
        reason: "RFC 5280 forbids distances. OpenSSL notices only if there is a name of that kind.",
    },
    Difference {
        refusers: &[Dohle],
        accepters: &[OpenSsl],
        oddities: &["Leaf: key usage key"],
        messages: &["lacks digitalSignature"],
        reason: "Every supported cipher suite makes the peer sign.",
    },
    Difference {
        refusers: &[Dohle],
        accepters: &[OpenSsl],
        oddities: &["no basic constraints", "a twin that is no CA is trusted"],
        messages: &["no certificate of the trust store"],
        reason: "A trusted certificate of version 3 is a CA only if its basic constraints say so.",
    },
    Difference {
        refusers: &[Dohle],
        accepters: &[OpenSsl],
        oddities: &["issuer as a BMPString"],
        messages: &["no certificate of the trust store"],
        reason: "Only a UTF8String and a PrintableString can equal a string of another type.",
    },
    Difference {
        refusers: &[Dohle],
        accepters: &[OpenSsl],
        oddities: &["subject with CN="],
        messages: &["do not permit"],
        reason: "The common name counts as a host or an address also in a CA, and also without a dot.",
    },
    Difference {
        refusers: &[Dohle],
        accepters: &[OpenSsl],
        oddities: &["mail ALICE@"],
        messages: &["do not permit"],
        reason: "A constraint on a mail address ignores case, so it excludes more.",
    },
    Difference {
        refusers: &[Dohle],
        accepters: &[OpenSsl],
        oddities: &["Leaf: critical mapping"],
        messages: &["no certificate policy"],
        reason: "The policy mappings of a peer's own certificate have no effect.",
    },
    // Dohle accepts as Java does, and OpenSSL refuses.
    Difference {
        refusers: &[OpenSsl],
        accepters: &[Dohle],
        oddities: &["Leaf: trusted"],
        messages: ANY,
        reason: "A peer's certificate that is itself in the trust store needs no path.",
    },
    Difference {
        refusers: &[OpenSsl],
        accepters: &[Dohle],
        oddities: &["Intermediate: trusted"],
        messages: ANY,
        reason: "The path ends at a trusted intermediate CA, of which as little counts as of a root.",
    },
    Difference {
        refusers: &[OpenSsl],
        accepters: &[Dohle],
        oddities: &["subject with CN="],
        messages: &["subtree violation"],
        reason: "The common name is no host if it is an address, or if only a trusted CA has constraints and no \
                 host is compared with it.",
    },
    Difference {
        refusers: &[OpenSsl],
        accepters: &[Dohle],
        oddities: &["subject with emailAddress"],
        messages: &["subtree violation"],
        reason: "A mail address in the subject counts only if there is no subjectAltName.",
    },
    Difference {
        refusers: &[OpenSsl],
        accepters: &[Dohle],
        oddities: &["mail ALICE@", "secret.example.com.;"],
        messages: &["permitted subtree"],
        reason: "The case of a mail address and the dot at the end of a host do not matter.",
    },
    Difference {
        refusers: &[OpenSsl],
        accepters: &[Dohle],
        oddities: &["IP 0a01020304", "named mail example.com", "named URI urn:"],
        messages: &["name syntax"],
        reason: "Java skips such malformed names, and they match no host.",
    },
    Difference {
        refusers: &[OpenSsl],
        accepters: &[Dohle],
        oddities: &["Root: life"],
        messages: &["has expired", "not yet valid"],
        reason: "The dates of a trusted certificate do not count.",
    },
    Difference {
        refusers: &[OpenSsl],
        accepters: &[Dohle],
        oddities: &["Root: critical path length"],
        messages: &["path length"],
        reason: "The path length of a trusted certificate does not count.",
    },
    Difference {
        refusers: &[OpenSsl],
        accepters: &[Dohle],
        oddities: &[
            "Root: extended key usage",
            "Root: critical extended key usage",
        ],
        messages: &["certificate purpose"],
        reason: "The extended key usage of a trusted certificate does not count.",
    },
    Difference {
        refusers: &[OpenSsl],
        accepters: &[Dohle],
        oddities: &["Root: an unknown critical", "Root: malformed"],
        messages: &["unhandled critical", "unable to get local issuer"],
        reason: "Other extensions of a trusted certificate do not count either.",
    },
    Difference {
        refusers: &[OpenSsl],
        accepters: &[Dohle],
        oddities: &["Root: version 2 without"],
        messages: &["invalid CA"],
        reason: "A trusted certificate of version 2 is a CA, like one of version 1.",
    },
    Difference {
        refusers: &[OpenSsl],
        accepters: &[Dohle],
        oddities: &["life ends in this second"],
        messages: &["has expired"],
        reason: "RFC 5280 includes the last second.",
    },
    Difference {
        refusers: &[OpenSsl],
        accepters: &[Dohle],
        oddities: &["anyExtendedKeyUsage"],
        messages: &["certificate purpose"],
        reason: "anyExtendedKeyUsage permits every purpose.",
    },
    Difference {
        refusers: &[OpenSsl],
        accepters: &[Dohle],
        oddities: &[
            "malformed policies",
            "policy 1 twice",
            "Leaf: mapping from anyPolicy",
        ],
        messages: &["certificate policy extension"],
        reason: "Policies only grant, so faulty ones gain a peer nothing.",
    },
    // Dohle finds a valid path that the other misses.
    Difference {
        refusers: &[OpenSsl],
        accepters: &[Dohle],
        oddities: &[
            "twin",
            "a wrong identifier",
            "no key identifiers",
            "cross-signed",
            "renewed",
        ],
        messages: ANY,
        reason: "Dohle tries every issuer with the right name. OpenSSL commits to one, by its key identifier and \
                 its position.",
    },
    Difference {
        refusers: &[OpenSsl],
        accepters: &[Dohle],
        oddities: &["the name of its issuer"],
        messages: &["self-signed certificate"],
        reason: "OpenSSL 4 takes a certificate with the name of its issuer for self-signed, although another key \
                 has signed it.",
    },
    Difference {
        refusers: &[Java],
        accepters: &[Dohle],
        oddities: &[
            "Root: a twin",
            "Root: an expired twin",
            "is sent last",
            "renewed",
            "cross-signed",
            "sent twice",
        ],
        messages: &[
            "signature check failed",
            "validity check failed",
            "not a CA certificate",
            "does not chain",
        ],
        reason: "If the names of a chain are in order, Java tries no shorter or other path.",
    },
    Difference {
        refusers: &[Java],
        accepters: &[Dohle],
        oddities: &["a twin that is no CA is trusted"],
        messages: &["is not a CA certificate"],
        reason: "Java does not try another trusted certificate with the same name and key.",
    },
    Difference {
        refusers: &[Java],
        accepters: &[Dohle],
        oddities: &["Root: life", "an expired twin is trusted"],
        messages: &["unable to find valid"],
        reason: "Java checks the dates of a trusted certificate only if it has to search for a path.",
    },
    Difference {
        refusers: &[Java],
        accepters: &[Dohle],
        oddities: &["a wrong identifier"],
        messages: &["unable to find valid", "does not chain"],
        reason: "A key identifier is a hint, and the signature decides. Java relies on it in some searches.",
    },
    // Java fails on a certificate that Dohle can use.
    Difference {
        refusers: &[Java],
        accepters: &[Dohle],
        oddities: &["permits DNS ;", "excludes DNS ;"],
        messages: &["StringIndexOutOfBounds"],
        reason: "An empty DNS constraint covers every host. Java 17 throws an exception.",
    },
    Difference {
        refusers: &[Java],
        accepters: &[Dohle],
        oddities: &["other alice;"],
        messages: &["not supported for OtherName"],
        reason: "Java cannot merge constraints on other names. Dohle refuses every such name below them.",
    },
    Difference {
        refusers: &[Java],
        accepters: &[Dohle],
        oddities: &[": trusted", "is trusted"],
        messages: &["CertificateParsingException", "java.io.IOException"],
        reason: "The peer's certificate or its CA is in the trust store, so the malformed parts of it and its \
                 issuers do not count.",
    },
    Difference {
        refusers: &[Java],
        accepters: &[Dohle],
        oddities: &[
            "Root: version",
            "Root: another algorithm",
            "Root: an extension twice",
        ],
        messages: &[
            "not allowed in v2",
            "no more data allowed",
            "algorithm mismatch",
            "Duplicate extensions",
        ],
        reason: "The operator has chosen this CA, and the faults are in parts of its certificate that do not count.",
    },
];
