use super::Completeness::{Complete, Empty, HalfRestored, LostAll, LostEnd, MayBeStale};
use super::*;

const MANUAL: &str = include_str!("../../../../docs/internals/replicas.md");
const FINDINGS: &str = include_str!("../../../../docs/findings.md");

const STATES: [Completeness; 6] = [Complete, MayBeStale, LostEnd, Empty, LostAll, HalfRestored];
const SITUATIONS: [Situation; 12] = [
    Situation::Starting,
    Situation::LastLeaderWithoutOthers,
    Situation::LastLeaderWithoutComparison,
    Situation::LastInSync,
    Situation::Elected,
    Situation::ElectedUncleanly,
    Situation::BackupOverdue,
    Situation::RemoteRecordsOverdue,
    Situation::RemoteRecordsDamaged,
    Situation::ManifestOfLaterLeader,
    Situation::BucketMayDiffer,
    Situation::Tiered,
];

/// All combinations of the four facts.
fn all_evidence() -> impl Iterator<Item = LogEvidence> {
    (0..16).map(|bits| LogEvidence {
        is_half_restored: bits & 8 != 0,
        is_unexplained_empty: bits & 4 != 0,
        lacks_own_records: bits & 2 != 0,
        may_be_older_disk: bits & 1 != 0,
    })
}

/// The words of the manual for a wait.
fn name_of(wait: Wait) -> &'static str {
    match wait {
        Wait::OtherReplicas => "replicas",
        Wait::UncleanElection => "operator",
        Wait::Bucket => "bucket",
        Wait::RemoteRecords => "records",
    }
}

/// The finding with which `dohle status` reports a partition that waits.
fn finding_of(wait: Wait) -> &'static str {
    match wait {
        Wait::OtherReplicas | Wait::UncleanElection => "no-leader",
        Wait::Bucket => "bucket-unusable",
        Wait::RemoteRecords => "tiering-fails",
    }
}

#[test]
fn log_is_complete_only_without_any_evidence_and_each_state_can_be_reached() {
    for evidence in all_evidence() {
        let is_complete = Completeness::of(evidence) == Complete;
        assert_eq!(is_complete, evidence == LogEvidence::default());
    }

    for state in STATES {
        assert!(all_evidence().any(|evidence| Completeness::of(evidence) == state));
    }
}

#[test]
fn every_wait_has_a_finding_that_fails_the_status_and_ends_by_itself_or_names_its_command() {
    let mut wait_count = 0;
    for state in all_evidence().map(Completeness::of) {
        for situation in SITUATIONS {
            let Conduct::Waits(wait) = conduct(state, situation) else {
                continue;
            };
            wait_count += 1;

            let finding = format!("| `{}` | critical, awaited |", finding_of(wait));
            assert!(FINDINGS.contains(&finding), "{wait:?} has no finding");

            let names_command = wait.to_string().contains("`dohle ");
            assert!(
                wait.own_end().is_some() || names_command,
                "{wait:?} has no end"
            );

            let own_end = wait.own_end().unwrap_or("never");
            let row = format!(
                "| {} | `{}` | {own_end} | {} |",
                name_of(wait),
                finding_of(wait),
                wait.remedy()
            );
            assert!(MANUAL.contains(&row), "the manual lacks {row}");
        }
    }

    assert!(wait_count > 0);
}

#[test]
fn complete_log_waits_only_after_an_unclean_election() {
    for situation in SITUATIONS {
        let goes_on = conduct(Complete, situation) == Conduct::GoesOn;
        assert_eq!(goes_on, situation != Situation::ElectedUncleanly);
    }
}

#[test]
fn manual_prints_the_table() {
    let header = STATES.map(|state| format!("`{state:?}`")).join(" | ");
    assert!(MANUAL.contains(&format!("| {header} |\n")), "{header}");

    for situation in SITUATIONS {
        let cells = STATES.map(|state| match conduct(state, situation) {
            Conduct::GoesOn => "-",
            Conduct::ReportsLoss => "reports",
            Conduct::Restores => "restores",
            Conduct::Waits(wait) => name_of(wait),
        });

        let name = format!("| `{situation:?}`: ");
        let row = MANUAL.lines().find(|line| line.starts_with(&name));
        let expected = format!(" | {} |", cells.join(" | "));
        assert!(
            row.is_some_and(|row| row.ends_with(&expected)),
            "the manual lacks {name}...{expected}"
        );
    }
}
