use std::io;
use std::path::{Path, PathBuf};

use super::*;
use crate::{ReferenceSource, ServerConfig, Settings};

const SECRET: &str = "hunter2";
const OAUTH: [&str; 2] = ["security.protocol=SASL_SSL", "sasl.mechanism=OAUTHBEARER"];
const ALLOWED: &str = "mirror.secrets.allowlist=/mirrors,env:SOURCE,https://login.example/token";

fn parse(lines: &[&str]) -> Result<MirrorConfig, String> {
    let pairs = ["bootstrap.servers=a:1"]
        .iter()
        .chain(lines)
        .map(|line| line.split_once('=').unwrap());

    MirrorConfig::parse(
        &pairs
            .map(|(name, value)| (name.into(), value.into()))
            .collect(),
    )
    .map_err(|it| it.to_string())
}

/// Has every file and variable. `/mirrors/link` leads out of its folder.
struct Machine;

impl ReferenceSource for Machine {
    fn file(&self, path: &Path) -> io::Result<Vec<u8>> {
        assert!(
            self.real_path(path)?.starts_with("/real/mirrors"),
            "{path:?} is read"
        );

        let modules = format!(
            "plain=PlainLoginModule required username=me password={SECRET};\n\
             keytab=Krb5LoginModule required useKeyTab=true keyTab=\"/broker/keytab\";\n\
             cache=Krb5LoginModule required useTicketCache=true;"
        );
        Ok(format!("password={SECRET}\nquoted=a\" keyTab=\"/b\n{modules}").into())
    }

    fn variable(&self, _: &str) -> Option<String> {
        Some(format!("{SECRET}\n"))
    }
}

impl SecretSource for Machine {
    fn real_path(&self, path: &Path) -> io::Result<PathBuf> {
        Ok(if path.ends_with("link") {
            "/broker/key".into()
        } else {
            format!("/real{}", path.display()).into()
        })
    }
}

fn resolve(broker: &[&str], line: &str) -> Result<ResolvedSecurity, String> {
    let mut settings = Settings::built_in();
    broker
        .iter()
        .for_each(|text| settings.set_override(text).unwrap());
    settings.resolve_references(&Machine);

    let secrets = ServerConfig::resolve(&settings)
        .map_err(|it| it.to_string())?
        .0
        .mirror_secrets();

    secrets
        .resolve(&parse(&[OAUTH[0], OAUTH[1], line])?.security, &Machine)
        .map_err(|it| it.to_string())
}

#[test]
fn patterns_match_whole_names_and_never_internal_topics() {
    let config = parse(&[
        "topics.include=orders, a{1,2},logs-.*,__.*",
        "topics.exclude=.*-debug",
    ])
    .unwrap();

    for name in ["orders", "aa", "logs-web", "__own"] {
        assert!(config.includes_topic(name), "{name}");
    }

    for name in [
        "orders2",
        "aaa",
        "logs-debug",
        "logs-/..",
        "__consumer_offsets",
        "__remote_log_metadata",
    ] {
        assert!(!config.includes_topic(name), "{name}");
    }

    assert_eq!(
        config.topics_include.unmatched(["a", "__b"].into_iter()),
        ["orders", "logs-.*"]
    );

    let defaults = parse(&[]).unwrap();
    assert_eq!(
        ["_schemas", "__own"].map(|name| defaults.includes_topic(name)),
        [true, false]
    );
    assert_eq!(
        ["a\nb", "console-consumer-1"].map(|id| defaults.includes_group(id)),
        [true, false]
    );
    assert!(!parse(&["groups.include="]).unwrap().includes_group(""));
}

#[test]
fn patterns_of_java_are_taken_unless_they_need_backtracking() {
    let names = ["shop.order-lines", "web.clicks", "web-clicks"];
    for (pattern, expected) in [
        (r"shop[\w-.]+", [true, false, false]),
        (r"^shop[\w-.]+$", [true, false, false]),
        (r"\Qweb.clicks\E", [false, true, false]),
        (r"\p{Alnum}+\.\p{Lower}+", [false, true, false]),
        // Java would read a class of the characters between the brackets.
        (r"[[:alpha:]]+-.*", [false, false, true]),
    ] {
        let patterns = NamePatterns::parse(pattern).unwrap();
        assert_eq!(names.map(|it| patterns.matches(it)), expected, "{pattern}");
    }

    let refusal = NamePatterns::parse("(?!.*test).+").unwrap_err();
    assert!(refusal.contains("look-around"), "{refusal}");
}

#[test]
fn excluded_topic_settings_add_to_the_local_ones() {
    let config = parse(&["mirror.topic.properties.exclude=retention.*"]).unwrap();
    let copied = ["retention.ms", "min.insync.replicas", "segment.ms"]
        .map(|name| config.copies_topic_config(name));
    assert_eq!(copied, [false, false, true]);
    assert!(config.has_own_retention() && !parse(&[]).unwrap().has_own_retention());
}

#[test]
fn invalid_settings_are_refused_by_name() {
    for line in [
        "topic.include=a",
        "topics.include=*",
        "topics.include=a)|(b",
        r"groups.include=(a)\1",
        "groups.exclude=((a{999}){999}){999}",
        "bootstrap.servers=",
        "bootstrap.servers=a:1,b",
        "mirror.num.replica.fetchers=0",
        "mirror.acls.enable=yes",
        "mirror.topic.properties.exclude=.*",
        "security.protocol=TLS",
        "ssl.truststore.location=/without/tls",
        "config.providers=file",
    ] {
        let error = parse(&[line]).unwrap_err();
        assert!(
            error.contains(line.split_once('=').unwrap().0),
            "{line}: {error}"
        );
    }

    assert!(
        parse(&[&format!("client.id={}", "a".repeat(40_000))])
            .unwrap_err()
            .contains("limited")
    );
    assert!(
        parse(&[OAUTH[0]])
            .unwrap_err()
            .contains("never uses the account of a broker")
    );
    assert!(
        parse(&[OAUTH[0], OAUTH[1], "sasl.login.read.timeout.ms=soon"])
            .unwrap_err()
            .contains("Not a number")
    );
}

