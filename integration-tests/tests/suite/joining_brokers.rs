//! A broker of Dohle beside a node of Apache Kafka: what it sends to Kafka, and with whose rights.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::java::JvmPermits;
use dohle_integration_tests::nodes::{self, Nodes, Purpose, Quorum, Roles, kafka_release};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use libtest_mimic::Trial;

use crate::command_line::dohle;
use crate::raw_connection::{
    METADATA, RECORD, RawConnection, batch, header, produce_request, produced,
};
use crate::stage::{Suite, trial_with_brokers, with_tools};

const TOPIC_AUTHORIZATION_FAILED: i16 = 29;
const CLUSTER_AUTHORIZATION_FAILED: i16 = 31;
const UNSUPPORTED_VERSION: i16 = 35;
const DELEGATION_TOKEN_NOT_FOUND: i16 = 62;
const DELEGATION_TOKEN_OWNER_MISMATCH: i16 = 63;
const DELEGATION_TOKEN_AUTHORIZATION_FAILED: i16 = 65;

const SETTINGS: &str = "sasl.enabled.mechanisms=PLAIN
listener.name.users.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
user_alice=\"secret\" user_bob=\"secret\";
delegation.token.secret.key=key
log.cleaner.enable=false
min.insync.replicas=2
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS";
/// Dohle's broker allows and forwards everything, so that it is Kafka's controller that refuses.
const LENIENT: &str = "allow.everyone.if.no.acl.found=true";

const ONE: &[u8] = &[0, 0, 0, 1];
const NONE: &[u8] = &[0; 4];
const NULL: &[u8] = &[0xff; 4];
const TIMEOUT: &[u8] = &[0, 0, 0x75, 0x30];
const HOUR: &[u8] = &3_600_000_i64.to_be_bytes();
/// The empty tagged fields of flexible versions.
const TAGS: &[u8] = &[0];

pub(crate) fn trials(_suite: &Arc<Suite>) -> Vec<Trial> {
    let trial = |release: &'static str| {
        let name = format!(
            "joining_brokers::kafka_{}_gets_no_harm_and_denies_clients",
            release.replace('.', "_")
        );

        trial_with_brokers(name, move || with_tools(|_| join(release)))
            .with_ignored_flag(release != "4.4")
    };

    ["3.9", "4.0", "4.1", "4.2", "4.3", "4.4"].map(trial).into()
}

fn join(release: &str) -> Result<()> {
    let kafka = kafka_release(release)?;
    let _permit = JvmPermits::acquire(1);

    let nodes = nodes::with_roles([(1, Roles::Combined), (2, Roles::Broker)])?
        .quorum(Quorum::Static)
        .listener("USERS", "SASL_PLAINTEXT", Purpose::Clients)
        .settings(SETTINGS)
        .node(1, |node| node.program = kafka)
        .node(2, |node| node.set(LENIENT))
        .start()?;

    let outcome = replicate(&nodes).and_then(|()| {
        // Afterwards, Kafka logs an exception for each denied request, whichever broker has forwarded it.
        let traces: Vec<_> = nodes[1]
            .whole_log()
            .into_iter()
            .filter(|line| line.contains("Exception"))
            .collect();
        ensure!(
            traces.is_empty(),
            "Kafka has logged exceptions: {traces:#?}"
        );

        check_rights(&nodes, release)
    });

    outcome.with_context(|| nodes.last_words())
}

/// Each kind of broker leads a topic, whose record needs the other one.
fn replicate(nodes: &Nodes) -> Result<()> {
    for (topic, leader, replicas) in [("t", 1, "1:2"), ("u", 2, "2:1")] {
        let create = [
            "kafka-topics",
            "--create",
            "--topic",
            topic,
            "--replica-assignment",
            replicas,
        ];

        let created = dohle(&[&create[..], &["--bootstrap-server", &nodes[2].address()]].concat())?;
        ensure!(
            created.status.success(),
            "cannot create {topic}: {created:?}"
        );

        let mut connection = RawConnection::to(&nodes[leader].address())?;
        wait_for("a record on both replicas", PATIENCE, || {
            let answer = connection
                .call(&produce_request(topic, &batch(0, 1, &RECORD)))
                .ok()?;
            (produced(topic, &answer).ok()?.0 == 0).then_some(())
        })?;
    }

    Ok(())
}

fn log_in(nodes: &Nodes, user: &str) -> Result<RawConnection> {
    let mut connection = RawConnection::to(&nodes[2].listener("USERS")?.address())?;
    let token = format!("\0{user}\0secret");
    let size = u32::try_from(token.len())?.to_be_bytes();
    for request in [
        [&header(17, 1), &b"\0\x05PLAIN"[..], &[]],
        [&header(36, 1), &size[..], token.as_bytes()],
    ] {
        ensure!(
            code_at(&connection.call(&request.concat())?, 0)? == 0,
            "{user} cannot log in"
        );
    }

    Ok(connection)
}

fn code_at(answer: &[u8], position: usize) -> Result<i16> {
    let code = answer.get(position..).and_then(<[u8]>::first_chunk);
    code.map(|code| i16::from_be_bytes(*code))
        .with_context(|| format!("truncated answer: {answer:02x?}"))
}

