//! Keeps the copied denials that limit the grants which only this cluster has.

use std::collections::{BTreeMap, BTreeSet};

use dohle_metadata::MirrorCopy;
use dohle_protocol::mirrors::MirrorSeverity::Warning;
use dohle_security::Acl;

use super::{EVERYONE, is_denial};
use crate::metadata_sync::acl_sets::{Names, WantedAcls};
use crate::metadata_sync::{Round, SyncError};

impl Round<'_> {
    /// A grant that was created here, too, stays when the source removes it. Without the denials that go with it there,
    /// it would allow more than either cluster ever has.
    pub(super) fn want_denials_of_own_grants(
        &mut self,
        source: &BTreeSet<Acl>,
        copied: &BTreeSet<Acl>,
        wanted: &mut WantedAcls<'_>,
    ) -> Result<(), SyncError> {
        let image = self.target.image;
        let present = image.acls().iter().map(|(_, acl)| acl);
        let remaining =
            present.filter(|acl| !is_denial(acl) && !source.contains(acl) && !copied.contains(acl));

        // The names of the grants by their resource and principal. `None` collects those of all principals.
        let mut granted: BTreeMap<_, BTreeSet<Names<'_>>> = BTreeMap::new();
        for grant in remaining {
            for principal in [Some(grant.principal.as_str()), None] {
                let names = granted.entry((grant.resource, principal)).or_default();
                names.insert(Names::of(grant));
            }
        }

        for denial in copied.iter().filter(|acl| is_denial(acl)) {
            if wanted.acls.contains(denial) || !image.acls().contains(denial) {
                continue;
            }

            let names = Names::of(denial);
            let denied = (denial.principal != EVERYONE).then_some(denial.principal.as_str());
            let limits_grant = [denied, Some(EVERYONE)]
                .into_iter()
                .filter_map(|principal| granted.get(&(denial.resource, principal)))
                .any(|grants| names.has_prefix_in(grants) || names.includes_any(grants));

            if limits_grant {
                let copy = MirrorCopy::Acl(denial.clone());
                let message = format!(
                    "The {copy} stays until you remove it, although the source has: it limits a grant that was created here."
                );
                self.findings.add(Warning, message);
                wanted.insert(denial.clone())?;
            }
        }

        Ok(())
    }
}
