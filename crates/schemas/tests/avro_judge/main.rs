//! Random Avro schemas, judged by Confluent's own `AvroSchema`: its client 7.5.3 with Avro 1.11.4.
//!
//! The test with the judge needs Java and Maven: `cargo test -p dohle-schemas --test avro_judge -- --ignored`.
//!
//! [`known_difference`] has the reasons for the disagreements that the schemas here can cause. The generator avoids
//! the following ones, which `tests/avro.rs` shows:
//!
//! - Java drops the dot of `.Name` in aliases and references, even if that changes their meaning.
//! - Java prints a type again that is defined *within* a reference, and then cannot read its own text.
//! - Java cannot print a schema whose reference is a union.
//! - For Java, a field whose alias is its own name matches two fields.
//! - Java turns a number beyond the range of its type into the string `Infinity`.

mod generator;
mod java;
mod mutation;
mod random;

use std::collections::BTreeMap;

use dohle_schemas::{Effort, Reference, Schema, SchemaError, SchemaType, Strictness};

use crate::generator::Generator;

const PAIR_COUNT: u64 = 10_000;

/// A schema and a mutation of it, with the references of both.
struct Pair {
    texts: [String; 2],
    references: Vec<String>,
}

impl Pair {
    fn new(seed: u64) -> Self {
        let mut generator = Generator::new(seed);
        let reference_count = *generator.random.pick(&[0, 0, 0, 1, 2]);
        let references = (0..reference_count)
            .map(|_| generator.reference().to_string())
            .collect();

        let first = generator.root();
        let mut second = first.clone();
        for _ in 0..*generator.random.pick(&[1, 1, 2]) {
            mutation::mutate(&mut generator, &mut second);
        }

        Self {
            texts: [first.to_string(), second.to_string()],
            references,
        }
    }

    fn parse(&self, text: &str, strictness: Strictness) -> Result<Schema, SchemaError> {
        let named = ["first", "second"].into_iter().zip(&self.references);
        let references: Vec<_> = named.map(|(name, text)| Reference { name, text }).collect();
        Schema::parse(SchemaType::Avro, text, &references, strictness)
    }

    fn question(&self) -> String {
        [&self.texts[..], &self.references].concat().join("\t") + "\n"
    }

    /// Our answers, in the form of the judge's.
    fn answers(&self) -> Vec<String> {
        let schemas = self
            .texts
            .each_ref()
            .map(|text| self.parse(text, Strictness::New));
        let mut answers = Vec::new();
        for schema in &schemas {
            answers.extend(match schema {
                Ok(schema) => [schema.canonical_text(), schema.normalized_text()],
                Err(error) => [format!("!{error}"), format!("!{error}")],
            });
        }

        if let [Ok(first), Ok(second)] = &schemas {
            answers.extend([
                reads(first, second).to_string(),
                reads(second, first).to_string(),
            ]);
        }

        answers
    }
}

fn reads(reader: &Schema, writer: &Schema) -> bool {
    reader
        .incompatibilities(writer, &mut Effort::default())
        .expect("the schemas are small")
        .iter()
        .all(|it| it.kind == dohle_schemas::Incompatibility::VALUE_CHANGED)
}

/// Why our answer, which is no refusal, differs from the judge's on purpose.
fn known_difference(subject: &str, ours: &str, theirs: &str) -> Option<&'static str> {
    let is_no_byte = |character: char| character > '\u{ff}';
    let has_union = [" not a [", r#""type":["#, r#""items":["#, r#""values":["#]
        .iter()
        .any(|it| theirs.contains(it));
    if theirs.contains("Invalid default") && has_union {
        Some("since Avro 1.12, a default may fit any branch of its union")
    } else if ["Can't redefine", "Undefined name", "is not a defined name"]
        .iter()
        .any(|it| theirs.contains(it))
    {
        Some("since Avro 1.12, a definition may be repeated, or follow the use of its name")
    } else if subject != "normalised text" {
        None
    } else if theirs.contains("NullPointerException") && theirs.contains("getField") {
        Some("the judge fails on the default of a record with a member that is no field")
    } else if theirs.contains("Index 0 out of bounds for length 0") {
        Some("the judge fails on a field whose type is an empty union")
    } else if ours.replace(is_no_byte, "?") == theirs.replace(is_no_byte, "?") {
        Some("in a default for bytes, the judge replaces what is no byte with a question mark")
    } else if theirs.contains("Illegal unquoted character") {
        Some("the judge fails on a namespace with a control character")
    } else if ours == theirs.replace("2.14748365E9", "2.1474836E9") {
        Some("before version 19, Java prints a needless digit for a few numbers")
    } else if ours.contains(r#""namespace":"""#) && !theirs.contains(r#""namespace":"""#) {
        Some(
            "the judge moves a type from the null namespace into the enclosing one, which renames it",
        )
    } else {
        None
    }
}

