//! Runs real nodes under load, disturbs them, and checks their records. The failover measurement, the upgrade, the
//! soak, the journeys and the mirrors are plans for it: each chooses its nodes, its clients and its faults.
//!
//! A plan starts a [`cluster`], and a [`load`] on some [topics](topic). The clients report to the [`journal`], which
//! has the [`ledger`]. After one of the [`faults`], an [`audit`] reads the topics, and the ledger compares them with
//! the reports. [`replicas`] compares the files.

pub mod audit;
pub mod clocks;
pub mod cluster;
pub mod compacted;
pub mod faults;
pub mod groups;
pub mod history;
pub mod journal;
pub mod ledger;
pub mod librdkafka;
pub mod load;
pub mod logs;
pub mod record;
pub mod replicas;
pub mod topic;

use std::time::Duration;

use anyhow::{Result, anyhow};

use crate::interrupt::wait_for;

/// What a plan waits for, if anything. That is a violation only if it lasts.
pub type Behind = Option<String>;

/// Calls `behind` until it finds nothing to wait for.
///
/// # Errors
/// `behind` fails, the program was told to end, or `limit` has passed. The message then says what was behind.
pub fn wait_until(
    what: &str,
    limit: Duration,
    mut behind: impl FnMut() -> Result<Behind>,
) -> Result<()> {
    let mut lag = None;
    let waited = wait_for(what, limit, || {
        // A violation must not be reported with the lag of an earlier call.
        lag = None;
        lag = behind()?;
        Ok(lag.is_none().then_some(()))
    });

    waited.map_err(|error| match lag {
        Some(lag) => anyhow!("{error:#}: {lag}"),
        None => error,
    })
}

/// What is behind as long as an attempt fails.
pub fn unless_ok<T>(attempt: Result<T>) -> Behind {
    attempt.err().map(|error| format!("{error:#}"))
}

/// The kind of a violation, which is what its message begins with.
#[cfg(test)]
fn verdict<T>(outcome: Result<T>) -> String {
    match outcome {
        Ok(_) => "fine".to_owned(),
        Err(error) => {
            let message = error.root_cause().to_string();
            message.split(':').next().unwrap().to_owned()
        }
    }
}
