//! What an operator does after the first faults of a scenario. These operations move the clients to another cluster, or
//! lose records by design, so only the clients of `stage.rs` go on. All partitions are checked after each act.

pub(crate) mod acls;
mod bucket;
mod damage;
pub(crate) mod mirror;
mod recovery;
mod restore;
mod source_damage;
mod sweep;
mod unclean_election;

use std::fmt;
use std::str::FromStr;

use futures_util::FutureExt;

pub(crate) use self::damage::Damage;
pub(crate) use self::restore::Restore;
pub(crate) use self::unclean_election::UncleanElection;
use crate::scenario::Planned;
use crate::stage::Stage;

/// An operation, and the faults that strike meanwhile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Act {
    pub(crate) operation: Operation,
    /// With their times since the beginning of the act.
    pub(crate) faults: Vec<Planned>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Nothing but the faults happens, and no client works.
    Rest,
    /// The source is made read-only, and the mirror stops once it has everything.
    CutOver,
    /// The mirror is stopped by force, while the application goes on at the source.
    FailOver,
    /// The former source becomes a mirror.
    Reverse,
    /// The mirror meets a batch that is damaged on all replicas of its source.
    DamageSource,
    /// ACLs come and go at the source, while topics are created and stopped in the mirror's cluster.
    ChangeAcls,
    Damage(Damage),
    ElectUncleanly(UncleanElection),
    Restore(Restore),
    /// All controllers but this node lose their disks, and the quorum is rebuilt.
    Recover(u8),
    /// A tiered topic is deleted, and time passes until the bucket has only the objects that manifests list.
    Sweep,
    /// A copy of all disks runs with the same bucket.
    RunClone,
    /// Objects of a listed segment vanish for a while.
    LoseObjects,
}

impl Operation {
    pub(crate) async fn carry_out(self, stage: &Stage<'_>) {
        match self {
            Self::Rest => {}
            Self::CutOver => mirror::stop(stage, true).boxed_local().await,
            Self::FailOver => mirror::stop(stage, false).boxed_local().await,
            Self::Reverse => mirror::reverse(stage).boxed_local().await,
            Self::DamageSource => source_damage::damage_source(stage).boxed_local().await,
            Self::ChangeAcls => acls::change(stage).boxed_local().await,
            Self::Damage(damage) => damage.carry_out(stage).boxed_local().await,
            Self::ElectUncleanly(election) => election.carry_out(stage).boxed_local().await,
            Self::Restore(restore) => restore.carry_out(stage).boxed_local().await,
            Self::Recover(survivor) => recovery::recover(stage, survivor).boxed_local().await,
            Self::Sweep => sweep::sweep(stage).boxed_local().await,
            Self::RunClone => bucket::run_clone(stage).boxed_local().await,
            Self::LoseObjects => bucket::lose_objects(stage).boxed_local().await,
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Rest => write!(f, "rest"),
            Self::CutOver => write!(f, "cut-over"),
            Self::FailOver => write!(f, "fail-over"),
            Self::Reverse => write!(f, "reverse"),
            Self::DamageSource => write!(f, "damage-source"),
            Self::ChangeAcls => write!(f, "change-acls"),
            Self::Damage(damage) => write!(f, "damage {damage}"),
            Self::ElectUncleanly(UncleanElection {
                stale,
                disk,
                former,
                returns,
            }) => {
                write!(
                    f,
                    "elect-uncleanly {stale} {disk} after {former}{}",
                    if returns { " and back" } else { "" }
                )
            }
            Self::Restore(Restore {
                takes_over,
                is_former_dead,
            }) => {
                let former = if is_former_dead { "dead" } else { "running" };
                write!(
                    f,
                    "{} {former}",
                    if takes_over {
                        "take-over-from"
                    } else {
                        "rehearse-beside"
                    }
                )
            }
            Self::Recover(survivor) => write!(f, "recover-from {survivor}"),
            Self::Sweep => write!(f, "sweep"),
            Self::RunClone => write!(f, "run-clone"),
            Self::LoseObjects => write!(f, "lose-objects"),
        }
    }
}

impl FromStr for Operation {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let node = |word: &str| word.parse::<u8>().map_err(drop);
        Ok(match text.split_whitespace().collect::<Vec<_>>()[..] {
            ["rest"] => Self::Rest,
            ["cut-over"] => Self::CutOver,
            ["fail-over"] => Self::FailOver,
            ["reverse"] => Self::Reverse,
            ["damage-source"] => Self::DamageSource,
            ["change-acls"] => Self::ChangeAcls,
            [
                "elect-uncleanly",
                stale,
                disk,
                "after",
                former,
                ref rest @ ..,
            ] if matches!(rest, [] | ["and", "back"]) => {
                let stale = node(stale)?;
                let former = node(former)?;
                Self::ElectUncleanly(UncleanElection {
                    stale,
                    disk: disk.parse()?,
                    former,
                    returns: !rest.is_empty(),
                })
            }
            [
                kind @ ("take-over-from" | "rehearse-beside"),
                former @ ("dead" | "running"),
            ] => Self::Restore(Restore {
                takes_over: kind == "take-over-from",
                is_former_dead: former == "dead",
            }),
            ["recover-from", survivor] => Self::Recover(node(survivor)?),
            ["damage", damage] => Self::Damage(damage.parse()?),
            ["sweep"] => Self::Sweep,
            ["run-clone"] => Self::RunClone,
            ["lose-objects"] => Self::LoseObjects,
            _ => return Err(()),
        })
    }
}