/// What an agreement is counted as, or `None` for a disagreement.
fn outcome(subject: &str, ours: &str, theirs: &str) -> Option<String> {
    if ours.starts_with('!') {
        theirs
            .starts_with('!')
            .then(|| format!("{subject}: both refuse the schema"))
    } else if ours != theirs {
        known_difference(subject, ours, theirs).map(|reason| format!("{subject}: {reason}"))
    } else if subject == "verdict" {
        Some(format!("{subject}: both say {ours}"))
    } else {
        Some(format!("{subject}: the same"))
    }
}

#[test]
#[ignore = "needs Java and Maven"]
fn confluent_agrees_on_random_pairs() {
    let pairs: Vec<Pair> = (0..PAIR_COUNT).map(Pair::new).collect();
    let answers = java::answers(&pairs.iter().map(Pair::question).collect::<String>());
    assert_eq!(answers.lines().count(), pairs.len());

    let subjects = [
        "canonical text",
        "normalised text",
        "canonical text",
        "normalised text",
        "verdict",
        "verdict",
    ];

    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    let mut disagreements = Vec::new();
    for (pair, line) in pairs.iter().zip(answers.lines()) {
        for ((subject, ours), theirs) in subjects
            .into_iter()
            .zip(pair.answers())
            .zip(line.split('\t'))
        {
            match outcome(subject, &ours, theirs) {
                Some(outcome) => *counts.entry(outcome).or_default() += 1,
                None => disagreements.push(format!(
                    "{subject} of {}ours:   {ours}\ntheirs: {theirs}\n",
                    pair.question()
                )),
            }
        }
    }

    println!("{counts:#?}");
    disagreements.sort_by_key(String::len);

    let shortest = disagreements[..disagreements.len().min(12)].join("\n");
    assert!(
        disagreements.is_empty(),
        "{} disagreements, such as:\n{shortest}",
        disagreements.len()
    );

    for frequent in [
        "verdict: both say true",
        "verdict: both say false",
        "canonical text: both refuse the schema",
    ] {
        assert!(counts[frequent] > PAIR_COUNT / 10, "{frequent}");
    }
}

#[test]
fn printed_texts_are_stable_and_mean_the_same() {
    let mut valid_count = 0;
    for pair in (0..500).map(Pair::new) {
        for strictness in [Strictness::New, Strictness::Stored] {
            let text = &pair.texts[1];
            let Ok(schema) = pair.parse(text, strictness) else {
                continue;
            };

            let canonical = pair.parse(&schema.canonical_text(), strictness).unwrap();
            assert_eq!(
                canonical.canonical_text(),
                schema.canonical_text(),
                "{text}"
            );
            assert_eq!(canonical.lookup_text(), schema.lookup_text(), "{text}");

            let normalized = pair.parse(&schema.normalized_text(), strictness).unwrap();
            assert_eq!(
                normalized.canonical_text(),
                schema.normalized_text(),
                "{text}"
            );
            assert_eq!(
                normalized.normalized_text(),
                schema.normalized_text(),
                "{text}"
            );
            assert_eq!(
                reads(&normalized, &schema),
                reads(&schema, &schema),
                "{text}"
            );

            valid_count += 1;
        }
    }

    assert!(valid_count > 700, "{valid_count}");
}
