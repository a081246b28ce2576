//! Requests to a registry.

use std::io::{Read, Write};
use std::net::TcpStream;

use anyhow::{Context, Result, ensure};
use dohle_integration_tests::waiting::{PATIENCE, wait_for};
use serde_json::{Value, json};

pub(super) const CONTENT_TYPE: &str = "Content-Type: application/vnd.schemaregistry.v1+json";
/// The error code of a change in a registry that is read-only.
const NOT_PERMITTED: i64 = 42205;
/// The error code that asks the caller to try again.
pub(super) const TIMED_OUT: i64 = 50002;

#[derive(Debug)]
pub(crate) struct Answer {
    pub(super) status: u16,
    pub(crate) body: Value,
}

impl Answer {
    /// Reads a whole response, with its head.
    pub(super) fn parse(response: &str) -> Result<Self> {
        let (head, body) = response
            .split_once("\r\n\r\n")
            .with_context(|| format!("no body in {response:?}"))?;
        let status = head
            .split(' ')
            .nth(1)
            .with_context(|| format!("no status in {head:?}"))?;

        let body =
            serde_json::from_str(body).with_context(|| format!("no JSON in {response:?}"))?;
        Ok(Self {
            status: status.parse()?,
            body,
        })
    }

    pub(super) fn has_code(&self, code: i64) -> bool {
        self.body["error_code"] == code
    }
}

/// A registry without TLS and logins.
#[derive(Clone)]
pub(crate) struct Api {
    pub(crate) url: String,
}

impl Api {
    /// Sends a request once. `request` has a method and a path, and a null `body` stands for none.
    pub(super) fn send(&self, request: &str, body: &Value) -> Result<Answer> {
        let address = self.url.trim_start_matches("http://").trim_end_matches('/');
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let length = body.len();
        let text = format!(
            "{request} HTTP/1.0\r\nHost: {address}\r\n{CONTENT_TYPE}\r\nContent-Length: {length}\r\n\r\n{body}"
        );

        let mut stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.write_all(text.as_bytes())?;

        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Answer::parse(&response)
    }

    /// Repeats a request while the registry asks for that, as it may on a busy machine.
    pub(crate) fn ask(&self, request: &str, body: &Value) -> Result<Answer> {
        wait_for(
            &format!("an answer to {request}"),
            PATIENCE,
            || match self.send(request, body) {
                Ok(answer) if answer.has_code(TIMED_OUT) => None,
                other => Some(other),
            },
        )?
    }

    /// The body of the answer to a request that must succeed.
    pub(super) fn call(&self, request: &str, body: &Value) -> Result<Value> {
        let answer = self.ask(request, body)?;
        ensure!(
            answer.status == 200,
            "{request} with {body} at {}: {answer:?}",
            self.url
        );

        Ok(answer.body)
    }

    pub(super) fn get(&self, path: &str) -> Result<Value> {
        self.call(&format!("GET {path}"), &Value::Null)
    }

    /// Registers the [schema] of this name under the subject of this name, and returns its id.
    pub(super) fn register(&self, name: &str) -> Result<i64> {
        let (request, body) = registration(name);
        id_in(&self.call(&request, &body)?)
    }

    /// Checks that a new schema is refused, with a message that has the word `reason`.
    pub(super) fn check_refused(&self, name: &str, reason: &str) -> Result<()> {
        let (request, body) = registration(name);
        let answer = self.ask(&request, &body)?;
        let has_reason = answer.body["message"]
            .as_str()
            .is_some_and(|message| message.contains(reason));
        ensure!(
            answer.has_code(NOT_PERMITTED) && has_reason,
            "{request}: {answer:?}"
        );

        Ok(())
    }

    /// Checks that an id stands for the [schema] of this name.
    pub(super) fn check_id(&self, id: i64, name: &str) -> Result<()> {
        let found = self.get(&format!("/schemas/ids/{id}"))?;
        ensure!(
            found["schema"] == schema(name),
            "the id {id} of {name} is {found} at {}",
            self.url
        );

        Ok(())
    }
}

/// The canonical text of an Avro schema that no other name has.
pub(super) fn schema(name: &str) -> String {
    format!(r#"{{"type":"record","name":"{name}","fields":[]}}"#)
}

/// The request and the body that register the [schema] of this name under the subject of this name.
pub(super) fn registration(name: &str) -> (String, Value) {
    (
        format!("POST /subjects/{name}/versions"),
        json!({"schema": schema(name)}),
    )
}

pub(super) fn id_in(body: &Value) -> Result<i64> {
    body["id"]
        .as_i64()
        .with_context(|| format!("no id in {body}"))
}
