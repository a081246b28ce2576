//! How many tasks the members and processes have received during an assignment, and how many a member may keep.

use std::collections::{BTreeMap, BTreeSet};

/// The number of tasks up to which a member gets back those whose state it has.
///
/// It is an even share, rounded up. A member that reaches it leaves the calculation, so that only as many members get
/// the larger share as the remainder allows.
#[derive(Clone, Copy, Debug)]
pub(super) struct Quota {
    tasks: usize,
    members: usize,
}

impl Quota {
    pub(super) fn new(tasks: usize, members: usize) -> Self {
        Self { tasks, members }
    }

    pub(super) fn per_member(self) -> usize {
        if self.members == 0 {
            0
        } else {
            self.tasks.div_ceil(self.members)
        }
    }

    /// Notes that a member has received a task, and now has `task_count`.
    pub(super) fn note(&mut self, task_count: usize) {
        if task_count == self.per_member() {
            *self = Self {
                tasks: self.tasks - task_count,
                members: self.members - 1,
            };
        }
    }
}

#[derive(Debug)]
struct Member {
    process: usize,
    task_count: usize,
}

#[derive(Debug, Default)]
struct Process {
    task_count: u64,
    /// The task count and the index of each member. Never empty.
    members: BTreeSet<(usize, usize)>,
}

impl Process {
    /// The tasks per member, with 32 binary places.
    fn load(&self) -> u64 {
        (self.task_count << 32) / self.members.len() as u64
    }
}

/// The loads of members and processes, which are known by their indexes. Among equal loads, the lowest index is the
/// least.
#[derive(Debug)]
pub(super) struct Loads {
    members: Vec<Member>,
    processes: Vec<Process>,
    /// The load and the index of each process.
    by_load: BTreeSet<(u64, usize)>,
}

impl Loads {
    /// Creates the loads of members without tasks, given the process id of each.
    pub(super) fn new<'a>(process_ids: impl Iterator<Item = &'a str>) -> Self {
        let mut members = Vec::new();
        let mut processes = Vec::new();
        let mut indexes = BTreeMap::new();
        for (member, id) in process_ids.enumerate() {
            let process = *indexes.entry(id).or_insert_with(|| {
                processes.push(Process::default());
                processes.len() - 1
            });
            processes[process].members.insert((0, member));
            members.push(Member {
                process,
                task_count: 0,
            });
        }

        let by_load = (0..processes.len()).map(|process| (0, process)).collect();
        Self {
            members,
            processes,
            by_load,
        }
    }

    pub(super) fn process_of(&self, member: usize) -> usize {
        self.members[member].process
    }

    pub(super) fn task_count(&self, member: usize) -> usize {
        self.members[member].task_count
    }

    /// Whether both a member and its process have less load than another member and its process.
    pub(super) fn is_lighter(&self, member: usize, other: usize) -> bool {
        let process_load = |member| self.processes[self.process_of(member)].load();
        process_load(member) < process_load(other)
            && self.task_count(member) < self.task_count(other)
    }

    /// The member with the fewest tasks in the process with the least load, or `None` if all processes are excluded.
    pub(super) fn least_loaded_member(&self, excluded_processes: &[usize]) -> Option<usize> {
        let (_, process) = self
            .by_load
            .iter()
            .find(|(_, process)| !excluded_processes.contains(process))?;
        self.processes[*process]
            .members
            .first()
            .map(|(_, member)| *member)
    }

    pub(super) fn add_task(&mut self, member: usize) {
        let Member {
            process: index,
            task_count,
        } = &mut self.members[member];
        let process = &mut self.processes[*index];

        self.by_load.remove(&(process.load(), *index));
        process.members.remove(&(*task_count, member));

        *task_count += 1;
        process.task_count += 1;

        process.members.insert((*task_count, member));
        self.by_load.insert((process.load(), *index));
    }
}
