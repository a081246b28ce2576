//! The state machine of a SASL login, as in Kafka's `SaslServerAuthenticator`. It knows neither bytes nor credentials,
//! and time is passed in.
//!
//! ```text
//! HandshakeOrVersions -> Handshake -> Authenticate <-> Evaluate -> Complete
//!                                          ^                          |
//!                                          +---- re-authentication ---+
//! ```
//!
//! Every state can lead to `Failed`, after which nothing is served.

use std::time::Duration;

use bytes::Bytes;
use dohle_security::{SaslMechanism, Session};
use tokio::time::Instant;

use super::mechanisms::{Evaluation, Exchange};

/// How a client sends its tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Framing {
    /// Tokens are sent in SaslAuthenticate requests.
    Requests,
    /// Tokens are sent in frames without a header, after version 0 of SaslHandshake.
    Raw,
}

/// A frame, as far as it matters to the login.
#[derive(Debug)]
pub(super) enum Input {
    /// An ApiVersions request. If its version is not supported, the client will ask again.
    ApiVersions {
        is_supported_version: bool,
    },
    /// A SaslHandshake request. The mechanism is `None` if its name is unknown.
    Handshake {
        mechanism: Option<SaslMechanism>,
        framing: Framing,
    },
    Token(Bytes),
    /// A request of any other API.
    OtherRequest,
    /// A request of the login that cannot be decoded, with the reason.
    Malformed(&'static str),
}

/// What to do with a frame.
#[derive(Debug)]
pub(super) enum Action {
    /// Pass the request on to its handler.
    Serve,
    /// Let the mechanism evaluate the token, and pass the result to [`Login::on_evaluation`].
    Evaluate {
        mechanism: SaslMechanism,
        exchange: Option<Exchange>,
        token: Bytes,
    },
    Reply(Reply),
}

/// The outcome of a frame that is not served.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reply {
    /// The handshake has succeeded.
    MechanismAccepted,
    /// The client must answer this token.
    Challenge(Vec<u8>),
    /// The login is complete. The client gets a last token, and the lifetime of its session if that ends.
    Authenticated {
        session: Session,
        token: Vec<u8>,
        lifetime: Option<Duration>,
    },
    /// The request has no effect, because the client is logged in. The connection stays open.
    AlreadyAuthenticated,
    /// The client gets an error after a delay, and the connection is closed. Clients do not try again.
    Failed(Failure),
    /// The connection is closed without a response, for this reason. Clients try again.
    Close(&'static str),
}

/// Why a login has failed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Failure {
    /// The listener has not enabled the mechanism.
    #[error("the listener has not enabled the client's SASL mechanism")]
    UnsupportedMechanism,
    /// The client asks for the versions in the middle of its login.
    #[error("the client has sent ApiVersions in the middle of its login")]
    IllegalState,
    /// The credentials are not accepted. The message is for the client.
    #[error("{0}")]
    Authentication(String),
}

/// What the login expects next.
#[derive(Debug, Default)]
enum State {
    #[default]
    HandshakeOrVersions,
    Handshake,
    /// A token. There is no exchange before the first one.
    Authenticate {
        mechanism: SaslMechanism,
        framing: Framing,
        exchange: Option<Exchange>,
    },
    /// The evaluation of a token.
    Evaluate {
        mechanism: SaslMechanism,
        framing: Framing,
    },
    Complete,
    Failed,
}

/// The login of one connection.
#[derive(Debug, Default)]
pub(super) struct Login {
    state: State,
    /// The result of the last complete login. It remains valid during a re-authentication.
    authenticated: Option<(SaslMechanism, Session)>,
}

impl Login {
    /// Whether the client has completed a login, even if its session has ended since.
    pub(super) fn is_authenticated(&self) -> bool {
        self.authenticated.is_some()
    }

    /// The mechanism and the session of the last complete login.
    pub(super) fn authenticated(&self) -> Option<&(SaslMechanism, Session)> {
        self.authenticated.as_ref()
    }

    /// How the next frame must be decoded.
    pub(super) fn framing(&self) -> Framing {
        match self.state {
            State::Authenticate { framing, .. } => framing,
            _ => Framing::Requests,
        }
    }

