//! One round in which topics, settings, ACLs and quotas follow the source: read it, decide, and send the differences to
//! the controller. No state outlasts a round, so any broker can run the next one.

mod acl_sets;
mod acls;
mod copies;
mod error;
mod findings;
mod reading;
mod settings;
#[cfg(test)]
mod tests;
mod topics;

use std::collections::{BTreeMap, BTreeSet};

use dohle_config::{MirrorConfig, ServerConfig};
use dohle_metadata::{Image, MirrorCopy};
use dohle_protocol::messages::update_mirror_request::{ChangedCopy, CopiedTopic};
use dohle_protocol::messages::{MetadataResponse, UpdateMirrorRequest};
use dohle_protocol::mirrors::{MirrorSeverity, MirrorState};
use dohle_security::Permission;
use futures_util::StreamExt;

use self::acls::AclChanges;
pub(crate) use self::error::SyncError;
pub(crate) use self::findings::Finding;
use self::findings::Findings;
pub(crate) use self::reading::read_source_mirrors;
pub(crate) use self::settings::{keeps_more, removes_more};
use self::topics::Selection;
use crate::Destination;
use crate::source::SourceCluster;

/// About how many records one request makes the controller write, so that it soon attends to others again.
const BATCH_SIZE: usize = 1000;
/// The most ACLs, quotas or settings of groups that a source can make every node keep in its memory.
const COPIES_MAX: usize = 100_000;

/// A mirror, which need not exist yet, and the cluster into which it copies.
#[derive(Clone, Copy)]
pub(crate) struct SyncTarget<'a> {
    pub(crate) name: &'a str,
    pub(crate) cluster_id: &'a str,
    /// The effective configuration of this broker.
    pub(crate) config: &'a ServerConfig,
    pub(crate) image: &'a Image,
}

/// The result of a round.
pub(crate) struct MetadataReport {
    /// What was left out, the worst first.
    pub(crate) findings: Vec<Finding>,
}

/// What a round would do.
pub(crate) struct MetadataPreview {
    /// What would be left out, the worst first.
    pub(crate) findings: Vec<Finding>,
    /// The principals of the grants that would be copied.
    pub(crate) principals: BTreeSet<String>,
    /// The topics that would follow the source.
    pub(crate) topics: BTreeSet<String>,
    /// The number of grants on these topics that only this cluster has.
    pub(crate) own_grant_count: usize,
}

/// Copies what has changed.
///
/// # Errors
/// If the source or the controller does not answer. A part of the changes may have been made.
pub(crate) async fn sync_metadata(
    source: &SourceCluster,
    destination: &dyn Destination,
    target: SyncTarget<'_>,
) -> Result<MetadataReport, SyncError> {
    let metadata = source.metadata(None).await?;
    let mut round = Round::new(target, source.config());
    let mut plan = round.plan(source, &metadata, BTreeSet::new()).await?;
    if !plan.topics.is_empty() {
        // Settings are read by name, and so may be those of a topic that was created again meanwhile.
        let metadata = source.metadata(None).await?;
        let ids: BTreeMap<_, _> = metadata
            .topics
            .iter()
            .map(|it| (it.name.as_deref(), it.topic_id))
            .collect();
        plan.topics.retain(|topic| {
            ids.get(&Some(topic.name.as_str()))
                .is_some_and(|id| topics::may_be_same(*id, topic.source_topic_id))
        });
    }

    round.carry_out(destination, plan).await?;
    Ok(MetadataReport {
        findings: round.findings.into_vec(),
    })
}

/// Reads and decides like [`sync_metadata`], but changes nothing. `metadata` has the topics of the source, except for
/// those that are about to be `reversed`.
///
/// # Errors
/// If the source does not answer.
pub(crate) async fn preview_metadata(
    source: &SourceCluster,
    target: SyncTarget<'_>,
    metadata: &MetadataResponse,
    reversed: BTreeSet<String>,
) -> Result<MetadataPreview, SyncError> {
    let mut round = Round::new(target, source.config());
    let Plan { acls, mirrored, .. } = round.plan(source, metadata, reversed).await?;
    let AclChanges {
        principals,
        own_grant_count,
        ..
    } = acls.unwrap_or_default();

    Ok(MetadataPreview {
        findings: round.findings.into_vec(),
        principals,
        topics: mirrored,
        own_grant_count,
    })
}

/// The differences between the clusters.
#[derive(Default)]
struct Plan {
    /// The changes of ACLs. `None` if the ACLs of the source are unknown.
    acls: Option<AclChanges>,
    topics: Vec<CopiedTopic>,
    /// Quotas, and settings of groups.
    copies: Vec<ChangedCopy>,
    /// The names of the topics that follow the source afterwards.
    mirrored: BTreeSet<String>,
}

/// Whether the controller has accepted all changes of one kind.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stored {
    Fully,
    Partly,
}

/// What the decisions of a round have in common.
struct Round<'a> {
    target: SyncTarget<'a>,
    config: &'a MirrorConfig,
    /// Whether the source mirrors this cluster, too. What it has may then be a copy, which must not come back, or each
    /// side would restore what the other removes.
    is_mutual: bool,
    findings: Findings,
}

impl<'a> Round<'a> {
    fn new(target: SyncTarget<'a>, config: &'a MirrorConfig) -> Self {
        Self {
            target,
            config,
            is_mutual: false,
            findings: Findings::default(),
        }
    }

    /// Whether the mirror is neither paused nor stopped.
    fn is_running(&self) -> bool {
        self.target
            .image
            .mirrors()
            .get(self.target.name)
            .is_none_or(|mirror| mirror.state == MirrorState::Mirroring)
    }

