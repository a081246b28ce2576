//! Our verdicts on generated chains, next to those of `openssl verify` and of Java's trust manager. Any difference that
//! is not in [`differences`] fails the test. `docs/decisions/certificate-paths.md` describes it.
//!
//! `DOHLE_CHAINS` sets the number of chains with several oddities, and `DOHLE_CHAINS_SEED` selects others.

#![expect(clippy::disallowed_methods, reason = "the files are for the tools")]

mod chain;
mod differences;
mod oddities;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dohle_seams::RandomnessExt as _;
use dohle_seams::simulated::SeededRandomness;
use rustls::pki_types::{CertificateDer, UnixTime};

use self::chain::{Chain, ORGANIZATION, UTF8_STRING, attribute, bytes};
use self::differences::{DIFFERENCES, Validator};
use self::oddities::{Oddity, Place, Topic};
use super::certificates::trust;
use super::tools::is_installed;
use crate::path::Purpose;
use crate::stream::reason;
use crate::trust::TrustStore;

/// 17 March 2030, at 17:46:40.
const NOW_SECONDS: u64 = 1_900_000_000;

/// Why a validator refuses a chain. `None` if it accepts it.
type Refusal = Option<String>;

struct Case {
    /// Each oddity after the place that has it, as in `Leaf: version 4`.
    oddities: Vec<String>,
    /// Also has the purpose and the positions.
    description: String,
    purpose: Purpose,
    trusted: Vec<Vec<u8>>,
    sent: Vec<Vec<u8>>,
}

impl Case {
    /// A chain with one to three intermediate CAs, or with none if no oddity needs one.
    fn new(random: &SeededRandomness, purpose: Purpose, oddities: &[(&Oddity, Place)]) -> Self {
        let count_min = u64::from(
            oddities
                .iter()
                .any(|(_, place)| *place == Place::Intermediate),
        );
        let count = count_min + random.below(4 - count_min);
        let mut chain = Chain::new(count as u8);
        let mut description = format!("{purpose:?} below {count} CAs");
        for (oddity, place) in oddities {
            let at = match place {
                Place::Root => 0,
                Place::Intermediate => 1 + random.below(count),
                Place::Leaf => 1 + count,
            };
            (oddity.apply)(&mut chain, at as usize);
            description += &format!(" | {place:?} {at}: {}", oddity.name);
        }

        let oddities = oddities
            .iter()
            .map(|(oddity, place)| format!("{place:?}: {}", oddity.name))
            .collect();
        let (trusted, sent) = chain.encode();

        Self {
            oddities,
            description,
            purpose,
            trusted,
            sent,
        }
    }
}

fn pick<T: Copy>(random: &SeededRandomness, all: &[T]) -> T {
    all[random.below(all.len() as u64) as usize]
}

/// Each oddity alone at each of its places, and then random combinations.
fn cases(folder: &Path) -> Vec<Case> {
    use Topic::{Constraints, Content, Names, Policies, Structure};

    const COMBINATIONS: [&[Topic]; 8] = [
        &[Content, Structure],
        &[Structure, Structure],
        &[Structure, Structure, Structure],
        &[Constraints, Names],
        &[Constraints, Names, Names],
        &[Constraints, Constraints, Names, Structure],
        &[Policies, Policies, Policies],
        &[Policies, Policies, Policies, Policies, Policies],
    ];

    let number =
        |name, default| std::env::var(name).map_or(default, |text| text.parse().expect(name));
    let random = SeededRandomness::new(number("DOHLE_CHAINS_SEED", 1));

    let oddities = oddities::all(folder);
    let purpose = || pick(&random, &[Purpose::Client, Purpose::Server]);
    let mut cases = Vec::new();
    for oddity in &oddities {
        cases.extend(
            oddity
                .places
                .iter()
                .map(|place| Case::new(&random, purpose(), &[(oddity, *place)])),
        );
    }

    for _ in 0..number("DOHLE_CHAINS", 600) {
        let mut chosen: Vec<(&Oddity, Place)> = Vec::new();
        for topic in pick(&random, &COMBINATIONS) {
            let mut candidates: Vec<_> = oddities.iter().filter(|it| it.topic == *topic).collect();

            // A constraint has no effect on the names of other kinds, so most names are of its own.
            if let Some(kind) = chosen.first().and_then(|(first, _)| first.name_kind)
                && random.below(4) > 0
            {
                candidates.retain(|it| it.name_kind.is_none_or(|own| own == kind));
            }

            let oddity = pick(&random, &candidates);
            chosen.push((oddity, pick(&random, oddity.places)));
        }

        cases.push(Case::new(&random, purpose(), &chosen));
    }

    cases
}

