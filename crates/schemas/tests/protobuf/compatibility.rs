//! The rules for changes.

use dohle_schemas::{Effort, Incompatibility, Reference, Schema, SchemaType, Strictness};

use crate::{new, parse, proto3};

/// What Confluent finds, too.
fn findings(reader: &Schema, writer: &Schema) -> String {
    let found = reader
        .incompatibilities(writer, &mut Effort::default())
        .unwrap();
    found
        .iter()
        .filter(|it| it.kind != Incompatibility::VALUE_CHANGED)
        .map(|it| format!("{} {}", it.kind, it.path))
        .collect::<Vec<_>>()
        .join(", ")
}

/// Each case has the writer's and the reader's declarations, and the findings.
fn check(wrap: fn(&str) -> String, cases: &[(&str, &str, &str)]) {
    for (writer, reader, expected) in cases {
        let [written, read] =
            [writer, reader].map(|it| parse(&wrap(it), Strictness::Stored).unwrap());
        assert_eq!(
            findings(&read, &written),
            *expected,
            "from {writer} to {reader}"
        );
    }
}

fn in_message(fields: &str) -> String {
    format!("message M {{ {fields} }} message A {{}} message B {{}} enum E {{ X = 0; }}")
}

#[test]
fn the_package_and_all_messages_stay() {
    let cases = [
        ("package a;", "package b;", "PACKAGE_CHANGED package"),
        (
            "message A {} message B {}",
            "message C {} message B {} message A {}",
            "",
        ),
        (
            "message A {} message B {}",
            "message A {}",
            "MESSAGE_REMOVED B",
        ),
        (
            "message A { message B {} }",
            "message A {}",
            "MESSAGE_REMOVED A.B",
        ),
        ("message A { map<int32, A> m = 1; }", "message A {}", ""),
        (
            "enum E { X = 0; } service S {} option a = 1; message A { reserved 1; }",
            "message A { bool b = 1; }",
            "",
        ),
    ];

    check(proto3, &cases);
}

#[test]
fn fields_come_and_go_unless_they_are_required() {
    let cases = [
        (
            "optional bool a = 1; optional bool b = 2;",
            "optional bool renamed = 2; optional A c = 3;",
            "",
        ),
        ("", "required bool a = 1;", "REQUIRED_FIELD_ADDED M.a"),
        ("required bool a = 1;", "", "REQUIRED_FIELD_REMOVED M.a"),
    ];

    check(in_message, &cases);
}

#[test]
fn scalars_change_within_their_group() {
    let groups = [
        "int32 int64 uint32 uint64 bool E",
        "sint32 sint64",
        "fixed32 sfixed32",
        "fixed64 sfixed64",
    ];

    let groups = groups
        .into_iter()
        .chain(["string bytes", "float", "double"]);
    let types: Vec<_> = groups
        .flat_map(|group| group.split(' ').map(move |name| (group, name)))
        .collect();
    for (writer_group, writer) in &types {
        for (reader_group, reader) in &types {
            let expected = if writer_group == reader_group {
                ""
            } else {
                "FIELD_SCALAR_KIND_CHANGED M.a"
            };
            check(
                in_message,
                &[(
                    &format!("{writer} a = 1;"),
                    &format!("{reader} a = 1;"),
                    expected,
                )],
            );
        }
    }
}

#[test]
fn messages_maps_and_labels_keep_their_kind() {
    let cases = [
        ("bytes a = 1;", "A a = 1;", "FIELD_KIND_CHANGED M.a"),
        (
            "map<string, A> a = 1;",
            "repeated A a = 1;",
            "FIELD_KIND_CHANGED M.a",
        ),
        ("map<int32, string> a = 1;", "map<int64, bytes> b = 1;", ""),
        (
            "map<int32, A> a = 1;",
            "map<string, A> a = 1;",
            "FIELD_SCALAR_KIND_CHANGED M.a",
        ),
        (
            "map<int32, A> a = 1;",
            "map<int32, B> a = 1;",
            "FIELD_NAMED_TYPE_CHANGED M.a",
        ),
        ("A a = 1;", "B a = 1;", "FIELD_NAMED_TYPE_CHANGED M.a"),
        (
            "optional string a = 1; repeated A b = 2;",
            "repeated string a = 1; required A b = 2;",
            "",
        ),
        (
            "optional int32 a = 1;",
            "repeated int32 a = 1;",
            "FIELD_NUMERIC_LABEL_CHANGED M.a",
        ),
        ("int32 a = 1;", "repeated int32 a = 1;", ""),
    ];

    check(in_message, &cases);
}

#[test]
fn imported_messages_are_compared_apart_from_their_package() {
    let schema = |package: &str, kind: &str| {
        let imported = proto3(&format!(
            "package {package}; message A {{ {kind} n = 1; A next = 2; }}"
        ));
        let text = proto3(&format!(
            "import 'a.proto'; message M {{ {package}.A a = 1; }}"
        ));
        let references = [Reference {
            name: "a.proto",
            text: &imported,
        }];
        Schema::parse(SchemaType::Protobuf, &text, &references, Strictness::New).unwrap()
    };

    assert_eq!(findings(&schema("v2", "int64"), &schema("v1", "int32")), "");
    assert_eq!(
        findings(&schema("v1", "string"), &schema("v1", "int32")),
        "FIELD_SCALAR_KIND_CHANGED A.n"
    );
}

