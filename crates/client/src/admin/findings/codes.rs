//! The codes of all findings. A code decides how severe its finding is, and what it does to `dohle status`.
//!
//! Scripts and alerts refer to the codes, so a released one keeps its name.

/// How urgent a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The cluster works as its operator has set it up, or the trouble is that of one application.
    Note,
    /// It is not known whether all is well.
    Unknown,
    /// Clients still work, but the cluster survives fewer failures than planned.
    Warning,
    /// Some requests of clients fail.
    Critical,
}

impl Severity {
    /// The severity's name in lower case.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Note => "note",
            Self::Unknown => "unknown",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

/// What a finding does to `dohle status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Effect {
    /// The command fails, and `--wait` waits. Rolling restarts rely on that, so a new finding gets this effect only if
    /// waiting cures it.
    FailsAndWaits,
    /// The command fails, but `--wait` does not wait. Nodes must be able to restart meanwhile, for example while the
    /// source of a mirror is down.
    Fails,
    /// `--wait` waits, but the command does not fail. A restart is not known to be safe, but nothing is known to be
    /// wrong.
    Waits,
    None,
}

macro_rules! finding_codes {
    ($($variant:ident = $name:literal, $severity:ident, $effect:ident;)*) => {
        /// The kind of a [`Finding`](super::Finding).
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum FindingCode {
            $(#[doc = concat!("`", $name, "`")] $variant,)*
        }

        impl FindingCode {
            /// All codes.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The code as it is printed.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// Whether clients are affected.
            #[must_use]
            pub fn severity(self) -> Severity {
                match self { $(Self::$variant => Severity::$severity,)* }
            }

            fn effect(self) -> Effect {
                match self { $(Self::$variant => Effect::$effect,)* }
            }
        }
    };
}

finding_codes! {
    BrokerDown = "broker-down", Warning, FailsAndWaits;
    BrokerUnreachable = "broker-unreachable", Unknown, FailsAndWaits;
    BrokerReportMissing = "broker-report-missing", Unknown, FailsAndWaits;
    BrokerTooOld = "broker-too-old", Warning, Fails;
    LogDirectoryFailed = "log-directory-failed", Warning, FailsAndWaits;
    DiskAlmostFull = "disk-almost-full", Critical, FailsAndWaits;
    NoActiveController = "no-active-controller", Critical, FailsAndWaits;
    ControllerSilent = "controller-silent", Warning, FailsAndWaits;
    AcksAllStalled = "acks-all-stalled", Critical, FailsAndWaits;
    NoLeader = "no-leader", Critical, FailsAndWaits;
    UnderMinIsr = "under-min-isr", Critical, FailsAndWaits;
    UnderReplicated = "under-replicated", Warning, FailsAndWaits;
    RecordsLost = "records-lost", Critical, Fails;
    ReplicaDamaged = "replica-damaged", Warning, Fails;
    ReplicaOffline = "replica-offline", Warning, Fails;
    ClockAhead = "clock-ahead", Warning, Fails;
    ClockBehind = "clock-behind", Warning, Fails;
    CertificateExpiring = "certificate-expiring", Warning, Fails;
    CertificateExpired = "certificate-expired", Critical, Fails;
    PortClosed = "port-closed", Warning, Fails;
    TopicRuleInvalid = "topic-rule-invalid", Warning, Fails;
    TopicRulesIgnored = "topic-rules-ignored", Warning, Fails;
    TopicRulesDiffer = "topic-rules-differ", Warning, Fails;
    TooFewBrokers = "too-few-brokers", Critical, FailsAndWaits;
    BrokersCordoned = "brokers-cordoned", Critical, Fails;
    TransactionStuck = "transaction-stuck", Critical, FailsAndWaits;
    TransactionHanging = "transaction-hanging", Critical, Fails;
    TransactionsUnknown = "transactions-unknown", Unknown, Waits;
    BucketNotSet = "bucket-not-set", Critical, FailsAndWaits;
    BucketPartlySet = "bucket-partly-set", Warning, Fails;
    BucketUnusable = "bucket-unusable", Critical, FailsAndWaits;
    WaitsForBucket = "waits-for-bucket", Critical, FailsAndWaits;
    TieringFails = "tiering-fails", Critical, FailsAndWaits;
    UploadsOverdue = "uploads-overdue", Warning, FailsAndWaits;
    BackupsBehind = "backups-behind", Warning, FailsAndWaits;
    BucketsDiffer = "buckets-differ", Critical, FailsAndWaits;
    BucketDeletionFails = "bucket-deletion-fails", Warning, Fails;
    BucketTokenFails = "bucket-token-fails", Warning, Fails;
    BucketHasSecrets = "bucket-has-secrets", Warning, Fails;
    MirrorSourceUnusable = "mirror-source-unusable", Warning, Fails;
    MirrorFailed = "mirror-failed", Critical, Fails;
    MirrorStalled = "mirror-stalled", Warning, Fails;
    MirrorBehind = "mirror-behind", Warning, Fails;
    MirrorOffsetsOld = "mirror-offsets-old", Warning, Fails;
    MirrorMetadataOld = "mirror-metadata-old", Warning, Fails;
    MirrorIncomplete = "mirror-incomplete", Warning, Fails;
    MirrorStopHangs = "mirror-stop-hangs", Critical, Fails;
    MirrorRecordsUncopied = "mirror-records-uncopied", Critical, Fails;
    BucketUnguarded = "bucket-unguarded", Note, None;
    MirrorWarnings = "mirror-warnings", Note, None;
    MirrorCoordinatorSilent = "mirror-coordinator-silent", Note, None;
    MirrorLeaderSilent = "mirror-leader-silent", Note, None;
    // Scripts wait for a healthy cluster before they add the voters.
    ControllersWithoutVote = "controllers-without-vote", Note, None;
    MetadataReadable = "metadata-readable", Note, None;
    RacksBadlyUsed = "racks-badly-used", Note, None;
    RacksTooFew = "racks-too-few", Note, None;
    InternalTopicUnreplicated = "internal-topic-unreplicated", Note, None;
    BrokerUnsynced = "broker-unsynced", Note, None;
    DiskTooSlow = "disk-too-slow", Note, None;
    TopicRulesBroken = "topic-rules-broken", Note, None;
    RecordsSetAside = "records-set-aside", Note, None;
    StrayTopics = "stray-topics", Note, None;
    DeadLetterTopicWrong = "dead-letter-topic-wrong", Note, None;
    ShareGroupBlocked = "share-group-blocked", Note, None;
    ShareGroupsUnknown = "share-groups-unknown", Note, None;
    StreamsGroupNotReady = "streams-group-not-ready", Note, None;
    GroupMissedRecords = "group-missed-records", Note, None;
    GroupBeyondEnd = "group-beyond-end", Note, None;
    GroupWithoutOffset = "group-without-offset", Note, None;
    GroupLagUnknown = "group-lag-unknown", Note, None;
    GroupMemberSlow = "group-member-slow", Note, None;
    GroupDisrupted = "group-disrupted", Note, None;
    TransactionLongOpen = "transaction-long-open", Note, None;
    RecordsRefused = "records-refused", Note, None;
    ClientsThrottled = "clients-throttled", Note, None;
    ClientsDenied = "clients-denied", Note, None;
    LoginsFailed = "logins-failed", Note, None;
    ApplicationsUnknown = "applications-unknown", Note, None;
}

impl FindingCode {
    /// Whether `dohle status` exits with 1.
    #[must_use]
    pub fn fails_status(self) -> bool {
        matches!(self.effect(), Effect::FailsAndWaits | Effect::Fails)
    }

    /// Whether `dohle status --wait` waits for the finding to end.
    #[must_use]
    pub fn is_awaited(self) -> bool {
        matches!(self.effect(), Effect::FailsAndWaits | Effect::Waits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_note_has_no_effect() {
        for code in FindingCode::ALL {
            assert_eq!(
                code.severity() == Severity::Note,
                !code.fails_status() && !code.is_awaited(),
                "{code:?}"
            );
        }
    }

    /// The manual states this rule instead of giving the exit status of each code.
    #[test]
    fn all_but_the_notes_and_one_code_fail_the_status() {
        for code in FindingCode::ALL {
            let is_exempt =
                code.severity() == Severity::Note || *code == FindingCode::TransactionsUnknown;
            assert_eq!(code.fails_status(), !is_exempt, "{code:?}");
        }
    }

    /// The manual is what keeps a code's name, severity and effect from changing unnoticed.
    #[test]
    fn manual_has_one_entry_for_each_code_with_its_severity_its_meaning_and_its_remedy() {
        let manual = include_str!("../../../../../docs/findings.md");
        for code in FindingCode::ALL {
            let mark = if code.is_awaited() { ", awaited" } else { "" };
            let start = format!("| `{}` | {}{mark} | ", code.name(), code.severity().name());
            let rest = manual.lines().find_map(|line| line.strip_prefix(&start));
            assert!(rest.is_some(), "docs/findings.md lacks {start}");

            let cells = rest.unwrap_or_default().split('|');
            let filled = cells.filter(|cell| !cell.trim().is_empty());
            assert_eq!(filled.count(), 2, "{code:?} needs a meaning and a remedy");
        }

        assert_eq!(manual.matches("\n| `").count(), FindingCode::ALL.len());
    }
}
