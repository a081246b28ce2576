//! The `sticky` assignor, which keeps tasks where their state is as long as the load stays even.
//!
//! An active task goes to its previous owner, else to a member that has a copy of its state, else to the process with
//! the least load. Standby tasks follow by the same rule. A process never gets a task twice, because its members share
//! one state directory.

mod loads;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::loads::{Loads, Quota};
use super::tasks::{TaskId, TaskOffsets, TasksTuple};
use super::topology::ConfiguredTopology;

/// The name of the assignor, as descriptions show it.
pub(crate) const NAME: &str = "sticky";

/// What the assignor needs to know of a member.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AssignorMember<'a> {
    pub(crate) process_id: &'a str,
    /// The tasks that the member has now. Tasks that the topology lacks are ignored.
    pub(crate) current: &'a TasksTuple,
    /// How far the member's local state of each task has got, as it has reported.
    pub(crate) offsets: &'a TaskOffsets,
}

/// Returns the target of each member, in the order of `members`. All are empty unless the topology is ready.
///
/// A stateful task gets `standby_replicas` standby tasks, or one in each other process if there are fewer processes.
pub(crate) fn assign(
    members: &[AssignorMember<'_>],
    topology: &ConfiguredTopology,
    standby_replicas: usize,
) -> Vec<TasksTuple> {
    if members.is_empty() || !topology.is_ready() {
        return members.iter().map(|_| TasksTuple::default()).collect();
    }

    let mut tasks = tasks_with_history(members, topology);
    let standby_count = tasks.iter().filter(|task| task.is_stateful).count() * standby_replicas;
    let mut assignment = Assignment {
        targets: members.iter().map(|_| TasksTuple::default()).collect(),
        loads: Loads::new(members.iter().map(|member| member.process_id)),
        active_quota: Quota::new(tasks.len(), members.len()),
        total_quota: Quota::new(tasks.len() + standby_count, members.len()),
    };

    assignment.assign_active(&mut tasks);
    assignment.assign_standbys(&mut tasks, standby_replicas);
    assignment.targets
}

/// The number of active and standby tasks that [`assign`] gives to members with these process ids.
pub(crate) fn task_count<'a>(
    process_ids: impl Iterator<Item = &'a str>,
    topology: &ConfiguredTopology,
    standby_replicas: usize,
) -> usize {
    if !topology.is_ready() {
        return 0;
    }

    let standbys =
        standby_replicas.min(process_ids.collect::<BTreeSet<_>>().len().saturating_sub(1));
    let stateful = topology
        .subtopologies()
        .values()
        .filter(|it| it.is_stateful());
    let stateful_count: usize = stateful
        .map(|it| usize::try_from(it.task_count).unwrap_or(0))
        .sum();
    topology.total_task_count() + stateful_count * standbys
}

/// The number of standby tasks that the targets lack, because there are too few processes.
pub(crate) fn missing_standbys(
    targets: &[TasksTuple],
    topology: &ConfiguredTopology,
    standby_replicas: usize,
) -> usize {
    let is_stateful = |id: &&TaskId| {
        topology
            .subtopologies()
            .get(&id.subtopology)
            .is_some_and(|it| it.is_stateful())
    };
    let needed = targets
        .iter()
        .flat_map(|target| &target.active)
        .filter(is_stateful)
        .count()
        * standby_replicas;
    needed.saturating_sub(targets.iter().map(|target| target.standby.len()).sum())
}

/// A task, and where its state is. Members and processes are indexes.
#[derive(Debug)]
struct Task {
    id: TaskId,
    is_stateful: bool,
    previous_owner: Option<usize>,
    /// The members with a copy of the task's state, best first.
    previous_standbys: Vec<usize>,
    /// The processes that have received the task so far, in any role.
    processes: Vec<usize>,
}