#[test]
fn literal_secrets_are_refused_and_not_repeated() {
    for line in [
        "ssl.key.password=hunter2",
        "ssl.key.password=${env:A}hunter2${env:B}",
        "ssl.keystore.certificate.chain=-----BEGIN PRIVATE KEY----- hunter2",
        "sasl.oauthbearer.client.credentials.client.secret=hunter2",
        "sasl.oauthbearer.token.endpoint.url=https://me:hunter2@login.example/token",
        "sasl.oauthbearer.token.endpoint.url=https://login.example/token?key=hunter2",
        "bootstrap.servers=SASL_SSL://me:hunter2@a:1",
        "sasl.jaas.config=PlainLoginModule required password='hunter2';",
        "sasl.jaas.config=PlainLoginModule required password=a hunter2=b;",
        "sasl.jaas.config=PlainLoginModule required password=hunter2 password='${env:A}';",
        "sasl.jaas.config=PlainLoginModule required /* hunter2 */ password='${env:A}';",
        "sasl.jaas.config=PlainLoginModule required user_me=hunter2;",
        "sasl.jaas.config=OAuthBearerLoginModule required ssl.truststore.password=hunter2;",
        "hunter2==",
    ] {
        let error = parse(&[OAUTH[0], OAUTH[1], line]).expect_err(line);
        assert!(!error.contains(SECRET), "{error}");
    }
}

#[test]
fn only_allowed_places_are_used() {
    for line in [
        "ssl.key.password=${file:/mirrors/a:password}",
        "ssl.key.password=${directory:/mirrors:a}",
        "ssl.key.password=${env:SOURCE}",
        "ssl.keystore.location=/mirrors/a",
        "sasl.oauthbearer.token.endpoint.url=https://login.example/token",
        "sasl.oauthbearer.token.endpoint.url=file:///mirrors/token",
        "sasl.jaas.config=Krb5LoginModule required useKeyTab=true keyTab=\"/mirrors/keytab\";",
    ] {
        resolve(&[ALLOWED], line).expect(line);
        assert!(resolve(&[], line).expect_err(line).contains(ALLOWLIST));
    }

    for line in [
        "ssl.key.password=${file:/mirrors/../broker/a:password}",
        "ssl.key.password=${file:/mirrors2/a:password}",
        "ssl.key.password=${directory:/mirrors:link}",
        "ssl.key.password=${directory:/mirrors:/broker/a}",
        "ssl.key.password=${env:KAFKA_OPTS}",
        "ssl.key.password=${vault:a}",
        "ssl.keystore.location=/mirrors/link",
        "ssl.protocol=${env:SOURCE}",
        "sasl.oauthbearer.assertion.file=/broker/token",
        "sasl.oauthbearer.token.endpoint.url=https://login.example/token/../other",
        "sasl.oauthbearer.token.endpoint.url=file:/mirrors/%2e%2e/token",
        "sasl.oauthbearer.token.endpoint.url=${env:SOURCE}",
        "sasl.jaas.config=Krb5LoginModule required useTicketCache=\" TRUE\";",
        "sasl.jaas.config=Krb5LoginModule required useTicketCache=true ticketCache=\"KEYRING:0\";",
        "sasl.jaas.config=OAuthBearerLoginModule required ssl.keystore.location=\"/broker/a\";",
        "sasl.jaas.config=${file:/mirrors/a:keytab}",
        "sasl.jaas.config=${file:/mirrors/a:cache}",
        "sasl.jaas.config=${env:SOURCE}",
    ] {
        let error = resolve(&[ALLOWED], line).expect_err(line);
        assert!(!error.contains(SECRET), "{error}");
    }

    assert!(
        resolve(&["mirror.secrets.allowlist=/a,b"], "client.id=a")
            .unwrap_err()
            .contains("entry 2")
    );
}

#[test]
fn limits_of_a_provider_apply_as_well() {
    let class =
        "config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider";
    let broker = [
        ALLOWED,
        "config.providers=file",
        class,
        "config.providers.file.param.allowed.paths=/broker",
    ];

    assert!(
        resolve(&broker, "ssl.key.password=${file:/mirrors/a:password}")
            .unwrap_err()
            .contains("allowed.paths")
    );
    assert!(
        resolve(&broker, "ssl.key.password=${file:/broker/a:password}")
            .unwrap_err()
            .contains(ALLOWLIST)
    );
}

#[test]
fn resolved_values_stay_values_and_are_hidden() {
    let line =
        "sasl.jaas.config=a.PlainLoginModule required password=\"${file:/mirrors/a:quoted}\";";
    let module = &resolve(&[ALLOWED], line).unwrap().properties["sasl.jaas.config"];
    assert_eq!(
        module,
        r#"PlainLoginModule required password="a\" keyTab=\"/b";"#
    );

    for line in [
        "ssl.key.password=${env:SOURCE}",
        "sasl.jaas.config=${file:/mirrors/a:plain}",
    ] {
        let resolved = resolve(&[ALLOWED], line).unwrap();
        assert_eq!(resolved.redact("hunter2 is wrong"), "[hidden] is wrong");
        assert!(!format!("{resolved:?}").contains(SECRET));
    }
}
