//! The registry of a node with SCRAM and ACLs, which serves HTTPS. The rights are those of the manual.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::broker::binary;
use dohle_integration_tests::certificates::Certificates;
use dohle_integration_tests::nodes::{Nodes, Purpose, Quorum, combined};
use dohle_integration_tests::process::{run_to_end, said};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use serde_json::{Value, json};

use super::api::{Answer, CONTENT_TYPE, TIMED_OUT};
use super::servers::url_in;

const ADMIN: &str = "admin:admin-secret";
const ALICE: &str = "alice:alice-secret";
const FORBIDDEN: i64 = 40301;
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";

/// A right, as options of `kafka-acls`, and the requests that need it.
type Row = (&'static str, Vec<(&'static str, Value)>);

/// No right implies a later one, and each request is a valid change both before and after the earlier ones.
fn rows() -> [Row; 5] {
    let long = json!({"schema": "\"long\""});
    let level = json!({"compatibility": "NONE"});
    let registrations = vec![
        ("POST /subjects/orders-value/versions", long.clone()),
        ("POST /subjects/:.test:orders-key/versions", long.clone()),
    ];

    let deletions = vec![
        ("DELETE /subjects/orders-value/versions/1", Value::Null),
        ("DELETE /subjects/orders-key", Value::Null),
    ];

    let of_the_cluster = vec![
        ("PUT /config", level.clone()),
        ("PUT /mode/invoices-value", json!({"mode": "READONLY"})),
        (
            "POST /subjects/:.old:orders-value/versions",
            json!({"schema": "\"bytes\"", "id": 500, "version": 1}),
        ),
        ("POST /dohle/take-over", Value::Null),
        ("PUT /dohle/next-id", json!({"id": 1000})),
    ];

    [
        ("--operation Write --topic orders", registrations),
        ("--operation Delete --topic orders", deletions),
        (
            "--operation Describe --operation AlterConfigs --topic invoices",
            vec![("PUT /config/invoices-value", level)],
        ),
        (
            "--operation Write --topic acme_ --resource-pattern-type prefixed",
            vec![("POST /subjects/acme%2Fmoney.proto/versions", long)],
        ),
        (
            "--operation Describe --operation AlterConfigs --cluster",
            of_the_cluster,
        ),
    ]
}

pub(super) fn logins_and_rights() -> Result<()> {
    let mut node = SecuredNode::start()?;
    let int = json!({"schema": "\"int\""});
    for subject in ["orders-key", "orders-value", "payments-value"] {
        node.check_allowed(ADMIN, &format!("POST /subjects/{subject}/versions"), &int)?;
    }

    node.check_allowed(
        ADMIN,
        "PUT /mode/:.old:orders-value",
        &json!({"mode": "IMPORT"}),
    )?;

    for account in [None, Some("alice:guess"), Some("nobody:guess")] {
        for (request, body) in [
            ("GET /subjects", &Value::Null),
            ("POST /subjects/other/versions", &int),
        ] {
            let answer = node.ask(account, request, body)?;
            ensure!(answer.status == 401, "{request} as {account:?}: {answer:?}");
        }
    }

    let subjects = node.ask(Some(ALICE), "GET /subjects", &Value::Null)?;
    ensure!(
        subjects.body == json!(["orders-key", "orders-value", "payments-value"]),
        "{subjects:?}"
    );

    let rows = rows();
    for (index, (right, requests)) in rows.iter().enumerate() {
        for (request, body) in rows[index..].iter().flat_map(|(_, requests)| requests) {
            node.check_denied(request, body)
                .with_context(|| format!("before {right}"))?;
        }

        node.allow("alice", right)?;
        requests
            .iter()
            .try_for_each(|(request, body)| node.check_allowed(ALICE, request, body))?;
    }

    node.check_denied(
        "POST /subjects/payments-value/versions",
        &json!({"schema": "\"long\""}),
    )?;
    node.check_denied("DELETE /subjects/payments-value", &Value::Null)?;

    node.check_denied(
        "PUT /config/orders-value",
        &json!({"compatibility": "FULL"}),
    )?;
    check_old_password(&node)?;

    let log = node.nodes[1].whole_log().join("\n");
    ensure!(!log.contains("-secret"), "the log has a password:\n{log}");

    node.nodes[1].stop()
}

/// Once a change has shown that a password is no longer valid, it reads nothing either.
fn check_old_password(node: &SecuredNode) -> Result<()> {
    let mut command = Command::new(binary()?);
    command.args([
        "kafka-configs",
        "--bootstrap-server",
        &node.nodes.bootstrap(),
        "--alter",
        "--user",
        "alice",
    ]);

    command.args(["--add-config", "SCRAM-SHA-512=[password=new-secret]"]);
    run_to_end(command)?;
    wait_for("the refusal of the old password", PATIENCE, || {
        node.send(Some(ALICE), "DELETE /subjects/payments-value", &Value::Null)
            .ok()
            .filter(|it| it.status == 401)
    })?;

    let answer = node.ask(Some(ALICE), "GET /subjects", &Value::Null)?;
    ensure!(
        answer.status == 401,
        "the old password still reads: {answer:?}"
    );

    Ok(())
}