    /// Handles the next frame. `enabled` are the mechanisms of the listener.
    pub(super) fn on_frame(
        &mut self,
        input: Input,
        enabled: &[SaslMechanism],
        now: Instant,
    ) -> Action {
        let session = self.authenticated.as_ref().map(|(_, session)| session);
        let reply = match (input, &mut self.state, session) {
            (Input::Malformed(reason), ..) => Reply::Close(reason),
            (
                Input::Token(token),
                State::Authenticate {
                    mechanism,
                    framing,
                    exchange,
                },
                _,
            ) => {
                let mechanism = *mechanism;
                let framing = *framing;
                let exchange = exchange.take();
                self.state = State::Evaluate { mechanism, framing };
                return Action::Evaluate {
                    mechanism,
                    exchange,
                    token,
                };
            }
            (Input::Token(_), _, Some(_)) => Reply::AlreadyAuthenticated,
            (Input::Handshake { mechanism, .. }, _, Some(_)) => self.reauthenticate(mechanism),
            (
                Input::Handshake { mechanism, framing },
                State::HandshakeOrVersions | State::Handshake,
                None,
            ) => match mechanism.filter(|mechanism| enabled.contains(mechanism)) {
                Some(mechanism) => self.begin(mechanism, framing),
                None => Reply::Failed(Failure::UnsupportedMechanism),
            },
            // A re-authentication that has only begun proves nothing, and so does not prolong the session.
            (_, _, Some(session)) if session.has_ended(now) => {
                Reply::Close("the session has ended")
            }
            // This includes requests between the steps of a re-authentication.
            (_, _, Some(_)) => return Action::Serve,
            (
                Input::ApiVersions {
                    is_supported_version,
                },
                State::HandshakeOrVersions,
                None,
            ) => {
                if is_supported_version {
                    self.state = State::Handshake;
                }
                return Action::Serve;
            }
            (Input::ApiVersions { .. }, State::Authenticate { .. }, None) => {
                Reply::Failed(Failure::IllegalState)
            }
            (_, _, None) => Reply::Close("a request before the login is complete"),
        };

        Action::Reply(self.ending_on_failure(reply))
    }

    /// Handles the result of [`Action::Evaluate`]. `session_max` is `connections.max.reauth.ms` of the mechanism, if it
    /// is set.
    pub(super) fn on_evaluation(
        &mut self,
        evaluation: Evaluation,
        session_max: Option<Duration>,
        now: Instant,
    ) -> Reply {
        let State::Evaluate { mechanism, framing } = self.state else {
            return self.ending_on_failure(Reply::Close("no token is being evaluated"));
        };

        let former = self
            .authenticated
            .as_ref()
            .map(|(_, session)| session.principal());
        let reply = match evaluation {
            Evaluation::Challenge(token, exchange) => {
                self.state = State::Authenticate {
                    mechanism,
                    framing,
                    exchange: Some(exchange),
                };

                Reply::Challenge(token)
            }
            Evaluation::Success { principal, .. }
                if former.is_some_and(|former| *former != principal) =>
            {
                Reply::Failed(Failure::Authentication(
                    "Cannot change principals during re-authentication".to_owned(),
                ))
            }
            Evaluation::Success {
                principal,
                token,
                lifetime,
                is_token_authenticated,
            } => {
                let lifetime = lifetime.into_iter().chain(session_max).min();
                let session = match lifetime {
                    Some(lifetime) => Session::until(principal, now + lifetime),
                    None => Session::of(principal),
                };
                let session = session.token_authenticated(is_token_authenticated);
                *self = Self {
                    state: State::Complete,
                    authenticated: Some((mechanism, session.clone())),
                };

                Reply::Authenticated {
                    session,
                    token,
                    lifetime,
                }
            }
            Evaluation::Failure(message) => Reply::Failed(Failure::Authentication(message)),
            // The credentials may be valid, and an error would make the client give up.
            Evaluation::Unavailable => Reply::Close("the token cannot be validated now"),
        };

        self.ending_on_failure(reply)
    }

    fn begin(&mut self, mechanism: SaslMechanism, framing: Framing) -> Reply {
        self.state = State::Authenticate {
            mechanism,
            framing,
            exchange: None,
        };
        Reply::MechanismAccepted
    }

    fn reauthenticate(&mut self, requested: Option<SaslMechanism>) -> Reply {
        match &self.authenticated {
            // A session without an end cannot be renewed.
            Some((_, session)) if !session.is_limited() => Reply::AlreadyAuthenticated,
            &Some((mechanism, _)) if requested == Some(mechanism) => {
                self.begin(mechanism, Framing::Requests)
            }
            _ => Reply::Close("another mechanism than before"),
        }
    }

