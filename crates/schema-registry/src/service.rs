//! The steps of a request: log in, catch up, decide, and for a change: authorize, fence, decide again and commit.

use std::convert::Infallible;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use dohle_http::server::{Addresses, Port};
use dohle_seams::live::LiveRandomness;
use dohle_seams::{Backoff, jitter};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{
    AUTHORIZATION, CONTENT_TYPE, EXPECT, HeaderValue, ORIGIN, WWW_AUTHENTICATE,
    X_CONTENT_TYPE_OPTIONS,
};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, StatusCode};
use serde_json::json;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::access::{Access, Caller};
use crate::api::{self, Answer, ApiRequest, Decision, Freshness, Right};
use crate::body::{self, Bodies};
use crate::error::{ApiError, Code};
use crate::topic::{Failure, Topic, Transaction};

const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";
/// No further attempt at catching up begins after this time. It outlasts the session of a frozen broker.
const FAILOVER_TIME_MAX: Duration = Duration::from_secs(12);
/// The time limit for the attempts at a change, which may also have to compete with other instances.
const CHANGE_TIME_MAX: Duration = Duration::from_secs(20);
/// The delay between attempts to write down lost ids.
const RECORD_AGAIN: Duration = Duration::from_secs(2);

pub(crate) struct Service {
    port: Port,
    allows_ambiguous_indexes: bool,
    warn: fn(&str),
    pub(crate) topic: Topic,
    access: Rc<Access>,
    bodies: Bodies,
    /// The changes of one instance take turns, or they would fence each other.
    turn: Mutex<()>,
}

impl Service {
    pub(crate) fn new(
        port: Port,
        allows_ambiguous_indexes: bool,
        warn: fn(&str),
        topic: Topic,
        access: Access,
    ) -> Self {
        Self {
            port,
            allows_ambiguous_indexes,
            warn,
            topic,
            access: Rc::new(access),
            bodies: Bodies::new(),
            turn: Mutex::default(),
        }
    }

    pub(crate) async fn respond(
        &self,
        addresses: Addresses,
        request: Request<Incoming>,
    ) -> Response<Full<Bytes>> {
        let (head, mut body) = request.into_parts();
        // Such a client waits for permission to send its body, and takes a refusal instead.
        let asks_first = head.headers.contains_key(EXPECT);
        let is_reading = head.method == Method::GET;
        let answer =
            self.answer(addresses, head, &mut body)
                .await
                .and_then(|answer| match answer {
                    Answer::Json(list) if is_reading && list.is_array() => {
                        self.bodies.hold_list(list.to_string())
                    }
                    Answer::Json(value) => Ok(value.to_string().into()),
                    Answer::Text(text) => Ok(text.into()),
                });

        if !asks_first {
            body::discard(&mut body).await;
        }

        let (status, body) = match answer {
            Ok(bytes) => (200, bytes),
            Err(ApiError { code, message }) => (
                code.status(),
                json!({"error_code": code as u16, "message": message})
                    .to_string()
                    .into(),
            ),
        };

        let mut response = Response::new(Full::new(body));
        *response.status_mut() =
            StatusCode::from_u16(status).expect("all codes begin with a status");
        response
            .headers_mut()
            .insert(CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
        response
            .headers_mut()
            .insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));

        if response.status() == StatusCode::UNAUTHORIZED {
            response.headers_mut().insert(
                WWW_AUTHENTICATE,
                HeaderValue::from_static("Basic realm=\"Dohle\""),
            );
        }

