//! What holds for random schemas.

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use crate::{faults, schema, validate};

const VALUES: [&str; 14] = [
    "null",
    "1",
    "4",
    "1.5",
    "''",
    "'abc'",
    "[]",
    "[1,'']",
    "[null]",
    "{}",
    "{'a':1}",
    "{'a':'','b':null}",
    "{'b':1.5}",
    "{'a':{'a':4}}",
];

/// Schemas for which the rules promise that no valid value is lost: with types, and without `oneOf` and defaults.
fn schemas() -> impl Strategy<Value = String> {
    let leaves = select(vec![
        "true",
        "false",
        "{'type':'integer'}",
        "{'type':'number','maximum':2}",
        "{'type':['number','null']}",
        "{'type':'string','maxLength':1}",
        "{'type':'string'}",
        "{'type':'integer','enum':[1,4]}",
        "{'type':'object','properties':{'a':{'$ref':'#'}}}",
    ]);

    let forms = select(vec![
        "{'anyOf':[A,B]}",
        "{'allOf':[A,B]}",
        "{'not':A}",
        "{'type':'array','items':A}",
        "{'type':'array','items':[A],'additionalItems':B}",
        "{'type':'object','properties':{'a':A,'b':B}}",
        "{'type':'object','properties':{'a':A},'additionalProperties':B}",
        "{'type':'object','properties':{'b':A},'required':['b']}",
    ]);

    leaves
        .prop_map(str::to_owned)
        .prop_recursive(3, 8, 2, move |inner| {
            (forms.clone(), inner.clone(), inner)
                .prop_map(|(form, a, b)| form.replace('A', &a).replace('B', &b))
        })
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 1500,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_schema_reads_its_normalized_form(text in schemas()) {
        let normalized = schema(&text).normalized_text();
        prop_assert_eq!(schema(&normalized).normalized_text(), normalized.clone());
        prop_assert_eq!(faults(&normalized, &text), []);
    }

    #[test]
    fn a_compatible_reader_accepts_the_values_of_the_writer(old in schemas(), new in schemas()) {
        if faults(&old, &new).is_empty() {
            let old = schema(&old);
            let new = schema(&new);
            for value in VALUES.into_iter().filter(|it| validate(&old, it).is_ok()) {
                prop_assert_eq!(validate(&new, value), Ok(()), "{}", value);
            }
        }
    }
}
