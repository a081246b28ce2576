//! Examples of the `sticky` assignor, and its properties for random groups.

use std::collections::BTreeSet;

use dohle_seams::RandomnessExt as _;
use dohle_seams::simulated::SeededRandomness;

use super::*;
use crate::streams::tasks::Tasks;
use crate::streams::topology::tests::{SubtopologyExt as _, configure, reading};

#[derive(Clone, Debug, Default)]
struct Member {
    process_id: String,
    current: TasksTuple,
    offsets: TaskOffsets,
}

/// Members without tasks, one for each entry.
fn members(processes: impl IntoIterator<Item = usize>) -> Vec<Member> {
    processes
        .into_iter()
        .map(|process| Member {
            process_id: process.to_string(),
            ..Member::default()
        })
        .collect()
}

/// A topology whose subtopologies have these numbers of tasks. Those with an even id are stateful.
fn topology(task_counts: &[usize]) -> ConfiguredTopology {
    let mut subtopologies = Vec::new();
    let mut topics = Vec::new();
    for (id, count) in task_counts.iter().enumerate() {
        let source = format!("source-{id}");
        let changelog = format!("changelog-{id}");
        let subtopology = reading(&id.to_string(), &[&source]);
        subtopologies.push(if id.is_multiple_of(2) {
            subtopology.with_changelog(&changelog)
        } else {
            subtopology
        });
        topics.extend([source, changelog].map(|name| (name, i32::try_from(*count).unwrap())));
    }

    configure(
        subtopologies,
        &topics
            .iter()
            .map(|(name, count)| (name.as_str(), *count))
            .collect::<Vec<_>>(),
    )
    .unwrap()
}

fn task(subtopology: usize, partition: usize) -> TaskId {
    TaskId {
        subtopology: subtopology.to_string().into(),
        partition: i32::try_from(partition).unwrap(),
    }
}

/// Computes the targets, and makes them the current tasks of the members.
fn rebalance(
    members: &mut [Member],
    topology: &ConfiguredTopology,
    standby_replicas: usize,
) -> Vec<TasksTuple> {
    let inputs = members.iter().map(
        |Member {
             process_id,
             current,
             offsets,
         }| AssignorMember {
            process_id,
            current,
            offsets,
        },
    );

    let targets = assign(&inputs.collect::<Vec<_>>(), topology, standby_replicas);
    members
        .iter_mut()
        .zip(&targets)
        .for_each(|(member, target)| member.current = target.clone());

    targets
}

/// Checks what every assignment guarantees.
fn check(members: &[Member], task_counts: &[usize], standby_replicas: usize, context: &str) {
    let mut holders = BTreeMap::<&TaskId, (Vec<&str>, Vec<&str>)>::new();
    for Member {
        process_id,
        current,
        ..
    } in members
    {
        current
            .active
            .iter()
            .for_each(|id| holders.entry(id).or_default().0.push(process_id));
        current
            .standby
            .iter()
            .for_each(|id| holders.entry(id).or_default().1.push(process_id));
    }

    let total: usize = task_counts.iter().sum();
    assert_eq!(holders.len(), total, "{context}");

    let process_count = members
        .iter()
        .map(|member| &member.process_id)
        .collect::<BTreeSet<_>>()
        .len();

    for (id, count) in task_counts.iter().enumerate() {
        let standby_count = if id.is_multiple_of(2) {
            standby_replicas.min(process_count - 1)
        } else {
            0
        };

        for partition in 0..*count {
            let (active, standby) = &holders[&task(id, partition)];
            let processes: BTreeSet<_> = active.iter().chain(standby).collect();
            assert_eq!(
                (active.len(), standby.len(), processes.len()),
                (1, standby_count, 1 + standby_count),
                "{context}"
            );
        }
    }

    let sizes = || members.iter().map(|member| member.current.active.len());
    assert!(
        sizes().all(|size| size <= total.div_ceil(members.len())),
        "{context}"
    );
    assert!(
        process_count < members.len() || sizes().all(|size| size >= total / members.len()),
        "{context}"
    );
}

