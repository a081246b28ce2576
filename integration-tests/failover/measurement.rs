//! Plays rounds one after another.

use anyhow::Result;
use dohle_integration_tests::interrupt::is_interrupted;
use dohle_integration_tests::nodes::Program;

use crate::cluster::Layout;
use crate::peer::Peer;
use crate::report::{progress, summary};
use crate::results::Round;
use crate::rounds::Kind;
use crate::session::{Session, Settings};

/// A round to play.
pub(crate) struct Plan {
    pub(crate) kind: Kind,
    /// What the nodes run before the round.
    pub(crate) first: Program,
    /// What they run once they have been restarted.
    pub(crate) then: Program,
}

/// Plays the rounds until the program is told to end. A round that fails is a violation, and the next one gets a new
/// cluster.
///
/// # Errors
/// A cluster or its clients do not start, or `keep` fails.
pub(crate) fn measure(
    peer: Peer,
    layout: Layout,
    plans: &[Plan],
    settings: &Settings,
    mut keep: impl FnMut(Round) -> Result<()>,
) -> Result<()> {
    let mut session = None;
    for (number, Plan { kind, first, then }) in (1..).zip(plans) {
        if is_interrupted() {
            break;
        }

        let label = format!("{} {number}/{}, {}", peer.name(), plans.len(), kind.name());

        let current = match &mut session {
            Some(session) => session,
            none => {
                progress(&format!(
                    "{}: starting {layout} and the clients",
                    peer.name()
                ));
                none.insert(Session::start(peer, first, layout, settings)?)
            }
        };

        progress(&format!("{label}: running"));

        let (round, is_usable) = current.play(*kind, then);

        if is_interrupted() {
            break;
        }

        progress(&format!("{label}: {}", summary(&round)));

        for violation in &round.violations {
            progress(&format!("{label}: VIOLATED: {violation}"));
        }

        if settings.keeps_logs || !round.violations.is_empty() {
            let logs = settings
                .out
                .join(format!("logs-{}-{number}-{}", peer.name(), kind.name()));
            current.write_logs(&logs)?;
            progress(&format!("{label}: the logs are in {}", logs.display()));
        }

        keep(round)?;

        if !is_usable {
            session = None;
        }
    }

    Ok(())
}
