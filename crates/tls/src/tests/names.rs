//! Distinguished names and mapping rules, compared with Java's results.

use x509_parser::prelude::{FromDer, X509Name};

use crate::{PrincipalRules, distinguished_name};

/// Encoded names, with the texts that `X500Principal.getName()` of OpenJDK 17 returns for them.
#[rustfmt::skip]
const NAMES: [(&str, &str); 30] = [
    ("3000", ""),
    ("3057310b3009060355040613025553310b300906035504080c024d44310f300d06035504070c0646756c746f6e310d300b060355040a0c046d796370310c300a060355040b0c03534d45310d300b06035504030c0444756b65", "CN=Duke,OU=SME,O=mycp,L=Fulton,ST=MD,C=US"),
    ("306931133011060a0992268993f22c6401191603636f6d31173015060a0992268993f22c64011916076578616d706c6531123010060a0992268993f22c6401010c026a64310f300d06035504030c0662726f6b65723114301206092a864886f70d01090116056140622e63", "1.2.840.113549.1.9.1=#16056140622e63,CN=broker,UID=jd,DC=example,DC=com"),
    ("3062310f300d06035504090c064d61696e2031310c300a06035504040c03446f65310b3009060355040513023432310b3009060355040c0c024472310b3009060355042a0c024a6f310a3008060355042e130171310e300c06035504110c053132333435", "2.5.4.17=#0c053132333435,2.5.4.46=#130171,2.5.4.42=#0c024a6f,2.5.4.12=#0c024472,2.5.4.5=#13023432,2.5.4.4=#0c03446f65,STREET=Main 1"),
    ("30143112301006035504030c092c3d2b3c3e233b225c", "CN=\\,\\=\\+\\<\\>\\#\\;\\\"\\\\"),
    ("30193117301506035504030c0e202074776f207370616365732020", "CN=\\ \\ two spaces\\ \\ "),
    ("300c310a300806035504030c0120", "CN=\\ "),
    ("300b3109300706035504030c00", "CN="),
    ("300e310c300a06035504030c03202020", "CN=\\ \\ \\ "),
    ("3011310f300d06035504030c06237374617274", "CN=\\#start"),
    ("30193117301506035504030c0e4ac3bc7267656e20e697a5e69cac", "CN=Jürgen 日本"),
    ("301a3118301606035504030c0f612f623a6327642865292a5f40217e", "CN=a/b:c'd(e)*_@!~"),
    ("301a3118301606035504030c0f6e756c00696e097461620a6c696e65", "CN=nul\\00in\ttab\nline"),
    ("300f310d300b06035504031e04004200fc", "CN=\\00B\\00\u{fffd}"),
    ("300d310b30090603550403140254fc", "CN=T\u{fffd}"),
    ("30133111300f06035504031c0800000055000000fc", "CN=#1c0800000055000000fc"),
    ("30123110300e06035504031b0747656e6572616c", "CN=General"),
    ("300e310c300a06035504031603696135", "CN=ia5"),
    ("300e310c300a06035504031203313233", "CN=#1203313233"),
    ("30123110300e06035504031a0776697369626c65", "CN=#1a0776697369626c65"),
    ("3032311f300c060355040b0c0553616c6573300f06035504030c084a2e20536d697468310f300d060355040a0c06576964676574", "O=Widget,OU=Sales+CN=J. Smith"),
    ("3021311f300f06035504030c084a2e20536d697468300c060355040b0c0553616c6573", "CN=J. Smith+OU=Sales"),
    ("30819631819330819006092b06010401823715020c818278787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878", "1.3.6.1.4.1.311.21.2=#0c818278787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878"),
    ("300c310a30080603550403020105", "CN=#020105"),
    ("3010310e300c06035504030c05610d0a2020", "CN=a\r\n\\ \\ "),
    ("30153113301106035504030c0a09746162206669727374", "CN=\ttab first"),
    ("304f310b300906035504061302444531123010060355040a130941636d6520496e632e3111300f060355040b0c08456e672c205226443119301706035504031310686f73742e6578616d706c652e636f6d", "CN=host.example.com,OU=Eng\\, R&D,O=Acme Inc.,C=DE"),
    ("3022310a300806035504031301613114301206092a864886f70d01090116057840792e7a", "1.2.840.113549.1.9.1=#16057840792e7a,CN=a"),
    ("302b310a3008060355040a130162311d3008060355040313017a3011060a0992268993f22c64011916036f7267", "CN=z+DC=org,O=b"),
    ("3010310e300c06035504030c05200d780d20", "CN=\\ \\\rx\\\r\\ "),
];

