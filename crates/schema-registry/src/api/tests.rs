//! Requests against a topic in memory, which tests can compact and read again.

mod confluent;
mod contexts;
mod deleting;
mod foreign;
mod indexes;
mod losses;
mod old_clients;
mod registering;

use std::collections::HashMap;

use hyper::HeaderMap;
use hyper::header::USER_AGENT;
use serde_json::{Value, json};

use super::{Answer, ApiRequest, Decided, decide};
use crate::continuity::{Site, Writer};
use crate::records::Record;
use crate::state::{Origin, State};

#[derive(Default)]
struct Registry {
    state: State,
    log: Vec<(i64, Record, Origin)>,
    end_offset: i64,
    site: Site,
    /// Most tests stand for a registry that has taken such files, as version 0.4.0 did.
    refuses_ambiguous_indexes: bool,
}

impl Registry {
    fn append(&mut self, record: Record, origin: Origin) {
        self.state.apply(self.end_offset, &record, origin);

        let writer = Writer {
            cluster_id: self.site.cluster_id.clone(),
            leader_epoch: self.site.leader_epoch,
        };
        self.state.note_writer(&record, writer);

        self.log.push((self.end_offset, record, origin));
        self.end_offset += 1;
    }

    fn append_foreign(&mut self, key: &str, value: Option<Value>) {
        let record = Record {
            key: key.to_owned().into(),
            value: value.map(|it| it.to_string().into()),
        };
        self.append(record, Origin::Foreign);
    }

    /// Keeps the last record of each key unless it is a tombstone, and reads the topic as a new instance would.
    fn compact(&mut self) {
        self.log.retain(|(.., origin)| *origin != Origin::Aborted);

        let last: HashMap<_, _> = self
            .log
            .iter()
            .map(|(offset, record, _)| (record.key.clone(), *offset))
            .collect();
        self.log
            .retain(|(offset, record, _)| last[&record.key] == *offset && record.value.is_some());

        self.state = State::default();
        self.log
            .iter()
            .for_each(|(offset, record, origin)| self.state.apply(*offset, record, *origin));
    }

    /// `line` has the method and the address.
    fn decide(&self, line: &str, body: &Value) -> Decided {
        self.decide_for("", line, body)
    }

    /// Like [`Self::decide`], for a client with this `User-Agent`.
    fn decide_for(&self, agent: &str, line: &str, body: &Value) -> Decided {
        let (method, address) = line.split_once(' ').unwrap();
        let headers = HeaderMap::from_iter([(USER_AGENT, agent.parse().unwrap())]);
        let request = ApiRequest::new(
            method.parse().unwrap(),
            &address.parse().unwrap(),
            body.to_string().into(),
        )?;

        let mut request = request.sent_with(&headers);
        request.allows_ambiguous_indexes = !self.refuses_ambiguous_indexes;
        decide(&self.state, &self.site, &request)
    }

    /// Returns the answer, or the error code.
    fn send(&mut self, line: &str, body: &Value) -> Result<Value, u16> {
        self.send_as("", line, body)
    }

    fn send_as(&mut self, agent: &str, line: &str, body: &Value) -> Result<Value, u16> {
        let decision = self.decide_for(agent, line, body);
        let decision = decision.map_err(|error| error.code as u16)?;
        decision
            .change
            .into_iter()
            .flat_map(|it| it.records)
            .for_each(|record| self.append(record, Origin::Own));

        Ok(match decision.answer {
            Answer::Json(value) => value,
            Answer::Text(text) => json!(text),
        })
    }

    fn call(&mut self, line: &str) -> Result<Value, u16> {
        self.send(line, &Value::Null)
    }

    /// Returns the id and the version.
    fn register(&mut self, subject: &str, schema: &str) -> Result<(i64, i64), u16> {
        let answer = self.send(
            &format!("POST /subjects/{subject}/versions"),
            &json!({"schema": schema}),
        )?;

        Ok((
            answer["id"].as_i64().unwrap(),
            answer["version"].as_i64().unwrap(),
        ))
    }
}

