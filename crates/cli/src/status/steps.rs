//! Decides the next step of a migration from Apache Kafka, the next step back, and whether they are safe. Pure.

use dohle_client::admin::Program;

/// A broker or a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) id: i32,
    /// What the member runs, or ran last. `None` if that is not known.
    pub(super) program: Option<Program>,
    pub(super) state: State,
}

/// What a member does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// A broker that answers, or a voter that follows the active controller.
    Up,
    /// The active controller.
    Active,
    /// A voter that runs, but whose program lacks the majority.
    Waits,
    /// A voter that runs, but does not keep up with an active controller of its own program.
    Behind,
    Down,
}

/// A cluster in which a node runs Apache Kafka or can return to it.
#[derive(Clone, Debug, Default)]
pub(super) struct Migration {
    /// The brokers, ordered by id like the voters.
    pub(super) brokers: Vec<Member>,
    pub(super) voters: Vec<Member>,
    /// The nodes on which one process of Dohle has both roles.
    pub(super) combined: Vec<i32>,
    /// The voters of Dohle that cannot return.
    pub(super) finalized: Vec<i32>,
    /// Other reasons to stop no broker, such as replicas that are out of sync.
    pub(super) hazards: Vec<String>,
    /// The brokers that know of damaged or missing records in their replicas.
    pub(super) damaged: Vec<i32>,
}

/// What an operator does on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    ReplaceBroker,
    SplitAndReplaceBroker,
    /// The only node of a cluster needs no split.
    AdoptNode,
    AdoptController,
    Merge,
    Finalize,
    Split,
    ReleaseController,
    ReturnBroker,
    MergeAndReturnBroker,
}

/// Whether the node of a step may be stopped now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Safe,
    /// The node is down already, so the step only has to be finished.
    UnderWay,
    /// The node must not be stopped, for each of these reasons.
    NotSafe(Vec<String>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) action: Action,
    pub(super) node: i32,
    pub(super) verdict: Verdict,
}

/// Whether a member still needs an action.
type IsDue<'a> = &'a dyn Fn(&Member) -> bool;

