//! The command lines of `dohle rebalance` and `dohle drain`.

use clap::{Args, value_parser};
use dohle_balancer::DEFAULT_TOLERANCE_PERCENT;
use dohle_client::admin::balance::{DEFAULT_MOVES_MAX, DEFAULT_THROTTLE};

use crate::own_commands::ClusterOptions;

/// The most moves that may run at a time. The journal has to hold them with the longest names of topics.
const MOVES_MAX: i64 = 50;
/// The default timeout, which is long enough for a restart.
const TIMEOUT_SECONDS: u32 = 300;

const REBALANCE_HELP: &str = "\
Without --yes, the command only shows the plan. Ctrl-C cancels the moves under way and restores the throttles. The same
command resumes a run that was cancelled or killed, from any machine.

Examples:
  dohle rebalance --bootstrap-server kafka-1:9092
  dohle rebalance --bootstrap-server kafka-1:9092 --yes --throttle 100MB";

const DRAIN_HELP: &str = "\
Without --yes, the command only shows the plan. It changes nothing if too few brokers or racks would remain, and with
--yes it succeeds only once the brokers are empty. Ctrl-C cancels the moves under way, and the same command resumes.

Examples:
  dohle drain 4 5 --yes           cordon brokers 4 and 5, and move their replicas away
  dohle drain 4 5 --unregister    after they were shut down: remove them from the cluster
  dohle drain 4 5 --cancel        instead, or when they have come back: let them take replicas again";

/// The options of `dohle rebalance`.
#[derive(Debug, Args)]
#[command(after_help = REBALANCE_HELP)]
pub struct RebalanceOptions {
    #[command(flatten)]
    pub(super) common: Common,

    /// By how much of their mean two brokers may differ in bytes or traffic
    #[arg(long, value_name = "PERCENT", default_value_t = DEFAULT_TOLERANCE_PERCENT, conflicts_with = "cancel")]
    pub(super) tolerance: u32,

    /// How long moves wait for a broker that goes down
    #[arg(long, value_name = "SECONDS", default_value_t = TIMEOUT_SECONDS, requires = "yes", conflicts_with = "cancel")]
    pub(super) timeout: u32,
}

/// The options of `dohle drain`.
#[derive(Debug, Args)]
#[command(after_help = DRAIN_HELP)]
pub struct DrainOptions {
    /// The node.id of each broker
    #[arg(value_name = "ID", required = true, value_delimiter = ',', value_parser = value_parser!(i32).range(0..))]
    pub(super) ids: Vec<i32>,

    #[command(flatten)]
    pub(super) common: Common,

    /// Wait until the nodes are down, and remove their votes and registrations; refuses if they hold replicas
    #[arg(long, conflicts_with_all = ["yes", "cancel", "throttle", "max_moves", "all"], group = "waiting")]
    pub(super) unregister: bool,

    /// How long --yes waits for a broker that goes down or for moves of others that make no progress, --unregister
    /// for the nodes to go down, and --cancel for them to be up
    #[arg(long, value_name = "SECONDS", default_value_t = TIMEOUT_SECONDS, requires = "waiting")]
    pub(super) timeout: u32,
}

// A doc comment would replace the description of the command in its help.
#[derive(Debug, Args)]
pub(super) struct Common {
    #[command(flatten)]
    pub(super) cluster: ClusterOptions,

    /// Carry the plan out
    #[arg(long, short, group = "waiting")]
    pub(super) yes: bool,

    /// Only show what would happen; a plan does that without --yes, too
    #[arg(long, conflicts_with = "yes")]
    pub(super) dry_run: bool,

    /// Print the plan as JSON
    #[arg(long, conflicts_with = "waiting")]
    pub(super) json: bool,

    /// Stop a run, also one that was killed or runs elsewhere, and restore the throttles; for a drain, lift the
    /// cordons, too
    #[arg(long, conflicts_with_all = ["yes", "throttle", "max_moves", "all"], group = "waiting")]
    pub(super) cancel: bool,

    /// Bytes per second that each broker may send and receive for the moves, such as 20MB or 1GiB
    #[arg(long, value_name = "RATE", default_value_t = DEFAULT_THROTTLE, value_parser = rate)]
    pub(super) throttle: u64,

    /// How many partitions are copied at a time
    #[arg(long, value_name = "COUNT", default_value_t = DEFAULT_MOVES_MAX, value_parser = value_parser!(u8).range(1..=MOVES_MAX))]
    pub(super) max_moves: u8,

    /// List all moves of the plan, not only the first
    #[arg(long)]
    pub(super) all: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("use a whole number above 0, alone or with KB, MB, GB, KiB, MiB or GiB")]
struct InvalidRate;

fn rate(text: &str) -> Result<u64, InvalidRate> {
    let text = text.strip_suffix("/s").unwrap_or(text);
    let (number, unit) = text.split_at(
        text.find(|it: char| !it.is_ascii_digit())
            .unwrap_or(text.len()),
    );
    let factor = match unit.trim_start() {
        "" | "B" => Some(1),
        "kB" | "KB" => Some(1000),
        "MB" => Some(1_000_000),
        "GB" => Some(1_000_000_000),
        "KiB" => Some(1 << 10),
        "MiB" => Some(1 << 20),
        "GiB" => Some(1 << 30),
        _ => None,
    };

    let rate = factor
        .and_then(|factor| number.parse::<i64>().ok()?.checked_mul(factor))
        .filter(|rate| *rate > 0);
    rate.map(i64::unsigned_abs).ok_or(InvalidRate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_is_positive_and_has_a_unit_of_bytes() {
        assert_eq!(
            ["7", "20MB", "1 KiB/s"].map(|text| rate(text).unwrap()),
            [7, 20_000_000, 1024]
        );

        for wrong in ["", "0", "-1", "1.5MB", "MB", "10Mb", "9999999999999GB"] {
            assert!(rate(wrong).is_err(), "{wrong}");
        }
    }
}