/// The standard output of a command that must succeed.
fn output(command: &mut Command) -> Vec<u8> {
    let output = command.output().unwrap();
    assert!(
        output.status.success(),
        "{command:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );

    output.stdout
}

fn pem(certificates: &[Vec<u8>]) -> String {
    let section = |der| {
        format!(
            "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
            STANDARD.encode(der)
        )
    };

    certificates.iter().map(section).collect()
}

fn ask_dohle(case: &Case) -> Refusal {
    let store = TrustStore::load(
        trust(&pem(&case.trusted)).as_ref(),
        &crate::cipher_suites::provider(&[]).unwrap(),
    );
    let sent: Vec<_> = case
        .sent
        .iter()
        .map(|der| CertificateDer::from(&der[..]))
        .collect();
    let now = UnixTime::since_unix_epoch(Duration::from_secs(NOW_SECONDS));

    match store {
        Ok(store) => store
            .check(&sent[0], &sent[1..], now, case.purpose, None)
            .err()
            .map(|error| reason(&error)),
        Err(error) => Some(error.to_string()),
    }
}

/// The options bring OpenSSL as close to Kafka's use of Java as they can: every certificate of the store is an anchor,
/// and policies are checked without asking for a particular one. Level 2 is the one that Debian and Red Hat set for
/// TLS.
fn ask_openssl(folder: &Path, case: &Case) -> Refusal {
    for (name, certificates) in [
        ("trusted", &case.trusted[..]),
        ("sent", &case.sent),
        ("own", &case.sent[..1]),
    ] {
        std::fs::write(folder.join(name), pem(certificates)).unwrap();
    }

    let purpose = if case.purpose == Purpose::Client {
        "sslclient"
    } else {
        "sslserver"
    };
    let arguments = format!(
        "verify -partial_chain -policy_check -policy anyPolicy -auth_level 2 -purpose {purpose} -attime {NOW_SECONDS} \
         -trusted trusted -untrusted sent own"
    );
    let output = Command::new("openssl")
        .args(arguments.split(' '))
        .current_dir(folder)
        .output()
        .unwrap();

    let text = String::from_utf8_lossy(&output.stderr);
    let errors: Vec<_> = text
        .lines()
        .filter_map(|line| Some(line.split_once(" depth lookup: ")?.1))
        .collect();

    (!output.status.success()).then(|| {
        if errors.is_empty() {
            text.replace('\n', " ")
        } else {
            errors.join("; ")
        }
    })
}

fn ask_java(folder: &Path, cases: &[Case]) -> Vec<Refusal> {
    let list = |all: &[Vec<u8>]| {
        all.iter()
            .map(|der| STANDARD.encode(der))
            .collect::<Vec<_>>()
            .join(",")
    };

    let lines = cases.iter().map(|case| {
        format!(
            "{:?} {} {}\n",
            case.purpose,
            list(&case.trusted),
            list(&case.sent)
        )
    });

    std::fs::write(folder.join("cases"), lines.collect::<String>()).unwrap();
    std::fs::write(
        folder.join("Verdicts.java"),
        include_str!("generated_paths/Verdicts.java"),
    )
    .unwrap();

    let arguments = [
        "-XX:+UseSerialGC",
        "Verdicts.java",
        "cases",
        &NOW_SECONDS.to_string(),
    ];

    let text = String::from_utf8(output(
        Command::new("java").args(arguments).current_dir(folder),
    ))
    .unwrap();

    text.lines()
        .map(|line| Some(line.to_owned()).filter(|line| !line.is_empty()))
        .collect()
}

/// Prints how often each expected difference has occurred.
fn compare(validator: Validator, cases: &[Case], theirs: &[Refusal]) {
    assert_eq!(cases.len(), theirs.len());

    let mut counts = BTreeMap::new();
    let mut unexpected = Vec::new();
    for (case, theirs) in cases.iter().zip(theirs) {
        let (refuser, message) = match (ask_dohle(case), theirs) {
            (Some(ours), None) => (Validator::Dohle, ours),
            (None, Some(theirs)) => (validator, theirs.clone()),
            _ => continue,
        };
        let accepter = if refuser == validator {
            Validator::Dohle
        } else {
            validator
        };

        match DIFFERENCES
            .iter()
            .find(|it| it.explains(refuser, accepter, &case.oddities, &message))
        {
            Some(difference) => *counts.entry(difference.reason).or_insert(0) += 1,
            None => unexpected.push(format!(
                "{}\n    only {refuser:?} refuses: {message}",
                case.description
            )),
        }
    }

    let accepted_count = theirs.iter().filter(|refusal| refusal.is_none()).count();
    println!(
        "{validator:?} accepts {accepted_count} of {} chains. The expected differences: {counts:#?}",
        cases.len()
    );

    assert!(
        unexpected.is_empty(),
        "{} unexpected differences:\n{}",
        unexpected.len(),
        unexpected.join("\n")
    );
    assert!(
        (cases.len() / 4..cases.len() * 3 / 4).contains(&accepted_count),
        "the chains are too much alike"
    );
}

#[test]
fn verdicts_differ_from_those_of_openssl_and_java_only_as_listed() {
    if !is_installed("openssl") {
        return;
    }

    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let cases = cases(folder);

    // A failure of one comparison must not hide the differences that the other finds.
    std::thread::scope(|scope| {
        if is_installed("java") {
            scope.spawn(|| compare(Validator::Java, &cases, &ask_java(folder, &cases)));
        }

        compare(
            Validator::OpenSsl,
            &cases,
            &cases
                .iter()
                .map(|case| ask_openssl(folder, case))
                .collect::<Vec<_>>(),
        );
    });
}

/// OpenSSL and Java accept this certificate under its whole name. If we accepted it, the comparison would show no
/// difference.
#[test]
fn no_peer_gets_in_under_the_beginning_of_its_name() {
    for trusted in [0, 1] {
        let mut chain = Chain::new(0);
        chain.path[1].subject.extend([
            bytes("3100"),
            attribute(ORGANIZATION, UTF8_STRING, "Guests"),
        ]);
        chain.trusted = vec![trusted];

        let (trusted, sent) = chain.encode();
        let case = Case {
            oddities: Vec::new(),
            description: String::new(),
            purpose: Purpose::Client,
            trusted,
            sent,
        };

        assert!(
            ask_dohle(&case)
                .unwrap()
                .ends_with("has a malformed subject or issuer")
        );
    }
}
