//! Payloads from their bytes to their text.

use bytes::Bytes;
use serde_json::Value;

use crate::{
    Decoded, Format, Header, Part, Payload, Reference, Schema, SchemaId, SchemaLookup, SchemaType,
    decode,
};

/// Precedes a payload of the schema with the id 1.
const PREFIX: &[u8] = b"\0\0\0\0\x01";

fn decoded(
    part: Part,
    bytes: &[u8],
    format: Option<Format>,
    schema: SchemaLookup<'_>,
    limit: usize,
) -> Decoded {
    let bytes = Bytes::copy_from_slice(bytes);
    let payload = Payload {
        part,
        topic: "orders",
        key: Some(&bytes),
        value: Some(&bytes),
        headers: &[],
    };

    decode(payload, format, schema, limit).unwrap()
}

fn plain(bytes: &[u8], format: Option<Format>) -> Decoded {
    decoded(
        Part::Value,
        bytes,
        format,
        SchemaLookup::NoRegistry,
        usize::MAX,
    )
}

fn with_schema(schema_type: SchemaType, schema: &str, body: &[u8]) -> Decoded {
    let schema = Schema::parse(schema_type, schema, &[]).unwrap();
    decoded(
        Part::Value,
        &[PREFIX, body].concat(),
        None,
        SchemaLookup::Found(&schema),
        usize::MAX,
    )
}

/// The problem, or else the text.
fn shown(decoded: Decoded) -> String {
    decoded.problem.unwrap_or(decoded.text)
}

/// The field 1 with the given number of levels of itself within.
fn nested_protobuf(depth: usize) -> Vec<u8> {
    (0..depth).fold(Vec::new(), |inner, _| {
        [
            &[0x0a, inner.len() as u8 | 0x80, (inner.len() >> 7) as u8],
            &inner[..],
        ]
        .concat()
    })
}

#[test]
fn all_levels_of_a_message_share_the_limit_on_fields() {
    // The field 1 holds 524,288 fields, and as many follow it.
    let fields = b"\x10\x00".repeat(1 << 19);
    let bytes = [b"\x0a\x80\x80\x40", &fields[..], &fields[..]].concat();
    let decoded = decoded(
        Part::Value,
        &bytes,
        Some(Format::Protobuf),
        SchemaLookup::NoRegistry,
        100,
    );

    assert_eq!(decoded.format, Format::Hex);
    assert!(shown(decoded).contains("more than a million fields"));
}

#[test]
fn formats_are_detected() {
    let uuid = hex::decode("f81d4fae7dec41d0a76500a0c91e6bf6").unwrap();
    let cases: [(&[u8], Format, &str); 12] = [
        (b"", Format::Text, ""),
        ("größe\n".as_bytes(), Format::Text, "größe\n"),
        (b"1234", Format::Text, "1234"),
        (b"{broken", Format::Text, "{broken"),
        (
            b"\x1b[31man error\x1b[0m",
            Format::Text,
            "\x1b[31man error\x1b[0m",
        ),
        (
            b" [18446744073709551617, 1e999]",
            Format::Json,
            " [18446744073709551617, 1e999]",
        ),
        (&(-2_i32).to_be_bytes(), Format::Int32, "-2"),
        (&7_i64.to_be_bytes(), Format::Int64, "7"),
        (
            &9_007_199_254_740_993_i64.to_be_bytes(),
            Format::Int64,
            "9007199254740993",
        ),
        (&uuid, Format::Uuid, "f81d4fae-7dec-41d0-a765-00a0c91e6bf6"),
        (
            b"\x08\x96\x01\x12\x02hi\x12\x00\x1a\x02\x08\x01",
            Format::Protobuf,
            r#"{"1":150,"2":["hi",""],"3":{"1":1}}"#,
        ),
        (b"\xff\x00\x1a", Format::Hex, "ff 00 1a"),
    ];

    for (bytes, format, text) in cases {
        let decoded = plain(bytes, None);
        assert_eq!(
            (decoded.format, decoded.text.as_str(), decoded.problem),
            (format, text, None)
        );
    }
}

#[test]
fn null_differs_from_empty() {
    let headers = [
        ("null".to_owned(), None),
        ("empty".to_owned(), Some(Bytes::new())),
    ];
    let text = |part| {
        let payload = Payload {
            part,
            topic: "orders",
            key: None,
            value: None,
            headers: &headers,
        };

        decode(payload, None, SchemaLookup::NoRegistry, 10).map(|decoded| decoded.text)
    };

    assert_eq!(
        [Part::Key, Part::Header(0), Part::Header(1)].map(text),
        [None, None, Some(String::new())]
    );
}

