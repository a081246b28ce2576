//! Messages from their JSON to their bytes, and back.

use dohle_schemas::json::Json;
use dohle_schemas::{SchemaType, Strictness};

use super::{Schema, encode, with_indexes, write};
use crate::output::Output;

const ORDER: &str = r#"syntax = "proto3"; package shop;
    message Order {
      int64 id = 1; string full_name = 2; repeated sint32 sizes = 3; map<bool, Line> lines = 4;
      oneof payment { bytes token = 5; Status status = 6; }
      message Line { float weight = 1; }
    }
    message Known {
      google.protobuf.Timestamp time = 1; google.protobuf.Duration span = 2; google.protobuf.FieldMask mask = 3;
      google.protobuf.Value json = 4; google.protobuf.UInt64Value count = 5; repeated google.protobuf.Any any = 6;
      repeated confluent.type.Decimal prices = 7;
    }
    enum Status { NEW = 0; PAID = 1; }"#;

fn schema(text: &str) -> Schema {
    match dohle_schemas::Schema::parse(SchemaType::Protobuf, text, &[], Strictness::Stored).unwrap()
    {
        dohle_schemas::Schema::Protobuf(schema) => schema,
        other => panic!("{other:?}"),
    }
}

fn assert_round_trip(text: &str, name: Option<&str>, json: &str) {
    let schema = schema(text);
    let (indexes, bytes) = encode(&schema, name, &Json::parse(json).unwrap()).unwrap();
    let mut output = Output::new(usize::MAX);
    write(&schema, &indexes, &bytes, &mut output).unwrap();
    assert_eq!(output.into_text(), json);
}

#[test]
fn the_decoder_prints_what_was_encoded() {
    let order = r#"{"id":"-9223372036854775808","full_name":"ü","sizes":[-1,0],"lines":{"true":{"weight":0.1}},"#;
    assert_round_trip(ORDER, None, &format!(r#"{order}"token":"/wA="}}"#));
    assert_round_trip(ORDER, Some("Order"), &format!(r#"{order}"status":"NEW"}}"#));
    assert_round_trip(ORDER, Some("shop.Order.Line"), r#"{"weight":"-Infinity"}"#);
    assert_round_trip(
        "message M { repeated group G = 1 { required fixed32 n = 1; } }",
        None,
        r#"{"g":[{"n":0}]}"#,
    );
}

#[test]
fn well_known_types_have_their_own_forms() {
    let json = concat!(
        r#"{"time":"1969-12-31T23:59:59.500Z","span":"-0.000001s","mask":"a.fullName,b","#,
        r#""json":{"a":[null,1.5,"",false,{},[]]},"count":"0","#,
        r#""any":[{"@type":"t/shop.Order.Line","weight":2.0},{"@type":"t/google.protobuf.Duration","value":"3s"},{}],"#,
        r#""prices":[0,-1.28,1.28,-0.005,7E3,-123456789012345678901234567890123456789012.5]}"#
    );

    assert_round_trip(ORDER, Some("Known"), json);
}

#[test]
fn the_bytes_are_those_of_a_serializer() {
    let payload = |name, json| {
        with_indexes(encode(&schema(ORDER), name, &Json::parse(json).unwrap()).unwrap())
    };
    assert_eq!(
        payload(
            None,
            r#"{"sizes":[1,-1],"fullName":"a","id":0,"token":null}"#
        ),
        b"\0\x12\x01a\x1a\x02\x02\x01"
    );
    assert_eq!(payload(Some("Known"), "{}"), [2, 2]);
    assert_eq!(payload(Some("Order.Line"), "{}"), [4, 0, 0]);
}

#[test]
fn a_refusal_names_the_field() {
    let deep = format!(r#"{{"json":{}{}}}"#, "[".repeat(150), "]".repeat(150));
    let cases = [
        (
            ORDER,
            "Order",
            r#"{"lines":{"true":{"size":1}}}"#,
            "lines.true.size",
            "no such field",
        ),
        (
            ORDER,
            "Order",
            r#"{"sizes":[1,2147483648]}"#,
            "sizes[1]",
            "an integer in the range",
        ),
        (
            ORDER,
            "Order",
            r#"{"token":"","status":1}"#,
            "status",
            "one oneof",
        ),
        (
            ORDER,
            "Order",
            r#"{"status":"LOST"}"#,
            "status",
            "of the enum",
        ),
        (
            ORDER,
            "Order",
            r#"{"full_name":"a","fullName":"b"}"#,
            "full_name",
            "both of its names",
        ),
        (
            ORDER,
            "Order.Line",
            r#"{"weight":1e39}"#,
            "weight",
            "range of a float",
        ),
        (
            ORDER,
            "Known",
            &deep,
            &format!("json{}", "[0]".repeat(49)),
            "levels deep",
        ),
        (ORDER, "Other", "{}", "", "no message Other"),
        (
            "message M { required bool b = 1; }",
            "M",
            "{}",
            "b",
            "is missing",
        ),
    ];

    for (text, name, json, path, problem) in cases {
        let error = encode(&schema(text), Some(name), &Json::parse(json).unwrap()).unwrap_err();
        assert!(
            error.path == path && error.problem.contains(problem),
            "{error:?}"
        );
    }
}

#[test]
fn a_nested_message_after_a_map_is_found_whether_or_not_the_serializer_counts_its_entry() {
    let nested =
        "message A { string a = 1; } message B { int32 b = 1; } message C { int32 c = 2; }";
    let entry = "message MEntry { option map_entry = true; int32 key = 1; int32 value = 2; } repeated MEntry m = 1;";
    for map in ["map<int32, int32> m = 1;", entry] {
        let schema = schema(&format!(
            "syntax = 'proto3'; message Outer {{ {map} {nested} }}"
        ));
        for (position, bytes, json) in [
            (0, &b"\x0a\x01x"[..], r#"{"a":"x"}"#),
            (1, b"\x08\x07", r#"{"b":7}"#),
            (2, b"\x10\x07", r#"{"c":7}"#),
        ] {
            for index in [position, position + 1] {
                let mut output = Output::new(usize::MAX);
                write(&schema, &[0, index], bytes, &mut output).unwrap();
                assert_eq!(output.into_text(), json, "{index} in {map}");
            }
        }
    }
}
