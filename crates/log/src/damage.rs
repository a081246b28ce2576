//! The records that a log has had and cannot read, stored in `damage-checkpoint`. Apache Kafka and earlier releases
//! ignore that file.
//!
//! An entry needs positive evidence: bytes that are no batch, or a file that says that the records were there. A gap
//! of unknown history is no damage, because compaction leaves gaps, too.

pub(crate) mod check;
pub(crate) mod derived_files;
pub(crate) mod last_batch;
pub(crate) mod repair;

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use dohle_model::Offset;
use dohle_seams::Fault;

use crate::checkpoint;
use crate::folder::Folder;
use crate::log_reader::LogReader;
use crate::partition_log::PartitionLog;

const FILE_NAME: &str = "damage-checkpoint";

/// What has happened to some records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamageKind {
    /// The records are corrupt or missing, and reading them fails.
    Unreadable,
    /// An operator has given the records up, so readers pass over them.
    Accepted,
    /// The records were synced, and the log ended before them at its start. A follower fetches them again.
    LostEnd,
    /// This replica has led after it lost the records from its end, so other records get their offsets.
    Reused,
}

impl DamageKind {
    const ALL: [Self; 4] = [
        Self::Unreadable,
        Self::Accepted,
        Self::LostEnd,
        Self::Reused,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Unreadable => "unreadable",
            Self::Accepted => "accepted",
            Self::LostEnd => "lost-end",
            Self::Reused => "reused",
        }
    }

    /// Whether the log has no records at these offsets, although it has later ones or will have.
    fn is_hole(self) -> bool {
        matches!(self, Self::Unreadable | Self::Accepted)
    }
}

/// Consecutive records that a log lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Damage {
    /// What has happened to the records.
    pub kind: DamageKind,
    /// The offsets of the records. Never empty.
    pub offsets: Range<Offset>,
    /// The start of the oldest transaction whose marker may be among the records, or else the start of the records.
    pub(crate) undecided_from: Offset,
    /// Whether the file of the records could not be opened. That is no evidence of a loss, so such an entry is not
    /// stored, and lasts only until the next check of its segment.
    is_unopened: bool,
}

/// All damage of a log, ordered by offset. Holes do not overlap each other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct KnownDamage(Vec<Damage>);

/// The offsets that are in both ranges, if there are any.
pub(crate) fn overlap(a: &Range<Offset>, b: &Range<Offset>) -> Option<Range<Offset>> {
    Some(a.start.max(b.start)..a.end.min(b.end)).filter(|both| !both.is_empty())
}

impl KnownDamage {
    /// Reads the file. A file that is damaged itself counts as empty: the next check finds corrupt batches again.
    pub(crate) fn read(folder: &Folder) -> io::Result<Self> {
        let lines = checkpoint::read_checked(&*folder.disk, &folder.path.join(FILE_NAME))?
            .unwrap_or_default();

        let parse = |line: &String| {
            let mut words = line.split(' ');
            let name = words.next()?;
            let kind = DamageKind::ALL
                .into_iter()
                .find(|kind| kind.name() == name)?;

            let start = Offset(words.next()?.parse().ok()?);
            let end = Offset(words.next()?.parse().ok()?);
            (start < end).then_some(Damage {
                kind,
                offsets: start..end,
                undecided_from: start,
                is_unopened: false,
            })
        };

        Ok(Self(lines.iter().filter_map(parse).collect()))
    }