fn bytes(digits: &str) -> Vec<u8> {
    (0..digits.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap())
        .collect()
}

#[test]
fn names_are_written_as_in_java() {
    for (encoded, expected) in NAMES {
        let encoded = bytes(encoded);
        let (_, name) = X509Name::from_der(&encoded).unwrap();
        assert_eq!(distinguished_name::text(&name), expected);
    }
}

fn mapped(rules: &str, name: &str) -> Option<String> {
    PrincipalRules::parse(rules).unwrap().apply(name)
}

#[test]
fn the_first_rule_that_matches_the_whole_name_wins() {
    let rules = "RULE:^CN=(.*?),OU=Staff.*$/$1/L, RULE:CN=(.*?),OU=(.*?),O=.*/$1@$2/ ,RULE:^cn=([a-z]*)$/$1/U,RULE:UID=.*/user/";
    for (name, expected) in [
        ("CN=Ann,OU=Staff,O=x", Some("ann")),
        ("CN=Ann,OU=Ops,O=x", Some("Ann@Ops")),
        ("cn=ann", Some("ANN")),
        ("O=x,UID=7", None),
        ("CN=Ann", None),
    ] {
        assert_eq!(mapped(rules, name).as_deref(), expected, "{name}");
        assert_eq!(
            mapped(&format!("{rules},DEFAULT"), name).as_deref(),
            expected.or(Some(name)),
            "{name}"
        );
    }

    assert_eq!(
        PrincipalRules::default().apply("CN=x").as_deref(),
        Some("CN=x")
    );
}

#[test]
fn replacements_follow_java() {
    for (rule, expected) in [
        // It also matches the end.
        ("RULE:.*/x/", "xx"),
        ("RULE:^.*$/x/", "x"),
        ("RULE:(CN)=(ab)/$2$1$0/", "abCNCN=ab"),
        ("RULE:(CN)=(ab)/$3-$12/", "$3-CN2"),
        ("RULE:(?<kind>CN)=.*/${kind}\\/\\$1/", "CN/$1"),
        ("RULE:CN=(?:(x)|ab)/<$1>/", "<>"),
        ("RULE:CN=(?=ab).*/ahead/", "ahead"),
        ("RULE:(.)*?/./", ".C.N.=.a.b."),
    ] {
        assert_eq!(mapped(rule, "CN=ab").as_deref(), Some(expected), "{rule}");
    }
}

/// Patterns, each with a name that it matches in Java, and one that it does not.
const PATTERNS: [(&str, &str, &str); 30] = [
    (r"CN=[\w-.]+", "CN=a-1.b", "CN=a,b"),
    (r"[\w-_]+", "a-_", "a^"),
    (r"[a-c-e]", "-", "d"),
    (r"[+--]", ",", "."),
    (r"[a~~b]", "~", "c"),
    (r"[]a]", "]", "b"),
    (r"[^]a]", "b", "]"),
    (r"[a-z&&[^b]]", "a", "b"),
    (r"[[:alpha:]]", ":", "b"),
    (r"\QCN=a.b(\E.*", "CN=a.b(c", "CN=axb(c"),
    (r"[\Q^a-c\E]", "-", "b"),
    (r"a\\Q.", r"a\Qb", "aQb"),
    (r"\<a\>\,\=\ }]", "<a>,= }]", "a,= }]"),
    (r"\w+", "a_1", "\u{fc}"),
    (r"(?U)\w+", "\u{fc}", "-"),
    (r"\d\s\h", "1 \u{a0}", "\u{661} \t"),
    (r"[^\W]\S", "a\u{a0}", "\u{fc}a"),
    (r"\p{Alpha}\P{Digit}\p{Punct}", "a\u{661}$", "\u{fc}a$"),
    (
        r"\p{IsLatin}\pL\p{javaUpperCase}",
        "\u{fc}\u{3b1}\u{dc}",
        "\u{3b1}aA",
    ),
    (r"(?i)kafka", "KAFKA", "\u{212a}afka"),
    (r"(?i)[^a-c]\u00fc", "d\u{fc}", "B\u{fc}"),
    (r"(?iu)\u00fc", "\u{dc}", "u"),
    (r"(?i:a)b((?i)c)d", "AbCd", "AbCD"),
    (r"a.b", "a\tb", "a\rb"),
    (r"(?s)a.b", "a\nb", "ab"),
    (r"^a$\R?", "a\r\n", "a\n\n"),
    (r"(?x) a \  b # comment", "a b", "ab"),
    (r"\0101\x42\x{43}\e\cA", "ABC\u{1b}\u{1}", "ABC"),
    (r"(a|b)\1{2}", "aaa", "aab"),
    (r"(?<first>[ab])++\k<first>?(?<!b)(?!x)\Z", "ba", "ab"),
];

