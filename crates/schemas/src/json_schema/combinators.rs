//! Compares subschemas of which at least one is a combination of branches.

use std::collections::{HashMap, VecDeque};

use super::comparison::{Comparison, Finding, Pair, Place};
use super::fault::Fault;
use super::model::Combinator;
use super::shape::{Branch, Combination, View};
use crate::TooComplex;

/// The search for a partner for each branch of the side that has fewer.
struct Matching<'b> {
    pair: Pair,
    place: Place,
    seekers: &'b [Branch],
    candidates: &'b [Branch],
    seekers_are_readers: bool,
    /// The seeker that has each candidate.
    owners: Vec<Option<usize>>,
    /// The candidate that each seeker has.
    partners: Vec<Option<usize>>,
}

/// Whether the search for a partner has found one.
enum Outcome<'a> {
    Matched,
    /// The search has found none. The finding is the fault of the most similar candidate.
    Unmatched(Option<Finding<'a>>),
}

fn plain(view: View) -> [Branch; 1] {
    [Branch {
        view,
        written_at: None,
    }]
}

impl<'a> Comparison<'a> {
    pub(super) fn combined_reader(
        &mut self,
        pair: Pair,
        place: Place,
        reader: &Combination,
    ) -> Result<(), TooComplex> {
        if reader.combinator == Combinator::All && reader.branches.len() > 1 {
            self.report(Fault::ProductExtended, place);
            return Ok(());
        }

        self.match_branches(pair, place, &reader.branches, &plain(pair.writer))
    }

    pub(super) fn combined_writer(
        &mut self,
        pair: Pair,
        place: Place,
        writer: &Combination,
    ) -> Result<(), TooComplex> {
        if writer.combinator != Combinator::All && writer.branches.len() > 1 {
            self.report(Fault::SumNarrowed, place);
            return Ok(());
        }

        self.match_branches(pair, place, &plain(pair.reader), &writer.branches)
    }

    pub(super) fn combinations(
        &mut self,
        pair: Pair,
        place: Place,
        reader: &Combination,
        writer: &Combination,
    ) -> Result<(), TooComplex> {
        let reader_count = reader.branches.len();
        let writer_count = writer.branches.len();
        let may_change = reader.combinator == Combinator::Any
            || (writer_count == 1 && (reader_count == 1 || reader.combinator == Combinator::One))
            || (writer.combinator == Combinator::All && reader_count == 1);
        let fault = if reader.combinator != writer.combinator && !may_change {
            Fault::CombinatorChanged {
                reader: reader.combinator,
                writer: writer.combinator,
            }
        } else if reader_count > writer_count && reader.combinator == Combinator::All {
            Fault::ProductExtended
        } else if reader_count < writer_count && writer.combinator != Combinator::All {
            Fault::SumNarrowed
        } else {
            return self.match_branches(pair, place, &reader.branches, &writer.branches);
        };

        self.report(fault, place);
        Ok(())
    }

    fn match_branches(
        &mut self,
        pair: Pair,
        place: Place,
        readers: &[Branch],
        writers: &[Branch],
    ) -> Result<(), TooComplex> {
        let seekers_are_readers = readers.len() < writers.len();
        let (seekers, candidates) = if seekers_are_readers {
            (readers, writers)
        } else {
            (writers, readers)
        };
        let owners = vec![None; candidates.len()];
        let partners = vec![None; seekers.len()];
        let mut matching = Matching {
            pair,
            place,
            seekers,
            candidates,
            seekers_are_readers,
            owners,
            partners,
        };

        for seeker in 0..seekers.len() {
            if let Outcome::Unmatched(cause) = self.find_partner(&mut matching, seeker)? {
                // The cause comes first, because a trial keeps only one finding, and the cause names the field.
                if let Some(Finding { fault, place }) = cause {
                    self.report(fault, place);
                }

                self.report(Fault::BranchUnmatched, place);
                break;
            }
        }

        Ok(())
    }

    /// Finds a free candidate for `newcomer`, or for an earlier seeker that can then give up its own.
    fn find_partner(
        &mut self,
        matching: &mut Matching<'_>,
        newcomer: usize,
    ) -> Result<Outcome<'a>, TooComplex> {
        let count = matching.candidates.len();

        // Branches mostly keep their order, so the first candidate to be tried is mostly the right one.
        let first = matching.partners[..newcomer]
            .last()
            .copied()
            .flatten()
            .map_or(0, |previous| previous + 1);

        let mut wanted_by = HashMap::new();
        let mut waiting = VecDeque::from([newcomer]);
        let mut cause: Option<Finding<'a>> = None;
        while let Some(seeker) = waiting.pop_front() {
            for candidate in (first..count).chain(0..first) {
                self.effort.step(0)?;

                if wanted_by.contains_key(&candidate) {
                    continue;
                }

                let owner = matching.owners[candidate];

                if let Some(finding) = self.try_partners(matching, seeker, candidate)? {
                    let is_similar = !matches!(finding.fault, Fault::TypeChanged { .. });
                    let is_closer = cause.is_none_or(|it| {
                        is_similar && matches!(it.fault, Fault::TypeChanged { .. })
                    });
                    if seeker == newcomer && owner.is_none() && is_closer {
                        cause = Some(finding);
                    }

                    continue;
                }

                wanted_by.insert(candidate, seeker);

                let Some(owner) = owner else {
                    matching.hand_over(candidate, &wanted_by);
                    return Ok(Outcome::Matched);
                };

                waiting.push_back(owner);
            }
        }

        Ok(Outcome::Unmatched(cause))
    }

    fn try_partners(
        &mut self,
        matching: &Matching<'_>,
        seeker: usize,
        candidate: usize,
    ) -> Result<Option<Finding<'a>>, TooComplex> {
        let seeker = matching.seekers[seeker];
        let candidate = matching.candidates[candidate];
        let (reader, writer) = if matching.seekers_are_readers {
            (seeker, candidate)
        } else {
            (candidate, seeker)
        };
        let written_at = reader.written_at.or(writer.written_at);
        let place = written_at.map_or(matching.place, |tokens| self.below(matching.place, &tokens));
        self.trial(matching.pair.with(reader.view, writer.view), place)
    }
}

impl Matching<'_> {
    /// Gives a free candidate to the seeker that wants it, whose former partner goes to the next one, and so on.
    fn hand_over(&mut self, free: usize, wanted_by: &HashMap<usize, usize>) {
        let mut next = Some(free);
        while let Some(candidate) = next {
            let seeker = wanted_by[&candidate];
            self.owners[candidate] = Some(seeker);
            next = self.partners[seeker].replace(candidate);
        }
    }
}