    /// Replaces the file durably, or removes it if there is no damage.
    pub(crate) fn write(&self, folder: &Folder) -> io::Result<()> {
        let path = folder.path.join(FILE_NAME);

        if self.stored().next().is_none() {
            folder.remove_if_there(&path)?;
            return folder.sync();
        }

        let line = |damage: &Damage| {
            format!(
                "{} {} {}",
                damage.kind.name(),
                damage.offsets.start,
                damage.offsets.end
            )
        };

        folder.disk.replace_file(
            &path,
            &checkpoint::encode_checked(self.stored().map(line).collect()),
        )
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether both would be stored as the same file.
    pub(crate) fn has_same_entries(&self, other: &Self) -> bool {
        let entry = |damage: &Damage| (damage.kind, damage.offsets.clone());
        self.stored().map(entry).eq(other.stored().map(entry))
    }

    fn stored(&self) -> impl Iterator<Item = &Damage> {
        self.0.iter().filter(|damage| !damage.is_unopened)
    }

    /// The entries that are unreadable or accepted.
    pub(crate) fn holes(&self) -> impl Iterator<Item = &Damage> {
        self.0.iter().filter(|damage| damage.kind.is_hole())
    }

    pub(crate) fn holes_mut(&mut self) -> impl Iterator<Item = &mut Damage> {
        self.0.iter_mut().filter(|damage| damage.kind.is_hole())
    }

    pub(crate) fn has_hole_in(&self, offsets: &Range<Offset>) -> bool {
        self.holes()
            .any(|hole| overlap(&hole.offsets, offsets).is_some())
    }

    /// Whether all of the offsets are in holes.
    pub(crate) fn is_hole(&self, offsets: &Range<Offset>) -> bool {
        let mut reached = offsets.start;
        for hole in self.holes() {
            if hole.offsets.contains(&reached) {
                reached = hole.offsets.end;
            }
        }

        reached >= offsets.end
    }

    /// The first unreadable records among `offsets`.
    pub(crate) fn first_unreadable_in(&self, offsets: &Range<Offset>) -> Option<Range<Offset>> {
        let mut unreadable = self
            .0
            .iter()
            .filter(|damage| damage.kind == DamageKind::Unreadable);
        unreadable.find_map(|damage| overlap(&damage.offsets, offsets))
    }

    /// Marks records as unreadable, except those that are in a hole already.
    pub(crate) fn add_unreadable(&mut self, offsets: Range<Offset>) {
        // The evidence replaces an entry that would not be stored.
        self.forget_unopened(&offsets);
        self.add_hole(offsets, false);
    }

    /// Like [`Self::add_unreadable`], for a segment whose file cannot be opened.
    pub(crate) fn add_unopened(&mut self, offsets: Range<Offset>) {
        self.add_hole(offsets, true);
    }

    /// Forgets that the segment with these offsets could not be opened.
    pub(crate) fn forget_unopened(&mut self, offsets: &Range<Offset>) {
        self.0
            .retain(|it| !it.is_unopened || overlap(&it.offsets, offsets).is_none());
    }

    fn add_hole(&mut self, offsets: Range<Offset>, is_unopened: bool) {
        let mut new = Self::default();
        new.insert(DamageKind::Unreadable, offsets);
        for hole in self.holes() {
            new.remove_holes(&hole.offsets);
        }

        let added = new.0.into_iter().map(|damage| Damage {
            is_unopened,
            ..damage
        });
        self.0.extend(added);
        self.0.sort_by_key(|damage| damage.offsets.start);
    }

    pub(crate) fn add_lost_end(&mut self, offsets: Range<Offset>) {
        self.insert(DamageKind::LostEnd, offsets);
    }

    fn insert(&mut self, kind: DamageKind, offsets: Range<Offset>) {
        let is_known = self
            .0
            .iter()
            .any(|known| known.kind == kind && known.offsets == offsets);
        if !offsets.is_empty() && !is_known {
            let at = self
                .0
                .partition_point(|known| known.offsets.start <= offsets.start);
            self.0.insert(
                at,
                Damage {
                    kind,
                    undecided_from: offsets.start,
                    offsets,
                    is_unopened: false,
                },
            );
        }
    }

    /// Takes offsets out of all holes, because the log has their records or no longer covers them.
    pub(crate) fn remove_holes(&mut self, offsets: &Range<Offset>) {
        if !self.has_hole_in(offsets) {
            return;
        }

        for damage in std::mem::take(&mut self.0) {
            if !damage.kind.is_hole() {
                self.0.push(damage);
                continue;
            }

            let before = damage.offsets.start..damage.offsets.end.min(offsets.start);
            let after = damage.offsets.start.max(offsets.end)..damage.offsets.end;
            for rest in [before, after].into_iter().filter(|rest| !rest.is_empty()) {
                self.0.push(Damage {
                    offsets: rest,
                    ..damage.clone()
                });
            }
        }

        self.0.sort_by_key(|damage| damage.offsets.start);
    }

    /// Forgets the entries that lie entirely before `start`.
    pub(crate) fn forget_before(&mut self, start: Offset) {
        self.0.retain(|damage| damage.offsets.end > start);
    }

    fn accept(&mut self, offsets: &Range<Offset>) {
        while let Some(accepted) = self.first_unreadable_in(offsets) {
            self.remove_holes(&accepted);
            self.insert(DamageKind::Accepted, accepted);
        }
    }
}

impl LogReader {
    /// Returns the known damage from the log start offset on, ordered by offset.
    #[must_use]
    pub fn damage(&self) -> Vec<Damage> {
        let Some(known) = self.damage.load_full() else {
            return Vec::new();
        };

        let readable = self.log_start_offset()..Offset(i64::MAX);
        let clip = |damage: &Damage| {
            Some(Damage {
                offsets: overlap(&damage.offsets, &readable)?,
                ..damage.clone()
            })
        };

        known.0.iter().filter_map(clip).collect()
    }

    /// Whether reading some records fails because of known damage.
    #[must_use]
    pub fn has_unreadable_records(&self) -> bool {
        self.has_unreadable_in(&(self.log_start_offset()..Offset(i64::MAX)))
    }

    /// A counter that rises whenever the known damage changes. If it has risen since a read, that may have returned
    /// damaged bytes, even though the log is repaired by now.
    #[must_use]
    pub fn damage_changes(&self) -> u32 {
        self.damage_changes.load(Ordering::Acquire)
    }

