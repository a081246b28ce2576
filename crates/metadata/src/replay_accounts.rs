//! Replay of the records about ACLs and accounts.

use dohle_protocol::records::metadata::{
    AccessControlEntryRecord, ClientQuotaRecord, DelegationTokenRecord,
    RemoveAccessControlEntryRecord, RemoveDelegationTokenRecord, RemoveUserScramCredentialRecord,
    UserScramCredentialRecord,
};
use dohle_security::{Acl, Operation, PatternType, Permission, ResourceType};

use crate::accounts::ScramCredential;
use crate::replay::Replay;
use crate::replay_error::ReplayError;

impl Replay {
    pub(crate) fn add_acl(&mut self, record: &AccessControlEntryRecord) -> Result<(), ReplayError> {
        let impossible = |field| ReplayError::ImpossibleField {
            record: "AccessControlEntryRecord",
            field,
        };
        let acl = Acl {
            resource: ResourceType::from_code(record.resource_type)
                .ok_or_else(|| impossible("ResourceType"))?,
            pattern: PatternType::from_code(record.pattern_type)
                .ok_or_else(|| impossible("PatternType"))?,
            name: record.resource_name.clone(),
            principal: record.principal.clone(),
            host: record.host.clone(),
            operation: Operation::from_code(record.operation)
                .ok_or_else(|| impossible("Operation"))?,
            permission: Permission::from_code(record.permission_type)
                .ok_or_else(|| impossible("PermissionType"))?,
        };

        if !self.to.acls.insert(record.id, acl) {
            return Err(impossible("Id"));
        }

        self.touched.acls = true;
        Ok(())
    }

    pub(crate) fn remove_acl(
        &mut self,
        record: &RemoveAccessControlEntryRecord,
    ) -> Result<(), ReplayError> {
        let removed = self.to.acls.remove(record.id);
        removed.ok_or(ReplayError::ImpossibleField {
            record: "RemoveAccessControlEntryRecord",
            field: "Id",
        })?;
        self.touched.acls = true;

        Ok(())
    }

    pub(crate) fn set_credential(&mut self, record: &UserScramCredentialRecord) {
        let credential = ScramCredential {
            salt: record.salt.to_vec(),
            stored_key: record.stored_key.to_vec(),
            server_key: record.server_key.to_vec(),
            iterations: record.iterations,
        };

        self.to
            .accounts
            .credentials
            .insert_mut((record.name.clone(), record.mechanism), credential);
        self.touched.accounts = true;
    }

    pub(crate) fn remove_credential(
        &mut self,
        record: &RemoveUserScramCredentialRecord,
    ) -> Result<(), ReplayError> {
        if !self
            .to
            .accounts
            .credentials
            .remove_mut(&(record.name.clone(), record.mechanism))
        {
            return Err(ReplayError::ImpossibleField {
                record: "RemoveUserScramCredentialRecord",
                field: "Name",
            });
        }

        self.touched.accounts = true;
        Ok(())
    }

    pub(crate) fn set_quota(&mut self, record: &ClientQuotaRecord) {
        let mut entity: Vec<_> = record
            .entity
            .iter()
            .map(|part| (part.entity_type.clone(), part.entity_name.clone()))
            .collect();
        entity.sort_unstable();

        self.to.accounts.quota_table.set(
            &entity,
            &record.key,
            (!record.remove).then_some(record.value),
        );

        let quotas = &mut self.to.accounts.quotas;
        let mut limits = quotas.get(&entity).cloned().unwrap_or_default();

        if record.remove {
            limits.remove_mut(&record.key);
        } else {
            limits.insert_mut(record.key.clone(), record.value);
        }

        if limits.is_empty() {
            quotas.remove_mut(&entity);
        } else {
            quotas.insert_mut(entity, limits);
        }

        self.touched.accounts = true;
    }

    pub(crate) fn set_token(&mut self, record: &DelegationTokenRecord) {
        self.to
            .accounts
            .tokens
            .insert_mut(record.token_id.clone(), record.clone());
        self.touched.accounts = true;
    }

    pub(crate) fn remove_token(&mut self, record: &RemoveDelegationTokenRecord) {
        self.to.accounts.tokens.remove_mut(&record.token_id);
        self.touched.accounts = true;
    }
}
