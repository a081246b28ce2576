//! A change of an existing partition: its leader, its ISR, or its replicas. Every such change is decided here, so that
//! elections, fencing and reassignments follow the same rules.

use std::collections::BTreeSet;

use dohle_metadata::{LeaderRecoveryState, PartitionImage, TopicImage};
use dohle_model::{BrokerId, DirectoryId, PartitionIndex, TopicId};
use dohle_protocol::records::metadata::PartitionChangeRecord;

use crate::decision::Context;
use crate::new_partition::default_directory;
use crate::unclean_election::reports_logs;

const NO_LEADER: i32 = -1;
/// The value of `leader` in a record that leaves the leader unchanged.
const LEADER_UNCHANGED: i32 = -2;

/// The kind of election, which determines the possible leaders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Election {
    /// Elects the first replica if it can lead; otherwise like [`Online`](Self::Online).
    Preferred,
    /// Keeps the current leader if it can still lead; otherwise elects the first in-sync replica that can. If the ISR
    /// is empty, an eligible replica is elected, and if there is none either, the last leader (KIP-966).
    Online,
    /// Like [`Online`](Self::Online), but if none of these can lead, elects the other replica with the best log.
    /// Records may be lost.
    Unclean,
}

/// The replica that becomes or remains the leader.
#[derive(Clone, Copy)]
enum ElectionResult {
    /// The replica has every committed record.
    Clean(BrokerId),
    /// The replica may lack committed records, which are then lost.
    Unclean(BrokerId),
    NoLeader,
}

/// The intended change of a partition.
pub(crate) struct PartitionChange<'a> {
    context: &'a Context<'a>,
    partition: &'a PartitionImage,
    election: Election,
    /// The candidates of an unclean election, beginning with the best log. `None` if the logs have not been compared.
    ranking: Option<Vec<BrokerId>>,
    /// Whether an operator has asked for this very election.
    is_requested: bool,
    /// A broker that can no longer lead, whatever the image says.
    leaving: Option<BrokerId>,
    /// A broker that can lead from now on, whatever the image says.
    returning: Option<BrokerId>,
    /// The number of in-sync replicas below which leaving replicas remain eligible. `None` if that feature is off.
    min_isr: Option<usize>,
    recovery_state: LeaderRecoveryState,
    /// A broker that may have lost records.
    damaged: Option<BrokerId>,
    /// A broker that has lost all its records of the partition.
    emptied: Option<BrokerId>,
    /// The new in-sync replicas. Empty if the last one is leaving. Unless it remains eligible, it then stays in the
    /// ISR, because only it has all records.
    target_isr: Vec<BrokerId>,
    /// The new eligible replicas outside the ISR.
    target_eligible: Vec<BrokerId>,
    target: Assignment,
    /// A replica and the log directory that holds it, if the change records that.
    placed: Option<(BrokerId, DirectoryId)>,
}

/// The replicas of a partition, including those that a reassignment is adding and removing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Assignment {
    pub(crate) replicas: Vec<BrokerId>,
    pub(crate) adding: Vec<BrokerId>,
    pub(crate) removing: Vec<BrokerId>,
}

impl<'a> PartitionChange<'a> {
    /// Starts with no changes other than an election of kind [`Election::Online`].
    pub(crate) fn new(
        context: &'a Context<'a>,
        topic: &TopicImage,
        partition: &'a PartitionImage,
    ) -> Self {
        Self {
            context,
            partition,
            election: Election::Online,
            ranking: None,
            is_requested: false,
            leaving: None,
            returning: None,
            min_isr: context.min_isr(topic),
            recovery_state: partition.leader_recovery_state,
            damaged: None,
            emptied: None,
            target_isr: partition.isr.clone(),
            target_eligible: partition.eligible_leader_replicas.clone(),
            target: Assignment {
                replicas: partition.replicas.clone(),
                adding: partition.adding_replicas.clone(),
                removing: partition.removing_replicas.clone(),
            },
            placed: None,
        }
    }

    /// Selects another kind of election.
    pub(crate) fn elect(mut self, election: Election) -> Self {
        self.election = election;
        self
    }

    /// Lets an unclean election choose the first of these replicas that can lead. Without this, it elects no leader if
    /// there are logs to compare.
    pub(crate) fn by_logs(mut self, ranking: Vec<BrokerId>) -> Self {
        self.ranking = Some(ranking);
        self
    }

    /// Marks the election as one of ElectLeaders.
    pub(crate) fn requested(mut self) -> Self {
        self.is_requested = true;
        self
    }

