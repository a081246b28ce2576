//! The clusters of a run, and the clients that stay with them through all acts of a scenario.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::{join, select};

use crate::acts::{Act, acls, mirror};
use crate::application::{self, Application, INPUT};
use crate::archive::{self, ARCHIVE};
use crate::billing::{self, JOBS, PAYMENTS};
use crate::cases::Cases;
use crate::faults::carry_out;
use crate::history::History;
use crate::objects::Objects;
use crate::progress::watch_expiry;
use crate::scenario::{Clients, Scenario};
use crate::site::{Layout, Site, THREE, play};
use crate::workers::Workers;
use crate::workload::TOPIC;
use crate::world::Cluster;

/// The properties of nodes with a bucket. Uploads and backups take seconds instead of minutes.
pub(crate) const BUCKET_PROPERTIES: &str = "remote.log.storage.system.enable=true\n\
    remote.log.manager.task.interval.ms=700\nremote.log.manager.task.retry.backoff.max.ms=2000\n\
    remote.log.backup.interval.ms=5000\nremote.log.delete.delay.ms=4000\n";

/// The numbers of the clusters.
const MAIN: u8 = 0;
const MIRROR: u8 = 1;
pub(crate) const RESTORED: u8 = 2;

pub(crate) struct Stage<'a> {
    pub(crate) scenario: &'a Scenario,
    /// Only those have machines that the scenario uses.
    sites: [Site<'a>; 3],
    /// The cluster in which the clients work.
    home: Cell<u8>,
    /// The cluster whose mirror copies from there.
    standby: Cell<Option<u8>>,
    /// The cluster that may change the bucket.
    pub(crate) owner: Cell<u8>,
    /// Whether the archive is tiered.
    pub(crate) is_tiered: Cell<bool>,
    /// After a rebuild of the quorum or a restore, remote retention pauses for a day.
    pub(crate) has_stale_limits: Cell<bool>,
    /// Until files have been damaged, no node may report or repair anything.
    pub(crate) has_had_damage: Cell<bool>,
    /// The share group that stays with the clients, if the scenario has it.
    pub(crate) workers: Option<Workers>,
    /// The confirmed offset of the application in each cluster.
    positions: [Cell<i64>; 3],
}

impl<'a> Stage<'a> {
    pub(crate) fn new(
        scenario: &'a Scenario,
        world: &'a RefCell<Cluster>,
        history: &Arc<History>,
        objects: Option<Rc<Objects>>,
    ) -> Self {
        let site =
            |index, layout, objects| Site::new(world, scenario.randomness, index, layout, objects);
        let main = Layout {
            nodes: scenario.nodes,
            controllers: scenario.controllers,
            properties: "",
        };
        let mirror = Layout {
            properties: acls::properties(scenario),
            ..scenario.mirror.unwrap_or(THREE)
        };
        let sites = [
            site(MAIN, main, objects.clone()),
            site(MIRROR, mirror, None),
            site(
                RESTORED,
                Layout {
                    properties: BUCKET_PROPERTIES,
                    ..THREE
                },
                objects,
            ),
        ];

        sites
            .iter()
            .for_each(|site| site.set_history(Arc::clone(history)));

        let has_workers = scenario.clients.contains(&Clients::Workers);

        Self {
            scenario,
            sites,
            home: Cell::new(MAIN),
            standby: Cell::new(scenario.mirror.map(|_| MIRROR)),
            owner: Cell::new(MAIN),
            is_tiered: Cell::new(scenario.is_tiered(ARCHIVE)),
            has_stale_limits: Cell::default(),
            has_had_damage: Cell::default(),
            workers: has_workers.then(|| Workers::new("workers")),
            positions: Default::default(),
        }
    }

