//! Decides about client quotas and the settings of groups.

use std::collections::{BTreeMap, BTreeSet};

use dohle_metadata::{MirrorCopy, QuotaEntity};
use dohle_protocol::messages::describe_client_quotas_response::EntryData;
use dohle_protocol::messages::update_mirror_request::ChangedCopy;
use dohle_protocol::mirrors::MirrorSeverity::Warning;

use super::reading::GroupConfigs;
use super::{COPIES_MAX, Finding, Round, SyncError};

/// The longest value of a setting.
const VALUE_BYTES_MAX: usize = 1000;

pub(super) const MUTUAL: &str = "the source mirrors this cluster, too. Set it in both";
pub(super) const REMOVED: &str = "it has been removed here";

impl Round<'_> {
    pub(super) fn quota_changes(
        &mut self,
        described: Result<Vec<EntryData>, SyncError>,
    ) -> Vec<ChangedCopy> {
        let mut wanted = match described.and_then(quota_values) {
            Ok(wanted) => wanted,
            Err(reason) => {
                let message = format!(
                    "Quotas are not copied: {reason}. To do without, set mirror.quotas.enable=false."
                );
                self.findings.add(Warning, message);
                return Vec::new();
            }
        };

        wanted.retain(|copy, value| {
            // These would also slow down the clients of other topics, or keep nodes from connecting.
            let is_general = |(kind, name): &(String, Option<String>)| kind == "ip" || name.is_none();
            let is_held_back = matches!(copy, MirrorCopy::Quota(entity, _) if entity.iter().all(is_general))
                && !self.config.cluster_acls_enable;
            if is_held_back && copy.value_in(self.target.image).as_ref() != Some(&*value) {
                self.report_left_out(
                    copy,
                    "it concerns the whole cluster. Set it here, or set mirror.cluster.acls.enable",
                );
            }

            !is_held_back
        });

        let is_quota = |copy: &MirrorCopy| matches!(copy, MirrorCopy::Quota(..));
        let kept =
            self.copies_of_moved_clients(|copy| is_quota(copy) && !wanted.contains_key(copy));
        self.differences(wanted, |copy| is_quota(copy) && !kept.contains(copy))
    }

    pub(super) fn group_config_changes(
        &mut self,
        described: Result<GroupConfigs, SyncError>,
    ) -> Vec<ChangedCopy> {
        let described = described.unwrap_or_else(|reason| {
            self.findings.add(
                Warning,
                format!("The settings of groups cannot be read: {reason}."),
            );
            GroupConfigs::new()
        });

        let mut wanted = BTreeMap::new();
        let mut known = BTreeSet::new();
        for (group, configs) in described {
            match configs {
                Ok(configs) => {
                    wanted.extend(
                        configs
                            .into_iter()
                            .map(|(name, it)| (MirrorCopy::GroupConfig(group.clone(), name), it)),
                    );
                    known.insert(group);
                }
                Err(reason) => {
                    let message =
                        format!("The settings of the group {group} cannot be read: {reason}.");
                    self.findings.insert(Finding {
                        severity: Warning,
                        topic: None,
                        group: Some(group),
                        message,
                    });
                }
            }
        }

        let was_read = |copy: &MirrorCopy| copy.group().is_some_and(|group| known.contains(group));
        let kept =
            self.copies_of_moved_clients(|copy| was_read(copy) && !wanted.contains_key(copy));
        self.differences(wanted, |copy| was_read(copy) && !kept.contains(copy))
    }

    /// The copies that stay although they are gone at the source. Once a topic has stopped, any client may have moved
    /// here, and needs its quotas and the settings of its group when the source is tidied up.
    fn copies_of_moved_clients(
        &mut self,
        is_gone: impl Fn(&MirrorCopy) -> bool,
    ) -> BTreeSet<MirrorCopy> {
        let image = self.target.image;
        let name = self.target.name;
        let has_stopped = image.mirrors().may_have_moved_groups(name);
        let kept: BTreeSet<_> = self
            .copies()
            .filter(|copy| has_stopped && is_gone(copy) && copy.value_in(image).is_some())
            .collect();

        for copy in &kept {
            let message = format!(
                "The {copy} stays until you remove it here, because its clients may have moved."
            );
            let group = copy.group().map(str::to_owned);
            self.findings.insert(Finding {
                severity: Warning,
                topic: None,
                group,
                message,
            });
        }

        kept
    }

    /// The changes that lead to `wanted`. `was_read` says whether that would have an earlier copy if the source did.
    fn differences(
        &mut self,
        wanted: BTreeMap<MirrorCopy, String>,
        was_read: impl Fn(&MirrorCopy) -> bool,
    ) -> Vec<ChangedCopy> {
        let gone = self
            .copies()
            .filter(|copy| was_read(copy) && !wanted.contains_key(copy));
        let mut changes: Vec<_> = gone
            .map(|copy| ChangedCopy {
                key: copy.key(),
                value: None,
            })
            .collect();

        let image = self.target.image;
        for (copy, value) in wanted {
            let key = copy.key();
            let present = copy.value_in(image);
            let is_copied = image.mirrors().has_copied(self.target.name, &key);

            match present {
                Some(present) if present == value => {}
                Some(_) if !is_copied => {
                    self.report_left_out(&copy, "it has been set to another value here")
                }
                None if self.was_copied(&copy) => self.report_left_out(&copy, REMOVED),
                _ if self.is_mutual && !is_copied => self.report_left_out(&copy, MUTUAL),
                _ if key.len() > MirrorCopy::KEY_LENGTH_MAX || value.len() > VALUE_BYTES_MAX => {
                    self.report_left_out(&copy, "it is too long");
                }
                _ => changes.push(ChangedCopy {
                    key,
                    value: Some(value),
                }),
            }
        }

        changes
    }

    pub(super) fn report_left_out(&mut self, copy: &MirrorCopy, reason: &str) {
        let message = format!("The {copy} is not copied: {reason}.");
        self.findings.insert(Finding {
            severity: Warning,
            topic: None,
            group: copy.group().map(str::to_owned),
            message,
        });
    }
}

fn quota_values(entries: Vec<EntryData>) -> Result<BTreeMap<MirrorCopy, String>, SyncError> {
    /// The most parts of an entity: a user and a client id.
    const PARTS_MAX: usize = 2;

    /// The most limits of one entity. Kafka has four, and each gets a copy of the entity's names.
    const LIMITS_MAX: usize = 16;

    let mut values = BTreeMap::new();
    for entry in entries {
        if entry.entity.len() > PARTS_MAX
            || entry.values.len() > LIMITS_MAX
            || values.len() > COPIES_MAX
        {
            return Err(SyncError::TooManyQuotas);
        }

        let mut entity: QuotaEntity = entry
            .entity
            .into_iter()
            .map(|it| (it.entity_type, it.entity_name))
            .collect();
        entity.sort_unstable();

        values.extend(entry.values.into_iter().map(|it| {
            (
                MirrorCopy::Quota(entity.clone(), it.key),
                it.value.to_string(),
            )
        }));
    }

    Ok(values)
}
