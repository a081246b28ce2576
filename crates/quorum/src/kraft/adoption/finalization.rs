//! Ends the way back of an adopted voter, so that feature levels can rise beyond those of its former Apache Kafka.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use dohle_metadata::features::READABLE_RECORDS;
use dohle_seams::Disk;

use super::adopted_voter::AdoptedVoter;
use super::error::{AdoptionError, ReleaseError};
use super::remove_folder;
use crate::error::QuorumError;
use crate::store::folder::{KEPT_FOLDER, METADATA_FOLDER, Owner, owner};
use crate::store::own_log::{Opener, OwnLog};

/// A planned end of the way back. Nothing has been changed yet.
#[derive(Debug)]
pub struct Finalization {
    disk: Arc<dyn Disk>,
    folder: PathBuf,
    adopted: AdoptedVoter,
}

impl Finalization {
    /// Checks the adopted voter in a metadata log directory, which the caller has locked. Changes no metadata. Blocks.
    ///
    /// # Errors
    /// If it is not an adopted voter, or if not all voters are known to run this broker: it could be left alone among
    /// them.
    pub fn plan(
        disk: &Arc<dyn Disk>,
        metadata_directory: &Path,
        open_store: Opener<'_>,
    ) -> Result<Self, ReleaseError> {
        let folder = metadata_directory.join(METADATA_FOLDER);
        let adopted = match owner(&**disk, metadata_directory)? {
            Owner::Dohle => {
                AdoptedVoter::read(&**disk, &folder).map_err(QuorumError::storage(&folder))?
            }
            Owner::Adopting => {
                return Err(QuorumError::Interrupted {
                    path: folder,
                    command: "adopt",
                }
                .into());
            }
            Owner::Releasing => {
                return Err(QuorumError::Interrupted {
                    path: folder,
                    command: "release",
                }
                .into());
            }
            Owner::Kafka | Owner::Unowned | Owner::StoreMissing => None,
        };

        let Some(adopted) = adopted else {
            return Err(AdoptionError::NothingToFinalize(folder).into());
        };

        if !adopted.is_finalized {
            let OwnLog { end, committed, .. } = OwnLog::read(disk, &folder, open_store)?;
            // Registrations from before the adoption, or from before Apache Kafka has led again, are out of date.
            let committed = committed.filter(|committed| !adopted.is_superseded(&committed.last));
            let committed = committed.filter(|committed| committed.last > adopted.last);
            let runs_dohle = |id: &i32| {
                let registration = committed
                    .as_ref()
                    .and_then(|committed| committed.contents.image.controller(*id));
                registration.is_some_and(|it| it.features.contains_key(READABLE_RECORDS.0))
            };

            let others: Vec<i32> = end
                .contents
                .membership
                .voter_ids()
                .map(|voter| voter.id)
                .filter(|id| !runs_dohle(id))
                .collect();

            if !others.is_empty() {
                return Err(AdoptionError::UnconvertedVoters(others).into());
            }
        }

        Ok(Self {
            disk: Arc::clone(disk),
            folder,
            adopted,
        })
    }

    /// Whether the way back had ended before. At most Apache Kafka's files are left to delete.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.adopted.is_finalized
    }

    /// Ends the way back, and deletes Apache Kafka's files. Blocks.
    ///
    /// # Errors
    /// The disk's error. It can be planned again.
    pub fn carry_out(&self) -> Result<(), ReleaseError> {
        let steps = || {
            AdoptedVoter {
                is_finalized: true,
                ..self.adopted.clone()
            }
            .write(&*self.disk, &self.folder)?;
            remove_folder(&*self.disk, &self.folder.join(KEPT_FOLDER))?;

            self.disk.sync_directory(&self.folder)
        };

        Ok(steps().map_err(QuorumError::storage(&self.folder))?)
    }
}