/// The node itself and the tools are the super user `ANONYMOUS`, on the open listener.
struct SecuredNode {
    nodes: Nodes,
    url: String,
    /// The file with the certificate of the authority.
    authority: String,
}

impl SecuredNode {
    fn start() -> Result<Self> {
        let mut builder =
            combined(1)?
                .quorum(Quorum::Standalone)
                .listener("USERS", "SASL_SSL", Purpose::Clients);
        for user in ["admin", "alice", "registry"] {
            let account = format!("SCRAM-SHA-512=[name={user},password={user}-secret]");
            builder = builder.format_options(&["--add-scram", &account]);
        }

        let certificates = Certificates::make(builder.folder(), &[], "unused")?;
        let client_file = builder.folder().join("registry.properties");
        let login = format!(
            "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n\
             sasl.jaas.config={SCRAM} username=\"registry\" password=\"registry-secret\";\n"
        );
        fs::write(&client_file, login + &certificates.trust_settings()?)?;

        let tls = certificates.node_settings()?;
        let key_store = tls
            .lines()
            .filter(|line| line.starts_with("ssl.key") && !line.contains(".type="));
        let https: String = key_store.map(|line| format!("registry.{line}\n")).collect();
        let settings = format!(
            "registry.listener=127.0.0.1:0\n\
             registry.command.config={}\n\
             authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
             super.users=User:admin;User:ANONYMOUS\n\
             transaction.state.log.num.partitions=1\n\
             transaction.state.log.replication.factor=1\n\
             transaction.state.log.min.isr=1\n\
             listener.name.users.sasl.enabled.mechanisms=SCRAM-SHA-512\n\
             listener.name.users.scram-sha-512.sasl.jaas.config={SCRAM};\n\
             {https}{tls}",
            client_file.display()
        );

        let nodes = builder.settings(&settings).start()?;
        let url = url_in(&nodes[1].wait_for_log(&["the schema registry is at"])?)?;
        ensure!(url.starts_with("https://"), "the registry is at {url}");

        let node = Self {
            nodes,
            url,
            authority: certificates.path("trust/ca.pem"),
        };

        let operations =
            "--operation Read --operation Write --operation Create --operation DescribeConfigs";
        node.allow(
            "registry",
            &format!("--topic _schemas --topic _schemas-guard {operations}"),
        )?;

        node.allow(
            "registry",
            "--transactional-id dohle-registry-_schemas --operation Write",
        )?;

        Ok(node)
    }

    fn allow(&self, user: &str, right: &str) -> Result<()> {
        let mut command = Command::new(binary()?);
        command.args([
            "kafka-acls",
            "--bootstrap-server",
            &self.nodes.bootstrap(),
            "--add",
        ]);

        command
            .args(["--allow-principal", &format!("User:{user}")])
            .args(right.split(' '));
        run_to_end(command)
    }

    /// Sends a request with curl, which checks the certificate. `account` is `USER:PASSWORD`.
    fn send(&self, account: Option<&str>, request: &str, body: &Value) -> Result<Answer> {
        let (method, path) = request
            .split_once(' ')
            .context("a request has a method and a path")?;
        let url = format!("{}{path}", self.url);
        let text = body.to_string();
        let seconds = PATIENCE.as_secs().to_string();

        let mut arguments = vec![
            "--disable",
            "--silent",
            "--show-error",
            "--include",
            "--noproxy",
            "*",
        ];

        arguments.extend([
            "--max-time",
            &seconds,
            "--cacert",
            &self.authority,
            "--request",
            method,
            &url,
        ]);

        arguments.extend(account.into_iter().flat_map(|account| ["--user", account]));

        if !body.is_null() {
            arguments.extend(["--header", CONTENT_TYPE, "--data", &text]);
        }

        Answer::parse(&said("curl", &arguments)?)
    }

    /// Repeats a request while the registry asks for that.
    fn ask(&self, account: Option<&str>, request: &str, body: &Value) -> Result<Answer> {
        wait_for(&format!("an answer to {request}"), PATIENCE, || match self
            .send(account, request, body)
        {
            Ok(answer) if answer.has_code(TIMED_OUT) => None,
            other => Some(other),
        })?
    }

    fn check_denied(&self, request: &str, body: &Value) -> Result<()> {
        let answer = self.ask(Some(ALICE), request, body)?;
        ensure!(
            answer.status == 403 && answer.has_code(FORBIDDEN),
            "{request} is not denied: {answer:?}"
        );
        Ok(())
    }

    /// A broker learns of an ACL a moment after it has been confirmed, so the request is repeated until it succeeds.
    fn check_allowed(&self, account: &str, request: &str, body: &Value) -> Result<()> {
        let mut last = None;
        let allowed = wait_for(&format!("the success of {request}"), PATIENCE, || {
            let result = last.insert(self.send(Some(account), request, body));
            result
                .as_ref()
                .is_ok_and(|answer| answer.status == 200)
                .then_some(())
        });

        allowed.with_context(|| format!("the last answer is {last:?}"))
    }
}
