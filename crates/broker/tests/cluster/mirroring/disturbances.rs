//! The faults of a seed, in both clusters and between them. None loses committed records.

use std::sync::Arc;

use super::run::{INPUT, LEDGER, OUTPUT, Run};
use crate::faults::{Fault, Ongoing};
use crate::moves::Operator;
use crate::site::Site;
use crate::site::operator::PREFERRED;

/// Without a limit, the operator might never find the calm that a cut-over needs.
const FAULTS_MAX: usize = 6;

impl Run<'_> {
    /// Lets one fault follow the other, until the operator is done.
    pub(super) async fn disturb(&self) {
        for _ in 0..FAULTS_MAX {
            self.pause(6000).await;
            if self.is_healing.get() {
                return;
            }
            let [site, other] = self.pick(&[self.sites, [self.sites[1], self.sites[0]]]);
            if site.layout.nodes > 1 && self.one_in(4) {
                self.move_partition(site).await;
            } else {
                let (case, faults) = self.choose_faults(site, other);
                self.carry_out(site, case, &faults).await;
            }
        }
    }

    async fn move_partition(&self, site: &Site<'_>) {
        let partition = self.pick(&[INPUT, OUTPUT, LEDGER, ("__consumer_offsets", 0)]);
        let mut replicas: Vec<i32> = site.nodes().map(i32::from).collect();
        replicas.rotate_left(site.any_node().into());
        replicas.truncate(self.pick(&[2, 3, 3]));
        tracing::info!(site = site.index, ?partition, ?replicas, "moving");
        self.count("faults: reassignments", u64::from(site.assign(partition, &replicas).await.is_some()));
        site.elect(PREFERRED).await;
    }

    fn choose_faults(&self, site: &Site<'_>, other: &Site<'_>) -> (&'static str, Vec<Fault>) {
        let (node, distant) = (site.machine(site.any_node()), other.machines());
        let peers = site.machines().into_iter().filter(|peer| *peer != node);
        let link = |node: u8| distant.iter().map(move |far| Fault::Split(node, *far));
        let disks = [
            Fault::SlowDisk { node, sync_ms: self.pick(&[50, 500]), operation_ms: self.pick(&[0, 3]) },
            Fault::StuckDisk(node),
            Fault::StalledDisk(node),
            Fault::FullDisk { node, left: self.pick(&[0, 1000]) },
        ];
        match self.below(16) {
            0..3 => ("faults: kills", vec![Fault::Kill(node)]),
            3 => ("faults: clean stops", vec![Fault::Stop(node)]),
            4 => ("faults: kills of a whole cluster", site.machines().into_iter().map(Fault::Kill).collect()),
            5 | 6 => ("faults: paused processes", vec![Fault::Pause(node)]),
            7 => ("faults: starved processes", vec![Fault::Starve { node, pause_ms: 180 }]),
            8 | 9 => ("faults: slow, stuck and full disks", vec![self.pick(&disks)]),
            10 if site.layout.nodes > 1 => ("faults: isolated nodes", peers.map(|it| Fault::Split(node, it)).collect()),
            11 | 12 if site.layout.nodes > 1 => ("faults: late metadata", vec![Fault::Late { node, interval_ms: 0 }]),
            13 => ("faults: one-way cuts between the clusters", vec![Fault::Cut(node, self.pick(&distant))]),
            14 => ("faults: nodes without the other cluster", link(node).collect()),
            _ => ("faults: outages of the link", site.machines().into_iter().flat_map(link).collect()),
        }
    }

    async fn carry_out(&self, site: &Site<'_>, case: &'static str, faults: &[Fault]) {
        if self.faults.borrow().iter().any(|other| faults.iter().any(|fault| fault.excludes(other))) {
            return;
        }
        self.faults.borrow_mut().extend_from_slice(faults);
        self.count(case, 1);
        let network = Arc::clone(&site.world().network);
        let operator = Operator { network, nodes: 0, moving: Arc::default(), faults_are_over: Arc::default() };
        let mut ongoing: Vec<_> = faults.iter().map(|fault| Ongoing::new(fault, &operator)).collect();
        tracing::info!(?faults, "begin");
        ongoing.iter_mut().for_each(|fault| fault.begin(&mut site.world()));
        self.pause(self.pick(&[500, 2000, 5000])).await;
        tracing::info!(?faults, "end");
        ongoing.iter_mut().for_each(|fault| fault.end(&mut site.world()));
        self.faults.borrow_mut().retain(|fault| !faults.contains(fault));
    }
}