#[test]
fn each_task_has_one_owner_and_its_standbys_in_other_processes_whatever_the_members_had() {
    for seed in 0..1000 {
        let random = SeededRandomness::new(seed);
        let below = |bound: usize| usize::try_from(random.below(bound as u64)).unwrap();
        let task_counts: Vec<_> = (0..=below(4)).map(|_| 1 + below(10)).collect();
        let has_own_processes = seed.is_multiple_of(2);
        let mut members =
            members((0..=below(9)).map(|index| if has_own_processes { index } else { below(4) }));

        // Some of these tasks do not exist, and some have several owners.
        let some_tasks = || {
            (0..below(15))
                .map(|_| task(below(5), below(11)))
                .collect::<Tasks>()
        };

        for member in &mut members {
            member.current = TasksTuple {
                active: some_tasks(),
                standby: some_tasks(),
                warmup: some_tasks(),
            };
            member.offsets = some_tasks().into_iter().zip(0..).collect();
        }

        let topology = topology(&task_counts);
        let standby_replicas = below(4);
        let first = rebalance(&mut members, &topology, standby_replicas);
        check(
            &members,
            &task_counts,
            standby_replicas,
            &format!("seed {seed}"),
        );

        if has_own_processes {
            let second = rebalance(&mut members, &topology, standby_replicas);
            assert!(
                first.iter().zip(&second).all(|(a, b)| a.active == b.active),
                "seed {seed}: a balanced group stays"
            );
        }
    }
}

#[test]
fn new_member_takes_only_its_own_share_and_the_former_owners_keep_standbys() {
    let topology = topology(&[12]);
    let mut group = members([0, 1]);
    let before = rebalance(&mut group, &topology, 1);
    group.extend(members([2]));

    let after = rebalance(&mut group, &topology, 1);
    for (before, after) in before.iter().zip(&after) {
        assert!(after.active.len() == 4 && after.active.is_subset(&before.active));
        assert!(
            before
                .active
                .difference(&after.active)
                .any(|id| after.standby.contains(id))
        );
    }
}

#[test]
fn tasks_of_a_lost_member_go_to_their_standbys() {
    let topology = topology(&[4]);
    let mut group = members(0..3);
    for (member, (active, standby)) in group.iter_mut().zip([(0, 3), (1, 2)]) {
        member.current.active.insert(task(0, active));
        member.current.standby.insert(task(0, standby));
    }

    group.pop();
    let targets = rebalance(&mut group, &topology, 1);
    assert_eq!(targets[0].active, Tasks::from([task(0, 0), task(0, 3)]));
    assert_eq!(targets[1].active, Tasks::from([task(0, 1), task(0, 2)]));
}

#[test]
fn running_standby_is_preferred_to_state_on_a_disk_and_higher_offsets_to_lower_ones() {
    let owner = |mut group: Vec<Member>| {
        rebalance(&mut group, &topology(&[1]), 0)
            .iter()
            .position(|target| !target.active.is_empty())
    };
    let mut group = members(0..4);
    for (member, offset) in [(1, 10), (2, 90), (3, 50)] {
        group[member].offsets.insert(task(0, 0), offset);
    }

    assert_eq!(owner(group.clone()), Some(2));

    group[1].current.standby.insert(task(0, 0));
    assert_eq!(owner(group), Some(1));
}

#[test]
fn processes_share_each_subtopology_in_proportion_to_their_members() {
    let targets = rebalance(&mut members([0, 0, 0, 1]), &topology(&[8, 4]), 0);
    for target in targets {
        let counts = ["0", "1"].map(|id| {
            target
                .active
                .iter()
                .filter(|task| &*task.subtopology == id)
                .count()
        });

        assert_eq!(counts, [2, 1]);
    }
}

#[test]
fn standbys_that_find_no_process_are_counted() {
    let topology = topology(&[5, 3]);
    let missing = |processes: [usize; 3]| {
        missing_standbys(
            &rebalance(&mut members(processes), &topology, 2),
            &topology,
            2,
        )
    };

    assert_eq!([[0, 0, 0], [0, 0, 1], [0, 1, 2]].map(missing), [10, 5, 0]);
}

#[test]
fn nothing_is_assigned_while_a_changelog_is_missing() {
    let topology = configure(
        vec![reading("0", &["in"]).with_changelog("log")],
        &[("in", 2)],
    )
    .unwrap();
    assert_eq!(
        rebalance(&mut members(0..2), &topology, 1),
        [TasksTuple::default(), TasksTuple::default()]
    );
}

#[test]
fn ten_thousand_tasks_stay_with_their_owners_when_a_process_is_lost() {
    let task_counts = [500; 20];
    let topology = topology(&task_counts);
    let mut group = members((0..1000).map(|member| member / 4));
    let before = rebalance(&mut group, &topology, 2);
    group.truncate(996);

    let after = rebalance(&mut group, &topology, 2);
    check(&group, &task_counts, 2, "after the loss");
    assert!(
        before
            .iter()
            .zip(&after)
            .all(|(before, after)| before.active.is_subset(&after.active))
    );
}