#[test]
fn bytes_that_do_not_fit_come_back_with_the_reason() {
    let decoded = plain(b"abc", Some(Format::Int32));
    assert_eq!(decoded.text, "abc");
    assert_eq!(
        shown(decoded),
        "Cannot be read as Int32: it takes 4 bytes, not 3."
    );

    let decoded = plain(b"a\xff", Some(Format::Text));
    assert_eq!(decoded.text, "a\u{fffd}");
    assert_eq!(
        shown(decoded),
        "Cannot be read as Text: byte 1 is not valid UTF-8."
    );

    let decoded = plain(b"\0\0\0\0\x07\x02", None);
    assert_eq!(decoded.text, "00 00 00 00 07 02");
    assert_eq!(
        shown(decoded),
        "Cannot be read as Schema 7: no schema registry is configured."
    );
}

#[test]
fn json_with_a_schema_needs_no_registry() {
    assert_eq!(
        shown(plain(&[PREFIX, b"{\"a\":1}"].concat(), None)),
        r#"{"a":1}"#
    );
}

#[test]
fn text_ends_at_its_limit_between_characters() {
    let cut =
        |bytes: &[u8], limit| decoded(Part::Value, bytes, None, SchemaLookup::NoRegistry, limit);
    let decoded = cut("[\"ü\"]".as_bytes(), 3);
    assert_eq!(
        (decoded.text.as_str(), decoded.is_truncated, decoded.is_json),
        ("[\"", true, false)
    );
    assert_eq!(
        [7, 8].map(|limit| cut(b"\xff\xff\xff", limit).is_truncated),
        [true, false]
    );
}

#[test]
fn encoding_is_the_inverse_of_decoding() {
    let uuid = "f81d4fae-7dec-41d0-a765-00a0c91e6bf6";
    let texts = [
        " a ",
        "{\"a\": 1.10}",
        "00 ff",
        "-32768",
        "7",
        "9223372036854775807",
        "0.1",
        "-Infinity",
        uuid,
    ];

    for (format, text) in Format::WRITABLE.into_iter().zip(texts) {
        assert_eq!(
            shown(plain(&format.encode(text).unwrap(), Some(format))),
            text
        );
    }

    assert_eq!(
        Format::Hex.encode(" 0x00FF\r\n1a ").unwrap(),
        [0, 0xff, 0x1a]
    );

    for (format, text) in [
        (Format::Json, "{"),
        (Format::Hex, "abc"),
        (Format::Int16, "32768"),
        (Format::Float, "1e39"),
    ] {
        assert!(format.encode(text).is_err(), "{text}");
    }
}

