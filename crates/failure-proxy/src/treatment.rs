//! What becomes of one request.

use std::time::Duration;

use bytes::Bytes;
use dohle_protocol::header::{RequestHeader, decode_responder, encode_response_header};
use dohle_protocol::{ApiKey, DecodeError, ErrorCode, Message, Reader, Request, Writer};

use crate::apis::{self, Failable, Visitor};
use crate::gaps::Gaps;
use crate::rule::Effect;
use crate::rules::{RuleId, Rules};
use crate::selector::{Selector, TopicNames};

/// Makes the response of a request that errors have hit, given the broker's response to the rest of it.
type Refusal = Box<dyn FnOnce(Option<Bytes>) -> Result<Bytes, DecodeError> + Send>;

/// What the proxy does with a request. Frames are without their size.
pub(crate) struct Treatment {
    /// The API and the version, unless the frame is none of Kafka's requests.
    pub(crate) api: Option<(ApiKey, i16)>,
    /// What the broker gets. `None` if errors have hit all of the request.
    pub(crate) forwarded: Option<Bytes>,
    pub(crate) expects_response: bool,
    pub(crate) refusal: Option<Refusal>,
    /// How long the response is held back, unless that rule is removed first.
    pub(crate) delay: Option<(RuleId, Duration)>,
    /// Whether the connection is closed instead of a response.
    pub(crate) closes: bool,
    pub(crate) fired: Vec<RuleId>,
}

impl Treatment {
    /// Decides on a request. Of the rules with the same effect on the same part of it, the oldest fires.
    pub(crate) fn decide(
        frame: &Bytes,
        rules: &Rules,
        names: &TopicNames,
        gaps: &mut Gaps,
    ) -> Self {
        let mut treatment = Self {
            api: None,
            forwarded: Some(frame.clone()),
            expects_response: true,
            refusal: None,
            delay: None,
            closes: false,
            fired: Vec::new(),
        };

        // Old clients send the tokens of SASL as frames without a header.
        let mut body = Reader::new(frame);
        let Ok(header) = RequestHeader::decode(&mut body) else {
            return treatment;
        };
        let Some(api) = ApiKey::from_code(header.api_key) else {
            return treatment;
        };

        treatment.api = Some((api, header.api_version));

        let decision = Decision {
            treatment: &mut treatment,
            header,
            body,
            rules,
            names,
            gaps,
        };

        if apis::visit(api, decision).is_none() {
            for (id, rule) in rules.of_api(api) {
                treatment.disturb(id, rule.effect);
            }
        }

        treatment
    }

    /// Applies a delay or the loss of the response, unless an older rule has done the same, or has left no response.
    fn disturb(&mut self, id: RuleId, effect: Effect) {
        match effect {
            _ if self.closes => return,
            Effect::Delay(time) if self.delay.is_none() => self.delay = Some((id, time)),
            Effect::LostResponse => self.closes = true,
            Effect::Delay(_) | Effect::Error(_) => return,
        }

        self.fired.push(id);
    }
}

/// The decision on a request whose API can fail with an error.
struct Decision<'a> {
    treatment: &'a mut Treatment,
    header: RequestHeader,
    body: Reader<'a>,
    rules: &'a Rules,
    names: &'a TopicNames,
    gaps: &'a mut Gaps,
}

impl Visitor for Decision<'_> {
    type Output = ();

    fn visit<Q: Failable>(mut self) {
        let version = self.header.api_version;
        let Ok(mut request) = Q::decode(&mut self.body, version) else {
            return;
        };

        let is_adapted = request.adapt();
        let treatment = self.treatment;
        treatment.expects_response = request.expects_response();

        let mut rest = Some(request);
        let mut refusals = Vec::new();
        for (id, rule) in self.rules.of_api(Q::KEY) {
            // A younger rule gets what the errors of older ones have left, and what a lost response has not.
            let Some(request) = rest.clone().filter(|_| !treatment.closes) else {
                break;
            };

            let split = request.split(&Selector {
                scope: &rule.scope,
                names: self.names,
            });

            match (split.selected, rule.effect) {
                (None, _) => {}
                (Some(selected), Effect::Error(error)) => {
                    selected.open_gaps(self.gaps);
                    refusals.push(selected.refusal(error, version));
                    rest = split.rest;
                    treatment.fired.push(id);
                }
                (Some(_), effect) => treatment.disturb(id, effect),
            }
        }

        if let Some(split) = rest.take().map(|request| request.split_at_gaps(self.gaps)) {
            let refuse = |request: Q| request.refusal(ErrorCode::OutOfOrderSequenceNumber, version);
            refusals.extend(split.selected.map(refuse));
            rest = split.rest;
        }

        if is_adapted || !refusals.is_empty() {
            treatment.forwarded = rest.map(|rest| request_frame(&self.header, &rest));
        }

        if let Some(refusal) = refusals.into_iter().reduce(merged::<Q>) {
            // This is how Kafka tells a producer with acks=0 of an error.
            treatment.closes |= !treatment.expects_response;

            let header = self.header;
            let respond = move |answer| response_frame::<Q>(&header, answer, refusal);
            treatment.refusal = Some(Box::new(respond));
        }
    }
}

fn merged<Q: Failable>(mut response: Q::Response, other: Q::Response) -> Q::Response {
    Q::merge(&mut response, other);
    response
}

pub(crate) fn request_frame<Q: Request>(header: &RequestHeader, request: &Q) -> Bytes {
    let mut writer = Writer::new();
    header.encode(&mut writer);
    request.encode(&mut writer, header.api_version);
    writer.into_bytes()
}

/// The broker's answer to a part of the request, if it has got one, together with the refusal of the other part.
fn response_frame<Q: Failable>(
    header: &RequestHeader,
    answer: Option<Bytes>,
    refusal: Q::Response,
) -> Result<Bytes, DecodeError> {
    let version = header.api_version;
    let response = match answer {
        Some(answer) => merged::<Q>(decode_response::<Q>(&answer, version)?, refusal),
        None => refusal,
    };

    let mut writer = Writer::new();
    encode_response_header(&mut writer, Q::KEY, version, header.correlation_id);
    response.encode(&mut writer, version);
    Ok(writer.into_bytes())
}

pub(crate) fn decode_response<Q: Request>(
    frame: &Bytes,
    version: i16,
) -> Result<Q::Response, DecodeError> {
    let mut reader = Reader::new(frame);
    let _correlation_id = reader.int32()?;
    decode_responder(&mut reader, Q::KEY, version)?;

    Q::Response::decode(&mut reader, version)
}