    pub(crate) fn has_unreadable_in(&self, offsets: &Range<Offset>) -> bool {
        self.damage
            .load()
            .as_ref()
            .is_some_and(|known| known.first_unreadable_in(offsets).is_some())
    }

    pub(crate) fn known_damage(&self) -> KnownDamage {
        self.damage.load().as_deref().cloned().unwrap_or_default()
    }

    pub(crate) fn set_damage(&self, damage: KnownDamage) {
        self.damage
            .store((!damage.is_empty()).then(|| Arc::new(damage)));
        self.damage_changes.fetch_add(1, Ordering::AcqRel);
    }
}

impl PartitionLog {
    /// Changes the known damage and its file. On a full disk, the file follows with a later flush. Blocks.
    pub(crate) fn change_damage(
        &mut self,
        change: impl FnOnce(&mut KnownDamage),
    ) -> io::Result<()> {
        let mut damage = self.reader.known_damage();
        change(&mut damage);

        self.publish_damage(damage);
        self.save_damage_unless_full()
    }

    /// Changes the known damage in memory.
    fn publish_damage(&mut self, damage: KnownDamage) {
        if damage != self.reader.known_damage() {
            self.reader.set_damage(damage);
            self.is_damage_saved = false;
        }
    }

    fn save_damage_unless_full(&mut self) -> io::Result<()> {
        match self.save_damage() {
            Err(error) if Fault::of(&error) == Fault::Shortage => Ok(()),
            saved => saved,
        }
    }

    pub(crate) fn save_damage(&mut self) -> io::Result<()> {
        if !self.is_damage_saved {
            self.reader.known_damage().write(&self.folder)?;
            self.is_damage_saved = true;
        }
        Ok(())
    }

    /// Gives up the unreadable records among `offsets`. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error, also if it is full.
    pub fn accept_loss(&mut self, offsets: &Range<Offset>) -> io::Result<()> {
        self.change_damage(|damage| damage.accept(offsets))?;
        self.save_damage()
    }

    /// Forgets that offsets among `offsets` were given out again. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error, also if it is full.
    pub fn accept_reuse(&mut self, offsets: &Range<Offset>) -> io::Result<()> {
        let is_accepted =
            |it: &Damage| it.kind == DamageKind::Reused && overlap(&it.offsets, offsets).is_some();
        self.change_damage(|damage| damage.0.retain(|it| !is_accepted(it)))?;
        self.save_damage()
    }

    /// Forgets that the log has lost its end, because it has all that its leader has. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn forget_lost_end(&mut self) -> io::Result<()> {
        self.change_damage(|damage| damage.0.retain(|it| it.kind != DamageKind::LostEnd))
    }

    /// Notes that this replica leads, and so gives out the offsets again that it still lacks at its end. Blocks.
    ///
    /// # Errors
    /// Returns the disk's error.
    pub fn reuse_lost_end(&mut self) -> io::Result<()> {
        let end = self.reader.log_end_offset();
        self.change_damage(|damage| {
            let lost: Vec<_> = damage
                .0
                .extract_if(.., |it| it.kind == DamageKind::LostEnd)
                .collect();
            for Damage { offsets, .. } in lost {
                damage.insert(DamageKind::Reused, offsets.start.max(end)..offsets.end);
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(damage: &KnownDamage) -> Vec<(&'static str, i64, i64)> {
        damage
            .0
            .iter()
            .map(|it| (it.kind.name(), it.offsets.start.0, it.offsets.end.0))
            .collect()
    }

    #[test]
    fn hole_of_an_unopened_file_is_stored_once_it_has_evidence() {
        let mut damage = KnownDamage::default();
        damage.add_unopened(Offset(10)..Offset(20));
        assert_eq!(damage.stored().count(), 0);

        damage.add_unreadable(Offset(10)..Offset(20));
        damage.forget_unopened(&(Offset(10)..Offset(20)));
        assert_eq!(entries(&damage), [("unreadable", 10, 20)]);
        assert_eq!(damage.stored().count(), 1);
    }

    #[test]
    fn holes_are_split_and_never_overlap() {
        let range = |start, end| Offset(start)..Offset(end);
        let mut damage = KnownDamage::default();
        damage.add_unreadable(range(10, 20));
        damage.accept(&range(12, 14));
        damage.add_unreadable(range(5, 25));
        damage.remove_holes(&range(16, 22));
        damage.add_lost_end(range(30, 40));
        damage.remove_holes(&range(24, 50));

        let expected = [
            ("unreadable", 5, 10),
            ("unreadable", 10, 12),
            ("accepted", 12, 14),
            ("unreadable", 14, 16),
            ("unreadable", 22, 24),
            ("lost-end", 30, 40),
        ];

        assert_eq!(entries(&damage), expected);
        assert_eq!(
            damage.first_unreadable_in(&range(12, 15)),
            Some(range(14, 15))
        );
    }
}