    /// The partition before the change.
    pub(crate) fn partition(&self) -> &PartitionImage {
        self.partition
    }

    /// Removes a broker from the ISR and from leadership.
    pub(crate) fn without(mut self, broker: BrokerId) -> Self {
        self.leaving = Some(broker);
        self.target_isr.retain(|id| *id != broker);
        self
    }

    /// Like [`without`](Self::without), for a broker that may have lost records: it is no longer eligible either.
    pub(crate) fn without_damaged(mut self, broker: BrokerId) -> Self {
        self.damaged = Some(broker);
        self.without(broker)
    }

    /// Like [`without_damaged`](Self::without_damaged), for a broker that has lost the whole log: it does not lead
    /// again as the last leader either, unless an unclean election is asked for.
    pub(crate) fn without_emptied(mut self, broker: BrokerId) -> Self {
        self.emptied = Some(broker);
        self.without_damaged(broker)
    }

    /// Allows a broker to lead although it is still fenced in the image.
    pub(crate) fn with_returning(mut self, broker: BrokerId) -> Self {
        self.returning = Some(broker);
        self
    }

    /// Changes the in-sync replicas.
    pub(crate) fn in_sync(mut self, isr: Vec<BrokerId>) -> Self {
        self.target_isr = isr;
        self
    }

    /// Sets whether the leader still has to recover.
    pub(crate) fn recovery_state(mut self, state: LeaderRecoveryState) -> Self {
        self.recovery_state = state;
        self
    }

    /// Records the log directory that holds a replica.
    pub(crate) fn place(mut self, replica: BrokerId, directory: DirectoryId) -> Self {
        self.placed = Some((replica, directory));
        self
    }

    /// Changes the replica assignment.
    pub(crate) fn assign(mut self, assignment: Assignment) -> Self {
        self.target = assignment;
        self
    }

    /// The record for the change, or `None` if nothing changes. Completes a reassignment if all its conditions are met.
    pub(crate) fn record(
        mut self,
        topic: TopicId,
        index: PartitionIndex,
    ) -> Option<PartitionChangeRecord> {
        self.complete_reassignment();
        self.update_eligible();

        let before = self.partition;
        let unchanged = PartitionChangeRecord {
            partition_id: index.0,
            topic_id: topic.0,
            ..Default::default()
        };
        let mut record = unchanged.clone();

        let elected = self.elected();
        let leader = match elected {
            ElectionResult::Clean(leader) | ElectionResult::Unclean(leader) => Some(leader),
            ElectionResult::NoLeader => None,
        };
        if leader != before.leader {
            record.leader = leader_code(leader);
        }

        match elected {
            ElectionResult::Clean(leader) if self.target_isr.is_empty() => {
                self.target_isr = vec![leader];
                self.target_eligible.retain(|id| *id != leader);
            }
            ElectionResult::Unclean(leader) => {
                self.target_isr = vec![leader];
                self.target_eligible.clear();
                self.recovery_state = LeaderRecoveryState::Recovering;
            }
            ElectionResult::Clean(_) | ElectionResult::NoLeader => {}
        }

        // Without the feature, eligible replicas only remain from before a downgrade. They are needed while the ISR is
        // empty, because no others are known to have every committed record.
        if self.min_isr.is_none() && !self.remaining_isr().is_empty() {
            self.target_eligible.clear();
        }

        // If a replica is removed, the leader epoch must change, so that this replica does not continue as one.
        let is_kept = |id: &BrokerId| self.target.replicas.contains(id);
        if record.leader == LEADER_UNCHANGED && !before.replicas.iter().all(is_kept) {
            record.leader = leader_code(before.leader);
        }

        let changed = |new: &[BrokerId], old: &[BrokerId]| (new != old).then(|| ids(new));
        record.isr = changed(self.remaining_isr(), &before.isr);

        if self.recovery_state != before.leader_recovery_state {
            record.leader_recovery_state = self.recovery_state.code();
        }

        record.eligible_leader_replicas =
            changed(&self.target_eligible, &before.eligible_leader_replicas);
        record.last_known_elr = changed(&self.last_leader(leader), &before.last_known_elr);

        let directories = self.directories();
        if directories != before.directories {
            record.directories = Some(directories.iter().map(|directory| directory.0).collect());
        }

        record.replicas = changed(&self.target.replicas, &before.replicas);
        record.adding_replicas = changed(&self.target.adding, &before.adding_replicas);
        record.removing_replicas = changed(&self.target.removing, &before.removing_replicas);

        (record != unchanged).then_some(record)
    }