    /// Makes sure that frames which have arrived after a failure are not served.
    fn ending_on_failure(&mut self, reply: Reply) -> Reply {
        if matches!(reply, Reply::Failed(_) | Reply::Close(_)) {
            *self = Self {
                state: State::Failed,
                authenticated: None,
            };
        }

        reply
    }
}

#[cfg(test)]
mod tests {
    use dohle_security::SaslMechanism::{OAuthBearer, Plain};
    use dohle_security::scram::ScramHash;

    use super::*;

    const TOO_EARLY: Reply = Reply::Close("a request before the login is complete");
    const ENDED: Reply = Reply::Close("the session has ended");
    const VERSIONS: Input = Input::ApiVersions {
        is_supported_version: true,
    };

    /// A login on a listener with PLAIN and OAUTHBEARER, and its clock.
    struct Fixture {
        login: Login,
        now: Instant,
        session_max: Option<Duration>,
    }

    fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    fn handshake(mechanism: SaslMechanism) -> Input {
        Input::Handshake {
            mechanism: Some(mechanism),
            framing: Framing::Requests,
        }
    }

    fn token() -> Input {
        Input::Token(Bytes::new())
    }

    fn success(user: &str, lifetime: Option<Duration>) -> Evaluation {
        Evaluation::user(user, Vec::new(), lifetime)
    }

    fn challenge() -> Evaluation {
        Evaluation::Challenge(vec![1], Exchange::InvalidBearerToken("status".to_owned()))
    }

    impl Fixture {
        fn new() -> Self {
            Self {
                login: Login::default(),
                now: Instant::now(),
                session_max: None,
            }
        }

        fn after_handshake() -> Self {
            let mut fixture = Self::new();
            assert_eq!(fixture.reply(handshake(Plain)), Reply::MechanismAccepted);
            fixture
        }

        fn of_alice(lifetime: Option<Duration>) -> Self {
            let mut fixture = Self::after_handshake();
            assert!(matches!(
                fixture.evaluate(success("alice", lifetime)),
                Reply::Authenticated { .. }
            ));
            fixture
        }

        fn send(&mut self, input: Input) -> Action {
            self.login.on_frame(input, &[Plain, OAuthBearer], self.now)
        }

        fn serves(&mut self, input: Input) -> bool {
            matches!(self.send(input), Action::Serve)
        }

        fn reply(&mut self, input: Input) -> Reply {
            match self.send(input) {
                Action::Reply(reply) => reply,
                other => panic!("{other:?}"),
            }
        }

        /// Sends a token, for which the mechanism returns `evaluation`.
        fn evaluate(&mut self, evaluation: Evaluation) -> Reply {
            assert!(matches!(
                self.send(token()),
                Action::Evaluate {
                    mechanism: Plain,
                    ..
                }
            ));

            self.login
                .on_evaluation(evaluation, self.session_max, self.now)
        }
    }

    #[test]
    fn nothing_is_served_before_the_login_is_complete() {
        assert_eq!(Fixture::new().reply(Input::OtherRequest), TOO_EARLY);
        assert_eq!(Fixture::new().reply(token()), TOO_EARLY);
        assert_eq!(
            Fixture::after_handshake().reply(Input::OtherRequest),
            TOO_EARLY
        );
        assert_eq!(
            Fixture::after_handshake().reply(handshake(Plain)),
            TOO_EARLY
        );

        let mut challenged = Fixture::after_handshake();
        assert_eq!(challenged.evaluate(challenge()), Reply::Challenge(vec![1]));
        assert_eq!(challenged.reply(Input::OtherRequest), TOO_EARLY);

        let mut evaluating = Fixture::after_handshake();
        evaluating.send(token());
        assert_eq!(evaluating.reply(Input::OtherRequest), TOO_EARLY);
        assert!(Fixture::of_alice(None).serves(Input::OtherRequest));
    }

    #[test]
    fn versions_are_answered_once_before_the_handshake() {
        let mut fixture = Fixture::new();
        assert!(fixture.serves(Input::ApiVersions {
            is_supported_version: false
        }));
        assert!(fixture.serves(VERSIONS));
        assert_eq!(fixture.reply(VERSIONS), TOO_EARLY);
        assert_eq!(
            Fixture::after_handshake().reply(VERSIONS),
            Reply::Failed(Failure::IllegalState)
        );
        assert!(Fixture::of_alice(None).serves(VERSIONS));
    }

