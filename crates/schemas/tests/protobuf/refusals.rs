//! What a new schema must not have.

use dohle_schemas::{SchemaError, Strictness};

use crate::{parse, proto3};

#[test]
fn a_stored_schema_may_break_rules_that_a_new_one_must_keep() {
    let cases = [
        ("import 'a.proto';", "no reference has this name"),
        ("message M { A a = 1; }", "the type A is not defined"),
        (
            "message M { google.type.Date a = 1; }",
            "needs `import \"google/type/date.proto\";`",
        ),
        ("message M {} enum E { M = 0; }", "M is declared twice"),
        (
            "message M { bool a = 1; bool b = 1; }",
            "M.b has the number of another field",
        ),
        ("message M { bool a = 19000; }", "M.a needs a number"),
        (
            "message M { bool a = 2; reserved 1 to 3; }",
            "M.a has a number that is reserved",
        ),
        (
            "message M { bool a_b = 1; bool aB = 2; }",
            "JSON name of another field",
        ),
        ("message M { required bool a = 1; }", "M.a is required"),
        (
            "message M { bool a = 1 [default = true]; }",
            "cannot have a default",
        ),
        ("message M { map<float, M> a = 1; }", "keys must be"),
        (
            "message M { oneof o { repeated bool a = 1; } }",
            "is in a oneof",
        ),
        ("enum E { A = 1; }", "first value must be 0"),
        ("enum E { A = 0; B = 0; }", "allow_alias"),
        ("option (mine) = 1;", "declare (mine)"),
        (
            "option java_package = 1;",
            "needs a value of the type string",
        ),
        (
            "option deprecated = true; option deprecated = true;",
            "is set twice",
        ),
    ];

    for (declarations, expected) in cases {
        let error = parse(&proto3(declarations), Strictness::New)
            .unwrap_err()
            .to_string();
        assert!(error.contains(expected), "{declarations}: {error}");
        assert!(
            parse(&proto3(declarations), Strictness::Stored).is_ok(),
            "{declarations}"
        );
    }
}

#[test]
fn a_syntax_error_names_its_place() {
    let error = parse("message M {\n  optional bool a = 1\n}", Strictness::New).unwrap_err();
    assert_eq!(
        error.to_string(),
        "expected a semicolon in line 3, column 1"
    );
}

#[test]
fn size_and_depth_have_limits() {
    let texts = [
        "message M {".repeat(10_000),
        format!("message M {{ {}", "optional group G = 1 {".repeat(10_000)),
        format!("option (a) = {}", "{ a: [".repeat(10_000)),
        format!("option a{} = 1;", ".a".repeat(10_000)),
        format!("package {};", "a".repeat(1000)),
        "enum E{}".repeat(60_000),
    ];

    for text in texts {
        assert!(
            matches!(
                parse(&text, Strictness::Stored),
                Err(SchemaError::TooLarge { .. })
            ),
            "{text:.50}"
        );
    }
}
