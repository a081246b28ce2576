//! The proxy of `dohle dev`, which answers requests with errors, delays responses, or loses them, as a test asks.
//!
//! The proxy stands between an application and the brokers' listener for clients. Nodes, the schema registry and the
//! console use another listener, so no rule can hit them, and the broker has no code for any of this.
//!
//! A test adds a [`Rule`] to the [`Proxy`], which [serves](Proxy::serve) one acceptor for each broker.
//!
//! # One request
//! Like a broker, the proxy handles the requests of a connection one at a time. It decodes a request, and the rules
//! decide on its `Treatment`. What an error has hit never reaches the broker. The rest of the request does, and both
//! results form one response. A frame that the proxy cannot decode passes unchanged, and the broker judges it.
//!
//! # Modules
//! | Module | Job |
//! | --- | --- |
//! | `rule`, `rules` | pure: one rule, which is valid; all rules, and how often they have fired |
//! | `apis` | pure: the errors of each API, how its requests are split, and where its responses have the error |
//! | `treatment`, `selector` | pure: what becomes of one request; the topics and groups that a rule means |
//! | `gaps` | pure: keeps the batches of an idempotent producer from overtaking one that an error has hit |
//! | `proxy`, `frames` | the connections |

mod apis;
mod frames;
mod gaps;
mod proxy;
mod rule;
mod rules;
mod selector;
#[cfg(test)]
mod tests;
mod treatment;

pub use proxy::Proxy;
pub use rule::{Effect, Rule, RuleError, Scope, api_named, error_named};
pub use rules::RuleId;