        response
    }

    async fn answer(
        &self,
        Addresses { local, peer }: Addresses,
        head: Parts,
        body: &mut Incoming,
    ) -> Result<Answer, ApiError> {
        // The root shows nothing, and health checks ask for it under any name.
        if head.uri.path() != "/" {
            self.port
                .check_host(local, &head.headers)
                .map_err(|error| Code::Forbidden.because(error.to_string()))?;
        }

        // Otherwise any web page could change the registry of a developer who visits it.
        if head.headers.contains_key(ORIGIN) {
            return Err(Code::Forbidden.because(
                "The registry refuses requests of web pages, which have the header Origin.",
            ));
        }

        let caller = self
            .access
            .authenticate(
                peer,
                head.headers.get(AUTHORIZATION).map(HeaderValue::as_bytes),
            )
            .await?;

        let (body, _share) = self.bodies.read(body).await?;
        let mut request = ApiRequest::new(head.method, &head.uri, body)?.sent_with(&head.headers);
        request.allows_ambiguous_indexes = self.allows_ambiguous_indexes;

        let mut answer = self
            .carry_out(peer, head.uri.path(), &request, &caller)
            .await?;
        if let Answer::Json(value) = &mut answer
            && api::is_old_client(&head.headers)
        {
            api::remove_newer_members(&request, value);
        }

        Ok(answer)
    }

    async fn carry_out(
        &self,
        peer: IpAddr,
        path: &str,
        request: &ApiRequest,
        caller: &Caller,
    ) -> Result<Answer, ApiError> {
        let decision = self.decide_freshly(request).await?;
        let Some(change) = decision.change else {
            return Ok(decision.answer);
        };

        self.access.authorize(caller, &change.right).await?;

        let method = &request.method;
        let user = &*caller.name();

        // It is logged first, because a caller who hangs up ends this future, perhaps after the commit.
        tracing::info!(user, %peer, %method, path, "the schema registry makes a change");

        if let Some(problem) = change.warning {
            (self.warn)(&format!(
                "the schema registry takes a file at {path} that `dohle server` refuses by default. {problem}"
            ));
        }

        let answer = self.change(request, caller, change.right).await;
        if let Err(error) = &answer {
            tracing::warn!(user, %method, path, error = ?error.message, "a change of the schema registry has failed");
        }

        answer
    }

    /// Writes down the highest ids whenever the topic has lost them, before an instance that has never seen them gives
    /// them out again. It does not create the topic, which an operator may be about to restore.
    pub(crate) async fn record_lost_ids(&self) -> Infallible {
        let mut has_warned = false;
        loop {
            let _ = timeout(RECORD_AGAIN, self.topic.reloaded()).await;

            if !self.topic.exists()
                || !self.topic.state().is_own()
                || self.topic.state().id_notes().is_empty()
            {
                continue;
            }

            let _turn = self.turn.lock().await;
            let result = self.commit_id_notes().await;
            if let Err(Failure::Transient(error) | Failure::Lasting(error)) = &result
                && !has_warned
            {
                tracing::warn!(%error, "only this schema registry knows the highest ids, and cannot write them down yet");
            }

            has_warned = result.is_err();
        }
    }

    async fn commit_id_notes(&self) -> Result<(), Failure> {
        let transaction = Transaction::begin(&self.topic).await?;
        let revision = self.topic.state().revision();

        let notes = self.topic.state().id_notes();
        if notes.is_empty() {
            Ok(())
        } else {
            transaction.commit(&notes, revision).await
        }
    }

    fn decide(&self, request: &ApiRequest) -> Result<Decision, ApiError> {
        api::decide(&self.topic.state(), &self.topic.site(), request)
    }

    /// Decides on a state that is new enough for the request.
    async fn decide_freshly(&self, request: &ApiRequest) -> Result<Decision, ApiError> {
        let freshness = api::freshness(&self.topic.state(), request);
        let known = || {
            self.decide(request)
                .ok()
                .filter(|decision| decision.change.is_none())
        };

        let may_be_old = match freshness {
            Freshness::Any => true,
            Freshness::LatestIfAvailable => self.topic.is_away(),
            Freshness::Latest => false,
        };

        if let Some(decision) = may_be_old.then(known).flatten() {
            return Ok(decision);
        }

        let of_former_topic = || {
            self.topic
                .former_states()
                .iter()
                .find_map(|it| api::decide_in_former(it, &self.topic.state(), request))
        };

        if let Some(decision) = (freshness == Freshness::Any)
            .then(of_former_topic)
            .flatten()
        {
            return Ok(decision);
        }

        let deadline = Instant::now() + FAILOVER_TIME_MAX;
        let mut retries = Backoff::constant(Duration::from_millis(100)).retry_until(deadline);
        loop {
            let Err(error) = self.topic.catch_up().await else {
                return self.decide(request);
            };
            if let Some(decision) = (freshness != Freshness::Latest).then(known).flatten() {
                return Ok(decision);
            }
            if !error.is_temporary() || !retries.wait().await {
                return Err(error);
            }
        }
    }

    /// Makes attempts until one has an outcome. The caller has the right `granted`.
    async fn change(
        &self,
        request: &ApiRequest,
        caller: &Caller,
        granted: Right,
    ) -> Result<Answer, ApiError> {
        let deadline = Instant::now() + CHANGE_TIME_MAX;
        let busy =
            |_| Code::StoreTimedOut.because("Earlier changes are still waiting for the brokers.");
        let _turn = timeout(CHANGE_TIME_MAX, self.turn.lock())
            .await
            .map_err(busy)?;

        let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
        let mut unsure = None;
        loop {
            match self.attempt(request, caller, &granted, &mut unsure).await {
                Ok(answer) => return Ok(answer),
                Err(Failure::Transient(_)) if Instant::now() < deadline => {
                    sleep(jitter(backoff.next_delay(), &LiveRandomness)).await;
                }
                Err(Failure::Transient(mut error)) if unsure.is_some() => {
                    error.message += " The change may have been made.";
                    return Err(error);
                }
                Err(Failure::Transient(error) | Failure::Lasting(error)) => return Err(error),
            }
        }
    }

    /// Makes one attempt at a change. `unsure` is the last transaction that may have been committed, with its answer.
    async fn attempt<'a>(
        &'a self,
        request: &ApiRequest,
        caller: &Caller,
        granted: &Right,
        unsure: &mut Option<(Transaction<'a>, Answer)>,
    ) -> Result<Answer, Failure> {
        let transaction = Transaction::begin(&self.topic).await?;

        if let Some((_, answer)) = unsure.take().filter(|(earlier, _)| earlier.is_committed()) {
            return Ok(answer);
        }

        let revision = self.topic.state().revision();
        let Decision { answer, change } = self.decide(request)?;
        let Some(change) = change else {
            return Ok(answer);
        };

        if change.right != *granted {
            self.access.authorize(caller, &change.right).await?;
        }

        let committed = transaction.commit(&change.records, revision).await;
        *unsure = Some((transaction, answer.clone()));
        committed.map(|()| answer)
    }
}