    pub(crate) fn site(&self, index: u8) -> &Site<'a> {
        &self.sites[usize::from(index)]
    }

    pub(crate) fn main(&self) -> &Site<'a> {
        self.site(MAIN)
    }

    pub(crate) fn home(&self) -> &Site<'a> {
        self.site(self.home.get())
    }

    pub(crate) fn standby(&self) -> Option<&Site<'a>> {
        self.standby.get().map(|index| self.site(index))
    }

    /// Of the main cluster and its mirror, the one in which the clients do not work.
    pub(crate) fn opposite(&self) -> &Site<'a> {
        self.site(if self.home.get() == MAIN {
            MIRROR
        } else {
            MAIN
        })
    }

    /// Lets the clients work in a cluster from now on, which `standby` mirrors.
    pub(crate) fn move_to(&self, home: &Site<'_>, standby: Option<&Site<'_>>) {
        self.home.set(home.index);
        self.standby.set(standby.map(|site| site.index));
    }

    pub(crate) fn position(&self, site: &Site<'_>) -> &Cell<i64> {
        &self.positions[usize::from(site.index)]
    }

    pub(crate) fn has_application(&self, site: &Site<'_>) -> bool {
        site.history().partitions().contains(&INPUT)
    }

    pub(crate) fn may_be_tiered(&self, topic: &str) -> bool {
        !self.scenario.tiering_of(topic).is_empty()
    }

    fn has_archive(&self, site: &Site<'_>) -> bool {
        site.history()
            .partitions()
            .contains(&archive::PARTITIONS[0])
    }

    /// What the clients of all clusters have counted.
    pub(crate) fn cases(&self) -> Cases {
        let mut all = Cases::new();
        for (case, count) in self.sites.iter().flat_map(Site::cases) {
            *all.entry(case).or_default() += count;
        }
        all
    }

    /// Lets time pass until a story ends, and watches the bucket meanwhile.
    pub(crate) fn play<T>(&self, story: impl Future<Output = T>) -> T {
        let main = self.main();
        let story = story.boxed_local();
        let Some(objects) = &main.objects else {
            return play(main.machinery(), story);
        };

        play(main.machinery(), async {
            select! {
                biased;
                never = objects.watch() => match never {},
                result = story => result,
            }
        })
    }

    /// Creates the topics of its clients, and starts the cluster of the mirror.
    pub(crate) async fn prepare(&self) {
        let scenario = self.scenario;
        let main = self.main();

        // Aging replaces the files of this topic, so the bucket must not have seen them.
        main.configure(TOPIC, &scenario.tiering_of(TOPIC)).await;

        if scenario.clients.contains(&Clients::Archive) {
            main.create_topic(
                ARCHIVE,
                2,
                &[&archive::SETTINGS[..], &scenario.topic(ARCHIVE)].concat(),
            )
            .await;

            main.history()
                .add_topic(ARCHIVE, 2, scenario.policy(ARCHIVE));
        }

        if scenario.clients.contains(&Clients::Application) {
            application::create_topics(main).await;
        }

        if scenario.clients.contains(&Clients::Billing) {
            main.create_topic(PAYMENTS, 2, &scenario.topic(PAYMENTS))
                .await;
            main.create_topic(JOBS, 1, &scenario.topic(JOBS)).await;
        }

        if let Some(workers) = &self.workers {
            workers.join(main).boxed_local().await;
        }

        if let Some(mirror) = self.standby() {
            mirror.format();
            mirror.set_distance(main);
            mirror.start_all().await;
        }
    }

    pub(crate) async fn begin_tiering(&self) {
        self.main()
            .configure(ARCHIVE, &[("remote.storage.enable", "true")])
            .await;
        self.is_tiered.set(true);
    }

    /// Lets the clients of a cluster work until an event is over, and finish their requests.
    pub(crate) async fn work_during(&self, site: &Site<'_>, event: impl Future<Output = ()>) {
        let is_over = Cell::new(false);
        let mut application = Application::new(site, self.position(site), &is_over);
        application.keeps_last_copy = self.standby().is_none();

        let mut clients = Vec::new();

        if self.has_archive(site) {
            clients.push(archive::work(site, &is_over).boxed_local());
        }

        if self.has_archive(site) && self.scenario.clients.contains(&Clients::Purger) {
            clients.push(archive::purge(site, &is_over).boxed_local());
        }

        if self.has_application(site) {
            clients.push(application.work().boxed_local());
        }

        if self.scenario.clients.contains(&Clients::Billing) {
            clients.push(billing::work(site, &is_over).boxed_local());
        }

        if let Some(workers) = &self.workers {
            clients.push(workers.work(site, &is_over).boxed_local());
        }

        join!(
            event.map(|()| is_over.set(true)).boxed_local(),
            join_all(clients)
        );
    }

    /// Carries out the faults that stand before the first act, while the operator creates the mirror.
    pub(crate) async fn begin(&self) {
        let faults = self.carry_out_first_faults();
        let Some(standby) = self.standby() else {
            return self.work_during(self.main(), faults).await;
        };

        let events = async {
            join!(faults, mirror::create(self, standby));
        };
        self.work_during(self.main(), mirror::watch_during(self, standby, events))
            .await;
    }

    async fn carry_out_first_faults(&self) {
        let is_watched = self.scenario.is_routine && self.has_archive(self.main());
        select! {
            biased;
            () = carry_out(&self.scenario.faults, self).boxed_local() => {}
            never = watch_expiry(self).boxed_local(), if is_watched => match never {},
        }
    }

    /// Carries out the operation of an act among its faults.
    pub(crate) async fn act(&self, act: &Act) {
        tracing::info!(operation = %act.operation, "act");
        join!(
            act.operation.carry_out(self).boxed_local(),
            carry_out(&act.faults, self).boxed_local()
        );
    }

    /// Checks all partitions of the clients' cluster and of its mirror, now that the faults and the clients have ended.
    /// `is_last` if no act follows.
    pub(crate) async fn check(&self, is_last: bool) {
        let home = self.home();
        home.wait_until_running().await;

        join_all(
            home.history()
                .partitions()
                .into_iter()
                .map(|partition| home.check_replicas(partition)),
        )
        .await;

        let topics: BTreeSet<_> = home
            .history()
            .partitions()
            .into_iter()
            .map(|(topic, _)| topic)
            .collect();

        for node in home.nodes() {
            for topic in &topics {
                home.check_now(node, topic).await;
            }

            let report = home.damage_of(node).await;
            let has_right_count = self.has_had_damage.get() || report.repaired_segments == 0;
            assert!(
                report.damage.is_empty() && has_right_count,
                "node {node} reports {report:?}"
            );
        }

        if self.has_archive(home) {
            self.check_archive(home).boxed_local().await;
        }

        if self.has_application(home) {
            application::check(home).boxed_local().await;
        }

        if self.scenario.clients.contains(&Clients::Billing) {
            billing::check(home).boxed_local().await;
        } else if self.scenario.has_power_cuts() {
            billing::wait_until_all_transactions_end(home)
                .boxed_local()
                .await;
        }

        // Otherwise the next act begins with a backlog.
        if let Some(workers) = &self.workers
            && (is_last || home.one_in(2))
        {
            workers.check(home).boxed_local().await;
        }

        if let Some(standby) = self.standby() {
            mirror::check(self, standby).boxed_local().await;
        }
    }

    /// Checks that both retentions are applied, and that all replicas serve the other records.
    async fn check_archive(&self, home: &Site<'_>) {
        let has_local_retention = self
            .scenario
            .topic(ARCHIVE)
            .iter()
            .any(|(name, _)| name.starts_with("local."));

        if home.index == self.owner.get() {
            for partition in archive::PARTITIONS {
                if self.is_tiered.get() && has_local_retention {
                    archive::wait_for_local_retention(home, partition).await;
                }

                if !self.has_stale_limits.get() {
                    archive::wait_for_remote_retention(home, partition, self.is_tiered.get()).await;
                }
            }
        }

        archive::check_reads(home).await;
    }
}