/// A request by its API, version and the parts of its body, with the position of the error code in its response, and
/// that code.
type Denial<'a> = (i16, i16, &'a [&'a [u8]], usize, i16);

/// Sends every request that brokers forward. Alice has no rights at all, and the broker has every right.
fn check_rights(nodes: &Nodes, release: &str) -> Result<()> {
    let topic = TOPIC_AUTHORIZATION_FAILED;
    let cluster = CLUSTER_AUTHORIZATION_FAILED;
    let acl: &[u8] = b"\x02\0\x01t\x03\0\x0aUser:alice\0\x01*\x02\x03";
    let retention: &[u8] = b"\0\x0cretention.ms";
    let voter: &[u8] = &[[0, 0, 0, 7], [9; 4], [9; 4], [9; 4], [9; 4]].concat();
    let denials: [Denial<'_>; 18] = [
        (
            19,
            4,
            &[ONE, b"\0\x01n", ONE, &[0, 1], NONE, NONE, TIMEOUT, &[0]],
            11,
            topic,
        ),
        (20, 3, &[ONE, b"\0\x01t", TIMEOUT], 11, topic),
        (30, 1, &[ONE, acl], 8, cluster),
        (31, 1, &[ONE, acl], 8, cluster),
        (
            33,
            1,
            &[ONE, b"\x02\0\x01t", ONE, retention, b"\0\x011", &[0]],
            8,
            topic,
        ),
        (
            37,
            1,
            &[ONE, b"\0\x01t", &[0, 0, 0, 2], NULL, TIMEOUT, &[0]],
            11,
            topic,
        ),
        (
            38,
            3,
            &[TAGS, b"\x05User\x04bob\x01", HOUR, TAGS],
            1,
            DELEGATION_TOKEN_AUTHORIZATION_FAILED,
        ),
        (43, 1, &[&[0], NULL, TIMEOUT], 4, cluster),
        (
            44,
            0,
            &[ONE, b"\x02\0\x01t", ONE, retention, b"\0\0\x011", &[0]],
            8,
            topic,
        ),
        (
            45,
            0,
            &[
                TAGS,
                TIMEOUT,
                b"\x02\x02t\x02",
                NONE,
                &[2],
                ONE,
                TAGS,
                TAGS,
                TAGS,
            ],
            5,
            cluster,
        ),
        (
            49,
            0,
            &[
                ONE,
                ONE,
                b"\0\x04user\0\x03bob",
                ONE,
                b"\0\x12producer_byte_rate",
                &[0; 8],
                &[1, 0],
            ],
            8,
            cluster,
        ),
        (
            51,
            0,
            &[TAGS, b"\x02\x04bob\x01", TAGS, &[1], TAGS],
            10,
            cluster,
        ),
        (
            55,
            0,
            &[
                TAGS,
                b"\x02\x13__cluster_metadata\x02",
                NONE,
                TAGS,
                TAGS,
                TAGS,
            ],
            1,
            cluster,
        ),
        (
            57,
            1,
            &[
                TAGS,
                TIMEOUT,
                b"\x02\x0egroup.version\0\0\x02",
                TAGS,
                &[0],
                TAGS,
            ],
            5,
            cluster,
        ),
        (64, 0, &[TAGS, ONE, TAGS], 5, cluster),
        (
            80,
            0,
            &[TAGS, b"\x02c", TIMEOUT, voter, &[1], TAGS],
            5,
            cluster,
        ),
        (81, 0, &[TAGS, b"\x02c", voter, TAGS], 5, cluster),
        (
            94,
            0,
            &[TAGS, &[0, 0, 0, 7], TAGS],
            5,
            if release == "4.4" {
                cluster
            } else {
                UNSUPPORTED_VERSION
            },
        ),
    ];

    let mut alice = log_in(nodes, "alice")?;
    let mut bob = log_in(nodes, "bob")?;

    let mut wrong = Vec::new();
    for (api_key, version, body, position, expected) in denials {
        let answer = alice.call(&[header(api_key, version), body.concat()].concat());
        let answer = answer.with_context(|| format!("API {api_key}"))?;
        if code_at(&answer, position)? != expected {
            wrong.push(format!(
                "API {api_key} is not refused with {expected}: {}",
                answer.escape_ascii()
            ));
        }
    }

    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));

    // Only its owner may renew a token or let it expire. The response ends with its HMAC and the throttle time.
    let token = bob.call(&[&header(38, 1), NONE, HOUR].concat())?;
    ensure!(code_at(&token, 0)? == 0, "bob gets no token: {token:02x?}");

    let hmac = &token[token.len() - (4 + 64 + 4)..token.len() - 4];
    // Kafka's controller looks tokens up in a cache, which it fills some time after its response.
    wait_for("the token in the cache of the controller", PATIENCE, || {
        let answer = bob.call(&[&header(39, 1), hmac, HOUR].concat()).ok()?;
        (code_at(&answer, 0).ok()? != DELEGATION_TOKEN_NOT_FOUND).then_some(())
    })?;

    for api_key in [39, 40] {
        let request = [&header(api_key, 1), hmac, HOUR].concat();
        let codes = [
            code_at(&alice.call(&request)?, 0)?,
            code_at(&bob.call(&request)?, 0)?,
        ];
        ensure!(
            codes == [DELEGATION_TOKEN_OWNER_MISMATCH, 0],
            "API {api_key} answers {codes:?}"
        );
    }

    alice.call(&[&header(METADATA, 4), ONE, b"\0\x01n", &[1]].concat())?;
    nodes[2]
        .wait_for_log(&[
            "cannot create a topic on first use",
            "TopicAuthorizationFailed",
        ])
        .map(drop)
}