#[test]
fn oneofs_lose_no_value() {
    let both = "oneof o { A a = 1; B b = 2; }";
    let cases = [
        (both, "oneof o { A a = 1; }", "ONEOF_FIELD_REMOVED M.b"),
        (both, "", ""),
        (both, "oneof o { A a = 1; } B b = 2;", ""),
        (both, "oneof renamed { A a = 1; B b = 2; }", ""),
        ("A a = 1;", both, ""),
        (
            "A a = 1; B b = 2;",
            both,
            "MULTIPLE_FIELDS_MOVED_TO_ONEOF M.o",
        ),
        (
            "oneof o { A a = 1; } B b = 2;",
            both,
            "FIELD_MOVED_TO_EXISTING_ONEOF M.o",
        ),
    ];

    check(in_message, &cases);
}

#[test]
fn a_long_chain_of_messages_needs_no_stack() {
    let chain: String = (0..5000)
        .map(|it| format!("message M{it} {{ M{} next = 1; }}", (it + 1) % 5000))
        .collect();
    let schema = new(&proto3(&chain));
    assert_eq!(findings(&schema, &schema), "");
}

#[test]
fn a_renamed_oneof_keeps_its_members() {
    let way = "oneof way { bool a = 1; bool b = 2; }";
    let cases = [
        (way, "oneof means { bool a = 1; bool b = 2; }", ""),
        (
            way,
            "oneof means { bool a = 1; }",
            "ONEOF_FIELD_REMOVED M.b",
        ),
        (way, "oneof means { bool c = 3; }", ""),
    ];
    check(in_message, &cases);
}

#[test]
fn a_change_of_values_is_incompatible_although_confluent_accepts_it() {
    let with_enum = |values: &str| format!("enum S {{ {values} }} S s = 1;");

    for (writer, reader, changes) in [
        ("int64 a = 1;", "int32 a = 1;", true),
        ("int32 a = 1;", "int64 a = 1;", false),
        ("int32 a = 1;", "uint32 a = 1;", true),
        ("int32 a = 1;", "bool a = 1;", true),
        ("fixed32 a = 1;", "sfixed32 a = 1;", true),
        ("bytes a = 1;", "string a = 1;", true),
        ("map<bool, int64> a = 1;", "map<bool, int32> a = 1;", true),
        ("repeated string a = 1;", "string a = 1;", true),
        ("string a = 1;", "repeated string a = 1;", false),
        ("bool a = 1; bool b = 2;", "bool b = 1; bool a = 2;", true),
        ("bool a = 1;", "bool b = 1; bool a = 2;", true),
        ("bool a = 1;", "reserved 1; string a = 2;", false),
        ("bool a = 1;", "bool renamed = 1;", false),
        (
            &with_enum("P = 0; Q = 1;"),
            &with_enum("Q = 0; P = 1;"),
            true,
        ),
        (
            &with_enum("P = 0; Q = 1;"),
            &with_enum("P = 0; R = 1;"),
            false,
        ),
    ] {
        let [written, read] =
            [writer, reader].map(|it| parse(&proto3(&in_message(it)), Strictness::Stored).unwrap());
        let found = read
            .incompatibilities(&written, &mut Effort::default())
            .unwrap();

        let is_change = |it: &Incompatibility| it.kind == Incompatibility::VALUE_CHANGED;
        assert!(found.iter().all(is_change), "{found:?}");
        assert_eq!(!found.is_empty(), changes, "from {writer} to {reader}");
    }
}

#[test]
fn another_default_is_a_change_of_values_and_another_spelling_is_none() {
    for (writer, reader, changes) in [
        (
            "int32 a = 1 [default = 5]",
            "int32 a = 1 [default = 7]",
            true,
        ),
        ("int32 a = 1 [default = 5]", "int32 a = 1", true),
        ("string a = 1", "string a = 1 [default = 'x']", true),
        ("S a = 1", "S a = 1 [default = Q]", true),
        ("S a = 1", "S a = 1 [default = P]", false),
        ("bool a = 1", "bool a = 1 [default = false]", false),
        (
            "int32 a = 1 [default = 0x10]",
            "int64 a = 1 [default = 16]",
            false,
        ),
        (
            "double a = 1 [default = 5]",
            "double a = 1 [default = 5.0]",
            false,
        ),
    ] {
        let [written, read] = [writer, reader].map(|field| {
            let text = format!("enum S {{ P = 3; Q = 4; }} message M {{ optional {field}; }}");
            parse(&text, Strictness::Stored).unwrap()
        });

        let found = read.incompatibilities(&written, &mut Effort::default());
        let kinds = Vec::from_iter(found.unwrap().iter().map(|it| it.kind));
        let expected = Vec::from_iter(changes.then_some(Incompatibility::VALUE_CHANGED));
        assert_eq!(kinds, expected, "from {writer} to {reader}");
    }
}
