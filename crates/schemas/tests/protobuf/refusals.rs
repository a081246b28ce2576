//! What a new schema must not have.

use dohle_schemas::{SchemaError, Strictness};

use crate::{new, parse, proto3, serialized};

#[test]
fn a_stored_schema_may_break_rules_that_a_new_one_must_keep() {
    let cases = [
        (
            "import 'a.proto'; message M { A a = 1; }",
            "no reference has this name",
        ),
        ("message M { A a = 1; }", "the type A is not defined"),
        (
            "message M { google.type.Date a = 1; }",
            "needs `import \"google/type/date.proto\";`",
        ),
        ("message M {} enum M { A = 0; }", "M is declared twice"),
        ("enum E { A = 0; A = 1; }", "E.A is declared twice"),
        (
            "message M { bool a = 1; bool b = 1; }",
            "M.b has the number of another field",
        ),
        ("message M { bool a = 0; }", "M.a needs a number"),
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
fn what_only_protoc_refuses_is_accepted_in_both_forms() {
    for declarations in [
        "package shop-db.public; message M { .shop-db.public.M a = 1; shop-db . public.M b = 2; }",
        "package 1e-db.2024_archive.7; message M { map<bool, .1e-db.2024_archive.7.M> a = 1; }",
        "message M { bool line_1 = 1; bool line1 = 2; }",
        "message M { bool a = 19000; bool b = 2; reserved 1 to 3, 2; reserved 'b'; }",
        "enum E { A = 1; B = 1; } enum F { A = 0; }",
        "import 'validate.proto'; message M { bool a = 1 [(validate.rules).bool.const = true]; }",
        "option php_generic_services = true; option deprecated = true; option deprecated = true;",
    ] {
        let schema = new(&proto3(declarations));
        assert_eq!(
            new(&schema.canonical_text()).lookup_text(),
            schema.lookup_text()
        );

        let descriptor = new(&serialized(&schema));
        let printed = new(&descriptor.canonical_text());
        assert_eq!(printed.lookup_text(), descriptor.lookup_text());
        assert!(!descriptor.canonical_text().contains("validate"));
    }

    for declarations in [
        "package a..b;",
        "package .a;",
        "package a b;",
        "message a-b {}",
    ] {
        assert!(
            parse(&proto3(declarations), Strictness::Stored).is_err(),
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
