//! The processes with which `dohle dev` ends.
//!
//! A test runner is often not its parent: `npx`, `make` or a shell stand in between, and survive a `kill -9` of the
//! runner. So it also watches the processes above its parent that belong to the same job.

use std::os::unix::process::parent_id;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};

/// What is known about a living process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ProcessFacts {
    parent: i32,
    group: i32,
    /// Whether the process is a shell that runs one command line for its parent, which may have given it a group of its
    /// own.
    is_shell_command: bool,
}

/// The parent, and the processes above it that are watched.
pub(super) struct Ancestors {
    /// The id of the parent. `None` if it had ended before this process could ask.
    parent: Option<u32>,
    /// The ids of the other watched processes, from the grandparent upwards.
    further: Vec<i32>,
}

impl Ancestors {
    /// Finds the processes to watch. A job that ignores SIGHUP, as under `nohup`, is meant to outlast whatever has
    /// started it.
    pub(super) fn find(ignores_hangup: bool) -> Self {
        let parent = parent_id();

        // In a sandbox, the group may be 0 because its leader is in another namespace, and `getpgrp` of rustix assumes
        // that it never is.
        let own = if ignores_hangup {
            None
        } else {
            facts_of(std::process::id().cast_signed())
        };
        let further = own.map_or_else(Vec::new, |own| {
            above(parent.cast_signed(), own.group, facts_of)
        });

        Self {
            parent: if is_adopted() { None } else { Some(parent) },
            further,
        }
    }

    /// How long to wait between calls of [`Self::ended`]. Without `/proc`, a call may start a program.
    pub(super) fn check_interval(&self) -> Duration {
        let needs_ps = dohle_seams::os::is_portable() && !self.further.is_empty();
        Duration::from_millis(if needs_ps { 1000 } else { 100 })
    }

    /// Names an ancestor that has ended. The kernel's signal for this would arrive when the parent's *thread* ends, and
    /// test runners have pools of threads.
    pub(super) fn ended(&self) -> Option<String> {
        if self.parent != Some(parent_id()) {
            return Some("the process that has started dohle dev".to_owned());
        }

        let id = self.further.iter().find(|id| has_ended(**id))?;
        Some(format!(
            "process {id}, which has started dohle dev through others,"
        ))
    }
}

/// Follows the chain for as long as it stays in the process group of `dohle dev`, or of a shell that has been passed.
/// An interactive shell or a daemon gives its jobs other groups, so its own end is not noticed beyond a direct child.
fn above(parent: i32, own_group: i32, facts_of: impl Fn(i32) -> Option<ProcessFacts>) -> Vec<i32> {
    let mut found = Vec::new();
    let mut current =
        facts_of(parent).filter(|facts| facts.group == own_group || facts.is_shell_command);
    while let Some(child) =
        current.filter(|child| child.parent > 1 && !found.contains(&child.parent))
    {
        let Some(next) = facts_of(child.parent) else {
            break;
        };

        let is_same_job = next.group == child.group;
        if is_same_job || child.is_shell_command {
            found.push(child.parent);
        }

        current = is_same_job.then_some(next);
    }

    found
}

fn is_shell_command<'a>(mut arguments: impl Iterator<Item = &'a str>) -> bool {
    arguments
        .next()
        .is_some_and(|program| program.ends_with("sh"))
        && arguments.next() == Some("-c")
}

fn facts_of(id: i32) -> Option<ProcessFacts> {
    #[cfg(target_os = "linux")]
    if !dohle_seams::os::is_portable() {
        let process = procfs::process::Process::new(id).ok()?;
        let stat = process.stat().ok()?;
        let arguments = process.cmdline().unwrap_or_default();
        let is_shell_command = is_shell_command(arguments.iter().map(String::as_str));
        return Some(ProcessFacts {
            parent: stat.ppid,
            group: stat.pgrp,
            is_shell_command,
        });
    }

    let line = ps(id, &["ppid=", "pgid=", "args="])?;
    let mut words = line.split_whitespace();
    let parent = words.next()?.parse().ok()?;
    let group = words.next()?.parse().ok()?;

    Some(ProcessFacts {
        parent,
        group,
        is_shell_command: is_shell_command(words),
    })
}

/// The line of `ps` about a process, which is empty if there is none.
fn ps(id: i32, columns: &[&str]) -> Option<String> {
    let mut ps = Command::new("ps");
    ps.args(columns.iter().flat_map(|column| ["-o", column]))
        .args(["-p", &id.to_string()])
        .stdin(Stdio::null());
    Some(String::from_utf8_lossy(&ps.output().ok()?.stdout).into_owned())
}

/// Whether a process has ended, even if its own parent has not waited for it yet.
fn has_ended(id: i32) -> bool {
    #[cfg(target_os = "linux")]
    if !dohle_seams::os::is_portable()
        && let Ok(stat) = procfs::process::Process::new(id).and_then(|process| process.stat())
    {
        // The first thread is a zombie, too, if only that one has ended.
        return stat.state == 'Z' && stat.num_threads <= 1;
    }

    let is_gone = Pid::from_raw(id).is_some_and(|pid| test_kill_process(pid) == Err(Errno::SRCH));
    is_gone || ps(id, &["stat="]).is_some_and(|state| state.trim_start().starts_with('Z'))
}

/// Whether the parent cannot have started this process: a child is in the session of its parent, or leads its own.
#[cfg(target_os = "linux")]
fn is_adopted() -> bool {
    use procfs::process::Process;
    let Ok(own) = Process::myself().and_then(|process| process.stat()) else {
        return false;
    };
    let parent = Process::new(own.ppid).and_then(|process| process.stat());
    own.session != own.pid && parent.is_ok_and(|parent| parent.session != own.session)
}

#[cfg(not(target_os = "linux"))]
fn is_adopted() -> bool {
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes the group and the command line of each process from the parent upwards. Their ids count from 10.
    fn watched(own_group: i32, chain: &[(i32, &str)]) -> Vec<i32> {
        above(10, own_group, |id| {
            let (group, line) = chain.get(usize::try_from(id - 10).ok()?)?;
            Some(ProcessFacts {
                parent: id + 1,
                group: *group,
                is_shell_command: is_shell_command(line.split(' ')),
            })
        })
    }

    #[test]
    fn job_is_watched_and_the_shell_of_a_terminal_is_not() {
        assert_eq!(
            watched(
                7,
                &[
                    (7, "sh -c dohle"),
                    (7, "npx"),
                    (7, "pytest"),
                    (3, "bash"),
                    (3, "sshd")
                ]
            ),
            [11, 12]
        );
        assert_eq!(watched(7, &[(3, "bash"), (3, "tmux")]), [0; 0]);
        assert_eq!(
            watched(7, &[(5, "pytest"), (5, "make")]),
            [0; 0],
            "the fixture has made a new session"
        );
    }

    #[test]
    fn runner_is_watched_if_it_has_given_its_shell_a_new_group() {
        assert_eq!(
            watched(7, &[(7, "/bin/sh -c dohle"), (5, "pytest"), (5, "make")]),
            [11]
        );
        assert_eq!(watched(7, &[(7, "python -c pass"), (5, "bash")]), [0; 0]);
    }
}
