//! Reconciliation moves a member towards its target assignment.
//!
//! A task is active in one member at a time. Within a process, it belongs to one member in one role, because its state
//! directory has one lock. A member changes the role of its own task in place, so that the task keeps its state.

use std::collections::BTreeMap;

use super::tasks::{TaskId, Tasks, TasksTuple};
use crate::modern::epochs::{JOIN_EPOCH, STATIC_LEAVE_EPOCH};

/// How far a member is on the way to its target. The numbers are those of the record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemberState {
    /// The member has the whole target of its epoch.
    Stable = 1,
    /// The member has to release tasks before it gets further ones.
    UnrevokedTasks = 2,
    /// Other members still have tasks of the member's target.
    UnreleasedTasks = 3,
}

/// The tasks that a member may be running.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CurrentAssignment {
    pub(crate) epoch: i32,
    /// The epoch that the member still uses if the last response was lost.
    pub(crate) previous_epoch: i32,
    pub(crate) state: MemberState,
    pub(crate) assigned: TasksTuple,
    pub(crate) pending_revocation: TasksTuple,
    /// The active tasks, including those pending revocation, each with the epoch in which it was assigned (KIP-1251).
    pub(crate) active_since: BTreeMap<TaskId, i32>,
}

/// The assignment of a member that has just joined.
pub(crate) static INITIAL_ASSIGNMENT: CurrentAssignment = CurrentAssignment {
    epoch: JOIN_EPOCH,
    previous_epoch: JOIN_EPOCH,
    state: MemberState::Stable,
    assigned: TasksTuple::EMPTY,
    pending_revocation: TasksTuple::EMPTY,
    active_since: BTreeMap::new(),
};

/// The facts that decide the next assignment of a member.
pub(crate) struct ReconciliationInput<'a> {
    pub(crate) target_epoch: i32,
    pub(crate) target: &'a TasksTuple,
    /// The tasks that the member reports as its own. `None` stands for no change.
    pub(crate) reported: Option<&'a TasksTuple>,
    /// Whether the task is active in another member.
    pub(crate) is_active_elsewhere: &'a dyn Fn(&TaskId) -> bool,
    /// Whether another member of the same process has the task, in any role.
    pub(crate) is_held_in_process: &'a dyn Fn(&TaskId) -> bool,
}

impl ReconciliationInput<'_> {
    fn has_released(&self, tasks: &TasksTuple) -> bool {
        self.reported
            .is_some_and(|reported| reported.is_disjoint(tasks))
    }
}

impl CurrentAssignment {
    /// All tasks that the member may have, in any role. A task may appear twice.
    pub(crate) fn tasks(&self) -> impl Iterator<Item = &TaskId> {
        self.assigned.all().chain(self.pending_revocation.all())
    }

    pub(crate) fn holds(&self, task: &TaskId) -> bool {
        self.assigned.contains(task) || self.pending_revocation.contains(task)
    }

    pub(crate) fn has_reached(&self, target_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == target_epoch
    }

    /// The assignment that a static member leaves to its successor. It has stopped its tasks, and so revoked those it
    /// had to.
    pub(crate) fn after_static_leave(&self) -> Self {
        Self {
            epoch: STATIC_LEAVE_EPOCH,
            pending_revocation: TasksTuple::EMPTY,
            active_since: self
                .assigned
                .active
                .iter()
                .map(|task| (task.clone(), JOIN_EPOCH))
                .collect(),
            ..self.clone()
        }
    }

    /// The member's next assignment, or `None` if it stays as it is.
    pub(crate) fn reconcile(&self, input: &ReconciliationInput<'_>) -> Option<Self> {
        let revocation_epoch = match self.state {
            _ if self.has_reached(input.target_epoch) => return None,
            MemberState::Stable | MemberState::UnreleasedTasks => self.epoch,
            // Unlike a consumer, a member that has to revoke tasks again moves on by one epoch.
            MemberState::UnrevokedTasks if input.has_released(&self.pending_revocation) => {
                self.epoch.saturating_add(1)
            }
            MemberState::UnrevokedTasks => return None,
        };

        let next = self.next(input, revocation_epoch);
        let is_same = (next.epoch, next.state) == (self.epoch, self.state)
            && (&next.assigned, &next.pending_revocation)
                == (&self.assigned, &self.pending_revocation);
        (!is_same).then_some(next)
    }

    /// Takes one step. `revocation_epoch` is the member's epoch if that step is a revocation.
    fn next(&self, input: &ReconciliationInput<'_>, revocation_epoch: i32) -> Self {
        let held = &self.assigned;
        let target = input.target;

        // A standby or warm-up task that only changes its role is not revoked.
        let revoked = TasksTuple {
            active: held.active.difference(&target.active).cloned().collect(),
            standby: selected(&held.standby, |task| !target.contains(task)),
            warmup: selected(&held.warmup, |task| !target.contains(task)),
        };
        let must_revoke = !revoked.is_empty() && !input.has_released(&revoked);

        let is_granted = |task: &TaskId| {
            (held.contains(task) || !must_revoke) && !(input.is_held_in_process)(task)
        };
        let active = selected(&target.active, |task| {
            held.active.contains(task)
                || (!must_revoke && is_granted(task) && !(input.is_active_elsewhere)(task))
        });

        // A task that is to become active goes on following its changelog until then.
        let replicas = |held: &Tasks, wanted: &Tasks| {
            let mut tasks = selected(wanted, |task| held.contains(task) || is_granted(task));
            tasks.extend(
                held.intersection(&target.active)
                    .filter(|task| !active.contains(*task))
                    .cloned(),
            );
            tasks
        };

        let standby = replicas(&held.standby, &target.standby);
        let warmup = replicas(&held.warmup, &target.warmup);
        let assigned = TasksTuple {
            active,
            standby,
            warmup,
        };

        let (epoch, state, pending_revocation) = if must_revoke {
            (revocation_epoch, MemberState::UnrevokedTasks, revoked)
        } else if target.is_subset(&assigned) {
            (input.target_epoch, MemberState::Stable, TasksTuple::EMPTY)
        } else {
            (
                input.target_epoch,
                MemberState::UnreleasedTasks,
                TasksTuple::EMPTY,
            )
        };

        let since = |task: &TaskId| {
            if held.active.contains(task) {
                self.active_since.get(task).copied()
            } else {
                None
            }
        };
        let active_since = (assigned.active.iter().chain(&pending_revocation.active))
            .map(|task| (task.clone(), since(task).unwrap_or(input.target_epoch)))
            .collect();

        Self {
            epoch,
            previous_epoch: self.epoch,
            state,
            assigned,
            pending_revocation,
            active_since,
        }
    }
}

fn selected(tasks: &Tasks, is_selected: impl Fn(&TaskId) -> bool) -> Tasks {
    tasks
        .iter()
        .filter(|task| is_selected(task))
        .cloned()
        .collect()
}
