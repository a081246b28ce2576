use super::*;

const MANUAL: &str = include_str!("../../../../../docs/internals/replicas.md");

/// All combinations of `N` facts.
fn all_facts<const N: usize>() -> impl Iterator<Item = [bool; N]> {
    (0..1 << N).map(|bits: u32| std::array::from_fn(|at| bits >> at & 1 == 1))
}

fn segment_evidence(facts: [bool; 4]) -> SegmentEvidence {
    let [
        is_beyond_end,
        overlaps_previous,
        was_synced,
        has_matching_files,
    ] = facts;

    SegmentEvidence {
        is_beyond_end,
        overlaps_previous,
        was_synced,
        has_matching_files,
    }
}

fn end_evidence(facts: [bool; 5]) -> EndEvidence {
    let [
        has_gap,
        was_durable,
        was_truncated,
        has_shrunk,
        is_gap_legitimate,
    ] = facts;

    EndEvidence {
        has_gap,
        was_durable,
        was_truncated,
        has_shrunk,
        is_gap_legitimate,
    }
}

/// Asserts that the table of the manual with this header decides all combinations of facts as `decide` does, and that
/// each of its rows is the first to fit one of them.
fn check_manual<const N: usize>(header: &str, decide: impl Fn([bool; N]) -> String) {
    let rows: Vec<Vec<&str>> = MANUAL
        .lines()
        .skip_while(|line| !line.starts_with(header))
        .skip(2)
        .take_while(|line| line.starts_with('|'))
        .map(|line| line.split('|').skip(1).map(str::trim).collect())
        .collect();
    let mut is_used = vec![false; rows.len()];

    for facts in all_facts::<N>() {
        let fits = |row: &Vec<&str>| {
            let mut cells = row.iter().zip(facts);
            cells.all(|(cell, fact)| {
                matches!((*cell, fact), ("", _) | ("yes", true) | ("no", false))
            })
        };
        let Some(at) = rows.iter().position(fits) else {
            panic!("the manual has no row for {facts:?}");
        };

        assert_eq!(rows[at][N], decide(facts), "for {facts:?}");
        is_used[at] = true;
    }

    assert!(!is_used.contains(&false), "the rows in use: {is_used:?}");
}

#[test]
fn manual_prints_the_fate_of_every_segment() {
    check_manual(
        "| Beyond the end | Overlaps | Synced | Files match | Fate |",
        |facts| format!("`{:?}`", Fate::of(segment_evidence(facts))),
    );
}

#[test]
fn manual_prints_the_ending_of_every_segment() {
    check_manual(
        "| Gap | Durable | Truncated | Shrunk | Legitimate | Ending |",
        |facts| format!("`{:?}`", Ending::of(end_evidence(facts))),
    );
}

#[test]
fn files_are_compared_only_for_a_synced_segment_that_stays_in_the_log() {
    for evidence in all_facts().map(segment_evidence) {
        let stays = Fate::of(evidence) != Fate::SetAside;
        assert_eq!(
            Fate::depends_on_files(evidence),
            evidence.was_synced && stays,
            "{evidence:?}"
        );
    }
}

#[test]
fn log_never_ends_before_offsets_that_were_durable() {
    for evidence in all_facts()
        .map(end_evidence)
        .filter(|evidence| evidence.was_durable)
    {
        assert_ne!(Ending::of(evidence), Ending::EndOfLog, "{evidence:?}");
    }
}

#[test]
fn checkpoint_beyond_the_end_empties_only_a_local_log_that_may_have_lost_records() {
    // The checkpoint is at 20. The columns are the start file, the end, the end at a clean shutdown, and the results.
    let rows = [
        (None, Some(30), Some(30), 20, false),
        (None, Some(20), None, 20, false),
        (None, Some(10), Some(10), 0, false),
        (None, Some(10), Some(30), 20, true),
        (None, Some(10), None, 20, true),
        (None, None, None, 20, true),
        (None, None, Some(30), 20, true),
        (Some(5), Some(30), None, 20, false),
        (Some(25), Some(30), None, 25, false),
        (Some(5), Some(10), Some(10), 5, false),
        (Some(5), Some(10), None, 5, false),
        (Some(15), Some(10), None, 15, true),
        (Some(5), None, None, 5, true),
    ];

    for (start_file, log_end_offset, closed_at, start, needs_empty_log) in rows {
        let evidence = StartEvidence {
            checkpoint: Offset(20),
            start_file: start_file.map(Offset),
            log_end_offset: log_end_offset.map(Offset),
            closed_at: closed_at.map(Offset),
        };

        assert_eq!(evidence.start(), Offset(start), "{evidence:?}");
        assert_eq!(evidence.needs_empty_log(), needs_empty_log, "{evidence:?}");
    }
}