    /// What the mirror has added so far.
    fn copies(&self) -> impl Iterator<Item = MirrorCopy> {
        self.target
            .image
            .mirrors()
            .copies(self.target.name)
            .filter_map(MirrorCopy::from_key)
    }

    /// Whether a mirror of this source has added a copy. They all see the same groups, transactional ids and quotas.
    fn was_copied(&self, copy: &MirrorCopy) -> bool {
        let mirrors = self.target.image.mirrors();
        let key = copy.key();
        let source = mirrors
            .get(self.target.name)
            .map(|mirror| &mirror.source_cluster_id);
        let mut siblings = mirrors
            .all()
            .filter(|it| Some(&it.source_cluster_id) == source);

        siblings
            .any(|it| mirrors.has_copied(&it.name, &key) || mirrors.has_inherited(&it.name, &key))
    }

    async fn plan(
        &mut self,
        source: &SourceCluster,
        metadata: &MetadataResponse,
        reversed: BTreeSet<String>,
    ) -> Result<Plan, SyncError> {
        let returning = self.returning_topics(read_source_mirrors(source).await?);
        let Selection {
            mut active,
            mut mirrored,
        } = self.select_topics(metadata, &returning);

        // A reversal also makes a stopped mirror run again.
        let is_running = self.is_running() || !reversed.is_empty();
        mirrored.extend(reversed);

        let mut plan = Plan {
            acls: Some(AclChanges::default()),
            mirrored,
            ..Plan::default()
        };

        let mut answers = reading::topic_configs(source, active.keys().cloned().collect());
        while let Some(results) = answers.next().await {
            for result in results? {
                let Some(topic) = active.remove(&result.resource_name) else {
                    continue;
                };
                plan.topics
                    .extend(self.topic_change(topic, reading::described(result)));
            }
        }

        for topic in active.into_values() {
            plan.topics
                .extend(self.topic_change(topic, Err(SyncError::Omitted)));
        }

        if !is_running {
            return Ok(plan);
        }

        if self.config.acls_enable {
            let described = reading::acls(source).await;
            plan.acls = self.acl_changes(described, &plan.mirrored);
        }

        if self.config.quotas_enable {
            let described = reading::quotas(source).await;
            plan.copies = self.quota_changes(described);
        }

        let copied = self
            .copies()
            .filter_map(|copy| copy.group().map(str::to_owned))
            .collect();
        let described = reading::group_configs(source, copied).await;
        plan.copies.extend(self.group_config_changes(described));

        Ok(plan)
    }

    async fn carry_out(
        &mut self,
        destination: &dyn Destination,
        plan: Plan,
    ) -> Result<(), SyncError> {
        let acls = match &plan.acls {
            Some(changes) => self.send_acls(destination, changes).await?,
            None => Stored::Partly,
        };

        let may_create = acls == Stored::Fully || self.target.config.authorizer().is_none();
        let topics = plan
            .topics
            .into_iter()
            .filter(|topic| may_create || !topic.topic_id.is_zero())
            .collect();
        for topics in topics::batches(topics) {
            let request = UpdateMirrorRequest {
                topics,
                ..Default::default()
            };
            self.send(destination, request).await?;
        }

        self.send_copies(destination, &plan.copies).await.map(drop)
    }

    /// Sends the changes of ACLs in an order that keeps a denied client denied at every step. They count as fully
    /// stored if new topics are as protected as at the source.
    async fn send_acls(
        &mut self,
        destination: &dyn Destination,
        changes: &AclChanges,
    ) -> Result<Stored, SyncError> {
        // With this setting, a grant also keeps everyone else out.
        let is_open = self
            .target
            .config
            .authorizer()
            .is_some_and(|it| it.allow_everyone_if_no_acl_found);

        let denials = self
            .send_copies(destination, &changes.added_denials)
            .await?;
        let has_all_denials =
            denials == Stored::Fully && !changes.omitted.contains(&Permission::Deny);
        let mut has_all_grants = false;

        if has_all_denials {
            let grants = self.send_copies(destination, &changes.added_grants).await?;
            has_all_grants = grants == Stored::Fully && changes.omitted.is_empty();
        }

        let is_protected = has_all_denials && (has_all_grants || !is_open);
        if is_protected || !is_open {
            let revocations = self
                .send_copies(destination, &changes.removed_grants)
                .await?;
            if is_protected && revocations == Stored::Fully {
                self.send_copies(destination, &changes.removed_denials)
                    .await?;
            }
        }

        if is_protected {
            return Ok(Stored::Fully);
        }

        self.report_missing_acls(&"one that keeps clients out cannot be stored");
        Ok(Stored::Partly)
    }

    async fn send_copies(
        &mut self,
        destination: &dyn Destination,
        copies: &[ChangedCopy],
    ) -> Result<Stored, SyncError> {
        let mut stored = Stored::Fully;
        for batch in copies.chunks(BATCH_SIZE) {
            let request = UpdateMirrorRequest {
                copies: batch.to_vec(),
                ..Default::default()
            };
            if self.send(destination, request).await? == Stored::Partly {
                stored = Stored::Partly;
            }
        }

        Ok(stored)
    }

    async fn send(
        &mut self,
        destination: &dyn Destination,
        request: UpdateMirrorRequest,
    ) -> Result<Stored, SyncError> {
        let response = destination
            .update(UpdateMirrorRequest {
                name: self.target.name.to_owned(),
                ..request
            })
            .await?;

        let stored = if response.refusals.is_empty() {
            Stored::Fully
        } else {
            Stored::Partly
        };

        for it in response.refusals {
            let severity = MirrorSeverity::from_code(it.severity).unwrap_or(MirrorSeverity::Error);
            self.findings.insert(Finding {
                severity,
                topic: it.topic,
                group: it.group,
                message: it.message,
            });
        }

        Ok(stored)
    }
}