#[test]
fn internal_topics_and_their_copies_are_decoded() {
    let key = Bytes::from_static(b"\0\x01\0\x01g\0\x01t\0\0\0\x02");

    let value = Bytes::from(
        [
            &[0, 3][..],
            &i64::MAX.to_be_bytes(),
            &[0, 0, 0, 5, 0, 0],
            &9_i64.to_be_bytes(),
        ]
        .concat(),
    );

    for (topic, format) in [
        ("__consumer_offsets", None),
        ("copy", Some(Format::Internal)),
    ] {
        let [key, value] = [Part::Key, Part::Value].map(|part| {
            let payload = Payload {
                part,
                topic,
                key: Some(&key),
                value: Some(&value),
                headers: &[],
            };

            assert_eq!(payload.schema_id(format), None);

            shown(decode(payload, format, SchemaLookup::NoRegistry, 1000).unwrap())
        });

        assert_eq!(
            key,
            r#"{"type":"OffsetCommitKey","data":{"group":"g","topic":"t","partition":2}}"#
        );

        let data =
            r#"{"offset":9223372036854775807,"leaderEpoch":5,"metadata":"","commitTimestamp":9}"#;
        assert_eq!(
            value,
            format!(r#"{{"type":"OffsetCommitValue","version":3,"data":{data}}}"#)
        );
    }
}

/// The schema with an id in the recording. `form` is the member that has the text of a Protobuf schema.
fn recorded_schema(registry: &Value, id: SchemaId, form: &str) -> Schema {
    let kind = if matches!(id, SchemaId::Id(_)) {
        "ids"
    } else {
        "guids"
    };

    let text = |entry: &Value| {
        entry
            .get(form)
            .unwrap_or(&entry["schema"])
            .as_str()
            .unwrap()
            .to_owned()
    };

    let entry = &registry[format!("/schemas/{kind}/{id}")];
    let named_texts = entry["references"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|reference| {
            let subject = reference["subject"].as_str().unwrap().replace('/', "%2F");
            (
                reference["name"].as_str().unwrap(),
                text(&registry[format!("/subjects/{subject}/versions/1")]),
            )
        });

    let named_texts: Vec<_> = named_texts.collect();
    let references: Vec<_> = named_texts
        .iter()
        .map(|(name, text)| Reference { name, text })
        .collect();

    let schema_type = match entry["schemaType"].as_str() {
        None => SchemaType::Avro,
        Some("PROTOBUF") => SchemaType::Protobuf,
        Some(_) => SchemaType::Json,
    };
    Schema::parse(schema_type, &text(entry), &references).unwrap()
}

#[test]
fn records_of_confluent_kafka_are_decoded() {
    let recording: Value =
        serde_json::from_str(include_str!("../tests/confluent-kafka.json")).unwrap();
    let bytes = |text: &Value| Bytes::from(hex::decode(text.as_str().unwrap()).unwrap());
    let records = recording["records"].as_array().unwrap();
    assert!(!records.is_empty());

    for record in records {
        let headers: Vec<Header> = record["headers"]
            .as_object()
            .unwrap()
            .iter()
            .map(|(name, it)| (name.clone(), Some(bytes(it))))
            .collect();

        let value = bytes(&record["value"]);
        let payload = Payload {
            part: Part::Value,
            topic: "orders",
            key: None,
            value: Some(&value),
            headers: &headers,
        };

        for form in ["schema", "descriptor"] {
            let schema = recorded_schema(
                &recording["registry"],
                payload.schema_id(None).unwrap(),
                form,
            );
            let decoded = decode(payload, None, SchemaLookup::Found(&schema), usize::MAX).unwrap();
            assert_eq!(
                shown(decoded),
                record["text"].as_str().unwrap(),
                "{} with its {form}",
                record["name"]
            );
        }
    }
}

#[test]
fn the_text_of_a_record_of_confluent_kafka_is_encoded_to_its_bytes() {
    let recording: Value =
        serde_json::from_str(include_str!("../tests/confluent-kafka.json")).unwrap();
    for name in ["avro", "avro-bytes"] {
        let record = recording["records"]
            .as_array()
            .unwrap()
            .iter()
            .find(|it| it["name"] == name)
            .unwrap();

        let bytes = hex::decode(record["value"].as_str().unwrap()).unwrap();
        let id = u32::from_be_bytes(bytes[1..5].try_into().unwrap());
        let schema = recorded_schema(&recording["registry"], SchemaId::Id(id), "schema");
        assert_eq!(
            schema.encode(id, record["text"].as_str().unwrap(), None),
            Ok(bytes),
            "{name}"
        );
    }
}

#[test]
fn a_protobuf_payload_has_the_indexes_of_its_message() {
    let text = "syntax = \"proto3\"; message A { int32 n = 1; } message B { string s = 1; }";
    let schema = Schema::parse(SchemaType::Protobuf, text, &[]).unwrap();
    assert_eq!(
        schema.encode(1, r#"{"n":7}"#, None).unwrap(),
        [PREFIX, b"\0\x08\x07"].concat()
    );
    assert_eq!(
        schema.encode(1, r#"{"s":"x"}"#, Some("B")).unwrap(),
        [PREFIX, b"\x02\x02\x0a\x01x"].concat()
    );
}

#[test]
fn a_json_schema_checks_what_is_encoded() {
    let schema = Schema::parse(
        SchemaType::Json,
        r#"{"properties":{"price":{"type":"number"}}}"#,
        &[],
    )
    .unwrap();

    assert_eq!(
        schema.encode(1, r#"{ "price": 1.10 }"#, None).unwrap(),
        [PREFIX, br#"{"price":1.10}"#].concat()
    );

    let error = |text, message_name| {
        schema
            .encode(1, text, message_name)
            .unwrap_err()
            .to_string()
    };

    assert!(error(r#"{"price":"1"}"#, None).contains("price"));
    assert_eq!(
        error("[", None),
        "the value is no JSON: expected a JSON value in line 1, column 2"
    );
    assert_eq!(
        error("{}", Some("Order")),
        "only a Protobuf schema has messages"
    );
}

#[test]
fn a_broken_json_schema_shows_its_records_and_encodes_none() {
    assert_eq!(shown(with_schema(SchemaType::Json, "{", b"[1]")), "[1]");

    let error = Schema::parse(SchemaType::Json, "{", &[])
        .unwrap()
        .encode(1, "[1]", None)
        .unwrap_err();
    assert!(
        error
            .problem
            .starts_with("the schema cannot be used: expected"),
        "{error}"
    );
}

#[test]
fn avro_follows_its_specification() {
    let cases: [(&str, &[u8], &str); 6] = [
        (
            r#"{"type":"array","items":"int"}"#,
            b"\x03\x04\x02\x04\x02\x06\0",
            "[1,2,3]",
        ),
        (
            r#"{"type":"long","logicalType":"local-timestamp-nanos"}"#,
            b"\x01",
            "\"1969-12-31T23:59:59.999999999\"",
        ),
        (
            r#"{"type":"long","logicalType":"date"}"#,
            b"\xfe\xff\xff\xff\xff\xff\xff\xff\xff\x01",
            "9223372036854775807",
        ),
        (r#"{"type":"int","logicalType":"other"}"#, b"\x02", "1"),
        (
            r#"["int",{"type":"enum","name":"E","namespace":"n","symbols":["A"]}]"#,
            b"\x02\0",
            r#"{"n.E":"A"}"#,
        ),
        (
            "\"int\"",
            b"\x02\x02",
            "Cannot be read as Avro, schema 1: bytes are left after the value: 1.",
        ),
    ];

    for (schema, body, text) in cases {
        assert_eq!(shown(with_schema(SchemaType::Avro, schema, body)), text);
    }

    let missing = Schema::parse(SchemaType::Avro, r#"["null","Order"]"#, &[]).unwrap_err();
    assert_eq!(
        missing.to_string(),
        "the type Order is not defined, neither in the schema nor in its references"
    );
}

#[test]
fn a_few_bytes_of_avro_cannot_become_endless_text() {
    let decoded = with_schema(
        SchemaType::Avro,
        r#"{"type":"array","items":"null"}"#,
        b"\xfe\xff\xff\xff\xff\xff\x7f\0",
    );
    assert!(
        decoded.is_truncated
            && decoded.text.starts_with("[null,null,")
            && decoded.text.len() < 20_000
    );
}

#[test]
fn nesting_has_a_limit() {
    let too_deep =
        |decoded| shown(decoded).ends_with("values are nested more than 100 levels deep.");
    let endless = r#"{"type":"record","name":"R","fields":[{"name":"r","type":"R"}]}"#;
    assert!(too_deep(with_schema(SchemaType::Avro, endless, b"")));

    let message = [&[0][..], &nested_protobuf(3000)].concat();
    assert!(too_deep(with_schema(
        SchemaType::Protobuf,
        "message M { M m = 1; }",
        &message
    )));
    assert!(too_deep(plain(&[0x0b; 100_000], Some(Format::Protobuf))));
    assert_eq!(
        plain(&nested_protobuf(3000), None)
            .text
            .matches('{')
            .count(),
        101
    );

    for (schema_type, level) in [
        (SchemaType::Avro, "["),
        (SchemaType::Protobuf, "message M {"),
    ] {
        assert!(Schema::parse(schema_type, &level.repeat(100_000), &[]).is_err());
    }
}

#[test]
fn protobuf_follows_its_specification() {
    let schema = r#"edition = "2023"; import "missing.proto";
        message M {
          option (custom) = { a: [1, 2] b: { c: "}" } };
          map<bool, M> flags = 1;
          message Inner { int32 n = 1; }
          repeated group Part = 2 [(x) = { y: 1 }] { required string s = 1; }
          M m = 3; int32 a = 4; int32 b = 5; other.Missing missing = 6;
          repeated sint64 numbers = 010;
          confluent.type.Decimal price = 9;
          extensions 100 to max;
        }"#;

    let cases: [(&[u8], &str); 9] = [
        (
            b"\0\x0a\0",
            r#"{"flags":{"false":{"flags":{},"part":[],"numbers":[]}},"part":[],"numbers":[]}"#,
        ),
        (b"\x04\0\0\x08\x07", r#"{"n":7}"#),
        (
            b"\0\x13\x0a\x01x\x14",
            r#"{"flags":{},"part":[{"s":"x"}],"numbers":[]}"#,
        ),
        (
            b"\0\x1a\x04\x20\x01\x28\x02\x1a\x02\x20\x03",
            r#"{"flags":{},"part":[],"m":{"flags":{},"part":[],"a":3,"b":2,"numbers":[]},"numbers":[]}"#,
        ),
        (
            b"\0\x32\x02\x08\x01\x3d\0\0\x80\x3f",
            r#"{"flags":{},"part":[],"missing":{"1":1},"7":{"fixed32":1065353216,"float":1.0},"numbers":[]}"#,
        ),
        (
            b"\0\x40\x01\x42\x02\x02\x03",
            r#"{"flags":{},"part":[],"numbers":["-1","1","-2"]}"#,
        ),
        (
            b"\0\x4a\x05\x0a\x01\xfb\x18\x01",
            r#"{"flags":{},"part":[],"numbers":[],"price":-0.5}"#,
        ),
        (
            b"\0\x22\0",
            "Cannot be read as Protobuf, schema 1: a field does not have the type that the schema gives it.",
        ),
        (
            b"\x02\x02",
            "Cannot be read as Protobuf, schema 1: the schema has no message with this index.",
        ),
    ];

    for (body, text) in cases {
        assert_eq!(shown(with_schema(SchemaType::Protobuf, schema, body)), text);
    }
}

#[test]
fn protobuf_has_the_defaults_that_its_serializers_leave_out() {
    let schema = r#"syntax = "proto3";
        message Order {
          enum Status { NEW = 0; }
          bool paid = 1; Status status = 2; optional int32 stock = 3; Order next = 4; oneof o { string a = 5; }
          google.protobuf.Any detail = 6;
        }"#;

    assert_eq!(
        shown(with_schema(SchemaType::Protobuf, schema, b"\0")),
        r#"{"paid":false,"status":"NEW"}"#
    );

    let of_unknown_type = shown(with_schema(
        SchemaType::Protobuf,
        schema,
        b"\0\x32\x09\x0a\x03a/B\x12\x02\x08\x07",
    ));
    assert_eq!(
        of_unknown_type,
        r#"{"paid":false,"status":"NEW","detail":{"@type":"a/B","value":{"1":7}}}"#
    );
}

#[test]
fn a_sample_has_each_field_and_fits_its_schema() {
    let avro = r#"{"type":"record","name":"R","fields":[
        {"name":"next","type":["null","R"]},{"name":"children","type":{"type":"array","items":"R"}},
        {"name":"either","type":["null","int","string"]},{"name":"tags","type":{"type":"map","values":"double"}},
        {"name":"day","type":{"type":"int","logicalType":"date"}},{"name":"hash","type":{"type":"fixed","name":"F","size":3}},
        {"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":4,"scale":2}},
        {"name":"state","type":{"type":"enum","name":"E","symbols":["NEW"]}}]}"#;
    let protobuf = r#"syntax = "proto3"; import "google/protobuf/timestamp.proto"; import "google/protobuf/wrappers.proto";
        message R { R next = 1; repeated Line lines = 2; map<string, R> tags = 3; oneof o { bool a = 4; int64 b = 5; }
            google.protobuf.Timestamp day = 6; google.protobuf.Int64Value count = 7; E state = 8; }
        message Line { bytes hash = 1; repeated R orders = 2; } enum E { NEW = 0; }"#;
    let json = r##"{"type":"object","required":["state"],"properties":{"next":{"oneOf":[{"type":"null"},{"$ref":"#"}]},
        "state":{"enum":["NEW"]},"age":{"type":"integer","exclusiveMinimum":17},"name":{"type":"string","minLength":2},
        "tags":{"type":"array","minItems":2,"items":{"type":["null","boolean"]}}}}"##;

    for (schema_type, text) in [
        (SchemaType::Avro, avro),
        (SchemaType::Protobuf, protobuf),
        (SchemaType::Json, json),
    ] {
        let schema = Schema::parse(schema_type, text, &[]).unwrap();
        let sample = schema.sample().unwrap();
        assert!(
            sample.contains(r#""state": "NEW""#) && sample.contains(r#""tags": "#),
            "{sample}"
        );
        schema
            .encode(1, &sample, None)
            .unwrap_or_else(|error| panic!("{error}: {sample}"));
    }
}

#[test]
fn the_sample_of_a_schema_with_billions_of_values_is_small() {
    let doubled = |inner: String, level: usize| {
        let fields = format!(
            r#"[{{"name":"a","type":{inner}}},{{"name":"b","type":"R{}"}}]"#,
            level - 1
        );
        format!(r#"{{"type":"record","name":"R{level}","fields":{fields}}}"#)
    };
    let text = (1..40).fold(
        r#"{"type":"fixed","name":"R0","size":1}"#.to_owned(),
        doubled,
    );

    let sample = Schema::parse(SchemaType::Avro, &text, &[])
        .unwrap()
        .sample()
        .unwrap();
    assert!(sample.len() < 2_000_000, "{}", sample.len());
}
