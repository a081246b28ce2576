//! What `dohle rebalance`, `dohle drain` and the console share: the state of a cluster for the planner, a plan with its
//! cost, and the progress of moves. Apache Kafka reports all of it, except the traffic and the run of automatic
//! balancing.

mod automatic;
mod journal;
mod plan;
mod progress;
mod survey;

pub use self::automatic::AutomaticRun;
pub use self::journal::{Journal, JournalMove, Progress, ThrottleRates};
pub use self::plan::{BalancePlan, DEFAULT_MOVES_MAX, DEFAULT_THROTTLE, PlannedMove};
pub use self::progress::{RunningMove, RunningMoves};
pub use self::survey::{Pin, Survey};