/// The canonical text of an Avro record whose fields all have defaults.
fn record(fields: &[&str]) -> String {
    let fields: Vec<_> = fields
        .iter()
        .map(|name| format!(r#"{{"name":"{name}","type":"int","default":0}}"#))
        .collect();

    format!(
        r#"{{"type":"record","name":"Order","fields":[{}]}}"#,
        fields.join(",")
    )
}

#[test]
fn errors_have_confluents_codes() {
    let mut registry = Registry::default();
    registry.register("a", &record(&[])).unwrap();

    for (line, body, code) in [
        ("GET /subjects/b/versions", json!(null), 40401),
        ("GET /subjects/b/versions/1", json!(null), 40401),
        ("POST /subjects/b", json!({"schema": "\"int\""}), 40401),
        ("GET /subjects/a/versions/2", json!(null), 40402),
        (
            "POST /compatibility/subjects/a/versions/2",
            json!({"schema": "\"int\""}),
            40402,
        ),
        ("GET /schemas/ids/2", json!(null), 40403),
        // Apicurio #2226: 40401 here stopped ksqlDB.
        ("POST /subjects/a", json!({"schema": "\"int\""}), 40403),
        ("GET /config/a", json!(null), 40408),
        ("GET /mode/a", json!(null), 40409),
        (
            "POST /subjects/a/versions",
            json!({"schema": "\"int\""}),
            409,
        ),
        ("POST /subjects/a/versions", json!({"schema": "{"}), 42201),
        ("POST /subjects/a/versions", json!({}), 42201),
        (
            "POST /subjects/a/versions",
            json!({"schema": "{}", "schemaType": "XML"}),
            42201,
        ),
        (
            "POST /subjects/b/versions",
            json!({"schema": "// nothing", "schemaType": "PROTOBUF"}),
            42201,
        ),
        ("GET /subjects/a/versions/0", json!(null), 42202),
        ("PUT /config", json!({"compatibility": "SIDEWAYS"}), 42203),
        ("PUT /mode", json!({"mode": "FORWARD"}), 42204),
        ("PUT /mode", json!({"mode": "IMPORT"}), 42205),
        (
            "POST /subjects/a%0A/versions",
            json!({"schema": "\"int\""}),
            42208,
        ),
        (
            "POST /subjects/b/versions",
            json!({"schema": format!("\"int\"{}", " ".repeat(1 << 20))}),
            42209,
        ),
        // Karapace #1273: a 404 without this body stopped JavaScript's producers.
        ("GET /unknown", json!(null), 404),
    ] {
        assert_eq!(registry.send(line, &body), Err(code), "{line}");
    }
}

#[test]
fn what_is_left_out_is_refused_by_name() {
    let rules = json!({"schema": "\"int\"", "ruleSet": {"domainRules": [{"name": "mask"}]}});
    for (line, body, name) in [
        ("POST /subjects/a/versions", rules, "rule sets"),
        ("PUT /config/a", json!({"alias": "b"}), "alias"),
        ("GET /exporters", json!(null), "exporters"),
    ] {
        let message = Registry::default().decide(line, &body).unwrap_err().message;
        assert!(message.contains(name), "{message}");
    }
}

#[test]
fn each_change_names_its_right() {
    let mut registry = Registry::default();
    registry.register("orders-value", &record(&[])).unwrap();

    for (line, body, right) in [
        (
            "POST /subjects/orders-key/versions",
            json!({"schema": "\"int\""}),
            r#"Topic(Write, "orders")"#,
        ),
        (
            "DELETE /subjects/orders-value",
            json!(null),
            r#"Topic(Delete, "orders")"#,
        ),
        (
            "DELETE /subjects/orders-value/versions/1",
            json!(null),
            r#"Topic(Delete, "orders")"#,
        ),
        (
            "PUT /config/orders-value",
            json!({"compatibility": "NONE"}),
            r#"Topic(AlterConfigs, "orders")"#,
        ),
        (
            "PUT /config/:.staging:",
            json!({"compatibility": "NONE"}),
            "Cluster",
        ),
        ("PUT /config", json!({"compatibility": "NONE"}), "Cluster"),
        (
            "PUT /mode/orders-value",
            json!({"mode": "READONLY"}),
            "Cluster",
        ),
        ("POST /dohle/take-over", json!(null), "Cluster"),
        ("PUT /dohle/next-id", json!({"id": 9}), "Cluster"),
    ] {
        assert_eq!(
            format!(
                "{:?}",
                registry.decide(line, &body).unwrap().change.unwrap().right
            ),
            right,
            "{line}"
        );
    }
}