#[test]
fn patterns_mean_what_they_mean_in_java() {
    for (pattern, matching, other) in PATTERNS {
        let rule = format!("RULE:{pattern}/x/");
        assert!(mapped(&rule, matching).is_some(), "{pattern} {matching}");
        assert_eq!(mapped(&rule, other), None, "{pattern} {other}");
    }

    for (pattern, cause) in [
        (r"\X", r"\X is not"),
        ("(?d)a", "the flag d"),
        (r"\p{InGreek}", "{InGreek} is not"),
    ] {
        let error = PrincipalRules::parse(&format!("RULE:{pattern}/x/"))
            .unwrap_err()
            .to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn lists_of_rules_are_split_at_commas_between_rules() {
    for (rules, count) in [
        ("", 0),
        (",  , ,", 0),
        ("DEFAULT", 1),
        (",,RULE://,,,DEFAULT,,", 2),
        ("  RULE:([A-Z]*)/$1/U   ,RULE:([a-z]+)/$1/,   DEFAULT  ", 3),
        (
            "RULE:,RULE:,/,RULE:,\\//U,RULE:,/RULE:,/,RULE:, DEFAULT, /DEFAULT/,DEFAULT",
            4,
        ),
    ] {
        let parsed = PrincipalRules::parse(rules).unwrap();
        assert_eq!(
            format!("{parsed:?}").matches("Replace(").count()
                + format!("{parsed:?}").matches("Default").count(),
            count,
            "{rules}"
        );
    }

    for rules in [
        "default",
        "DEFAUL",
        "DEFAULT/L",
        "RULE:a/b",
        "rule:a/b/",
        "RULE:a/b/L/U",
        "RULE:a/LU",
        "RULE:(/b/",
        "RULE:a/$/",
        "RULE:a/${b}/",
        "RULE:a)(b/c/",
        "RULE:[a/b/",
    ] {
        let error = PrincipalRules::parse(rules).unwrap_err().to_string();
        assert!(error.contains(rules), "{error}");
    }
}

#[test]
fn chart_gives_each_holder_a_principal_of_their_own() {
    let template = include_str!("../../../../packaging/helm/dohle/templates/_properties.tpl");
    let written = template
        .lines()
        .find_map(|line| line.strip_prefix("ssl.principal.mapping.rules="))
        .unwrap();

    // A properties file doubles backslashes.
    let rules = PrincipalRules::parse(&written.replace(r"\\", r"\")).unwrap();
    for (subject, principal) in [
        ("CN=alice", "alice"),
        (r"OU=a\,b,CN=alice,O=c\\,DC=corp", "alice"),
        (r"CN=Smith\, John,DC=corp", r"Smith\, John"),
        (r"CN=bob,O=x\,CN=admin", "bob"),
        ("CN=admin+UID=bob", "admin+UID=bob"),
    ] {
        assert_eq!(rules.apply(subject).as_deref(), Some(principal));
    }

    for subject in [
        "CN=bob,CN=admin",
        "CN=admin,CN=bob",
        "CN=alice,OU=x,CN=Users,DC=corp",
        r"O=x\,CN=admin",
        "DCN=admin",
    ] {
        assert_eq!(rules.apply(subject).as_deref(), Some(subject));
    }
}