impl Migration {
    /// The next step towards Dohle: brokers first, because a broker of Kafka cannot follow Dohle's controllers. `None`
    /// at the end.
    pub(super) fn forward(&self) -> Option<Step> {
        let is_left = |member: &Member| member.program != Some(Program::Dohle);
        if let Some(node) = self.first(&self.brokers, &is_left) {
            let action = match (self.voter(node), self.brokers.len() + self.voters.len()) {
                (None, _) => Action::ReplaceBroker,
                (Some(_), 2) => Action::AdoptNode,
                (Some(_), _) => Action::SplitAndReplaceBroker,
            };
            return Some(self.step(action, node));
        }

        let is_split =
            |voter: &Member| self.broker(voter.id).is_some() && !self.combined.contains(&voter.id);
        let can_return = |voter: &Member| !self.finalized.contains(&voter.id);
        let choices: [(Action, IsDue<'_>); 3] = [
            (Action::AdoptController, &is_left),
            (Action::Merge, &is_split),
            (Action::Finalize, &can_return),
        ];

        // An operator who has begun to finalize has chosen not to merge.
        let mut choices = choices
            .into_iter()
            .filter(|(action, _)| *action != Action::Merge || self.finalized.is_empty());
        choices
            .find_map(|(action, is_due)| Some(self.step(action, self.first(&self.voters, is_due)?)))
    }

    /// The next step towards Apache Kafka. `None` if no node runs Dohle, or if a voter is finalized.
    pub(super) fn back(&self) -> Option<Step> {
        if !self.finalized.is_empty() {
            return None;
        }

        // A broker in the process of a controller would lose its metadata when Kafka's voters regain the majority.
        if let Some(node) = self.first(&self.voters, &|voter| self.combined.contains(&voter.id)) {
            return Some(self.step(Action::Split, node));
        }

        let is_dohle = |member: &Member| member.program == Some(Program::Dohle);
        if let Some(node) = self.first(&self.voters, &is_dohle) {
            return Some(self.step(Action::ReleaseController, node));
        }

        let node = self.first(&self.brokers, &is_dohle)?;
        Some(self.step(
            if self.voter(node).is_some() {
                Action::MergeAndReturnBroker
            } else {
                Action::ReturnBroker
            },
            node,
        ))
    }

    pub(super) fn broker(&self, id: i32) -> Option<&Member> {
        self.brokers.iter().find(|broker| broker.id == id)
    }

    pub(super) fn voter(&self, id: i32) -> Option<&Member> {
        self.voters.iter().find(|voter| voter.id == id)
    }

    /// Chooses a member that is down or waits before those that serve, and the node of the active controller last.
    fn first(&self, members: &[Member], is_due: IsDue<'_>) -> Option<i32> {
        let is_active = |id| {
            self.voter(id)
                .is_some_and(|voter| voter.state == State::Active)
        };
        let rank = |it: &&Member| {
            (
                it.state != State::Down,
                it.state != State::Waits,
                is_active(it.id),
                it.id,
            )
        };

        members
            .iter()
            .filter(|member| is_due(member))
            .min_by_key(rank)
            .map(|member| member.id)
    }

    pub(super) fn stops_broker(&self, action: Action, node: i32) -> bool {
        !matches!(
            action,
            Action::AdoptController | Action::ReleaseController | Action::Finalize
        ) || self.combined.contains(&node)
    }

    fn step(&self, action: Action, node: i32) -> Step {
        let stops_broker = self.stops_broker(action, node);
        let broker = if stops_broker {
            self.broker(node)
        } else {
            None
        };
        let stopped = [broker, self.voter(node)];
        let stopped: Vec<&Member> = stopped.into_iter().flatten().collect();

        // The two processes of a split node stop and start one after the other. Its controller counts only if the
        // quorum needs it.
        let is_quorum_whole = self
            .voters
            .iter()
            .all(|voter| matches!(voter.state, State::Up | State::Active));
        let is_begun = stops_broker
            && is_quorum_whole
            && self.broker(node).is_some_and(|it| it.state == State::Down);
        if is_begun || stopped.iter().all(|member| member.state == State::Down) {
            return Step {
                action,
                node,
                verdict: Verdict::UnderWay,
            };
        }

        let down = self
            .brokers
            .iter()
            .filter(|broker| broker.state == State::Down);
        let mut reasons: Vec<String> = down
            .map(|broker| format!("broker {} is down", broker.id))
            .collect();
        reasons.extend(self.voters.iter().filter_map(|voter| match voter.state {
            State::Down => Some(format!("controller {} is down", voter.id)),
            State::Behind => Some(format!("controller {} has not caught up", voter.id)),
            // The quorum has no voter to spare, and a broker's restart needs it to move leaders.
            State::Waits if stops_broker && voter.id != node => Some(format!(
                "controller {} waits for the others to change their program",
                voter.id
            )),
            State::Up | State::Active | State::Waits => None,
        }));

        if !self.voters.is_empty() && self.voters.iter().all(|voter| voter.state != State::Active) {
            reasons.push("no controller is active".to_owned());
        }

        reasons.extend(self.hazards.iter().cloned());

        // Kafka would lead with such a replica, and its consumers would pass over the missing records without an error.
        if matches!(action, Action::ReturnBroker | Action::MergeAndReturnBroker)
            && self.damaged.contains(&node)
        {
            reasons.push(format!(
                "broker {node} lacks records, which Kafka would hide: copy these replicas again, or accept the loss"
            ));
        }

        Step {
            action,
            node,
            verdict: if reasons.is_empty() {
                Verdict::Safe
            } else {
                Verdict::NotSafe(reasons)
            },
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Reads members such as `1K`: the id, the program (`?` if unknown), and `*` for active, `-` for down, `w` for
    /// waits, `b` for behind, `c` for combined, `f` for finalized.
    pub(in crate::status) fn cluster(brokers: &str, voters: &str) -> Migration {
        let id = |word: &str| word[..1].parse::<i32>().unwrap();
        let member = |word: &str| {
            let program = [('K', Program::Kafka), ('D', Program::Dohle)]
                .into_iter()
                .find(|it| word.contains(it.0));
            let states = [
                ('*', State::Active),
                ('-', State::Down),
                ('w', State::Waits),
                ('b', State::Behind),
            ];

            let state = states
                .into_iter()
                .find(|it| word.contains(it.0))
                .map_or(State::Up, |it| it.1);

            Member {
                id: id(word),
                program: program.map(|it| it.1),
                state,
            }
        };

        let marked = |mark: char| {
            voters
                .split(' ')
                .filter(|word| word.contains(mark))
                .map(id)
                .collect()
        };

        let brokers = brokers.split(' ').map(member).collect();
        let members = voters.split(' ').map(member).collect();
        Migration {
            brokers,
            voters: members,
            combined: marked('c'),
            finalized: marked('f'),
            ..Default::default()
        }
    }

    fn shown(step: Option<Step>) -> String {
        step.map_or_else(
            String::new,
            |Step {
                 action,
                 node,
                 verdict,
             }| match verdict {
                Verdict::Safe => format!("{action:?} {node}"),
                Verdict::UnderWay => format!("{action:?} {node}: under way"),
                Verdict::NotSafe(reasons) => format!("{action:?} {node}: {}", reasons.join(", ")),
            },
        )
    }

    #[test]
    fn each_state_has_its_step_forward_and_its_step_back() {
        for (brokers, voters, forward, back) in [
            ("4K 5K", "1K* 2K 3K", "ReplaceBroker 4", ""),
            ("4K 5?-", "1K* 2K 3K", "ReplaceBroker 5: under way", ""),
            ("4D 5K", "1K* 2K 3K", "ReplaceBroker 5", "ReturnBroker 4"),
            (
                "4D- 5K",
                "1K* 2K 3K",
                "ReplaceBroker 5: broker 4 is down",
                "ReturnBroker 4: under way",
            ),
            (
                "4D 5K",
                "1K* 2K 3K-",
                "ReplaceBroker 5: controller 3 is down",
                "ReturnBroker 4: controller 3 is down",
            ),
            ("4D 5D", "1K* 2K 3K", "AdoptController 2", "ReturnBroker 4"),
            (
                "4D 5D",
                "1K* 2K 3K-",
                "AdoptController 3: under way",
                "ReturnBroker 4: controller 3 is down",
            ),
            (
                "4D 5D",
                "1K* 2Dw 3K",
                "AdoptController 3",
                "ReleaseController 2",
            ),
            (
                "4D 5D",
                "1K* 2Dw 3Kb",
                "AdoptController 3: controller 3 has not caught up",
                "ReleaseController 2: controller 3 has not caught up",
            ),
            (
                "4D 5D",
                "1K 2D 3K-",
                "AdoptController 3: under way",
                "ReleaseController 2: controller 3 is down, no controller is active",
            ),
            (
                "4D 5D",
                "1Kw 2D 3D*",
                "AdoptController 1",
                "ReleaseController 2",
            ),
            ("4D 5D", "1D* 2D 3D", "Finalize 2", "ReleaseController 2"),
            ("4D 5D", "1D* 2Df 3D", "Finalize 3", ""),
            ("4D 5D", "1D*f 2Df 3Df", "", ""),
            (
                "4D 5K",
                "1K* 2K 3Dw",
                "ReplaceBroker 5: controller 3 waits for the others to change their program",
                "ReleaseController 3",
            ),
            ("1K 2K 3K", "1K* 2K 3K", "SplitAndReplaceBroker 2", ""),
            (
                "1K 2D 3K",
                "1K* 2K 3K",
                "SplitAndReplaceBroker 3",
                "MergeAndReturnBroker 2",
            ),
            (
                "1K 2K- 3K",
                "1K* 2K- 3K",
                "SplitAndReplaceBroker 2: under way",
                "",
            ),
            (
                "1K 2K- 3K",
                "1K* 2K 3K",
                "SplitAndReplaceBroker 2: under way",
                "",
            ),
            (
                "1K 2K- 3K",
                "1K* 2K 3K-",
                "SplitAndReplaceBroker 2: broker 2 is down, controller 3 is down",
                "",
            ),
            ("1D 2D 3D", "1D* 2D 3D", "Merge 2", "ReleaseController 2"),
            ("1D 2D 3D", "1D* 2Dc 3D", "Merge 3", "Split 2"),
            ("1D 2D 3D", "1D*c 2Dc 3Dc", "Finalize 2", "Split 2"),
            ("1D 2D 3D", "1D* 2Df 3D", "Finalize 3", ""),
            ("1K", "1K*", "AdoptNode 1", ""),
            ("1D", "1K*", "AdoptController 1", "MergeAndReturnBroker 1"),
        ] {
            let cluster = cluster(brokers, voters);
            assert_eq!(
                [shown(cluster.forward()), shown(cluster.back())],
                [forward, back],
                "{brokers} | {voters}"
            );
        }
    }

    #[test]
    fn replicas_out_of_sync_forbid_both_directions() {
        let cluster = Migration {
            hazards: vec!["out of sync".to_owned()],
            ..cluster("4D 5K", "1K*")
        };
        assert_eq!(shown(cluster.forward()), "ReplaceBroker 5: out of sync");
        assert_eq!(shown(cluster.back()), "ReturnBroker 4: out of sync");
    }
}