    /// Whether a replica runs and has its log directory.
    pub(crate) fn may_lead(&self, id: BrokerId) -> bool {
        let lives = self.context.image.is_active(id) || self.returning == Some(id);
        lives && self.leaving != Some(id) && self.has_directory(id)
    }

    fn directory_of(&self, id: BrokerId) -> Option<DirectoryId> {
        match self.placed {
            Some((replica, directory)) if replica == id => Some(directory),
            _ => self.partition.directory_of(id),
        }
    }

    /// Whether the log directory that holds the replica is online.
    fn has_directory(&self, id: BrokerId) -> bool {
        match self.directory_of(id) {
            Some(DirectoryId::LOST) => false,
            None | Some(DirectoryId::UNASSIGNED | DirectoryId::MIGRATING) => true,
            Some(directory) => self.context.image.broker(id).is_some_and(|broker| {
                broker.log_directories.is_empty() || broker.log_directories.contains(&directory)
            }),
        }
    }

    /// Determines the eligible replicas: as long as the ISR is smaller than `min.insync.replicas`, nothing is
    /// committed, so the members that have left it since still have every committed record.
    fn update_eligible(&mut self) {
        let Some(min_isr) = self.min_isr else { return };
        if self.target_isr.len() >= min_isr {
            self.target_eligible.clear();
            return;
        }

        let before = self
            .partition
            .isr
            .iter()
            .chain(&self.partition.eligible_leader_replicas);
        let candidates: BTreeSet<BrokerId> = before.copied().collect();

        // Kafka also keeps replicas that have just been removed. If one were added again, it could be elected without
        // any records.
        let stays = |id: &BrokerId| {
            !self.target_isr.contains(id)
                && self.damaged != Some(*id)
                && self.target.replicas.contains(id)
        };
        self.target_eligible = candidates.into_iter().filter(stays).collect();
    }

    /// The ISR after the change. Only eligible replicas allow it to be empty.
    fn remaining_isr(&self) -> &[BrokerId] {
        if self.target_isr.is_empty() && self.min_isr.is_none() {
            &self.partition.isr
        } else {
            &self.target_isr
        }
    }

    /// The last leader, as long as there is no other. If it has lost its log, and no replica is known to have all
    /// records, these are all replicas, in the order in which an unclean election prefers them. Kafka, too, elects
    /// none of several by itself.
    fn last_leader(&self, leader: Option<BrokerId>) -> Vec<BrokerId> {
        let before = self.partition;

        if leader.is_some() {
            return Vec::new();
        }

        let is_lost = self.has_no_complete_replica();
        let mut last = before.last_known_elr.clone();

        if self.context.image.awaits_first_election(before) {
            last.retain(|id| self.emptied != Some(*id));
            return last;
        }

        if self.min_isr.is_some() && last.is_empty() {
            // The leader may have been lost before an upgrade, which Kafka ignores. The last replica with all records
            // replaces it then; otherwise the partition would stay offline.
            let last_complete = if is_lost { self.damaged } else { None };
            last.extend(before.leader.or(last_complete));
        }

        let Some(emptied) = self.emptied.filter(|id| last.contains(id)) else {
            return last;
        };

        if is_lost && last.len() == 1 {
            last.clone_from(&self.target.replicas);
        }

        last.retain(|id| *id != emptied);

        // An empty leader would make the others delete their records.
        if !last.is_empty() {
            last.push(emptied);
        }

        last
    }

    fn elected(&self) -> ElectionResult {
        let has_all_records = |id: &BrokerId| {
            if self.target_isr.is_empty() {
                self.target_eligible.contains(id)
            } else {
                self.target_isr.contains(id)
            }
        };
        let can_lead = |id: &BrokerId| has_all_records(id) && self.may_lead(*id);

        let replicas = &self.target.replicas;
        let preferred = replicas
            .first()
            .filter(|id| self.election == Election::Preferred && can_lead(id));
        let stays = self.partition.leader.filter(can_lead);
        let clean = preferred
            .copied()
            .or(stays)
            .or_else(|| replicas.iter().copied().find(can_lead));
        if let Some(leader) = clean {
            return ElectionResult::Clean(leader);
        }

        let unclean = match &self.ranking {
            _ if !self.allows_unclean_election() => None,
            Some(ranking) => ranking.iter().copied().find(|id| self.may_lead(*id)),
            None if self.has_logs_to_compare() => None,
            None => self.unclean_candidates().find(|id| self.may_lead(*id)),
        };

        unclean.map_or(ElectionResult::NoLeader, ElectionResult::Unclean)
    }

