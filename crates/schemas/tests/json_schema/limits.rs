//! Large and deep schemas get an answer on the 2 MiB of stack that a test has.

use dohle_schemas::{Effort, SchemaError, Strictness, TooComplex};

use crate::{faults, parse_with, schema, validate};

/// Definitions of which each has the next one in place of `NEXT`.
fn chain(length: usize, link: &str, end: &str) -> String {
    let definition = |index| {
        format!(
            "'{index}':{},",
            link.replace("NEXT", &format!("'$ref':'#/$defs/{}'", index + 1))
        )
    };

    format!(
        "{{'$ref':'#/$defs/0','$defs':{{{}'{length}':{end}}}}}",
        (0..length).map(definition).collect::<String>()
    )
}

#[test]
fn the_deepest_text_is_read_compared_and_checked() {
    for keyword in ["items", "not", "additionalProperties"] {
        let text = format!(
            "{}true{}",
            format!("{{'{keyword}':").repeat(198),
            "}".repeat(198)
        );
        assert_eq!(faults(&text, &text), []);
        assert_eq!(
            validate(
                &schema(&text),
                &format!("{}{}", "[".repeat(198), "]".repeat(198))
            ),
            Ok(())
        );
    }
}

#[test]
fn a_long_chain_of_objects_is_compared_to_its_end() {
    let with = |end| chain(5000, "{'properties':{'next':{NEXT}}}", end);
    let [fault] = faults(&with("{'type':'number'}"), &with("{'type':'integer'}"))
        .try_into()
        .unwrap();
    assert!(fault.path.len() < 300, "{}", fault.path);
}

#[test]
fn a_long_chain_of_branches_is_too_complex() {
    let schema = schema(&chain(
        1000,
        "{'anyOf':[{'type':'null'},{NEXT}]}",
        "{'type':'string'}",
    ));
    assert_eq!(
        schema.incompatibilities(&schema, &mut Effort::default()),
        Err(TooComplex)
    );
    assert!(
        validate(&schema, "1")
            .unwrap_err()
            .contains("cannot be checked")
    );
}

#[test]
fn doubling_references_end_a_validation() {
    let schema = schema(&chain(60, "{'allOf':[{NEXT},{NEXT}]}", "true"));
    assert!(validate(&schema, "null").unwrap_err().contains("steps"));
}

#[test]
fn thousands_of_branches_in_their_order_take_linear_work() {
    let with = |first| {
        let branches: Vec<_> = (first..5000)
            .map(|it| format!("{{'const':{it}}}"))
            .collect();
        format!("{{'oneOf':[{}]}}", branches.join(","))
    };

    assert_eq!(faults(&with(3), &with(0)), []);
}

#[test]
fn too_many_subschemas_are_refused() {
    let error = parse_with(
        &format!("{{'items':[{}true]}}", "true,".repeat(60_000)),
        &[],
        Strictness::New,
    );
    assert!(matches!(
        error,
        Err(SchemaError::TooLarge {
            unit: "subschemas",
            ..
        })
    ));
}
