//! Runs a consumer for a tool, until the tool has enough records, none arrives in time, or a signal ends it.

use std::process::ExitCode;
use std::time::Duration;

use dohle_client::{Consumer, ConsumerError, ReadOutcome, Sink, Subscription};

use crate::options::Options;
use crate::signals::{GRACE, interrupted, within_grace};
use crate::tool::{Ended, Failure, warn};
use crate::topics::TopicFilter;

/// A receiver of records that decides how its tool ends.
pub(crate) trait ToolSink: Sink {
    /// The exit status once the sink is done.
    fn status(&self) -> ExitCode;

    /// The result of the tool if no record arrives in time.
    fn time_out(&mut self) -> Ended;
}

impl From<ConsumerError> for Failure {
    fn from(error: ConsumerError) -> Self {
        match error {
            ConsumerError::Client(error) => error.into(),
            other => Self::text(other.to_string()),
        }
    }
}

/// Reads `--include`, or else `--topic`.
pub(crate) fn subscription(options: &Options) -> Result<Subscription, Failure> {
    let Some(text) = options.value("include")? else {
        return Ok(Subscription::Topic(options.text("topic")?.to_owned()));
    };

    let filter = TopicFilter::new(text)?;
    Ok(Subscription::Matching(Box::new(move |topic| {
        filter.matches(topic)
    })))
}

/// Reads until the sink is done, no record arrives within `patience`, or a signal ends the tool. Then commits and
/// leaves the group.
pub(crate) async fn consume(
    mut consumer: Consumer,
    sink: &mut impl ToolSink,
    patience: Option<Duration>,
) -> Ended {
    let ended = tokio::select! {
        biased;
        status = interrupted() => Err(status),
        outcome = consumer.read(sink, patience) => Ok(outcome),
    };
    let ended = ended.map(|outcome| match outcome {
        Ok(ReadOutcome::Done) => Ok(sink.status()),
        Ok(ReadOutcome::TimedOut) => sink.time_out(),
        Err(error) => Err(error.into()),
    });

    if ended.is_err() {
        within_grace(consumer.finish_delivery(sink)).await;
    }

    let is_closed = tokio::select! {
        () = consumer.close(if ended.is_err() { GRACE } else { Consumer::CLOSE_TIMEOUT }) => true,
        _ = interrupted() => false,
    };
    if !is_closed {
        warn(
            "The consumer has not left its group, whose next member may read the last records again",
        );
    }

    ended.unwrap_or_else(Ok)
}