/// Returns the tasks of a topology, ordered by subtopology and then by partition.
fn tasks_with_history(members: &[AssignorMember<'_>], topology: &ConfiguredTopology) -> Vec<Task> {
    let mut tasks = Vec::new();
    let mut ranges = BTreeMap::new();
    for (id, subtopology) in topology.subtopologies() {
        let start = tasks.len();
        tasks.extend((0..subtopology.task_count).map(|partition| Task {
            id: TaskId {
                subtopology: Arc::clone(id),
                partition,
            },
            is_stateful: subtopology.is_stateful(),
            previous_owner: None,
            previous_standbys: Vec::new(),
            processes: Vec::new(),
        }));
        ranges.insert(&**id, start..tasks.len());
    }

    let position = |id: &TaskId| {
        ranges
            .get(&*id.subtopology)?
            .clone()
            .nth(usize::try_from(id.partition).ok()?)
    };

    // A running standby task comes before state that was left on a disk. Among equals, the most advanced copy comes
    // first.
    let mut copies = Vec::new();
    for (index, member) in members.iter().enumerate() {
        let AssignorMember {
            current, offsets, ..
        } = member;
        for at in current.active.iter().filter_map(position) {
            tasks[at].previous_owner = Some(index);
        }

        let running = current
            .standby
            .iter()
            .map(|id| (id, true, offsets.get(id).copied().unwrap_or(0)));
        let left = offsets
            .iter()
            .filter(|(id, _)| !current.standby.contains(*id))
            .map(|(id, sum)| (id, false, *sum));
        for (id, is_running, offset) in running.chain(left) {
            copies.extend(position(id).map(|at| (at, Reverse((is_running, offset)), index)));
        }
    }

    copies.sort_unstable();
    for (at, _, member) in copies {
        tasks[at].previous_standbys.push(member);
    }

    tasks
}

/// Orders tasks by partition first. A member that has to give up tasks thereby keeps some of each subtopology.
fn by_partition(tasks: &mut [Task]) -> Vec<&mut Task> {
    let mut tasks: Vec<_> = tasks.iter_mut().collect();
    tasks.sort_by_key(|task| task.id.partition);
    tasks
}

/// An assignment in progress.
struct Assignment {
    targets: Vec<TasksTuple>,
    loads: Loads,
    active_quota: Quota,
    /// The quota for active and standby tasks together.
    total_quota: Quota,
}

impl Assignment {
    fn assign_active(&mut self, tasks: &mut [Task]) {
        let mut ordered = by_partition(tasks);
        for task in &mut ordered {
            if let Some(member) = task
                .previous_owner
                .filter(|member| self.has_room(*member, self.active_quota))
            {
                self.add_active(task, member);
            }
        }

        for task in ordered.into_iter().filter(|task| task.processes.is_empty()) {
            if let Some(member) = self
                .previous_standby(task)
                .filter(|member| self.has_room(*member, self.active_quota))
            {
                self.add_active(task, member);
            }
        }

        // One subtopology after the other, which spreads each over the processes.
        for task in tasks.iter_mut().filter(|task| task.processes.is_empty()) {
            if let Some(member) = self.loads.least_loaded_member(&[]) {
                self.add_active(task, member);
            }
        }
    }

    /// Goes through the tasks backwards. The last active tasks are the first to move, and so they are the first to get
    /// a standby task where their state is.
    fn assign_standbys(&mut self, tasks: &mut [Task], standby_replicas: usize) {
        let needs_standby =
            |task: &Task| task.is_stateful && task.processes.len() <= standby_replicas;
        for task in by_partition(tasks).into_iter().rev() {
            while needs_standby(task) {
                let owner = task
                    .previous_owner
                    .filter(|member| self.may_take(task, *member));
                let has_room = |member: &usize| self.has_room(*member, self.total_quota);
                let member = owner
                    .filter(has_room)
                    .or_else(|| self.previous_standby(task).filter(has_room));
                let Some(member) = member else { break };
                self.add_standby(task, member);
            }
        }

        for task in tasks.iter_mut().rev() {
            while needs_standby(task) {
                let Some(member) = self.loads.least_loaded_member(&task.processes) else {
                    break;
                };
                self.add_standby(task, member);
            }
        }
    }

    /// The member with the best copy of a task's state. A worse copy wins if both its member and its process have less
    /// load.
    fn previous_standby(&self, task: &Task) -> Option<usize> {
        let members = task
            .previous_standbys
            .iter()
            .copied()
            .filter(|member| self.may_take(task, *member));
        members.reduce(|best, other| {
            if self.loads.is_lighter(other, best) {
                other
            } else {
                best
            }
        })
    }

    fn may_take(&self, task: &Task, member: usize) -> bool {
        !task.processes.contains(&self.loads.process_of(member))
    }

    fn has_room(&self, member: usize, quota: Quota) -> bool {
        self.loads.task_count(member) < quota.per_member()
    }

    fn add_active(&mut self, task: &mut Task, member: usize) {
        self.targets[member].active.insert(task.id.clone());
        self.add(task, member);
        self.active_quota.note(self.loads.task_count(member));
    }

    fn add_standby(&mut self, task: &mut Task, member: usize) {
        self.targets[member].standby.insert(task.id.clone());
        self.add(task, member);
    }

    fn add(&mut self, task: &mut Task, member: usize) {
        task.processes.push(self.loads.process_of(member));
        self.loads.add_task(member);
        self.total_quota.note(self.loads.task_count(member));
    }
}