    /// Whether no replica is known to have every committed record.
    fn has_no_complete_replica(&self) -> bool {
        self.remaining_isr().is_empty() && self.target_eligible.is_empty()
    }

    /// Whether a replica may be elected that may lack records. Unless that is asked for, the replicas with the most
    /// records must have returned: the last leader, or after a rebuild all replicas that have kept their disks.
    pub(crate) fn allows_unclean_election(&self) -> bool {
        let image = self.context.image;
        let last = &self.partition.last_known_elr;
        let exists =
            |id: &&BrokerId| self.target.replicas.contains(id) && image.broker(**id).is_some();
        let mut awaited = last.iter().filter(exists).peekable();
        let is_first = image.awaits_first_election(self.partition);

        // Of several logs, one that is not reported may be the best.
        let is_ready = |id: &BrokerId| {
            self.may_lead(*id) && (last.len() == 1 || image.broker(*id).is_some_and(reports_logs))
        };

        self.accepts_any_replica()
            || (self.has_no_complete_replica()
                && (last.len() == 1 || is_first)
                && awaited.peek().is_some()
                && awaited.all(is_ready))
    }

    /// Whether the election goes on without the replicas that had the most records. After a rebuild, all of them are
    /// only starting, so `unclean.leader.election.enable` is not enough.
    pub(crate) fn accepts_any_replica(&self) -> bool {
        self.election == Election::Unclean
            && (self.is_requested || !self.context.image.awaits_first_election(self.partition))
    }

    /// The replica that had the most records, if no other is known to have all committed ones.
    pub(crate) fn last_known_leader(&self) -> Option<BrokerId> {
        let [last] = *self.partition.last_known_elr else {
            return None;
        };
        self.has_no_complete_replica().then_some(last)
    }

    /// Whether there is a choice, and a broker is going to report its log, which leads to the election.
    fn has_logs_to_compare(&self) -> bool {
        let reports = |id: &BrokerId| {
            self.may_lead(*id) && self.context.image.broker(*id).is_some_and(reports_logs)
        };
        self.target.replicas.len() > 1 && self.target.replicas.iter().any(reports)
    }

    /// All replicas, in the order in which an unclean election prefers those with equal or unknown logs.
    pub(crate) fn unclean_candidates(&self) -> impl Iterator<Item = BrokerId> {
        let replicas = &self.target.replicas;
        let last = if self.has_no_complete_replica() {
            &self.partition.last_known_elr[..]
        } else {
            &[]
        };
        let others = replicas.iter().filter(move |id| !last.contains(id));

        last.iter()
            .filter(move |id| replicas.contains(id))
            .chain(others)
            .copied()
    }

    fn directories(&self) -> Vec<DirectoryId> {
        let directory_of = |id: &BrokerId| {
            self.directory_of(*id)
                .unwrap_or_else(|| default_directory(self.context.image, *id))
        };
        self.target.replicas.iter().map(directory_of).collect()
    }

    /// Completes a reassignment once all added replicas are in sync, and at least one that is kept. If the
    /// number of replicas decreases, all remaining ones must be in sync: otherwise there could be fewer
    /// complete copies than before.
    fn complete_reassignment(&mut self) {
        let Assignment {
            replicas,
            adding,
            removing,
        } = &self.target;

        if adding.is_empty() && removing.is_empty() {
            return;
        }

        let without_removed = |brokers: &[BrokerId]| -> Vec<BrokerId> {
            brokers
                .iter()
                .copied()
                .filter(|id| !removing.contains(id))
                .collect()
        };

        let isr = without_removed(&self.target_isr);
        let kept = without_removed(replicas);
        let in_sync = |brokers: &[BrokerId]| brokers.iter().all(|id| isr.contains(id));
        let gets_fewer = adding.len() < removing.len();
        if isr.is_empty() || kept.is_empty() || !in_sync(adding) || (gets_fewer && !in_sync(&kept))
        {
            return;
        }

        self.target_isr = isr;
        self.target = Assignment {
            replicas: kept,
            adding: Vec::new(),
            removing: Vec::new(),
        };
    }
}

fn ids(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|id| id.0).collect()
}

fn leader_code(leader: Option<BrokerId>) -> i32 {
    leader.map_or(NO_LEADER, |leader| leader.0)
}