    #[test]
    fn handshake_needs_an_enabled_mechanism() {
        for mechanism in [None, Some(SaslMechanism::Scram(ScramHash::Sha256))] {
            let reply = Fixture::new().reply(Input::Handshake {
                mechanism,
                framing: Framing::Requests,
            });
            assert_eq!(reply, Reply::Failed(Failure::UnsupportedMechanism));
        }
    }

    #[test]
    fn mechanism_gets_its_exchange_back_with_the_next_token() {
        let mut fixture = Fixture::after_handshake();
        fixture.evaluate(challenge());

        assert!(matches!(
            fixture.send(token()),
            Action::Evaluate {
                exchange: Some(Exchange::InvalidBearerToken(_)),
                ..
            }
        ));
    }

    #[test]
    fn tokens_are_raw_only_during_the_first_login() {
        let raw = || Input::Handshake {
            mechanism: Some(Plain),
            framing: Framing::Raw,
        };
        let mut fixture = Fixture::new();
        fixture.reply(raw());
        fixture.evaluate(challenge());
        assert_eq!(fixture.login.framing(), Framing::Raw);

        fixture.evaluate(success("alice", Some(seconds(10))));
        assert_eq!(fixture.login.framing(), Framing::Requests);
        assert_eq!(fixture.reply(raw()), Reply::MechanismAccepted);
        assert_eq!(fixture.login.framing(), Framing::Requests);
    }

    #[test]
    fn session_ends_with_the_credentials_or_the_limit_of_the_listener() {
        for (of_credentials, of_listener, expected) in [
            (Some(5), Some(9), 5),
            (Some(9), Some(5), 5),
            (None, Some(9), 9),
        ] {
            let mut fixture = Fixture {
                session_max: of_listener.map(seconds),
                ..Fixture::after_handshake()
            };
            let reply = fixture.evaluate(success("alice", of_credentials.map(seconds)));
            assert!(
                matches!(reply, Reply::Authenticated { lifetime, .. } if lifetime == Some(seconds(expected)))
            );

            fixture.now += seconds(expected - 1);
            assert!(fixture.serves(Input::OtherRequest));

            fixture.now += seconds(1);
            assert_eq!(fixture.reply(Input::OtherRequest), ENDED);
        }
    }

    #[test]
    fn only_a_complete_reauthentication_prolongs_the_session() {
        for is_completed in [true, false] {
            let mut fixture = Fixture::of_alice(Some(seconds(10)));
            assert_eq!(fixture.reply(handshake(Plain)), Reply::MechanismAccepted);
            assert!(fixture.serves(Input::OtherRequest));

            fixture.now += seconds(10);
            fixture.evaluate(if is_completed {
                success("alice", Some(seconds(10)))
            } else {
                challenge()
            });
            assert_eq!(fixture.serves(Input::OtherRequest), is_completed);
        }
    }

    #[test]
    fn reauthentication_keeps_mechanism_and_principal() {
        let limited = || Fixture::of_alice(Some(seconds(10)));
        assert_eq!(
            limited().reply(handshake(OAuthBearer)),
            Reply::Close("another mechanism than before")
        );

        let mut fixture = limited();
        fixture.reply(handshake(Plain));
        assert!(matches!(
            fixture.evaluate(success("bob", None)),
            Reply::Failed(Failure::Authentication(_))
        ));
    }

    #[test]
    fn session_without_an_end_ignores_further_logins() {
        let mut fixture = Fixture::of_alice(None);
        assert_eq!(fixture.reply(handshake(Plain)), Reply::AlreadyAuthenticated);
        assert_eq!(fixture.reply(token()), Reply::AlreadyAuthenticated);
        assert!(fixture.serves(Input::OtherRequest));
    }

    #[test]
    fn failure_ends_the_session_and_permits_no_second_attempt() {
        for (evaluation, expected) in [
            (
                Evaluation::Failure("wrong".to_owned()),
                Reply::Failed(Failure::Authentication("wrong".to_owned())),
            ),
            (
                Evaluation::Unavailable,
                Reply::Close("the token cannot be validated now"),
            ),
        ] {
            let mut fixture = Fixture::of_alice(Some(seconds(10)));
            fixture.reply(handshake(Plain));
            assert_eq!(fixture.evaluate(evaluation), expected);

            for input in [Input::OtherRequest, VERSIONS, handshake(Plain), token()] {
                assert_eq!(fixture.reply(input), TOO_EARLY);
            }
        }
    }
}
