//! The limits that control groups of version 1 or 2 impose on this process.

use std::path::{Path, PathBuf};

use procfs::ProcessCGroup;
use procfs::process::{MountInfo, Process};

/// The value from which a limit counts as none. Version 1 reports a number near 2^63 if there is no limit.
const NO_LIMIT_FROM: u64 = 1 << 60;

/// A controller of control groups, and the names of the files with its limits.
struct Controller {
    name: &'static str,
    version_1: &'static [&'static str],
    version_2: &'static [&'static str],
}

const MEMORY: Controller = Controller {
    name: "memory",
    // The statistics include the limits of groups that a container cannot see, such as that of its task in Amazon ECS.
    version_1: &["memory.limit_in_bytes", "memory.stat"],
    // Above `memory.high`, the kernel all but stops the process.
    version_2: &["memory.max", "memory.high"],
};

const PIDS: Controller = Controller {
    name: "pids",
    version_1: &["pids.max"],
    version_2: &["pids.max"],
};

/// The limit of the memory in bytes. `None` if there is none.
pub(crate) fn memory_limit() -> Option<u64> {
    lowest_limit(&MEMORY)
}

/// The limit of the number of threads. `None` if there is none.
pub(crate) fn thread_limit() -> Option<u64> {
    lowest_limit(&PIDS)
}

/// The lowest limit of the process's group and those above it.
fn lowest_limit(controller: &Controller) -> Option<u64> {
    let process = Process::myself().ok()?;
    let groups = process.cgroups().ok()?.0;
    let mounts = process.mountinfo().ok()?.0;

    limit_files(controller, &groups, &mounts)
        .iter()
        .filter_map(|file| limit_in(&std::fs::read_to_string(file).ok()?))
        .min()
}

/// The limit that one of the files states. It is not compared with the memory of the machine, because LXCFS and some
/// sandboxes report the limit in its place.
fn limit_in(text: &str) -> Option<u64> {
    let number = text
        .lines()
        .find_map(|line| line.strip_prefix("hierarchical_memory_limit "))
        .unwrap_or(text);

    // Version 2 has the word `max` for no limit.
    number
        .trim()
        .parse()
        .ok()
        .filter(|limit| *limit < NO_LIMIT_FROM)
}

/// The files that may contain a limit.
fn limit_files(
    controller: &Controller,
    groups: &[ProcessCGroup],
    mounts: &[MountInfo],
) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for mount in mounts {
        let (names, group) = match mount.fs_type.as_str() {
            "cgroup2" => (
                controller.version_2,
                groups.iter().find(|group| group.hierarchy == 0),
            ),
            "cgroup" if mount.super_options.contains_key(controller.name) => (
                controller.version_1,
                groups
                    .iter()
                    .find(|group| group.controllers.iter().any(|name| name == controller.name)),
            ),
            _ => continue,
        };

        // A container without a namespace for its groups sees only its own part of the tree.
        let Some(below) =
            group.and_then(|group| Path::new(&group.pathname).strip_prefix(&mount.root).ok())
        else {
            continue;
        };

        files.extend(below.ancestors().flat_map(|path| {
            names
                .iter()
                .map(move |name| mount.mount_point.join(path).join(name))
        }));
    }

    files
}

#[cfg(test)]
mod tests {
    use procfs::{FromBufRead, ProcessCGroups};

    use super::*;

    fn files(groups: &str, mount: &str) -> Vec<String> {
        let groups = ProcessCGroups::from_buf_read(groups.as_bytes()).unwrap().0;
        let files = limit_files(&MEMORY, &groups, &[MountInfo::from_line(mount).unwrap()]);
        files
            .iter()
            .map(|file| file.display().to_string())
            .filter(|file| !file.ends_with("high") && !file.ends_with("stat"))
            .collect()
    }

    #[test]
    fn files_of_both_versions_are_understood() {
        assert_eq!(limit_in("268435456\n"), Some(256 << 20));
        assert_eq!(
            limit_in("rss 4096\nhierarchical_memory_limit 268435456\ntotal_rss 4096\n"),
            Some(256 << 20)
        );

        for unlimited in [
            "max\n",
            "9223372036854771712\n",
            "rss 1\nhierarchical_memory_limit 9223372036854771712\n",
            "",
        ] {
            assert_eq!(limit_in(unlimited), None, "{unlimited}");
        }
    }

    #[test]
    fn limits_are_sought_in_the_own_group_and_above_it() {
        let unified = "30 23 0:26 / /cg rw - cgroup2 cgroup2 rw";
        assert_eq!(files("0::/\n", unified), ["/cg/memory.max"]);
        assert_eq!(
            files("0::/a/b\n", unified),
            ["/cg/a/b/memory.max", "/cg/a/memory.max", "/cg/memory.max"]
        );

        let groups = "5:cpu:/other\n4:memory:/docker/1\n0::/\n";
        let own_part = "40 36 0:36 /docker/1 /cg/memory ro - cgroup cgroup rw,memory";
        assert_eq!(
            files(groups, own_part),
            ["/cg/memory/memory.limit_in_bytes"]
        );
        assert_eq!(
            files(groups, &own_part.replace("/docker/1", "/docker")).len(),
            2
        );
        assert!(files(groups, &own_part.replace("rw,memory", "rw,cpu")).is_empty());
    }
}
